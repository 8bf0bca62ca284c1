"""A path of a filter as a model has it, and the operands that it takes. Methods raise ModelMismatch."""

import json
from collections.abc import Collection, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from types import NoneType
from typing import Any, get_args, get_origin
from uuid import UUID

import msgspec
from typing_extensions import is_typeddict

from ..._internal.filters.parsing import CONVERSIONS as EXTENDED_JSON
from ..._internal.filters.parsing import filter_text, parse_field_path, parse_json
from ..._internal.indexes.conversions import Conversion, convert_text, day_of
from ..._internal.indexes.index_fields import parse_zone
from ..._internal.values.paths import escaped_name, position_of
from ...errors import InvalidRequest
from .model_indexes import INDEXED_AS_THEY_ARE, NUMBERS, conversion_of, fits, is_number, kinds_of, may_omit_default
from .model_paths import (
    constant_default,
    declaration_of,
    is_built_from_defaults,
    may_replace_default,
    names_read,
    reads_numbers_from_text,
)
from .model_shards import choices_of
from .models import (
    NO_DEFAULT,
    ModelField,
    ModelMismatch,
    alternatives,
    element_types,
    has_serializer,
    is_mapping,
    is_model,
    is_pydantic,
    is_root_model,
    model_fields,
    path_choices,
)
from .plain_models import json_form, loaded_as

PATHS_CACHED_MAX = 4_096
EMPTY_FACTORIES = (list, set, frozenset, tuple, dict)


class Default(Enum):
    NONE = "a record that lacks the field shows None, or something that is not always the same"
    OF_FIELDS = "an object with the defaults of its own fields"


@dataclass(frozen=True, slots=True)
class Step:
    """One name of a path in a record. `names` have escapes, and the model reads the first of them that is there.

    `default` is JSON. A record that has the object around the step also has its member `sibling`, if that is not empty.
    """

    names: tuple[str, ...]
    default: Any = Default.NONE
    sibling: str = ""
    is_array: bool = False
    is_single: bool = False
    """Whether the value is certainly no array, and has no member named 0."""
    has_value: bool = False
    """Whether each object of the model shows a value there that is in its record, or is the default."""
    is_position: bool = False


def is_array(kind: Any) -> bool:
    container = get_origin(kind) or kind
    is_collection = isinstance(container, type) and issubclass(container, Collection)
    return is_collection and not issubclass(container, str | bytes | bytearray | Mapping)


def is_set(kind: Any) -> bool:
    return is_array(kind) and issubclass(get_origin(kind) or kind, AbstractSet)


def has_many_forms(kind: Any) -> bool:
    """Whether equal objects can be stored as different JSON: with other names, without a default, as 1.0 and 1.00."""
    if is_mapping(kind):
        return any(each not in (str, int, float, bool, Any) for each in get_args(kind))
    return is_model(kind) or is_typeddict(kind)


def is_opaque(kind: Any) -> bool:
    """Whether only the library of the model knows how values of a class are written, as for URLs and durations."""
    is_class = isinstance(kind, type) and kind not in (Any, object) and not is_mapping(kind)
    return is_class and not issubclass(kind, (*INDEXED_AS_THEY_ARE, Enum)) and kind.__name__ != "EmailStr"


@lru_cache(PATHS_CACHED_MAX)
def model_path(model: type, path: str) -> "ModelPath":
    return ModelPath(model, path)


