"""Measures how far this node's wall clock is from those of the other nodes. The result is only reported (P7).

Each heartbeat carries its sender's wall clock, and acknowledges an earlier heartbeat of the receiver. The sender read
its clock at some moment of that round trip, so the *offset* between the two clocks is known up to the round trip's
length (Cristian, 1989). Only the part that no delay can explain counts, so a slow link or a pause is never a skew.

An offset does not tell which of two clocks is wrong. The *skew* of this node is therefore its offset from the median of
all clocks. The processes of a machine share a clock, which counts once.
See docs/operate/troubleshoot.md, "A clock is wrong".
"""

from collections.abc import Callable, Iterable
from statistics import median_high, median_low

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat
from ringhold.ring.node import first_process_name

from ...base.runtime.clock import Clock
from ...state.raft.support import DRIFT_MAX


class ClockSkew:
    """A `HeartbeatRider` that compares wall clocks.

    `acknowledged_sent_at(peer, heartbeat)` returns when this node sent the heartbeat that this one acknowledges, or
    None if that is unknown. `name` is the name of this node, and `name_of(peer)` that of a peer.
    """

    def __init__(
        self,
        *,
        name: str,
        name_of: Callable[[str], str],
        acknowledged_sent_at: Callable[[str, Heartbeat], float | None],
        live_peers: Callable[[], Iterable[str]],
        wall_clock_ms: Callable[[], int],
        clock: Clock,
    ) -> None:
        self._machine = first_process_name(name)
        self._name_of = name_of
        self._acknowledged_sent_at = acknowledged_sent_at
        self._live_peers = live_peers
        self._wall_clock_ms = wall_clock_ms
        self._clock = clock
        self._offsets_s: dict[str, float] = {}
        """By peer, how far this node's clock was ahead of the peer's at its last heartbeat."""

    def complete_heartbeat(self, heartbeat: Heartbeat) -> None:
        heartbeat.wall_clock_ms = self._wall_clock_ms()

    def receive_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        sent_at = self._acknowledged_sent_at(peer_id, heartbeat)
        if sent_at is None or not heartbeat.HasField("wall_clock_ms"):
            self._offsets_s.pop(peer_id, None)
            return
        difference_s = (self._wall_clock_ms() - heartbeat.wall_clock_ms) / 1000
        round_trip_s = (self._clock.now() - sent_at) * (1 + DRIFT_MAX)
        self._offsets_s[peer_id] = proven_offset_s(difference_s, round_trip_s)

    def skew_s(self) -> float:
        """How far this node's clock is ahead of the median of the live machines; negative if it is behind."""
        peers = [peer for peer in self._live_peers() if peer in self._offsets_s]
        by_machine = {first_process_name(self._name_of(peer)): self._offsets_s[peer] for peer in peers}
        by_machine.pop(self._machine, None)
        return skew_from_median_s(by_machine.values())


def proven_offset_s(difference_s: float, round_trip_s: float) -> float:
    """How far the own clock is ahead of a peer's at least, if a reading that has just arrived is `difference_s` older.

    The reading has been under way for up to `round_trip_s`. That makes it older, but never newer.

    >>> proven_offset_s(20, 30), proven_offset_s(3_620, 30), proven_offset_s(-3_580, 30)
    (0, 3590, -3580)
    """
    if difference_s < 0:
        return difference_s
    return max(0, difference_s - round_trip_s)


def skew_from_median_s(offsets_s: Iterable[float]) -> float:
    """The offset of the own clock from the median of all, given its offsets from the others.

    If two halves of the machines disagree, either may be wrong, so both have a skew.

    >>> skew_from_median_s([0, -60]), skew_from_median_s([60, 60]), skew_from_median_s([-60]), skew_from_median_s([])
    (0, 60, -60, 0)
    """
    with_own = [0, *offsets_s]
    return max(median_low(with_own), median_high(with_own), key=abs)
