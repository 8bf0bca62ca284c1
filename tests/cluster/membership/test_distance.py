"""Real nodes with TLS that reach each other only through relays, which delay every byte."""

import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from support.node_certificates import certificates
from support.nodes import NodeProcess, node_processes, running_nodes, wait_until
from support.relay import relay_to

from ringhold import Client, Set, Tls

pytestmark = pytest.mark.exhaustive

ROUND_TRIP_MS = 400
KEYS = [b"key-%d" % number for number in range(8)]


def serve_through_a_crash(nodes: Sequence[NodeProcess], tls: Tls) -> None:
    with running_nodes(nodes), Client([node.grpc for node in nodes], tls=tls, timeout=60) as client:
        wait_until(
            lambda: all(each.leader for each in client.admin.topology().partitions), "all partitions have leaders"
        )
        versions = client.batch([Set(key, b"far", {"distance": "far"}) for key in KEYS])
        nodes[0].kill()
        assert [(each.key, each.version) for each in client.scan()] == list(zip(KEYS, versions, strict=True))
        client.delete(KEYS[0])
        assert [match.key for match in client.find("distance", "far")] == KEYS[1:]


@pytest.mark.exhaustive
async def test_a_cluster_serves_at_the_round_trip_of_its_setting(tmp_path: Path) -> None:
    """It forms, and elects new leaders after a crash. No call fails."""
    folder = certificates(tmp_path / "certs", "node-1", "node-2", "node-3")
    nodes = node_processes(tmp_path, 3)
    async with AsyncExitStack() as stack:
        far = {}
        for address in (each for node in nodes for each in (node.grpc, node.http)):
            relay = await stack.enter_async_context(relay_to(int(address.rpartition(":")[2]), ROUND_TRIP_MS / 1000))
            far[address] = f"127.0.0.1:{relay.port}"
        for node in nodes:
            node.certificates = folder
            node.arguments = [
                *("--advertise-grpc", far[node.grpc], "--advertise-http", far[node.http]),
                *("--seeds", ",".join(far[each.http] for each in nodes), "--bootstrap-expect", "3"),
                *("--partitions", "4", "--round-trip-ms-max", str(ROUND_TRIP_MS), "--insecure"),
                *("--trust", "everyone"),
            ]
        await asyncio.to_thread(serve_through_a_crash, nodes, Tls(folder / "ca.crt"))
