"""Decides whether the link to each peer works: heartbeats and both kinds of sessions, in both directions.

Heartbeats alone would make a peer seem alive while its Raft messages or requests do not arrive. So frames are numbered,
each heartbeat announces the last ones, and the receiver says in its own heartbeats what it misses. Both ends then agree
on the state of the link, without any further message.

A link that neither end needs *rests*: it carries a heartbeat only every few seconds, and its silence is no failure. See
docs/internals/network.md.

A node needs its links to all members of its groups, to one more peer while it hears none of them, and to all peers when
it hears nobody.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from enum import StrEnum
from math import ceil, inf

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat
from ringhold.core.wire.backoff import longest_pause_s
from ringhold.gossip.alignment import aligned_pause_s

from ...base.runtime.clock import Clock
from ...state.raft.support import HEARTBEAT_INTERVAL_S, SUPPORT_S, LinkState

CHECK_INTERVAL_S = HEARTBEAT_INTERVAL_S
"""Silence is counted in checks, not in seconds: after a pause of this process, messages wait in its sockets."""

STALL_S = 0.6
"""How long a session may be closed, or deliver no byte although a frame was announced. Higher: writes wait longer
for a leader with a silent connection. Lower: a lost packet looks like a failure."""

HOLD_DOWN_S_MIN = 2.0
HOLD_DOWN_S_MAX = 30.0
"""How long a link that has failed must work before leaderships are transferred over it. Each failure doubles the time,
as in the route flap damping of BGP (RFC 2439)."""

FORGET_S = 60.0
"""A link that has worked for this long starts with the shortest hold-down again."""


REST_ROUNDS = 20
"""A resting link carries a heartbeat in one of this many rounds, and a link may rest after this many without a frame.
Higher: a node learns later that a peer which it does not use is silent, or that the cluster has its first user."""

OVERDUE_ROUNDS = REST_ROUNDS + 4
"""After this many rounds without a heartbeat a link stops resting. Clocks drift, and heartbeats are late."""


class Carrier(StrEnum):
    """The kinds of sessions."""

    REQUESTS = "requests"
    RAFT = "raft"


@dataclass(frozen=True, slots=True)
class LinkChanged:
    """A link has a new state. `hold_down_s` is how long it must work after its last failure; 0 without one."""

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
    bytes_received: Callable[[], int] = lambda: 0
    progress_at_check: int = 0
    stalled_checks: int = 0

    def check(self) -> None:
        """Count the checks in which the session is stalled. One that delivers frames, or parts of one, is only busy."""
        progress = self.received + self.bytes_received()
        is_waiting = self.announced > self.received and progress == self.progress_at_check
        self.stalled_checks = self.stalled_checks + 1 if is_waiting or not self.is_open else 0
        self.progress_at_check = progress


@dataclass(slots=True)
class Link:
    """What this node knows about its connections to one peer. A *round* is one interval of its own heartbeats."""

    sessions: dict[Carrier, FrameNumbers] = field(default_factory=lambda: {each: FrameNumbers() for each in Carrier})
    newest: Heartbeat = field(default_factory=Heartbeat)  # the peer's newest heartbeat
    silent_checks: int = 0  # checks since then, unless the link may be resting
    state: LinkState = LinkState.STEADY
    works_since: float = inf
    """When all carriers began to work; inf if they have not since the last failure, or since the peer's start."""
    failures: int = 0
    frames: int = 0
    """The number of frames of both sessions in both directions, as of the last round of heartbeats."""
    unused_rounds: int = 0  # rounds in a row in which the link was not needed, and had no frame
    unheard_rounds: int = 0  # rounds without need since the peer's last heartbeat
    skipped_rounds: int = 0  # unused rounds since this node's last heartbeat
    offered_rest_in: int = 0
    """The number of the first of this node's heartbeats since which all have said `may_rest`; 0 if the last has not."""
    presumed_alive_until: float = -inf

    @property
    def may_be_silent(self) -> bool:
        """Whether both ends have offered to rest, so that the peer may have begun to."""
        return bool(self.offered_rest_in) and self.newest.may_rest

    def stays_steady(self, silent_checks_max: int) -> bool:
        """Whether the link works, has no failure to forget, and misses nothing. This usual case is cheap to test."""
        requests, raft = self.sessions.values()
        is_missing = requests.stalled_checks or raft.stalled_checks or self.silent_checks >= silent_checks_max
        is_reported = self.newest.misses_requests or self.newest.misses_raft
        has_worked = self.state is LinkState.STEADY and self.works_since < inf and not self.failures
        return has_worked and not (is_missing or is_reported)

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
        self._rest_s_max = OVERDUE_ROUNDS * HEARTBEAT_INTERVAL_S + SUPPORT_S * timeout_factor
        self._links: dict[str, Link] = {}

    def set_peers(self, peer_ids: Iterable[str]) -> None:
        self._links = {peer_id: self._links.get(peer_id) or Link() for peer_id in peer_ids}

    def session_began(self, peer_id: str, carrier: Carrier, bytes_received: Callable[[], int]) -> FrameNumbers:
        """The numbers of the new session. The caller keeps them current, and resets `is_open` at its end."""
        numbers = FrameNumbers(is_open=True, bytes_received=bytes_received)
        if peer_id in self._links:
            self._links[peer_id].sessions[carrier] = numbers
        return numbers

    def begin_round(self, peer_id: str, *, is_needed: bool) -> bool:
        """Whether the peer gets a heartbeat in this round. A link that is needed, in use or in doubt does not rest."""
        link = self._links.get(peer_id)
        if link is None:
            return True
        if is_needed or link.state is not LinkState.STEADY:
            link.unused_rounds = 0
            return True
        requests, raft = link.sessions.values()
        frames = requests.sent + requests.received + raft.sent + raft.received
        link.unheard_rounds += 1
        if frames != link.frames or link.unheard_rounds > OVERDUE_ROUNDS or not (requests.is_open and raft.is_open):
            link.frames = frames
            link.unused_rounds = 0
            return True
        link.unused_rounds += 1
        link.skipped_rounds += 1
        # Until the peer has acknowledged the offer, it would take silence for a failure.
        is_agreed = link.may_be_silent and link.newest.last_received >= link.offered_rest_in
        return not is_agreed or link.skipped_rounds >= REST_ROUNDS

    def is_resting(self, peer_id: str) -> bool:
        """Whether the link rests, or has done so until just now. The support of its peer then says nothing."""
        link = self._links.get(peer_id)
        return link is not None and self._clock.now() < link.presumed_alive_until

    def complete_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        """Adds what this node has sent, and what it misses. Not what the peer misses: that would return forever."""
        link = self._links.get(peer_id)
        if link is not None:
            heartbeat.last_frame = link.sessions[Carrier.REQUESTS].sent
            heartbeat.last_raft_frame = link.sessions[Carrier.RAFT].sent
            heartbeat.misses_requests = self._misses_requests(link)
            heartbeat.misses_raft = self._is_stalled(link, Carrier.RAFT)
            link.skipped_rounds = 0
            if link.unused_rounds >= REST_ROUNDS:
                heartbeat.may_rest = True
                link.offered_rest_in = link.offered_rest_in or heartbeat.number
            else:
                link.offered_rest_in = 0

    def receive_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        link = self._links.get(peer_id)
        if link is None or (heartbeat.generation, heartbeat.number) <= (link.newest.generation, link.newest.number):
            return
        if heartbeat.generation > link.newest.generation:  # a restart is no failure of the link
            link.failures, link.works_since = 0, inf
        link.newest = heartbeat
        link.silent_checks = link.unheard_rounds = 0
        if heartbeat.may_rest:
            link.presumed_alive_until = self._clock.now() + self._rest_s_max
        link.sessions[Carrier.REQUESTS].announced = heartbeat.last_frame
        link.sessions[Carrier.RAFT].announced = heartbeat.last_raft_frame
        self._update(peer_id, link)

    async def run(self, on_down: Callable[[str], None]) -> None:
        """Check all links until cancelled. `on_down` is called with the peer of each that is DOWN, at every check."""
        while True:
            began = self._clock.now()
            await self._clock.sleep(aligned_pause_s(began, CHECK_INTERVAL_S))
            if self._clock.now() - began > 2 * CHECK_INTERVAL_S:
                continue  # this process is too busy to read, so what it misses says nothing about a link
            for peer_id, link in self._links.items():
                if not link.may_be_silent:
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
        if link.stays_steady(self._silent_checks_max):
            return
        now = self._clock.now()
        if now - link.works_since >= FORGET_S:
            link.failures = 0
        is_down = self._misses_requests(link) or link.newest.misses_requests
        if is_down or self._is_stalled(link, Carrier.RAFT) or link.newest.misses_raft:
            link.failures += link.works_since <= now  # counts only if it has worked since the last failure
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
