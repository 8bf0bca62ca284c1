"""Concurrent queries share a view and a plan, and each still has its own moment, time, limits and errors (P4, P5)."""

import asyncio

import pytest
from support.client_core import set_request
from support.small_cluster import small_cluster
from support.virtual_time import eventually, virtual_time

from ringhold.api.errors import InvalidRequest, RingholdError
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import QueryRequest
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.requests.query.leader import local_query
from ringhold.node.requests.query.planning import named_index_planning
from ringhold.node.requests.query.wire import decode_query
from ringhold.node.state.reading import queries
from ringhold.node.state.storage.engine import ViewClosed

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


@virtual_time
async def test_concurrent_queries_share_one_view():
    """Each has its own value, limit, order and error."""
    async with small_cluster("a") as cluster:
        node = await filled(cluster)
        others = node.share(b"v0", limit=2), node.share(b"v1", descending=True), node.share(b"none")
        invalid = node.share(bytes(10**6))
        *found, error = await asyncio.gather(*map(node.share, VALUES), *others, invalid, return_exceptions=True)
        assert found == [*map(keys_with, VALUES), keys_with(b"v0")[:2], keys_with(b"v1")[::-1], []]
        assert isinstance(error, InvalidRequest)
        assert (len(node.views), node.open) == (1, set())


@virtual_time
async def test_a_query_does_not_join_a_pass_that_has_begun(monkeypatch):
    """P4: it finds a write that was acknowledged while an earlier query was still reading."""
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


@pytest.mark.parametrize("steps", [1, 2, 3])
@pytest.mark.parametrize("cancelled", [{0}, {1}, {0, 1, 2}])
@virtual_time
async def test_a_cancelled_query_harms_no_other(steps, cancelled, monkeypatch):
    """Before its pass begins or while it reads, and also if it is the one that would begin it. No view stays open."""
    async with small_cluster("a") as cluster:
        node = await filled(cluster)
        may_continue = hold_slices(monkeypatch)
        tasks = [asyncio.create_task(node.share(value)) for value in VALUES[:3]]
        for _ in range(steps):
            await asyncio.sleep(0)
        for number in cancelled:
            tasks[number].cancel()
        await asyncio.sleep(0)
        may_continue.set()
        await asyncio.wait(tasks)
        for number, task in enumerate(tasks):
            assert task.cancelled() if number in cancelled else task.result() == keys_with(VALUES[number])
        assert len(node.views) <= 1
        assert (await node.share(b"v5"), node.open) == (keys_with(b"v5"), set())


@virtual_time
async def test_each_query_of_a_pass_has_its_own_deadline(monkeypatch):
    """A short one does not wait for the others, and the view outlasts one that is late."""
    async with small_cluster("a") as cluster:
        node = await filled(cluster)
        may_continue = hold_slices(monkeypatch)
        late, patient, short = map(
            asyncio.create_task, (node.share(b"v0", 0.5), node.share(b"v1", 60), node.share(b"v2", limit=1))
        )
        assert await short == keys_with(b"v2")[:1]
        with pytest.raises(RingholdError, match="not read in time"):
            await late
        may_continue.set()
        assert (await patient, len(node.views), node.open) == (keys_with(b"v1"), 1, set())


@virtual_time
async def test_queries_read_alone_if_the_engine_closes_their_view():
    """None of them fails for that."""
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
        assert await asyncio.gather(*map(node.share, VALUES)) == [*map(keys_with, VALUES)]
        assert (len(node.views), node.open) == (1 + len(VALUES), set())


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
