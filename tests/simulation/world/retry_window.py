"""Keeps the retries of a request with an ID, but no anchor, within the five minutes of P3.

A later retry may be applied again, and no node can tell it from a new request. Only the suspension of all machines lets
so much time pass in a run. So clients send no such retry after it, and it does not begin while one is on its way.
A first attempt may be on its way, and may then expire.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from ringhold.api.errors import Reason, RingholdError, error_for

from .network import Network


class RetryWindow:
    """Made before a request's first attempt."""

    def __init__(self, network: Network) -> None:
        self._network = network
        self._suspensions = network.suspensions

    @property
    def is_open(self) -> bool:
        return self._network.suspensions == self._suspensions

    def as_timeout_if_expired[Outcome](self, outcome: Outcome) -> Outcome | RingholdError:
        """Replace REQUEST_EXPIRED by a timeout if a suspension explains it. Both say that nothing was applied."""
        if self.is_open or not (isinstance(outcome, RingholdError) and outcome.reason == Reason.REQUEST_EXPIRED):
            return outcome
        self._network.trace.count("attempt expired during a suspension")
        return error_for(Reason.TIMED_OUT, "the client was suspended")

    @contextmanager
    def retrying(self) -> Iterator[None]:
        """The window stays open during the block."""
        assert self.is_open
        self._network.retries_without_anchor += 1
        try:
            yield
        finally:
            self._network.retries_without_anchor -= 1
