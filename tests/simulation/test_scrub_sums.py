"""The sums and counts of a scrub stay exact while a whole node builds and drops a unique index under writes."""

import asyncio
from itertools import count

import pytest
from simulation.test_index_builds import settled, soon
from simulation.test_unique_builds import built, store
from support.simulated_cluster import cluster
from support.virtual_time import end_tasks, pass_time, virtual_time

from ringhold.api.proto.ringhold.v1.indexes_pb2 import DropIndexRequest
from ringhold.api.proto.ringhold.v1.kv_pb2 import DeleteRangeRequest
from ringhold.node.cluster.scrub import group_checks
from ringhold.node.cluster.scrub.sweep import Sweep
from ringhold.node.control.indexes import build_pace


@pytest.mark.long
@virtual_time
async def test_builds_drops_and_claims_cause_no_search(monkeypatch):
    """A needless search reports nothing, so it would only show as a slow scrub."""
    searches, begin_search = [], Sweep._begin_search

    def note_search(sweep):
        begin_search(sweep)
        searches.append(sweep.kinds)

    monkeypatch.setattr(Sweep, "_begin_search", note_search)
    monkeypatch.setattr(build_pace, "STEP_RECORDS_MAX", 2)
    monkeypatch.setattr(group_checks, "PORTION_ROWS_MAX", 2)
    async with cluster(1) as made:
        await store(node := made.node(0), {b"{p}%d" % number: number for number in range(20)})

        async def write():
            for number in count(20):
                await store(node, {b"{p}%d" % (number * 7 % 23): number if number % 4 else None})
                if number % 9 == 0:
                    await node.gateway.delete_range(DeleteRangeRequest(prefix=b"{p}2"), soon(node))
                await pass_time(0.03)

        async def change_the_index():
            await built(node)
            await pass_time(2)
            await node.indexes.drop(DropIndexRequest(name="i"), soon(node))
            await settled(node)

        writing, changing = asyncio.ensure_future(write()), asyncio.ensure_future(change_the_index())
        while not changing.done():
            assert {each.damage_found async for each in node.scrubber.scrub(1_000_000)} == {0}
        changing.result()
        assert not writing.done()
        await end_tasks([writing])
    assert set(searches) == {()}
