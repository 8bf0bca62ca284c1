"""Stale reads: which replica answers, and its staleness bound (P2: the only exception to linearizability)."""

import pytest
from support.rows import set_of
from support.small_cluster import NOT_SENT, REPLY_LOST, SmallCluster, SmallNode, small_cluster
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.errors import DataLoss, InvalidRequest, KeyNotFound, Unavailable
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Request
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.cluster.replication.pending import NotLeader, ReadAnswer
from ringhold.node.state.statemachine.encoding import StoredRecord, decode_row
from ringhold.node.state.statemachine.operations import Command
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

STALE = kv_pb2.CONSISTENCY_STALE


def group_of(cluster: SmallCluster, key: bytes) -> int:
    return group_of_partition(partition_of(key, cluster.topology.partitions))


def hold(node: SmallNode, value: bytes | None, behind_ms: int | None) -> None:
    """The node has a replica of every group, with `value` under each key."""
    row = None if value is None else StoredRecord(value, 1, 1).encode()
    node.groups.read_stale = lambda group, keys, _: ReadAnswer([row] * len(keys), 3, 77, behind_ms)  # type: ignore[method-assign]


def lose(node: SmallNode) -> None:
    """The node's replica is damaged."""

    def read_stale(group: int, keys: object, bytes_max: int = 0) -> ReadAnswer:
        raise DataLoss("NO_HEALTHY_REPLICA", "damaged")

    node.groups.read_stale = read_stale  # type: ignore[method-assign]


def age_of(answer: kv_pb2.Header | kv_pb2.GetByIndexResponse) -> tuple[bool, int | None]:
    return answer.stale, answer.behind_ms if answer.HasField("behind_ms") else None


async def get(cluster: SmallCluster, key: bytes, consistency: kv_pb2.Consistency = STALE) -> kv_pb2.GetResponse:
    request = kv_pb2.GetRequest(key=key, consistency=consistency)
    return await cluster.nodes["a"].gateway.get(request, cluster.deadline)


@pytest.mark.parametrize("behind_ms", [0, 12, None])
@virtual_time
async def test_stale_read_uses_the_local_replica(behind_ms: int | None) -> None:
    """It sends no message. The response has the staleness bound if it is known, and no log time."""
    async with small_cluster(replication_factor=3) as cluster:
        hold(cluster.nodes["a"], b"mine", behind_ms)
        answer = await get(cluster, cluster.key_at("b"))
        assert (answer.value, age_of(answer.header), answer.header.log_time_ms) == (b"mine", (True, behind_ms), 0)
        assert cluster.requests == []


@pytest.mark.long
@pytest.mark.parametrize("behind_ms", [0, 12, None])
@virtual_time
async def test_stale_read_uses_a_reachable_replica(behind_ms: int | None) -> None:
    """It need not be the leader. Nodes without a session are tried last."""
    async with small_cluster(*"abcd", replication_factor=3) as cluster:
        key, (leader, second, third) = cluster.key_elsewhere("a")
        cluster.cut_off = {leader, second}
        hold(cluster.nodes[third], b"theirs", behind_ms)
        answer = await get(cluster, key)
        assert (answer.value, age_of(answer.header)) == (b"theirs", (True, behind_ms))
        assert [(target, request.read.stale) for _, target, request in cluster.requests] == [(third, True)]


@virtual_time
async def test_stale_read_tries_the_next_replica() -> None:
    """This happens if a request is lost, or if a node has no healthy replica. The cached leader does not change."""
    async with small_cluster("a", "b", "c", "d", replication_factor=3) as cluster:
        key, (leader, second, third) = cluster.key_elsewhere("a")
        cluster.request_faults = lambda source, target, request: REPLY_LOST if target == leader else None
        lose(cluster.nodes[second])
        hold(cluster.nodes[third], b"theirs", 5)
        leader_cache = cluster.nodes["a"].leader_cache
        before = leader_cache.get(group_of(cluster, key))
        for _ in range(6):
            assert (await get(cluster, key)).value == b"theirs"
        assert {target for _, target, _ in cluster.requests} == {leader, second, third}
        assert leader_cache.get(group_of(cluster, key)) == before


@pytest.mark.long
@virtual_time
async def test_stale_read_without_an_answer_is_unavailable() -> None:
    """One replica is needed, and the error counts the reachable ones."""
    async with small_cluster(*"abcd", replication_factor=3) as cluster:
        key, (leader, *_) = cluster.key_elsewhere("a")
        cluster.cut_off = {leader}
        cluster.request_faults = lambda *_: NOT_SENT
        began = cluster.clock.now()
        with pytest.raises(Unavailable) as caught:
            await get(cluster, key)
        details = caught.value.details
        assert (caught.value.reason, details["needed"], details["alive"]) == ("NO_QUORUM", "1", "2")
        assert cluster.clock.now() - began <= 10.01


