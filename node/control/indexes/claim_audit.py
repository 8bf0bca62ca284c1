"""The part of a scrub that spans partitions: it compares the entries of unique indexes with their claims (P16).

Version 0.2.0 could commit an entry without its claim, and `ringhold recover` can lose claims. Such a value is not
protected, and two records may have it. docs/internals/transactions.md#unique-indexes explains claims.

`ClaimAudit` reads each unique index in pages. `ClaimLookup` picks the entries whose claim does not name exactly their
record. A transaction then locks these *doubtful* ones, restores missing claims and reports duplicates.
"""

from collections.abc import AsyncGenerator, Iterator, Sequence
from contextlib import aclosing, closing, suppress
from typing import NamedTuple

from ringhold.api.errors import Reason, RingholdError, error_for
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import ClaimsReply, ClaimsRequest, Reply, Request

from ...base.runtime.slices import Slice
from ...cluster.peers.exchange import RequestLost
from ...cluster.scrub.progress import unread
from ...cluster.scrub.steps import DamagedPart, ScrubFinding, ScrubStep, abbreviate
from ...context import NodeContext
from ...requests.router.router import Router
from ...requests.router.scatter import Question, Refusals, ask_leaders
from ...requests.transactions.claiming_writes import ClaimingWrites
from ...requests.transactions.claims import group_of_claim
from ...state.statemachine.catalog import READY, load_copy
from ...state.statemachine.claims import names_only
from ...state.statemachine.stored_names import public_name
from ...state.storage.checksums import Damaged
from ...state.storage.keyspace import END, PREFIX_BYTES, Bounds, Kind, index_range, prefix, split_index_key

STEP_S_MAX = 3.0
INDEX_WORK = 512
"""The work of looking for the first entry of an index."""

RECHECK_S = 5.0
"""How soon `health` notices that a duplicate is corrected. Each check costs a small transaction."""

PAGE_PAUSE_S = 0.02
"""The pause between two pages of the search for the next duplicate, which no scrub throttles."""
ENTRIES_MAX = 64
"""The entries in one request, each of which costs one read of the engine."""

HeldEntry = tuple[bytes, bytes]
"""An entry of a unique index, and the key of the record that has it."""


class ClaimLookup:
    """Finds out, without a lock, whether claims name the records that have their values. It both asks and answers.

    The answers are hints, because a claim changes a moment after its record.
    """

    def __init__(self, *, context: NodeContext, router: Router) -> None:
        self._context = context
        self._router = router

    async def doubtful(self, held: Sequence[HeldEntry], deadline: float) -> list[HeldEntry]:
        """The entries whose claims do not name exactly their records. Raises Unavailable."""
        partitions = self._context.topology_store.topology.partitions
        by_group = self._unconfirmed_here(held, [group_of_claim(entry, partitions) for entry, _ in held])
        if not by_group:
            return []
        question = _ClaimsQuestion(router=self._router, by_group=by_group)
        if await ask_leaders(question, sorted(by_group), deadline=deadline, retry_until=deadline):
            raise error_for(Reason.NO_QUORUM, "a partition with claims has not answered")
        return sorted(question.doubtful)

    def _unconfirmed_here(self, held: Sequence[HeldEntry], groups: Sequence[int]) -> dict[int, list[HeldEntry]]:
        """The entries that a leader must be asked about, by group. Any healthy local replica can confirm a claim."""
        prefixes = {group: prefix(Kind.CLAIM, group) for group in set(groups) if self._router.groups.is_healthy(group)}
        placed = list(zip(groups, held, strict=True))
        local_keys = [prefixes[group] + entry for group, (entry, _) in placed if group in prefixes]
        local_claims = iter(self._context.engine.get_many(local_keys))
        by_group: dict[int, list[HeldEntry]] = {}
        for group, (entry, key) in placed:
            if group not in prefixes or not is_confirmed(next(local_claims), key):
                by_group.setdefault(group, []).append((entry, key))
        return by_group

    def serve(self, request: Request) -> Reply:
        """Answer for the groups that this node leads. Raises RingholdError if the request is invalid."""
        entries, keys = request.claims.entries, request.claims.keys
        if not len(entries) == len(keys) <= ENTRIES_MAX:
            raise RingholdError("UNKNOWN_REQUEST", "the request for claims is invalid")
        groups, reply = self._router.groups, ClaimsReply()
        topology = self._context.topology_store.current
        if topology is None:
            raise error_for(Reason.NOT_READY, "this node has not joined a cluster yet")
        for position, (entry, key) in enumerate(zip(entries, keys, strict=True)):
            group = group_of_claim(entry, topology.partitions)
            if not groups.is_leader(group):
                reply.leader_hints[group] = groups.leader_hint(group)[0] or ""
            elif not is_confirmed(self._context.engine.get(prefix(Kind.CLAIM, group) + entry), key):
                reply.doubtful.append(position)
        return Reply(claims=reply)


