"""The second pass of the build of a unique index, which claims the entries that the first has added (P16).

A partition is ready only when each of its entries is *settled*: at some moment after the entry was read, its claim
named only its key. A claim never forgets a record that has the entry, so of two such records only one can be settled.

A *round* reads a page of entries in each partition that this node leads, and sorts them by the partitions of their
claims. There, one command takes all that are free (free_claims.py). The others are *doubtful*, and a transaction finds
out who has their values. Then a step moves each partition's position past its page.

docs/internals/indexes.md has the whole argument.
"""

import asyncio
from collections.abc import Awaitable, Callable, Container, Iterator, Sequence
from functools import partial
from itertools import islice
from typing import NamedTuple, TypeAlias

from ringhold.api.limits import KIB, MIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import ClaimStep, IndexCommand, LocalIndex

from ...base.runtime.event_loop import next_slice
from ...cluster.replication.replicas import ReplicaSet
from ...context import NodeContext
from ...requests.router.failures import PEER_ERRORS
from ...requests.router.router import Router
from ...requests.transactions.claiming_writes import ClaimingWrites
from ...requests.transactions.claims import group_of_claim
from ...requests.transactions.plans import ProbedClaim
from ...state.statemachine.catalog import BUILDING, FREE_CLAIMS_MAX, encode_index_command, load_copy
from ...state.statemachine.records import RecordStateMachine
from ...state.statemachine.stored_names import stored_name
from ...state.statemachine.unique_entries import NULL_COUNTS, has_null
from ...state.storage.checksums import Damaged
from ...state.storage.keyspace import PREFIX_BYTES, Bounds, index_range
from .build_pace import CLAIMING_ROUND_TRIPS, BuildPace
from .claim_audit import HeldEntry, held_entries
from .free_claims import FreeClaimRequests

ROUND_ENTRIES_MAX = 16_384
ROUND_BYTES_MAX = 2 * MIB
"""A round reads no further page beyond these. Raising them fills the commands better, and takes more memory."""

PAGE_ENTRIES_MAX = 1_536
PAGE_BYTES_MAX = 256 * KIB
COMMANDS_PER_PAGE = 4
"""A page is read without a pause. While clients call, it has only the entries of this many commands."""

SCAN_ENTRIES_MAX = 128
"""A page takes several scans, because the engine can't limit the size of their keys."""

COMMAND_BYTES_MAX = 64 * KIB

DUPLICATE_PROBLEM = "another record has the same value"

Step: TypeAlias = Callable[[], Awaitable[None]]


class Page(NamedTuple):
    """The next entries of a partition, and the step that passes all of them."""

    group: int
    step: ClaimStep
    held: Sequence[HeldEntry]


class RoundOutdated(Exception):
    """No step of a round would apply, because its indexes were dropped or its partitions have other leaders."""


