"""Translates the order of a collection's query. The nodes sort stored values, so those must keep the objects' order."""

import json
import re
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from functools import lru_cache
from typing import Any

from ringhold.api.errors import InvalidRequest, Reason, format_key
from ringhold.core.language.indexes.conversions import Conversion
from ringhold.core.language.indexes.index_fields import IndexField
from ringhold.core.language.indexes.sort_orders import notation_advice, order_fields
from ringhold.core.language.subclasses import Exact

from ..._core.model_mismatch import ModelMismatch
from ...operations import OrderBy
from ..indexes.definitions import CASELESS, is_number
from ..indexes.indexed_parts import is_searched
from ..schema.descriptors import PATHS_CACHED_MAX, Default, FieldDescriptor, Written, descriptor_of
from ..schema.models import path_choices
from ..schema.paths import with_substitutes
from .conditions import comparable, is_nan, path_reader
from .filters import Translation

_ORDER_FIELD = re.compile(r"([-+]?)((?:[^:\\]|\\.)*)(.*)", re.DOTALL)


class ModelOrder:
    """An `order_by` for a model, whose filter has conditions on the `narrowed` paths. Raises ModelMismatch.

    `stored` is the order for the nodes, and `unconverted` the same without conversions. `named` is the order as an
    `Index` declares it. `condition` is what the filter needs so that an index can serve the order.
    """

    def __init__(self, *, model: type, order_by: OrderBy | None, narrowed: Collection[str] = ()) -> None:
        texts = order_fields(order_by)
        self.named: list[str] = []
        self.sort_fields: list[str] = []  # how a sort reads each field
        self.paths: list[str] = []
        self.stored: list[str] = []
        self.unconverted: list[str] = []
        self._is_ordered_as_stored = True
        self.condition: Written = {}
        self._directions = [each.startswith("-") for each in texts]
        self.is_descending = any(self._directions[:1])
        self.is_mixed = len(set(self._directions)) > 1
        self.times: list[FieldDescriptor] = []  # the datetime fields
        self._checked: list[FieldDescriptor] = []  # the leading fields, whose order `check_next` verifies
        self._readers: list[Callable[[Any], Iterator[Any]]] = []
        self._last: list[tuple[bool, Any]] | None = None  # their (has a value, value) in the previous result
        for place, text in enumerate(texts):
            found = _ORDER_FIELD.fullmatch(text)
            assert found is not None, "the pattern matches any text"
            sign, path, options = found.groups()
            field = _descriptor_of_sort_field(model, sign, path)
            field.check_is_stored()
            if not options:
                field.check_has_known_order()
            if not options and not field.keeps_order:
                raise field.error("is not stored in the order of its values, so no index gives it: sort the objects")
            if not options and field.has_unknown_order:
                raise field.error("has a serializer that may change the order of its values: sort the objects")
            conversion = f":{field.order_conversion}" if field.order_conversion and not options else ""
            self.paths.append(path)
            named = path + CASELESS if options == CASELESS else path
            self.named.append(f"-{named}" if self.is_mixed and self._directions[place] else named)
            self.sort_fields.append(sort_field(model, field, options))
            self.times += [field] if Exact.datetime in field.kinds else []
            self.unconverted.append(f"{sign or '+'}{field.stored}{options}")
            self.stored.append(self.unconverted[-1] + conversion)
            if conversion:
                is_text = any(isinstance(field.written(each), str) for each in field.samples[:1])
                self._is_ordered_as_stored &= field.is_ordered_as_stored and not is_text
            has_own_order = not (options or field.is_untyped or any(each.is_array for each in field.steps))
            if has_own_order and len(self._checked) == place:
                self._checked.append(field)
                self._readers.append(path_reader(model, field.names))
            if not place:
                self.condition = condition_for_index(model, field, narrowed)

    @property
    def may_be_unconverted(self) -> bool:
        """Whether an index without the conversions of `stored` can serve in place of one with them."""
        return self._is_ordered_as_stored and self.unconverted != self.stored

    def check_next(self, value: Any, key: bytes) -> None:
        """Raises ModelMismatch if the object of a result belongs before that of the last one."""
        if not self._checked:
            return
        shown = [comparable(next(read(value))) for read in self._readers]
        place = [(False, None) if each is None or is_nan(each) else (True, each) for each in shown]
        last = self._last
        self._last = place
        if self.times and last is not None:
            self._check_zones(shown, last, key)
        with suppress(TypeError):  # the members of a union are in the order that an index has for types
            if last is not None and self._precedes(place, last):
                problem = f"the cluster has {format_key(key)} or the record before it under another value"
                message = f"{problem} than the model shows, so it lacks the order by {', '.join(self.paths)}"
                raise ModelMismatch(f"{message}: check() lists such records", self.paths[0], key)

    def _check_zones(self, shown: list[Any], last: list[tuple[bool, Any]], key: bytes) -> None:
        for field, own, (_, other) in zip(self._checked, shown, last, strict=True):
            are_times = isinstance(own, datetime) and isinstance(other, datetime)
            if are_times and not field.zone and (own.tzinfo is None) != (other.tzinfo is None):
                raise ModelMismatch(
                    f"{field.label} has times with and without a zone, which Python can't order: give the model an "
                    "Index with `zone` on the field, which says what the latter mean",
                    field.path,
                    key,
                )

    def _precedes(self, place: list[tuple[bool, Any]], other: list[tuple[bool, Any]]) -> bool:
        for own, its, is_descending in zip(place, other, self._directions, strict=False):
            if own != its:
                return its < own if is_descending else own < its
        return False

    def unsortable(self, key: bytes) -> ModelMismatch:
        """The error for a record that the nodes report as RECORD_NOT_SORTABLE."""
        return ModelMismatch(
            f"the nodes can't sort {format_key(key)} by {', '.join(self.paths)}: it lacks a field whose default only "
            "the model knows, or has a value that no index could have. migrate() stores what the model shows",
            self.paths[0],
            key,
        )


