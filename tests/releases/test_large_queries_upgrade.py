"""Large queries that wait, stop and start over are right in a cluster that still has an earlier node (P4, P14)."""

import asyncio
import json

import pytest
from support.nodes import node_processes, running_nodes
from support.releases import ROLLING_RELEASES

from ringhold import AsyncClient, Client, Set

pytestmark = pytest.mark.exhaustive

RECORDS = 4_000
CALLERS = 40
"""Enough to crowd a leader, so that it stops reads."""


async def top_and_count(endpoint, number):
    """Each caller has another filter, so that no gateway knows it to be large."""
    wanted = {"n": {"$lt": RECORDS - number}}
    async with AsyncClient(endpoint, timeout=200) as client:
        top = [each.key async for each in client.query(wanted, prefix="r/", order_by="-n", limit=3, allow_scan=True)]
        return top, await client.query(wanted, prefix="r/", allow_scan=True).count()


@pytest.mark.parametrize("release", ROLLING_RELEASES.values(), ids=ROLLING_RELEASES)
def test_concurrent_sorts_and_counts_through_both_releases(release, tmp_path):
    old, _ = nodes = node_processes(tmp_path, 2, ["--partitions", "4"])
    old.release = release

    async def run_all():
        return await asyncio.gather(*(top_and_count(nodes[number % 2].grpc, number) for number in range(CALLERS)))

    with running_nodes(nodes), Client([node.grpc for node in nodes], timeout=60) as client:
        client.batch([Set(f"r/{n}", json.dumps({"n": n})) for n in range(RECORDS)], raise_on_error=True)
        results = asyncio.run(run_all())
    for number, result in enumerate(results):
        end = RECORDS - number
        assert result == ([b"r/%d" % n for n in (end - 1, end - 2, end - 3)], end)
