"""How a command gets into the log of a group that this node leads, and why it may be rejected."""

import asyncio
from collections.abc import Sequence
from functools import partial

from xxhash import xxh3_64_digest

from ...api.errors import Overloaded, Reason, Unavailable
from ...api.index_derivation import Deriver
from ...ring.topology import SYSTEM_GROUP
from ..raft.replica import QueuedCommand
from ..raft.support import Support
from ..runtime.clock import Clock
from ..statemachine.dedupe import DEDUPE_WINDOW_MS, OWNED_ANCHOR_AHEAD_MS_MAX
from ..statemachine.derivation import additions_to
from ..statemachine.operations import (
    PREDECESSOR,
    Addition,
    Command,
    Operation,
    ParsedCommand,
    needs_space,
    parse_command,
    parse_operations,
    with_addition,
    wrap_command,
)
from ..statemachine.records import RecordStateMachine
from ..statemachine.rehearsal import PatchingRehearsal, Rehearsal
from ..storage.checksums import Damaged
from .holds import Holds
from .leader_transfer import LeaderTransfers
from .lock_queues import LockQueues
from .pending import (
    AnchorOutOfRange,
    Applied,
    CommandAdmission,
    CommandId,
    only_copy_damaged,
)
from .predictions import Predictions
from .replicas import ReplicaSet
from .write_loop import WriteLoop

ANCHOR_AHEAD_MS_MAX = 24 * 3600 * 1000
"""How far an anchor may be ahead of the log time below feature level 2. The log time falls back if the leader of an
idle group changes, by up to six hours after one of release 8549a2d."""


