"""A small read ends in one callback, and each has its own moment, time, limits and errors (P4, P5)."""

import asyncio

import pytest
from support.client_core import set_request
from support.small_cluster import small_cluster
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.errors import InvalidRequest, RingholdError
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import QueryRequest
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.requests.query.leader import local_query
from ringhold.node.requests.query.planning import named_index_planning
from ringhold.node.requests.query.wire import decode_query
from ringhold.node.state.reading import queries
from ringhold.node.state.storage.engine import ViewClosed
from ringhold.ring.topology import group_of_partition

VALUES = [b"v%d" % number for number in range(8)]


def keys_with(value):
    return [b"%b:%d" % (value, number) for number in range(5)]


class Node:
    """The only node of a cluster. `views` are those that it has opened for queries, `open` those not closed yet."""

    def __init__(self, cluster):
        self.cluster, self.parts = cluster, cluster.nodes["a"]
        self.views, self.open = [], set()
        self._view = self.parts.groups.view
        self.parts.groups.view = self._counted_view

    def _counted_view(self):
        view = self._view()
        close = view.close
        view.close = lambda: (self.open.discard(view), close())
        self.views.append(view)
        self.open.add(view)
        return view

    async def share(self, value, timeout_s=5.0, **fields):
        """The keys that a client finds."""
        fields = {"index": "i", "shares": 1, "stored_format": 1, "with_records": True, **fields}
        request = kv_pb2.GetByIndexRequest(equals=value, **fields)
        response = await self.parts.gateway.get_by_index(request, self.cluster.clock.now() + timeout_s)
        assert request.equals == value
        return [pair.partition(b"\x00\x01")[2] for pair in response.stored.pairs]


async def filled(cluster):
    await cluster.store(*(set_request(key, key, {"i": value}) for value in VALUES for key in keys_with(value)))
    return Node(cluster)


def hold_slices(monkeypatch):
    """A query with more than two records pauses between them, until the event is set."""
    may_continue = asyncio.Event()
    monkeypatch.setattr(queries, "LOOKUP_WORK", 16_384)
    monkeypatch.setattr(local_query, "next_slice", may_continue.wait)
    return may_continue


def at_once(read):
    """The result of a coroutine, which must not wait."""
    with pytest.raises(StopIteration) as end:
        read.send(None)
    return end.value.value


@pytest.mark.parametrize("limit", [1, 100, 1_000])
@virtual_time
async def test_a_small_read_does_not_wait(limit):
    """A page is large by what it has found, whatever its limit."""
    async with small_cluster("a") as cluster:
        node = await filled(cluster)
        assert [at_once(node.share(value, limit=limit)) for value in VALUES] == [keys_with(it)[:limit] for it in VALUES]
        assert node.open == set()


@virtual_time
async def test_a_burst_of_small_reads_lets_other_callbacks_run():
    """Only a few begin in one iteration of the event loop, and in the order of their arrival."""
    async with small_cluster("a") as cluster:
        node, ended = await filled(cluster), []

        async def read(number):
            assert await node.share(b"v0") == keys_with(b"v0")
            ended.append(number)

        reads = [asyncio.create_task(read(number)) for number in range(200)]
        while (before := len(ended)) < 200:
            await asyncio.sleep(0)
            assert len(ended) - before <= local_query.BEGUN_IN_A_ROW_MAX
        await asyncio.gather(*reads)
        assert ended == sorted(ended)


@virtual_time
async def test_pages_wait_for_their_turn_only_while_they_are_large(monkeypatch):
    """Pages with a low limit never do."""
    async with small_cluster("a") as cluster:
        node = await filled(cluster)
        await cluster.store(*(set_request(b"%03d" % number, b"", {"i": b"many"}) for number in range(200)))
        assert len(await node.share(b"many", limit=1_000, with_records=False)) == 200
        may_continue = asyncio.Event()
        monkeypatch.setattr(local_query, "next_slice", may_continue.wait)
        following = asyncio.create_task(node.share(b"v0", limit=1_000))
        await pass_time(0.1)
        assert (following.done(), at_once(node.share(b"v1", limit=100))) == (False, keys_with(b"v1"))
        may_continue.set()
        assert (await following, at_once(node.share(b"v2", limit=1_000))) == (keys_with(b"v0"), keys_with(b"v2"))


