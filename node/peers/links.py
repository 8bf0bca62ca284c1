"""Decides whether the link to each peer works: all of its carriers, in both directions.

Heartbeats alone would make a peer seem alive while its Raft messages or requests do not arrive. So frames are numbered,
each heartbeat announces the last ones, and the receiver says in its own heartbeats what it misses. Both ends then agree
on the state of the link, without any further message. See docs/internals/network.md.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from enum import Enum
from math import ceil, inf

from ...api._internal.backoff import longest_pause_s
from ...api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat
from ..raft.support import HEARTBEAT_INTERVAL_S, SUPPORT_S, LinkState
from ..runtime.clock import Clock

CHECK_INTERVAL_S = HEARTBEAT_INTERVAL_S
"""Silence is counted in checks, not in seconds: after a pause of this process, messages wait in its sockets."""

STALL_S = 0.6
"""How long a session may be closed, or deliver no frame although one was announced. Higher: writes wait longer for a
leader with a silent connection. Lower: a lost packet or a large frame looks like a failure."""

HOLD_DOWN_S_MIN = 2.0
HOLD_DOWN_S_MAX = 30.0
"""How long a link that has failed must work before leaderships are transferred over it. Each failure doubles the time,
as in the route flap damping of BGP (RFC 2439)."""

FORGET_S = 60.0
"""A link that has worked for this long starts with the shortest hold-down again."""


class Carrier(Enum):
    """The kinds of sessions."""

    REQUESTS = "requests"
    RAFT = "raft"


@dataclass(frozen=True, slots=True)
class LinkChanged:
    """`hold_down_s`: how long the link has to work after its last failure; 0 if none is remembered."""

    peer_id: str
    state: LinkState
    hold_down_s: float


@dataclass(slots=True)
class FrameNumbers:
    """The last frames of a session, counted from 1. Its queue sets `sent` and `received`."""

    is_open: bool = False
    sent: int = 0
    received: int = 0
    announced: int = 0
    """The last frame that the peer has sent, as of its newest heartbeat. Always 0 if the peer is of release 0.1."""
    received_at_check: int = 0
    stalled_checks: int = 0

    def check(self) -> None:
        """A session that is behind but delivers frames is only busy."""
        is_waiting = self.announced > self.received == self.received_at_check
        self.stalled_checks = self.stalled_checks + 1 if is_waiting or not self.is_open else 0
        self.received_at_check = self.received


@dataclass(slots=True)
class Link:
    """What this node knows about its connections to one peer."""

    sessions: dict[Carrier, FrameNumbers] = field(default_factory=lambda: {each: FrameNumbers() for each in Carrier})
    newest: Heartbeat = field(default_factory=Heartbeat)
    silent_checks: int = 0
    state: LinkState = LinkState.STEADY
    works_since: float = inf
    """When all carriers began to work; inf if they have not since the last failure, or since the peer's start."""
    failures: int = 0

    @property
    def hold_down_s(self) -> float:
        return longest_pause_s(self.failures - 1, HOLD_DOWN_S_MIN, HOLD_DOWN_S_MAX) if self.failures else 0.0


class Links:
    """The links of this node. `publish` is called when the state of one changes; at first all count as STEADY."""

    def __init__(self, *, clock: Clock, publish: Callable[[LinkChanged], None], timeout_factor: float = 1.0) -> None:
        self._clock = clock
        self._publish = publish
        self._stalled_checks_max = round(STALL_S * timeout_factor / CHECK_INTERVAL_S)
        self._silent_checks_max = ceil(SUPPORT_S * timeout_factor / CHECK_INTERVAL_S)
        self._links: dict[str, Link] = {}

    def set_peers(self, peer_ids: Iterable[str]) -> None:
        self._links = {peer_id: self._links.get(peer_id) or Link() for peer_id in peer_ids}

    def session_began(self, peer_id: str, carrier: Carrier) -> FrameNumbers:
        """The numbers of the new session. The caller keeps them current, and resets `is_open` at its end."""
        numbers = FrameNumbers(is_open=True)
        if peer_id in self._links:
            self._links[peer_id].sessions[carrier] = numbers
        return numbers

    def complete_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        """Adds what this node has sent, and what it misses. Not what the peer misses: that would return forever."""
        link = self._links.get(peer_id)
        if link is not None:
            heartbeat.last_frame = link.sessions[Carrier.REQUESTS].sent
            heartbeat.last_raft_frame = link.sessions[Carrier.RAFT].sent
            heartbeat.misses_requests = self._misses_requests(link)
            heartbeat.misses_raft = self._is_stalled(link, Carrier.RAFT)

    def receive_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        link = self._links.get(peer_id)
        if link is None or (heartbeat.generation, heartbeat.number) <= (link.newest.generation, link.newest.number):
            return
        if heartbeat.generation > link.newest.generation:  # a restart is no failure of the link
            link.failures, link.works_since = 0, inf
        link.newest, link.silent_checks = heartbeat, 0
        link.sessions[Carrier.REQUESTS].announced = heartbeat.last_frame
        link.sessions[Carrier.RAFT].announced = heartbeat.last_raft_frame
        self._update(peer_id, link)

    async def run(self, on_down: Callable[[str], None]) -> None:
        """Check all links until cancelled. `on_down` is called with the peer of each that is DOWN, at every check."""
        while True:
            began = self._clock.now()
            await self._clock.sleep(CHECK_INTERVAL_S)
            if self._clock.now() - began > 2 * CHECK_INTERVAL_S:
                continue  # this process is too busy to read, so what it misses says nothing about a link
            for peer_id, link in self._links.items():
                link.silent_checks += 1
                for numbers in link.sessions.values():
                    numbers.check()
                self._update(peer_id, link)
                if link.state is LinkState.DOWN:
                    on_down(peer_id)

    def _misses_requests(self, link: Link) -> bool:
        return link.silent_checks >= self._silent_checks_max or self._is_stalled(link, Carrier.REQUESTS)

    def _is_stalled(self, link: Link, carrier: Carrier) -> bool:
        return link.sessions[carrier].stalled_checks >= self._stalled_checks_max

    def _update(self, peer_id: str, link: Link) -> None:
        now = self._clock.now()
        if now - link.works_since >= FORGET_S:
            link.failures = 0
        is_down = self._misses_requests(link) or link.newest.misses_requests
        if is_down or self._is_stalled(link, Carrier.RAFT) or link.newest.misses_raft:
            link.failures += link.works_since <= now
            link.works_since = inf
            state = LinkState.DOWN if is_down else LinkState.WITHOUT_RAFT
        else:
            if link.newest.last_received and all(numbers.is_open for numbers in link.sessions.values()):
                link.works_since = min(link.works_since, now)
            is_held_down = link.failures > 0 and now - link.works_since < link.hold_down_s
            state = LinkState.HELD_DOWN if is_held_down else LinkState.STEADY
        if state is not link.state:
            link.state = state
            self._publish(LinkChanged(peer_id, state, link.hold_down_s))
