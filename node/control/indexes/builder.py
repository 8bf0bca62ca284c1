"""Builds and drops the indexes of the partitions that this node leads, in paced steps (P8, P15).

A step is made from the leader's rows, which may be outdated: the replicas check its position and each record's version.
A partition that has nothing to build takes the steps of its survey (survey.py).

Followers apply each step as soon as it is committed, because applying many at once would delay client commands.

A *step* is one log command that gives the next records of a partition their entries in one index, or removes them. The
partition stores the position. A *round* is one step in each of a few partitions, followed by a pause (build_pace.py).

A unique index needs a second pass, which claims its entries (bulk_claims.py). A node's partitions take it together.
"""

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from itertools import islice
from math import ceil

from ringhold.api.errors import Reason, RingholdError
from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import IndexCommand, IndexStep, LocalIndex
from ringhold.core.language.slicing import Sliced
from ringhold.core.wire.commands import MUTATIONS_PER_COMMAND_MAX
from ringhold.ring.topology import partition_of_group

from ...base.runtime.slices import with_pauses
from ...cluster.replication.pending import keys_locked
from ...cluster.replication.replication import Replication
from ...context import NodeContext
from ...requests.router.failures import PEER_ERRORS
from ...requests.router.outcomes import check_answered
from ...requests.router.router import Router
from ...state.statemachine.array_fields import DONE, NOT_BEGUN
from ...state.statemachine.catalog import BUILDING, encode_index_command, load_copy
from ...state.statemachine.cost import SLICE_WORK_MAX
from ...state.statemachine.encoding import split_expiry
from ...state.statemachine.expiry import expiry_time_ms
from ...state.statemachine.operations import CHECK, Command, encode_operation
from ...state.statemachine.records import RecordStateMachine
from ...state.storage import keyspace
from ...state.storage.checksums import Damaged, verify_checksum
from ...state.storage.engine import Reader
from ...state.storage.keyspace import row_key
from .build_pace import PACED_STEP_RECORDS_MAX, PAUSE_S_MAX, BuildPace
from .build_quotas import BuildQuotas, BuildRoom
from .bulk_claims import BulkClaims
from .step_draft import StepDraft
from .survey import next_survey_step

STEP_BYTES_MAX = 256 * KIB
"""What a step reads while clients call. Raising it saves commits, and delays their commands for longer."""


