"""The entries of a partition's records in unique indexes, and the claims that it stores for all partitions (P16).

A *claim* lists the keys that may hold a value. A record may gain an entry only in a command whose attempt has locked
its claim; the command then carries a *grant* for it. A grant lists the `keys` in this partition that the claim will
name, or the `holder` in another one that has the value already. See docs/internals/transactions.md.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import TypeAlias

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

CLAIM_COUNTERS = 512
"""With fewer, a lookup of a void claim more often begins again because another claim has changed."""

TOO_MANY_CLAIMS = encode_refusal(
    NOT_INDEXABLE,
    b"the records before it have %d new values in unique indexes, or %d want the same one: write fewer at a time"
    % (GRANTS_MAX, CANDIDATES_MAX),
)


def duplicate_refusal(entry: bytes, other_key: bytes) -> bytes:
    """The effect of an operation whose entry another record has. It does not contain the value."""
    return encode_refusal(DUPLICATE, name_of(entry) + other_key)


def name_of(entry: bytes) -> bytes:
    """The escaped name of its index, with which an entry begins."""
    return entry[: entry.find(END) + len(END)]


class UniqueEntries:
    """The unique indexes and the claims of one partition. Its methods raise Damaged."""

    def __init__(self, *, group: int, state: GroupState, indexes: DeclaredIndexes) -> None:
        self._indexes = indexes
        self._state = state
        self._index_prefix = prefix(Kind.INDEX, group)
        self._claim_prefix = prefix(Kind.CLAIM, group)
        self._claims_stored = [0] * CLAIM_COUNTERS

    def claims_stored(self, entry: bytes) -> int:
        """A counter in memory that grows with each change of this claim, so a reader can tell that there was none."""
        return self._claims_stored[xxh3_64_intdigest(entry) % CLAIM_COUNTERS]

    def names(self, staged: StagedBatch) -> frozenset[bytes]:
        """The escaped names of the unique indexes that writes maintain."""
        return self._indexes.outline(staged).unique_names

    def names_on(self, key: bytes, staged: StagedBatch) -> tuple[bytes, ...]:
        """The escaped names of the unique indexes in which this record can have entries."""
        return tuple(self._indexes.outline(staged).unique_names_by_prefix.on_key(key))

    def has(self, key: bytes, entry: bytes, staged: StagedBatch) -> bool:
        """Whether a record has an entry in a unique index. It may have expired."""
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
                # Behind the name and the value.
                key_start = stored_key.find(END, stored_key.find(END, PREFIX_BYTES) + len(END)) + len(END)
                changed = UniqueEntry(entry=stored_key[PREFIX_BYTES:key_start], key=stored_key[key_start:])
                (lost if value is None else gained).append(changed)
        return gained, lost

    def check_transaction(self, after: StagedBatch, before: StagedBatch, grants: Iterable[Grant]) -> None:
        """Raises NotApplied unless the gateway has claimed all that a branch gains. It rules out duplicates."""
        granted = {(grant.entry, key) for grant in grants for key in grant.keys}
        if any((each.entry, each.key) not in granted for each in self.changes(after, before)[0]):
            raise NotApplied(Verdict.NEEDS_CLAIMS, Report().SerializeToString())

    def check_operations(self, operations: Sequence[Operation], grants: Grants, staged: StagedBatch) -> None:
        """Raises NotApplied, with the entries to claim, unless there is a grant for each that may be new.

        It looks only at the operations and the index, because a command that may pause can't be undone.
        """
        names = self.names(staged)
        written = {
            (entry, key): None
            for kind, key, rest in operations
            for entry in split_valid_indexes(written_content(kind, rest) or NO_INDEXES)
            if name_of(entry) in names
        }
        unsettled = {(entry, key) for entry, key in written if not (entry in grants and is_settled(grants[entry], key))}
        if not unsettled:
            return
        prepare_lookups([self._index_prefix + entry + key for entry, key in written], staged)
        new = [(entry, key) for entry, key in written if not self.has(key, entry, staged)]
        if unsettled.isdisjoint(new):
            return
        contested = {entry for entry, _ in new}
        gained = [UniqueEntry(entry=entry, key=key) for entry, key in written if entry in contested]
        raise NotApplied(Verdict.NEEDS_CLAIMS, Report(then=Report.OfBranch(gained=gained)).SerializeToString())

    def refusal(self, after: StagedBatch, before: StagedBatch, grants: Grants) -> bytes:
        """The effect that refuses one operation for what it gains; empty if there is none."""
        gained = [(each.entry, each.key) for each in self.changes(after, before)[0]]
        return refusal_by_grants(gained, grants, lambda key, entry: self.has(key, entry, before))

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


def prepare_lookups(index_keys: Collection[bytes], staged: StagedBatch) -> None:
    """Prefetch index rows and charge for them (P8), because a command can look up thousands without a pause."""
    if len(index_keys) > SINGLE_LOOKUPS_MAX:
        staged.prefetch(index_keys)
        staged.cost.work += len(index_keys) * ROW_WORK


def refusal_by_grants(
    gained: Iterable[tuple[bytes, bytes]], grants: Grants, has_entry: Callable[[bytes, bytes], bool]
) -> bytes:
    """The effect that refuses an operation outside of a transaction; empty if there is none.

    `gained` has (entry, key) of what it would add, and `has_entry(key, entry)` tells what records have before it.
    An entry without a grant was the record's own when the command began, so its claim still names the record.
    """
    for entry, key in gained:
        if (grant := grants.get(entry)) is None:
            continue
        keys = grant.keys[:]
        rivals = (rival for rival in keys if rival != key and has_entry(rival, entry))
        if other_key := grant.holder or next(rivals, b""):
            return duplicate_refusal(entry, other_key)
        if key not in keys:
            return TOO_MANY_CLAIMS
    return b""


def are_uncontested(operations: Sequence[Operation], grants: Grants) -> bool:
    """Whether `refusal_by_grants` refuses none of these plain Sets and Deletes, whatever is stored."""
    for _, key, content in operations:
        for entry in split_valid_indexes(content or NO_INDEXES):
            if (grant := grants.get(entry)) is not None and (grant.holder or grant.keys[:] != [key]):
                return False
    return True


def gain_digest(entry: bytes, key: bytes) -> int:
    """Stands for an entry of a record in `Branch.gained`. Logs contain it, so it must never change."""
    return xxh3_64_intdigest(entry + key)


def check_parts_granted(branch: Branch, grants: Iterable[Grant]) -> None:
    """Raises NotApplied unless each entry that a part in another partition gains has a grant.

    A finish can't be refused, so the decision is the last step that can keep such an entry out of the index.
    """
    granted = {gain_digest(grant.entry, key) for grant in grants for key in grant.keys}
    if not granted.issuperset(branch.gained):
        raise NotApplied(Verdict.NEEDS_CLAIMS, Report().SerializeToString())


def is_settled(grant: Grant, key: bytes) -> bool:
    """Whether a grant says if the key may gain its entry: it names the key or a holder, or has no room for it."""
    keys = grant.keys[:]
    return key in keys or not 0 < len(keys) < CANDIDATES_MAX


def written_content(kind: int, rest: bytes) -> bytes:
    """A content with the derived entries that an operation would give its record. Empty if it writes none."""
    if kind & ~CONDITIONAL in (PATCH, EDIT):
        return computed_content(split_operation(kind, rest)[2])
    if kind & ~CONDITIONAL == INDEX_RECORD:
        return with_derived(NO_INDEXES, split_operation(kind, rest)[2][NUMBER_BYTES:])
    return b"" if kind == REFUSE else record_content(kind, rest)
