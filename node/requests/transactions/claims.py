"""Locks the claims of unique values for an attempt, and finds out which records have these values (P16).

A *claim* lists the keys that may hold a value, a *probe* tests whether such a record has it, and a *grant* tells the
home partition who may gain it. See docs/internals/transactions.md.

The verdict NEEDS_CLAIMS changes and promises nothing. A leader therefore gives it without a log entry if the command is
small, is not a transaction, has no stored outcome and involves no patch. The leader also predicts which operations will
be refused as duplicates, so that it computes later patches from the record that remains.
"""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from itertools import groupby, islice
from typing import TypeAlias

from ringhold.api.errors import Reason, error_for
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import (
    Branch,
    Claim,
    Grant,
    PartName,
    TransactionStep,
    UniqueEntry,
)
from ringhold.core.wire.claims import key_of_claim
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

from ...cluster.replication.pending import KeysLocked
from ...state.statemachine.steps import CANDIDATES_MAX, CLAIMS_PER_PART_MAX, GRANTS_MAX, PROBES_PER_PART_MAX
from ...state.statemachine.unique_entries import TOO_MANY_CLAIMS, duplicate_refusal
from ..router.records import unreadable
from .parts import AttemptParts, PartToPrepare, Prepared, TryAgain
from .plans import CommitPlan, ProbedClaim, group_of_key, refuse

KeysByEntry: TypeAlias = Mapping[bytes, Sequence[bytes]]


def group_of_claim(entry: bytes, partitions: int) -> int:
    return group_of_partition(partition_of(key_of_claim(entry), partitions))


