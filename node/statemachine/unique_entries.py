"""The checks by which a partition's replicas keep two records from having one value of a unique index (P16).

An *entry* is an index name with a value. Two records that want the same entry are usually in different partitions, so
each entry has a *claim*: the list of keys that may hold it, stored in the partition of the entry's hash. A Set that
gives its record a new entry, or *gains* it, arrives twice:

1. At first it has no permission. `check_operations` answers NEEDS_CLAIMS with the entry, and nothing is changed.
2. The gateway locks the claim, and asks whether the keys in it still have the entry (node/transactions/claims.py).
   It sends the Set again with its findings, a *grant*. The grant lists the `keys` in this partition that the claim will
   name, or else the `holder`, a record in another partition that has the entry already.
3. Now `check_operations` passes. The Set is applied tentatively, and `refusal` rejects it if the grant shows a
   duplicate. Otherwise it takes effect, and the claim's partition stores the new list (`store_claim`).

A transaction is checked as a whole instead, because its records may swap values. The gateway finds its duplicates, so
`check_transaction` and `check_parts_granted` only make sure that all it gains has a grant.
See docs/internals/transactions.md.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import TypeAlias

import msgspec
from xxhash import xxh3_64_intdigest

from ...api.proto.ringhold.storage.v1.records_pb2 import Branch, Claim, Grant, GroupState, Report, UniqueEntry
from ..storage.checksums import Damaged, add_checksum, decode_message
from ..storage.keyspace import END, PREFIX_BYTES, Kind, prefix
from .cost import ROW_WORK
from .declared_indexes import DeclaredIndexes
from .encoding import (
    DUPLICATE,
    NO_INDEXES,
    NOT_INDEXABLE,
    NUMBER_BYTES,
    NotApplied,
    Verdict,
    encode_refusal,
    split_valid_indexes,
    with_derived,
)
from .operations import (
    CONDITIONAL,
    EDIT,
    INDEX_RECORD,
    PATCH,
    REFUSE,
    Operation,
    record_content,
    split_operation,
)
from .patches import computed_content
from .staged import StagedBatch
from .steps import CANDIDATES_MAX, GRANTS_MAX

Grants: TypeAlias = Mapping[bytes, Grant]
"""The grants of a command, by index entry."""

SINGLE_LOOKUPS_MAX = 8
"""More index rows than this are prefetched together."""

CLAIM_COUNTERS = 512
"""Claims share this many change counters. With fewer, more lookups begin again because another claim has changed."""

TOO_MANY_CLAIMS = encode_refusal(
    NOT_INDEXABLE,
    b"the records before it have %d new values in unique indexes, or %d want the same one: write fewer at a time"
    % (GRANTS_MAX, CANDIDATES_MAX),
)


class RecordEntry(msgspec.Struct, frozen=True):
    """An index entry, with the key of the record that has or wants it."""

    entry: bytes
    key: bytes


class UniqueEntries:
    """The unique indexes and the claims of one partition. Its methods raise Damaged."""

    def __init__(self, *, group: int, state: GroupState, indexes: DeclaredIndexes) -> None:
        self._indexes = indexes
        self._state = state
        self._index_prefix = prefix(Kind.INDEX, group)
        self._claim_prefix = prefix(Kind.CLAIM, group)
        self._claims_stored = [0] * CLAIM_COUNTERS

    # The checks, in the order in which a Set meets them.

    def check_operations(self, operations: Sequence[Operation], grants: Grants, staged: StagedBatch) -> None:
        """Check that a command which is not a transaction has a grant for each entry that it may gain.

        Otherwise it raises NotApplied with NEEDS_CLAIMS and the entries to claim. Whether a grant permits the entry
        is left to `refusal`. This check comes before any operation runs: a long command is applied in slices, with
        pauses for other work, and its earlier slices can't be undone.
        """
        names = self.names(staged)
        # The unique entries that the command writes, each with its record. The dict serves as an ordered set.
        written = {
            RecordEntry(entry, key): None
            for kind, key, rest in operations
            for entry in split_valid_indexes(written_content(kind, rest) or NO_INDEXES)
            if name_of(entry) in names
        }
        undecided = {each for each in written if not (each.entry in grants and covers(grants[each.entry], each.key))}
        if not undecided:  # no unique entry is written, or the gateway has permitted or denied each (step 3)
            return
        prepare_lookups([self._index_prefix + each.entry + each.key for each in written], staged)
        gained = [each for each in written if not self.has(each.entry, each.key, staged)]
        if undecided.isdisjoint(gained):  # a record needs no grant for an entry that it has already
            return
        # Step 1: ask for claims. Each must name all records written with its entry, also one that has it already.
        to_claim = {each.entry for each in gained}
        claimants = [UniqueEntry(entry=each.entry, key=each.key) for each in written if each.entry in to_claim]
        raise NotApplied(Verdict.NEEDS_CLAIMS, Report(then=Report.OfBranch(gained=claimants)).SerializeToString())

    def refusal(self, after: StagedBatch, before: StagedBatch, grants: Grants) -> bytes:
        """The effect that refuses one operation, whose tentative changes are in `after`. Empty if it may be applied."""
        gained, _ = self.changes(after, before)
        return refusal_by_grants(gained, grants, lambda entry, key: self.has(entry, key, before))

    def check_transaction(self, after: StagedBatch, before: StagedBatch, grants: Iterable[Grant]) -> None:
        """Check that each entry that a transaction gains in this partition has a grant. Raises NotApplied.

        That rules out duplicates, because the gateway refuses a branch that would create one.
        """
        granted = {RecordEntry(grant.entry, key) for grant in grants for key in grant.keys}
        gained, _ = self.changes(after, before)
        if any(RecordEntry(each.entry, each.key) not in granted for each in gained):
            raise NotApplied(Verdict.NEEDS_CLAIMS, Report().SerializeToString())

    # The entries of this partition's records.

    def names(self, staged: StagedBatch) -> frozenset[bytes]:
        """The escaped names of the unique indexes that writes maintain."""
        return self._indexes.outline(staged).unique_names

    def names_on(self, key: bytes, staged: StagedBatch) -> tuple[bytes, ...]:
        """The escaped names of the unique indexes in which this record can have entries."""
        return tuple(self._indexes.outline(staged).unique_names_by_prefix.on_key(key))

    def has(self, entry: bytes, key: bytes, staged: StagedBatch) -> bool:
        """Whether a record has an entry in a unique index, even if the record has expired."""
        return name_of(entry) in self.names(staged) and staged.get(self._index_prefix + entry + key) is not None

    def changes(self, after: StagedBatch, before: StagedBatch) -> tuple[list[UniqueEntry], list[UniqueEntry]]:
        """The entries that records gain and lose by the tentative changes in `after`."""
        gained: list[UniqueEntry] = []
        lost: list[UniqueEntry] = []
        names = self.names(before)
        rows = {
            key: value
            for key, value in after.changes.items()
            if key.startswith(self._index_prefix) and name_of(key[PREFIX_BYTES:]) in names
        }
        prepare_lookups(rows, before)
        for stored_key, value in rows.items():
            if (value is None) != (before.get(stored_key) is None):
                # An index row's key is: prefix, name, END, value, END, and the key of the record.
                key_start = stored_key.find(END, stored_key.find(END, PREFIX_BYTES) + len(END)) + len(END)
                changed = UniqueEntry(entry=stored_key[PREFIX_BYTES:key_start], key=stored_key[key_start:])
                (lost if value is None else gained).append(changed)
        return gained, lost

    # The claims that this partition stores, for records in any partition.

    def claim(self, entry: bytes, staged: StagedBatch) -> Claim:
        """The stored claim; one without keys if there is none."""
        stored = staged.get(self._claim_prefix + entry)
        return Claim() if stored is None else decode_message(Claim, stored)

    def store_claim(self, claim: Claim, staged: StagedBatch) -> None:
        """Store a claim, or delete it if it has no keys."""
        place = self._claim_prefix + claim.entry
        keys = claim.keys[:]
        count = self._state.claims + bool(keys) - (staged.get(place) is not None)
        if count < 0:
            raise Damaged("the group has more claims than its state says")
        self._state.claims = count
        self._claims_stored[xxh3_64_intdigest(claim.entry) % CLAIM_COUNTERS] += 1
        staged.changes[place] = add_checksum(Claim(keys=keys).SerializeToString()) if keys else None

    def claims_stored(self, entry: bytes) -> int:
        """A counter in memory that grows with each change of this claim, so a reader can tell that there was none."""
        return self._claims_stored[xxh3_64_intdigest(entry) % CLAIM_COUNTERS]


def covers(grant: Grant, key: bytes) -> bool:
    """Whether a grant permits *or denies* this key its entry. False means that the gateway must be asked again.

    A grant permits a key that it lists, unless a rival has the entry. It denies all keys if it lists none: the entry
    has a holder, or the command has too many grants. It denies an unlisted key if its list is full.
    """
    keys = grant.keys[:]
    return key in keys or not keys or len(keys) >= CANDIDATES_MAX


def refusal_by_grants(
    gained: Iterable[RecordEntry | UniqueEntry], grants: Grants, has_entry: Callable[[bytes, bytes], bool]
) -> bytes:
    """The effect that refuses an operation outside of a transaction for what it would gain; empty if there is none.

    An entry is a duplicate if its grant has a holder, or if another of the grant's keys has it by now.
    `has_entry(entry, key)` tells what the records have before the operation.
    """
    for each in gained:
        entry, key = each.entry, each.key
        if (grant := grants.get(entry)) is None:
            continue  # the record had the entry when the command began, so its claim still names the record
        keys = grant.keys[:]
        rivals = (rival for rival in keys if rival != key and has_entry(entry, rival))
        if other_key := grant.holder or next(rivals, b""):
            return duplicate_refusal(entry, other_key)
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


def check_parts_granted(branch: Branch, grants: Iterable[Grant]) -> None:
    """Check that each entry that a transaction gains in the other partitions has a grant. Raises NotApplied.

    Their parts can't refuse a commit, so the decision is the last step that can keep such an entry out of the index.
    """
    granted = {gain_digest(grant.entry, key) for grant in grants for key in grant.keys}
    if not granted.issuperset(branch.gained):
        raise NotApplied(Verdict.NEEDS_CLAIMS, Report().SerializeToString())


def gain_digest(entry: bytes, key: bytes) -> int:
    """Stands for an entry of a record in `Branch.gained`. Logs contain it, so it must never change."""
    return xxh3_64_intdigest(entry + key)


def duplicate_refusal(entry: bytes, other_key: bytes) -> bytes:
    """The effect of an operation whose entry another record has. It does not contain the value."""
    return encode_refusal(DUPLICATE, name_of(entry) + other_key)


def name_of(entry: bytes) -> bytes:
    """The escaped name of its index, with which an entry begins."""
    return entry[: entry.find(END) + len(END)]


def prepare_lookups(index_keys: Collection[bytes], staged: StagedBatch) -> None:
    """Prefetch index rows and charge for them (P8), because a command can look up thousands without a pause."""
    if len(index_keys) > SINGLE_LOOKUPS_MAX:
        staged.prefetch(index_keys)
        staged.cost.work += len(index_keys) * ROW_WORK


def written_content(kind: int, rest: bytes) -> bytes:
    """The *content* (index entries, then value) that has the entries which an operation writes. Empty if there is none.

    `kind` is an opcode, plus the bit CONDITIONAL if there is a condition. `rest` holds the condition, the TTL and the
    *operand*, which `split_operation` returns in this order (operations.py). A Set's operand is its content.
    """
    if kind & ~CONDITIONAL in (PATCH, EDIT):  # the operand has the content that the leader has computed
        return computed_content(split_operation(kind, rest)[2])
    if kind & ~CONDITIONAL == INDEX_RECORD:  # of an index build; the operand is a catalog stamp, then only entries
        return with_derived(NO_INDEXES, split_operation(kind, rest)[2][NUMBER_BYTES:])
    return b"" if kind == REFUSE else record_content(kind, rest)
