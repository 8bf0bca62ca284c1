"""How a command gets into the log of a group that this node leads, and why it may be rejected.

A client's command passes these steps in turn. The node's own commands begin at the last one.

* `propose_request` lets it wait for keys that transactions have locked (lock_queues.py).
* `_propose_unlocked` has it prepared if necessary (preparations.py). `_prepare` computes its *additions*, such as
  index entries and the results of patches, and wraps it with them and with the *stamp* of the index catalog.
* `_propose_logged` takes the final bytes, and works out their anchor, cost and urgency.
* `propose` checks leadership, disk space and load, and queues the bytes in the replica.

Commands from another node are checked in slices, but one request's commands are then proposed without a pause, which
preserves their order. The steps of transactions never wait for a checking slice.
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
    """What a client's command adds to a proposal: the id of its retries, and how far its anchor may be ahead.

    `needed_claims` are the effects of its verdict NEEDS_CLAIMS, if the leader foresees that.
    """

    command_id: CommandId | None = None
    ahead_ms_max: int = ANCHOR_AHEAD_MS_MAX
    needed_claims: bytes | None = None
    is_foreground: bool = False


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
        """Propose the command of a client's request; `encoded` is its encoding. See `propose`.

        It is applied only if the command `after` has an outcome by then. Otherwise its verdict is OTHER_BASE.
        If its keys are locked, it waits for most of `timeout_s`. Then the future raises KeysLocked.
        """
        machine = self._replica_set.state_machines.get(group)
        meets_locks = machine is not None and (machine.state.prepared_parts or group in self.lock_queues.by_group)
        if command.step is None and not meets_locks:
            return self._propose_unlocked(group, command, encoded, after)
        parsed = command if isinstance(command, ParsedCommand) else parse_command(encoded)
        if parsed.step is not None and parsed.step_kind in ENDING_KINDS:
            self.preparations.dismiss(group, parsed.step.attempt)
        if parsed.step is not None and parsed.is_resolve:  # whatever its anchor, because keys are locked until then
            propose = partial(self._propose_settling, group, parsed, encoded)
        else:
            propose = partial(self._propose_unlocked, group, parsed, encoded, after)
        return self.lock_queues.submit(group, parsed, len(encoded), propose, timeout_s)

    def may_defer(self, group: int, command: Command | ParsedCommand) -> bool:
        """Whether a command that was just proposed may be left without an outcome, while the next one gets one."""
        if command.owner is not None:
            return True  # at the least, it may find the table of outcomes full
        # Its gateway knows only feature level 1, at which no command names a predecessor. These show a higher level.
        if group in self.preparations.by_group:
            return True
        state = self._replica_set.state_machines[group].state
        return bool(state.has_unique_index or state.prepared_parts or group in self.lock_queues.by_group)

    def _propose_settling(self, group: int, command: ParsedCommand, encoded: bytes) -> asyncio.Future[Applied]:
        """Propose a step that *resolves* an earlier one: it returns that one's outcome, or rules it out for good."""
        machine = self._replica_set.state_machines[group]
        assert isinstance(machine, RecordStateMachine), "the queue of locks has taken a step for the system group"
        machine.expect(command)
        log_time_ms = self._replicas[group].log_time_ms(self._clock.now())
        return self.propose(group, encoded, log_time_ms, max(1, command.operation_count), is_urgent=True)

    def _propose_unlocked(
        self, group: int, command: Command | ParsedCommand, encoded: bytes, after: Command | ParsedCommand | None
    ) -> asyncio.Future[Applied]:
        """Propose a command that no lock holds up: now, or when it has been prepared."""
        machine = self._replica_set.state_machines.get(group)
        if not isinstance(machine, RecordStateMachine) or not self._replicas[group].is_leader:
            return self._propose_logged(group, command, encoded, ())  # nothing to prepare, or it raises NotLeader
        is_predicted = command.has_patches or after is not None
        if is_predicted or self._predictions.followed:
            command = command if isinstance(command, ParsedCommand) else parse_command(encoded)
            is_predicted = is_predicted or bool(self._predictions.followed_among(group, command.operations))
        keeps_order = is_predicted
        if not keeps_order and group in self.preparations.by_group and isinstance(command, ParsedCommand):
            # A waiting command would meet the locks of a part that overtakes it, and begin anew.
            keeps_order = command.step_kind == "prepare" and self.preparations.names_any(group, wanted_locks(command))
        is_limited = self.full_quotas is not None and self.full_quotas.concern(command)
        stamp = machine.state.catalog_stamp
        needs_entries = stamp and command.operations  # those of the declared indexes
        if keeps_order or is_limited or needs_entries:
            parsed = command if isinstance(command, ParsedCommand) else parse_command(encoded)
            steps = self._prepare(group, machine, parsed, encoded, after, is_predicted=is_predicted)
            attempt = b"" if parsed.step is None else parsed.step.attempt
            preparation = CommandPreparation(
                (group, xxh3_64_digest(encoded)), len(encoded), parsed.operations, steps, attempt
            )
            return self.preparations.start(preparation, keeps_order=keeps_order)
        logged = wrap_command(encoded, stamp, ()) if stamp else encoded
        if isinstance(command, ParsedCommand):
            if command.step is not None:
                machine.expect(replace(command, catalog_stamp=stamp, logged=logged) if stamp else command)
            return self._propose_logged(group, command, logged, command.operations)
        if len(encoded) <= SMALL_COMMAND_BYTES_MAX:
            return self._propose_logged(group, command, logged, ())
        return self._propose_logged(group, command, logged, parse_operations(command.operations))

    def _propose_logged(
        self,
        group: int,
        command: Command | ParsedCommand,
        logged: bytes,
        operations: Sequence[Operation],
        command_id: CommandId | None = None,
        needed_claims: bytes | None = None,
    ) -> asyncio.Future[Applied]:
        """Propose a command as it is `logged`. Its cost follows from `operations`, which have their additions."""
        anchor_ms = command.anchor_ms
        if command.is_resolve and (replica := self._replicas.get(group)) is not None:
            # Never too old for this leader's clock: the next leader's may be behind, and might still accept the
            # original request. Only the log time of the entry that resolves it is binding for all later leaders.
            anchor_ms = max(anchor_ms, replica.log_time_ms(self._clock.now()))
        ahead_ms_max = ANCHOR_AHEAD_MS_MAX if command.owner is None else OWNED_ANCHOR_AHEAD_MS_MAX
        if command.finds_anchor:
            # Its anchor limits its time under way, and that of a provisional anchor. Both must end before its note.
            ahead_ms_max = 0
        return self.propose(
            group,
            logged,
            anchor_ms,
            max(1, command.operation_count),
            origin=Origin(command_id, ahead_ms_max, needed_claims, is_foreground(command)),
            is_urgent=command.step is not None and holds_locks(command),
            stored_bytes=cost_of(logged, operations).stored if operations else 0,
        )

    def _after_damage(self, group: int, error: Damaged) -> Exception:
        """Begin the repair of the replica if there is another copy. Returns the error for the command."""
        if self._replica_set.rebuild_from_peers(group, str(error)):
            return self._replica_set.not_leader(group)
        return only_copy_damaged(group, error)

    def _prepare(
        self,
        group: int,
        machine: RecordStateMachine,
        command: ParsedCommand,
        encoded: bytes,
        after: Command | ParsedCommand | None,
        *,
        is_predicted: bool,
    ) -> Steps:
        """Propose a command with its additions, for the applied catalog. Under a later one, replicas reject it (P15).

        `is_predicted`: it has patches, must follow a command, or changes what the next patch is computed from.
        """
        # A repetition is known by what was sent: computed again, it would build on its own pending result.
        stamp = machine.state.catalog_stamp
        command_id = (group, xxh3_64_digest(encoded, stamp))
        if (repeated := self._admission.repeat(command_id)) is not None:
            return repeated
        if command.has_patches and self._predictions.is_full(group):
            raise Overloaded(Reason.OVERLOADED, "too many patches wait for their commit", {"retry_after_ms": "50"})
        deriver: Deriver | None = None
        additions: list[Addition] = []
        rehearsal: Rehearsal | None = None
        needed_claims: bytes | None = None
        try:
            if stamp:
                deriver, declared = machine.indexes.derivation(self._replica_set.engine)
                additions = yield from additions_to(command.operations, deriver, declared)
            operations: Sequence[Operation] = yield from with_additions(command.operations, additions)
            if self.full_quotas is not None:
                read = self._expected_rows(group, machine)
                operations, additions = yield from self.full_quotas.refuse(operations, additions, read)
            size = len(encoded) + sum([len(added) for _, _, added in additions])
            if is_predicted:
                results, followed, rehearsal = yield from self._rehearse(
                    group, machine, command, operations, deriver, size
                )
                additions = sorted(additions + results)
                operations = followed if command.has_patches else operations
            elif additions and size <= FORESEEN_BYTES_MAX:
                needed_claims = machine.foresee_claims(command, operations, self._replica_set.engine)
        except Damaged as error:
            raise self._after_damage(group, error) from error
        if after is not None or is_transaction(command.operations):
            additions += self._command_level_additions(command, after)
        logged = wrap_command(encoded, stamp, additions) if additions or stamp else encoded
        outcome = self._propose_logged(group, command, logged, operations, command_id, needed_claims)
        if rehearsal is not None:
            is_part = command.step_kind == "prepare"  # it changes no record yet
            self._predictions.add(command_id, () if is_part else followed, rehearsal)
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
    ) -> Sliced[tuple[list[Addition], Sequence[Operation], Rehearsal]]:
        """The results of the patches, the followed operations with them, and their rehearsal. Raises Damaged.

        `operations` are those of the command with their derived entries, and `size` is its size with these.
        """
        predictions, revision = self._predictions, machine.state.revision
        read = self._expected_rows(group, machine)
        yield from predictions.renew(group, read, revision)
        if not command.has_patches:
            followed = predictions.followed_among(group, operations)
            rehearsal = Rehearsal(read=read, revision=revision, step=command.step)
            yield from rehearsal.run(followed)
            return [], followed, rehearsal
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
        return results, (yield from with_additions(operations, results)), patching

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

        If the same command is already pending here, it is not appended again. The future then has the same outcome.
        It is known by its bytes, or else by `origin.command_id`.

        `mutations` is the number of mutations in the command. A full disk rejects commands that need space, but not
        those of the system group: they may admit the node that brings space. An urgent command is not rejected for
        slow commits or compactions. `stored_bytes` is its `Cost.stored`, if that is known to exceed its size.

        A command with `origin.needed_claims` is admitted like any other, and then gets its verdict without an entry.
        NEEDS_CLAIMS changes and promises nothing, so it does no harm if the log would have given another verdict.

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
        if origin.needed_claims is not None:
            verdict = encode_outcome(Verdict.NEEDS_CLAIMS, log_time_ms, effects=origin.needed_claims)
            # Not at once: callers take a future that is done already for a rejection.
            complete = partial(self._admission.complete, pending, Applied(verdict, replica.term, log_time_ms))
            asyncio.get_running_loop().call_soon(complete)
        elif group in self.holds.by_group:
            self.holds.by_group[group].commands.append(QueuedCommand(command, pending, mutations))
        else:
            replica.propose(command, pending, mutations)
            self._write_loop.schedule(group)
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


def is_foreground(command: Command | ParsedCommand) -> bool:
    """Whether the pacer watches the command. A build must not mistake its own commands for those of clients.

    Of the steps of a transaction, only the decision has the request id that tells them apart.
    """
    if command.step is not None and not command.step.HasField("decide"):
        return False
    return not command.request_id.startswith(BUILD_ID_PREFIX)


def with_additions(operations: Sequence[Operation], additions: Sequence[Addition]) -> Sliced[list[Operation]]:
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
