"""The indexes that a model declares: their definitions, and the selections of queries in them."""

import dataclasses
from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import date, datetime
from decimal import Decimal
from enum import Enum, Flag
from typing import Any, Literal, TypeAlias, get_args, get_origin
from uuid import UUID

import msgspec

from ringhold.api.errors import ChangeRefused, InvalidRequest, Reason
from ringhold.core.language.arguments import check_bool, check_str
from ringhold.core.language.indexes.conversions import Conversion, convert_text, day_of, start_of_day
from ringhold.core.language.indexes.index_definitions import (
    FIRST_RULES,
    LATEST_RULES,
    SIGNED_RULES,
    IndexDefinition,
    index_filter,
    needs_sign,
    signed_texts,
    without_sign,
)
from ringhold.core.language.indexes.index_fields import IndexField, parse_path, parse_zone
from ringhold.core.language.indexes.time_zones import are_alike, by_name
from ringhold.core.language.subclasses import Exact, base_value
from ringhold.core.language.values.paths import escaped_name, names_of
from ringhold.core.wire.declared_indexes import (
    DeclaredIndex,
    check_zones,
    definition_of,
    definition_text,
    has_other_zones,
)

from ..._core.model_mismatch import ModelMismatch
from ..._core.wire import CheckedTuple
from ..._core.zone_advice import with_model_remedy
from ...operations import AnyOf, Between, FieldSelection, Filter, IndexSelection, StartsWith
from ..schema.clock_gaps import gap_at, in_zone
from ..schema.models import (
    ModelField,
    is_mapping,
    is_model,
    is_pydantic,
    is_understood,
    not_understood,
    path_choices,
    plain_class,
    suggestion,
    types_in,
)
from ..schema.objects import values_at
from ..schema.paths import as_declared, reads_numbers_from_text, with_substitutes
from ..schema.plain_models import json_form

ModelValue: TypeAlias = FieldSelection | Enum | None
ModelSelection: TypeAlias = ModelValue | tuple[ModelValue, ...] | Mapping[str, ModelValue]
"""A selection for the first field, for the leading ones, or for the leading ones by their names."""

CONVERSIONS = {datetime: Conversion.DATETIME, date: Conversion.DATE, UUID: Conversion.UUID, Decimal: Conversion.NUMBER}
"""A datetime is also a date, so it is first."""

PYDANTIC_TIMES = {
    **dict.fromkeys(("AwareDatetime", "PastDatetime", "FutureDatetime"), Exact.datetime),
    **dict.fromkeys(("PastDate", "FutureDate"), Exact.date),
}
"""These classes of pydantic are no subclasses of what they stand for."""

REBUILD = "call rebuild_indexes() of the collection, which is `ringhold index rebuild` with the model's fields"

CASELESS = f":{Conversion.CASELESS}"
WORDS = f":{Conversion.WORDS}"

NUMBERS = (int, float, Decimal)
INDEXED_AS_THEY_ARE = (str, *NUMBERS, date, UUID)


@dataclass(frozen=True, slots=True, init=False)
class Index:
    """An entry in a model's `__indexes__`: an index name and one to four fields, with dots for nested fields.

    With `unique`, no two records of a collection can have the same values in these fields. `zone` is the time zone of
    naive datetimes, such as "UTC" or "+05:30". Append ":caseless" to a string field to ignore case and Unicode form, or
    ":words" to search it with `$words`. A `filter`, which uses the model's names and types, makes it a partial index of
    the matching records.

    A leading "-" makes a field descending: `Index("next", "state", "-priority", "due")`.
    """

    name: str
    fields: tuple[str, ...]
    unique: bool
    zone: str | None = None
    filter: Filter | None = dataclasses.field(default=None, hash=False)

    def __init__(
        self, name: str, *fields: str, unique: bool = False, zone: str | None = None, filter: Filter | None = None
    ) -> None:
        unique = check_bool("unique", unique)
        object.__setattr__(self, "filter", filter)
        object.__setattr__(self, "unique", unique)
        object.__setattr__(self, "zone", None if zone is None else parse_zone(check_str("zone", zone)).text)
        object.__setattr__(self, "name", check_str("name", name))
        object.__setattr__(self, "fields", tuple(check_str("a field", each) for each in fields))

    @property
    def _unsigned_fields(self) -> list[str]:
        return list(map(without_sign, self.fields))


