"""Tells all background work what clients are doing. Only in an *idle* cluster may a job use the whole machine.

A job loads every replica, so each heartbeat says whether its sender has clients. Calls are noticed by their
counters, once in each round of heartbeats, which adds nothing to the path of a request. Pure.
"""

from collections.abc import Callable
from enum import Enum, auto
from math import inf

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat

from ...state.raft.support import HEARTBEAT_INTERVAL_S
from .command_latency import CommandLatency

IDLE_AFTER_S = 1.0
"""How long a call or a write counts. Raising it slows a build that follows an import."""

PEER_REPORT_S = 3 * HEARTBEAT_INTERVAL_S
"""How long a peer counts as having clients after it has said so. One late heartbeat must not end that."""


class Load(Enum):
    IDLE = auto()
    """No client works with records, on this node or on a peer."""
    CALLS = auto()
    """Some do, but none writes to a partition that this node leads."""
    WRITES = auto()
    """Clients write to a partition that this node leads."""


class ClientActivity:
    def __init__(self, command_latency: CommandLatency) -> None:
        self._command_latency = command_latency
        self._has_had_calls: Callable[[], bool] = lambda: False
        self._called_at = -inf
        self._reported_at = -inf

    def watch(self, has_had_calls: Callable[[], bool]) -> None:
        """Begin to follow the node's servers. The function says whether a client has called since it last ran."""
        self._has_had_calls = has_had_calls

    def has_clients(self, now: float) -> bool:
        """Whether clients have recently called this node, or written to a partition that it leads."""
        if self._has_had_calls():
            self._called_at = now
        return now - max(self._called_at, self._command_latency.last_command_at) < IDLE_AFTER_S

    def receive(self, heartbeat: Heartbeat, now: float) -> None:
        if not heartbeat.has_no_clients:
            self._reported_at = now

    def load(self, now: float) -> Load:
        if now - self._command_latency.last_command_at < IDLE_AFTER_S:
            return Load.WRITES
        return Load.CALLS if self.has_clients(now) or now - self._reported_at < PEER_REPORT_S else Load.IDLE