@virtual_time
async def test_stale_read_fails_early_if_all_replicas_are_damaged() -> None:
    """Waiting for the deadline would not help."""
    async with small_cluster(replication_factor=3) as cluster:
        for node in cluster.nodes.values():
            lose(node)
        began = cluster.clock.now()
        with pytest.raises(DataLoss):
            await get(cluster, cluster.key_at("b"))
        assert cluster.clock.now() - began < 1


@pytest.mark.parametrize(("behind_ms", "details"), [(8, {"behind_ms": "8"}), (None, {})])
@virtual_time
async def test_stale_read_of_a_missing_key(behind_ms: int | None, details: dict[str, str]) -> None:
    """The error has the staleness bound, and no log time that could be used as an anchor."""
    async with small_cluster() as cluster:
        key = cluster.key_at("a")
        hold(cluster.nodes["a"], None, behind_ms)
        with pytest.raises(KeyNotFound) as caught:
            await get(cluster, key)
        partition = str(partition_of(key, cluster.topology.partitions))
        assert caught.value.details == {"partition": partition, "stale": "true", **details}
        assert (caught.value.stale, caught.value.behind_ms) == (True, behind_ms)
        with pytest.raises(KeyNotFound) as fresh:
            await get(cluster, key, kv_pb2.CONSISTENCY_LINEARIZABLE)
        assert (fresh.value.stale, fresh.value.behind_ms) == (False, 0)


@pytest.mark.parametrize("consistency", [kv_pb2.CONSISTENCY_UNSPECIFIED, kv_pb2.CONSISTENCY_LINEARIZABLE])
@virtual_time
async def test_reads_are_linearizable_by_default(consistency: kv_pb2.Consistency) -> None:
    """The leader answers, with the log time and without a staleness bound."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        hold(cluster.nodes["a"], b"old", 5)
        await cluster.nodes["a"].gateway.mutate(kv_pb2.SetRequest(key=key, value=b"new"), cluster.deadline)
        answer = await get(cluster, key, consistency)
        assert (answer.value, age_of(answer.header)) == (b"new", (False, None))
        assert answer.header.log_time_ms > 0


@virtual_time
async def test_unknown_consistency_level_is_rejected() -> None:
    """P9: a node does not guess what a newer client means."""
    async with small_cluster() as cluster:
        unknown = kv_pb2.GetRequest.FromString(b"\x0a\x01k\x10\x07")
        query = kv_pb2.GetByIndexRequest.FromString(b"\x0a\x01i\x12\x01x\x50\x07")
        gateway = cluster.nodes["a"].gateway
        for call in (gateway.get(unknown, cluster.deadline), gateway.get_by_index(query, cluster.deadline)):
            with pytest.raises(InvalidRequest) as caught:
                await call
            assert caught.value.reason == "CONSISTENCY_INVALID"
        batch = kv_pb2.BatchRequest(operations=[kv_pb2.Operation(get=unknown)])
        results = (await gateway.batch(batch, cluster.deadline)).results
        assert results[0].error.reason == "CONSISTENCY_INVALID"
        assert cluster.requests == []


@virtual_time
async def test_each_get_of_a_batch_has_its_own_consistency() -> None:
    """This holds even for two reads of the same key."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        await cluster.nodes["a"].gateway.mutate(kv_pb2.SetRequest(key=key, value=b"new"), cluster.deadline)
        hold(cluster.nodes["a"], b"old", 5)
        gets = [kv_pb2.Operation(get=kv_pb2.GetRequest(key=key, consistency=level)) for level in (STALE, 0)]  # type: ignore[arg-type]
        answer = await cluster.nodes["a"].gateway.batch(kv_pb2.BatchRequest(operations=gets), cluster.deadline)
        read = [(result.get.value, age_of(result.get.header)) for result in answer.results]
        assert read == [(b"old", (True, 5)), (b"new", (False, None))]


