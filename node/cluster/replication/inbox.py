"""Passes the Raft messages and heartbeats of other nodes to the local replicas."""

from collections.abc import Iterable, Sequence

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat, RaftMessage
from ringhold.ring.topology import SYSTEM_GROUP

from ...base.runtime.clock import Clock
from ...base.runtime.log_limit import LogRateLimit
from ...state.raft.log import Entry
from ...state.raft.messages import APPEND
from ...state.raft.replica import Replica
from ...state.raft.support import Support
from ...state.raft.validation import InvalidMessage, decode_entries
from ...state.statemachine.contract import UnknownCommand
from ...state.statemachine.records import parse_commands
from .client_activity import ClientActivity
from .events import (
    ReplicaStatusChanged,
)
from .heartbeats import Heartbeats
from .log_clocks import LogClocks
from .pending import (
    PendingCommand,
)
from .replicas import ReplicaSet
from .write_loop import WriteLoop

BACKLOG_DELAY_S = 0.5
"""A frame that is older on arrival has waited in a queue. Its age includes up to one heartbeat interval."""

BACKLOG_HOLD_S = 2.0
"""How long a backlog is reported. It must bridge the time between two large frames, and delays leadership returns."""


class RaftInbox:
    """The `RaftReceiver` of a node (peers/raft_exchange.py)."""

    def __init__(
        self,
        *,
        clock: Clock,
        support: Support,
        replica_set: ReplicaSet,
        heartbeats: Heartbeats,
        client_activity: ClientActivity,
        log_clocks: LogClocks,
        write_loop: WriteLoop,
    ) -> None:
        self._clock = clock
        self._support = support
        self._replicas = replica_set.replicas
        self._replica_set = replica_set
        self._state_machines = replica_set.state_machines
        self._heartbeats = heartbeats
        self._client_activity = client_activity
        self._log_clocks = log_clocks
        self._write_loop = write_loop
        self._unreadable_limit = LogRateLimit()
        self.cluster_groups = range(2**32)
        """The groups that the cluster has. Messages of other groups are invalid."""

    def session_began(self, peer_id: str) -> None:
        """Begin a new epoch of support and probe the peer again, because earlier messages may be lost."""
        now = self._clock.now()
        self._support.withdraw(peer_id, now)
        self._write_loop.needs_ticks.set()
        for replica in self._replicas.values():
            replica.session_changed(peer_id, now)

    session_ended = session_began  # both may lose messages

    def receive(self, peer_id: str, messages: Sequence[RaftMessage], last_received_heartbeat: int) -> None:
        """Handle the Raft messages of a frame. Raises InvalidMessage if the peer can't have followed the protocol.

        The peer made them after it had received this node's heartbeat `last_received_heartbeat` (0 if none). A message
        with commands that this version can't read is ignored, because its sender may be newer. The group then has one
        replica less, until this node is updated.
        """
        now = self._clock.now()
        sent_after = (
            self._support.heartbeat_sent_at(peer_id, last_received_heartbeat) if last_received_heartbeat else None
        )
        is_late = sent_after is not None and now - sent_after > BACKLOG_DELAY_S * self._support.timeout_factor
        for message in messages:
            replica = self._replicas.get(message.group)
            if (
                replica is not None
                and peer_id != replica.leader  # a leader that has removed itself still says that it steps down
                and peer_id not in replica.configurations.newest.replica_ids
                and not replica.configurations.may_have_member(peer_id, message.source_replica)
            ):
                continue  # the sender was removed from the group
            if replica is None or message.target_replica != replica.replica_id:
                if message.group not in self.cluster_groups:
                    raise InvalidMessage(f"there is no group {message.group}")
                replica = self._replica_set.handle_unknown_replica(peer_id, message)
            if replica is None:
                continue
            entries = None
            if message.kind == APPEND:
                entries = decode_entries(message)
                # Committed entries beyond these are still waiting at the leader.
                is_late |= bool(entries) and message.commit > entries[-1].index
                try:
                    self._parse_commands(replica, entries)
                except UnknownCommand as error:
                    self._report_unreadable(peer_id, message.group, error, now)
                    continue
            self._write_loop.carry_out(replica, replica.step(peer_id, message, now, sent_after, entries))
        if messages and messages[-1].commit_only:
            self._write_loop.schedule_rare_deferred(now)
        if is_late:
            self._support.backlog_until = now + BACKLOG_HOLD_S

    def _report_unreadable(self, peer_id: str, group: int, error: UnknownCommand, now: float) -> None:
        if (skipped := self._unreadable_limit.admit(peer_id, now)) is not None:
            figures = {"group": group, "leader": peer_id, "error": str(error), "skipped": skipped}
            self._write_loop.publish(ReplicaStatusChanged("entries_unreadable", figures))

    def _parse_commands(self, replica: Replica[PendingCommand], entries: Iterable[Entry]) -> None:
        """Parse the entries that are not committed here. Raises UnknownCommand if this version can't apply one."""
        state_machine = self._state_machines.get(replica.group)
        for entry in entries:
            if entry.index <= replica.commit_index:
                continue
            if state_machine is not None:
                state_machine.parse(entry.index, entry.content)
            elif replica.group != SYSTEM_GROUP:  # it waits for a snapshot
                parse_commands(entry.content)

    def receive_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        now = self._clock.now()
        if self._heartbeats.receive(peer_id, heartbeat, now):
            self._write_loop.needs_ticks.set()
        self._client_activity.receive(heartbeat, now)
        if heartbeat.clock_readings:
            self._log_clocks.adopt(heartbeat.clock_readings, leader=peer_id)
        if heartbeat.digest_differs:
            for replica in self._replicas.values():
                self._write_loop.carry_out(replica, replica.probe_member(peer_id, now))

    def last_received_heartbeat(self, peer_id: str) -> int:
        """The number of the newest heartbeat that was received from the peer in this session; 0 if none."""
        return self._support.last_received_heartbeat(peer_id)