class IndexBuilder:
    """Runs this node's builds, in a task that exists only while there is work. `records` counts the examined ones."""

    def __init__(
        self,
        *,
        context: NodeContext,
        replication: Replication,
        router: Router,
        quotas: BuildQuotas,
        pace: BuildPace,
        bulk_claims: BulkClaims,
    ) -> None:
        self.records = 0
        self._context = context
        self._replication = replication
        self._groups = replication.groups
        self._router = router
        self._quotas = quotas
        self._pace = pace
        self._bulk_claims = bulk_claims
        self._is_running = False
        self._unfinished: dict[int, None] = {}
        """The groups that may have work, in the order in which it is done."""
        self._claiming: dict[int, None] = {}
        """The groups that have left `_unfinished` for the second pass of a unique index."""

    @property
    def unfinished_partitions(self) -> int:
        return len(self._unfinished) + len(self._claiming)

    def wake(self, group: int) -> None:
        """Look for work in a group whose leader or catalog has changed."""
        if group not in self._claiming and (self._has_work(group) or self._needs_survey(group)):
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
        self._pace.restart()
        while self._unfinished or self._claiming:
            # A step must be applied before the next one can know what is left of a quota.
            groups = list(islice(self._unfinished, 1 if self._quotas.are_set else self._pace.steps_at_once))
            began, records = self._context.clock.now(), self.records
            steps = sum(await asyncio.gather(*map(self._advance, groups)))
            if steps:
                await self._pace.rest(steps=steps, began=began)
            is_blocked = not steps and any(group in self._unfinished for group in groups)
            # The second pass waits for the first one of the other groups, because together they fill its commands.
            is_first_pass_busy = self.records > records or (
                not is_blocked and any(map(self._has_work, self._unfinished))
            )
            if self._claiming and not is_first_pass_busy:
                is_blocked = not await self._take_claims() and not steps
            await self._context.clock.sleep(PAUSE_S_MAX if is_blocked else 0.0)
        self._is_running = False

    async def _take_claims(self) -> bool:
        """Take a round of the second pass, and return the groups that have ended it. False if it is held up."""
        has_advanced = await self._bulk_claims.take_round(list(self._claiming))
        for group in list(self._claiming):
            with suppress(Damaged):  # `_take_step` has the replica repaired
                if self._bulk_claims.claiming_index(group) is not None:
                    continue
            del self._claiming[group]
            self.wake(group)
        return has_advanced

    async def _advance(self, group: int) -> bool:
        """Take a step of a build or a survey in a group. Returns whether it has taken one."""
        try:
            if await self._take_step(group):
                return True
            if group not in self._claiming and await self._take_survey_step(group):
                return True
            del self._unfinished[group]
        except PEER_ERRORS:  # a full disk, overload, a transaction or another leader: the stored position stays
            self._unfinished[group] = self._unfinished.pop(group)  # it must not hold up the others
        return False

    async def _take_step(self, group: int) -> bool:
        """Take the next step of a build or a drop. False if there is none, or the group has joined `_claiming`."""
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
            if index.is_claiming:
                self._claiming[group] = None
                return False
            room = self._quotas.room_for_step(index.entry, machine.state.mode)
            word_indexes = machine.indexes.outline(engine).word_indexes
            steps = next_step(engine, group, stamp, index, room, self._pace.records_max, word_indexes)
            step = await with_pauses(steps, work_max=SLICE_WORK_MAX)
            if not self._has_work(group):
                return False
            unfit = [record.key for record in step.records[:] if record.problem]
            expired = [key for key in unfit if is_expired(key, group, self._context, self._router)]
        except Damaged as error:
            self._repair(group, error)
            return False
        if expired:  # a step ignores the problem of a record that is gone
            await remove_expired(expired, group, self._context, self._router)
        step.defers_claims = index.entry.is_unique and index.state == BUILDING
        if not self._has_work(group):
            return False
        await self._propose(group, index, step)
        return True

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
        self._pace.schedule.observe_commit((await applied).stages.sync_s, round_trips=1)


def next_step(
    reader: Reader,
    group: int,
    stamp: int,
    index: LocalIndex,
    room: BuildRoom | None = None,
    records_max: int = PACED_STEP_RECORDS_MAX,
    word_indexes: frozenset[str] = frozenset(),
) -> Sliced[IndexStep]:
    """The step at the position of an index that is being built or dropped. Raises Damaged.

    It reads all its rows before the first pause. With more records than by default, its other limits grow too.
    """
    bounds = keyspace.Bounds(index.position, keyspace.keys_with_prefix(index.entry.prefix).end)
    ((start, end),) = keyspace.row_ranges([group], bounds)
    scale = ceil(records_max / PACED_STEP_RECORDS_MAX)
    rows = reader.scan(start, end, limit=records_max, bytes_max=scale * STEP_BYTES_MAX)
    draft = StepDraft(stamp=stamp, index=index, room=room or BuildRoom(), scale=scale, word_indexes=word_indexes)
    return (yield from draft.fill(rows))


def _stored_bytes(step: IndexStep, command: bytes) -> int:
    """Estimate a step's `Cost.stored`: an entry is stored in the log, its record, and an index row with the key."""
    further_entries = command.count(keyspace.END) // 2 - len(step.records)
    if further_entries <= 0:
        return 3 * len(command)
    return 3 * len(command) + further_entries * max([len(each.key) for each in step.records], default=0)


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
