"""Index queries: which nodes are queried, which again, and the result if partitions are missing (P4, P5)."""

import asyncio
from collections import Counter
from collections.abc import Sequence
from math import comb

import pytest
from support.small_cluster import NOT_SENT, REPLY_LOST, REQUEST_LOST, SmallCluster, small_cluster
from support.virtual_time import eventually, virtual_time

from ringhold.api.errors import DataLoss, Incomplete, InvalidRequest, Overloaded
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Reply, Request
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.cluster.peers.exchange import Respond
from ringhold.node.requests.query.execution.scatter_gather import SHORT_PAGES_MAX, node_limit
from ringhold.node.requests.query.leader import local_query
from ringhold.node.requests.query.leader.local_query import NodeAnswer
from ringhold.node.state.statemachine.query_spec import (
    QuerySpec,
)
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.engine import EngineView, KeyRange, ViewClosed, WriteBatch
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

RECORDS = 60


async def fill(cluster: SmallCluster, count: int = RECORDS) -> list[bytes]:
    """Store records with one index entry each, and return their keys in the order of the index."""
    keys = [b"key:%03d" % number for number in range(count)]
    operations = [
        kv_pb2.Operation(
            set=kv_pb2.SetRequest(key=key, value=b"v" * 10, indexes=[kv_pb2.IndexEntry(name="i", value=b"x")])
        )
        for key in keys
    ]
    response = await cluster.nodes["a"].gateway.batch(kv_pb2.BatchRequest(operations=operations), cluster.deadline)
    assert not any(result.HasField("error") for result in response.results)
    cluster.requests.clear()
    return keys


async def page(cluster: SmallCluster, **fields: object) -> kv_pb2.GetByIndexResponse:
    request = kv_pb2.GetByIndexRequest(**{"index": "i", "equals": b"x", "limit": 1_000, **fields})  # type: ignore[arg-type]
    return await cluster.nodes["a"].gateway.get_by_index(request, cluster.deadline)


def keys_of(response: kv_pb2.GetByIndexResponse) -> list[bytes]:
    return [match.key for match in response.matches]


@virtual_time
async def test_one_request_per_node() -> None:
    """Each group is in exactly one request, and the gateway sends none to itself."""
    async with small_cluster() as cluster:
        keys = await fill(cluster)
        response = await page(cluster)
        assert keys_of(response) == keys
        assert Counter(target for _, target, _ in cluster.requests) == {"b": 1, "c": 1}
        asked = [group - 1 for _, _, request in cluster.requests for group in request.query.groups]
        assert sorted(asked) == sorted([*cluster.partitions_of("b"), *cluster.partitions_of("c")])


@pytest.mark.parametrize("descending", [False, True])
@virtual_time
async def test_pages_contain_every_record_once_in_order(descending: bool) -> None:
    """P4: if nothing changes, all pages together are the complete result."""
    async with small_cluster() as cluster:
        keys = await fill(cluster)
        found: list[bytes] = []
        token = b""
        for _ in range(20):
            response = await page(cluster, limit=7, page_token=token, descending=descending, with_records=True)
            assert all(match.record.value == b"v" * 10 for match in response.matches)
            found += keys_of(response)
            token = response.next_page_token
            if not token:
                break
        assert found == (keys[::-1] if descending else keys)


@virtual_time
async def test_only_refused_groups_are_queried_again() -> None:
    """A node that lost one leadership answers for its other groups."""
    async with small_cluster() as cluster:
        keys = await fill(cluster)
        moved = cluster.partitions_of("b")[0] + 1
        leads = cluster.nodes["b"].groups.has_read_lease
        refusals = 2

        def refuses_one(group: int) -> bool:
            return leads(group) and (group != moved or len(cluster.requests_to("b", "query")) > refusals)

        cluster.nodes["b"].groups.groups_with_read_lease = lambda groups: list(filter(refuses_one, groups))  # type: ignore[method-assign]
        cluster.nodes["b"].groups.is_leader = refuses_one  # type: ignore[method-assign]
        response = await page(cluster)
        assert keys_of(response) == keys
        asked = [list(query.groups) for query in cluster.requests_to("b", "query")]
        assert len(asked[0]) == len(cluster.partitions_of("b"))
        assert asked[1:] == [[moved]] * refusals
        assert len(cluster.requests_to("c", "query")) == 1


