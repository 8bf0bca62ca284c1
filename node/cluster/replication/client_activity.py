"""Knows whether any client is at work, on this node or on a peer. Only without one may a job use the whole machine.

The steps of a job load every replica, so each heartbeat says whether its sender has clients. Calls are noticed by their
counters, once in each round of heartbeats, which adds nothing to the path of a request. Pure.
"""

from collections.abc import Callable
from math import inf

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat

from ...state.raft.support import HEARTBEAT_INTERVAL_S
from .pacer import IDLE_AFTER_S, Pacer

PEER_REPORT_S = 3 * HEARTBEAT_INTERVAL_S
"""How long a peer counts as having clients after it has said so. One late heartbeat must not end that."""


class ClientActivity:
    def __init__(self, pacer: Pacer) -> None:
        self._pacer = pacer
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
        return now - self._called_at < IDLE_AFTER_S or not self._pacer.is_idle(now)

    def receive(self, heartbeat: Heartbeat, now: float) -> None:
        if not heartbeat.has_no_clients:
            self._reported_at = now

    def is_quiet(self, now: float) -> bool:
        """Whether neither this node nor a peer has clients."""
        return not self.has_clients(now) and now - self._reported_at >= PEER_REPORT_S
