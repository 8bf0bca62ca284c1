"""Reads the arguments of a view with `Codec.json(Model)` as those of a collection. See docs/guide/records.md.

A view has the notation of the client: it names fields as they are stored, gives them conversions such as `:number`, and
patches by JSON Merge Patch. This module only rewrites that notation. What the call means is up to the model.
Functions raise ModelMismatch and InvalidRequest.
"""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from decimal import Decimal
from enum import Enum
from functools import lru_cache, partial
from typing import Any

import msgspec

from ringhold.core.language.aggregates.aggregations import Field
from ringhold.core.language.aggregates.notation import AVERAGE, Load, unchanged
from ringhold.core.language.arguments import wrong_type
from ringhold.core.language.documents.json_texts import DEPTH_MAX
from ringhold.core.language.documents.merge_patch import check_patch
from ringhold.core.language.documents.patch_names import check_names
from ringhold.core.language.documents.untyped_json import limited_patch_depth
from ringhold.core.language.indexes.conversions import Conversion
from ringhold.core.language.indexes.index_fields import IndexField, parse_path
from ringhold.core.language.indexes.sort_orders import order_fields
from ringhold.core.language.values.paths import Path, names_of, path_text

from ..operations import EDIT_NAMES, Filter, OrderBy, merge_text
from .indexes.definitions import ModelIndexField, is_number
from .queries.aggregates import ModelAggregation, as_number
from .queries.conditions import LOGICAL, decoded_filter, has_operators, limited_depth
from .queries.selections import existence_error
from .schema.descriptors import PATHS_CACHED_MAX, FieldDescriptor, descriptor_at, descriptor_of_stored
from .schema.models import is_model, is_root_model, path_choices
from .schema.objects import key_text
from .schema.paths import with_substitutes
from .schema.shards import TEXT_FORMS
from .writes.patches import Merge, ModelPatch
from .writes.writer import ModelWriter

_SIGNED_FIELD = re.compile(r"([-+]?)((?:[^:\\]|\\.)*)(.*)", re.DOTALL)

as_int = partial(as_number, int)


class IndexFieldForm(Enum):
    """The definitions that `create_index` accepts for a field. It declares the first."""

    USUAL = "also finds what the model only reads: defaults, earlier names and numbers as text"
    COMPLETE = "also converts dates and UUIDs, so that their entries are no longer the strings that 0.12.0 returned"
    ORDERED = "has only the conversion that its order needs"


@lru_cache(PATHS_CACHED_MAX)
def field_at(model: type, stored: Path) -> FieldDescriptor | None:
    """The field with these stored names, or with these names in Python. None if the model has no such field."""
    return descriptor_of_stored(model, ("", *stored) if is_root_model(model) else stored)


def own_path(model: type, path: Any, base: Path = ()) -> Any:
    """The path in Python of a stored one below `base`. The model's code refuses what this leaves as it is."""
    if not isinstance(path, str) or (field := field_at(model, (*base, *names_of(path)))) is None:
        return path
    names = field.names[-len(names_of(path)) :] if base else field.names
    return path if names == names_of(path) else path_text(names)


def own_filter(model: type, given: Filter | None) -> Any:
    with limited_depth():
        return None if given is None else _renamed(model, decoded_filter(given), ())


def _renamed(model: type, given: Any, base: Path) -> Any:
    """Renames the fields of a filter, or of the condition on the field `base`."""
    if isinstance(given, list | tuple):
        return [_renamed(model, each, base) for each in given]
    if not isinstance(given, Mapping):
        return given
    parts: list[dict[str, Any]] = []
    for name, inner in given.items():
        if not isinstance(name, str) or name.startswith("$"):
            has_fields = name in (*LOGICAL, "$elemMatch", "$not") or (name == "$all" and any(map(has_operators, inner)))
            parts.append({name: _renamed(model, inner, base) if has_fields else inner})
        else:
            condition = _renamed(model, inner, (*base, *names_of(name))) if has_operators(inner) else inner
            parts.append({own_path(model, name, base): condition})
    renamed = {name: each for part in parts for name, each in part.items()}
    return renamed if len(renamed) == len(parts) else {"$and": parts}  # a field was given by both of its names


def check_exists(model: type, given: Any, base: Path = ()) -> None:
    """Refuses `$exists` where the client's filter asks for a stored field, and a collection's for a loaded value."""
    if isinstance(given, list | tuple):
        for each in given:
            check_exists(model, each, base)
    for name, inner in given.items() if isinstance(given, Mapping) else ():
        if name in (*LOGICAL, "$elemMatch", "$not", "$all"):
            check_exists(model, inner, base)
        elif isinstance(name, str) and not name.startswith("$") and has_operators(inner):
            check_exists(model, inner, (*base, *names_of(name)))
        elif name == "$exists" and (field := field_at(model, base)) and _shows_if_missing(field, given):
            raise field.error(
                "has a default, so $exists could mean the stored field or its value: compare it with None or the "
                'default. To select by what is stored, make this call on with_codec("json")'
            )


def _shows_if_missing(field: FieldDescriptor, operators: Mapping[str, Any]) -> bool:
    if field.is_missing_if_none and not field.omits_none and existence_error([field], operators):
        return True
    last = len(field.steps) - 1  # the empty default of a parent has no fields
    return any(
        step.is_computed or (step.has_default and (at == last or step.default not in ({}, [])))
        for at, step in enumerate(field.steps)
    )


