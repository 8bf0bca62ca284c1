"""Finds out whether a cluster would take the records of a backup, before a restore changes anything."""

import secrets
import sqlite3
from collections.abc import Callable, Iterable, Iterator, Sequence
from hashlib import blake2b
from math import prod

from ...core.language.indexes.index_definitions import (
    DEFINITIONS_MAX,
    DEFINITIONS_PER_KEY_MAX,
    crowded_prefix,
)
from ...core.language.indexes.index_derivation import Deriver, NotIndexable, check_total
from ...core.language.indexes.index_values import COMPOUND, split_fields, without_directions
from ...core.language.indexes.prefix_table import PrefixTable
from ...core.wire.commands import NEW_UNIQUE_VALUES_MAX
from ...core.wire.declared_indexes import definition_of
from ..client import AnyOf, Client, DeclaredIndex
from ..errors import InvalidRequest, format_key
from ..proto.ringhold.v1.backups_pb2 import BackupRecord
from .contents import ArchivedIndex
from .errors import BackupError, RestoreRefused
from .retrier import Retrier

COMBINATIONS_MAX = 64
"""The combinations of field values in one query, which keeps it within the limit of the nodes."""

MEASURES: Sequence[Callable[[BackupRecord], int]] = (
    lambda record: len(record.key),
    lambda record: len(record.value),
    lambda record: record.ttl_ms,
    lambda record: record.ByteSize(),
)
ENTRY_MEASURES: Sequence[Callable[[BackupRecord], int]] = (
    lambda record: len(record.indexes),
    lambda record: max(len(each.name.encode()) for each in record.indexes),
    lambda record: max(len(each.value) for each in record.indexes),
)


DIGEST_BYTES = 16


class LimitCheck:
    """Checks records against the nodes' size limits, by sending a node the largest record by each measure."""

    def __init__(self) -> None:
        self._largest: dict[Callable[[BackupRecord], int], BackupRecord] = {}

    def observe(self, records: Sequence[BackupRecord]) -> None:
        with_entries = [each for each in records if each.indexes]
        for measures, measured in ((MEASURES, records), (ENTRY_MEASURES, with_entries)):
            for measure in measures if measured else ():
                self._largest[measure] = max([self._largest.get(measure, measured[0]), *measured], key=measure)

    def ask(self, client: Client) -> None:
        """Have a node check the largest records. Raises RestoreRefused and RingholdError."""
        for record in {each.key: each for each in self._largest.values()}.values():
            try:
                client.admin.backups.check([record])
            except InvalidRequest as error:
                raise RestoreRefused(
                    f"the cluster would reject {format_key(record.key)}: {error.message}. Raise the limit in the "
                    "settings of all nodes"
                ) from error


class IndexCheck:
    """Checks records against declared indexes, by deriving their entries as leaders will.

    The cluster has `enforced` indexes, and `idle` ones, which have failed and refuse nothing. The restore adds `new`
    ones. A record that does not fit an `enforced` index raises RestoreRefused, and so does an explicit entry under the
    name of an `idle` one. Any other index that a record does not fit is noted in `unfit`, with the reason.
    """

    def __init__(
        self, *, enforced: Sequence[DeclaredIndex], idle: Sequence[DeclaredIndex], new: Sequence[ArchivedIndex]
    ) -> None:
        self.unfit: dict[str, str] = {}
        self.entered: set[str] = set()
        """The indexes in which a record would have an entry."""
        self._idle_names = {each.name for each in idle}
        self._new_names = {each.name for each in new}
        self._names = self._new_names | {each.name for each in (*enforced, *idle)}
        # The cluster's own come first, so that a new index gives way if a record has too many unique values.
        definitions = [*map(definition_of, enforced), *map(definition_of, new), *map(definition_of, idle)]
        self._derivers = PrefixTable((each.prefix, (each, Deriver([each]))) for each in definitions)
        self._word_indexes = {each.name for each in definitions if each.has_words}
        self._seen = SeenValues()

    def close(self) -> None:
        self._seen.close()

    def observe(self, records: Sequence[BackupRecord]) -> dict[str, dict[bytes, bytes]]:
        """Returns the values of the records in each unique index, each with the key of its record."""
        unique_values: dict[str, dict[bytes, bytes]] = {}
        for record in records if self._names else ():
            for entry in record.indexes:
                if entry.name in self._names:
                    problem = f"index {entry.name!r} is declared, so it takes no explicit entries"
                    if entry.name in self._idle_names:
                        raise refusal(record.key, problem)
                    self._unfit(entry.name, record.key, problem)
            self._derive(record.key, record.value, unique_values)
        return unique_values

    def _derive(self, key: bytes, document: bytes, unique_values: dict[str, dict[bytes, bytes]]) -> None:
        claims = 0
        all_entries: list[tuple[str, bytes]] = []
        for index, deriver in self._derivers.on_key(key):
            name = index.name
            if name in self.unfit:
                continue
            try:
                entries = deriver.entries(key, document)
                check_total(name, [*all_entries, *entries], self._word_indexes)
            except NotIndexable as error:
                self._unfit(name, key, str(error))
                continue
            all_entries += entries
            if entries:
                self.entered.add(name)
            if not index.unique:
                continue
            claims += len(entries)
            if claims > NEW_UNIQUE_VALUES_MAX:
                self._unfit(name, key, f"with index {name!r} it has more unique values than one write can claim")
            for _, value in entries:
                if not self._seen.add(name, value):
                    problem = f"index {name!r} is unique, and another record of the backup has the same value"
                    self._unfit(name, key, problem)
                unique_values.setdefault(name, {})[value] = key

    def _unfit(self, name: str, key: bytes, problem: str) -> None:
        if name not in self._new_names and name not in self._idle_names:
            raise refusal(key, problem)
        self.unfit.setdefault(name, f"{format_key(key)}: {problem}")