class ModelIndexField:
    """A field of an index, derived from the model. Raises ModelMismatch.

    `written` finds what the model writes. `stored` also finds what the model only reads: defaults, earlier names and
    numbers as text.
    """

    def __init__(
        self, *, model: type, path: str, zone: str | None, is_caseless: bool = False, is_words: bool = False
    ) -> None:
        self.path = path
        self._label = f"{model.__name__}.{path}"
        self.names = names_of(path)
        choices = path_choices(model, path, self.names)
        steps = [each[-1] for each in choices]  # the last member of a union determines the definition
        self._kinds = [kind for each in choices[-1] for kind in kinds_of(each)]
        self._within = next((each.owner for each in reversed(steps) if is_pydantic(each.owner)), None)
        conversions = set(map(conversion_of, kinds_of(steps[-1])))
        if any(is_model(each) or is_mapping(each) for each in kinds_of(steps[-1])):
            raise self._error("is an object: name one of its fields")
        if len(conversions) > 1:
            raise self._error("has several types that an index would convert differently")
        if any(map(may_omit_default, steps)):
            raise self._error("is not stored if it has its default (omit_defaults), so an index would miss it")
        conversion = next(iter(conversions), None)
        if is_caseless or is_words:
            if conversion or not any(map(may_be_text, self._kinds)):
                problem = "has no words" if is_words else "can't be case-insensitive"
                raise self._error(f"is not a string, so it {problem}")
            conversion = Conversion.WORDS if is_words else Conversion.CASELESS
        self.written = IndexField(
            parse_path(".".join(escaped_name(each.stored_name) for each in steps if each.stored_name) or path),
            conversion,
            parse_zone(zone) if zone and conversion is Conversion.DATETIME else None,
        )
        self._is_number = bool(self._kinds) and all(map(is_number, self._kinds))
        if self._is_number and reads_numbers_from_text([field for each in choices for field in each]):
            conversion = Conversion.NUMBER
        self.stored = with_substitutes(replace(self.written, conversion=conversion), steps, self._within)

    def is_found_by(self, other: IndexField) -> bool:
        """Whether a field of an existing index finds what the model writes."""
        written = self.written
        converts_alike = other.conversion is written.conversion or (
            self._is_number and other.conversion is Conversion.NUMBER
        )
        if not converts_alike or not are_alike(other.zone, written.zone) or len(other.steps) != len(written.steps):
            return False
        return all(own.member_names[0] in its.member_names for own, its in zip(written.steps, other.steps, strict=True))

    def selection(self, given: ModelValue) -> FieldSelection | None:
        """Checks the types of a selection, and turns its values into index values. Raises ModelMismatch."""
        unknown = [each for each in self._kinds if not is_understood(each)]
        values = given.values if isinstance(given, AnyOf) else [given]
        if unknown and not all(isinstance(each, str | int | float | None) for each in values):
            raise self._error(not_understood(unknown[0]))
        match given:
            case AnyOf(values):
                return AnyOf(*map(self.exact_value, values))
            case Between() if self.written.conversion is Conversion.DATETIME:
                return self._time_range(given)
            case Between(start, end):
                return replace(given, start=self._index_value(start), end=self._index_value(end))
            case StartsWith():
                if self.written.is_typed or all(each in (*NUMBERS, bool) for each in self._kinds):
                    raise self._error("is not a string, so it has no prefix")
                return given
        value: FieldSelection | None = self.exact_value(given)
        return value

    def _time_range(self, given: Between) -> Between:
        """Converts a range of times. A bound may be a date, and then includes or excludes its whole day."""
        try:
            first_day = day_of(given.start)
            last_day = day_of(given.end)
        except InvalidRequest as error:
            raise self._error(f"can't be in {given!r}: {error}") from None
        if first_day is None:
            found = replace(given, start=self._index_value(given.start))
        else:
            start = self._midnight(first_day, days_later=0 if given.include_start else 1)
            found = replace(given, start=start, include_start=True)
        if last_day is None:
            return replace(found, end=self._index_value(given.end))
        end = self._midnight(last_day, days_later=1 if given.include_end else 0)
        return replace(found, end=end, include_end=False)

    def _midnight(self, day: date, *, days_later: int) -> datetime:
        zone = self.written.zone
        moment = start_of_day(day, zone, days_later)
        return in_zone(moment.replace(tzinfo=None), zone) if zone and gap_at(zone, day) else moment

    def values_in(self, value: Any) -> list[Any]:
        """The values that an object of the model has in this field."""
        return [as_declared(each, self._kinds) for each in values_at(value, self.names)]

    def exact_value(self, given: Any) -> Any:
        """The index value for a test of equality. For bytes, URLs and the like it is the text that the model writes."""
        # Such strings have another order than their values, so the bounds of a range get only `_index_value`.
        value = self._index_value(given)
        if value is None or isinstance(value, INDEXED_AS_THEY_ARE) or hasattr(value, "get_secret_value"):
            return value
        if not any(isinstance(kind, type) and kind is not Any and isinstance(value, kind) for kind in self._kinds):
            return value
        try:
            return json_form(value, self._within)
        except TypeError, ValueError:
            raise self._error(f"can't be {given!r}, which has no form in JSON") from None

    def _index_value(self, value: Any) -> Any:
        if (value := base_value(value, self._kinds)) is None:
            return None
        if isinstance(value, str) and self.written.conversion and self.written.is_typed:
            try:
                zone = self.written.zone
                return in_zone(value, zone) if zone else convert_text(value, self.written.conversion)
            except InvalidRequest as error:
                raise self._error(f"can't be {value!r}: {with_model_remedy(error.message)}") from None
        if self.written.zone and isinstance(value, datetime) and value.utcoffset() is None:
            return in_zone(value, self.written.zone)
        plain = value.value if isinstance(value, Enum) else value
        if not any(fits(plain, kind) for kind in self._kinds):
            expected = " or ".join(str(each) if get_origin(each) else each.__name__ for each in self._kinds)
            raise self._error(f"has the type {expected}, so it can't be {value!r}")
        return plain

    def _error(self, problem: str) -> ModelMismatch:
        return ModelMismatch(f"{self._label} {problem}", self.path)


