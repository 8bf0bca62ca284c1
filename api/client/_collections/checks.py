"""Finds the records that a model can't load, and those that its indexes miss. See docs/guide/schema-migrations.md.

An index holds what is stored, whereas `get` returns what the model makes of it. Instead of listing where the two can
differ, a check looks up the values of the loaded object among the index entries that the record yields.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

from ringhold.core.language.filters.parsing import Filter
from ringhold.core.language.indexes.conversions import Conversion, convert_text
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_derivation import NotIndexable, deriver_of
from ringhold.core.language.indexes.index_values import encode_index_value, large_floats, printed
from ringhold.core.language.indexes.words import word_value, words_of
from ringhold.core.wire.declared_indexes import DeclaredIndex, DeclaredIndexState, definition_of

from ...errors import Conflict, InvalidRequest, Reason, format_key
from .._core.model_mismatch import ModelMismatch
from ..results import Record
from .indexes.definitions import REBUILD, ModelIndex, ModelIndexField
from .queries.conditions import ObjectTests, decoded_filter
from .queries.operands import is_indexed_as_shown
from .queries.selections import LOAD_ERRORS, ModelFilter, indexed_fields, is_in_doubt
from .schema.clock_gaps import gap_at
from .schema.descriptors import descriptor_at, is_naive
from .schema.loading import load_model, outdated_computed, written_json
from .schema.shards import MOVE, CollectionKeys, ShardedKeys
from .writes.writer import has_json_form

OUTDATED = (
    "the record lacks the value that the model shows, as with a default that is computed, or a validator. "
    "Call migrate() of the collection, which stores it, but rounds a number only if its function does"
)
INDEXED_OTHERWISE = (
    "the index does not read the record as the model does, as with a default, a former name or a number stored as "
    f"text: {REBUILD}"
)
WRITTEN_OTHERWISE = (
    "the model does not write the value as it shows it, as with an excluded field or a union. "
    "Index a field that is stored as it is shown, or query for the stored value with Client.find"
)


@dataclass(frozen=True, slots=True)
class RecordProblem:
    """What is wrong with the record `key`, which is without the prefix of its collection.

    `field` is a dotted path, or empty if no single field is wrong. If `index` is a name, the record fits the model, but
    this index does not find it by the value of the field.
    """

    key: bytes
    field: str
    message: str
    index: str | None = None


class RecordChecker:
    """Checks records against the `keys` of a collection, its model and its `indexes`.

    Each index is checked with its `existing` definition in the cluster, or else with that of the model. For an index
    that the model leaves `undeclared`, only its filter and the fields that the nodes may misread are checked, because
    only these can falsify a query that it serves.
    """

    def __init__(
        self,
        *,
        keys: CollectionKeys,
        indexes: Mapping[str, ModelIndex],
        existing: Mapping[str, DeclaredIndex],
        undeclared: Sequence[DeclaredIndex] = (),
    ) -> None:
        self._undeclared = [(definition_of(it), indexed_fields(keys.model, it)) for it in undeclared]
        self._keys = keys
        prefix = keys.indexed_prefix
        self._indexes = indexes
        self._definitions = {name: index.definition for name, index in indexes.items()}
        for name, index in indexes.items():
            found = existing.get(index.definition.name)
            if found is not None and found.prefix == prefix and len(found.fields) == len(index.fields):
                self._definitions[name] = definition_of(found)

    def problems(self, record: Record) -> list[RecordProblem]:
        """Returns the problems of a record, at most one for each index."""
        return self._problems(record, with_skipped_times=True)

    def miss(self, record: Record) -> RecordProblem | None:
        """The first problem for which queries would leave out a record. They notice skipped times themselves."""
        problems = self._problems(record, with_skipped_times=False)
        return next((each for each in problems if each.index is not None or self._misplacement(record)), None)

    def _problems(self, record: Record, *, with_skipped_times: bool) -> list[RecordProblem]:
        key = record.key.removeprefix(self._keys.prefix)
        try:
            self._keys.own(record.key)  # raises for a key of another type
            value = self._keys.loaded(record.key, record.value)
        except ModelMismatch as error:
            return [RecordProblem(key, error.field, str(error))]
        except Exception as error:  # the application's validators can fail in any way on an unexpected record
            message = f"{self._keys.model.__name__} raises {error!r} for {format_key(record.key)}"
            return [RecordProblem(key, "", message)]
        if outdated := {it.index: it.path for it in outdated_computed(self._keys.model, record.value, value)}:
            problem = f"{format_key(record.key)} lacks the current value of the computed field"
            return [
                RecordProblem(key, path, f"{problem} {path!r}, which index {name!r} needs: call migrate()", name)
                for name, path in outdated.items()
            ]
        found = []
        for name, index in self._indexes.items():
            matching = self._definitions[name].filter
            if any(is_left_out(each, record.value, value) for each in (matching, index.definition.filter)):
                found.append(left_out(name, key, record))
            elif not any(each is None or each.matches(record.value) for each in (matching, index.definition.filter)):
                continue  # a query that meets the declared filter also relies on the fields
            elif (field := missed_field(index, self._definitions[name], value, record.value)) is not None:
                cause = cause_of_miss(index, self._definitions[name], field, value, record.value)
                message = f"index {name!r} does not find {format_key(record.key)} by {field.path!r}: {cause}"
                found.append(RecordProblem(key, field.path, message, name))
            elif with_skipped_times and (
                path := next((it.path for it in index.fields.values() if has_skipped_time(it, value)), None)
            ):
                problem = f"index {name!r} has {format_key(record.key)} under a later time than its {path!r}"
                found.append(
                    RecordProblem(key, path, f"{problem}, which the clocks of the zone skip: correct it", name)
                )
        return [*found, *self._missed_by_undeclared(key, record, value)]

    def _missed_by_undeclared(self, key: bytes, record: Record, value: Any) -> Iterator[RecordProblem]:
        covering = [each for each in self._undeclared if record.key.startswith(each[0].prefix)]
        if not covering or not has_json_form(value) or (written := written_json(value)) == record.value:
            return
        for definition, fields in covering:
            if is_left_out(definition.filter, record.value, value):
                yield left_out(definition.name, key, record)
                continue
            for place, field in enumerate(fields):
                stored, shown = (stored_values(definition, place, each) for each in (record.value, written))
                if field is not None and not shown <= stored and is_in_doubt(field.doubts(), record.value):
                    problem = f"index {definition.name!r} does not find {format_key(record.key)} by {field.path!r}"
                    yield RecordProblem(key, field.path, f"{problem}: {OUTDATED}", definition.name)
                    break

    def _misplacement(self, record: Record) -> str | None:
        return misplacement(self._keys, record) if isinstance(self._keys, ShardedKeys) else None


class SelectedEntries:
    """Rechecks records that a call has selected through indexes, against the selected fields and the index filters."""

    def __init__(self, model: type, selections: Sequence[tuple[ModelIndex, object]]) -> None:
        self._model = model
        self._places = [
            (index.definition, place, field, descriptor_at(model, field.names))
            for index, selection in selections
            for place, field in enumerate(index.fields.values())
            if place < (len(selection) if isinstance(selection, tuple) else 1)
        ]
        tests = ObjectTests(model)
        self._tests = [tests.of_filter(decoded_filter(index.filter)) for index, _ in selections if index.filter]
        # An index refuses an unusual value, or has it under another type. But it has a missing later field under null.
        self.is_plain = all(each == [] for each in tests.doubts()) and not any(
            each.usual_values is None or (place and each.with_unknown_default()) for _, place, _, each in self._places
        )

    def is_to_be_deleted(self, wanted: ModelFilter, found: Record, present: Record) -> bool:
        """Whether the `present` record still matches. One that can't load is judged as stored, or raises in doubt."""
        if not wanted.matches(present):
            return False
        try:
            value = load_model(self._model, present.value, present.key)
        except LOAD_ERRORS:
            if is_in_doubt(wanted.doubts, present.value):
                raise
            return not self._places or found.value == present.value
        return not self._places or self.has_entries_of(found.value, value)

    def has_entries_of(self, found: bytes, value: Any) -> bool:
        """Whether an object has the entries by which the record `found` was selected. Raises ModelMismatch."""
        written = written_json(value)
        for definition, place, field, described in self._places:
            stored, shown = (stored_values(definition, place, each) for each in (found, written))
            if any(map(shown.isdisjoint, shown_values(field, value))):
                raise described.error(f"would select other records than are meant: {WRITTEN_OTHERWISE}")
            if not stored <= shown or (shown and not stored):
                return False
        return all(test(value) for test in self._tests)


