"""Only a few requests of a node hold a large record decoded (P12). See docs/internals/network.md."""

import asyncio
import json

import pytest
from simulation.test_index_builds import soon
from simulation.test_unique_builds import built, store
from support import simulated_cluster
from support.small_cluster import PARTITIONS, small_cluster
from support.virtual_time import virtual_time

from ringhold import Patch
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.proto.ringhold.v1.queries_pb2 import AggregateRequest, Criteria, PatchMatchesRequest, QueryRequest
from ringhold.core.language.aggregates.notation import NamedAggregation
from ringhold.core.language.filters.parsing import Filter
from ringhold.core.language.slicing import NEEDS_MEMORY
from ringhold.node.requests.query.leader.local_query import LARGE_QUERIES_MAX
from ringhold.node.state.statemachine import patch_results

pytestmark = pytest.mark.long

LARGE = b'{"a":[%b7]}' % (b"1.1," * 10_000)
CRITERIA = Criteria(filter='{"a": 7}', allow_scan=True)


class Holders:
    """Counts the tests of filters that have gone on after NEEDS_MEMORY, and have not ended."""

    def __init__(self, monkeypatch):
        self.now = self.most = 0
        self.are_many = asyncio.Event()
        matches_sliced = Filter.matches_sliced

        def counted(wanted, *record):
            steps, holds = matches_sliced(wanted, *record), False
            try:
                while True:
                    yield (work := next(steps))
                    if work is NEEDS_MEMORY and not holds:
                        holds = True
                        self.now += 1
                        self.most = max(self.most, self.now)
                        if self.now == LARGE_QUERIES_MAX:
                            self.are_many.set()
            except StopIteration as end:
                return end.value
            finally:
                self.now -= holds

        monkeypatch.setattr(Filter, "matches_sliced", counted)


@pytest.fixture
def holders(monkeypatch):
    return Holders(monkeypatch)


async def query(cluster):
    answer = await cluster.nodes["a"].gateway.query(QueryRequest(criteria=CRITERIA, limit=10), cluster.deadline)
    assert b"large" in answer.SerializeToString()


async def aggregate(cluster):
    aggregation = NamedAggregation.parse({"n": {"$sum": "n"}}, [], skip_invalid=False).aggregation.message()
    request = AggregateRequest(criteria=CRITERIA, aggregation=aggregation)
    assert (await cluster.nodes["a"].gateway.aggregate(request, cluster.deadline)).parts


@pytest.mark.parametrize("ask", [query, aggregate])
@virtual_time
async def test_queries_take_turns_and_cancelled_ones_give_them_back(holders, ask) -> None:
    async with small_cluster("a") as cluster:
        await cluster.store(kv_pb2.SetRequest(key=b"large", value=LARGE))
        cancelled = [asyncio.ensure_future(ask(cluster)) for _ in range(6)]
        await holders.are_many.wait()
        for each in cancelled:
            each.cancel()
        await asyncio.wait(cancelled)
        await asyncio.gather(*(ask(cluster) for _ in range(6)))
        assert (holders.now, holders.most) == (0, LARGE_QUERIES_MAX)


@virtual_time
async def test_commands_take_turns(holders) -> None:
    """Two in each group, of which the second may not take the turn that the first one waits for."""
    async with small_cluster("a") as cluster:
        gateway = cluster.nodes["a"].gateway
        keys = [cluster.key_in(partition, number) for partition in range(min(PARTITIONS, 3)) for number in range(2)]
        await cluster.store(*(kv_pb2.SetRequest(key=key, value=b'{"list":[%b,{}]}' % LARGE) for key in keys))
        requests = [kv_pb2.PatchRequest(key=key) for key in keys]
        for request in requests:
            Patch(b"", remove_where={"list": {"$or": [{"a": each} for each in (5, 6, 7)]}})._fill_edits(request.edits)
        await asyncio.gather(*(gateway.mutate(each, cluster.deadline) for each in requests))
        for key in keys:
            assert (await gateway.get(kv_pb2.GetRequest(key=key), cluster.deadline)).value == b'{"list":[{}]}'
        assert (holders.now, holders.most) == (0, 1)


@virtual_time
async def test_a_filter_that_has_found_a_record_can_patch_it() -> None:
    """Its work does not count as that of the patch, however much it is."""
    value = json.dumps({"a": 7, "lax": float("nan"), "text": "x" * (patch_results.WORK_BYTES_MAX // 16)}).encode()
    async with small_cluster("a") as cluster:
        gateway = cluster.nodes["a"].gateway
        keys = [cluster.key_in(0, number) for number in range(2)]
        await cluster.store(*(kv_pb2.SetRequest(key=key, value=value) for key in keys))
        request, count = PatchMatchesRequest(criteria=CRITERIA), 0
        Patch(b"", add={"a": 1})._fill_edits(request.edits)
        while True:
            page = await gateway.patch_matches(request, cluster.deadline)
            assert not page.left
            count += page.count
            request.page_token = page.next_page_token
            if not request.page_token:
                break
        assert count == len(keys)
        for key in keys:
            assert json.loads((await gateway.get(kv_pb2.GetRequest(key=key), cluster.deadline)).value)["a"] == 8


@virtual_time
async def test_unique_lookups_take_turns(holders) -> None:
    """The gateway tests their records itself."""
    async with simulated_cluster.cluster() as made:
        await built(node := made.node(0))
        await store(node, {b"large": "x"}, b=json.loads(LARGE)["a"])
        request = kv_pb2.GetByIndexRequest(index="i", equals=b"x", filter='{"b": 7}')
        pages = await asyncio.gather(*(node.gateway.get_by_index(request, soon(node)) for _ in range(4)))
        assert [[each.key for each in page.matches] for page in pages] == [[b"large"]] * 4
        assert (holders.now, holders.most) == (0, 1)
