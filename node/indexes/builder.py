"""Builds and drops the indexes of the partitions that this node leads, in paced steps (P8, P15).

A step is made from the leader's rows, which may be outdated: the replicas check its position and each record's version.
A partition that has nothing to build takes the steps of its survey (survey.py).

Followers apply each step as soon as it is committed, because applying many at once would delay client commands.

A *step* is one log command that gives the next records of a partition their entries in one index, or removes them. The
partition stores the position. A *round* is one step in each of a few partitions, followed by a pause.
"""

import asyncio
import random
from collections.abc import Iterable, Sequence
from itertools import islice
from math import ceil

from ...api._internal.batch_sizes import RECOVERY_GROWTH, SHRINKING
from ...api._internal.slicing import Sliced
from ...api._internal.wire.commands import MUTATIONS_PER_COMMAND_MAX
from ...api.errors import Overloaded, Reason, RingholdError
from ...api.limits import KIB
from ...api.proto.ringhold.storage.v1.records_pb2 import IndexCommand, IndexStep, LocalIndex, StepRecord
from ...ring.topology import partition_of_group
from ..context import NodeContext
from ..replication.pacer import Job
from ..replication.pending import keys_locked
from ..replication.proposals import BUILD_ID_PREFIX
from ..replication.replication import Replication
from ..router.failures import PEER_ERRORS
from ..router.outcomes import applied_outcome, check_answered
from ..router.router import Router
from ..runtime.slices import with_pauses
from ..statemachine.array_fields import DONE, NOT_BEGUN
from ..statemachine.catalog import BUILDING, encode_index_command, load_copy
from ..statemachine.cost import SLICE_WORK_MAX
from ..statemachine.encoding import CONDITION_NOT_MET, DUPLICATE, split_expiry
from ..statemachine.expiry import expiry_time_ms
from ..statemachine.operations import CHECK, Command, encode_index_record, encode_operation
from ..statemachine.records import RecordStateMachine
from ..storage import keyspace
from ..storage.checksums import Damaged, verify_checksum
from ..storage.engine import Reader
from ..storage.keyspace import row_key
from ..transactions.submitter import Submitter
from .build_quotas import BuildQuotas, BuildRoom
from .build_schedule import BuildSchedule
from .step_draft import StepDraft
from .survey import next_survey_step

STEP_RECORDS_MAX = 256
STEP_BYTES_MAX = 256 * KIB
"""What a step reads. Raising them saves commits, and delays the commands of clients for longer."""
SMALL_STEP_RECORDS_MAX = 64
"""The limit while clients write, whose commands wait behind a step on every replica. Also for claims, which must
fit into one command."""

PAUSE_S_MIN, PAUSE_S_MAX = 0.001, 0.25

CLAIMING_ROUND_TRIPS = 5
"""Preparing and finishing the claims take two each, through other leaders, and the decision takes one."""

CLAIMING_S_MAX = 3.0
"""How long a step of a unique index may wait for locks and other partitions, before the other builds get their turn."""
DUPLICATE_PROBLEM = "another record has the same value"