def is_left_out(matching: Filter | None, text: bytes, value: Any) -> bool:
    """Whether the filter of an index matches what the model would write, but not the stored `text`."""
    if matching is None or matching.matches(text):
        return False
    return has_json_form(value) and matching.matches(written_json(value))


def left_out(index: str, key: bytes, record: Record) -> RecordProblem:
    message = f"the filter of index {index!r} leaves out {format_key(record.key)}: {OUTDATED}"
    return RecordProblem(key, "", message, index)


def misplacement(keys: ShardedKeys, record: Record) -> str | None:
    """Explains why a record is outside its shard, or returns None, as for a tagged record that doesn't load."""
    remedy = f"check() lists such records, and {MOVE} moves them"
    if not keys.has_shard(record.key):
        return f"{format_key(record.key)} was stored without {keys.shard_key.label}: {remedy}"
    with suppress(ModelMismatch, LookupError, TypeError, AttributeError):  # pydantic passes these on from a validator
        if (place := keys.place_of(record.key, record.value)) != record.key:
            return f"{format_key(record.key)} belongs at {format_key(place)} by {keys.shard_key.label}: {remedy}"
    return None


def cause_of_miss(index: ModelIndex, existing: IndexDefinition, field: ModelIndexField, value: Any, text: bytes) -> str:
    """Explains why an index misses a record, by trying the model's own definition and a rewrite of the record."""
    migrated = written_json(value) if has_json_form(value) else text
    if missed_field(index, index.definition, value, text) is field:
        return WRITTEN_OTHERWISE if missed_field(index, index.definition, value, migrated) is field else OUTDATED
    if missed_field(index, existing, value, migrated) is field:
        return INDEXED_OTHERWISE
    return f"{INDEXED_OTHERWISE}. Or call migrate(), which rewrites the records"


