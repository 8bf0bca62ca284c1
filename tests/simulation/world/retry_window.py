"""Keeps the retries of a request with an ID, but no anchor, within the five minutes of P3.

A later retry may be applied again, and no node can tell it from a new request. Only the suspension of all machines lets
so much time pass in a run. So clients send no such retry after it, and it does not begin while one is on its way.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from .network import Network


class RetryWindow:
    """Made before a request's first attempt."""

    def __init__(self, network: Network) -> None:
        self._network = network
        self._suspensions = network.suspensions

    @property
    def is_open(self) -> bool:
        return self._network.suspensions == self._suspensions

    @contextmanager
    def retrying(self) -> Iterator[None]:
        """The window stays open during the block."""
        assert self.is_open
        self._network.retries_without_anchor += 1
        try:
            yield
        finally:
            self._network.retries_without_anchor -= 1
