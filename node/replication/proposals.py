"""Puts commands into the log of a group that this node leads, or rejects them.

A command normally goes into the log as its gateway sent it: `propose_request`, `_propose_unlocked`, `_propose_as_sent`,
`_propose_logged`, and `propose`, which checks leadership, disk space and load, and queues it for the write loop. The
caller's future has the outcome once the command is applied. The node's own commands call `propose` directly.

Two things can come in between, and a first reading can skip both:

* A transaction has locked one of the command's keys. The command then waits in a queue (lock_queues.py).
* The command must be *prepared*. Replicas never parse JSON, so the leader computes the entries of declared indexes and
  the results of patches, and marks the writes that exceed a quota. `_prepare` logs these *additions* with the command,
  and with the *stamp*, the version of the index catalog. Replicas reject an outdated stamp, and the gateway retries.

To compute a patch, the leader *rehearses* it: it runs it in memory, on the row that it expects after its pending
commands. For some time the key is then *followed*: other writes to it are rehearsed too (predictions.py).

A `Command`, from this node's gateway, has its operations still encoded. A `ParsedCommand`, from another node or from
`as_parsed`, has them as a list. A command that `is_resolve` is a *resolution*: it has no operations, and asks for the
outcome of an earlier request, which is ruled out for good if it has none yet.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace
from xxhash import xxh3_64_digest

from ...api._internal.indexes.index_derivation import Deriver
from ...api._internal.slicing import Sliced
from ...api.errors import Overloaded, Reason, Unavailable
from ...api.limits import KIB
from ...ring.topology import SYSTEM_GROUP
from ..raft.replica import QueuedCommand, Replica
from ..raft.support import Support
from ..runtime.clock import Clock
from ..statemachine import cost
from ..statemachine.dedupe import DEDUPE_WINDOW_MS, OWNED_ANCHOR_AHEAD_MS_MAX
from ..statemachine.derivation import additions_to
from ..statemachine.encoding import Verdict, encode_outcome, with_derived
from ..statemachine.expiry import expiry_time_ms
from ..statemachine.locks import wanted_locks
from ..statemachine.operations import (
    ENTRIES,
    PRECISE_CONFLICTS,
    PREDECESSOR,
    SET,
    Addition,
    Command,
    Operation,
    ParsedCommand,
    compares_ranges,
    is_transaction,
    parse_command,
    parse_operations,
    with_addition,
    wrap_command,
)
from ..statemachine.quotas import FullQuotas
from ..statemachine.records import RecordStateMachine
from ..statemachine.rehearsal import PatchingRehearsal, Rehearsal
from ..statemachine.steps import ENDING_KINDS
from ..statemachine.unique_entries import written_content
from ..storage.checksums import Damaged
from .disk_admission import DiskAdmission, disk_full_error, must_fit_above_reserve
from .holds import Holds
from .leader_transfer import LeaderTransfers
from .lock_queues import LockQueues
from .pending import (
    AnchorOutOfRange,
    Applied,
    CommandAdmission,
    CommandId,
    PendingCommand,
    only_copy_damaged,
)
from .predictions import Predictions
from .preparations import CommandPreparation, Preparations, Steps
from .replicas import ReplicaSet
from .write_loop import WriteLoop

ANCHOR_AHEAD_MS_MAX = 24 * 3600 * 1000
"""How far an anchor may be ahead of the log time below feature level 2. The log time falls back if the leader of an
idle group changes, by up to six hours after one of release 0.1.0."""

SMALL_COMMAND_BYTES_MAX = 512
"""A smaller command has few and short index entries, so it is not parsed only to learn its cost."""

FORESEEN_BYTES_MAX = 16 * KIB
"""The leader looks up the unique entries of a command without a pause, so a larger one gets its verdict by the log."""


class ProposalLimits(NamedTuple):
    """The limits that apply to proposals. `GroupsConfig` explains them."""

    value_bytes_max: int
    preparing_work_max: int
    pending_bytes_max: int


class Origin(NamedTuple):
    """What `propose` must know about a client's command, beyond its bytes.

    `command_id` identifies a retry of a prepared command, whose logged bytes may differ. `ahead_ms_max` is how far its
    anchor may be ahead of the log time. `needed_claims` is set if the leader sees that the command gives a record a new
    value in a unique index, and lists those values. `is_foreground` makes background work yield to the command.
    """

    command_id: CommandId | None = None
    ahead_ms_max: int = ANCHOR_AHEAD_MS_MAX
    needed_claims: bytes | None = None
    is_foreground: bool = False


class Rehearsed(NamedTuple):
    """The result of rehearsing a command. `patch_results` are the additions that its patches need.

    `followed` are its operations on followed keys, with their additions: all of them, if it has patches.
    """

    patch_results: list[Addition]
    followed: Sequence[Operation]
    rehearsal: Rehearsal


NODE_ORIGIN = Origin()

BUILD_ID_PREFIX = b"build/"
"""Starts the request ids under which a build claims unique values."""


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
        self._value_bytes_max = limits.value_bytes_max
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
        self.full_quotas: FullQuotas | None = None
        """None while no quota is used up. admin/quota_sums.py keeps it current."""
        self.has_precise_conflicts = False
        """Whether the cluster has PRECISE_CONFLICTS_LEVEL."""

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

        # The command is a step of a transaction, or may have to wait for one.
        parsed = as_parsed(command, encoded)
        if parsed.step is not None and parsed.step_kind in ENDING_KINDS:
            self.preparations.dismiss(group, parsed.step.attempt)
        if parsed.step is not None and parsed.is_resolve:
            propose = partial(self._propose_settling, group, parsed, encoded)
        else:
            propose = partial(self._propose_unlocked, group, parsed, encoded, after)
        return self.lock_queues.submit(group, parsed, len(encoded), propose, timeout_s)

    def _propose_unlocked(
        self, group: int, command: Command | ParsedCommand, encoded: bytes, after: Command | ParsedCommand | None
    ) -> asyncio.Future[Applied]:
        """Propose a command that no lock holds up. Usually none of four reasons to prepare it holds."""
        machine = self._replica_set.state_machines.get(group)
        if not isinstance(machine, RecordStateMachine) or not self._replicas[group].is_leader:
            return self._propose_logged(group, command, encoded, ())  # nothing to prepare, or it raises NotLeader

        # 1. Its values may have entries in declared indexes.
        has_declared_indexes = machine.state.catalog_stamp != 0
        needs_index_entries = has_declared_indexes and bool(command.operations)
        # 2. It has patches, must follow the command `after`, or names a followed key. Only parsing shows its keys.
        needs_rehearsal = command.has_patches or after is not None
        if needs_rehearsal or self._predictions.followed:
            command = as_parsed(command, encoded)
            needs_rehearsal = needs_rehearsal or bool(self._predictions.followed_among(group, command.operations))
        # 3. It would overtake a command that waits to be prepared, and lock its key. (A rehearsal keeps order anyway.)
        others_wait = not needs_rehearsal and group in self.preparations.by_group
        would_overtake = others_wait and self._would_lock_waiting_keys(group, command)
        # 4. It may write under a quota that is used up.
        may_exceed_quota = self.full_quotas is not None and self.full_quotas.concern(command)
        if not (needs_index_entries or needs_rehearsal or would_overtake or may_exceed_quota):
            return self._propose_as_sent(group, machine, command, encoded)  # the usual exit

        parsed = as_parsed(command, encoded)
        steps = self._prepare(group, machine, parsed, encoded, after, needs_rehearsal=needs_rehearsal)
        attempt = b"" if parsed.step is None else parsed.step.attempt
        command_id = (group, xxh3_64_digest(encoded))
        preparation = CommandPreparation(command_id, len(encoded), parsed.operations, steps, attempt)
        return self.preparations.start(preparation, keeps_order=needs_rehearsal or would_overtake)

    def _propose_as_sent(
        self, group: int, machine: RecordStateMachine, command: Command | ParsedCommand, encoded: bytes
    ) -> asyncio.Future[Applied]:
        """Propose a command that needs no additions. Its operations are passed on only to estimate its cost."""
        # The stamp is 0 without declared indexes. With them, only commands without operations come here, such as a
        # resolution or the step that finishes a transaction.
        stamp = machine.state.catalog_stamp
        logged = wrap_command(encoded, stamp, ()) if stamp else encoded
        if isinstance(command, Command):  # not parsed yet, which is worth it only for a large one
            is_small = len(encoded) <= SMALL_COMMAND_BYTES_MAX  # then `()` lets its size stand for its cost
            return self._propose_logged(
                group, command, logged, () if is_small else parse_operations(command.operations)
            )
        if command.step is not None:  # a transaction's step: keep it parsed for when it is applied
            machine.expect(replace(command, catalog_stamp=stamp, logged=logged) if stamp else command)
        return self._propose_logged(group, command, logged, command.operations)

    def _propose_logged(
        self,
        group: int,
        command: Command | ParsedCommand,
        logged: bytes,
        operations: Sequence[Operation],
        command_id: CommandId | None = None,
        needed_claims: bytes | None = None,
    ) -> asyncio.Future[Applied]:
        """Work out the arguments of `propose` for a client's command, whose final bytes are `logged`.

        They are independent: the anchor to check; whether index builds yield to it (foreground); whether it is admitted
        under overload (urgent); and the space that it needs, estimated from `operations`, or else from its size.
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

        A command with `origin.needed_claims` is admitted like any other, but not logged. It gets the verdict
        NEEDS_CLAIMS, after which its gateway repeats it as a transaction. That verdict changes and promises nothing, so
        it does no harm if the log would have given another.

        Raises NotLeader, AnchorOutOfRange, Overloaded or Unavailable if the command was not appended and never will be.
        The future raises NotLeader for the same reason, and LeadershipLost if the outcome is unknown.
        """
        if self._admission.is_closed:
            raise Unavailable(Reason.DRAINING, "this node is stopping")
        replica = self._replicas.get(group)
        if replica is None or not replica.is_leader or not replica.is_healthy:
            raise self._replica_set.not_leader(group)
        command_id = origin.command_id or (group, xxh3_64_digest(command))
        repeated = self._admission.repeat(command_id)
        if repeated is not None:
            return repeated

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

        if origin.needed_claims is None and group not in self.holds.by_group:
            replica.propose(command, pending, mutations)
            self._write_loop.schedule(group)
        elif origin.needed_claims is None:  # a backup holds back the group's commands for a moment (holds.py)
            self.holds.by_group[group].commands.append(QueuedCommand(command, pending, mutations))
        else:
            verdict = encode_outcome(Verdict.NEEDS_CLAIMS, log_time_ms, effects=origin.needed_claims)
            # Not at once: callers take a future that is done already for a rejection.
            complete = partial(self._admission.complete, pending, Applied(verdict, replica.term, log_time_ms))
            asyncio.get_running_loop().call_soon(complete)
        return pending.future

    def _check_disk_space(self, replica: Replica[PendingCommand], command: bytes, stored_bytes: int) -> None:
        """Raise Overloaded (DISK_FULL) unless the disks have room for the command, or it needs none."""
        if self._support.is_disk_full or self._support.full_disks:
            try:
                self._disks.check(replica, command, self._clock.now())
            except Damaged as error:
                raise self._after_damage(replica.group, error) from error
        reserve, pending_bytes = self._admission.reserve, self._admission.pending_bytes
        has_room = self._support.is_disk_full or reserve.admits(pending_bytes + stored_bytes)
        if not has_room and must_fit_above_reserve(command):
            # The estimates for other commands are too high, and the next check of the device replaces them.
            is_temporary = reserve.would_admit_alone(stored_bytes)
            raise disk_full_error("the leader's disk has no room for this request", is_temporary=is_temporary)

    # Preparing a command

    def _would_lock_waiting_keys(self, group: int, command: Command | ParsedCommand) -> bool:
        """Whether a command is the part of a transaction, and locks a key of a command that waits to be prepared.

        It must not overtake that command, which would then meet the lock and have to start again.
        """
        if not isinstance(command, ParsedCommand) or command.step_kind != "prepare":
            return False
        return self.preparations.names_any(group, wanted_locks(command))

    def _prepare(
        self,
        group: int,
        machine: RecordStateMachine,
        command: ParsedCommand,
        encoded: bytes,
        after: Command | ParsedCommand | None,
        *,
        needs_rehearsal: bool,
    ) -> Steps:
        """Compute the additions of a command, and propose it with them.

        This is a generator, which yields whenever it has done some work, so that preparations.py can pause it. The
        additions are those of the catalog that is applied now. Under a later one, replicas reject the command (P15).
        """
        # A retry is recognized by what was sent. If it were computed again, it would build on its own pending result.
        stamp = machine.state.catalog_stamp
        command_id = (group, xxh3_64_digest(encoded, stamp))
        if (repeated := self._admission.repeat(command_id)) is not None:
            return repeated
        if command.has_patches and self._predictions.is_full(group):
            raise Overloaded(Reason.OVERLOADED, "too many patches wait for their commit", {"retry_after_ms": "50"})

        deriver: Deriver | None = None
        additions: list[Addition] = []
        rehearsed: Rehearsed | None = None
        needed_claims: bytes | None = None
        try:
            # 1. Index entries: derive those of the declared indexes from each value.
            if stamp:
                deriver, declared = machine.indexes.derivation(self._replica_set.engine)
                additions = yield from additions_to(command.operations, deriver, declared)
            operations: Sequence[Operation] = yield from with_additions(command.operations, additions)

            # 2. Quotas: replace each write that would exceed one by its refusal.
            if self.full_quotas is not None:
                read = self._expected_rows(group, machine)
                operations, additions = yield from self.full_quotas.refuse(operations, additions, read)
            size = len(encoded) + sum([len(added) for _, _, added in additions])

            # 3. Patches: compute their results, or note what this command leaves for the next patch.
            if needs_rehearsal:
                rehearsed = yield from self._rehearse(group, machine, command, operations, deriver, size)
                additions = sorted(additions + rehearsed.patch_results)
                operations = rehearsed.followed if command.has_patches else operations

            # 4. Claims: a new value in a unique index needs a transaction. Saying so now saves the gateway a commit.
            if additions and not needs_rehearsal and size <= FORESEEN_BYTES_MAX:
                needed_claims = machine.foresee_claims(command, operations, self._replica_set.engine)
        except Damaged as error:
            raise self._after_damage(group, error) from error

        if after is not None or is_transaction(command.operations):
            additions += self._command_level_additions(command, after)
        logged = wrap_command(encoded, stamp, additions) if additions or stamp else encoded
        outcome = self._propose_logged(group, command, logged, operations, command_id, needed_claims)
        if rehearsed is not None:
            is_part = command.step_kind == "prepare"  # it only locks its keys, and changes no record yet
            self._predictions.add(command_id, () if is_part else rehearsed.followed, rehearsed.rehearsal)
            self._admission.observe(command_id, self._predictions.complete)
        return outcome

    def _command_level_additions(self, command: ParsedCommand, after: Command | ParsedCommand | None) -> list[Addition]:
        """The additions that belong to no single operation."""
        additions: list[Addition] = []
        if self.has_precise_conflicts and compares_ranges(command.operations):
            additions.append((command.operation_count, PRECISE_CONFLICTS, b""))
        if after is not None:
            named = Command(after.request_id, after.anchor_ms, owner=after.owner)
            additions.append((command.operation_count, PREDECESSOR, named.encode()))
        return additions

    def _expected_rows(self, group: int, machine: RecordStateMachine) -> Callable[[bytes], bytes]:
        """A function that reads a key's row as it is expected to be after the pending commands."""
        log_time_ms = self._replicas[group].log_time_ms(self._clock.now())
        return partial(self._predictions.row, group, expiry_time_ms(machine.state, log_time_ms), machine.parts.locks)

    def _rehearse(
        self,
        group: int,
        machine: RecordStateMachine,
        command: ParsedCommand,
        operations: Sequence[Operation],
        deriver: Deriver | None,
        size: int,
    ) -> Sliced[Rehearsed]:
        """Run a command in memory, on the rows that are expected after the pending commands. Raises Damaged.

        `operations` are those of the command with their derived entries, and `size` is its size with these.
        """
        predictions, revision = self._predictions, machine.state.revision
        read = self._expected_rows(group, machine)
        yield from predictions.renew(group, read, revision)
        if not command.has_patches:
            followed = predictions.followed_among(group, operations)
            rehearsal = Rehearsal(read=read, revision=revision, step=command.step)
            yield from rehearsal.run(followed)
            return Rehearsed([], followed, rehearsal)
        predictions.follow(group, operations)
        patching = PatchingRehearsal(
            read=read,
            revision=revision,
            deriver=deriver,
            value_bytes_max=self._value_bytes_max,
            logged_bytes=size,
            full_quotas=self.full_quotas,
            step=command.step,
        )
        unique_names = machine.indexes.outline(self._replica_set.engine).unique_names_by_prefix if deriver else None
        results = yield from patching.compute(operations, unique_names)
        with_results = yield from with_additions(operations, results)
        return Rehearsed(results, with_results, patching)

    # Rare cases

    def may_defer(self, group: int, command: Command | ParsedCommand) -> bool:
        """Whether a command that was just proposed may be left without an outcome, while the next one gets one.

        In an ordered batch, the next command must then name it as its predecessor (`after`).
        """
        if command.owner is not None:
            return True  # at the least, it may find the table of outcomes full
        # A command without an owner comes from a gateway at feature level 1, at which no command may name a
        # predecessor. Each of the following shows that the cluster has a higher level by now.
        if group in self.preparations.by_group:
            return True
        state = self._replica_set.state_machines[group].state
        return bool(state.has_unique_index or state.prepared_parts or group in self.lock_queues.by_group)

    def _propose_settling(self, group: int, command: ParsedCommand, encoded: bytes) -> asyncio.Future[Applied]:
        """Propose a transaction's step that returns the outcome of an earlier step, or rules that step out for good.

        It is accepted whatever its anchor is, because keys stay locked until it is applied.
        """
        machine = self._replica_set.state_machines[group]
        assert isinstance(machine, RecordStateMachine), "the queue of locks has taken a step for the system group"
        machine.expect(command)
        log_time_ms = self._replicas[group].log_time_ms(self._clock.now())
        return self.propose(group, encoded, log_time_ms, max(1, command.operation_count), is_urgent=True)

    def _anchor_of_resolution(self, group: int, command: Command | ParsedCommand) -> int:
        """The anchor that `propose` checks for a command that asks for the outcome of an earlier request.

        Such a command is never too old for this leader's clock. The next leader's may be behind, and might still accept
        the original request. Only the log time of the entry that resolves it is binding for all later leaders.
        """
        replica = self._replicas.get(group)
        if replica is None:
            return command.anchor_ms
        return max(command.anchor_ms, replica.log_time_ms(self._clock.now()))

    def _after_damage(self, group: int, error: Damaged) -> Exception:
        """Begin the repair of the replica if there is another copy. Returns the error for the command."""
        if self._replica_set.rebuild_from_peers(group, str(error)):
            return self._replica_set.not_leader(group)
        return only_copy_damaged(group, error)