class BulkClaims:
    """Takes the rounds of the second pass."""

    def __init__(
        self,
        *,
        context: NodeContext,
        router: Router,
        replica_set: ReplicaSet,
        claiming_writes: ClaimingWrites,
        pace: BuildPace,
    ) -> None:
        self.requests = FreeClaimRequests(router=router, replica_set=replica_set)
        self._context = context
        self._router = router
        self._replica_set = replica_set
        self._claiming_writes = claiming_writes
        self._pace = pace
        self._held_up: set[int] = set()
        """The groups whose last step has failed, for example at a lock. They wait until the others are done."""
        self._page_limits: dict[int, int] = {}
        """Smaller pages for the groups whose last one had more doubtful entries than one transaction takes."""

    def claiming_index(self, group: int) -> LocalIndex | None:
        """The index whose second pass this node must take in a group. Raises Damaged."""
        if not self._router.groups.is_leader(group):
            return None
        index = load_copy(self._context.engine, group).unfinished
        return index if index is not None and index.is_claiming else None

    async def take_round(self, groups: Sequence[int]) -> bool:
        """Settle the next entries of some of these groups. Returns whether any of them has advanced."""
        self._held_up.intersection_update(groups)
        self._page_limits = {group: limit for group, limit in self._page_limits.items() if group in groups}
        pages = await self._read_pages([group for group in groups if group not in self._held_up])
        if not pages:
            self._held_up.clear()
            return False
        try:
            doubtful = await self._take_free_claims(pages)
        except PEER_ERRORS:  # a full disk, overload or no leader, which every page would meet
            return False
        except RoundOutdated, Damaged:  # the builder looks at each group's catalog next
            return False
        await self._run_paced(partial(self._pass_page, page, doubtful) for page in pages)
        return any(page.group not in self._held_up for page in pages)

    async def _run_paced(self, steps: Iterator[Step]) -> None:
        """Run steps a few at a time. Raises the error of one after those beside it have ended."""
        while some := list(islice(steps, self._pace.steps_at_once)):
            began = self._context.clock.now()
            for error in await asyncio.gather(*(step() for step in some), return_exceptions=True):
                if error is not None:
                    raise error
            await self._pace.rest(steps=len(some), began=began)

    # Reading the entries

    async def _read_pages(self, groups: Sequence[int]) -> list[Page]:
        pages: list[Page] = []
        entries = size = 0
        for group in groups:
            if entries >= ROUND_ENTRIES_MAX or size >= ROUND_BYTES_MAX:
                break
            try:
                page = self._read_page(group)
            except Damaged as error:
                self._replica_set.rebuild_from_peers(group, f"a row is damaged: {error}")  # or the scrub reports it
                continue
            if page is not None:
                pages.append(page)
                entries += len(page.held)
                size += sum([len(entry) + len(key) for entry, key in page.held])
            await next_slice()
        return pages

    def _read_page(self, group: int) -> Page | None:
        """None if the group has no second pass, or can't be read just now. Raises Damaged."""
        if (index := self.claiming_index(group)) is None:
            return None
        machine = self._router.groups.state_machine(group)
        assert isinstance(machine, RecordStateMachine)
        if is_paused(machine):
            return None
        start, end = index_range(group, stored_name(index.entry), Bounds(b"", b""))
        limit = min(PAGE_ENTRIES_MAX, COMMANDS_PER_PAGE * self._pace.records_max)
        limit = min(limit, self._page_limits.get(group, limit))
        held, following = self._read_entries(max(start, start[:PREFIX_BYTES] + index.position), end, limit)
        step = ClaimStep(attempt=index.entry.attempt, id=index.entry.id, start=index.position, next=following)
        return Page(group, step, held)

    def _read_entries(self, start: bytes, end: bytes, limit: int) -> tuple[list[HeldEntry], bytes]:
        """The first entries of a range, and the position of the next one, if there is any. Raises Damaged."""
        held: list[HeldEntry] = []
        size = 0
        while rows := self._context.engine.scan(start, end, limit=min(SCAN_ENTRIES_MAX, limit + 1 - len(held))):
            found = [each for each, _ in held_entries([stored_key for stored_key, _ in rows])]
            if len(found) < len(rows) or not all(key for _, key in found):
                raise Damaged("an index entry can't be read")
            for entry, key in found:
                if len(held) == limit or size >= PAGE_BYTES_MAX:
                    return held, entry + key
                held.append((entry, key))
                size += len(entry) + len(key)
            start = rows[-1][0] + b"\x00"
        return held, b""

    # The claims that nobody has

    async def _take_free_claims(self, pages: Sequence[Page]) -> set[HeldEntry]:
        """Returns the doubtful entries. Raises PEER_ERRORS, RoundOutdated and Damaged."""
        partitions = self._context.topology_store.topology.partitions
        by_group: dict[int, list[HeldEntry]] = {}
        for page in pages:
            for each in page.held:
                by_group.setdefault(group_of_claim(each[0], partitions), []).append(each)
            await next_slice()
        doubtful: set[HeldEntry] = set()

        async def ask(group: int, held: Sequence[HeldEntry]) -> None:
            # The rest would delay a drop, and might store values again that a purge has removed meanwhile.
            if not any(map(self._is_still_built, pages)):
                raise RoundOutdated
            deadline = self._context.clock.now() + self._pace.claiming_s_max
            doubtful.update(await self.requests.take(group, held, deadline))
            self._pace.schedule.observe_round_trips(2)

        def commands() -> Iterator[Step]:
            """Each is cut only when it is due, so that they shrink as soon as a client comes."""
            for group, held in by_group.items():
                while held:
                    count = count_within(held[: min(self._pace.records_max, FREE_CLAIMS_MAX)], COMMAND_BYTES_MAX)
                    yield partial(ask, group, held[:count])
                    del held[:count]

        await self._run_paced(commands())
        return doubtful

    def _is_still_built(self, page: Page) -> bool:
        """Whether this node still builds the index of a page in its partition. Raises Damaged."""
        if not self._router.groups.is_leader(page.group):
            return False
        machine = self._router.groups.state_machine(page.group)
        assert isinstance(machine, RecordStateMachine)
        return page.step.id in machine.indexes.outline(self._context.engine).ids_in((BUILDING,))

    # The doubtful entries, and the step

    async def _pass_page(self, page: Page, doubtful: Container[HeldEntry]) -> None:
        """Examine the first doubtful entries of a page, and move the position up to the next one."""
        group, step, held = page
        suspects = [each for each in held if each in doubtful]
        step.examined = len(held)
        self._page_limits.pop(group, None)
        if len(suspects) > (count := self._pace.transaction_records_max):
            step.next, step.examined = b"".join(suspects[count]), held.index(suspects[count])
            self._page_limits[group] = 2 * step.examined
        try:
            if suspects:
                step.duplicates.extend(await self._find_duplicates(group, suspects[:count]))
            if not self._router.groups.is_leader(group):
                return
            command, now_ms = (
                encode_index_command(IndexCommand(claim_step=step)),
                self._router.groups.log_time_ms(group),
            )
            applied = await self._router.proposals.propose(group, command, now_ms)
        except PEER_ERRORS:  # the stored position stays
            self._held_up.add(group)
        else:
            round_trips = 1 + (CLAIMING_ROUND_TRIPS if suspects else 0)
            self._pace.schedule.observe_commit(applied.stages.sync_s, round_trips=round_trips)

    async def _find_duplicates(self, group: int, suspects: Sequence[HeldEntry]) -> list[LocalIndex.Failure]:
        """Settle entries under locks, or find the other records that have them. Raises PEER_ERRORS."""
        entries = sorted({entry for entry, _ in suspects})
        deadline = self._context.clock.now() + self._pace.claiming_s_max
        with self._pace.transaction():
            # A duplicate is not added to the claim, or the next build would list the first record too.
            probed = await self._claiming_writes.collect_claims(group, entries, deadline, suspects=suspects, keys_max=1)
        rivals = {key: rival for entry, key in suspects if (rival := rival_of(key, probed[entry]))}
        notes = {key: f". {NULL_COUNTS}" for entry, key in suspects if has_null(entry) and rival_of(key, probed[entry])}
        return [
            LocalIndex.Failure(key=key, reason=DUPLICATE_PROBLEM + notes.get(key, ""), other_key=rival)
            for key, rival in rivals.items()
        ]


def is_paused(machine: RecordStateMachine) -> bool:
    """Whether a command is half applied. It may have taken an entry from a record, and give it back without a claim."""
    return machine.state.HasField("unfinished")


def rival_of(key: bytes, claim: ProbedClaim) -> bytes:
    """Another record with the value of this one. Empty if the entry is settled, or the record has lost it."""
    others = (other for other in claim.claimed if other != key)
    return next(others, b"") if key in claim.holders else b""


def count_within(held: Sequence[HeldEntry], bytes_max: int) -> int:
    """How many of the first entries it takes to reach a size."""
    size = 0
    for count, (entry, key) in enumerate(held, 1):
        size += len(entry) + len(key)
        if size >= bytes_max:
            return count
    return len(held)