class IndexBuilder:
    """Runs this node's builds, in a task that exists only while there is work. `records` counts the examined ones."""

    def __init__(
        self, *, context: NodeContext, replication: Replication, submitter: Submitter, quotas: BuildQuotas
    ) -> None:
        self.records = 0
        self._context = context
        self._replication = replication
        self._groups = replication.groups
        self._router = submitter.router
        self._submitter = submitter
        self._quotas = quotas
        self._schedule = BuildSchedule()
        self._claimed_records_max = SMALL_STEP_RECORDS_MAX
        self._is_running = False
        self._unfinished: dict[int, None] = {}
        """The groups that may have work, in the order in which it is done."""

    @property
    def unfinished_partitions(self) -> int:
        return len(self._unfinished)

    def wake(self, group: int) -> None:
        """Look for work in a group whose leader or catalog has changed."""
        if self._has_work(group) or self._needs_survey(group):
            if not self._is_running:
                self._is_running = True
                self._context.supervisor.spawn("index_builder", self._run())
            self._unfinished[group] = None

    def _has_work(self, group: int) -> bool:
        return self._groups.is_leader(group) and self._groups.state_machine(group).state.has_unfinished_index

    def _needs_survey(self, group: int) -> bool:
        if not self._groups.is_leader(group):
            return False
        state = self._groups.state_machine(group).state
        return bool(state.catalog_stamp) and (state.survey != DONE or state.nesting_survey != DONE)

    async def _run(self) -> None:
        """Take rounds until all is done. They stay in the same partitions, so each step announces the last commit."""
        self._schedule = BuildSchedule()
        while self._unfinished:
            await self._context.clock.sleep(await self._take_round())
        self._is_running = False

    async def _take_round(self) -> float:
        """Take a step in each of the first partitions. Returns the pause before the next round."""
        clock, pacer = self._context.clock, self._replication.pacer
        # A step must be applied before the next one can know what is left of a quota.
        groups = list(islice(self._unfinished, 1 if self._quotas.are_set else self._schedule.partitions))
        began = clock.now()
        steps = sum(await asyncio.gather(*map(self._advance, groups)))
        if not steps:
            is_blocked = any(group in self._unfinished for group in groups)
            return PAUSE_S_MAX if is_blocked else 0.0
        now = clock.now()
        factor = pacer.observe_work(Job.INDEX_BUILD, now)
        if pacer.is_idle(now):
            factor = 1.0
        pause_s = self._schedule.end_round(steps=steps, took_s=now - began, factor=factor)
        # Slow steps always reach the limit, so a fixed one would disable the pacer on slow nodes.
        return min(max(pause_s, PAUSE_S_MIN), PAUSE_S_MAX / factor)

    async def _advance(self, group: int) -> bool:
        """Take a step of a build or a survey in a group. Returns whether it has taken one."""
        try:
            if await self._take_step(group) or await self._take_survey_step(group):
                return True
            del self._unfinished[group]
        except PEER_ERRORS:  # a full disk, overload, a transaction or another leader: the stored position stays
            self._unfinished[group] = self._unfinished.pop(group)  # it must not hold up the others
        return False

    async def _take_step(self, group: int) -> bool:
        """Take the next step of a build or a drop. False if there is nothing to do here."""
        await self._quotas.sum_if_spent()
        if not self._has_work(group):
            return False
        engine, machine = self._context.engine, self._groups.state_machine(group)
        assert isinstance(machine, RecordStateMachine)
        if machine.parts.predate(stamp := machine.state.catalog_stamp):  # they would write behind the step
            raise keys_locked()
        try:
            if (index := load_copy(engine, group).unfinished) is None:
                return False
            room = self._quotas.room_for_step(index.entry, machine.state.mode)
            records_max = self._records_max(index)
            step = await with_pauses(next_step(engine, group, stamp, index, room, records_max), work_max=SLICE_WORK_MAX)
            if not self._has_work(group):
                return False
            unfit = [record.key for record in step.records[:] if record.problem]
            expired = [key for key in unfit if is_expired(key, group, self._context, self._router)]
        except Damaged as error:
            self._repair(group, error)
            return False
        if expired:  # a step ignores the problem of a record that is gone
            await remove_expired(expired, group, self._context, self._router)
        if _takes_claims(index):
            await self._claim(group, step)
        if not self._has_work(group):
            return False
        await self._propose(group, index, step)
        return True

    def _records_max(self, index: LocalIndex) -> int:
        if _takes_claims(index):
            return self._claimed_records_max
        is_idle = self._replication.pacer.is_idle(self._context.clock.now())
        return STEP_RECORDS_MAX if is_idle else SMALL_STEP_RECORDS_MAX

    async def _claim(self, group: int, step: IndexStep) -> None:
        """Claim a step's unique entries. Steps shrink after a failure: on slow nodes a full one might never finish."""
        timeout_s = CLAIMING_S_MAX * self._context.settings.timeout_factor
        try:
            await claim_entries(step, group, self._submitter, self._context.rng, timeout_s)
        except PEER_ERRORS:
            self._claimed_records_max = ceil(self._claimed_records_max / SHRINKING)
            raise
        self._claimed_records_max = min(ceil(self._claimed_records_max * RECOVERY_GROWTH), SMALL_STEP_RECORDS_MAX)

    async def _take_survey_step(self, group: int) -> bool:
        """Take the next step of a survey. False if there is nothing to do here."""
        if not self._needs_survey(group):
            return False
        engine, machine = self._context.engine, self._groups.state_machine(group)
        assert isinstance(machine, RecordStateMachine)
        state = machine.state
        if NOT_BEGUN in (state.survey, state.nesting_survey):
            # A row that is read before this command could change unnoted.
            command = IndexCommand(begins_survey=True, begins_nesting_survey=True)
        else:
            try:
                outline = machine.indexes.outline(engine)
                steps = next_survey_step(
                    engine, group, outline, state.survey_position, covers_arrays=state.survey != DONE
                )
                command = IndexCommand(survey_step=await with_pauses(steps))
            except Damaged as error:
                self._repair(group, error)
                return False
        # If the replica was replaced in a pause, the step may have passed rows that were missing just then.
        if self._needs_survey(group) and self._groups.state_machine(group) is machine:
            now_ms = self._groups.log_time_ms(group)
            await self._replication.proposals.propose(group, encode_index_command(command), now_ms)
        self._unfinished[group] = self._unfinished.pop(group)  # builds go first, because somebody waits for them
        return True

    def _repair(self, group: int, error: Damaged) -> None:
        """Have a damaged replica rebuilt. Raises NO_HEALTHY_REPLICA for the only copy, which the scrub reports."""
        if not self._replication.replica_set.rebuild_from_peers(group, f"a row is damaged: {error}"):
            raise RingholdError(Reason.NO_HEALTHY_REPLICA, str(error)) from error

    async def _propose(self, group: int, index: LocalIndex, step: IndexStep) -> None:
        command, now_ms = encode_index_command(IndexCommand(step=step)), self._groups.log_time_ms(group)
        stored_bytes = _stored_bytes(step, command)
        mutations = max(1, len(step.records))
        applied = self._replication.proposals.propose(group, command, now_ms, mutations, stored_bytes=stored_bytes)
        self.records += step.examined
        if not step.next:
            figures = {"partition": partition_of_group(group), "index": index.entry.name}
            self._context.log("index_pass_ending", **figures, records=index.records_done + step.examined)
        round_trips = 1 + (CLAIMING_ROUND_TRIPS if _takes_claims(index) else 0)
        self._schedule.observe_commit((await applied).stages.sync_s, round_trips=round_trips)