class AttemptClaims:
    """Takes the claims of one attempt. The methods raise TryAgain and RingholdError."""

    def __init__(self, *, plan: CommitPlan, parts: AttemptParts, partitions: int) -> None:
        self._plan = plan
        self._parts = parts
        self._partitions = partitions
        self._locked: list[tuple[PartName, Sequence[bytes]]] = []
        """Each part with its entries."""
        self._stored: dict[bytes, Sequence[bytes]] = {}
        """The keys that each locked claim named before this attempt."""
        self._predicted: dict[tuple[bytes, ...], Prepared] = {}
        """The parts of the predicted claims, by their entries."""

    async def prepare_with_predicted(self, records: Sequence[PartToPrepare]) -> list[Prepared]:
        """Prepare the records and the predicted claims in one round. Returns the parts of the records.

        No decision lists a part whose claims turn out to be wrong, so it is aborted.
        """
        assert not self._plan.locks_in_order, "it could later wait for a claim that precedes the predicted ones"
        predicted = self._plan.predicted_claims
        chunks = self._chunks(predicted)
        claims = [preparation_of(group, entries, predicted) for entries, group in chunks.items()]
        prepared = await self._parts.prepare([*records, *claims], may_wait=False)
        self._predicted = dict(zip(chunks, prepared[len(records) :], strict=True))
        return prepared[: len(records)]

    async def claim_for_branch(
        self, gained: Sequence[UniqueEntry], lost: Container[tuple[bytes, bytes]], branch: Branch, *, is_otherwise: bool
    ) -> list[Grant]:
        """Add the claims of a transaction to its branch, or refuse that. All its records are locked."""
        self._plan.gained_entries = [each.entry for each in gained]
        wanted: dict[bytes, list[bytes]] = {}
        for each in gained:
            if each.entry in wanted or len(wanted) == GRANTS_MAX:
                rivals = wanted.get(each.entry)
                refuse(branch, each.position, duplicate_refusal(each.entry, rivals[0]) if rivals else TOO_MANY_CLAIMS)
                return []
            wanted[each.entry] = [each.key]
        await self._lock(wanted)
        holders = await self._probe(pair for pair in self._other_candidates(wanted) if pair not in lost)
        await self._check_are_kept(holders, is_otherwise=is_otherwise)
        for each in gained:
            if each.entry in holders:
                refuse(branch, each.position, duplicate_refusal(each.entry, holders[each.entry][0]))
        branch.parts.extend(name for name, _ in self._locked)
        return [Grant(entry=entry, keys=keys) for entry, keys in wanted.items()]

    async def claim_for_command(self, branch: Branch) -> list[Grant]:
        """Add the claims of a command that is no transaction. Its home refuses the operations that would duplicate."""
        wanted = {entry: keys[:CANDIDATES_MAX] for entry, keys in islice(self._plan.wanted_claims.items(), GRANTS_MAX)}
        await self._lock(wanted)
        holders = await self._probe(dict.fromkeys([*self._other_candidates(wanted), *self._plan.suspects]))
        # A grant without keys makes the home refuse the operations beyond the limit, instead of asking again.
        grants = [Grant(entry=entry) for entry in self._plan.wanted_claims if entry not in wanted]
        claimed: dict[bytes, Sequence[bytes]] = {}
        for entry, keys in wanted.items():
            found = holders.get(entry, [])
            claimed[entry], grant = self._grant(entry, keys, found) if found else (keys, Grant(entry=entry, keys=keys))
            grants.append(grant)
            self._plan.probed_claims[entry] = ProbedClaim(self._stored[entry], found, claimed[entry])
        # `_lock` has prepared the claims as if nobody else had their values. Where that was wrong, committing the part
        # would make the claim forget a holder. So that part only keeps the lock, and another has the right keys.
        corrections: list[PartToPrepare] = []
        for name, entries in self._locked:
            is_as_prepared = all(claimed[entry] == wanted[entry] for entry in entries)
            if is_as_prepared:
                branch.parts.append(name)
            elif any(set(claimed[entry]) != set(self._stored[entry]) for entry in entries):
                corrections.append(preparation_of(name.group, entries, claimed))
        if corrections:
            branch.parts.extend(each.name for each in await self._parts.prepare(corrections, may_wait=False))
        return grants

    def _grant(self, entry: bytes, keys: Sequence[bytes], holders: Sequence[bytes]) -> tuple[list[bytes], Grant]:
        """The new keys of a claim and its grant, if `keys` want a value that the `holders` have.

        A claim must not forget a key that may have the value. During a build, any number of records may have it.
        """
        found = holders_to_name(self._stored[entry], holders, self._plan.claim_keys_max)
        # A holder in the home may lose the entry within the command, so only the home can tell.
        home = group_of_key(keys[0], self._partitions) if keys else self._plan.home
        elsewhere = [key for key in found if group_of_key(key, self._partitions) != home]
        if not elsewhere and len(found) <= CANDIDATES_MAX:  # with more, each command could enlarge the claim
            return [*keys, *found], Grant(entry=entry, keys=[*keys, *found])
        unprobed = still_named(self._stored[entry], keys)
        return [*found, *unprobed], Grant(entry=entry, holder=(elsewhere or found)[0])

    async def _lock(self, wanted: KeysByEntry) -> None:
        """Prepare the claims as they will be if no other record has their values.

        In the order of locks, claims come after all records, and among themselves by group and entry (`in_parts`).
        """
        assert not self._locked, "an attempt locks all its claims in one pass, or they would have no order"
        assert len(wanted) <= GRANTS_MAX
        chunks = self._chunks(wanted)
        missing = [entries for entries in chunks if not self._is_predicted(entries, wanted)]
        added = await self._parts.prepare_all([preparation_of(chunks[each], each, wanted) for each in missing])
        prepared = self._predicted | dict(zip(missing, added, strict=True))
        for entries in chunks:
            name, report = prepared[entries]
            if len(report.claims) != len(entries):
                raise unreadable("the report of a partition", ValueError("it lacks a claim"))
            self._locked.append((name, entries))
            self._stored.update((entry, claim.keys[:]) for entry, claim in zip(entries, report.claims[:], strict=True))

    def _chunks(self, entries: Iterable[bytes]) -> dict[tuple[bytes, ...], int]:
        """The entries of each part, with its group, in the order of locks."""
        placed = [(group_of_claim(entry, self._partitions), entry) for entry in entries]
        return {tuple(some): group for group, some in in_parts(placed, CLAIMS_PER_PART_MAX)}

    def _is_predicted(self, entries: tuple[bytes, ...], wanted: KeysByEntry) -> bool:
        """Whether a part is already prepared with exactly these claims, for the same keys."""
        return entries in self._predicted and all(self._plan.predicted_claims[each] == wanted[each] for each in entries)

    def _other_candidates(self, wanted: KeysByEntry) -> list[tuple[bytes, bytes]]:
        """(entry, key) of the other records that the stored claims name."""
        return [(entry, key) for entry, keys in self._stored.items() for key in keys if key not in wanted[entry]]

    async def _probe(self, candidates: Iterable[tuple[bytes, bytes]]) -> dict[bytes, list[bytes]]:
        """The candidates that have their entries, by entry. Their records stay locked."""
        placed = [(group_of_key(key, self._partitions), (entry, key)) for entry, key in candidates]
        if not placed:
            return {}
        preparations = [
            PartToPrepare(
                group, TransactionStep.Prepare(probes=[UniqueEntry(entry=entry, key=key) for entry, key in some])
            )
            for group, some in in_parts(placed, PROBES_PER_PART_MAX)
        ]
        try:
            # Records come before claims in the order of locks, so waiting here could close a circle.
            prepared = await self._parts.prepare(preparations, may_wait=False)
        except TryAgain as failure:
            if isinstance(failure.error, KeysLocked):
                self._plan.probed_keys = {key: None for _, (_, key) in placed[:GRANTS_MAX]}
            raise
        holders: dict[bytes, list[bytes]] = {}
        for found in (each for _, report in prepared for each in report.found):
            holders.setdefault(found.entry, []).append(found.key)
        return holders

    async def _check_are_kept(self, holders: KeysByEntry, *, is_otherwise: bool) -> None:
        """Raises TryAgain if the transaction itself takes an entry from its holder.

        A build ignores locks, so a record can have got its entry after its part has reported what it loses.
        """
        if not holders:
            return
        own_keys, operations = set(self._plan.keys), self._plan.operations_by_group
        groups = {group_of_key(key, self._partitions) for keys in holders.values() for key in keys if key in own_keys}
        groups &= operations.keys()
        again = [PartToPrepare(group, TransactionStep.Prepare(), operations[group]) for group in sorted(groups)]
        for _, report in await self._parts.prepare(again, may_wait=False):
            lost = (report.otherwise if is_otherwise else report.then).lost
            if any(each.key in holders.get(each.entry, ()) for each in lost):
                message = "an index was being built on the records of the transaction; nothing was applied"
                raise TryAgain(error_for(Reason.LOCKED, message, {"retry_after_ms": "50"}))


