"""Limits the bandwidth of simulated machines. Connections share it packet by packet, as TCP roughly does."""

from collections import deque
from collections.abc import Callable

from .network import Network

PACKET_BYTES = 32 * 1024


class Flow:
    """One direction of a connection. It delivers messages in order, and at once if neither machine has a limit."""

    def __init__(self, network: Network, source: str, target: str, is_up: Callable[[], bool]) -> None:
        self.bytes_arrived = 0
        """Counted only under a limit."""
        self._network = network
        self._ports = ((source, "out"), (target, "in"))
        self._is_up = is_up
        self._packets: deque[tuple[int, Callable[[], None] | None]] = deque()

    def carry(self, size: int, deliver: Callable[[], None]) -> None:
        is_idle = not self._packets
        if is_idle and not self._network.bytes_per_s:
            deliver()
            return
        full, rest = divmod(size, PACKET_BYTES)
        self._packets.extend([(PACKET_BYTES, None)] * full)
        self._packets.append((rest, deliver))
        if is_idle:
            self._send_packet()

    def _send_packet(self) -> None:
        network = self._network
        size, _ = self._packets[0]
        arrives_at = network.now
        for port in self._ports:
            if (rate := network.bytes_per_s.get(port[0])) and self._is_up():
                network.busy_until[port] = max(network.now, network.busy_until.get(port, 0.0)) + size / rate
                arrives_at = max(arrives_at, network.busy_until[port])
        network.at(arrives_at, self._receive_packet)

    def _receive_packet(self) -> None:
        size, deliver = self._packets.popleft()
        if self._is_up():
            self.bytes_arrived += size
            self._network.bytes_carried += size
        if self._packets:
            self._send_packet()
        if deliver is not None:
            deliver()