class ModelPath:
    """A dotted path with the names of Python. A number after an array is a position. `steps` are the stored names."""

    def __init__(self, model: type, path: str) -> None:
        self.path = path
        self._label = f"{model.__name__}.{path}"
        self.steps: list[Step] = []
        names: list[str] = []
        choices: list[list[ModelField]] = []
        self._within: Any = None
        for name in parse_field_path(path):
            if position_of(name) is not None and self.steps and self.steps[-1].is_array:
                self.steps.append(Step((name,), is_position=True, is_array=self._has_nested_arrays(choices[-1])))
                continue
            names.append(name)
            choices = path_choices(model, path, names)
            owner = choices[-1][-1].owner
            self._within = owner if is_pydantic(owner) else self._within
            if choices[-1][-1].stored_name:  # the root of a RootModel has no name
                self.steps.append(self._step(choices))
        self._fields = [field for each in choices for field in each]
        self._last = choices[-1]
        self._kinds = [kind for each in self._last for kind in kinds_of(each)]
        if not self.steps or any(each.is_excluded for each in self._fields):
            raise self.error("is not stored under a name, so no filter can test it")
        self._has_serializer = any(map(has_serializer, self._fields))
        self._is_any = not self._kinds or Any in self._kinds
        is_numeric = bool(self._kinds) and all(map(is_number, self._kinds))
        self._has_number_texts = Decimal in self._classes() or (is_numeric and reads_numbers_from_text(self._fields))
        has_timestamps = getattr(self._within, "model_config", {}).get("ser_json_temporal", "iso8601") != "iso8601"
        self._has_timestamps = has_timestamps and any(issubclass(each, date) for each in self._classes())
        declared = getattr(model, "__indexes__", ())
        self._zone = next((each.zone for each in declared if each.zone and path in each.fields), None)

    def _step(self, choices: Sequence[Sequence[ModelField]]) -> Step:
        """As an index does, it follows only the names and defaults that are the same for each member of a union."""
        fields = [each[-1] for each in choices]
        field = fields[-1]
        if len({each.stored_name for each in choices[-1]}) > 1:
            raise self.error("has another name in each member of a union")
        allowed = [kind for each in choices[-1] for kind in alternatives(each.annotation)]
        kinds = [kind for kind in allowed if kind not in (NoneType, msgspec.UnsetType)]
        is_certain = all(len(element_types(each.annotation)) == 1 for each in fields[:-1])
        is_free = any(each is Any or each is object or is_mapping(each) or has_serializer(field) for each in kinds)
        siblings = model_fields(field.owner, self._within).values() if field.default is not NO_DEFAULT else ()
        required = [each.stored_name for each in siblings if each.is_required and not each.other_names]
        default = self._default(field) if is_certain and not may_replace_default(fields) else Default.NONE
        if not is_certain and any(map(may_omit_default, choices[-1])):
            raise self.error("is not stored if it has its default (omit_defaults), and a union has no common default")
        return Step(
            names=tuple(map(escaped_name, names_read(field) if is_certain else [field.stored_name])),
            default=default,
            has_value=is_certain and kinds == allowed and (field.is_required or default is not Default.NONE),
            sibling=escaped_name(required[0]) if required and is_certain else "",
            is_array=any(map(is_array, kinds)),
            is_single=not is_free and not any(is_array(each) or is_root_model(each) for each in kinds),
        )

    def _default(self, field: ModelField) -> Any:
        if is_built_from_defaults(field):
            return Default.OF_FIELDS
        factory = getattr(declaration_of(field), "default_factory", None)
        default = factory() if factory in EMPTY_FACTORIES else constant_default(field)
        is_unknown = default is None or default is msgspec.UNSET or hasattr(default, "get_secret_value")
        if is_unknown or has_serializer(field):
            return Default.NONE
        try:
            return json_form(default, self._within)
        except (TypeError, ValueError):
            return Default.NONE

    @staticmethod
    def _has_nested_arrays(fields: Sequence[ModelField]) -> bool:
        arrays = [kind for each in fields for kind in alternatives(each.annotation) if is_array(kind)]
        inner = [kind for each in arrays for part in getattr(each, "__args__", ()) for kind in alternatives(part)]
        return any(map(is_array, inner))

    @property
    def stored(self) -> str:
        """The path as the model writes it."""
        return ".".join(step.names[0] for step in self.steps)

    @property
    def may_be_array(self) -> bool:
        return not self.steps[-1].is_single

    def all_values(self) -> dict[str, Any] | None:
        """Operators that each record of the model meets, with a value that an index has. None if there are none."""
        if not all(step.has_value and step.is_single for step in self.steps):
            return None
        kinds = {int} if self._has_timestamps else self._classes()
        if all(issubclass(each, str | date | UUID) for each in kinds):
            return {"$gte": ""}
        if kinds == {bool}:
            return {"$in": [False, True]}
        if all(each in NUMBERS and not self._may_be_nan(each) for each in kinds):
            return {"$gte": {"$numberDecimal": "-Infinity"}}
        return None

    def _classes(self) -> set[type]:
        """Those of the values, also for an enum or a literal."""
        return {each if isinstance(each, type) else type(each) for kind in self._kinds for each in choices_of(kind)}

    def _may_be_nan(self, kind: type) -> bool:
        """A write refuses a NaN that would be stored as null. No index has one that is stored."""
        config = getattr(self._within, "model_config", {})
        if kind is float:
            return bool(config.get("ser_json_inf_nan", "null") != "null")
        allowed = [config.get("allow_inf_nan"), "allow_inf_nan=True" in repr(self._last[-1].annotation)]
        return kind is Decimal and (self._within is None or any(allowed))

    def prefix(self, given: Any) -> Any:
        kinds = self._classes()
        if not self._has_serializer and all(conversion_of(each) or each in (*NUMBERS, bool) for each in kinds):
            raise self.error("is no text, so it has no prefix")
        return given

    def operand(self, given: Any, *, is_bound: bool = False) -> Any:
        """The JSON for a value that the field is compared with. A Decimal in it is a plain number."""
        value = given.value if isinstance(given, Enum) else given
        if value is None:
            return None
        if self._is_any or self._has_serializer:
            return self._as_stored(value)
        if isinstance(value, Mapping) and not value.keys().isdisjoint(EXTENDED_JSON):
            return self._extended(value)
        if isinstance(value, list | tuple) and self.may_be_array:
            return self._whole_array(value)
        value = self._parsed(value)
        is_day = type(value) is date and datetime in self._kinds and not self._has_timestamps
        if not is_day and not any(fits(value, kind) for kind in self._kinds if self._compares(kind, value)):
            if any(map(has_many_forms, self._kinds)):
                raise self.error("is an object, which records can store in several ways: compare its fields")
            expected = " or ".join(str(each) if get_origin(each) else each.__name__ for each in self._kinds)
            raise self.error(f"has the type {expected}, so it can't be {given!r}")
        if isinstance(value, str | bool):
            return value
        if isinstance(value, NUMBERS):
            number = Decimal(repr(value)) if isinstance(value, float) else Decimal(value)
            return {"$numberDecimal": str(number)} if self._has_number_texts or not number.is_finite() else number
        return self._of_object(value, is_bound=is_bound)

    @staticmethod
    def _compares(kind: Any, value: Any) -> bool:
        if is_mapping(kind):
            return isinstance(value, Mapping) and not (value and has_many_forms(kind))
        return not has_many_forms(kind)

    def _whole_array(self, values: Sequence[Any]) -> list[Any]:
        if len(values) > 1 and any(is_set(kind) for each in self._last for kind in alternatives(each.annotation)):
            raise self.error("is a set, which is stored in any order: use $all or $in")
        return [self.operand(each) for each in values]

    def _as_stored(self, value: Any) -> Any:
        """The model does not say how the field is written, so the operand must."""
        if self._has_serializer and isinstance(value, date | UUID | Decimal):
            raise self.error(f"has a serializer: compare it with what that writes, not with {value!r}")
        return parse_json(filter_text({"operand": value}))["operand"]

    def _extended(self, written: Mapping[str, Any]) -> Any:
        conversion = next(EXTENDED_JSON[name] for name in written if name in EXTENDED_JSON)
        kinds = {Conversion.DATETIME: (date,), Conversion.NUMBER: NUMBERS, Conversion.UUID: (UUID,)}.get(conversion)
        if kinds is None:  # a way to compare texts
            return dict(self.prefix(written))
        if self._has_timestamps:
            raise self.error(f"is stored as a number: compare it with an object of its type, not with {dict(written)}")
        if not any(isinstance(each, type) and issubclass(each, (str, *kinds)) for each in self._kinds):
            raise self.error(f"is no {conversion}, so it can't be {json.dumps(dict(written))}")
        return {"$zone": self._zone, **written} if self._zone and conversion is Conversion.DATETIME else dict(written)

    def _parsed(self, value: Any) -> Any:
        """As a query of an index, it takes the text of a date, a UUID or a Decimal, and the JSON of other classes."""
        kind, *others = self._kinds
        if not others and is_opaque(kind) and not has_many_forms(kind) and not isinstance(value, kind):
            try:
                return loaded_as(kind, value, self._within)
            except (TypeError, ValueError):
                raise self.error(f"has the type {kind.__name__}, so it can't be {value!r}") from None
        conversions = set(map(conversion_of, self._kinds))
        if not isinstance(value, str) or len(conversions) > 1 or (conversion := conversions.pop()) is None:
            return value
        try:
            day = day_of(value) if conversion is Conversion.DATETIME else None
            return day or convert_text(value, conversion, parse_zone(self._zone) if self._zone else None)
        except InvalidRequest as error:
            raise self.error(f"can't be {value!r}: {error.message}") from None

    def _of_object(self, value: Any, *, is_bound: bool) -> Any:
        try:
            written = json_form(value, self._within)
        except (TypeError, ValueError):
            raise self.error(f"can't be {value!r}, which has no form in JSON") from None
        if isinstance(value, UUID):
            return {"$uuid": str(value)}
        if isinstance(value, date) and isinstance(written, str):
            if isinstance(value, datetime) and value.utcoffset() is None and not self._zone:
                example = json.dumps({"$date": value.isoformat(), "$zone": "UTC"})
                raise self.error(f"is compared with a time without a zone: give it one, or write {example}")
            return {"$date": value.isoformat(), **({"$zone": self._zone} if self._zone else {})}
        if hasattr(value, "get_secret_value"):
            raise self.error("is a secret, which the model does not write as it is")
        if is_bound and not isinstance(written, int | float):
            raise self.error(f"is stored in another order than that of {type(value).__name__}, so it has no range")
        return written

    def error(self, problem: str) -> ModelMismatch:
        return ModelMismatch(f"{self._label} {problem}", self.path)
