"""Puts commands into the log of a group that this node leads, or rejects them.

A client's command enters at `propose_request`, and passes these steps:

1. In the rare case that a transaction has locked one of its keys, it waits in a queue (lock_queues.py).
2. `_propose_unlocked` chooses one of two routes. Usually the command is logged *as sent* by its gateway. Otherwise it
   is *prepared* first: the leader adds what replicas don't compute, such as its index entries (additions.py).
3. `_propose_for_client` ends both routes. It works out which limits apply to the command.
4. `propose` checks leadership, disk space and load, and queues the command for the write loop. The node's own commands
   begin here. The caller's future has the outcome once the command is applied.

A command comes in two forms. A `Command`, from this node's gateway, has its operations still encoded, and is parsed
only if necessary. A `ParsedCommand` has them as a list. Either may be a `step` of a transaction across partitions.
"""

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace
from xxhash import xxh3_64_digest

from ringhold.api.errors import Overloaded, Reason, Unavailable
from ringhold.ring.topology import SYSTEM_GROUP

from ...base.runtime.clock import Clock
from ...state.raft.replica import QueuedCommand, Replica
from ...state.raft.support import Support
from ...state.statemachine import cost
from ...state.statemachine.dedupe import DEDUPE_WINDOW_MS, OWNED_ANCHOR_AHEAD_MS_MAX
from ...state.statemachine.encoding import Verdict, encode_outcome
from ...state.statemachine.evaluation import written_content
from ...state.statemachine.locks import wanted_locks
from ...state.statemachine.operations import (
    SET,
    Command,
    Operation,
    ParsedCommand,
    parse_command,
    parse_operations,
    wrap_command,
)
from ...state.statemachine.records import RecordStateMachine
from ...state.statemachine.steps import ENDING_KINDS
from ...state.storage.checksums import Damaged
from .additions import Preparer, begin_repair
from .disk_admission import DiskAdmission, disk_full_error, is_trial, must_fit_above_reserve
from .holds import Holds
from .leader_transfer import LeaderTransfers
from .lock_queues import LockQueues
from .pending import AnchorOutOfRange, Applied, CommandAdmission, CommandId, PendingCommand
from .predictions import Predictions
from .preparations import CommandPreparation, Preparations
from .replicas import ReplicaSet
from .write_loop import WriteLoop

ANCHOR_AHEAD_MS_MAX = 24 * 3600 * 1000
"""How far the anchor of a command without an owner may be ahead of the log time. Nodes make those for themselves."""

SMALL_COMMAND_BYTES_MAX = 512
"""A smaller command has few and short index entries, so it is not parsed only to learn its cost."""

BUILD_ID_PREFIX = b"build/"
"""Starts the request ids under which builds and other background work lock claims."""


class ProposalLimits(NamedTuple):
    """The limits that apply to proposals. `GroupsConfig` explains them."""

    value_bytes_max: int
    preparing_work_max: int
    pending_bytes_max: int


class Origin(NamedTuple):
    """What `propose` must know about a client's command, beyond its bytes."""

    command_id: CommandId | None = None
    """Identifies a retry of a prepared command, whose logged bytes may differ. Any other is known by its bytes."""
    ahead_ms_max: int = ANCHOR_AHEAD_MS_MAX
    """How far its anchor may be ahead of the log time."""
    needed_claims: bytes | None = None
    """The new values that the command would put into unique indexes, if the leader has noticed any."""
    is_foreground: bool = False
    """Whether background work yields to the command."""


