"""Describes a model's field once, for filters, orders, measures and edits (P21).

A descriptor says where a record stores the field, and whether the nodes read there what the model *shows* in the loaded
object. Its *doubts* are filters for the records in which the two may differ: [] for none, None for any. A field is read
or written *by code* if a validator or serializer is involved. A *kind* is a type that an annotation allows. Methods
raise ModelMismatch. See docs/internals/query-execution.md.
"""

import math
from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import cached_property, lru_cache
from itertools import dropwhile, pairwise
from types import NoneType
from typing import Any, TypeAlias, get_args, get_origin
from uuid import UUID

import msgspec
from typing_extensions import is_typeddict

from ringhold.core.language.filters.parsing import parse_field_path
from ringhold.core.language.indexes.conversions import Conversion
from ringhold.core.language.indexes.index_fields import parse_zone
from ringhold.core.language.indexes.time_zones import TimeZone, are_alike
from ringhold.core.language.subclasses import Exact
from ringhold.core.language.values.comparisons import as_number, as_number_or_its_text, converted
from ringhold.core.language.values.paths import MISSING, Path, escaped_name, path_text, position_of

from ..._core.model_mismatch import ModelMismatch
from ..indexes.definitions import INDEXED_AS_THEY_ARE, NUMBERS, is_number, kinds_of, may_omit_default
from .computed import stored_computed
from .encodings import is_read_by_code, is_written_by_code, loaded_for, written_for
from .models import (
    NO_DEFAULT,
    ModelField,
    alternatives,
    computed_fields,
    element_types,
    has_serializer,
    is_anything,
    is_array,
    is_mapping,
    is_model,
    is_pydantic,
    is_root_model,
    is_understood,
    is_unset,
    model_fields,
    named_tuple_fields,
    not_understood,
    path_choices,
)
from .objects import members
from .paths import (
    constant_default,
    declaration_of,
    decorated_with,
    field_validators,
    is_built_from_defaults,
    may_replace_default,
    names_read,
    reads_numbers_from_text,
)
from .plain_models import json_form
from .shards import choices_of

Written: TypeAlias = dict[str, Any]
"""A filter, or the operators of one field, as decoded JSON."""

ABSENT = {"$exists": False}
PRESENT = {"$exists": True}

PATHS_CACHED_MAX = 4_096
EMPTY_FACTORIES = (list, set, frozenset, tuple, dict)

_MOMENTS = [
    Exact.datetime.fromisoformat(f"{each}:00Z")
    for each in ("1999-12-31T00", "2026-02-09T09", "2026-02-09T13", "2026-10-01T00")
]
SAMPLES: dict[type, Sequence[Any]] = {
    bool: (False, True),
    int: (0, 9, 20, 100),
    float: (0.0, 9.5, 20.0, 100.25),
    Decimal: tuple(map(Decimal, ("0", "9.50", "20", "100.25"))),
    str: ("0z", "a", "ab", "az", "b", "z0", "é"),
    Exact.datetime: _MOMENTS,
    Exact.date: sorted({each.date() for each in _MOMENTS}),
    time: (time(0), time(9), time(13)),
    timedelta: (timedelta(seconds=9), timedelta(seconds=58), timedelta(seconds=100), timedelta(days=2)),
    UUID: (UUID(int=9), UUID(int=2**64), UUID(int=2**127)),
}
"""Ascending values of each type, to test whether an encoding keeps their order."""


class NotStored(ModelMismatch):
    """Raised if no filter on stored records means the same. The client can still test the loaded objects."""


class Default(Enum):
    NONE = "a record that lacks the field shows no value, or does not load"
    UNKNOWN = "only loading the record tells"
    OF_FIELDS = "an object with the defaults of its own fields"