@virtual_time
async def test_leader_without_a_lease_confirms_its_leadership_and_answers() -> None:
    """It asks a majority, like for any read, so the gateway needs no second request."""
    async with small_cluster() as cluster:
        keys = await fill(cluster)
        groups = cluster.nodes["b"].groups
        confirm, confirmed = groups.confirm_leadership, []

        async def recorded(group: int) -> None:
            await confirm(group)
            confirmed.append(group)

        groups.groups_with_read_lease = lambda groups: []  # type: ignore[method-assign]
        groups.confirm_leadership = recorded  # type: ignore[method-assign]
        assert keys_of(await page(cluster)) == keys
        assert sorted(confirmed) == [group_of_partition(partition) for partition in sorted(cluster.partitions_of("b"))]
        assert len(cluster.requests_to("b", "query")) == 1


@virtual_time
async def test_refused_group_is_queried_at_the_named_leader() -> None:
    """Later pages go to this leader directly."""
    async with small_cluster(*"abcd", replication_factor=3) as cluster:
        keys = await fill(cluster)
        key, (old, *_) = cluster.key_elsewhere("a")
        moved = group_of_partition(partition_of(key, cluster.topology.partitions))
        cluster.nodes[old].replication.transfers.set_leadership_blocker("test", True)
        await eventually(lambda: not any(map(cluster.nodes[old].groups.is_leader, cluster.nodes[old].groups.group_ids)))
        leader_cache = cluster.nodes["a"].leader_cache
        assert leader_cache.leader(moved) == old
        assert keys_of(await page(cluster)) == keys
        assert cluster.nodes[leader_cache.leader(moved)].groups.has_read_lease(moved)
        cluster.requests.clear()
        assert keys_of(await page(cluster)) == keys
        assert cluster.requests_to(old, "query") == []


@pytest.mark.long
@pytest.mark.parametrize("trouble", [NOT_SENT, REQUEST_LOST, REPLY_LOST])
@virtual_time
async def test_groups_of_a_failed_node_are_queried_at_the_next_leaders(trouble: str) -> None:
    """Other nodes are elected meanwhile, so the page is complete. Only these groups are queried again."""
    async with small_cluster(replication_factor=3) as cluster:
        keys = await fill(cluster)
        lost = {group_of_partition(number) for number in cluster.partitions_of("b")}
        cluster.hang("b", trouble)
        assert keys_of(await page(cluster)) == keys
        again = {group for query in cluster.requests_to("c", "query")[1:] for group in query.groups}
        assert again <= lost
        assert all(cluster.nodes["a"].leader_cache.leader(group) != "b" for group in lost)


@pytest.mark.parametrize("name", ["a", "b", "c"])
@virtual_time
async def test_requests_are_sent_before_the_local_read(name: str) -> None:
    """All nodes therefore work at the same time, whichever node is the gateway."""
    async with small_cluster() as cluster:
        keys = await fill(cluster)
        node, left, left_before = cluster.nodes[name], list[str](), list[str]()
        query = node.local_queries.query

        def weather(source: str, target: str, request: Request) -> str | None:
            asyncio.get_running_loop().call_soon(left.append, target)
            return None

        async def noting(groups: Sequence[int], spec: QuerySpec) -> NodeAnswer:
            left_before.extend(left)
            return await query(groups, spec)

        cluster.request_faults = weather
        node.local_queries.query = noting  # type: ignore[method-assign]
        request = kv_pb2.GetByIndexRequest(index="i", equals=b"x", limit=1_000)
        assert keys_of(await node.gateway.get_by_index(request, cluster.deadline)) == keys
        assert sorted(left_before) == sorted(set(cluster.nodes) - {name})


