"""How a command gets into the log of a group that this node leads, and why it may be rejected."""

import asyncio

from xxhash import xxh3_64_digest

from ...api.errors import Overloaded, Reason, Unavailable
from ...ring.topology import SYSTEM_GROUP
from ..raft.support import Support
from ..runtime.clock import Clock
from ..statemachine.dedupe import DEDUPE_WINDOW_MS, OWNED_ANCHOR_AHEAD_MS_MAX
from ..statemachine.derivation import additions_to
from ..statemachine.operations import Command, ParsedCommand, needs_space, parse_command, parse_operations, wrap_command
from ..statemachine.records import RecordStateMachine
from ..storage.checksums import Damaged
from .leader_transfer import LeaderTransfers
from .pending import (
    AnchorOutOfRange,
    Applied,
    CommandAdmission,
    only_copy_damaged,
)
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
    ) -> None:
        self._clock = clock
        self._support = support
        self._replicas = replica_set.replicas
        self._replica_set = replica_set
        self._admission = admission
        self._transfers = transfers
        self._write_loop = write_loop

    def propose_request(self, group: int, command: Command | ParsedCommand, encoded: bytes) -> asyncio.Future[Applied]:
        """Propose the command of a client's request; `encoded` is its encoding. See `propose`."""
        anchor_ms = command.anchor_ms
        if command.is_resolve and (replica := self._replicas.get(group)) is not None:
            # Never too old for this leader's clock: the next leader's may be behind, and might still accept the
            # original request. Only the log time of the entry that resolves it is binding for all later leaders.
            anchor_ms = max(anchor_ms, replica.log_time_ms(self._clock.now()))
        ahead_ms_max = ANCHOR_AHEAD_MS_MAX if command.owner is None else OWNED_ANCHOR_AHEAD_MS_MAX
        machine = self._replica_set.state_machines.get(group)
        if machine is not None and machine.state.catalog_stamp and isinstance(machine, RecordStateMachine):
            encoded = self._with_derived_entries(group, machine, command, encoded)
        return self.propose(group, encoded, anchor_ms, max(1, command.operation_count), ahead_ms_max=ahead_ms_max)

    def _with_derived_entries(
        self, group: int, machine: RecordStateMachine, command: Command | ParsedCommand, encoded: bytes
    ) -> bytes:
        """Wrap a command for the applied catalog. If the log has a later one, the replicas reject it (P15)."""
        try:
            deriver, declared = machine.indexes.derivation(self._replica_set.engine)
        except Damaged as error:
            if self._replica_set.rebuild_from_peers(group, str(error)):
                raise self._replica_set.not_leader(group) from error
            raise only_copy_damaged(group, error) from error
        operations = command.operations if isinstance(command, ParsedCommand) else parse_operations(command.operations)
        return wrap_command(encoded, machine.state.catalog_stamp, additions_to(operations, deriver, declared))

    def propose(
        self, group: int, command: bytes, anchor_ms: int, mutations: int = 1, *, ahead_ms_max: int = ANCHOR_AHEAD_MS_MAX
    ) -> asyncio.Future[Applied]:
        """Propose a command. The future returns its outcome when the command is committed and applied.

        If the same command is already pending here, it is not appended again. The future then has the same outcome.

        `mutations` is the number of mutations in the command. A full disk rejects commands that need space, but not
        those of the system group: they may admit the node that brings space.

        Raises NotLeader, AnchorOutOfRange, Overloaded or Unavailable if the command was not appended and never will be.
        The future raises NotLeader for the same reason, and LeadershipLost if the outcome is unknown.
        """
        if self._admission.is_closed:
            raise Unavailable(Reason.DRAINING, "this node is stopping")
        replica = self._replicas.get(group)
        if replica is None or not replica.is_leader or not replica.is_healthy:
            raise self._replica_set.not_leader(group)
        command_id = (group, xxh3_64_digest(command))
        repeated = self._admission.repeat(command_id)
        if repeated is not None:
            return repeated
        is_a_disk_full = self._support.is_disk_full or self._support.full_disks
        if is_a_disk_full and group != SYSTEM_GROUP and grows_data(parse_command(command)):
            self._transfers.check_disk_space(replica, self._clock.now())
        if self._write_loop.refuses_commands and group != SYSTEM_GROUP:
            reason = "the storage engine is written to faster than it can compact its files"
            raise Overloaded(Reason.OVERLOADED, reason, {"retry_after_ms": "200"})
        now = self._clock.now()
        log_time_ms = replica.log_time_ms(now)
        if not log_time_ms - DEDUPE_WINDOW_MS < anchor_ms <= log_time_ms + ahead_ms_max:
            raise AnchorOutOfRange(log_time_ms)
        pending = self._admission.admit(command_id, len(command), now)
        replica.propose(command, pending, mutations)
        self._write_loop.schedule(group)
        return pending.future


def grows_data(command: ParsedCommand) -> bool:
    """Whether a full disk must reject the command. An index can always be dropped."""
    if command.index_command is not None:
        return any(record.entries for record in command.index_command.step.records)
    return needs_space(command.operations)
