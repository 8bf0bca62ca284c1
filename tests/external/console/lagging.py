"""Three nodes, of which one can be kept behind the others."""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from threading import Thread

from support.nodes import NodeProcess, node_processes, running_nodes, wait_until
from support.relay import RAFT_HANDSHAKE, Relay, relay_to

from ringhold import Client


@dataclass
class RelayedCluster:
    nodes: Sequence[NodeProcess]
    relays: Sequence[Relay]

    @contextmanager
    def last_node_behind(self) -> Iterator[None]:
        """It misses a write while it restarts. Then it answers requests and gossip, but gets no log entries."""
        late = self.nodes[-1]
        with Client(self.nodes[0].grpc, timeout=60) as client:
            wait_until(lambda: client.admin.status().health == "HEALTHY", "the cluster is healthy")
            assert late.terminate() == 0
            client.set("missed", "1")
        for relay in self.relays:
            relay.refused = RAFT_HANDSHAKE
        late.start()
        yield
        for relay in self.relays:
            relay.refused = None


@contextmanager
def relays_in_a_thread(ports: Sequence[int]) -> Iterator[list[Relay]]:
    """Playwright occupies the event loop of the main thread."""
    loop, stack = asyncio.new_event_loop(), AsyncExitStack()
    thread = Thread(target=loop.run_forever)

    def run(coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, loop).result()

    thread.start()
    try:
        yield [run(stack.enter_async_context(relay_to(port))) for port in ports]
    finally:
        run(stack.aclose())
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


@contextmanager
def relayed_cluster(folder: Path) -> Iterator[RelayedCluster]:
    nodes = node_processes(folder, 3)
    with relays_in_a_thread([int(node.http.split(":")[1]) for node in nodes]) as relays:
        addresses = [f"127.0.0.1:{relay.port}" for relay in relays]
        forming = ["--seeds", ",".join(addresses), "--bootstrap-expect", "3", "--partitions", "4"]
        for node, address in zip(nodes, addresses, strict=True):
            node.arguments = [*forming, "--advertise-http", address]
        with running_nodes(nodes):
            yield RelayedCluster(nodes, relays)
