"""Describes the records that an index reads otherwise than a model. See docs/guide/records.md#views-of-a-model.

An index of the client or of 0.12.0 is *plain*: it lacks the model's defaults, earlier names or conversions. It is still
right for a call if no record depends on them. A *probe* is a filter for those records, which the call runs first.
Filters that are `given` have the names of Python. Where a probe looks depends on what the index lacks:

* a default: at all records, but only if the call selects the default (see also lost_defaults.py);
* the other names of a field with an alias, or `:number` for a Decimal: at all records;
* `:number` for an int or float of a pydantic model: in the index, for text;
* `:uuid`, `:date` or `:datetime`: in the index, for other spellings, such as upper case.

For a later field of a compound index, it looks only among the records with the selected values of the earlier fields.
"""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import date, timedelta
from functools import lru_cache
from itertools import product
from typing import Any

from ringhold.api.errors import InvalidRequest, format_key
from ringhold.core.language.indexes.conversions import Conversion
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_fields import IndexField, own_path

from ..._core.model_mismatch import ModelMismatch
from ...operations import AnyOf, Between, StartsWith
from ..queries.conditions import ORDERS
from ..queries.filters import Translation, all_of, text_of
from ..queries.selections import for_indexes
from ..schema.descriptors import PATHS_CACHED_MAX, PRESENT, FieldDescriptor, Written, descriptor_of
from ..view_notation import IndexFieldForm, completed, field_at, own_filter
from .definitions import is_number
from .indexed_parts import conditions_in, operators_of, tested_paths

ANY_VALUE = {"$ne": None}

UUID_LETTERS_MAX = 4
"""A probe for a UUID tries its first digits in each case of up to this many letters."""

CANONICAL_UUID = re.compile("[0-9a-f]{8}")

OFFSETS = timedelta(days=2)
"""The texts of two times are in the order of their values if their days are further apart than this."""


@dataclass(frozen=True, slots=True)
class PlainField:
    """The `field` of a `model` that an index has at a `position` as `read`, where it would need `whole`."""

    model: type
    field: FieldDescriptor
    position: int
    read: IndexField
    whole: IndexField

    @property
    def is_text(self) -> bool:
        """Whether the index has as strings what the model loads as dates, times, decimals or UUIDs."""
        return self.read.conversion is not self.whole.conversion and not all(map(is_number, self.field.kinds))

    @property
    def text_path(self) -> str:
        return self.field.path if self.is_text else ""

    def without_name(self, given: Mapping[str, Any]) -> Written | None:
        """The probe for the records that depend on a default or an earlier name. None if none can matter."""
        field, read = self.field, self.read
        if read.steps == self.whole.steps:
            return None
        if not read.has_substitutes and read.path == written_path(field):
            by_name = for_indexes(self.model, given, [field.path], by_stored_name=[field.path])
            return _difference(for_indexes(self.model, given, [field.path]), by_name)
        if read.path != self.whole.path:
            return {"$or": [{read.path: PRESENT}, {field.stored: PRESENT}, {field.stored: None}]}
        # It has the defaults or names of another model.
        depths = [at for at, (its, own) in enumerate(zip(read.steps, self.whole.steps, strict=True)) if its != own]
        return {"$or": [each for at in depths for each in field.without(at, field.steps[at].names[:1])]}

    def spelled_otherwise(self, given: Mapping[str, Any]) -> Written | None:
        """The probe for the records that depend on a conversion. Where it can, it lets the index itself find them."""
        model, path, conversion = self.model, self.field.path, self.whole.conversion
        if self.read.conversion is conversion:
            return None
        meant = for_indexes(model, given, [path])
        if not self.is_text:
            return all_of([self._among([{"$gte": ""}]), meant])
        if (difference := _difference(meant, for_indexes(model, given, [path], [path]))) is None:
            return None
        conditions = [operators_of(each) for name, each in conditions_in(given) if name == path]
        operators = [(name, it) for each in conditions for name, it in each.items() if it is not None]
        texts = [str(it) for name, each in operators for it in (each if name in ("$in", "$all") else [each])]
        if conversion is Conversion.DATE:  # a time at midnight loads as a date, which no filter tells
            near, difference = [{"$gt": each, "$lt": f"{each}~"} for each in texts], {}
        elif conversion is Conversion.DATETIME:
            near = list(map(_days_around, texts))
        elif conversion is Conversion.UUID and not any(name in ORDERS for name, _ in operators):
            near = [{"$prefix": each} for each in sorted({it for text in texts for it in _beginnings(text)})]
        elif conversion is Conversion.UUID and all(map(CANONICAL_UUID.match, texts)):
            near = [
                {"$gte": "g"},
                *(each for text in texts for each in _out_of_order(text)),
            ]  # "urn:" and "{" come last
        else:
            return difference
        with suppress(InvalidRequest):  # too many conditions for a filter
            text_of(probe := all_of([self._among(near), difference]))
            return probe
        return difference or self._among([{"$regex": "^.{11}"}])

    def _among(self, ranges: Sequence[Written]) -> Written:
        return {"$or": [Translation(self.model).of_steps((), self.field.steps, each) for each in ranges]}

    def lack(self, *, is_spelling: bool) -> str:
        if is_spelling:
            return f"the conversion :{self.whole.conversion} of {self.field.label}"
        has_names = any(each.earlier for each in self.whole.steps) or self.read.path != self.whole.path
        has_default = any(each.default for each in (*self.whole.steps, *self.read.steps))
        parts = [name for name, is_there in (("default", has_default), ("names", has_names)) if is_there]
        return f"the {' or '.join(parts) or 'names'} of {self.field.label}"


def written_path(field: FieldDescriptor) -> str:
    return ".".join(step.written_name or step.names[0] for step in field.steps)