@virtual_time
async def test_other_nodes_receive_the_staleness_bound() -> None:
    """It is 0 if the replica is the leader. A node without a replica refuses."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        group = group_of(cluster, key)
        command = Command(b"id", 0, set_of(key, b"v"), 1)
        await cluster.nodes["b"].router.propose(group, command, cluster.deadline)
        answer = await cluster.nodes["a"].router.read_stale(group, [key], cluster.deadline)
        assert decode_row(answer.rows[0] or b"").value == b"v"
        assert answer.behind_ms == 0
        request = Request()
        request.read.group, request.read.stale = group, True
        with pytest.raises(NotLeader):
            await cluster.nodes["a"].router.request("c", group, request, 1.0)


RECORDS = 40


async def fill(cluster: SmallCluster) -> list[bytes]:
    keys = [b"key:%03d" % number for number in range(RECORDS)]
    entry = kv_pb2.IndexEntry(name="i", value=b"x")
    for key in keys:
        record = kv_pb2.SetRequest(key=key, value=b"v", indexes=[entry])
        await cluster.nodes["a"].gateway.mutate(record, cluster.deadline)
    await eventually(cluster.is_in_sync)
    cluster.requests.clear()
    return keys


async def page(cluster: SmallCluster, *, allow_partial: bool = False) -> kv_pb2.GetByIndexResponse:
    request = kv_pb2.GetByIndexRequest(
        index="i", equals=b"x", limit=1_000, consistency=STALE, allow_partial=allow_partial
    )
    return await cluster.nodes["a"].gateway.get_by_index(request, cluster.deadline)


def be_behind(node: SmallNode, behind_ms: int | None) -> None:
    own = node.groups.behind_ms

    def age(group: int) -> int | None:
        own(group)
        return behind_ms

    node.groups.behind_ms = age  # type: ignore[method-assign]


@pytest.mark.parametrize(("ages", "age"), [((0, 0, 0), 0), ((3, 12, 5), 12), ((3, None, 5), None)])
@virtual_time
async def test_staleness_bound_of_a_page(ages: tuple[int | None, ...], age: int | None) -> None:
    """It is the highest of all groups, or unknown if one is unknown. Each other node gets one request."""
    async with small_cluster() as cluster:
        keys = await fill(cluster)
        for node_id, behind_ms in zip("abc", ages, strict=True):
            be_behind(cluster.nodes[node_id], behind_ms)
        answer = await page(cluster)
        assert [match.key for match in answer.matches] == keys
        assert age_of(answer) == (True, age)
        assert sorted((target, request.query.stale) for _, target, request in cluster.requests) == [
            ("b", True),
            ("c", True),
        ]


@virtual_time
async def test_stale_page_without_leaders() -> None:
    """Each node answers for its replicas."""
    async with small_cluster() as cluster:
        keys = await fill(cluster)
        for node in cluster.nodes.values():
            node.groups.has_read_lease = lambda group: False  # type: ignore[method-assign]
        assert [match.key for match in (await page(cluster)).matches] == keys


@pytest.mark.long
@virtual_time
async def test_stale_page_tries_other_replicas() -> None:
    """Each group is read once, and the cached leaders do not change."""
    async with small_cluster(replication_factor=3) as cluster:
        keys = await fill(cluster)
        groups = [group_of_partition(number) for number in range(cluster.topology.partitions)]
        before = [cluster.nodes["a"].leader_cache.get(group) for group in groups]
        answer = await page(cluster)
        assert [match.key for match in answer.matches] == keys
        assert [cluster.nodes["a"].leader_cache.get(group) for group in groups] == before


@pytest.mark.long
@virtual_time
async def test_stale_page_with_missing_partitions() -> None:
    """P5: it is an error, or a partial page if that is allowed."""
    async with small_cluster() as cluster:
        await fill(cluster)
        cluster.cut_off = {"c"}
        answer = await page(cluster, allow_partial=True)
        assert list(answer.missing_partitions) == cluster.partitions_of("c")
        assert age_of(answer) == (True, 0)


@pytest.mark.long
@virtual_time
async def test_a_gateway_without_a_replica_spreads_stale_reads_over_the_nearest() -> None:
    async with small_cluster(*"abcd", replication_factor=3) as cluster:
        await fill(cluster)
        key, (far, *near) = cluster.key_elsewhere("a")
        for node in [far, *near] * 3:
            cluster.nodes["a"].gateway.router._proximity.record(node, 0.06 if node == far else 0.001)
        await cluster.nodes["a"].gateway.mutate(kv_pb2.SetRequest(key=key), cluster.deadline)
        await pass_time(1)
        for read in (lambda: get(cluster, key), lambda: page(cluster)):
            cluster.requests.clear()
            for _ in range(12):
                await read()
            assert {target for _, target, _ in cluster.requests} == set(near)