def as_parsed(command: Command | ParsedCommand, encoded: bytes) -> ParsedCommand:
    """A command from another node was parsed when it arrived. One from this node's gateway is parsed only if needed."""
    return command if isinstance(command, ParsedCommand) else parse_command(encoded)


def anchor_ahead_ms_max(command: Command | ParsedCommand) -> int:
    """How far the anchor of a command may be ahead of the leader's log time."""
    if command.finds_anchor:
        # Its anchor says when it was sent, and replicas reject it a minute after that (statemachine/anchor_notes.py).
        # A time in the future would extend that minute, and also the life of the anchor in an IN_DOUBT error.
        return 0
    is_from_level_1 = command.owner is None  # from feature level 2 on, every client's command names its user
    return ANCHOR_AHEAD_MS_MAX if is_from_level_1 else OWNED_ANCHOR_AHEAD_MS_MAX


def is_foreground(command: Command | ParsedCommand) -> bool:
    """Whether a command is a client's. Index builds slow down when those get slow, and must not count their own.

    Of the steps of a transaction, only the decision has the request id that tells them apart.
    """
    if command.step is not None and not command.step.HasField("decide"):
        return False
    return not command.request_id.startswith(BUILD_ID_PREFIX)


def with_additions(operations: Sequence[Operation], additions: Sequence[Addition]) -> Sliced[list[Operation]]:
    """The operations as replicas will apply them, with their additions merged in."""
    completed = list(operations)
    for position, kind, added in additions:
        operation_kind, key, content = completed[position]
        if kind == ENTRIES and operation_kind == SET:  # saves validating what this node has just derived
            completed[position] = SET, key, with_derived(content, added)
        else:
            completed[position] = with_addition(completed[position], kind, added)
        if len(added) > SMALL_COMMAND_BYTES_MAX:
            yield cost.parsing_work(added)
    return completed


def cost_of(logged: bytes, operations: Sequence[Operation]) -> cost.Cost:
    records = [(key, rest if kind == SET else written_content(kind, rest)) for kind, key, rest in operations]
    return cost.cost_to_append(len(logged), [(key, content) for key, content in records if content])


def holds_locks(command: Command | ParsedCommand) -> bool:
    """Whether a command is a later step of a transaction. Shedding it would waste the earlier steps (P13)."""
    return command.step is not None and (command.step.HasField("decide") or not command.operations)