@lru_cache(PATHS_CACHED_MAX)
def plain_fields(model: type, fields: tuple[IndexField, ...]) -> Sequence[PlainField]:
    found = []
    for position, read in enumerate(fields):
        if field := field_at(model, tuple(step.member_names[0] for step in read.steps)):
            with suppress(ModelMismatch):  # no definition could read more of such a field
                whole = completed(model, field, read, IndexFieldForm.COMPLETE)
                found += [PlainField(model, field, position, read, whole)] if whole != read else []
    return found


def filter_of_index(model: type, index: IndexDefinition) -> Mapping[str, Any]:
    """The filter of a partial index, unless it speaks of stored fields by `$exists`, as the filters of a model do."""
    given: Mapping[str, Any] = own_filter(model, index.filter_text) if index.filter else {}
    return {} if '"$exists"' in index.filter_text else given


def left_out_by_filter(model: type, index: IndexDefinition) -> Written | None:
    """The probe for the records that a partial index has, or lacks, because of a default or an earlier name."""
    with suppress(ModelMismatch):  # it is no filter of this model
        given = filter_of_index(model, index)
        return _difference(*(Translation(model, is_by_stored_name=it).of_filter(given) for it in (False, True)))
    return None


def plain_fields_of_filter(model: type, index: IndexDefinition) -> list[PlainField]:
    """The fields whose defaults and earlier names the filter of a partial index ignores."""
    paths = tested_paths(filter_of_index(model, index)) if left_out_by_filter(model, index) else ()
    reads = tuple(
        IndexField.parse(written_path(descriptor_of(model, each))) for each in paths if not each.startswith("$")
    )
    return [replace(it, whole=replace(it.whole, conversion=None)) for it in plain_fields(model, reads)]


def remedy(model: type, index: IndexDefinition) -> str:
    """The call that completes an index. The view adds the rest of the definition."""
    wholes = {each.position: each.whole for each in plain_fields(model, index.fields)}
    fields = []
    for position, read in enumerate(index.fields):
        whole = wholes.get(position)
        text = str(
            read if whole is None else IndexField(IndexField.parse(whole.path).steps, whole.conversion, whole.zone)
        )
        fields.append(f"-{text}" if position in index.descending else text)
    more = f", filter={index.filter_text!r}" if left_out_by_filter(model, index) else ""
    return f"On the view, call rebuild_index({json.dumps(index.name)}, fields={json.dumps(fields)}{more})"


def misread_text(model: type, index: IndexDefinition, lack: str, key: bytes) -> str:
    return f"index {index.name!r} lacks {lack}, and so misreads the record {format_key(key)}. {remedy(model, index)}"


def meant_by_lookup(model: type, index: IndexDefinition, selection: Sequence[Any]) -> dict[str, Any]:
    """A filter on objects that selects at least what a lookup means. It may have no translation."""
    given: dict[str, Any] = {}
    for read, selected in zip(index.fields, selection, strict=False):
        if field := field_at(model, own_path(read)):
            given[field.path] = ANY_VALUE
            if selected is None or not (read.is_caseless or read.is_words):
                with suppress(ValueError):  # bytes that are no text
                    given[field.path] = _operators(selected)
    return given


def filter_of_lookup(model: type, index: IndexDefinition, selection: Sequence[Any]) -> dict[str, Any]:
    """Like `meant_by_lookup`, but it takes any value where the nodes have no operators that say the same."""
    given: dict[str, Any] = {}
    for path, operators in meant_by_lookup(model, index, selection).items():
        given[path] = ANY_VALUE
        with suppress(ModelMismatch, InvalidRequest, TypeError, ValueError):
            text_of(for_indexes(model, {path: operators}, [path]))
            given[path] = operators
    return given


def _operators(selected: Any) -> Written:
    match selected:
        case AnyOf(values):
            return {"$in": list(map(_operand, values))}
        case StartsWith(prefix):
            return {"$prefix": _operand(prefix)}
        case Between(start, end):
            names = "$gte" if selected.include_start else "$gt", "$lte" if selected.include_end else "$lt"
            return {
                name: _operand(it) for name, it in zip(names, (start, end), strict=True) if it is not None
            } or ANY_VALUE
    return {"$eq": _operand(selected)}


def _operand(value: Any) -> Any:
    return value.decode() if isinstance(value, bytes) else value


def _difference(one: Written, other: Written) -> Written | None:
    if one == other:
        return None
    return {"$or": [all_of([one, {"$nor": [other]}]), all_of([other, {"$nor": [one]}])]}


def _days_around(text: str) -> Written:
    with suppress(ValueError, OverflowError):
        day = date.fromisoformat(text[:10])
        return {"$gte": str(day - OFFSETS), "$lt": f"{day + OFFSETS}~"}
    return {"$gte": ""}


def _beginnings(text: str) -> Iterator[str]:
    """Prefixes of which each spelling that the nodes read as this UUID has one.

    >>> sorted(_beginnings("0a000000-0000-0000-0000-000000000000"))
    ['0A000000', '0a000000']
    """
    digits = text.lower().removeprefix("urn:uuid:").removeprefix("{")[:8]
    while sum(map(str.isalpha, digits)) > UUID_LETTERS_MAX:
        digits = digits[:-1]
    yield from map("".join, product(*({each, each.upper()} for each in digits)))


def _out_of_order(bound: str) -> Iterator[Written]:
    """Ranges with the spellings that may lie on another side of a bound than their UUID.

    Such a spelling has a capital where it first differs from the bound, or has all of the bound's first group.
    """
    yield from ({"$gte": f"{bound[:at]}A", "$lt": f"{bound[:at]}G"} for at in range(8))
    yield {"$prefix": bound[:8]}
