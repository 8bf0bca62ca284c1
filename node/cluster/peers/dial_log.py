"""Records which peers this node can't connect to or refuses, for the log and for the cluster status."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from operator import itemgetter

from ...base.runtime.events import EventLog
from ...base.runtime.log_limit import LogRateLimit
from .transport import Unreachable

WARN_AFTER_S = 3.0
"""How long a connection must be down before a warning is logged. A peer that restarts is usually back by then."""

ERROR_LENGTH_MAX = 300
"""Characters of an error that are kept. The peer may have determined its text."""

REFUSAL_S_MIN = 0.5
REFUSAL_S_MAX = 30.0
FORGET_S = 600.0
"""After this time without an invalid message the next pause is short again."""


@dataclass(slots=True)
class Refusal:
    """A peer is refused for `pause_s`. `error` describes its last invalid message."""

    error: str
    pause_s: float
    began_at: float
    count: int


class FaultyPeers:
    """Refuses peers for a while that have sent an invalid message, by a bug or because they run another version.

    One such message ends only its connection. If the peer repeats it after each connection, the pauses get longer, so
    that shared groups are not disturbed all the time. `name_of` returns the name of a node, given its id.
    """

    def __init__(self, *, warn: EventLog, name_of: Callable[[str], str]) -> None:
        self._warn = warn
        self._name_of = name_of
        self._limit = LogRateLimit()
        self._refusals: dict[str, Refusal] = {}

    def record(self, peer_id: str, kind: str, error: str, now: float) -> None:
        """Refuse a peer from now on, because it has sent an invalid message on a connection of this kind."""
        error = error[:ERROR_LENGTH_MAX]
        last = self._refusals.get(peer_id)
        is_repeated = last is not None and now - last.began_at < FORGET_S
        pause_s = min(REFUSAL_S_MAX, 2 * last.pause_s) if last is not None and is_repeated else REFUSAL_S_MIN
        self._refusals[peer_id] = Refusal(error, pause_s, now, 1 if last is None else last.count + 1)
        name = self._name_of(peer_id)
        self._limit.log(self._warn, "peer_sent_invalid_message", peer_id, now, peer=name, kind=kind, error=error)

    def active(self, now: float) -> dict[str, Refusal]:
        """The refusals that have not ended yet, by node id."""
        return {
            peer_id: refusal for peer_id, refusal in self._refusals.items() if now < refusal.began_at + refusal.pause_s
        }

    def counts(self) -> dict[str, int]:
        """How many invalid messages each peer has sent, by the name of the node."""
        return {self._name_of(peer_id): refusal.count for peer_id, refusal in self._refusals.items()}


@dataclass(slots=True)
class FailedConnections:
    """The failed connections to one peer, by kind, with the time of the first failure and the latest error."""

    by_kind: dict[str, tuple[float, Unreachable]] = field(default_factory=dict)
    was_logged: bool = False


class DialLog:
    """Receives the result of each connection attempt. `name_of` returns the name of a node, given its id.

    Events of a peer that fails repeatedly are limited by `LogRateLimit`. Nothing is logged while `is_ready` returns
    False, because nodes that start or stop at the same time fail to reach each other.
    """

    def __init__(self, *, warn: EventLog, name_of: Callable[[str], str], is_ready: Callable[[], bool]) -> None:
        self._warn = warn
        self._name_of = name_of
        self._is_ready = is_ready
        self._limit = LogRateLimit()
        self._peers: dict[str, FailedConnections] = {}
        self.refusals = FaultyPeers(warn=warn, name_of=name_of)

    def record_failure(self, peer_id: str, kind: str, address: str, error: str, now: float) -> None:
        """Record that a connection of this kind could not be opened, or has failed."""
        peer = self._peers.setdefault(peer_id, FailedConnections())
        error = error[:ERROR_LENGTH_MAX]
        failed_at = peer.by_kind[kind][0] if kind in peer.by_kind else now
        peer.by_kind[kind] = (failed_at, Unreachable(address, error))
        down_s = now - failed_at
        if down_s >= WARN_AFTER_S and self._is_ready() and self._limit.admit(peer_id, now) is not None:
            peer.was_logged = True
            figures = {"address": address, "error": error, "seconds": round(down_s)}
            self._warn("peer_unreachable", peer=self._name_of(peer_id), **figures)

    def record_success(self, peer_id: str, kind: str) -> None:
        peer = self._peers.get(peer_id)
        if peer is None:
            return
        peer.by_kind.pop(kind, None)
        if not peer.by_kind:
            del self._peers[peer_id]
            if peer.was_logged:
                self._warn("peer_reachable", peer=self._name_of(peer_id))

    def retain(self, peer_ids: Iterable[str]) -> None:
        retained = set(peer_ids)
        self._peers = {peer_id: peer for peer_id, peer in self._peers.items() if peer_id in retained}

    def unreachable(self) -> dict[str, Unreachable]:
        """The address and error of each peer's connection that has been down longest."""
        return {peer_id: min(peer.by_kind.values(), key=itemgetter(0))[1] for peer_id, peer in self._peers.items()}