def own_order(model: type, order_by: OrderBy | None) -> list[str]:
    return [sign + own_path(model, path) + options for sign, path, options in map(_parts_of, order_fields(order_by))]


def _parts_of(text: str) -> tuple[str, ...]:
    found = _SIGNED_FIELD.fullmatch(text)
    assert found is not None, "the pattern matches any text"
    return found.groups()


def index_field(model: type, text: str, form: IndexFieldForm) -> str:
    sign, path, options = _parts_of(text)
    read = IndexField.parse(path + options)
    if (field := field_at(model, names_of(path))) is None or read.has_substitutes:
        return text
    whole = completed(model, field, read, form)
    return text if whole == read else sign + str(whole)


def completed(model: type, field: FieldDescriptor, read: IndexField, form: IndexFieldForm) -> IndexField:
    """The field of an index with what the `form` takes from the model."""
    conversion = read.conversion
    if conversion is None and any(isinstance(field.written(each), str) for each in field.samples[:1]):
        conversion = field.order_conversion if field.keeps_order else None
        if form is IndexFieldForm.COMPLETE and len(field.kinds) == 1 and not field.is_written_by_code:
            conversion = conversion or TEXT_FORMS.get(field.kinds[0])
    with_old_records = form is not IndexFieldForm.ORDERED
    if conversion is None and with_old_records and field.has_number_strings and all(map(is_number, field.kinds)):
        conversion = Conversion.NUMBER
    whole = replace(read, steps=parse_path(field.stored), conversion=conversion)
    if with_old_records and not read.has_positions:
        steps = [each[-1] for each in path_choices(model, field.path, field.names)]
        whole = with_substitutes(whole, steps, field.within)
    return whole


class ViewAggregation(ModelAggregation):
    """An aggregate whose fields may have conversions, and whose results have the types that the client returns."""

    def _resolve(self, operator: str, written: str) -> tuple[FieldDescriptor, Field, Load]:
        given = Field.parse(written)
        read = given.stored
        field = field_at(self._model, names_of(read.path)) or descriptor_at(self._model, names_of(read.path))
        if read.has_substitutes:
            raise field.error("has the default and the names that the model gives it: omit :default= and :was=")
        if operator in ("$min", "$max") and not (read.conversion or field.keeps_order or field.is_written_by_code):
            raise field.error("is not stored in the order of its values: store a number")
        stored = ModelIndexField(model=self._model, path=field.path, zone=field.zone).stored
        if read.conversion is None:
            is_text = operator != "$count" and stored.conversion in (Conversion.DATE, Conversion.UUID)
            is_whole = operator != AVERAGE and field.classes == {int}
            return field, replace(given, stored=stored), str if is_text else as_int if is_whole else unchanged
        zone = read.zone or (stored.zone if read.conversion is stored.conversion else None)
        return field, replace(given, stored=replace(stored, conversion=read.conversion, zone=zone)), unchanged


@limited_patch_depth()
def view_patch(writer: ModelWriter, merge: Any, options: Mapping[str, Any]) -> ModelPatch:
    """The patch of a model that has the effect of a merge patch and its edits."""
    model = writer.model
    members = merge_members(merge)
    if not options.get("literal_names"):
        check_names(json.dumps(_names_in(members)).encode())
    edits: dict[str, Any] = {}
    for name in EDIT_NAMES:
        if not isinstance(operands := options.get(name) or {}, Mapping):
            raise wrong_type(name, "a mapping from the names of fields", operands)
        edits[name] = {own_path(model, path): _operand(model, name, path, each) for path, each in operands.items()}
    return ModelPatch(writer=writer, changes=dict(_changes(model, members, ())), amounts=edits["add"], edits=edits)


def merge_members(merge: Any) -> Mapping[Any, Any]:
    if isinstance(merge, Mapping):
        return merge
    if not (text := merge_text(merge)):
        return {}
    check_patch(text, {})
    members: Mapping[str, Any] = msgspec.json.Decoder(float_hook=_exact_number).decode(text)
    return members


def _exact_number(text: str) -> float | Decimal:
    return float(text) if Decimal(repr(float(text))) == Decimal(text) else Decimal(text)


def _names_in(merge: Mapping[Any, Any]) -> dict[str, Any]:
    return {key_text(name): _names_in(it) if isinstance(it, Mapping) else 0 for name, it in merge.items()}


def _changes(model: type, merge: Mapping[Any, Any], base: Path) -> Iterator[tuple[str, object]]:
    """A dict changes only the fields that it names. None is a value for a field, and removes a key of a dictionary."""
    for name, value in merge.items():
        stored = (*base, key_text(name))
        field = field_at(model, stored)
        if (
            field is not None and isinstance(value, Mapping) and len(stored) < DEPTH_MAX
        ):  # a deeper one is refused later
            has_fields = any(map(is_model, field.kinds))
            if value and (has_fields or not any(each is None for each in value.values())):
                yield from _changes(model, value, stored)
                continue
            value = Merge(value)  # noqa: PLW2901
        yield field.path if field else path_text(stored), value


def _operand(model: type, edit: str, path: Any, given: Any) -> Any:
    if edit == "add" and isinstance(given, str):
        with suppress(ArithmeticError):  # the model's patch refuses any other string
            return Decimal(given)
    if edit == "remove_where" and isinstance(path, str) and isinstance(given, str | Mapping):
        written = msgspec.json.Decoder(float_hook=Decimal).decode(given) if isinstance(given, str) else given
        check_exists(model, written, names_of(path))
        return _renamed(model, written, names_of(path))
    return given