def is_confirmed(stored_claim: bytes | None, key: bytes) -> bool:
    try:
        return stored_claim is not None and names_only(stored_claim, key)
    except Damaged:
        return False  # the attempt that follows reads it again, and has the replica rebuilt


class _ClaimsQuestion(Question):
    def __init__(self, *, router: Router, by_group: dict[int, list[HeldEntry]]) -> None:
        super().__init__(router)
        self.doubtful: set[HeldEntry] = set()
        self._by_group = by_group

    def _held_in(self, groups: Sequence[int]) -> list[HeldEntry]:
        return [each for group in groups for each in self._by_group[group]]

    def request(self, groups: Sequence[int]) -> Request:
        held = self._held_in(groups)
        return Request(claims=ClaimsRequest(entries=[entry for entry, _ in held], keys=[key for _, key in held]))

    def take(self, _node: str, groups: Sequence[int], reply: Reply, /) -> Refusals:
        if not reply.HasField("claims"):
            raise RequestLost("the reply has no claims")
        positions = set(reply.claims.doubtful)
        self.doubtful.update(each for position, each in enumerate(self._held_in(groups)) if position in positions)
        hints = reply.claims.leader_hints
        return {group: hints[group] or None for group in groups if group in hints}


class IndexPart(NamedTuple):
    """The entries of one unique index in one group. `name` is its stored name."""

    group: int
    name: str

    @property
    def bounds(self) -> Bounds:
        return index_range(self.group, self.name, Bounds(b"", b""))


