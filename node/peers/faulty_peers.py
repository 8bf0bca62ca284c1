"""Peers that have sent an invalid message, by a bug or because they run another version: they are refused for a while.

One such message ends its connection and nothing else. If the peer repeats it after each connection, the pauses get
longer, so that the groups that both nodes share are not disturbed all the time.
"""

from collections.abc import Callable
from dataclasses import dataclass

from ..runtime.events import EventLog
from ..runtime.log_limit import LogRateLimit

ERROR_LENGTH_MAX = 300
"""Characters of an error that are kept. The peer may have determined its text."""

PAUSE_S_MIN = 0.5
PAUSE_S_MAX = 30.0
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
    """The peers that have sent invalid messages. `name_of` returns the name of a node, given its id."""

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
        pause_s = min(PAUSE_S_MAX, 2 * last.pause_s) if last is not None and is_repeated else PAUSE_S_MIN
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
