"""A slow pattern ends in time wherever other requests may wait for it."""

import json
from random import Random

import pytest
from simulation.test_index_builds import settled, soon
from support.simulated_cluster import cluster
from support.virtual_time import pass_time, virtual_time

from ringhold import RingholdError
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2, queries_pb2
from ringhold.node.base.runtime.slices import Slice
from ringhold.node.state.statemachine import patch_results

pytestmark = pytest.mark.long


async def store(node, text):
    value = json.dumps({"id": 1, "text": text}).encode()
    await node.gateway.mutate(kv_pb2.SetRequest(key=b"{a}1", value=value), soon(node))


@pytest.mark.parametrize("in_transaction", [False, True])
@virtual_time
async def test_a_gateway_stops_searching_at_the_deadline(monkeypatch, in_transaction):
    async def long_pause(self, _turn=None):
        await pass_time(1)
        self.renew()

    async with cluster(1) as made:
        node = made.node(0)
        definition = {"name": "id", "fields": ["id"], "unique": True}
        await node.indexes.create(indexes_pb2.CreateIndexRequest(definition=definition), soon(node), None)
        await settled(node)
        await store(node, "a" * 20_000)
        slow = [{"text": {"$regex": rf"\w\d{{{count}}}"}} for count in range(1, 17)]
        criteria = {"filter": json.dumps({"id": 1, "$or": slow}), "prefix": b"{a}" if in_transaction else b""}
        request = queries_pb2.QueryRequest(criteria=criteria, with_read_token=in_transaction)
        monkeypatch.setattr(Slice, "pause", long_pause)
        with pytest.raises(RingholdError, match="not evaluated in time"):
            await node.gateway.query(request, node._clock.now() + 5, None)


@virtual_time
async def test_a_recheck_has_a_work_limit_although_the_query_has_none(monkeypatch):
    """The other patches of the partition wait for it."""
    monkeypatch.setattr(patch_results, "RECORD_WORK_MAX", 100_000)
    monkeypatch.setattr("ringhold.core.language.filters.pattern_automaton.CACHE_BYTES_MAX", 10_000)

    def patch(pattern):
        criteria = {"filter": json.dumps({"text": {"$regex": pattern}}), "allow_scan": True}
        request = queries_pb2.PatchFirstRequest(criteria=criteria, edits={"merge": b'{"id": 2}'})
        return node.gateway.patch_first(request, soon(node))

    async with cluster(1) as made:
        node = made.node(0)
        await store(node, f"{Random(0).getrandbits(1_000):b}" + "1" * 31 + "c")
        with pytest.raises(RingholdError, match="too much work"):
            await patch("1[01]{30}c")
        assert (await patch("1[01]+c")).record.key == b"{a}1"