class ClaimAudit:
    """Restores missing claims, and knows which unique indexes have duplicates in the replicas of this node.

    It keeps only the first duplicate of each index in each group. When that is corrected, it looks for the next one.
    """

    def __init__(self, *, context: NodeContext, router: Router, claiming_writes: ClaimingWrites) -> None:
        self.lookup = ClaimLookup(context=context, router=router)
        self._context = context
        self._claiming_writes = claiming_writes
        self._first_duplicates: dict[IndexPart, bytes] = {}
        """The stored key of an index entry whose value another record has too."""
        self._is_rechecking = False

    @property
    def indexes_with_duplicates(self) -> list[str]:
        return sorted({public_name(part.name) for part in self._first_duplicates})

    @property
    def duplicates(self) -> list[bytes]:
        return list(self._first_duplicates.values())

    def recall(self, duplicates: Sequence[bytes]) -> None:
        for stored_key in duplicates:
            with suppress(ValueError):  # no index has such an entry
                group, name, _, _ = split_index_key(stored_key)
                self._track_duplicate(IndexPart(group, name), stored_key)

    async def compare(self, group: int, rest: Bounds | None) -> AsyncGenerator[ScrubStep]:
        """Compare the unique entries of a replica. Raises RingholdError if their claims can't be read or locked."""
        slice_ = Slice()
        for name in sorted(self._unique_indexes(group)):
            if slice_.spend(INDEX_WORK):  # an index without entries here has no step of its own
                yield ScrubStep(0, 0)
                slice_.renew()
            part = IndexPart(group, name)
            start = unread(part.bounds, rest).start
            # A known duplicate before the start of a continued scrub stays the first one.
            is_first = self._first_duplicates.get(part, start) >= start
            async with aclosing(self._compare_from(part, start)) as steps:
                async for step in steps:
                    if is_first and (duplicate := first_duplicate(step)):
                        is_first = False
                        self._track_duplicate(part, duplicate)
                    yield step
                    slice_.renew()

    def _unique_indexes(self, group: int) -> list[str]:
        try:
            outline = load_copy(self._context.engine, group).outline
        except Damaged:
            return []  # the scrub of the replica's rows reports it
        return [each.stored_name for each in outline.definitions_in((READY,)) if each.unique]

    async def _compare_from(self, part: IndexPart, start: bytes) -> AsyncGenerator[ScrubStep]:
        end = part.bounds.end
        while page := self._page(start, end):
            stored_keys = dict(held_entries(page))
            doubtful = await self.lookup.doubtful(list(stored_keys), self._deadline())
            findings = await self._examine(part, {each: stored_keys[each] for each in doubtful}) if doubtful else []
            start = page[-1] + b"\x00"
            yield ScrubStep(len(page), sum(map(len, page)), findings, Bounds(start, end))

    def _page(self, start: bytes, end: bytes) -> list[bytes]:
        with closing(self._context.engine.snapshot()) as view:
            return view.scan_keys([(start, end)], limit=ENTRIES_MAX)[0]

    async def _examine(self, part: IndexPart, suspects: dict[HeldEntry, bytes]) -> list[ScrubFinding]:
        """Lock the claims and the records, which shows what is true, and correct the claims. Raises RingholdError."""
        entries = sorted({entry for entry, _ in suspects})
        probed = await self._claiming_writes.collect_claims(
            part.group, entries, self._deadline(), suspects=list(suspects)
        )
        name = public_name(part.name)
        findings = []
        for (entry, key), stored_key in suspects.items():
            claim = probed[entry]
            if key not in claim.holders:
                continue  # this replica was behind, or the record has changed since
            record = f"the record of {abbreviate(key)}"
            if others := [other for other in claim.holders if other != key]:
                description = f"{record} has the same value in unique index {name} as {abbreviate(others[0])}"
                findings.append(ScrubFinding(DamagedPart.DUPLICATE, description, stored_key))
            elif key not in claim.named:
                description = f"{record} has a value in unique index {name} without its claim"
                findings.append(ScrubFinding(DamagedPart.CLAIM, description, stored_key))
        return findings

    def _track_duplicate(self, part: IndexPart, duplicate: bytes) -> None:
        self._first_duplicates[part] = duplicate
        if not self._is_rechecking:
            self._is_rechecking = True
            self._context.supervisor.spawn("duplicate_recheck", self._recheck_all())

    async def _recheck_all(self) -> None:
        while self._first_duplicates:
            await self._context.clock.sleep(RECHECK_S)
            for part, duplicate in list(self._first_duplicates.items()):
                with suppress(RingholdError):  # the duplicate stays reported until the partitions answer again
                    following = await self._next_duplicate(part, duplicate)
                    if self._first_duplicates[part] != duplicate:
                        continue  # a scrub has found another one meanwhile
                    if following is None:
                        del self._first_duplicates[part]
                    else:
                        self._first_duplicates[part] = following
        self._is_rechecking = False

    async def _next_duplicate(self, part: IndexPart, start: bytes) -> bytes | None:
        """The first duplicate from a stored key on. Raises RingholdError."""
        if part.name not in self._unique_indexes(part.group):
            return None
        async with aclosing(self._compare_from(part, start)) as steps:
            async for step in steps:
                if duplicate := first_duplicate(step):
                    return duplicate
                await self._context.clock.sleep(PAGE_PAUSE_S)
        return None

    def _deadline(self) -> float:
        return self._context.clock.now() + STEP_S_MAX * self._context.settings.timeout_factor


def held_entries(stored_keys: Sequence[bytes]) -> Iterator[tuple[HeldEntry, bytes]]:
    """What each row of an index says, with its stored key."""
    for stored_key in stored_keys:
        components = stored_key[PREFIX_BYTES:].split(END, 2)
        if len(components) == 3:  # the scrub of the replica's rows reports a key that can't be read
            key = components[2]
            yield (stored_key[PREFIX_BYTES : len(stored_key) - len(key)], key), stored_key


def first_duplicate(step: ScrubStep) -> bytes | None:
    return min((each.stored_key for each in step.findings if each.part is DamagedPart.DUPLICATE), default=None)
