"""What the leader of a partition does for a purge: it removes the rows that hold dead values, or waits until they go.

Each task begins or ends with a *mark*, a log entry that shows that the leader has applied everything before it. A
leader that loses its term gives the task up, and the next one begins it anew.
"""

from math import ceil

from ringhold.api.errors import RingholdError
from ringhold.api.limits import KIB
from ringhold.core.language.slicing import per_slice
from ringhold.ring.topology import partition_of_group

from ...base.runtime.slices import ITEM_WORK
from ...cluster.replication.pending import AnchorOutOfRange
from ...cluster.replication.replication import Replication
from ...context import NodeContext
from ...state.statemachine.dedupe import (
    DEDUPE_WINDOW_MS,
    EVICTIONS_PER_SWEEP,
    MINUTE_MS,
    anchor_minute_of,
    holds_values,
)
from ...state.statemachine.journals import start_of
from ...state.statemachine.operations import encode_purge
from ...state.statemachine.records import RecordStateMachine
from ...state.storage.keyspace import Kind, kind_range
from ..indexes.claim_collector import PAGE_S_MAX, ClaimCollector
from .jobs import Job

WATCHERS_GRACE_S = 3.0
"""The time in which a connected watcher reads the changes that are about to be dropped, and gets a later token."""

CLAIMS_GRACE_S = 2 * PAGE_S_MAX
"""A collector or a scrub that has just read a dead entry may log it within this time, before its deadlines end."""

PAGE_BYTES_MAX = 256 * KIB
"""Ends a page of outcomes early if they are large."""

CLOCK_INTERVAL_S = 10.0
"""While outcomes age, the log time is logged this often: a new leader would continue from the last entry's."""


class PartitionTasks:
    """The tasks of one job. They raise NotLeader, LeadershipLost, Abandoned and Damaged."""

    def __init__(
        self, *, context: NodeContext, replication: Replication, claims: ClaimCollector, group: int, job: Job
    ) -> None:
        self._context = context
        self._engine = context.engine
        self._replication = replication
        self._groups = replication.groups
        self._claims = claims
        self._group = group
        self._job = job
        self._term = self._groups.leader_hint(group)[1]
        self._place = f"partition {partition_of_group(group)}"

    @property
    def _machine(self) -> RecordStateMachine:
        if not self._groups.is_leader(self._group) or self._groups.term(self._group) != self._term:
            raise self._replication.replica_set.not_leader(self._group)
        machine = self._groups.state_machine(self._group)
        assert isinstance(machine, RecordStateMachine)
        return machine

    async def settle(self) -> int:
        """Wait until no record, index entry or transaction has a dead value. Returns a mark."""
        await self._mark()
        began_ms = self._machine.state.log_time_ms
        await self._wait_for_parts()
        await self._job.wait_while(
            lambda: self._machine.expiry_index.due_keys(self._engine, began_ms, 1),
            f"the removal of expired records in {self._place}",
        )
        # A build has the key of its next record, and may be about to log entries that it read long ago.
        await self._job.wait_while(self._is_indexing, f"the build or the drop of an index in {self._place}")
        return self._machine.state.applied_index

    def _is_indexing(self) -> bool:
        """A survey stands still once the last index is dropped. Then `forget` removes its position."""
        state = self._machine.state
        return state.has_unfinished_index or bool(state.survey_position and state.catalog_stamp)

    async def collect_claims(self) -> int:
        """Remove every void claim. All partitions must have settled, because claims name their records."""
        await self._mark()
        start: bytes | None = kind_range(Kind.CLAIM, self._group).start
        while start is not None and self._machine.state.claims:
            try:
                async with self._job.step():
                    start = await self._claims.collect_page(self._group, start)
            except RingholdError as error:
                await self._job.wait(f"the unique values of {self._place} ({error.message})")
        return await self._mark()

    async def forget(self) -> int:
        """Remove the copies of old records. Returns a mark after which the log has no dead value."""
        await self._mark()
        state = self._machine.state
        revision, log_time_ms, snapshots = state.revision, state.log_time_ms, {each.marker for each in state.instants}
        intervals = {each.marker: start_of(each.current + bool(each.current_bytes)) for each in state.journals}
        if grace_s := CLAIMS_GRACE_S if state.catalogs_adopted else WATCHERS_GRACE_S if state.history_changes else 0:
            await self._job.wait("watchers and background work", grace_s * self._context.settings.timeout_factor)
        await self._wait_for_parts()
        await self._job.wait_while(
            lambda: any(each.marker in snapshots for each in self._machine.state.instants),
            f"the end of a backup or an export that reads {self._place}",
        )
        await self._job.wait_while(
            lambda: any(each.swept_until < intervals.get(each.marker, b"") for each in self._machine.state.journals),
            f"continuous backup to store the changes of {self._place}",
        )
        await self._wait_for_outcomes(log_time_ms)
        while self._machine.history.holds_changes_until(revision):
            async with self._job.step():
                await self._mark(forget_until=revision)
        return await self._mark(forget_until=revision)

    async def _wait_for_parts(self) -> None:
        parts = set(self._machine.parts.prepared)
        await self._job.wait_while(
            lambda: not parts.isdisjoint(self._machine.parts.prepared), f"transactions in {self._place}"
        )

    async def _wait_for_outcomes(self, until_ms: int) -> None:
        """Wait until the outcomes up to a log time have expired, if they hold values. A retry may need them (P3)."""
        for start, end in self._machine.dedupe.stored_ranges(self._engine):
            rest = start
            while rest < end:
                async with self._job.step():
                    rows = self._engine.scan(rest, end, limit=per_slice(ITEM_WORK), bytes_max=PAGE_BYTES_MAX)
                    held = [key for key, stored in rows if holds_values(stored, until_ms)]
                    rest = self._machine.dedupe.skip_evicted(rows[-1][0] + b"\x00") if rows else end
                if held:
                    await self._wait_for_eviction(held[-1])  # the earlier ones go first
                    rest = self._machine.dedupe.skip_evicted(rest)

    async def _wait_for_eviction(self, key: bytes) -> None:
        expiry_ms = (anchor_minute_of(key) + 1) * MINUTE_MS + DEDUPE_WINDOW_MS
        while (left_ms := expiry_ms - self._machine.state.log_time_ms) > 0:
            what = f"the results that {self._place} keeps for retries ({ceil(left_ms / 1000)} s)"
            await self._job.wait(what, min(CLOCK_INTERVAL_S, left_ms / 1000))
            await self._mark()
        while self._machine.state.dedupe_records and self._engine.get_many([key])[0] is not None:
            async with self._job.step():
                await self._mark()

    async def _mark(self, *, forget_until: int = 0) -> int:
        """Log the command of a purge, and return an index that is at least that of its entry."""
        while True:
            log_time_ms = max(self._machine.state.log_time_ms, self._groups.log_time_ms(self._group))
            try:
                command, proposals = encode_purge(forget_until), self._replication.proposals
                await proposals.propose(self._group, command, log_time_ms, EVICTIONS_PER_SWEEP)
            except (RingholdError, AnchorOutOfRange) as error:
                await self._job.wait(f"{self._place} to take a command ({error})")
            else:
                return self._machine.state.applied_index
