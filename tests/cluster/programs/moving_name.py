"""A name gets other addresses: `python moving_name.py HOSTS_FILE`, in a network of its own. It prints "done"."""

import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

from ringhold import AsyncClient, Client, ClusterMismatch
from ringhold.api.errors import cluster_mismatch
from ringhold.api.proto.ringhold.v1.cluster_pb2 import TopologyResponse
from ringhold.core.wire.status import to_grpc_status

NAME, PORT = "db.test", 50051
TIMEOUT_S = 25
"""By default gRPC keeps an address for 30 s."""


def serve(host, *, is_foreign=False):
    def topology(_, context):
        if is_foreign:
            context.abort_with_status(to_grpc_status(cluster_mismatch("other", "own")))
        return TopologyResponse(cluster_id="own", cluster_name=host).SerializeToString()

    methods = {"Topology": grpc.unary_unary_rpc_method_handler(topology)}
    server = grpc.server(ThreadPoolExecutor(2), [grpc.method_handlers_generic_handler("ringhold.v1.Cluster", methods)])
    server.add_insecure_port(f"{host}:{PORT}")
    server.start()
    return server


def point_to(host):
    Path(sys.argv[1]).write_text(f"{host} {NAME}\n")


async def reached(ask):
    """The host that answers, after the node of another cluster has been left."""
    while True:
        try:
            return (await ask()).cluster_name
        except ClusterMismatch:
            await asyncio.sleep(0.05)


async def main():
    with Client(f"{NAME}:{PORT}", timeout=TIMEOUT_S) as client:
        async with AsyncClient(f"{NAME}:{PORT}", timeout=TIMEOUT_S) as async_client:
            clients = (lambda: asyncio.to_thread(client.admin.topology), async_client.admin.topology)
            for host in ("127.0.0.2", "127.0.0.3"):
                point_to(host)
                server = serve(host)
                assert await asyncio.gather(*map(reached, clients)) == [host, host]
                server.stop(None).wait()
            foreign = serve("127.0.0.3", is_foreign=True)
            for ask in clients:
                assert isinstance((await asyncio.gather(ask(), return_exceptions=True))[0], ClusterMismatch)
            server = serve("127.0.0.4")
            point_to("127.0.0.4")
            assert await asyncio.gather(*map(reached, clients)) == ["127.0.0.4", "127.0.0.4"]
    for each in (foreign, server):
        each.stop(None).wait()
    print("done")


asyncio.run(main())