class Proposals:
    """Checks commands and queues them for the write loop."""

    def __init__(
        self,
        *,
        clock: Clock,
        support: Support,
        replica_set: ReplicaSet,
        admission: CommandAdmission,
        transfers: LeaderTransfers,
        write_loop: WriteLoop,
        value_bytes_max: int,
    ) -> None:
        self._clock = clock
        self._support = support
        self._replicas = replica_set.replicas
        self._replica_set = replica_set
        self._admission = admission
        self._transfers = transfers
        self._write_loop = write_loop
        self._value_bytes_max = value_bytes_max
        self.holds = Holds(replica_set=replica_set, admission=admission, write_loop=write_loop)
        self.lock_queues = LockQueues(replica_set=replica_set, clock=clock)
        self._predictions = Predictions(engine=replica_set.engine, clock=clock)

    def propose_request(
        self,
        group: int,
        command: Command | ParsedCommand,
        encoded: bytes,
        after: Command | ParsedCommand | None = None,
        timeout_s: float = 0.0,
    ) -> asyncio.Future[Applied]:
        """Propose the command of a client's request; `encoded` is its encoding. See `propose`.

        It is applied only if the command `after` has an outcome by then. Otherwise its verdict is OTHER_BASE.
        If its keys are locked, it waits for most of `timeout_s`. Then the future raises KeysLocked.
        """
        machine = self._replica_set.state_machines.get(group)
        meets_locks = machine is not None and (machine.state.prepared_parts or group in self.lock_queues.by_group)
        if command.step is None and not meets_locks:
            return self._propose_unlocked(group, command, encoded, after)
        parsed = command if isinstance(command, ParsedCommand) else parse_command(encoded)
        propose = partial(self._propose_unlocked, group, parsed, encoded, after)
        if parsed.step is not None and parsed.is_resolve:  # whatever its anchor, because keys are locked until then
            propose = partial(self._propose_settling, group, parsed, encoded)
        return self.lock_queues.submit(group, parsed, len(encoded), propose, timeout_s)

    def may_defer(self, group: int, command: Command | ParsedCommand) -> bool:
        """Whether a command that was just proposed may be left without an outcome, while the next one gets one."""
        if command.owner is not None:
            return True  # at the least, it may find the table of outcomes full
        # Its gateway knows only feature level 1, at which no command names a predecessor. These show a higher level.
        state = self._replica_set.state_machines[group].state
        return bool(state.has_unique_index or state.prepared_parts or group in self.lock_queues.by_group)

    def _propose_settling(self, group: int, command: ParsedCommand, encoded: bytes) -> asyncio.Future[Applied]:
        log_time_ms = self._replicas[group].log_time_ms(self._clock.now())
        return self.propose(group, encoded, log_time_ms, max(1, command.operation_count), is_urgent=True)

    def _propose_unlocked(
        self, group: int, command: Command | ParsedCommand, encoded: bytes, after: Command | ParsedCommand | None
    ) -> asyncio.Future[Applied]:
        anchor_ms = command.anchor_ms
        if command.is_resolve and (replica := self._replicas.get(group)) is not None:
            # Never too old for this leader's clock: the next leader's may be behind, and might still accept the
            # original request. Only the log time of the entry that resolves it is binding for all later leaders.
            anchor_ms = max(anchor_ms, replica.log_time_ms(self._clock.now()))
        ahead_ms_max = ANCHOR_AHEAD_MS_MAX if command.owner is None else OWNED_ANCHOR_AHEAD_MS_MAX
        machine = self._replica_set.state_machines.get(group)
        if (command.has_patches or after is not None or self._predictions.followed) and isinstance(
            machine, RecordStateMachine
        ):
            parsed = command if isinstance(command, ParsedCommand) else parse_command(encoded)
            if parsed.has_patches or after is not None or self._predictions.followed_among(group, parsed.operations):
                return self._propose_predicted(group, machine, parsed, encoded, after, anchor_ms, ahead_ms_max)
        if machine is not None and machine.state.catalog_stamp and isinstance(machine, RecordStateMachine):
            encoded = self._with_derived_entries(group, machine, command, encoded)
        mutations, is_urgent = max(1, command.operation_count), command.step is not None and holds_locks(command)
        return self.propose(group, encoded, anchor_ms, mutations, ahead_ms_max=ahead_ms_max, is_urgent=is_urgent)

    def _with_derived_entries(
        self, group: int, machine: RecordStateMachine, command: Command | ParsedCommand, encoded: bytes
    ) -> bytes:
        """Wrap a command for the applied catalog. If the log has a later one, the replicas reject it (P15)."""
        try:
            deriver, declared = machine.indexes.derivation(self._replica_set.engine)
        except Damaged as error:
            raise self._after_damage(group, error) from error
        operations = command.operations if isinstance(command, ParsedCommand) else parse_operations(command.operations)
        return wrap_command(encoded, machine.state.catalog_stamp, additions_to(operations, deriver, declared))

    def _after_damage(self, group: int, error: Damaged) -> Exception:
        """Begin the repair of the replica if there is another copy. Returns the error for the command."""
        if self._replica_set.rebuild_from_peers(group, str(error)):
            return self._replica_set.not_leader(group)
        return only_copy_damaged(group, error)

    def _propose_predicted(
        self,
        group: int,
        machine: RecordStateMachine,
        command: ParsedCommand,
        encoded: bytes,
        after: Command | ParsedCommand | None,
        anchor_ms: int,
        ahead_ms_max: int,
    ) -> asyncio.Future[Applied]:
        """Propose a command that has patches, must follow one, or changes what the next one is computed from."""
        if not self._replicas[group].is_leader:
            raise self._replica_set.not_leader(group)
        # A repetition is known by what was sent: computed again, it would build on its own pending result.
        stamp = machine.state.catalog_stamp
        command_id = (group, xxh3_64_digest(encoded, stamp))
        if (repeated := self._admission.repeat(command_id)) is not None:
            return repeated
        if command.has_patches and self._predictions.is_full(group):
            raise Overloaded(Reason.OVERLOADED, "too many patches wait for their commit", {"retry_after_ms": "50"})
        try:
            additions, operations, rehearsal = self._rehearse(group, machine, command, len(encoded))
        except Damaged as error:
            raise self._after_damage(group, error) from error
        if after is not None:
            named = Command(after.request_id, after.anchor_ms, owner=after.owner)
            additions.append((command.operation_count, PREDECESSOR, named.encode()))
        logged = wrap_command(encoded, stamp, additions) if additions or stamp else encoded
        mutations = max(1, command.operation_count)
        outcome = self.propose(
            group,
            logged,
            anchor_ms,
            mutations,
            ahead_ms_max=ahead_ms_max,
            command_id=command_id,
            is_urgent=holds_locks(command),
        )
        is_part = command.step is not None and command.step.HasField("prepare")  # it changes no record yet
        self._predictions.add(command_id, () if is_part else operations, rehearsal)
        self._admission.observe(command_id, self._predictions.complete)
        return outcome

    def _rehearse(
        self, group: int, machine: RecordStateMachine, command: ParsedCommand, size: int
    ) -> tuple[list[Addition], Sequence[Operation], Rehearsal]:
        """The additions to a command, its followed operations with them, and their rehearsal. Raises Damaged."""
        predictions, revision = self._predictions, machine.state.revision
        deriver: Deriver | None = None
        additions: list[Addition] = []
        if machine.state.catalog_stamp:
            deriver, declared = machine.indexes.derivation(self._replica_set.engine)
            additions = additions_to(command.operations, deriver, declared)
        operations = with_additions(command.operations, additions)
        log_time_ms = self._replicas[group].log_time_ms(self._clock.now())
        read = partial(predictions.row, group, log_time_ms, machine.parts.locks)
        predictions.renew(group, read, revision)
        if not command.has_patches:
            followed = predictions.followed_among(group, operations)
            rehearsal = Rehearsal(read=read, revision=revision, step=command.step)
            rehearsal.run(followed)
            return additions, followed, rehearsal
        predictions.follow(group, operations)
        size += sum(len(added) for _, _, added in additions)
        patching = PatchingRehearsal(
            read=read,
            revision=revision,
            deriver=deriver,
            value_bytes_max=self._value_bytes_max,
            logged_bytes=size,
            step=command.step,
        )
        results = patching.compute(operations)
        return sorted(additions + results), with_additions(operations, results), patching

    def propose(
        self,
        group: int,
        command: bytes,
        anchor_ms: int,
        mutations: int = 1,
        *,
        ahead_ms_max: int = ANCHOR_AHEAD_MS_MAX,
        command_id: CommandId | None = None,
        is_urgent: bool = False,
    ) -> asyncio.Future[Applied]:
        """Propose a command. The future returns its outcome when the command is committed and applied.

        If the same command is already pending here, it is not appended again. The future then has the same outcome.
        It is known by its bytes, or else by `command_id`.

        `mutations` is the number of mutations in the command. A full disk rejects commands that need space, but not
        those of the system group: they may admit the node that brings space. An urgent command is not rejected for
        slow commits or compactions.

        Raises NotLeader, AnchorOutOfRange, Overloaded or Unavailable if the command was not appended and never will be.
        The future raises NotLeader for the same reason, and LeadershipLost if the outcome is unknown.
        """
        if self._admission.is_closed:
            raise Unavailable(Reason.DRAINING, "this node is stopping")
        replica = self._replicas.get(group)
        if replica is None or not replica.is_leader or not replica.is_healthy:
            raise self._replica_set.not_leader(group)
        command_id = command_id or (group, xxh3_64_digest(command))
        repeated = self._admission.repeat(command_id)
        if repeated is not None:
            return repeated
        is_a_disk_full = self._support.is_disk_full or self._support.full_disks
        if is_a_disk_full and group != SYSTEM_GROUP and grows_data(parse_command(command)):
            self._transfers.check_disk_space(replica, self._clock.now())
        if self._write_loop.refuses_commands and group != SYSTEM_GROUP and not is_urgent:
            reason = "the storage engine is written to faster than it can compact its files"
            raise Overloaded(Reason.OVERLOADED, reason, {"retry_after_ms": "200"})
        now = self._clock.now()
        log_time_ms = replica.log_time_ms(now)
        if not log_time_ms - DEDUPE_WINDOW_MS < anchor_ms <= log_time_ms + ahead_ms_max:
            raise AnchorOutOfRange(log_time_ms)
        pending = self._admission.admit(command_id, len(command), now, is_urgent)
        if group in self.holds.by_group:
            self.holds.by_group[group].commands.append(QueuedCommand(command, pending, mutations))
        else:
            replica.propose(command, pending, mutations)
            self._write_loop.schedule(group)
        return pending.future


def with_additions(operations: Sequence[Operation], additions: Sequence[Addition]) -> list[Operation]:
    completed = list(operations)
    for position, kind, added in additions:
        completed[position] = with_addition(completed[position], kind, added)
    return completed


def holds_locks(command: Command | ParsedCommand) -> bool:
    """Whether it is a later step of a transaction. Rejecting that for load would waste the earlier ones (P13)."""
    return command.step is not None and (command.step.HasField("decide") or not command.operations)


def grows_data(command: ParsedCommand) -> bool:
    """Whether a full disk must reject the command. An index can always be dropped."""
    if command.index_command is not None:
        return any(record.entries for record in command.index_command.step.records)
    claims = () if command.step is None else command.step.prepare.claims
    return needs_space(command.operations) or any(claim.keys for claim in claims)