@virtual_time
async def test_each_group_answers_once_per_page() -> None:
    """P4: a group that has answered is not queried again, so its matches are from one moment."""
    async with small_cluster() as cluster:
        keys = await fill(cluster)
        asked = 0

        def weather(source: str, target: str, request: Request) -> str | None:
            nonlocal asked
            asked += target == "c"
            return REPLY_LOST if target == "c" and asked == 1 else None

        cluster.request_faults = weather
        query = cluster.nodes["a"].local_queries.query
        own = 0

        async def counted(groups: list[int], spec: QuerySpec) -> NodeAnswer:
            nonlocal own
            own += 1
            return await query(groups, spec)

        cluster.nodes["a"].local_queries.query = counted  # type: ignore[method-assign, assignment]
        assert keys_of(await page(cluster)) == keys
        assert (own, len(cluster.requests_to("b", "query")), len(cluster.requests_to("c", "query"))) == (1, 1, 2)


@pytest.mark.long
@virtual_time
async def test_incomplete_page_is_an_error() -> None:
    """P5: at the deadline the error names the missing partitions, and no matches are returned."""
    async with small_cluster() as cluster:
        await fill(cluster)
        cluster.request_faults = lambda source, target, request: NOT_SENT if target == "c" else None
        began = cluster.clock.now()
        with pytest.raises(Incomplete) as caught:
            await page(cluster)
        assert cluster.clock.now() - began <= 10
        assert [int(number) for number in caught.value.details["missing"].split(",")] == cluster.partitions_of("c")


@virtual_time
async def test_partial_page_with_allow_partial() -> None:
    """P5: the page is returned before the deadline and names the missing partitions."""
    async with small_cluster() as cluster:
        keys = await fill(cluster)
        cluster.request_faults = lambda source, target, request: NOT_SENT if target == "c" else None
        began = cluster.clock.now()
        response = await page(cluster, allow_partial=True)
        assert cluster.clock.now() - began < 1
        assert list(response.missing_partitions) == cluster.partitions_of("c")
        assert 0 < len(response.matches) < len(keys)
        cluster.request_faults = lambda *_: None
        whole = await page(cluster, allow_partial=True)
        assert (keys_of(whole), list(whole.missing_partitions)) == (keys, [])


