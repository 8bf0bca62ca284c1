"""Logs what other machines have sent over gossip and this node has refused."""

from ...base.runtime.clock import Clock
from ...base.runtime.events import EventLog
from ...base.runtime.log_limit import LogRateLimit

REASON_LENGTH_MAX = 300
"""Characters of a reason that are logged. The other machine may have determined a part of its text."""


class GossipRefusalLog:
    """Logs refusals. Repetitions are limited by `LogRateLimit`, so that no other machine can fill the disk."""

    def __init__(self, *, warn: EventLog, clock: Clock) -> None:
        self._warn = warn
        self._clock = clock
        self._limit = LogRateLimit()

    def request_refused(self, address: str, path: str, reason: str) -> None:
        """The HTTP server has refused a request from this IP address."""
        self._record("gossip_request_refused", address, address=address, path=path, reason=reason)

    def update_refused(self, name: str, address: str, reason: str) -> None:
        """An update was not merged. `name` and `address` are those of the member that it describes."""
        self._record("gossip_update_refused", reason, name=name, address=address, reason=reason)

    def message_failed(self, error: Exception) -> None:
        """A message could not be processed because of an internal error."""
        reason = f"{type(error).__name__}: {error}"
        self._record("gossip_message_failed", type(error).__name__, reason=reason, exc_info=error)

    def _record(self, event: str, key: str, *, reason: str, **figures: object) -> None:
        """Log the event unless one with the same `key` was logged recently."""
        reason = reason.strip()[:REASON_LENGTH_MAX]
        self._limit.log(self._warn, event, f"{event} {key}", self._clock.now(), **figures, reason=reason)