class SeenValues:
    """A set of unique values in a temporary file, to bound memory. Keyed hashes keep plain text off the disk."""

    def __init__(self) -> None:
        self._key = secrets.token_bytes(DIGEST_BYTES)
        self._database = sqlite3.connect("")  # it gets a file only when it outgrows its cache
        self._database.execute("CREATE TABLE seen (digest BLOB PRIMARY KEY) WITHOUT ROWID")

    def add(self, index: str, value: bytes) -> bool:
        """Whether the value is new in this index. Raises BackupError."""
        digest = blake2b(b"%d:%b%b" % (len(value), value, index.encode()), digest_size=DIGEST_BYTES, key=self._key)
        try:
            return self._database.execute("INSERT OR IGNORE INTO seen VALUES (?)", (digest.digest(),)).rowcount == 1
        except sqlite3.Error as error:
            raise BackupError(f"the temporary directory can't take the values of index {index!r}: {error}") from error

    def close(self) -> None:
        self._database.close()


def refusal(key: bytes, problem: str) -> RestoreRefused:
    return RestoreRefused(
        f"the cluster would reject {format_key(key)}: {problem}. Remove the index with `ringhold index drop NAME`"
    )


def check_room(indexes: Sequence[DeclaredIndex | ArchivedIndex]) -> None:
    """Raises RestoreRefused unless a cluster can have all these indexes."""
    total = sum(definition_of(each).places for each in indexes)  # a large definition counts as several indexes
    remedy = "remove some with `ringhold index drop NAME`"
    if total > DEFINITIONS_MAX:
        raise RestoreRefused(
            f"the cluster would have {total} declared indexes, and at most {DEFINITIONS_MAX} are allowed: {remedy}"
        )
    if (crowded := crowded_prefix((each.prefix, each.name) for each in indexes)) is not None:
        raise RestoreRefused(
            f"the keys under {format_key(crowded)} would have more than {DEFINITIONS_PER_KEY_MAX} declared indexes: "
            f"{remedy}"
        )


def check_no_rebuild(
    declared: Iterable[DeclaredIndex], target: bytes, refusal: type[BackupError] = RestoreRefused
) -> None:
    """Refuse a rebuild that overlaps `target`: its successor rejects records too, and replaces the checked index."""
    for index in declared:
        if index.successor is None or index.successor.state == "FAILED":
            continue
        if any(each.startswith(target) or target.startswith(each) for each in (index.prefix, index.successor.prefix)):
            raise refusal(f"index {index.name!r} is being rebuilt: wait for that, or cancel the rebuild")


def holders_of(client: Client, retrier: Retrier, index: str, keys: dict[bytes, bytes]) -> list[tuple[bytes, bytes]]:
    """Pairs each restored key with another record that has its unique value now. `keys` maps values to keys."""

    def ask(fields: Sequence[set[bytes | None]]) -> list[tuple[bytes, bytes]]:
        matches = client.find(index, tuple(AnyOf(*values) for values in fields), with_records=False, missing_ok=True)
        return [(keys[each.index_value], each.key) for each in matches if each.index_value in keys]

    return [(key, holder) for query in queries_for(keys) for key, holder in retrier.call(ask, query) if key != holder]


def queries_for(values: Iterable[bytes]) -> Iterator[list[set[bytes | None]]]:
    """Groups index values into queries. A query has a set of choices per field, and finds all their combinations."""
    query: list[set[bytes | None]] = []
    for value in sorted(map(without_directions, values)):
        fields: Sequence[bytes | None] = split_fields(value) if value.startswith(COMPOUND) else [value]
        alone = [{field} for field in fields]
        together = [old | new for old, new in zip(query or alone, alone, strict=True)]
        if prod(map(len, together)) > COMBINATIONS_MAX:
            yield query
            query = alone
        else:
            query = together
    if query:
        yield query