def kinds_of(field: ModelField) -> list[Any]:
    return [PYDANTIC_TIMES.get(getattr(each, "__name__", ""), plain_class(each)) for each in types_in(field)]


def conversion_of(kind: Any) -> Conversion | None:
    return next((it for base, it in CONVERSIONS.items() if isinstance(kind, type) and issubclass(kind, base)), None)


def is_number(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, int | float) and kind is not bool


def may_be_text(kind: Any) -> bool:
    """Whether a type may be written as a string. Any unknown type may, as addresses are."""
    if get_origin(kind) is Literal:
        return any(isinstance(each.value if isinstance(each, Enum) else each, str) for each in get_args(kind))
    if isinstance(kind, type) and issubclass(kind, Enum):
        return any(isinstance(each.value, str) for each in kind)
    return not (isinstance(kind, type) and issubclass(kind, int | float | bytes))


def may_omit_default(field: ModelField) -> bool:
    omits = issubclass(field.owner, msgspec.Struct) and field.owner.__struct_config__.omit_defaults
    return omits and not any(field.default is each for each in (None, msgspec.NODEFAULT, msgspec.UNSET))


def fits(value: object, kind: Any) -> bool:
    """Whether a query may compare a field with a value. Any value may be the JSON form of an unknown type."""
    if get_origin(kind) is Literal:
        return value in [each.value if isinstance(each, Enum) else each for each in get_args(kind)]
    if kind is Any or not isinstance(kind, type):
        return True
    if issubclass(kind, Flag):  # its members can be combined
        return type(value) is int
    if issubclass(kind, Enum):
        return value in [each.value for each in kind]
    if kind in NUMBERS:
        return isinstance(value, NUMBERS) and not isinstance(value, bool)
    if conversion := conversion_of(kind):
        return conversion_of(type(value)) is conversion
    return isinstance(value, kind) or kind not in (str, bool)