@dataclass(frozen=True, slots=True)
class Step:
    """One step of a path in a record. `names` are escaped, and the model reads the first of them that is present.

    `default` is JSON. `sibling`, if not empty, is a required field of the same object, which proves that it exists.
    """

    names: tuple[str, ...]
    default: Any = Default.NONE
    is_default_certain: bool = True
    """Whether the nodes compare the `default` as Python compares what the model shows."""
    sibling: str = ""
    is_array: bool = False
    is_single: bool = False
    """Whether the value is certainly no array, and has no member named 0."""
    has_value: bool = False
    """Whether each object of the model shows a value there that is in its record, or is the default."""
    is_position: bool = False
    is_computed: bool = False
    """Whether only the model's code knows the value of a record that lacks the name, as with a `default_factory`."""
    is_optional: bool = True
    written_name: str = ""
    """The one of the `names` that the model writes, unless the step is a position."""

    @property
    def has_default(self) -> bool:
        return self.default not in (Default.NONE, Default.UNKNOWN)


def is_naive(value: Any) -> bool:
    return isinstance(value, datetime) and value.utcoffset() is None


def is_set(kind: Any) -> bool:
    return is_array(kind) and issubclass(get_origin(kind) or kind, AbstractSet)


def has_many_forms(kind: Any) -> bool:
    """Whether equal objects can be stored as different JSON: with other names, without a default, as 1.0 and 1.00."""
    if is_mapping(kind) and not is_typeddict(kind):
        return any(each not in (str, int, float, bool, Any) for each in get_args(kind))
    return is_model(kind)


def is_opaque(kind: Any) -> bool:
    """Whether only the library of the model knows how values of a class are written, as for URLs and durations."""
    is_class = isinstance(kind, type) and kind not in (Any, object) and not is_mapping(kind)
    return is_class and not issubclass(kind, (*INDEXED_AS_THEY_ARE, Enum)) and kind.__name__ != "EmailStr"


def descriptor_of(model: type, path: str) -> "FieldDescriptor":
    return descriptor_at(model, parse_field_path(path))


@lru_cache(PATHS_CACHED_MAX)
def descriptor_at(model: type, names: Path) -> "FieldDescriptor":
    return FieldDescriptor(model, names)


def descriptor_of_stored(model: type, stored_names: Sequence[str]) -> "FieldDescriptor | None":
    """The descriptor of the field that records store under these names. None if the model has no such field."""
    found = None
    for stored in stored_names:
        kinds, names, within = (found.kinds, found.names, found.within) if found else ([model], (), None)
        owners = [each for each in kinds if is_model(each) or is_typeddict(each)]
        fields = [field for each in owners for field in model_fields(each, within).values()]
        fields += [field for each in owners for field in computed_fields(each).values()]
        try:
            found = descriptor_at(model, (*names, next((it.name for it in fields if stored in it.names), stored)))
        except ModelMismatch:
            return None
    return found


