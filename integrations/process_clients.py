"""Provides the clients of framework backends, and replaces them when their cluster is recreated.

A client belongs to one cluster for good (P10). An application replaces its own client when the cluster is recreated,
but it can't replace that of a framework's backend. So a backend has a `Connection`, which does that for it.

The operation then restarts from its beginning, so a value read from the old cluster is never written to the new one.
"""

import logging
import os
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import cache, partial
from typing import ClassVar, Generic, TypeVar

from ..api.client import AsyncClient, Client, ClusterMismatch

AnyClient = TypeVar("AnyClient", Client, AsyncClient)
Result = TypeVar("Result")

logger = logging.getLogger(__name__)


class Connection(Generic[AnyClient]):
    """Holds a client of the cluster that is now at `location`. `connect` makes a client for a URL or for endpoints.

    A replaced client is not closed, because other threads may be in its calls. It disconnects when it is freed.
    """

    test_endpoints: ClassVar[str | None] = None
    """Endpoints that the pytest plugin sets in place of the environment's, also for existing backends."""

    def __init__(self, location: str, connect: Callable[[str], AnyClient]) -> None:
        self._location = location or "ringhold://"
        self._asks_environment = self._location.rstrip("/?") == "ringhold:"
        self._connect: Callable[[str], AnyClient] = connect
        self._clients: dict[str, AnyClient] = {self._target: self._new_client(self._target)}

    @property
    def client(self) -> AnyClient:
        target = self._target
        if target not in self._clients:
            self._clients[target] = self._new_client(target)
        return self._clients[target]

    def run(self, operation: Callable[[AnyClient], Result]) -> Result:
        """Runs an operation, and once more from its start if another cluster has taken the place of the client's.

        So nothing that an operation has read from one cluster is written to another. The call that has raised
        ClusterMismatch was not applied: a mutation that may have been raises InDoubt, and is not repeated.
        """
        try:
            return operation(self.client)
        except ClusterMismatch as mismatch:
            with self._successor(mismatch) as client:
                return operation(client)

    async def arun(self, operation: Callable[[AnyClient], Awaitable[Result]]) -> Result:
        try:
            return await operation(self.client)
        except ClusterMismatch as mismatch:
            with self._successor(mismatch) as client:
                return await operation(client)

    @property
    def _target(self) -> str:
        if self._asks_environment and self.test_endpoints:
            return self.test_endpoints
        return self._location

    def _new_client(self, target: str) -> AnyClient:
        is_in_environment = target == os.environ.get("RINGHOLD_ENDPOINTS")  # where a test may have put a token, too
        return self._connect(self._location if is_in_environment else target)

    @contextmanager
    def _successor(self, mismatch: ClusterMismatch) -> Iterator[AnyClient]:
        """Yields a new client. Other threads get it after its first operation, unless the endpoints mix clusters."""
        target = self._target
        client = self._new_client(target)
        is_one_cluster = True
        try:
            yield client
        except ClusterMismatch:
            is_one_cluster = False
            raise
        finally:
            if is_one_cluster:
                self._clients[target] = client
                logger.warning("Continuing with a new Ringhold cluster, which may lack earlier writes: %s", mismatch)


class ConnectedBackend(Generic[AnyClient]):
    """A backend that makes its calls through a `Connection`."""

    connection: Connection[AnyClient]

    @property
    def client(self) -> AnyClient:
        """The present client. It is an ordinary one, which raises ClusterMismatch if its cluster is replaced."""
        return self.connection.client

    @client.setter
    def client(self, client: AnyClient) -> None:
        self.connection = Connection("", lambda _: client)


@cache
def process_connection(location: str, timeout_s: float) -> Connection[Client]:
    """The connection that all backends of a process share. It serves all threads, and forked children.

    Frameworks create a backend for each thread, greenlet or request. A client for each would connect and fetch the
    topology again and again.
    """
    return Connection(location, partial(Client, timeout=timeout_s))