def next_step(
    reader: Reader,
    group: int,
    stamp: int,
    index: LocalIndex,
    room: BuildRoom | None = None,
    records_max: int = STEP_RECORDS_MAX,
) -> Sliced[IndexStep]:
    """The step at the position of an index that is being built or dropped. Raises Damaged.

    It reads all its rows before the first pause.
    """
    bounds = keyspace.Bounds(index.position, keyspace.keys_with_prefix(index.entry.prefix).end)
    ((start, end),) = keyspace.row_ranges([group], bounds)
    limit = min(records_max, STEP_RECORDS_MAX, SMALL_STEP_RECORDS_MAX if _takes_claims(index) else records_max)
    rows = reader.scan(start, end, limit=limit, bytes_max=STEP_BYTES_MAX)
    return (yield from StepDraft(stamp=stamp, index=index, room=room or BuildRoom()).fill(rows))


def _takes_claims(index: LocalIndex) -> bool:
    return index.entry.is_unique and index.state == BUILDING


def _stored_bytes(step: IndexStep, command: bytes) -> int:
    """Estimate a step's `Cost.stored`: an entry is stored in the log, its record, and an index row with the key."""
    further_entries = command.count(keyspace.END) // 2 - len(step.records)
    if further_entries <= 0:
        return 3 * len(command)
    return 3 * len(command) + further_entries * max([len(each.key) for each in step.records], default=0)


async def claim_entries(
    step: IndexStep, group: int, submitter: Submitter, rng: random.Random, timeout_s: float
) -> None:
    """Add the entries of a step in a unique index to their records, which only a command with claims may do (P16).

    The step keeps only what adds no entry, and duplicates become its problems. Raises RingholdError. Then the step must
    not be proposed; another one will skip the records that are done.
    """
    left = [record for record in step.records if not record.entries]
    pending: Sequence[StepRecord] = [record for record in step.records if record.entries]
    while pending:
        operations = [encode_index_record(each.key, each.version, step.stamp, each.entries) for each in pending]
        request_id = BUILD_ID_PREFIX + rng.randbytes(16)
        command = Command(request_id, operations=b"".join(operations), operation_count=len(pending), owner=b"")
        applied = await submitter.submit(group, command, submitter.router.clock.now() + timeout_s)
        unsettled = []
        for record, result in zip(pending, applied_outcome(applied, len(pending)).results, strict=True):
            if result.refusal == DUPLICATE:
                key, version, other_key = record.key, record.version, result.other_key
                left.append(StepRecord(key=key, version=version, problem=DUPLICATE_PROBLEM, other_key=other_key))
            elif result.refusal not in (0, CONDITION_NOT_MET):  # with another version, a write has done the work
                unsettled.append(record)  # the records before it have used up the claims of one command
        if len(unsettled) == len(pending):
            raise Overloaded(Reason.OVERLOADED, "no record of the step has got its claims")
        pending = unsettled
    step.ClearField("records")
    step.records.extend(sorted(left, key=lambda record: record.key))  # a step that ends early continues at a key


def is_expired(key: bytes, group: int, context: NodeContext, router: Router) -> bool:
    """Whether the next command of this leader that names the key removes its record. Raises Damaged."""
    machine = router.groups.state_machine(group)
    assert isinstance(machine, RecordStateMachine)
    if not machine.state.expiring_keys or key in machine.parts.locks.holders:
        return False
    stored = context.engine.get(row_key(group, key))
    now_ms = expiry_time_ms(machine.state, router.groups.log_time_ms(group))
    return stored is not None and 0 < split_expiry(verify_checksum(stored))[1] <= now_ms


async def remove_expired(keys: Iterable[bytes], group: int, context: NodeContext, router: Router) -> None:
    """Remove expired records early, by logging a command that names their keys. Raises as `Proposals.propose`.

    No index must fail for a record that no read finds. Skipping it is not enough: a ready index has the entries of all
    stored rows (P15), and replicas look for explicit entries themselves. A record that was renewed meanwhile stays.
    """
    checks = [encode_operation(CHECK, key) for key in keys]
    assert 0 < len(checks) <= MUTATIONS_PER_COMMAND_MAX
    now_ms = router.groups.log_time_ms(group)
    command = Command(b"expiry/" + context.rng.randbytes(16), now_ms, b"".join(checks))
    check_answered(await router.proposals.propose(group, command.encode(), now_ms, len(checks)))
