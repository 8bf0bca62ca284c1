"""Computes the writes of `migrate`, and tracks its progress. See docs/guide/schema-migrations.md."""

import json
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Self, TypeAlias

import msgspec

from ringhold.core.language.arguments import to_bytes, wrong_type
from ringhold.ring.hashing import partition_of

from ...errors import MigrationFailed, Reason, format_key
from ...limits import KIB
from .._core.model_mismatch import ModelMismatch
from ..operations import Compare, Delete, Set, literal_ttl
from ..results import Record
from .checks import RecordProblem, misplacement
from .schema.loading import load_model, with_computed
from .schema.models import encoded_by_hook, mismatch, namesake_problem, parsed, unfit
from .schema.shards import CollectionKeys, ShardedKeys
from .unknown_fields import LOADING_ERRORS, LoadedRecord
from .writes.writer import ModelWriter, never_meant

MigrationFunction: TypeAlias = Callable[[dict[str, Any]], object]
"""Gets the JSON object of a record. Returns another one, an object of the model, or None to take the one it got."""

BATCH_RECORDS_MAX = 100
"""Raising it saves round trips, and delays the calls of other clients for longer."""
BATCH_BYTES_MAX = 256 * KIB
"""The most bytes of values in one batch, far below the limit of a node. A larger record is written alone."""

PROBLEMS_MAX = 1_000
TTL_S_MIN = 0.001


@dataclass(frozen=True, slots=True)
class MigrationProgress:
    """The numbers of records that a call of `migrate` has `examined`, has `rewritten`, and has `failed` to rewrite.

    `problems` has the first 1,000 of the failed ones. `resume_token` continues after the examined records, also in
    another process, and is None when all are migrated. It stays before the first failed record, so that a resumed
    migration can't succeed without it.
    """

    examined: int = 0
    rewritten: int = 0
    failed: int = 0
    problems: tuple[RecordProblem, ...] = ()
    resume_token: str | None = None

    def _after(self, examined: int, rewritten: int, problems: Sequence[RecordProblem], token: str | None) -> Self:
        """Returns the progress after a further page. The client calls it."""
        listed = (*self.problems, *problems)[:PROBLEMS_MAX]
        if listed:
            token = self.resume_token or ""  # which is the beginning
        return type(self)(
            self.examined + examined, self.rewritten + rewritten, self.failed + len(problems), listed, token
        )


def migration_failed(progress: MigrationProgress) -> MigrationFailed:
    error = MigrationFailed(
        Reason.MIGRATION_FAILED,
        f"{progress.failed} of {progress.examined} records were not migrated, and {progress.rewritten} were rewritten. "
        f"Correct the function or the records in `progress.problems`, and migrate again. "
        f"For example, {progress.problems[0].message}",
    )
    error.progress = progress
    return error


class StoredFloat(float):
    """A float that is written with the digits that it was read from, unless the function computes with it."""

    digits: str

    def __new__(cls, digits: str | float) -> Self:
        number = super().__new__(cls, digits)
        number.digits = str(digits)
        return number


class TrackedDocument(dict[str, Any]):
    """The argument of a migration's function. It remembers which fields the function has asked for by name."""

    def __init__(self, fields: dict[str, Any]) -> None:
        super().__init__(fields)
        self.names_read: set[str] = set()

    def __getitem__(self, name: str) -> Any:
        self.names_read.add(name)
        return super().__getitem__(name)

    def get(self, name: str, default: Any = None) -> Any:
        self.names_read.add(name)
        return super().get(name, default)


def encoded_with_digits(value: object) -> Any:
    return msgspec.Raw(value.digits) if isinstance(value, StoredFloat) else encoded_by_hook(value)


@dataclass(frozen=True, slots=True)
class ShardMove:
    """A transaction that moves a `record` to the key `target`, with a new `value`."""

    record: Record
    target: bytes
    value: bytes

    def comparisons(self) -> list[Compare]:
        return [Compare(self.record.key, version=self.record.version), Compare(self.target, exists=False)]

    def operations(self) -> list[Delete | Set[bytes]]:
        ttl_s = None if self.record.ttl_s is None else max(self.record.ttl_s, TTL_S_MIN)
        return [Delete(self.record.key), Set(self.target, self.value, self.record.indexes, ttl=literal_ttl(ttl_s))]