class ModelIndex:
    """An index of a model, with its `definition` in the cluster. Raises ModelMismatch and InvalidRequest."""

    def __init__(self, *, model: type, declared: Index, name: str, prefix: bytes, filter_text: str = "") -> None:
        """`filter_text` is the declared filter for stored records."""
        self.filter = declared.filter
        self._label = f"index {declared.name!r} of {model.__name__}"
        paths = [each.removesuffix(CASELESS) for each in declared._unsigned_fields]
        try:
            self.fields = {
                path: ModelIndexField(
                    model=model,
                    path=path.removesuffix(WORDS),
                    zone=declared.zone,
                    is_caseless=path != text,
                    is_words=path.endswith(WORDS),
                )
                for path, text in zip(paths, declared._unsigned_fields, strict=True)
            }
        except ModelMismatch as error:
            has_definition = any(":datetime" in path for path in paths)
            remedy = '. Name only the field, and give a zone as in Index(..., zone="UTC")' if has_definition else ""
            raise ModelMismatch(f"index {declared.name!r}: {error}{remedy}", error.field) from None
        fields = tuple(self.fields[path].stored for path in paths)
        descending = frozenset(place for place, each in enumerate(declared.fields) if each.startswith("-"))
        rules = SIGNED_RULES if descending else LATEST_RULES
        self.definition = IndexDefinition(
            name, prefix, fields, declared.unique, rules, filter=index_filter(filter_text), descending=descending
        )
        if declared.zone and not any(field.zone for field in fields):
            raise ModelMismatch(
                f"{self._label} has a zone, but no field of the type datetime; NaiveDatetime takes none"
            )
        self.model = model

    def fields_under(self, rules: int) -> tuple[str, ...]:
        """The field definitions under `rules`. The first rules have them as 0.2.0 stored them."""
        if self.definition.descending:
            return self.definition.field_texts
        return tuple(str(each.written if rules == FIRST_RULES else each.stored) for each in self.fields.values())

    def requested_fields(self) -> tuple[str, ...]:
        """The fields for a request, in which an alias such as "-x" must not look like a descending field."""
        texts = self.fields_under(LATEST_RULES)
        if self.definition.descending or not any(map(needs_sign, texts)):
            return texts
        return signed_texts(map(IndexField.parse, texts), descending=())

    def _has_same_directions(self, found: DeclaredIndex) -> bool:
        signed = found.fields if found.rules >= SIGNED_RULES else ()
        return self.definition.descending == {place for place, each in enumerate(signed) if each.startswith("-")}

    def is_served_by(self, found: DeclaredIndex) -> bool:
        """Whether an existing index finds what the model writes. It may differ in what it makes of older records."""
        wanted = self.definition
        if not self._has_same_records(found) or len(found.fields) != len(wanted.fields):
            return False
        if not self._has_same_directions(found):
            return False
        return all(map(ModelIndexField.is_found_by, self.fields.values(), definition_of(found).fields))

    def _has_same_records(self, found: DeclaredIndex) -> bool:
        wanted = self.definition
        return (found.prefix, found.unique) == (wanted.prefix, wanted.unique) and self._has_same_filter(found)

    def _has_same_filter(self, found: DeclaredIndex) -> bool:
        return by_name(found.filter or "") == by_name(self.definition.filter_text)

    def is_current(self, found: DeclaredIndex) -> bool:
        if has_other_zones(found, self.definition.texts):
            return False
        has_fields = [*map(by_name, found.fields)] == [*map(by_name, self.fields_under(LATEST_RULES))]
        return self.is_served_by(found) and has_fields and found.rules >= LATEST_RULES

    def check_definition(self, found: DeclaredIndex) -> None:
        """Raises ChangeRefused unless an existing index finds the records that the model writes."""
        wanted = self.definition
        if self._is_identical(found) or self.takes_same_values(found):
            check_zones(found, wanted.texts, REBUILD)
            return
        remedy = "Rename the index in the model, give the collection an index_prefix, or drop the existing index"
        if found.prefix == wanted.prefix:
            remedy += f". To replace it while it serves, {REBUILD}"
        elif found.prefix + b"{" == wanted.prefix:
            remedy += f". If the collection has got a shard key, and its records are moved, {REBUILD}"
        elif self.is_sharded_as(found):
            remedy = "It belongs to a collection with a shard key: give this collection the same shard_key"
        raise ChangeRefused(Reason.CHANGE_REFUSED, f"{self.difference_from(found)}. {remedy}")

    def _is_identical(self, found: DeclaredIndex) -> bool:
        """Compares the fields as strings, so that it also works for the rules of a later release."""
        has_fields = [*map(by_name, found.fields)] == [*map(by_name, self.fields_under(max(LATEST_RULES, found.rules)))]
        return has_fields and self._has_same_records(found) and self._has_same_directions(found)

    def takes_same_values(self, found: DeclaredIndex) -> bool:
        return self.is_served_by(found) or self._lacks_only_zone(found)

    def is_sharded_as(self, found: DeclaredIndex) -> bool:
        """Whether the existing index is that of a collection with a shard key, although this one has none."""
        return found.prefix == self.definition.prefix + b"{"

    def may_misread_old_records(self, found: DeclaredIndex) -> bool:
        """Whether an index that passes `check_definition` has other defaults, former names or number conversions.

        That alone must not stop an application: during a deployment, the index can fit only one of two models.
        """
        fields = self.fields_under(LATEST_RULES)
        return [*map(by_name, found.fields)] != [*map(by_name, fields)] and self.is_served_by(found)

    def difference_from(self, found: DeclaredIndex) -> str:
        wanted = self.definition
        has = definition_text(found.fields, found.prefix, unique=found.unique, filter=found.filter)
        needs = definition_text(wanted.field_texts, wanted.prefix, unique=wanted.unique, filter=wanted.filter_text)
        return f"index {found.name!r} has another definition: {has}, but {self.model.__name__} needs {needs}"

    def _lacks_only_zone(self, found: DeclaredIndex) -> bool:
        """Whether the model has added a zone. The index is then still right for every record that it accepts."""
        fields = definition_of(found).fields
        if len(fields) != len(self.fields) or any(each.zone for each in fields):
            return False
        zoned = [replace(its, zone=own.zone) for its, own in zip(fields, self.definition.fields, strict=True)]
        has_fields = all(map(ModelIndexField.is_found_by, self.fields.values(), zoned))
        return has_fields and self._has_same_records(found) and self._has_same_directions(found)

    def check_for_deleting(self, found: DeclaredIndex) -> None:
        """Raises ChangeRefused if an existing index may have a record under a value that the model does not show."""
        folded = [each.is_caseless for each in definition_of(found).fields]
        folds_more = any(its and not own.is_caseless for its, own in zip(folded, self.definition.fields, strict=False))
        if folds_more or not self._has_same_filter(found):
            raise ChangeRefused(
                Reason.CHANGE_REFUSED,
                f"index {found.name!r} has another filter or more :caseless fields than {self.model.__name__} "
                f"declares, so other records could be deleted than are meant. First {REBUILD}",
            )
        if has_other_zones(found, self.definition.texts):
            raise ChangeRefused(
                Reason.CHANGE_REFUSED,
                f"index {found.name!r} has other transitions of a zone than {self.model.__name__} has on this "
                f"machine, so other records could be deleted than are meant. First {REBUILD}",
            )
        declared = [by_name(str(each)) for each in self.definition.fields]
        for field in definition_of(found).fields:
            if by_name(str(field)) not in declared and field.has_substitutes:
                raise ChangeRefused(
                    Reason.CHANGE_REFUSED,
                    f"index {found.name!r} has the field {field}, whose default or former names differ from "
                    f"{self.model.__name__}, so other records could be deleted than are meant. First {REBUILD}",
                )

    def selection(self, given: ModelSelection) -> IndexSelection:
        """Converts a selection to the form that `Client.find` takes. Raises ModelMismatch."""
        if self.definition.has_words:
            raise ModelMismatch(f'{self._label} serves only query() with a condition like {{"$words": "some words"}}')
        if isinstance(given, Mapping):
            given = self._in_order(given)
        values = given if isinstance(given, tuple) else (given,)
        if len(values) > len(self.fields):
            raise ModelMismatch(f"{self._label} has no more fields than {', '.join(self.fields)}")
        if not values or values[0] is None:  # so that a missing value does not find all
            first = next(iter(self.fields))
            raise ModelMismatch(f"{self._label} needs a value for {first!r}: it has no entries for None", first)
        return CheckedTuple(map(ModelIndexField.selection, self.fields.values(), values))

    def is_one_value(self, selection: object) -> bool:
        """Whether all matches of a selection are in the order of their keys, so that none can move."""
        if not isinstance(selection, tuple) or len(selection) < len(self.fields):
            return False
        return not any(isinstance(each, AnyOf | Between | StartsWith) for each in selection)

    def _in_order(self, by_name: Mapping[str, ModelValue]) -> tuple[ModelValue, ...]:
        for name in by_name:
            if name not in self.fields:
                raise ModelMismatch(f"{self._label} has no field {name!r}{suggestion(str(name), self.fields)}", name)
        leading = list(self.fields)[: len(by_name)]
        for name in leading:
            if name not in by_name:
                raise ModelMismatch(f"{self._label} needs a value for {name!r} to select by a later field", name)
        return tuple(by_name[name] for name in leading)