def holders_to_name(stored: Sequence[bytes], holders: Sequence[bytes], keys_max: int) -> list[bytes]:
    """All holders that a claim names, and then suspects up to `keys_max`. One is enough to refuse any other record.

    >>> holders_to_name([b"void", b"c", b"d"], [b"a", b"b", b"c", b"d"], 3)
    [b'c', b'd', b'a']
    """
    named = [key for key in holders if key in stored]
    suspects = [key for key in holders if key not in stored]
    return named + suspects[: max(0, keys_max - len(named))]


def still_named(stored: Sequence[bytes], refused: Sequence[bytes]) -> list[bytes]:
    """The refused keys that a claim keeps. They were not probed, and one may have had the value all along."""
    return [key for key in refused if key in stored]


def preparation_of(group: int, entries: Iterable[bytes], keys: KeysByEntry) -> PartToPrepare:
    return PartToPrepare(
        group, TransactionStep.Prepare(claims=[Claim(entry=each, keys=keys[each]) for each in entries])
    )


def in_parts[Item](placed: Iterable[tuple[int, Item]], size_max: int) -> Iterator[tuple[int, list[Item]]]:
    """Sorts items with their groups into the order of locks, and cuts those of each group into lists.

    >>> list(in_parts([(2, "a"), (1, "c"), (1, "b"), (1, "a")], 2))
    [(1, ['a', 'b']), (1, ['c']), (2, ['a'])]
    """
    for group, of_group in groupby(sorted(placed), key=lambda each: each[0]):
        items = [item for _, item in of_group]
        for start in range(0, len(items), size_max):
            yield group, items[start : start + size_max]
