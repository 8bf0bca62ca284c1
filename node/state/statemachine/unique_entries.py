"""The checks by which a partition's replicas keep two records from having one value of a unique index (P16).

An *entry* is an index name with a value. Two records that want the same entry are usually in different partitions, so
each entry has a *claim*: the list of keys that may hold it, stored in the partition of the entry's hash (claims.py).
A Set that gives its record a new entry, or *gains* it, arrives twice:

1. At first it has no permission. `check_operations` answers NEEDS_CLAIMS with the entry, and nothing is changed.
2. The gateway locks the claim, and asks whether the keys in it still have the entry
(node/requests/transactions/claims.py).
   It sends the Set again with its findings, a *grant*, which usually says one of these things:

       grant.keys       grant.holder   meaning
       some keys        empty          one of these records of this partition may have the entry
       none             a key          that record, in another partition, has the entry already
       none             empty          the command wants too many entries

3. Now `check_operations` passes, because the grant *decides* the matter, for or against. The Set is applied
   tentatively, and `refusal` rejects it unless the grant permits the entry. Otherwise it takes effect.

A transaction is checked as a whole instead, because its records may swap values. The gateway finds its duplicates, so
`check_transaction` only makes sure that all it gains has a grant. See docs/internals/transactions.md.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import TypeAlias

import msgspec
from xxhash import xxh3_64_intdigest

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Branch, Grant, Report, UniqueEntry
from ringhold.core.language.indexes.index_values import split_fields, without_directions

from ..storage.keyspace import END, PREFIX_BYTES, Kind, prefix, split_component
from .cost import ROW_WORK
from .declared_indexes import DeclaredIndexes
from .encoding import DUPLICATE, NO_INDEXES, NOT_INDEXABLE, NotApplied, Verdict, encode_refusal, split_valid_indexes
from .evaluation import written_content
from .operations import Operation
from .staged import StagedBatch
from .steps import CANDIDATES_MAX, GRANTS_MAX

Grants: TypeAlias = Mapping[bytes, Grant]
"""The grants of a command, by index entry."""

SINGLE_LOOKUPS_MAX = 8
"""More index rows than this are prefetched together."""

NULL_COUNTS = (
    "After the index's first field, null or a missing field counts as a value. "
    "If records without that field should not conflict, make it the first"
)

TOO_MANY_CLAIMS = encode_refusal(
    NOT_INDEXABLE,
    b"the records before it have %d new values in unique indexes, or %d want the same one: write fewer at a time"
    % (GRANTS_MAX, CANDIDATES_MAX),
)


class RecordEntry(msgspec.Struct, frozen=True):
    """An index entry, with the key of the record that has or wants it. `UniqueEntry` is the same as a message."""

    entry: bytes
    key: bytes


class UniqueEntries:
    """The entries that one partition's records have in unique indexes. Its methods raise Damaged.

    They read rows through batches. `before` has the rows before a write, and `after` the write's tentative changes.
    """

    def __init__(self, *, group: int, indexes: DeclaredIndexes) -> None:
        self._indexes = indexes
        self._index_prefix = prefix(Kind.INDEX, group)

    # The checks, in the order in which a Set meets them

    def check_operations(self, operations: Sequence[Operation], grants: Grants, staged: StagedBatch) -> None:
        """Check that a command which is not a transaction has a grant for each entry that it may gain.

        Otherwise it raises NotApplied with NEEDS_CLAIMS and the entries to claim. Whether a grant permits the entry
        is left to `refusal`. This check comes before any operation runs: a long command is applied in slices, with
        pauses for other work, and its earlier slices can't be undone.
        """
        unique_names = self.names(staged)
        written: dict[RecordEntry, None] = {}  # serves as an ordered set
        for kind, key, encoded in operations:
            for entry in split_valid_indexes(written_content(kind, encoded) or NO_INDEXES):
                if name_of(entry) in unique_names:
                    written[RecordEntry(entry, key)] = None

        # The command passes if it writes no unique entry, or if its grants decide about each.
        undecided = {each for each in written if not (each.entry in grants and decides(grants[each.entry], each.key))}
        if not undecided:
            return

        # It also passes if its records have the undecided entries already, as in most updates.
        prepare_lookups([self._index_prefix + each.entry + each.key for each in written], staged)
        gained = [each for each in written if not self.has(each.entry, each.key, staged)]
        if undecided.isdisjoint(gained):
            return

        # It needs claims. Each must name all records that are written with its entry, also one that has it already.
        entries_to_claim = {each.entry for each in gained}
        claimants = [UniqueEntry(entry=each.entry, key=each.key) for each in written if each.entry in entries_to_claim]
        report = Report(then=Report.OfBranch(gained=claimants))  # in the form in which a transaction reports its gains
        raise NotApplied(Verdict.NEEDS_CLAIMS, report.SerializeToString())

    def refusal(self, after: StagedBatch, before: StagedBatch, grants: Grants) -> bytes:
        """The encoded error of an operation that gains an entry which its grant denies. Empty if it may be applied."""
        gained, _lost = self.changes(after, before)
        return refusal_by_grants(gained, grants, lambda entry, key: self.has(entry, key, before))

    # The check of a transaction

    def check_transaction(
        self, after: StagedBatch, before: StagedBatch, elsewhere: Branch, grants: Sequence[Grant]
    ) -> None:
        """Check that each entry that a transaction gains has a grant, in all of its partitions. Raises NotApplied.

        That rules out duplicates, because the gateway refuses a transaction that would create one. `elsewhere` says
        what it gains in its other partitions. Those can't refuse a commit, so they must be checked here, in its home.
        """
        granted_digests = {gain_digest(grant.entry, key) for grant in grants for key in grant.keys}
        if not granted_digests.issuperset(elsewhere.gained):
            raise NotApplied(Verdict.NEEDS_CLAIMS, Report().SerializeToString())

        granted = {RecordEntry(grant.entry, key) for grant in grants for key in grant.keys}
        gained_here, _lost = self.changes(after, before)
        if any(RecordEntry(each.entry, each.key) not in granted for each in gained_here):
            raise NotApplied(Verdict.NEEDS_CLAIMS, Report().SerializeToString())

    # Reading the indexes. An entry of a record is an *index row*, whose key is `prefix | entry | key of the record`.

    def has(self, entry: bytes, key: bytes, staged: StagedBatch) -> bool:
        """Whether a record has an entry in a unique index, even if the record has expired."""
        return name_of(entry) in self.names(staged) and staged.get(self._index_prefix + entry + key) is not None

    def changes(self, after: StagedBatch, before: StagedBatch) -> tuple[list[UniqueEntry], list[UniqueEntry]]:
        """The entries that records gain, and those that they lose, by the tentative changes in `after`."""
        unique_names = self.names(before)
        index_rows = {
            index_key: value
            for index_key, value in after.changes.items()
            if index_key.startswith(self._index_prefix) and name_of(index_key[PREFIX_BYTES:]) in unique_names
        }
        prepare_lookups(index_rows, before)
        gained: list[UniqueEntry] = []
        lost: list[UniqueEntry] = []
        for index_key, value in index_rows.items():
            existed = before.get(index_key) is not None
            is_deleted = value is None
            if not existed and not is_deleted:
                gained.append(split_index_key(index_key))
            elif existed and is_deleted:
                lost.append(split_index_key(index_key))
        return gained, lost

    def names(self, staged: StagedBatch) -> frozenset[bytes]:
        """The names of the unique indexes that writes maintain, as `name_of` returns them."""
        return self._indexes.outline(staged).unique_names

    def names_on(self, key: bytes, staged: StagedBatch) -> tuple[bytes, ...]:
        """The names of the unique indexes in which this record can have entries."""
        return tuple(self._indexes.outline(staged).unique_names_by_prefix.on_key(key))


# What a grant says


def decides(grant: Grant, key: bytes) -> bool:
    """Whether a grant permits or denies this key its entry. If it does neither, the gateway must be asked again."""
    keys = grant.keys[:]
    denies_all = not keys
    denies_unlisted = len(keys) >= CANDIDATES_MAX  # its list is full
    return key in keys or denies_all or denies_unlisted


def refusal_by_grants(
    gained: Iterable[RecordEntry | UniqueEntry], grants: Grants, has_entry: Callable[[bytes, bytes], bool]
) -> bytes:
    """The encoded error of an operation outside of a transaction that gains these entries. Empty if it may.

    `has_entry(entry, key)` tells what the records have before the operation.
    """
    for each in gained:
        entry, key = each.entry, each.key
        grant = grants.get(entry)
        if grant is None:
            continue  # the record had the entry when the command began, so its claim still names the record
        if grant.holder:  # a record in another partition has the entry
            return duplicate_refusal(entry, grant.holder)
        keys = grant.keys[:]
        rivals = (rival for rival in keys if rival != key and has_entry(entry, rival))
        if first_rival := next(rivals, b""):  # a record in this partition has it by now
            return duplicate_refusal(entry, first_rival)
        if key not in keys:
            return TOO_MANY_CLAIMS
    return b""


def are_uncontested(operations: Sequence[Operation], grants: Grants) -> bool:
    """Whether each grant for these plain Sets and Deletes names only their own key. Then they can skip `refusal`."""
    for _, key, content in operations:
        for entry in split_valid_indexes(content or NO_INDEXES):
            if (grant := grants.get(entry)) is not None and (grant.holder or grant.keys[:] != [key]):
                return False
    return True


# Encodings and lookups


def gain_digest(entry: bytes, key: bytes) -> int:
    """Stands for an entry of a record in `Branch.gained`. Logs contain it, so it must never change."""
    return xxh3_64_intdigest(entry + key)


def duplicate_refusal(entry: bytes, other_key: bytes) -> bytes:
    """The encoded error of an operation whose entry another record has. It does not contain the value."""
    return encode_refusal(DUPLICATE, name_of(entry) + other_key)


def name_of(entry: bytes) -> bytes:
    """The name of an entry's index, with its END. An entry is `name | END | value | END`, both escaped."""
    return entry[: entry.find(END) + len(END)]


def has_null(entry: bytes) -> bool:
    """Whether an entry is of a compound index, and has null in a field."""
    value, _ = split_component(entry[len(name_of(entry)) :])
    try:
        return None in split_fields(without_directions(value))
    except ValueError:  # it has one field
        return False


def split_index_key(index_key: bytes) -> UniqueEntry:
    """The entry and the record's key in the key of an index row."""
    name_end = index_key.find(END, PREFIX_BYTES) + len(END)
    value_end = index_key.find(END, name_end) + len(END)
    return UniqueEntry(entry=index_key[PREFIX_BYTES:value_end], key=index_key[value_end:])


def prepare_lookups(index_keys: Collection[bytes], staged: StagedBatch) -> None:
    """Prefetch index rows and charge for them (P8), because a command can look up thousands without a pause."""
    if len(index_keys) > SINGLE_LOOKUPS_MAX:
        staged.prefetch(index_keys)
        staged.cost.work += len(index_keys) * ROW_WORK