def missed_field(index: ModelIndex, definition: IndexDefinition, value: Any, text: bytes) -> ModelIndexField | None:
    """The first field for which the stored `text` yields no index entry with a value that the object has."""
    for place, field in enumerate(index.fields.values()):
        shown = shown_values(field, value)
        if place == 0 and not shown:  # an index has no entries for None
            has_other_default = stored_values(definition, 0, text) and not stored_values(index.definition, 0, text)
            return field if has_other_default else None
        stored = stored_values(definition, place, text)
        hides_value = stored and not shown and has_json_form(value)
        if hides_value and not stored_values(index.definition, place, written_json(value)):
            return field  # a query for None reads only the entries without a value
        if is_indexed_as_shown(descriptor_at(index.model, field.names), field.values_in(value)):
            if any(map(stored.isdisjoint, shown)):
                return field
        # A query looks for what the serializer writes, and `find` refuses the value.
        elif has_json_form(value) and not stored_values(index.definition, place, written_json(value)) <= stored:
            return field
    return None


def has_skipped_time(field: ModelIndexField, value: Any) -> bool:
    times = filter(is_naive, field.values_in(value))
    return any((gap := gap_at(field.written.zone, each)) and gap.has(each) for each in times)


def shown_values(field: ModelIndexField, value: Any) -> list[set[bytes]]:
    """Returns, for each value of the field in an object, the encoded index values that a query for it selects."""
    found = []
    for each in field.values_in(value):
        with suppress(ModelMismatch, InvalidRequest, TypeError):  # a query for it raises this, and so misses nothing
            exact = field.exact_value(each)
            if field.written.is_words:
                found += [{word_value(word)} for word in set(words_of(exact))] if isinstance(exact, str) else []
                continue
            if field.written.is_caseless and isinstance(exact, str):
                exact = convert_text(exact, Conversion.CASELESS)
            found.append({encode_index_value(it) for it in (exact, *map(printed, large_floats([exact])))})
    return found


def derived_values(definition: IndexDefinition, text: bytes) -> set[bytes] | None:
    """Returns the values of a record's entries in an index, or None if the index refuses the record."""
    try:
        return {value for _, value in deriver_of(definition).entries(definition.prefix, text)}
    except NotIndexable:
        return None


def has_several_entries(definition: IndexDefinition, text: bytes) -> bool:
    values = derived_values(replace(definition, filter=None), text)
    return values is None or len(values) > 1  # an index with earlier rules may have several for a refused record


def stored_values(definition: IndexDefinition, place: int, text: bytes) -> set[bytes]:
    return derived_values(definition.of_one_field(place), text) or set()


def check_before_write(model: type, index: ModelIndex, found: DeclaredIndex | None) -> None:
    """Raises unless the existing index of that name enforces a unique `index`, and agrees about the shard key."""
    if (
        found is not None
        and (index.is_sharded_as(found) or index.definition.unique)
        and not index.takes_same_values(found)
    ):
        index.check_definition(found)
    if not index.definition.unique:
        return
    if found is None:
        problem = "does not exist: call ensure_indexes() before the first write"
    elif found.state == "BUILDING":
        problem = "is still being built: call ensure_indexes(), which waits for it"
    elif found.state == "FAILED":
        problem = "has failed: delete or migrate() the records that ensure_indexes() names, and call it again"
    elif found.state is DeclaredIndexState.UNKNOWN:
        problem = "may be incomplete in partitions that do not answer: try again when they do"
    else:
        return
    name = index.definition.name
    message = f"the write could store a duplicate, because the unique index {name!r} of {model.__name__} {problem}"
    raise Conflict(Reason.INDEX_NOT_READY, message)


def check_key_types(keys: CollectionKeys, sample: Iterable[bytes]) -> None:
    for key in sample:
        try:
            keys.own(key)
        except ModelMismatch:
            raise ModelMismatch(
                f"{format_key(key)} lies in the collection of {keys.model.__name__}, but its key is not a valid "
                f"{keys.key_type.kind.__name__}, and the call could count or change it. check() lists such records: "
                "move or delete them, or use a collection without key_type",
                key=key,
            ) from None
