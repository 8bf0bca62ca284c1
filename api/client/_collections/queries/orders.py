"""Translates the `order_by` of a model's query, and checks the order of its results.

The application expects the order that Python gives the loaded objects, but the nodes see only stored JSON. So each
field gets its stored name, and a conversion if its text has another order than its value: a Decimal `price` becomes
`+price:number`. A field that no conversion puts in order is refused.

The nodes either read an index that has the order, or sort the matches. A sort must also be told the defaults and former
names of a field, which an index has in its definition (`sort_field`). A record that another program wrote can still
load with a value that the nodes don't see, so the client compares each result with the one before (`check_next`).
"""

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
from ringhold.core.language.indexes.index_fields import EARLIER_NAMES_MAX, IndexField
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
    """An `order_by`, in the forms that a query needs. Raises ModelMismatch for a field that the nodes can't sort.

    `narrowed` has the paths on which the query's filter has conditions that an index can serve.
    """

    def __init__(self, *, model: type, order_by: OrderBy | None, narrowed: Collection[str] = ()) -> None:
        texts = order_fields(order_by)
        self._directions = [each.startswith("-") for each in texts]
        self.is_descending = any(self._directions[:1])  # the direction of the first field
        self.is_mixed = len(set(self._directions)) > 1

        # Each of these lists has one text for each field. The examples are for "-price", with the alias "cost".
        self.paths: list[str] = []  # "price", for messages and to compare with the model's indexes
        self.named: list[str] = []  # "price", as an `Index` would declare it: with a sign only if directions are mixed
        self.stored: list[str] = []  # "-cost:number", the order that the nodes get
        self.unconverted: list[str] = []  # "-cost", to try an index that lacks the conversion
        self.sort_fields: list[str] = []  # "cost:number" with its defaults and former names, for a sort without index

        self._is_ordered_as_stored = True  # whether the stored values are in order even without their conversions
        self.condition: Written = {}  # what the filter must add, so that an index may serve the order
        self.times: list[FieldDescriptor] = []  # the datetime fields

        # For `check_next`. It compares the leading fields, up to the first that Python would not order as the nodes do.
        self._checked: list[FieldDescriptor] = []
        self._readers: list[Callable[[Any], Iterator[Any]]] = []  # each returns such a field of an object
        self._last: list[tuple[bool, Any]] | None = None  # (has a value, value) of each in the previous result
        for place, text in enumerate(texts):
            found = _ORDER_FIELD.fullmatch(text)
            assert found is not None, "the pattern matches any text"
            sign, path, options = found.groups()
            field = _descriptor_of_sort_field(model, sign, path)
            field.check_is_stored()
            if not options:  # with options, such as `:caseless`, the application has chosen the order itself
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

    @property
    def unindexed(self) -> tuple[list[str], list[str]]:
        """The `stored` order and the `sort_fields` in a form for which the nodes sort, and read no field like an index.

        An index must have the very earlier names that these name. So each field names itself, which changes no value.
        """
        stored = [each[0] + _with_own_name(each[1:]) for each in self.stored]
        return stored, list(map(_with_own_name, self.sort_fields))

    def without_own_names(self, message: str) -> str:
        """Removes from a node's message the earlier names that `unindexed` has added."""
        for each in self.stored:
            message = message.replace(_with_own_name(each[1:]), each[1:])
        return message

    def check_next(self, value: Any, key: bytes) -> None:
        """Raises ModelMismatch if the object of a result belongs before that of the last one."""
        if not self._checked:
            return
        shown = [comparable(next(read(value))) for read in self._readers]
        # None and NaN have no place among the values, and come before them.
        place = [(False, None) if each is None or is_nan(each) else (True, each) for each in shown]
        last = self._last
        self._last = place
        if self.times and last is not None:
            self._check_zones(shown, last, key)
        with suppress(TypeError):  # Python can't compare the members of a union, so the order of the nodes stands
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


def _with_own_name(text: str) -> str:
    field = IndexField.parse(text)
    first = field.steps[0]  # a later step may be a position, which has no earlier names
    is_full = len(first.earlier) == EARLIER_NAMES_MAX
    return text if is_full else str(field.with_earlier_name(0, first.name))


def _descriptor_of_sort_field(model: type, sign: str, path: str) -> FieldDescriptor:
    try:
        return descriptor_of(model, path)
    except ModelMismatch:
        if advice := notation_advice(sign + path):
            raise ModelMismatch(f"{model.__name__} has no field {path!r}; {advice}", path) from None
        raise


def condition_for_index(model: type, field: FieldDescriptor, narrowed: Collection[str]) -> Written:
    """The condition that lets an index of the model give the order of this field. Empty if none is needed or safe.

    An index has no entry for a record that lacks its first field, so the nodes use it only for a filter that excludes
    such records. If the model always writes the field, requiring a value changes no result.

    The exception is a default that only the model's code can compute. An older record may lack that field, and the
    condition would leave it out. So such a field gets the condition only if no index can serve the order without it.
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
    """Makes a sort fail for a record that lacks the field, if the nodes can't be told its default (P21).

    They would sort such a record as None, although its object shows a value, as from a `default_factory`. So the field
    gets an empty object as its default. The nodes can't sort an object, and report the record (`unsortable`).
    """
    steps = list(read.steps)
    refused: dict[str, Any] = {}  # the default of this step that has the empty object at the end of the path
    for depth in reversed(range(len(steps))):
        step = field.steps[depth]
        if steps[depth].default is None:
            if step.is_computed or (step.has_default and step.default not in (Default.OF_FIELDS, [], {}, None)):
                steps[depth] = replace(steps[depth], default=json.dumps(refused))
            elif step.default is not Default.OF_FIELDS and any(each.default == "{}" for each in steps[depth + 1 :]):
                # An object that is missing altogether shows None, so the default of its field must not apply.
                steps[depth] = replace(steps[depth], default="null")
        refused = {steps[depth].member_names[0]: refused}
    return replace(read, steps=tuple(steps))