class FieldDescriptor:
    """A field at the path `names` in Python, and at `steps` in a record. A number after an array is a position.

    `kinds` are the types of its values or elements. `within` is the innermost pydantic model on the path, or None.
    """

    def __init__(self, model: type, names: Path) -> None:
        self.names = names
        self.path = path_text(names)
        self.label = f"{model.__name__}.{self.path}"
        self.steps: list[Step] = []
        self.within: Any = None
        self._why_not_stored = ""  # empty if `steps` lead to what the model writes
        self.is_read_by_code = False
        self._encoded: list[ModelField] = []
        """The fields of the path from its pydantic model on, if a serializer writes one of them."""
        named: list[str] = []
        choices: list[list[ModelField]] = []
        for name in names:
            if position_of(name) is not None and self.steps and self.steps[-1].is_array:
                self.steps.append(Step((name,), is_position=True, is_array=_has_nested_arrays(choices[-1])))
                continue
            named.append(name)
            choices = path_choices(model, self.path, named)
            self._enter(choices)
        self._fields = [field for each in choices for field in each]  # all on the path, in each member of a union
        self._last = choices[-1]  # those for its last name
        declared_kinds = [kind for each in self._last for kind in kinds_of(each)]
        self._is_naive = any(getattr(each, "__name__", "") == "NaiveDatetime" for each in declared_kinds)
        self.kinds = [
            Exact.datetime if getattr(each, "__name__", "") == "NaiveDatetime" else each for each in declared_kinds
        ]
        self.classes = {it if isinstance(it, type) else type(it) for kind in self.kinds for it in choices_of(kind)}
        """The classes of the values, also for an enum or a literal."""
        self.has_serializer = any(map(has_serializer, self._fields))
        self.is_computed = any(each.is_computed for each in self._fields)
        if self.is_computed:
            self._enter_computed(model, named)
        self.is_untyped = not self.kinds or Any in self.kinds
        is_numeric = bool(self.kinds) and all(map(is_number, self.kinds))
        self.has_number_strings = Decimal in self.classes or (is_numeric and reads_numbers_from_text(self._fields))
        has_timestamps = getattr(self.within, "model_config", {}).get("ser_json_temporal", "iso8601") != "iso8601"
        self.has_timestamps = has_timestamps and any(issubclass(each, date) for each in self.classes)
        declared = getattr(model, "__indexes__", ())
        zones = (each.zone for each in declared if each.zone and self.path in each._unsigned_fields)
        self.zone: str | None = next(zones, None)

    def _enter(self, choices: Sequence[Sequence[ModelField]]) -> None:
        field = choices[-1][-1]
        self.within = field.owner if is_pydantic(field.owner) else self.within
        # pydantic also runs the validators of a dataclass or a TypedDict, which these classes do not list.
        has_hidden_hooks = self.within is not None and not is_pydantic(field.owner)
        # Within a dataclass or a struct, a pydantic model reads only its aliases.
        may_ignore_name = bool(field.other_names) and not is_pydantic(choices[0][0].owner)
        self.is_read_by_code |= has_hidden_hooks or may_ignore_name or any(map(is_read_by_code, choices[-1]))
        if self._encoded:
            self._encoded.append(field)
        elif self.within is not None and any(map(is_written_by_code, choices[-1])):
            self._encoded = list(dropwhile(lambda it: it.owner is not self.within, (each[-1] for each in choices)))
        if field.stored_name:  # the root of a RootModel has no name
            self.steps.append(self._step(choices))

    def _enter_computed(self, model: type, named: Sequence[str]) -> None:
        """Marks a computed field that no index needs as not stored. An operand is then never a serializer's output."""
        if not any(tuple(named[: len(each.names)]) == each.names for each in stored_computed(model)):
            self._why_not_stored = "is computed, and so is stored only if an index of the model has it"
            self.has_serializer = False
            self._encoded = []

    def _step(self, choices: Sequence[Sequence[ModelField]]) -> Step:
        """Builds the last step. Like an index, it uses only names and defaults that all members of a union share."""
        fields = [each[-1] for each in choices]
        field = fields[-1]
        if len({each.stored_name for each in choices[-1]}) > 1:
            self._why_not_stored = "has another name in each member of a union"
        allowed = [kind for each in choices[-1] for kind in alternatives(each.annotation)]
        kinds = [kind for kind in allowed if kind not in (NoneType, msgspec.UnsetType)]
        is_certain = all(len(element_types(each.annotation)) == 1 for each in fields[:-1])  # no parent is a union
        is_free = any(is_anything(it) or is_mapping(it) or has_serializer(field) for it in kinds)
        siblings = model_fields(field.owner, self.within).values() if field.default is not NO_DEFAULT else ()
        required = [each.stored_name for each in siblings if each.is_required and not each.other_names]
        default = self._default(field) if is_certain and not may_replace_default(fields) else Default.UNKNOWN
        if not is_certain and any(map(may_omit_default, choices[-1])):
            self._why_not_stored = (
                "is not stored if it has its default (omit_defaults), and a union has no common default"
            )
        has_default = default not in (Default.NONE, Default.UNKNOWN)
        return Step(
            names=tuple(map(escaped_name, names_read(field) if is_certain else [field.stored_name])),
            written_name=escaped_name(field.stored_name),
            default=default,
            is_default_certain=default is not Default.UNKNOWN and _is_compared_alike(constant_default(field), field),
            has_value=is_certain and kinds == allowed and (field.is_required or has_default),
            is_computed=is_certain and default is Default.UNKNOWN and self._default(field) is not Default.NONE,
            is_optional=kinds != allowed,
            sibling=escaped_name(required[0]) if required and is_certain else "",
            is_array=any(map(is_array, kinds)),
            is_single=not is_free and not any(is_array(each) or is_root_model(each) for each in kinds),
        )

    def _default(self, field: ModelField) -> Any:
        if is_built_from_defaults(field):
            return Default.OF_FIELDS
        if field.is_required or field.default is None or field.default is NO_DEFAULT or is_unset(field.default):
            return Default.NONE
        factory = getattr(declaration_of(field), "default_factory", None)
        default = factory() if factory in EMPTY_FACTORIES else constant_default(field)
        if default is None or hasattr(default, "get_secret_value") or has_serializer(field):
            return Default.UNKNOWN
        try:
            return json_form(default, self.within)
        except TypeError, ValueError:
            return Default.UNKNOWN

    def check_has_name(self) -> None:
        if not self.steps or any(each.is_excluded for each in self._fields):
            raise self.error("is not stored under a name, so no filter can test it")

    def check_is_stored(self) -> None:
        """Raises NotStored unless `steps` lead to what the model writes."""
        self.check_has_name()
        if self._why_not_stored:
            raise self.not_stored(self._why_not_stored)

    def check_is_understood(self) -> None:
        """Raises if nothing tells whether a stored string is text, or stands for a number or a time."""
        if unknown := [each for each in self.kinds if not is_understood(each)]:
            raise self.error(not_understood(unknown[0]))

    def check_has_known_order(self) -> None:
        """Like `check_is_understood`, but also for the fields that only count as untyped."""
        self.check_is_understood()
        if not all(each.is_resolved for each in self._fields):
            raise self.error("has an annotation that Ringhold can't evaluate: define its types at module level")
        tuples = [named_tuple_fields(kind) for each in self._last for kind in alternatives(each.annotation)]
        kinds = {kind for each in tuples for hint in each.values() for kind in element_types(hint)}
        if self.is_untyped and not kinds <= {str, int, float, bool, Any}:
            raise self.error("is a named tuple, whose elements the nodes would sort as text: sort the objects")

    @property
    def stored(self) -> str:
        """The path as the model writes it."""
        return ".".join(step.names[0] for step in self.steps)

    @property
    def may_be_array(self) -> bool:
        return not self.steps or not self.steps[-1].is_single

    @property
    def is_set(self) -> bool:
        return any(is_set(kind) for each in self._last for kind in alternatives(each.annotation))

    @property
    def is_written_by_code(self) -> bool:
        return bool(self._encoded)

    @property
    def is_recoded(self) -> bool:
        """Whether a serializer may change a value when it is written, and a validator may change it back."""
        return self.is_written_by_code and self.is_read_by_code

    @property
    def has_only_model_serializer(self) -> bool:
        """Whether the whole object is written by code, and no validator of the field could undo a change of it."""
        has_validators = any(it.mode != "after" for each in self._fields for it in field_validators(each))
        return not has_validators and any(decorated_with(each.owner, "model_serializers") for each in self._fields)

    @cached_property
    def has_other_unit(self) -> bool:
        """Whether a number is stored as another one, as euros are in cents."""
        is_numeric = bool(self.kinds) and all(each in NUMBERS for each in self.kinds)
        return is_numeric and self.is_recoded and any(as_number(self.written(it)) not in (None, it) for it in (1, 20))

    @property
    def omits_none(self) -> bool:
        """Whether the model writes no null for None, so that `$exists` means the same for its records."""
        owners = [each.owner for each in self._last]
        omits = all(issubclass(it, msgspec.Struct) and it.__struct_config__.omit_defaults for it in owners)
        return omits and self.is_missing_if_none

    @property
    def is_missing_if_none(self) -> bool:
        """Whether null and a missing field load as the same object, so that `$exists` must not tell them apart."""
        is_element = bool(self.steps) and self.steps[-1].is_position
        return not is_element and any(each.default is None for each in self._last)

    @property
    def may_hold_none(self) -> bool:
        """Whether the field can be an array that contains None."""
        arrays = [kind for each in self._last for kind in alternatives(each.annotation) if is_array(kind)]
        return self.is_untyped or any(NoneType in alternatives(part) for each in arrays for part in get_args(each))

    @cached_property
    def usual_values(self) -> Written | None:
        """Operators for the stored values that the nodes read as the model does. {} for all, None if unknown."""
        if self.is_read_by_code or self.is_written_by_code or not self._has_one_shape():
            return None
        kind, *others = self.kinds or [Any]
        if others:
            return self._all_numbers() if self.classes <= {int, float} else None
        if self.is_untyped or self.classes == {str} or is_model(kind) or is_mapping(kind):
            return {}
        if self.classes in ({int}, {float}, {bool}) and self.within is None:  # msgspec converts none of these
            return {}
        if kind in NUMBERS or self.classes == {int}:
            return self._all_numbers()
        by_kind: dict[type, Written] = {
            bool: {"$in": [False, True]},
            Exact.datetime: {"$gte": {"$date": "0001-01-03T00:00:00Z", **({"$zone": self.zone} if self.zone else {})}},
            Exact.date: {"$gte": {"$date": "0001-01-01"}},
            UUID: {"$gte": {"$uuid": str(UUID(int=0))}},
        }
        return by_kind.get(kind)

    def _all_numbers(self) -> Written:
        return {"$gte": {"$numberDecimal": "-Infinity"} if self.has_number_strings else Decimal("-1e400")}

    def _has_one_shape(self) -> bool:
        """Whether the path is unambiguous. The nodes can't tell union members apart, nor positions from names."""
        for field in self._fields:
            kinds = [each for each in alternatives(field.annotation) if each not in (NoneType, msgspec.UnsetType)]
            if _has_nested_arrays([field]) or (len(kinds) > 1 and any(map(is_array, kinds))):
                return False
        has_union = any(len(element_types(each.annotation)) > 1 for each in self._fields[:-1])
        may_be_position = self.is_untyped and any(position_of(each) is not None for each in self.names)
        return not (has_union or may_be_position or any(each.is_position for each in self.steps))

    @property
    def loads_as_stored(self) -> bool:
        """Whether two stored values of the right JSON type are equal, and ordered, like what they load as."""
        return self.kinds in ([int], [str]) and self.usual_values is not None

    def doubts(self) -> list[Written] | None:
        """Filters that together match all records whose field the nodes may misread. None if that is any record."""
        if self.usual_values is None:
            return None
        unusual = self.with_value({"$ne": None, "$not": self.usual_values}) if self.usual_values else []
        return [*unusual, *self.with_unknown_default()]

    def with_null(self) -> list[Written]:
        return _nested_under(self.steps[:-1], [{name: {**PRESENT, "$eq": None}} for name in self.steps[-1].names])

    def with_value(self, operators: Written) -> list[Written]:
        """Filters for the records in which one value meets the operators, under any of the field's names."""
        last = self.steps[-1]
        wanted = {"$elemMatch": operators} if last.is_array else operators
        return _nested_under(self.steps[:-1], [{name: wanted} for name in last.names])

    def with_unknown_default(self) -> list[Written]:
        unknown = [(depth, step) for depth, step in enumerate(self.steps) if not step.is_default_certain]
        return [each for depth, step in unknown for each in self.without(depth, step.names)]

    def without(self, depth: int, names: Sequence[str]) -> list[Written]:
        """Filters for the records that have none of these names for one step of the path."""
        return _nested_under(self.steps[:depth], [dict.fromkeys(names, ABSENT)])

    def written(self, value: Any) -> Any:
        """The JSON that the model writes for a value or an element. MISSING if that is unknown."""
        kind = self.kinds[0]
        if isinstance(kind, type) and issubclass(kind, Enum):
            keeps_members = not getattr(self.within, "model_config", {}).get("use_enum_values")
            value = next((each for each in kind if keeps_members and each.value == value), value)
        elif kind in (float, Decimal) and type(value) in NUMBERS:
            value = kind(str(value))
        return written_for(self._encoded, value) if self._encoded else json_form(value, self.within)

    def loaded(self, stored: Any) -> Any:
        """The value or the element that the field's own validators make of JSON. MISSING if that is unknown."""
        field = self._last[-1]
        if not any(map(is_array, alternatives(field.annotation))):
            return loaded_for(field, stored)
        elements = loaded_for(field, [stored])
        return next(iter(elements), MISSING) if isinstance(elements, list | tuple | AbstractSet) else MISSING

    def localized(self, value: Any) -> Any:
        """Gives a naive time the zone that the model declares, whichever zone a call names for its own times."""
        return parse_zone(self.zone).localized(value) if self.zone and is_naive(value) else value

    def has_other_zone_than(self, zone: TimeZone | None) -> bool:
        """Whether the nodes would misread stored naive times, because they apply the call's `zone` to records too."""
        return bool(self.zone and zone and Exact.datetime in self.kinds and not are_alike(zone, parse_zone(self.zone)))

    def is_split(self, stored: str) -> bool:
        """Whether a string loads as a list of parts, and not as a list with that one element."""
        elements = loaded_for(self._last[-1], stored)
        return isinstance(elements, list | tuple | AbstractSet) and list(elements) != [stored]

    @property
    def samples(self) -> Sequence[Any]:
        """Some ascending values of the field. Empty if none are known."""
        if len(self.classes) != 1:
            return ()
        (kind,) = self.classes
        if kind in SAMPLES and kind is not self.kinds[0]:
            return sorted(choices_of(self.kinds[0]))
        return next((values for base, values in SAMPLES.items() if issubclass(kind, base)), ())

    @property
    def order_conversion(self) -> Conversion | None:
        """The conversion that an index needs to order the values. Dates and UUIDs are in order as strings."""
        if Decimal in self.classes:
            return Conversion.NUMBER
        is_moment = self.kinds == [Exact.datetime] and not (self.has_timestamps or self._is_naive)
        return Conversion.DATETIME if is_moment else None

    @cached_property
    def keeps_order(self) -> bool:
        """Whether an index with `order_conversion` has what the model writes in the order of the values."""
        if not self.is_written_by_code and not any(map(is_opaque, self.kinds)):
            return (
                len(self.classes) == 1
                or self.classes <= {*NUMBERS}
                or self.classes.isdisjoint({Exact.datetime, Decimal})
            )
        if not self.samples:
            return all(each.__name__.endswith(("Url", "EmailStr")) or each in (str, *NUMBERS) for each in self.classes)
        written = [self.written(each) for each in self.samples]
        if MISSING in written:
            return not self.is_read_by_code or self.has_unknown_order
        if self.order_conversion is Conversion.NUMBER:
            written = list(map(as_number_or_its_text, written))
        elif self.order_conversion is Conversion.DATETIME:
            written = [converted(Conversion.DATETIME, None, each) or each for each in written]
        is_one_type = len(set(map(type, written))) == 1 or None not in map(as_number, written)
        is_ordered = is_one_type and not isinstance(written[0], NoneType | list | dict)
        return is_ordered and all(low <= high for low, high in pairwise(written))

    @cached_property
    def has_unknown_order(self) -> bool:
        """Whether the order may have been changed by a serializer that can't be run alone."""
        is_single = not any(each.is_array for each in self.steps)
        return self.is_recoded and is_single and any(self.written(each) is MISSING for each in self.samples)

    @property
    def is_ordered_as_stored(self) -> bool:
        """Whether an index without `order_conversion` also has the order, as it does for times with one offset."""
        if self.order_conversion is None:
            return True
        written = [self.written(each) for each in self.samples]
        if None not in map(as_number, written):
            return bool(written)
        return all(isinstance(each, str) for each in written) and written == sorted(written)

    @property
    def has_computed_default(self) -> bool:
        return any(step.is_computed for step in self.steps)

    def all_values(self) -> Written | None:
        """Operators that match the field's indexed value in every record that the model writes. None if unknown."""
        if not all(it.is_single and (it.has_value or (it.is_computed and not it.is_optional)) for it in self.steps):
            return None
        return self.values_but_none()

    def values_but_none(self) -> Written | None:
        """Like `all_values`, for the records in which the field is not None."""
        if not all(it.is_single for it in self.steps):
            return None
        kinds = {int} if self.has_timestamps else self.classes
        if all(issubclass(each, str | date | UUID) for each in kinds):
            return {"$gte": ""}
        if kinds == {bool}:
            return {"$in": [False, True]}
        if all(each in NUMBERS and not self._may_be_nan(each) for each in kinds):
            return {"$gte": {"$numberDecimal": "-Infinity"}}
        return None

    def _may_be_nan(self, kind: type) -> bool:
        """Whether a NaN can be stored, which no index holds. A write refuses one that would be stored as null."""
        config = getattr(self.within, "model_config", {})
        if kind is float:
            return bool(config.get("ser_json_inf_nan", "null") != "null")
        allowed = [config.get("allow_inf_nan"), "allow_inf_nan=True" in repr(self._last[-1].annotation)]
        return kind is Decimal and (self.within is None or any(allowed))

    def error(self, problem: str) -> ModelMismatch:
        return ModelMismatch(f"{self.label} {problem}", self.path)

    def not_stored(self, problem: str) -> NotStored:
        return NotStored(f"{self.label} {problem}", self.path)


