"""Cleans up after backups: leaders end consistent snapshots and journals whose lease is over.

A *sweep* is the command that ends them and deletes their rows.
"""

import asyncio
from collections.abc import Container
from contextlib import suppress
from functools import partial
from math import inf

from ringhold.api.errors import Overloaded, Unavailable
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import AbandonedInstant
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand

from ...state.raft.support import Support
from ...state.statemachine.backup_commands import encode_backup_command
from ...state.statemachine.consistent_snapshots import SWEPT_ROWS_MAX
from ...state.statemachine.records import RecordStateMachine
from .pending import AnchorOutOfRange, Applied
from .proposals import Proposals
from .replicas import ReplicaSet

IDLE_INTERVAL_S = 0.5
"""How often the groups are looked at while none needs a sweep."""

SWEEPS_MAX = 2
"""The most sweeps in progress on one node. Raising it frees space sooner, and delays the commands of clients."""

ABANDONED_AFTER_S = 90.0
"""A lease that is not renewed for this long counts as abandoned. Ringhold's clients renew it every 30 s."""


class ConsistentSnapshotSweeper:
    """Proposes the sweeps for the groups that this node leads, and notices abandoned consistent snapshots."""

    def __init__(self, *, replica_set: ReplicaSet, proposals: Proposals, support: Support) -> None:
        self._replica_set = replica_set
        self._proposals = proposals
        self._support = support
        self._due_at = -inf
        self._sweeping: set[int] = set()
        self._lease_seen_at: dict[tuple[int, bytes, int], float] = {}
        """When this node first saw each (group, snapshot id, end of its lease). The state has no time of renewal."""
        self._abandoned: list[tuple[int, bytes, int]] = []
        """(group, snapshot id, milliseconds left of its lease), as of the last tick."""

    def abandoned(self, groups: Container[int]) -> list[AbandonedInstant]:
        """The consistent snapshots of these groups whose readers seem to be gone."""
        left_ms = {snapshot: left for group, snapshot, left in self._abandoned if group in groups}
        return [AbandonedInstant(id=snapshot, lease_left_ms=left) for snapshot, left in left_ms.items()]

    @property
    def is_sweeping(self) -> bool:
        return bool(self._sweeping)

    def tick(self, now: float) -> None:
        """Propose sweeps for the first groups that need one."""
        if now < self._due_at:
            return
        self._due_at = now + IDLE_INTERVAL_S
        is_disk_full = self._support.is_disk_full or bool(self._support.full_disks)
        seen_before = self._lease_seen_at
        self._lease_seen_at = {}
        self._abandoned = []
        for group, machine in self._replica_set.state_machines.items():
            if not (machine.state.instants or machine.state.journals) or not isinstance(machine, RecordStateMachine):
                continue
            replica = self._replica_set.replicas[group]
            log_time_ms = replica.log_time_ms(now)
            for snapshot in machine.state.instants:
                lease = (group, snapshot.id, snapshot.until_ms)
                self._lease_seen_at[lease] = seen_before.get(lease, now)
                if not snapshot.has_ended and now - self._lease_seen_at[lease] >= ABANDONED_AFTER_S:
                    self._abandoned.append((group, snapshot.id, max(0, snapshot.until_ms - log_time_ms)))
            kept = (machine.consistent_snapshots, machine.journals)
            if replica.is_leader and any(each.needs_sweep(log_time_ms, is_disk_full=is_disk_full) for each in kept):
                self._due_at = now
                if len(self._sweeping) < SWEEPS_MAX and group not in self._sweeping:
                    with suppress(Overloaded, Unavailable, AnchorOutOfRange):  # the next tick tries again
                        self._propose(group, log_time_ms, is_disk_full)

    def _propose(self, group: int, log_time_ms: int, is_disk_full: bool) -> None:
        command = encode_backup_command(BackupCommand(sweep=BackupCommand.Sweep(is_disk_full=is_disk_full)))
        outcome = self._proposals.propose(group, command, log_time_ms, SWEPT_ROWS_MAX)
        self._sweeping.add(group)
        outcome.add_done_callback(partial(self._end_sweep, group))

    def _end_sweep(self, group: int, outcome: "asyncio.Future[Applied]") -> None:
        self._sweeping.remove(group)
        outcome.exception()  # the leadership may be lost: then the next leader sweeps
