"""Keeps the log time of idle groups with TTLs across elections and restarts, without log entries.

Leaders send clock readings in heartbeats, and each node stores those of all its replicas in one row. An election or a
restart loses at most the sum of both intervals, which must stay below a second (docs/guide/records.md).
"""

from collections.abc import Callable
from math import inf

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat

from ...state.raft.clock_readings import decode_readings, encode_readings
from ...state.raft.replica import Replica
from ...state.raft.support import Support
from ...state.storage.checksums import Damaged, add_checksum, verify_checksum
from ...state.storage.keyspace import node_key
from .expiry import TIME_INTERVAL_S, expiring
from .pending import PendingCommand
from .replicas import ReplicaSet
from .write_loop import WriteLoop

CLOCKS_KEY = node_key("clocks")

HEARTBEATS_PER_READING = 2


class LogClocks:
    def __init__(self, *, replica_set: ReplicaSet, support: Support, write_loop: WriteLoop) -> None:
        self._replica_set = replica_set
        self._replicas = replica_set.replicas
        self._support = support
        self._write_loop = write_loop
        self._with_ttls: list[Replica[PendingCommand]] = []
        self._store_at = -inf

    def resume(self, report: Callable[[Damaged], None]) -> None:
        """Continue from the stored readings, once the replicas are open. A damaged row is reported and replaced."""
        stored = self._replica_set.engine.get(CLOCKS_KEY)
        if stored is None:
            return
        try:
            self.adopt(verify_checksum(stored), leader=None)
        except (Damaged, ValueError) as error:
            report(Damaged(str(error)))
            self._write_loop.store_node_row(CLOCKS_KEY, add_checksum(b""))

    def adopt(self, readings: bytes, *, leader: str | None) -> None:
        """Advance the clocks of the replicas that follow `leader`. Raises ValueError."""
        for reading in decode_readings(readings):
            replica = self._replicas.get(reading[0])
            if replica is not None and replica.leader == leader:
                replica.adopt_clock_reading(reading)

    def add_readings(self, heartbeat: Heartbeat, peer: str, now: float) -> None:
        """Add the readings of the groups that this node leads and the peer replicates, to every second heartbeat."""
        if self._with_ttls and not heartbeat.number % HEARTBEATS_PER_READING:
            heartbeat.clock_readings = encode_readings(
                replica.clock_reading(now)
                for replica in self._with_ttls
                if replica.leader_state is not None and peer in replica.leader_state.progress
            )

    def tick(self, now: float) -> None:
        if now < self._store_at:
            return
        self._store_at = now + TIME_INTERVAL_S
        machines = expiring(self._replica_set.state_machines, self._replicas)
        self._with_ttls = [self._replicas[group] for group, _ in machines]
        has_room = not self._support.is_disk_full or self._support.disk_room.for_deletes > 0
        if self._with_ttls and has_room:
            readings = encode_readings(replica.clock_reading(now) for replica in self._with_ttls)
            self._write_loop.store_node_row(CLOCKS_KEY, add_checksum(readings))
