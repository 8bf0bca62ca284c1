"""Cuts a node off from its peers without root, while clients still reach it."""

import asyncio
from collections.abc import Coroutine, Iterator
from contextlib import AsyncExitStack, contextmanager
from functools import cache
from threading import Thread
from typing import TypeVar

import psutil

from .nodes import NodeProcess
from .relay import Relay, relay_to

Result = TypeVar("Result")


class PeerLinks:
    """A relay in front of both ports of each node. Nodes advertise the relays, and clients call the nodes directly."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._stack = AsyncExitStack()
        self._relays: dict[str, Relay] = {}

    def relayed(self, address: str) -> str:
        """The address of the relay to a node's address. The first call starts the relay."""
        if address not in self._relays:
            port = int(address.rpartition(":")[2])
            self._relays[address] = self._run(self._stack.enter_async_context(relay_to(port)))
        return f"127.0.0.1:{self._relays[address].port}"

    def advertising(self, node: NodeProcess) -> list[str]:
        """The options with which a node advertises its relays."""
        return ["--advertise-grpc", self.relayed(node.grpc), "--advertise-http", self.relayed(node.http)]

    @contextmanager
    def isolated(self, node: NodeProcess) -> Iterator[None]:
        """Silently drops all bytes between the node and its peers during the block."""
        assert node.process is not None
        process = psutil.Process(node.process.pid)

        def own_ports() -> set[int]:
            return {each.laddr.port for each in process.net_connections("tcp")}

        # Each search of the sockets stalls all relays, so one search covers the connections that are already open.
        open_ports, own = self._run(self._source_ports()), own_ports()

        @cache
        def belongs_to_node(port: int) -> bool:
            return port in (own if port in open_ports else own_ports())

        for address, relay in self._relays.items():
            if address in {node.grpc, node.http}:
                relay.is_silent = True
            else:
                relay.is_silent_from = belongs_to_node
        try:
            yield
        finally:
            self._run(self._heal())

    async def _source_ports(self) -> set[int]:
        return {port for relay in self._relays.values() for port in relay.source_ports()}

    async def _heal(self) -> None:
        for relay in self._relays.values():
            await relay.end()  # a connection that has lost bytes can't go on
            relay.is_silent, relay.is_silent_from = False, None

    def close(self) -> None:
        self._run(self._stack.aclose())

    def _run(self, work: Coroutine[None, None, Result]) -> Result:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()


@contextmanager
def peer_links() -> Iterator[PeerLinks]:
    """The relays run in a thread, so that the test can block."""
    loop = asyncio.new_event_loop()
    thread = Thread(target=loop.run_forever)
    thread.start()
    links = PeerLinks(loop)
    try:
        yield links
    finally:
        links.close()
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()