@virtual_time
async def test_damaged_record_is_data_loss() -> None:
    """A page is never returned as complete if a match is missing."""
    async with small_cluster() as cluster:
        await fill(cluster)
        for owner in ("a", "b"):
            batch = WriteBatch()
            partition = cluster.partitions_of(owner)[0]
            start, end = keyspace.kind_range(keyspace.Kind.ROW, partition + 1)
            stored_key, before = cluster.nodes[owner].engine.scan(start, end, limit=1)[0]
            batch.put(stored_key, b"\x01garbage-garbage")
            cluster.nodes[owner].engine.write(batch)
            with pytest.raises(DataLoss):
                await page(cluster, with_records=True)
            repaired = WriteBatch()
            repaired.put(stored_key, before)
            cluster.nodes[owner].engine.write(repaired)


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"index": ""}, "INDEX_NAME_INVALID"),
        ({"index": "n" * 129}, "INDEX_NAME_INVALID"),
        ({"equals": bytes(1_025)}, "INDEX_VALUE_TOO_LARGE"),
        ({"limit": 1_001}, "PAGE_LIMIT_TOO_LARGE"),
        ({"page_token": b"garbage"}, "BAD_PAGE_TOKEN"),
        ({"equals": None}, "QUERY_INVALID"),
        ({"equals": None, "range": kv_pb2.Range(start=b"b", end=b"a")}, "QUERY_INVALID"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
@virtual_time
async def test_invalid_query_is_rejected(fields: dict[str, object], reason: str) -> None:
    """P9: it is rejected with its reason before any node is queried."""
    async with small_cluster() as cluster:
        with pytest.raises(InvalidRequest) as caught:
            await page(cluster, **fields)
        assert caught.value.reason == reason
        assert cluster.requests == []


class ClosedView:
    """A view that the engine has closed."""

    def __init__(self, view: EngineView) -> None:
        self._view = view

    def scan_keys(self, ranges: Sequence[KeyRange], *, limit: int, reverse: bool = False) -> list[list[bytes]]:
        raise ViewClosed("too many views")

    def close(self) -> None:
        self._view.close()


@virtual_time
async def test_query_starts_over_if_its_view_is_closed() -> None:
    """If this happens repeatedly, the query fails with Overloaded."""
    async with small_cluster() as cluster:
        keys = await fill(cluster)
        groups = cluster.nodes["a"].groups
        view, taken = groups.view, 0

        def gone_once() -> EngineView:
            nonlocal taken
            taken += 1
            return ClosedView(view()) if taken == 1 else view()  # type: ignore[return-value]

        groups.view = gone_once  # type: ignore[method-assign]
        assert keys_of(await page(cluster)) == keys
        groups.view = lambda: ClosedView(view())  # type: ignore[method-assign, assignment, return-value]
        with pytest.raises(Overloaded):
            await page(cluster)


@pytest.mark.long
@virtual_time
async def test_number_of_open_views_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    """P8: further queries wait, and all are answered."""
    monkeypatch.setattr(local_query, "QUERIES_AT_ONCE_MAX", 4)
    async with small_cluster("a") as cluster:
        keys = await fill(cluster)
        groups = cluster.nodes["a"].groups
        view, open_now, most = groups.view, 0, 0

        def counted() -> EngineView:
            nonlocal open_now, most
            open_now += 1
            most = max(most, open_now)
            taken = view()
            close = taken.close

            def closed() -> None:
                nonlocal open_now
                open_now -= 1
                close()

            taken.close = closed  # type: ignore[method-assign]
            return taken

        groups.view = counted  # type: ignore[method-assign]
        pages = await asyncio.gather(*(page(cluster, with_records=True) for _ in range(30)))
        assert all(keys_of(response) == keys for response in pages)
        assert (most, open_now) == (4, 0)


@virtual_time
async def test_answer_without_all_rows_is_ignored() -> None:
    """P5: its groups are queried again."""
    async with small_cluster() as cluster:
        keys = await fill(cluster)
        service = cluster.nodes["b"].service
        serve, answers = service.serve, 0

        def torn_once(request: Request, respond: Respond) -> None:
            nonlocal answers
            answers += 1
            is_torn = answers == 1

            def torn(reply: Reply) -> None:
                if is_torn:
                    del reply.query.rows[1:]
                respond(reply)

            serve(request, torn)

        service.serve = torn_once  # type: ignore[method-assign]
        response = await page(cluster, with_records=True)
        assert [match.record.key for match in response.matches] == keys
        assert answers > 1


@virtual_time
async def test_size_of_a_page_is_limited() -> None:
    """A page that would be too large ends earlier and has a token."""
    async with small_cluster(limits=Limits(page_bytes_max=500)) as cluster:
        keys = await fill(cluster)
        response = await page(cluster, with_records=True)
        assert 0 < len(response.matches) < 20
        assert response.next_page_token
        assert keys_of(response) == keys[: len(response.matches)]


def test_limit_per_node() -> None:
    """At least four standard deviations above the mean, and more for many nodes."""
    for limit, groups, groups_in_all, nodes, node_share in (
        (100, 64, 64, 1, 100),
        (100, 32, 64, 2, 79),
        (100, 21, 64, 3, 56),
        (100, 22, 64, 3, 58),
        (1_000, 171, 512, 3, 408),
        (20, 21, 64, 3, 17),
        (7, 21, 64, 3, 7),
        (1, 21, 64, 3, 1),
        (100, 51, 512, 10, 26),
        (100, 41, 4_096, 100, 9),
        (1_000, 41, 4_096, 100, 29),
        (100, 4, 4_096, 1_000, 5),
        (100, 5, 4_096, 1_000, 6),
    ):
        assert node_limit(limit, groups, groups_in_all, nodes) == node_share


@pytest.mark.long
def test_probability_of_short_pages() -> None:
    """The exact probability that any node reaches its limit before the last match of the page."""
    for nodes in (
        1,
        2,
        3,
        10,
        100,
        1_000,
    ):
        for limit in (
            1,
            2,
            10,
            100,
            1_000,
        ):
            node_share = node_limit(limit, 4, 4 * nodes, nodes)
            hits = sum(
                comb(limit - 1, count) * (nodes - 1) ** (limit - 1 - count) for count in range(node_share, limit)
            )
            assert 1 <= node_share <= limit
            assert nodes * hits / nodes ** (limit - 1) <= SHORT_PAGES_MAX