def _descriptor_of_sort_field(model: type, sign: str, path: str) -> FieldDescriptor:
    try:
        return descriptor_of(model, path)
    except ModelMismatch:
        if advice := notation_advice(sign + path):
            raise ModelMismatch(f"{model.__name__} has no field {path!r}; {advice}", path) from None
        raise


def condition_for_index(model: type, field: FieldDescriptor, narrowed: Collection[str]) -> Written:
    """A condition that the field has a value, so that an index which begins with it can serve the order.

    Every record that the model writes meets it. An older record may lack a field with a computed default, and the
    condition would leave that out, so for such a field it is the last resort.
    """
    indexes = [each._unsigned_fields for each in getattr(model, "__indexes__", ())]
    declared = [[it.removesuffix(CASELESS) for it in each] for each in indexes if is_searched(each, narrowed)]
    if not any(paths[0] == field.path for paths in declared):
        return {}
    # An index can serve without the condition if the filter narrows all its earlier fields, or this one as its first.
    before = [paths[: paths.index(field.path)] or [field.path] for paths in declared if field.path in paths]
    if field.has_computed_default and any(all(path in narrowed for path in paths) for paths in before):
        return {}
    return condition_for_value(model, field)


def condition_for_value(model: type, field: FieldDescriptor) -> Written:
    """A condition that the field has a value. Empty if it may have none."""
    operators = field.all_values()
    return Translation(model).of_steps((), field.steps, operators) if operators else {}


def condition_for_not_none(model: type, path: str) -> Written:
    """A condition that lets an index serve `$ne: None`, by excluding [] and NaN, which the field's type rules out."""
    field = descriptor_of(model, path)
    if field.is_untyped or field.usual_values is None or not (operators := field.values_but_none()):
        return {}
    return Translation(model).of_steps((), field.steps, {"$ne": None, **operators})


@lru_cache(PATHS_CACHED_MAX)
def sort_field(model: type, field: FieldDescriptor, options: str) -> str:
    """How a sort reads the field: as an index of the model would, with defaults, earlier names and numbers as text."""
    try:
        read = IndexField.parse(field.stored + options)
        read.check_has_value()
    except InvalidRequest as error:
        raise InvalidRequest(Reason.QUERY_INVALID, f"in the order, {error.message}") from None
    if not options:
        has_strings = field.has_number_strings and all(map(is_number, field.kinds))
        read = replace(read, conversion=Conversion.NUMBER if has_strings else field.order_conversion)
    if read.conversion is Conversion.DATETIME and read.zone is None:  # any zone keeps times without one in order
        read = read.with_zone(field.zone or "UTC")
    if read.has_substitutes:
        return str(read)
    if not any(step.is_position for step in field.steps):
        read = with_substitutes(read, [each[-1] for each in path_choices(model, field.path, field.names)], field.within)
    return str(_refusing_unknown_defaults(read, field))


def _refusing_unknown_defaults(read: IndexField, field: FieldDescriptor) -> IndexField:
    """Replaces unknown defaults by an object, which no node sorts. Otherwise such a record would sort as None (P21)."""
    steps = list(read.steps)
    refused: dict[str, Any] = {}
    for depth in reversed(range(len(steps))):
        step = field.steps[depth]
        if steps[depth].default is None:
            if step.is_computed or (step.has_default and step.default not in (Default.OF_FIELDS, [], {}, None)):
                steps[depth] = replace(steps[depth], default=json.dumps(refused))
            elif step.default is not Default.OF_FIELDS and any(each.default == "{}" for each in steps[depth + 1 :]):
                steps[depth] = replace(steps[depth], default="null")
        refused = {steps[depth].member_names[0]: refused}
    return replace(read, steps=tuple(steps))