def _has_nested_arrays(fields: Sequence[ModelField]) -> bool:
    arrays = [kind for each in fields for kind in alternatives(each.annotation) if is_array(kind)]
    inner = [kind for each in arrays for part in getattr(each, "__args__", ()) for kind in alternatives(part)]
    return any(map(is_array, inner))


def _is_compared_alike(default: Any, field: ModelField) -> bool:
    """Whether the nodes compare a default as Python does. It is unvalidated, and its JSON has no alias or infinity."""
    if isinstance(default, list | tuple | AbstractSet):
        return all(_is_compared_alike(each, field) for each in default)
    if kinds_of(field) == [bool]:
        return default is None or is_unset(default) or isinstance(default, bool)
    if isinstance(default, datetime):
        return default.utcoffset() is not None
    if isinstance(default, float):
        return math.isfinite(default)
    if type(default) is str:
        return not any(each in (*NUMBERS, Exact.date, Exact.datetime, UUID) for each in kinds_of(field))
    return not members(default)


def _nested_under(parents: Sequence[Step], filters: list[Written]) -> list[Written]:
    """Turns filters on the object at the end of some steps into filters on the record."""
    for step in reversed(parents):
        if step.is_array:
            filters = [{name: {"$elemMatch": each}} for name in step.names for each in filters]
        else:
            filters = [{f"{name}.{path}": it for path, it in each.items()} for name in step.names for each in filters]
    return filters