@virtual_time
async def test_a_read_that_pauses_keeps_its_moment(monkeypatch):
    """P4: it misses the later write, which a later query finds."""
    async with small_cluster("a") as cluster:
        node = await filled(cluster)
        may_continue = hold_slices(monkeypatch)
        earlier = asyncio.create_task(node.share(b"v0"))
        await eventually(lambda: node.open)
        await cluster.store(set_request(b"v0:new", b"", {"i": b"v0"}))
        later = asyncio.create_task(node.share(b"v0"))
        await eventually(lambda: len(node.open) == 2)
        may_continue.set()
        assert (await earlier, await later) == (keys_with(b"v0"), [*keys_with(b"v0"), b"v0:new"])


@pytest.mark.parametrize("ending", ["cancelled", "late"])
@virtual_time
async def test_a_read_that_is_given_up_closes_its_view(ending, monkeypatch):
    """A short read does not wait for it, and a patient one is not harmed."""
    async with small_cluster("a") as cluster:
        node = await filled(cluster)
        may_continue = hold_slices(monkeypatch)
        given_up, patient = map(asyncio.create_task, (node.share(b"v0", 0.5), node.share(b"v1", 60)))
        await eventually(lambda: len(node.open) == 2)
        assert at_once(node.share(b"v2", limit=1)) == keys_with(b"v2")[:1]
        if ending == "cancelled":
            given_up.cancel()
        with pytest.raises(asyncio.CancelledError if ending == "cancelled" else RingholdError):
            await given_up
        may_continue.set()
        assert (await patient, node.open) == (keys_with(b"v1"), set())


@virtual_time
async def test_a_read_starts_over_if_the_engine_closes_its_view():
    """It does not fail for that."""
    async with small_cluster("a") as cluster:
        node = await filled(cluster)
        open_view = node.parts.groups.view

        def closed(*_, **__):
            raise ViewClosed("too many views")

        def first_is_closed():
            view = open_view()
            if len(node.views) == 1:
                view.scan_keys = closed
            return view

        node.parts.groups.view = first_is_closed
        assert (await node.share(b"v0"), len(node.views), node.open) == (keys_with(b"v0"), 2, set())


class NeverCleared(dict):
    def clear(self):
        pass


@pytest.mark.parametrize("is_bug_planted", [False, True])
@virtual_time
async def test_a_gateway_asks_the_new_leaders_first(is_bug_planted):
    """It keeps who leads what only until that changes. If it kept that longer, each query would need two rounds."""
    async with small_cluster(replication_factor=3) as cluster:
        await filled(cluster)
        gateway, request = cluster.nodes["a"].gateway, kv_pb2.GetByIndexRequest(index="i", equals=b"v0")
        if is_bug_planted:
            cluster.nodes["a"].leader_cache.assignments = NeverCleared()
        await gateway.get_by_index(request, cluster.deadline)

        moved = [group_of_partition(each) for each in cluster.partitions_of("b")]
        for node in cluster.nodes.values():
            node.replication.transfers.preferred_leaders = {
                **cluster.topology.preferred_leaders,
                **dict.fromkeys(moved, "c"),
            }
        await eventually(lambda: all(map(cluster.nodes["c"].groups.has_read_lease, moved)))
        await eventually(lambda: all(cluster.nodes["a"].groups.leader_hint(each)[0] == "c" for each in moved))
        cluster.requests.clear()
        page = await gateway.get_by_index(request, cluster.deadline)
        assert [each.key for each in page.matches] == keys_with(b"v0")
        assert bool(cluster.requests_to("b", "query")) == is_bug_planted


@virtual_time
async def test_a_shape_is_checked_once(monkeypatch):
    """Its values are checked each time, and a planner remembers only so many shapes."""
    monkeypatch.setattr(named_index_planning, "SHAPES_MAX", 3)
    checked = []
    monkeypatch.setattr(named_index_planning, "check_lengths", lambda request, _: checked.append(request.limit))
    async with small_cluster("a") as cluster:
        node = await filled(cluster)
        assert [await node.share(value) for value in VALUES] == [*map(keys_with, VALUES)]
        with pytest.raises(InvalidRequest):
            await node.share(bytes(10**6))
        for limit in (1, 2, 3, 3, 0):
            await node.share(b"v0", limit=limit)
        assert checked == [0, 1, 2, 3, 0]

        where = [{"index": "i", "select": {"fields": [{"prefix": b"v"}]}}]
        assert await node.share(b"v0", shares=0, where=where) == keys_with(b"v0")


def test_the_query_of_a_node_names_each_group_once():
    """The first scan of a query would find the matches of a repeated group twice."""
    assert decode_query(QueryRequest(groups=[1, 2], limit=1, bytes_max=1)).limits.matches_max == 1
    with pytest.raises(RingholdError, match="a group twice"):
        decode_query(QueryRequest(groups=[1, 2, 1], limit=1, bytes_max=1))