NODE_ORIGIN = Origin()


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
        limits: ProposalLimits,
    ) -> None:
        self._clock = clock
        self._support = support
        self._replicas = replica_set.replicas
        self._replica_set = replica_set
        self._admission = admission
        self._disks = DiskAdmission(engine=replica_set.engine, support=support, transfers=transfers)
        self._write_loop = write_loop
        self.preparations = Preparations(
            replica_set=replica_set,
            admission=admission,
            clock=clock,
            work_max=limits.preparing_work_max,
            bytes_max=limits.pending_bytes_max,
        )
        self.holds = Holds(replica_set=replica_set, admission=admission, write_loop=write_loop)
        self.lock_queues = LockQueues(replica_set=replica_set, clock=clock)
        self._predictions = Predictions(engine=replica_set.engine, clock=clock)
        self.preparer = Preparer(
            clock=clock,
            replica_set=replica_set,
            admission=admission,
            predictions=self._predictions,
            value_bytes_max=limits.value_bytes_max,
            propose=self._propose_for_client,
        )

    @property
    def is_any_disk_full(self) -> bool:
        """Whether the disk of this node is full, or that of another node by its last heartbeat."""
        return self._support.is_disk_full or bool(self._support.full_disks)

    # The path of a client's command

    def propose_request(
        self,
        group: int,
        command: Command | ParsedCommand,
        encoded: bytes,
        after: Command | ParsedCommand | None = None,
        timeout_s: float = 0.0,
    ) -> asyncio.Future[Applied]:
        """Propose the command of a client's request, and return the future of its outcome. Raises as `propose`.

        `encoded` is the command's encoding. If its keys are locked, it waits for most of `timeout_s`, and then the
        future raises KeysLocked.

        `after` is the command before it in an ordered batch. This one is applied only if that one has an outcome by
        then. Otherwise its verdict is OTHER_BASE, and the gateway sends it again.
        """
        machine = self._replica_set.state_machines.get(group)
        has_locks = machine is not None and (machine.state.prepared_parts or group in self.lock_queues.by_group)
        if command.step is None and not has_locks:
            return self._propose_unlocked(group, command, encoded, after)
        return self._propose_through_lock_queue(group, as_parsed(command, encoded), encoded, after, timeout_s)

    def _propose_unlocked(
        self, group: int, command: Command | ParsedCommand, encoded: bytes, after: Command | ParsedCommand | None
    ) -> asyncio.Future[Applied]:
        """Choose the route of a command that no lock holds up: log it as sent, or prepare it first."""
        machine = self._replica_set.state_machines.get(group)
        if not isinstance(machine, RecordStateMachine) or not self._replicas[group].is_leader:
            return self._propose_for_client(group, command, encoded, ())  # nothing to prepare, or it raises NotLeader

        # To *rehearse* a command is to run it in memory. That gives the result of a patch, or the row that the next
        # patch will find. So a key that was patched recently is *followed*: all writes to it are rehearsed.
        if command.has_patches or after is not None:
            needs_rehearsal = True
        elif self._predictions.followed:
            command = as_parsed(command, encoded)
            needs_rehearsal = bool(self._predictions.followed_among(group, command.operations))
        else:
            needs_rehearsal = False

        has_declared_indexes = machine.state.catalog_stamp != 0
        needs_index_entries = has_declared_indexes and bool(command.operations)
        full_quotas = self.preparer.full_quotas
        may_exceed_quota = full_quotas is not None and full_quotas.concern(command)
        others_wait = group in self.preparations.by_group  # to be prepared; most commands may overtake them
        keeps_order = needs_rehearsal or (others_wait and self._would_lock_waiting_keys(group, command))
        if not (needs_rehearsal or needs_index_entries or may_exceed_quota or keeps_order):
            return self._propose_as_sent(group, machine, command, encoded)

        # `steps` is a generator that prepares the command in slices, and then calls `_propose_for_client`.
        parsed = as_parsed(command, encoded)
        steps = self.preparer.prepare(group, machine, parsed, encoded, after, needs_rehearsal=needs_rehearsal)
        attempt = b"" if parsed.step is None else parsed.step.attempt
        command_id = (group, xxh3_64_digest(encoded))
        preparation = CommandPreparation(command_id, len(encoded), parsed.operations, steps, attempt)
        return self.preparations.start(preparation, keeps_order=keeps_order)

    def _propose_as_sent(
        self, group: int, machine: RecordStateMachine, command: Command | ParsedCommand, encoded: bytes
    ) -> asyncio.Future[Applied]:
        """Propose a command to which the leader has nothing to add but the version of the index catalog, its *stamp*.

        The stamp is 0 without declared indexes. With them, only commands without operations take this route.
        """
        stamp = machine.state.catalog_stamp
        logged = wrap_command(encoded, stamp, ()) if stamp else encoded
        if isinstance(command, Command):
            is_small = len(encoded) <= SMALL_COMMAND_BYTES_MAX
            operations = () if is_small else parse_operations(command.operations)
            return self._propose_for_client(group, command, logged, operations)
        if command.step is not None:  # keep it parsed for when it is applied
            machine.expect(replace(command, catalog_stamp=stamp, logged=logged) if stamp else command)
        return self._propose_for_client(group, command, logged, command.operations)

    def _propose_for_client(
        self,
        group: int,
        command: Command | ParsedCommand,
        logged: bytes,
        operations: Sequence[Operation],
        command_id: CommandId | None = None,
        needed_claims: bytes | None = None,
    ) -> asyncio.Future[Applied]:
        """Work out the arguments of `propose` for a client's command, whose final bytes are `logged`.

        `operations` serve only to estimate the space that it needs. Without them, its size is the estimate.
        """
        anchor_ms = self._anchor_of_resolution(group, command) if command.is_resolve else command.anchor_ms
        return self.propose(
            group,
            logged,
            anchor_ms,
            max(1, command.operation_count),
            origin=Origin(command_id, anchor_ahead_ms_max(command), needed_claims, is_foreground(command)),
            is_urgent=command.step is not None and holds_locks(command),
            stored_bytes=cost_of(logged, operations).stored if operations else 0,
        )

    def propose(
        self,
        group: int,
        command: bytes,
        anchor_ms: int,
        mutations: int = 1,
        *,
        origin: Origin = NODE_ORIGIN,
        is_urgent: bool = False,
        stored_bytes: int = 0,
    ) -> asyncio.Future[Applied]:
        """Propose a command. The future returns its outcome when the command is committed and applied.

        A command that is already pending here, by its bytes or `origin.command_id`, shares that one's outcome.

        `mutations` counts its mutations. `stored_bytes` is the space for its log entry, rows and index rows, or 0 to
        use its size. A full disk rejects commands that need space, but not those of the system group: they may admit
        the node that brings space. An urgent command is not rejected for slow commits or compactions.

        Raises NotLeader, AnchorOutOfRange, Overloaded or Unavailable if the command was not appended and never will be.
        The future raises NotLeader for the same reason, and LeadershipLost if the outcome is unknown.
        """
        # 1. Only a healthy leader takes a command, and only once.
        if self._admission.is_closed:
            raise Unavailable(Reason.DRAINING, "this node is stopping")
        replica = self._replicas.get(group)
        if replica is None or not replica.is_leader or not replica.is_healthy:
            raise self._replica_set.not_leader(group)
        command_id = origin.command_id or (group, xxh3_64_digest(command))
        repeated = self._admission.repeat(command_id)
        if repeated is not None:
            return repeated

        # 2. Admit it, if the disks and the engine can take it, and a retry would still find its outcome (P3).
        #    The disks come before the anchor, because a gateway's trials rely on that (router/disk_trials.py).
        stored_bytes = stored_bytes or len(command)
        if group != SYSTEM_GROUP:
            self._check_disk_space(replica, command, stored_bytes)
        if self._write_loop.refuses_commands and group != SYSTEM_GROUP and not is_urgent:
            reason = "the storage engine is written to faster than it can compact its files"
            raise Overloaded(Reason.OVERLOADED, reason, {"retry_after_ms": "200"})
        now = self._clock.now()
        log_time_ms = replica.log_time_ms(now)
        if not log_time_ms - DEDUPE_WINDOW_MS < anchor_ms <= log_time_ms + origin.ahead_ms_max:
            raise AnchorOutOfRange(log_time_ms)
        pending = self._admission.admit(command_id, stored_bytes, now, is_urgent)
        pending.is_foreground = origin.is_foreground

        # 3. Queue it for the log.
        if origin.needed_claims is not None:
            self._answer_needs_claims(pending, origin.needed_claims, replica.term, log_time_ms)
        elif group in self.holds.by_group:  # a backup holds back the group's commands for a moment (holds.py)
            self.holds.by_group[group].commands.append(QueuedCommand(command, pending, mutations))
        else:  # the usual case
            replica.propose(command, pending, mutations)
            self._write_loop.schedule(group)
        return pending.future

    def _check_disk_space(self, replica: Replica[PendingCommand], command: bytes, stored_bytes: int) -> None:
        """Raise Overloaded (DISK_FULL) unless the disks have room for the command, or it needs none."""
        if self._support.is_disk_full or self._support.full_disks:
            try:
                self._disks.check(replica, command, self._clock.now())
            except Damaged as error:
                raise begin_repair(self._replica_set, replica.group, error) from error
        reserve, pending_bytes = self._admission.reserve, self._admission.pending_bytes
        has_room = self._support.is_disk_full or reserve.admits(pending_bytes + stored_bytes)
        if not has_room and must_fit_above_reserve(command):
            # The estimates for other commands are too high, and the next check of the device replaces them.
            is_temporary = reserve.would_admit_alone(stored_bytes)
            raise disk_full_error("the leader's disk has no room for this request", is_temporary=is_temporary)

    # Transactions

    def _propose_through_lock_queue(
        self,
        group: int,
        command: ParsedCommand,
        encoded: bytes,
        after: Command | ParsedCommand | None,
        timeout_s: float,
    ) -> asyncio.Future[Applied]:
        """Propose a step of a transaction, or a command that may have to wait for one, once its keys are unlocked."""
        if command.step is None and is_trial(command):  # it is never logged, and its whole request waits for the answer
            return self._propose_unlocked(group, command, encoded, after)
        if command.step is not None and command.step_kind in ENDING_KINDS:
            self.preparations.dismiss(group, command.step.attempt)  # its earlier steps must not lock keys any more
        if command.step is not None and command.is_resolve:
            propose = partial(self._propose_settling, group, command, encoded)
        else:
            propose = partial(self._propose_unlocked, group, command, encoded, after)
        return self.lock_queues.submit(group, command, len(encoded), propose, timeout_s)

    def _propose_settling(self, group: int, command: ParsedCommand, encoded: bytes) -> asyncio.Future[Applied]:
        """Propose a transaction's step that returns the outcome of an earlier step, or rules that step out for good.

        It is accepted whatever its anchor is, because keys stay locked until it is applied.
        """
        machine = self._replica_set.state_machines[group]
        assert isinstance(machine, RecordStateMachine), "the queue of locks has taken a step for the system group"
        machine.expect(command)
        log_time_ms = self._replicas[group].log_time_ms(self._clock.now())
        return self.propose(group, encoded, log_time_ms, max(1, command.operation_count), is_urgent=True)

    def _would_lock_waiting_keys(self, group: int, command: Command | ParsedCommand) -> bool:
        """Whether a command is the part of a transaction, and locks a key of a command that waits to be prepared.

        It must not overtake that command, which would then meet the lock and have to start again.
        """
        if not isinstance(command, ParsedCommand) or command.step_kind != "prepare":
            return False
        return self.preparations.names_any(group, wanted_locks(command))

    def _answer_needs_claims(self, pending: PendingCommand, needed_claims: bytes, term: int, log_time_ms: int) -> None:
        """Answer a write of new unique values without logging it. Its gateway then repeats it as a transaction.

        The verdict NEEDS_CLAIMS changes and promises nothing, so it does no harm if the log would have given another.
        """
        verdict = encode_outcome(Verdict.NEEDS_CLAIMS, log_time_ms, effects=needed_claims)
        # Not at once: callers take a future that is done already for a rejection.
        complete = partial(self._admission.complete, pending, Applied(verdict, term, log_time_ms))
        asyncio.get_running_loop().call_soon(complete)

    # Ordered batches, and requests whose outcome is unknown

    def _anchor_of_resolution(self, group: int, command: Command | ParsedCommand) -> int:
        """The anchor that `propose` checks for a *resolution*, a command that `is_resolve`.

        A resolution asks for the outcome of an earlier request, and rules that request out if it has none yet. It is
        never too old for this leader's clock. The next leader's may be behind, and might still accept the original
        request. Only the log time of the entry that resolves it is binding for all later leaders.
        """
        replica = self._replicas.get(group)
        if replica is None:
            return command.anchor_ms
        return max(command.anchor_ms, replica.log_time_ms(self._clock.now()))