class Migration:
    """Applies a `function` to records and writes them as the model does. With `moves`, it corrects their shards."""

    def __init__(
        self,
        *,
        writer: ModelWriter,
        function: MigrationFunction | None,
        keys: CollectionKeys,
        moves: ShardedKeys | None,
    ) -> None:
        if function is not None and not callable(function):
            raise wrong_type("function", "a function of the JSON object of a record", function)
        self._writer = writer
        self._model = writer.model
        self._function = function
        self._keys = keys
        self._moves = moves

    def write_for(self, record: Record) -> Set[bytes] | ShardMove | None:
        """The write that migrates a record, or None if it needs none. Raises ModelMismatch or the function's error."""
        value = self._migrated(record)
        if (target := self._target(record, value)) != record.key:
            return ShardMove(record, target, value)
        if parsed(value) == parsed(record.value):
            self._keys.loaded(record.key, value)  # so that a record outside of its shard is reported
            return None
        self._keys.checked(record.key, value)  # raises if the value belongs in another shard
        return Set(record.key, value, record.indexes, keep_ttl=True, if_version=record.version)

    def _target(self, record: Record, value: bytes) -> bytes:
        """The key that the record should get. Only a misplaced record moves, so a function can't change a shard key."""
        if self._moves is None or not misplacement(self._moves, record):
            return record.key
        return self._moves.place_of(record.key, value)

    def _migrated(self, record: Record) -> bytes:
        text = record.value
        if self._function is not None:
            document = TrackedDocument(self._document(record))
            result = self._function(document)
            if isinstance(result, self._model):
                text = self._object_over(self._text(document, record.key), result, record.key)
                self._check_not_replaced(document.names_read, text, result, record.key)
            elif isinstance(result, dict | None):
                text = self._text(document if result is None else result, record.key)
            else:
                if problem := namesake_problem([result], self._model):
                    raise TypeError(problem)
                raise wrong_type("the result of the function", f"a dict, a {self._model.__name__} or None", result)
        loaded = LoadedRecord(stored=text, load=partial(load_model, self._model, key=record.key))
        self._writer.checked(loaded.value, loaded.rewritten, over=loaded)
        # The check comes first, because pydantic may read more digits of a Decimal once it is stored as a string.
        migrated = with_computed(self._model, loaded.migrated())
        load_model(self._model, migrated, record.key)  # the further digits may violate a constraint
        self._writer.check_unknown_fields(record.key, loaded)
        return migrated

    def _object_over(self, stored: bytes, value: object, key: bytes) -> bytes:
        """The JSON of an object that the function has returned, with the unknown fields that it has left in place."""
        try:
            record = LoadedRecord(stored=stored, load=self._writer.load)
        except LOADING_ERRORS:
            text = self._writer.encode(value)
            lost = sorted(field_paths(parsed(stored)) - field_paths(parsed(text)))
            if lost and not self._writer.allows_loss:  # without a load, nothing tells which of them are unknown
                problem = (
                    "it has fields that the function's object lacks. Return a dict, or remove them from the "
                    'function\'s argument, or pass on_loss="allow"'
                )
                raise unfit(self._model, lost[0][0], problem, key) from None
            return text
        text = self._writer.checked(value, record.rewritten, over=record)
        self._writer.check_unknown_fields(key, record)
        return text

    def _check_not_replaced(self, names_read: set[str], text: bytes, value: object, key: bytes) -> None:
        """Refuse to keep an unknown field that the function has read: a second run would use its stale value."""
        if kept := sorted(names_read.intersection(parsed(text)).difference(parsed(self._writer.encode(value)))):
            problem = (
                "the function has read it, but its object lacks it. Remove it with pop(), or return a dict to keep it"
            )
            raise unfit(self._model, kept[0], problem, key)

    def _document(self, record: Record) -> dict[str, Any]:
        try:
            document = json.loads(record.value, parse_float=StoredFloat)
        except (ValueError, RecursionError) as error:
            raise mismatch(self._model, error, key=record.key) from error
        if not isinstance(document, dict):
            raise ModelMismatch(f"the record {format_key(record.key)} is not a JSON object", key=record.key)
        return document

    def _text(self, document: dict[str, Any], key: bytes) -> bytes:
        if problem := never_meant(document):
            raise unfit(self._model, "", problem, key)
        try:
            return msgspec.json.encode(document, enc_hook=encoded_with_digits)
        except (TypeError, ValueError) as error:
            raise mismatch(self._model, error, key=key) from error


def field_paths(document: Any) -> set[tuple[str, ...]]:
    """The names that lead to each member of a JSON document, without positions.

    >>> sorted(field_paths({"lines": [{"sku": 1}, {"tax": 2}]}))
    [('lines',), ('lines', 'sku'), ('lines', 'tax')]
    """
    if isinstance(document, list):
        return {path for each in document for path in field_paths(each)}
    items = document.items() if isinstance(document, dict) else ()
    return {(name, *path) for name, each in items for path in ((), *field_paths(each))}


def batches_of(writes: Sequence[Set[bytes]], partition_count: int) -> Iterator[list[Set[bytes]]]:
    """Cuts a page's writes into batches that each have few partitions. `partition_count` is 0 if it is unknown.

    A batch costs a log command in each of its partitions, and in the order of the keys it would have nearly all.
    """
    if partition_count:
        writes = sorted(writes, key=lambda each: partition_of(to_bytes("key", each.key), partition_count))
    batch: list[Set[bytes]] = []
    size = 0
    for write in writes:
        if len(batch) == BATCH_RECORDS_MAX or (batch and size + len(write.value) > BATCH_BYTES_MAX):
            yield batch
            batch, size = [], 0
        batch.append(write)
        size += len(write.value)
    if batch:
        yield batch
