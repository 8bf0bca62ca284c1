"""Which node carries the stream of a client whose first call is a watch."""

from collections import Counter
from contextlib import AsyncExitStack

from model.remote_cluster import remote_cluster
from support.virtual_time import pass_time, virtual_time

CLIENTS = 15
WRITES = 20


async def watch_while_writing(cluster, endpoint):
    """Checks each client's changes. Returns the open streams by node, and how many were ever opened."""
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(cluster.new_client([endpoint])) for _ in range(CLIENTS + 1)]
        watches = [await stack.enter_async_context(await client.watch(prefix="config/")) for client in clients[1:]]
        written = []
        for number in range(WRITES):
            written.append((f"config/{number}".encode(), await clients[0].set(f"config/{number}", "x")))
            await pass_time(0.15)
        seen = [[await watch.poll(5) for _ in written] + [await watch.poll(0)] for watch in watches]
        for changes in seen:
            assert changes.pop() is None
            assert sorted((each.key, each.version) for each in changes) == sorted(written)
        return Counter(name for name, stream in cluster.streams if not stream.done()), len(cluster.streams)


@virtual_time
async def test_the_streams_of_clients_with_one_endpoint_spread_over_the_nodes():
    """Each moves once, and no change is lost or repeated."""
    async with remote_cluster() as cluster:
        streams, opened = await watch_while_writing(cluster, cluster.machines[0].grpc_address)
    assert len(streams) == 3
    assert max(streams.values()) <= CLIENTS * 2 // 3
    assert opened == 2 * CLIENTS


@virtual_time
async def test_a_stream_stays_with_a_balancer_if_no_node_answers():
    async with remote_cluster() as cluster:
        cluster.hides_nodes = True
        _, opened = await watch_while_writing(cluster, cluster.new_balancer())
    assert opened == CLIENTS