def as_parsed(command: Command | ParsedCommand, encoded: bytes) -> ParsedCommand:
    """A command from another node was parsed when it arrived. One from this node's gateway is parsed only if needed."""
    return command if isinstance(command, ParsedCommand) else parse_command(encoded)


def anchor_ahead_ms_max(command: Command | ParsedCommand) -> int:
    """How far the anchor of a command may be ahead of the leader's log time."""
    if command.finds_anchor:
        # It has `sent_ms` in place of an anchor, and replicas reject it a minute later (statemachine/anchor_notes.py).
        # A time in the future would extend that minute, and also the life of the anchor in an IN_DOUBT error.
        return 0
    return ANCHOR_AHEAD_MS_MAX if command.owner is None else OWNED_ANCHOR_AHEAD_MS_MAX


def is_foreground(command: Command | ParsedCommand) -> bool:
    """Whether a command is a client's. Index builds slow down when those get slow, and must not count their own.

    Of the steps of a transaction, only the decision has the request id that tells them apart.
    """
    if command.step is not None and not command.step.HasField("decide"):
        return False
    return not command.request_id.startswith(BUILD_ID_PREFIX)


def holds_locks(command: Command | ParsedCommand) -> bool:
    """Whether a command is a later step of a transaction. Shedding it would waste the earlier steps (P13)."""
    return command.step is not None and (command.step.HasField("decide") or not command.operations)


def cost_of(logged: bytes, operations: Sequence[Operation]) -> cost.Cost:
    """The estimated cost of storing a command: its log entry, and the rows and index rows that it writes."""
    records = [(key, rest if kind == SET else written_content(kind, rest)) for kind, key, rest in operations]
    return cost.cost_to_append(len(logged), [(key, content) for key, content in records if content])
