"""A real node that has missed the first user, and gets heartbeats but no topology."""

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path

import grpc
import pytest
from support.nodes import NodeProcess, node_processes, running_nodes, wait_until
from support.relay import Relay, relay_to

from ringhold import Client
from ringhold.api.proto.ringhold.v1 import kv_pb2, kv_pb2_grpc
from ringhold.core.wire.channels import open_channel
from ringhold.core.wire.status import from_rpc_error
from ringhold.node.cluster.peers.peer_websocket import WEBSOCKET_PATH

pytestmark = pytest.mark.exhaustive


def refusal_without_token(node: NodeProcess) -> str:
    """The reason why a stale read is refused; empty if it is served."""
    with open_channel(node.grpc) as channel:
        try:
            kv_pb2_grpc.KVStub(channel).Get(
                kv_pb2.GetRequest(key=b"k", consistency=kv_pb2.CONSISTENCY_STALE), timeout=5
            )
        except grpc.RpcError as error:
            return from_rpc_error(error).reason
    return ""


def miss_first_user(nodes: list[NodeProcess], relays: list[Relay]) -> None:
    with running_nodes(nodes):
        *others, late = nodes
        with Client([each.grpc for each in others], timeout=60) as client:
            client.set("k", "secret")
            late.kill()
            client.admin.create_user("root", roles=["admin"])
        for relay in relays:
            relay.is_silent = True
        late.start()
        wait_until(lambda: refusal_without_token(late) == "RULES_OUTDATED", "it refuses requests")
        for relay in relays:
            relay.is_silent = False
        wait_until(lambda: refusal_without_token(late) == "UNAUTHENTICATED", "it has the rules")


async def test_a_node_that_has_missed_the_first_user_serves_nobody(tmp_path: Path) -> None:
    """Until it has the rules. The nodes reach the HTTP ports through relays, which then pass only heartbeats."""
    nodes = node_processes(tmp_path, 3)
    async with AsyncExitStack() as stack:
        relays = [await stack.enter_async_context(relay_to(int(node.http.split(":")[1]))) for node in nodes]
        for relay in relays:
            relay.spared = f"{WEBSOCKET_PATH}?kind=Heartbeat".encode()
        addresses = [f"127.0.0.1:{relay.port}" for relay in relays]
        for node, address in zip(nodes, addresses, strict=True):
            forming = ["--seeds", ",".join(addresses), "--bootstrap-expect", "3", "--partitions", "2"]
            node.arguments = [*forming, "--advertise-http", address]
        await asyncio.to_thread(miss_first_user, nodes, relays)
