"""Reads all data of a node, slowly in the background or at once on request, and has damage repaired.

Damaged rows are rebuilt from another replica, and damaged Raft state is rewritten from memory, before a second replica
is damaged as well. One scrub runs at a time. A requested scrub interrupts the one in the background, which
continues at its position afterwards, as it does after a restart.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from contextlib import aclosing, closing, contextmanager
from dataclasses import replace
from functools import partial
from typing import Protocol

from ringhold.api.errors import Conflict, Reason, RingholdError, Unavailable
from ringhold.api.limits import KIB, MIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import ReplicaRecord
from ringhold.core.language.slicing import Sliced
from ringhold.ring.topology import SYSTEM_GROUP, partition_of_group

from ...context import NodeContext
from ...state.own_records.saved_usage import USAGE_COUNTER_PREFIX
from ...state.storage import keyspace
from ...state.storage.checksums import HEADER_BYTES, Damaged
from ...state.storage.engine import Engine, WriteBatch
from ...state.storage.keyspace import SWEEP_KEY, state_key
from ...state.storage.replica_records import GONE, HEALTHY
from ..replication.log_clocks import CLOCKS_KEY
from ..replication.replicas import ReplicaSet
from ..replication.replication import Replication
from ..replication.throttle import Throttle, maintenance_throttle
from ..replication.write_loop import WriteLoop
from .comparison import GroupComparison, ReplicaComparison
from .differences import difference_text
from .group_checks import check_group, portion_rows
from .node_checks import check_log_and_vote, check_node_records, is_damaged
from .progress import SCRUB_KEY, Damage, FailedComparisons, ScrubPass, ScrubRecord, Stage
from .steps import CheckContext, DamagedPart, ScrubFinding, ScrubStep
from .sweep import Sweep

FIRST_PASS_DELAY_S = 60.0
"""The time from the start of the process to the first scrub in the background."""

PASS_INTERVAL_S = 3_600.0
"""The pause between two scrubs in the background."""

DAY_S = 86_400.0
HASTE_BY_DAY = (1, 1, 1, 2, 4, 8)
"""The factor for the rate on each day of a pass in the background. The last one stays. At the default rate alone,
100 GB of small indexed records take longer than the week after which a scrub is overdue."""

SAVE_INTERVAL_S = 10.0
"""How much of a scrub in the background a crash undoes. Each save costs a sync."""

DUPLICATES_SAVED_MAX = 32
"""Keeps the stored record small. After a restart, the next scrub finds further ones again."""

RECORD_OVERHEAD_BYTES = KIB
"""Bytes that each record counts towards the read rate in addition to its size, because small records take time too."""

BYTES_PER_WORKED_S = 16 * MIB
"""In the background, a slice counts at least by its time. At the default rate a scrub so takes a sixteenth of the event
loop. Otherwise it could take all of it where each lookup waits for the disk."""

WORKED_S_MAX = 1.0
"""If a slice has taken longer, the machine was suspended."""

SNAPSHOT_POLL_S = 1.0
"""How often a scrub in the background checks whether snapshot transfers have ended."""

PROGRESS_INTERVAL_S = 0.5
"""The interval between two progress reports of a requested scrub."""

DAMAGE_REPORTED_MAX = 100
"""Damaged records of one scrub that are reported one by one. Further ones are only counted."""

REWRITTEN = "rewritten from memory"
DIFFERENCE_KEPT = "kept: check the records, then scrub the wrong node with --rebuild"

CLAIM_ACTIONS = {
    DamagedPart.CLAIM: "the claim is restored",
    DamagedPart.DUPLICATE: "kept: change or delete one of the two records",
}


class ClaimChecks(Protocol):
    """The checks that need other partitions."""

    @property
    def indexes_with_duplicates(self) -> list[str]:
        """The unique indexes in which `compare` has found duplicates that still exist."""

    @property
    def duplicates(self) -> list[bytes]:
        """The stored keys of the index entries for which these indexes are reported."""

    def recall(self, duplicates: Sequence[bytes]) -> None:
        """Report the `duplicates` of an earlier process, until they are corrected."""

    def compare(self, group: int, rest: keyspace.Bounds | None) -> AsyncGenerator[ScrubStep]:
        """Compare the unique entries of a replica with their claims, and correct these. Raises RingholdError."""


class LiveSweep:
    """Keeps a sweep in step with its replica's writes, even during pauses. If it `is_stored`, it survives a crash."""

    def __init__(self, *, engine: Engine, replica_set: ReplicaSet, write_loop: WriteLoop, is_stored: bool) -> None:
        self._engine = engine
        self._replica_set = replica_set
        self._write_loop = write_loop
        self._is_stored = is_stored
        self._sweep: Sweep | None = None
        self._withheld: Sweep | None = None
        self._state_key = b""
        self._replica_record: object = None
        """Identifies the rows that are swept, because a snapshot transfer replaces this record together with them."""

    def of(self, group: int) -> Sweep:
        """The unfinished sweep of a healthy replica, or else a new one."""
        sweep = self._valid_sweep()
        if sweep is None or sweep.group != group:
            sweep = Sweep(group)
            self._hold(sweep)
        return sweep

    def resume(self, group: int) -> None:
        """Continue the stored sweep if it fits the group's rows. Call it before the first write. Raises Damaged."""
        stored = self._engine.get(SWEEP_KEY)
        if stored is not None and self._replica_set.is_healthy(group):
            sweep = Sweep.decode(stored)
            if (sweep.group, sweep.state_checksum) == (group, self._state_checksum(group)):
                self._hold(sweep)

    def discard(self) -> None:
        if self._sweep is not None:
            self._write_loop.before_write.remove(self._follow)
            self._sweep = None

    def withhold(self) -> None:
        """Stop storing the current sweep, whose bounds are keys. A restart then begins its replica anew."""
        self._withheld = self._sweep

    def encode(self) -> bytes | None:
        """What to store under SWEEP_KEY now."""
        sweep = self._valid_sweep()
        if sweep is None or sweep is self._withheld:
            return None
        sweep.state_checksum = self._state_checksum(sweep.group)
        return sweep.encode()

    def _hold(self, sweep: Sweep) -> None:
        self.discard()
        self._sweep = sweep
        self._state_key = state_key(sweep.group)
        self._replica_record = self._replica_set.records[sweep.group]
        self._write_loop.before_write.append(self._follow)

    def _valid_sweep(self) -> Sweep | None:
        sweep = self._sweep
        if sweep is None or self._replica_set.records[sweep.group] is not self._replica_record:
            return None
        return sweep

    def _state_checksum(self, group: int) -> bytes:
        return (self._engine.get(state_key(group)) or b"")[:HEADER_BYTES]

    def _follow(self, batch: WriteBatch) -> None:
        state = batch.changes.get(self._state_key)  # no row changes without the state of its group
        if state is None or (sweep := self._valid_sweep()) is None:
            return
        sweep.follow(self._engine, batch.changes)
        if self._is_stored and sweep is not self._withheld:
            sweep.state_checksum = state[:HEADER_BYTES]
            batch.put(SWEEP_KEY, sweep.encode())


class Scrubber:
    """Runs the scrubs of a node. `run` is the loop for those in the background."""

    def __init__(
        self,
        *,
        context: NodeContext,
        replication: Replication,
        claims: ClaimChecks,
        comparison: ReplicaComparison,
        bytes_per_s: int,
        wall_clock_ms: Callable[[], int],
    ) -> None:
        self.bytes_read = 0
        """Bytes that were read since the process started."""
        self.damage_found = 0
        """Damaged records that were found since the process started."""
        self.claims = claims
        self.comparison = comparison
        self._node_id = replication.groups.node_id
        self._engine = context.engine
        self._replica_set = replication.replica_set
        self._latency = replication.command_latency
        self._requested_throttle = maintenance_throttle(context.clock, replication.pacer, replication.client_activity)
        live_sweep = partial(
            LiveSweep, engine=context.engine, replica_set=replication.replica_set, write_loop=replication.write_loop
        )
        self._background_sweep = live_sweep(is_stored=True)
        self._requested_sweep = live_sweep(is_stored=False)
        self._store = context.topology_store
        self._clock = context.clock
        self._log = context.log
        self._warn = context.warn
        self._bytes_per_s = bytes_per_s
        self._wall_clock_ms = wall_clock_ms
        stored = self._load()
        self._unscrubbed_since = context.clock.now() - stored.age_s(wall_clock_ms())
        self._has_completed = stored.has_completed
        self._background = stored.background
        self._duplicates_to_recall = stored.duplicates
        self._uncompared = stored.uncompared
        comparison.differences = list(stored.differences)
        self._saved_at = context.clock.now()
        self._requested: ScrubPass | None = None
        self._is_free = asyncio.Event()
        self._is_free.set()
        self._is_closed = False

    def _load(self) -> ScrubRecord:
        """Read the stored progress. No data depends on it, so a node also starts if it is damaged."""
        if (stored := self._engine.get(SCRUB_KEY)) is not None:
            try:
                return ScrubRecord.decode(stored)
            except Damaged as error:
                self.report_discarded("scrub", error)
        return ScrubRecord(saved_at_ms=self._wall_clock_ms())

    def report_discarded(self, name: str, error: Damaged) -> None:
        """Report a damaged record that a starting node does without, so that no scrub would find it."""
        self.damage_found += 1
        self._log_damage(Damage(None, f"the node's record {name}: {error}", "discarded"))

    def start(self) -> None:
        """Restore the stored progress before the replicas apply anything, even without `run`. Raises EngineFailed."""
        self.claims.recall(self._duplicates_to_recall)
        position = self._background.position
        if self._bytes_per_s and position.stage == Stage.ROWS:
            try:
                self._background_sweep.resume(position.group)
            except Damaged as error:
                self.report_discarded("scrub-sweep", error)
        self.save()  # a node that never gets to a scrub must age too

    def save(self) -> None:
        """Store the position and the age, which are durable with the next sync. Raises EngineFailed."""
        record = ScrubRecord(
            saved_at_ms=self._wall_clock_ms(),
            age_ms=round(1000 * self.unscrubbed_s),
            has_completed=self._has_completed,
            background=replace(self._background, unreported_damage=[]),  # the log has it
            duplicates=tuple(self.claims.duplicates[:DUPLICATES_SAVED_MAX]),
            differences=tuple(self.comparison.differences),
            uncompared=self.uncompared,
        )
        self._engine.write(WriteBatch({SCRUB_KEY: record.encode(), SWEEP_KEY: self._background_sweep.encode()}))
        self._saved_at = self._clock.now()

    def forget_keys(self) -> None:
        """Remove the position from the stored progress, for a purge: it may be the key of a deleted record."""
        self._background_sweep.withhold()
        self._background.position = self._background.position._replace(rest=None)
        self.save()

    async def _save_durably(self) -> None:
        self.save()
        await self._engine.sync()

    @property
    def last_pass_age_s(self) -> float | None:
        """Seconds since the last complete scrub. None if there was none."""
        return self.unscrubbed_s if self._has_completed else None

    @property
    def unscrubbed_s(self) -> float:
        """Seconds since the last complete scrub, or since the first start of the node."""
        return self._clock.now() - self._unscrubbed_since

    @property
    def uncompared(self) -> dict[int, FailedComparisons]:
        """The groups whose latest comparison failed, unless they have since left the node or lost their peers."""
        return {group: failures for group, failures in self._uncompared.items() if self.comparison.peers(group)}

    @property
    def comparison_failing_s(self) -> float:
        """The longest time for which the comparison of one replica has kept failing."""
        return max((failures.span_s for failures in self.uncompared.values()), default=0.0)

    @property
    def is_request_running(self) -> bool:
        return self._requested is not None

    def close(self) -> None:
        """Cancel the running scrub and start no more. Called when the node stops."""
        self._is_closed = True

    async def run(self) -> None:
        """Scrub in the background until cancelled. Raises EngineFailed, which must stop the node."""
        await self._clock.sleep(FIRST_PASS_DELAY_S)
        while self._bytes_per_s and not self._is_closed:
            await self._is_free.wait()
            scrub_pass = self._background
            async with aclosing(self._steps(scrub_pass, self._bytes_per_s)) as steps:
                async for _ in steps:
                    if self._clock.now() - self._saved_at >= SAVE_INTERVAL_S:
                        await self._save_durably()
                    await self._wait_for_paced_jobs()
                    if self._requested is not None or self._is_closed:
                        break
            if scrub_pass.is_done:
                await self._clock.sleep(PASS_INTERVAL_S)

    async def _wait_for_paced_jobs(self) -> None:
        """Pause the background scrub during snapshot transfers, backups and builds, which already delay commands."""
        while not (self._latency.is_baseline(self._clock.now()) or self._requested or self._is_closed):
            await self._clock.sleep(SNAPSHOT_POLL_S)

    async def scrub(self, bytes_per_s: int, *, rebuilds: bool = False) -> AsyncGenerator[ScrubPass]:
        """Read all data once. Yields the progress periodically and at the end.

        The caller takes the damage out of `unreported_damage`. Raises Conflict if another requested scrub is running,
        and Unavailable if the node stops.
        """
        if self._requested is not None:
            raise Conflict(Reason.SCRUB_RUNNING, "a scrub of this node is already running")
        scrub_pass = self._requested = ScrubPass(groups_total=len(self._replica_set.records), rebuilds=rebuilds)
        self._is_free.clear()
        try:
            reported_at = self._clock.now()
            async with aclosing(self._steps(scrub_pass, bytes_per_s)) as steps:
                async for _ in steps:
                    if self._is_closed:
                        raise Unavailable(Reason.DRAINING, "this node is stopping")
                    if self._clock.now() - reported_at >= PROGRESS_INTERVAL_S:
                        reported_at = self._clock.now()
                        yield scrub_pass
            yield scrub_pass
        finally:
            self._requested_sweep.discard()
            self._requested = None
            self._is_free.set()

    async def _steps(self, scrub_pass: ScrubPass, bytes_per_s: int) -> AsyncGenerator[None]:
        """One scrub, from its position on. Each step is a slice. The node's own few records are always read."""
        read_rate = Throttle(clock=self._clock, bytes_per_s_max=bytes_per_s, burst_s=0.0)
        started_at = self._clock.now() - scrub_pass.seconds
        groups = sorted(group for group in self._replica_set.records if group >= scrub_pass.position.group)
        for group in (None, *groups):
            async with aclosing(self._checks_of(scrub_pass, group, portion_rows(bytes_per_s))) as steps:
                resumed_at = self._clock.now()
                async for step in steps:
                    # A slice of claims waits for other nodes, which takes no time of the loop.
                    is_timed = scrub_pass.position.stage != Stage.CLAIMS and not step.has_waited
                    worked_s = self._clock.now() - resumed_at if is_timed else 0.0
                    if group is not None and step.rest is not None:
                        scrub_pass.position = scrub_pass.position._replace(rest=step.rest)
                    scrub_pass.records += step.records
                    scrub_pass.bytes += step.bytes
                    scrub_pass.seconds = self._clock.now() - started_at
                    self.bytes_read += step.bytes
                    yield
                    await self._pause(scrub_pass, read_rate, step, worked_s)
                    resumed_at = self._clock.now()
            scrub_pass.groups_done += group is not None
        scrub_pass.seconds = self._clock.now() - started_at
        await self._end(scrub_pass)
        yield

    async def _pause(self, scrub_pass: ScrubPass, read_rate: Throttle, step: ScrubStep, worked_s: float) -> None:
        size = step.bytes + step.records * RECORD_OVERHEAD_BYTES
        if scrub_pass is self._background:
            days = max(0, int(scrub_pass.seconds / DAY_S))
            size = max(size, int(min(worked_s, WORKED_S_MAX) * BYTES_PER_WORKED_S))
            size //= HASTE_BY_DAY[min(days, len(HASTE_BY_DAY) - 1)]
        elif worked_s:
            await self._requested_throttle.spend(0, worked_s)
        await read_rate.spend(size, 0.0)

    async def _checks_of(self, scrub_pass: ScrubPass, group: int | None, rows_max: int) -> AsyncGenerator[ScrubStep]:
        """The slices of one group: first its own rows, and then its unique entries against their claims."""
        checking = CheckContext(self._engine.snapshot, self._clock.now)
        for check, record in self._local_checks(checking, scrub_pass, group, rows_max):
            with closing(check), self._comparing(scrub_pass, group if record is not None else None) as compared:
                checking.observe_records = None if compared is None else compared.add
                while self._has_rows_of(group, record) and (step := checking.next_step(check)) is not None:
                    for finding in step.findings:
                        if self._has_rows_of(group, record):
                            self._handle_finding(scrub_pass, group, finding)
                    yield step
                    if compared is not None and compared.is_due:
                        await self._compare_range(scrub_pass, compared)
                        yield ScrubStep(0, 0, has_waited=True)
        if group is None or group == SYSTEM_GROUP or self._replica_set.records[group].status != HEALTHY:
            return
        scrub_pass.enter(group, Stage.CLAIMS)
        try:
            async with aclosing(self.claims.compare(group, scrub_pass.position.rest)) as steps:
                async for step in steps:
                    for finding in step.findings:
                        # `damage_found` of the node does not count these, because they say nothing about its disk.
                        self._report(scrub_pass, Damage(group, finding.description, CLAIM_ACTIONS[finding.part]))
                    yield step
        except RingholdError:
            scrub_pass.groups_uncompared += 1

    @contextmanager
    def _comparing(self, scrub_pass: ScrubPass, group: int | None) -> Iterator[GroupComparison | None]:
        """The comparison that accompanies the check of a healthy replica's rows, if it has peers."""
        if group is None or not self.comparison.peers(group):
            yield None
            return
        with self.comparison.digests.following(group) as digest:
            is_requested = scrub_pass is self._requested
            compared = GroupComparison(
                comparison=self.comparison, digest=digest, is_requested=is_requested, asks_all=scrub_pass.rebuilds
            )
            yield compared
        scrub_pass.replicas_uncompared += compared.has_gaps

    async def _compare_range(self, scrub_pass: ScrubPass, compared: GroupComparison) -> None:
        """Compare a range with the peers. The node's `damage_found` omits differences, which are no disk damage."""
        difference = await compared.compare()
        self._track_failures(compared)
        if difference is None:
            return
        report = difference.report(self._store)
        self._warn("replicas_differ", partition=report.partition, keys=report.keys, nodes=",".join(report.nodes))
        self.comparison.track(difference)
        self.save()
        action = await self.comparison.rebuild(difference) if scrub_pass.rebuilds else DIFFERENCE_KEPT
        is_elsewhere = self._node_id not in difference.nodes
        self._report(scrub_pass, Damage(difference.group, difference_text(report), action, is_elsewhere))

    def _track_failures(self, compared: GroupComparison) -> None:
        group = compared.group
        if compared.is_complete:
            self._uncompared.pop(group, None)
        elif compared.failure is not None:
            now_ms = self._wall_clock_ms()
            earlier = self._uncompared.get(group)
            self._uncompared[group] = FailedComparisons(earlier.first_at_ms if earlier else now_ms, now_ms)
            self._log("replica_not_compared", partition=partition_of_group(group), reason=compared.failure)

    async def _end(self, scrub_pass: ScrubPass) -> None:
        scrub_pass.is_done = True
        self._has_completed = True
        self._unscrubbed_since = self._clock.now()
        if scrub_pass is self._background:
            self._background = ScrubPass()
        await self._save_durably()  # and with it the repairs
        self._log(
            "scrub_completed",
            records=scrub_pass.records,
            bytes=scrub_pass.bytes,
            duration_s=round(scrub_pass.seconds, 1),
            damage_found=scrub_pass.damage_found,
            groups_uncounted=scrub_pass.groups_uncounted,
            groups_uncompared=scrub_pass.groups_uncompared,
            replicas_uncompared=scrub_pass.replicas_uncompared,
        )

    def _local_checks(
        self, checking: CheckContext, scrub_pass: ScrubPass, group: int | None, rows_max: int
    ) -> Iterator[tuple[Sliced[None], ReplicaRecord | None]]:
        """The checks of one group, or of the node's own records. The check of rows comes with its replica's record."""
        if group is None:
            yield check_node_records(checking), None
            return
        record = self._replica_set.records[group]
        sweep = self._background_sweep if scrub_pass is self._background else self._requested_sweep
        if record.status == HEALTHY and scrub_pass.enter(group, Stage.ROWS):
            yield check_group(checking, sweep.of(group), rows_max), record
            sweep.discard()
            scrub_pass.enter(group, Stage.LOG)
            if scrub_pass is self._background:
                self.save()  # the next write outdates the stored sweep, and a crash would then repeat the whole group
        if record.status != GONE and scrub_pass.enter(group, Stage.LOG):
            yield check_log_and_vote(checking, group, scrub_pass.position.rest), None

    def _has_rows_of(self, group: int | None, record: ReplicaRecord | None) -> bool:
        """Whether the rows that a check has begun with are still there, and were not given up or replaced."""
        return record is None or self._replica_set.records[group or 0] is record

    def _handle_finding(self, scrub_pass: ScrubPass, group: int | None, finding: ScrubFinding) -> None:
        action = self._repair(group, finding)
        if action is None:
            return
        self.damage_found += 1
        self._report(scrub_pass, Damage(group, finding.description, action))

    def _report(self, scrub_pass: ScrubPass, damage: Damage) -> None:
        scrub_pass.damage_found += 1
        if scrub_pass.damage_found <= DAMAGE_REPORTED_MAX:
            scrub_pass.unreported_damage.append(damage)
            self._log_damage(damage)

    def _log_damage(self, damage: Damage) -> None:
        self._log("damage_found", where=place_of(damage.group), description=damage.description, action=damage.action)

    def _repair(self, group: int | None, finding: ScrubFinding) -> str | None:
        """Repair the damage and return what was done. None if the value is no longer damaged or no longer needed."""
        if finding.part is DamagedPart.ROWS:
            assert group is not None
            is_rebuilding = self._replica_set.rebuild_from_peers(
                group, f"a scrub has found damage: {finding.description}"
            )
            return "rebuilding from another replica" if is_rebuilding else "kept: there is no other copy"
        if not is_damaged(self._engine, finding.stored_key):
            return None
        if finding.stored_key in (SCRUB_KEY, SWEEP_KEY):
            self.save()
            return REWRITTEN
        if finding.stored_key.startswith(
            (USAGE_COUNTER_PREFIX, CLOCKS_KEY)
        ):  # stored again soon, and a start can do without
            self._engine.write(WriteBatch({finding.stored_key: None}))
            return "discarded"
        if finding.part is DamagedPart.NODE:
            return REWRITTEN if self._store.repair(finding.stored_key) else "not repaired"
        assert group is not None
        repair = self._replica_set.repair
        if finding.part is DamagedPart.VOTE:
            return REWRITTEN if repair.rewrite_vote(group) else None
        if finding.part is DamagedPart.REPLICA:
            return REWRITTEN if repair.rewrite_record(group) else None
        if finding.stored_key == keyspace.log_summary_key(group):
            return REWRITTEN if repair.rewrite_summary(group) else None
        is_written = repair.rewrite_entry(group, keyspace.split_log_key(finding.stored_key)[1])
        return None if is_written is None else REWRITTEN if is_written else "deleted: the entry is applied"


def place_of(group: int | None) -> str:
    """Where damage was found, for a log event."""
    if group is None:
        return "the node itself"
    return "the system group" if group == SYSTEM_GROUP else f"partition {partition_of_group(group)}"
