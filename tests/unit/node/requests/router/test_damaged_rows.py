"""Damaged rows are never served: another replica answers, or the request fails at once if none can."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest
from support.damage import flip_bit_of_record, replace
from support.memory_engine import MemoryEngine
from support.single_node_groups import leading_groups
from support.small_cluster import PARTITIONS, SmallCluster, small_cluster
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.errors import DataLoss, Incomplete, InDoubt, Unavailable
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.cluster.replication.pending import NotLeader
from ringhold.node.requests.router.failures import from_failure, to_failure
from ringhold.node.requests.router.retries import LOST_REPORT_S_MAX
from ringhold.node.state.own_records.rebuilt_engine import REBUILT_ENGINE_KEY, RebuiltEngine
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.replica_records import DAMAGED, HEALTHY, load_replica_record
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

STALE = kv_pb2.CONSISTENCY_STALE


def group_of(key: bytes) -> int:
    return group_of_partition(partition_of(key, PARTITIONS))


async def put(cluster: SmallCluster, key: bytes, value: bytes = b"v", through: str = "a") -> None:
    entry = kv_pb2.IndexEntry(name="i", value=b"x")
    request = kv_pb2.SetRequest(key=key, value=value, indexes=[entry])
    await cluster.nodes[through].gateway.mutate(request, cluster.deadline)


async def put_everywhere(cluster: SmallCluster, key: bytes) -> None:
    await put(cluster, key)
    row = keyspace.row_key(group_of(key), key)
    await eventually(lambda: all(cluster.nodes[node].engine.get(row) for node in holders(cluster, key)))


def holders(cluster: SmallCluster, key: bytes) -> tuple[str, ...]:
    return cluster.topology.targets[partition_of(key, PARTITIONS)]


async def value_of(cluster: SmallCluster, key: bytes, through: str, consistency: int = 0) -> bytes:
    request = kv_pb2.GetRequest(key=key, consistency=consistency)  # type: ignore[arg-type]
    return (await cluster.nodes[through].gateway.get(request, cluster.deadline)).value


async def page(cluster: SmallCluster, through: str = "a", **fields: Any) -> kv_pb2.GetByIndexResponse:
    request = kv_pb2.GetByIndexRequest(index="i", equals=b"x", with_records=True, **fields)
    return await cluster.nodes[through].gateway.get_by_index(request, cluster.deadline)


def give_up_everywhere(cluster: SmallCluster, key: bytes, but: str = "") -> None:
    for node in holders(cluster, key):
        if node != but:
            cluster.nodes[node].replication.replica_set.mark_damaged(group_of(key), "a test says so")


@pytest.mark.parametrize("through", ["a", "b", "c"])
@virtual_time
async def test_next_leader_serves_a_row_that_is_damaged_on_the_leader(through: str) -> None:
    """The leader gives its rows up and transfers its leadership. The read only takes longer, through any gateway."""
    async with small_cluster(replication_factor=3) as cluster:
        key = cluster.key_at("a")
        await put_everywhere(cluster, key)
        flip_bit_of_record(cluster.nodes["a"].engine, group_of(key), key)
        began = cluster.clock.now()
        assert await value_of(cluster, key, through) == b"v"
        assert cluster.clock.now() - began < 2
        record = load_replica_record(cluster.nodes["a"].engine, group_of(key))
        assert record is not None
        assert (record.status, "row" in record.reason) == (DAMAGED, True)
        await put(cluster, key, b"w", through)
        assert await value_of(cluster, key, "a") == b"w"


@pytest.mark.parametrize("through", ["a", "b", "c"])
@virtual_time
async def test_stale_read_of_a_damaged_row_uses_another_replica(through: str) -> None:
    """This works through any gateway, and the replica with the damaged row gives its rows up."""
    async with small_cluster(replication_factor=3) as cluster:
        key = cluster.key_at("a")
        await put_everywhere(cluster, key)
        flip_bit_of_record(cluster.nodes[through].engine, group_of(key), key)
        assert await value_of(cluster, key, through, STALE) == b"v"
        assert cluster.nodes[through].replication.replica_set.is_replica_lost(group_of(key))
        assert await value_of(cluster, key, through, STALE) == b"v"


@pytest.mark.long
@pytest.mark.parametrize("fields", [{}, {"consistency": STALE}])
@pytest.mark.parametrize("missing", [False, True])
@virtual_time
async def test_query_with_a_damaged_row_is_complete(missing: bool, fields: dict[str, Any]) -> None:
    """Only the group with the damage is queried again. An index entry without a row counts as damage too."""
    async with small_cluster(replication_factor=3) as cluster:
        keys = [cluster.key_at(node, number) for node in "abc" for number in range(3)]
        for key in keys:
            await put_everywhere(cluster, key)
        bad = keys[0]
        if missing:
            replace(cluster.nodes["a"].engine, keyspace.row_key(group_of(bad), bad), None)
        else:
            flip_bit_of_record(cluster.nodes["a"].engine, group_of(bad), bad)
        found = await page(cluster, **fields)
        assert sorted(match.key for match in found.matches) == sorted(keys)
        assert all(match.record.value == b"v" for match in found.matches)
        lost = [
            group
            for group in cluster.nodes["a"].groups.group_ids
            if cluster.nodes["a"].replication.replica_set.is_replica_lost(group)
        ]
        assert lost == [group_of(bad)]


@virtual_time
async def test_peer_refuses_only_the_damaged_group_of_a_query() -> None:
    """The answer contains the matches of its other groups."""
    async with small_cluster(replication_factor=3) as cluster:
        keys = [cluster.key_at("b", number) for number in range(4)]
        for key in keys:
            await put_everywhere(cluster, key)
        flip_bit_of_record(cluster.nodes["b"].engine, group_of(keys[0]), keys[0])
        cluster.requests.clear()
        assert len((await page(cluster)).matches) == len(keys)
        first, *later = cluster.requests_to("b", "query")
        assert all(set(request.groups) == {group_of(keys[0])} for request in later if request is not first)


@virtual_time
async def test_only_replica_serves_all_rows_but_the_damaged_one() -> None:
    """It keeps its rows, because there is no other replica to copy them from. Reads of the damaged row fail at once."""
    async with small_cluster() as cluster:
        bad, good = cluster.key_at("b"), cluster.key_in(partition_of(cluster.key_at("b"), PARTITIONS), 1)
        for key in (bad, good):
            await put(cluster, key)
        flip_bit_of_record(cluster.nodes["b"].engine, group_of(bad), bad)
        for through in "abc":
            for consistency in (0, STALE):
                began = cluster.clock.now()
                with pytest.raises(DataLoss) as caught:
                    await value_of(cluster, bad, through, consistency)
                assert caught.value.details["partition"] == str(partition_of(bad, PARTITIONS))
                assert cluster.clock.now() - began < 0.1
                assert await value_of(cluster, good, through, consistency) == b"v"
        record = load_replica_record(cluster.nodes["b"].engine, group_of(bad))
        assert record is not None
        assert record.status == HEALTHY


@virtual_time
async def test_batch_reads_all_rows_but_the_damaged_one() -> None:
    """The other reads of the same partition succeed."""
    async with small_cluster() as cluster:
        partition = partition_of(cluster.key_at("b"), PARTITIONS)
        keys = [cluster.key_in(partition, number) for number in range(5)]
        for key in keys:
            await put(cluster, key)
        flip_bit_of_record(cluster.nodes["b"].engine, group_of(keys[2]), keys[2])
        operations = [kv_pb2.Operation(get=kv_pb2.GetRequest(key=key)) for key in keys]
        response = await cluster.nodes["a"].gateway.batch(kv_pb2.BatchRequest(operations=operations), cluster.deadline)
        assert [result.error.reason for result in response.results] == ["", "", "NO_HEALTHY_REPLICA", "", ""]
        cluster.nodes["b"].replication.replica_set.mark_damaged(group_of(keys[0]), "a test says so")
        cluster.requests.clear()
        response = await cluster.nodes["a"].gateway.batch(kv_pb2.BatchRequest(operations=operations), cluster.deadline)
        assert [result.error.reason for result in response.results] == ["NO_HEALTHY_REPLICA"] * 5
        assert len(cluster.requests) == 1


@virtual_time
async def test_query_over_a_lost_row_fails_or_is_partial() -> None:
    """Without `allow_partial` the query fails with DataLoss. With it, the other partitions are returned."""
    async with small_cluster() as cluster:
        keys = [cluster.key_at(node) for node in "abc"]
        for key in keys:
            await put(cluster, key)
        flip_bit_of_record(cluster.nodes["b"].engine, group_of(keys[1]), keys[1])
        began = cluster.clock.now()
        with pytest.raises(DataLoss) as caught:
            await page(cluster)
        assert cluster.clock.now() - began < 0.1
        assert caught.value.details == {"partition": str(partition_of(keys[1], PARTITIONS))}
        partial = await page(cluster, allow_partial=True)
        assert list(partial.missing_partitions) == [partition_of(keys[1], PARTITIONS)]
        assert sorted(match.key for match in partial.matches) == sorted([keys[0], keys[2]])


@virtual_time
async def test_command_that_needs_a_lost_row_disables_the_group() -> None:
    """The outcome of the appended command is unknown. Later requests for the group fail at once."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        await put(cluster, key)
        flip_bit_of_record(cluster.nodes["b"].engine, group_of(key), key)
        began = cluster.clock.now()
        with pytest.raises(InDoubt):
            await put(cluster, key)
        for attempt in (put(cluster, key), value_of(cluster, key, "c"), value_of(cluster, key, "c", STALE)):
            with pytest.raises(DataLoss):
                await attempt
        assert cluster.clock.now() - began < 2


async def get_newest(cluster: SmallCluster, key: bytes) -> object:
    return await value_of(cluster, key, "d")


async def get_stale(cluster: SmallCluster, key: bytes) -> object:
    return await value_of(cluster, key, "d", STALE)


async def set_one(cluster: SmallCluster, key: bytes) -> None:
    await put(cluster, key, through="d")


async def find(cluster: SmallCluster, key: bytes) -> object:
    return await page(cluster, "d")


async def find_stale(cluster: SmallCluster, key: bytes) -> object:
    return await page(cluster, "d", consistency=STALE)


OPERATIONS = [get_newest, get_stale, set_one, find, find_stale]


@pytest.mark.parametrize("operation", OPERATIONS)
@virtual_time
async def test_request_fails_early_if_all_replicas_are_lost(
    operation: Callable[[SmallCluster, bytes], "asyncio.Future[object]"],
) -> None:
    """All nodes that should have a replica have answered, so waiting would not help."""
    async with small_cluster(*"abcd", replication_factor=3) as cluster:
        key, _ = cluster.key_elsewhere("d")
        await put_everywhere(cluster, key)
        give_up_everywhere(cluster, key)
        began = cluster.clock.now()
        with pytest.raises(DataLoss) as caught:
            await operation(cluster, key)
        assert caught.value.details == {"partition": str(partition_of(key, PARTITIONS))}
        assert cluster.clock.now() - began < 2


@pytest.mark.long
@pytest.mark.ci_variants("get_newest", "find")
@pytest.mark.parametrize("operation", OPERATIONS)
@virtual_time
async def test_unreachable_replica_may_be_healthy(
    operation: Callable[[SmallCluster, bytes], "asyncio.Future[object]"],
) -> None:
    """While a node that should have a replica does not answer, the data does not count as lost."""
    async with small_cluster(*"abcd", replication_factor=3) as cluster:
        key, (_, _, away) = cluster.key_elsewhere("d")
        await put_everywhere(cluster, key)
        give_up_everywhere(cluster, key, but=away)
        cluster.network.hang(away)
        cluster.cut_off.add(away)
        with pytest.raises((Unavailable, Incomplete)):
            await operation(cluster, key)


@virtual_time
async def test_one_healthy_replica_is_sufficient_for_stale_reads() -> None:
    """It is found on any node."""
    async with small_cluster(*"abcd", replication_factor=3) as cluster:
        key, (_, _, good) = cluster.key_elsewhere("d")
        await put_everywhere(cluster, key)
        give_up_everywhere(cluster, key, but=good)
        assert await value_of(cluster, key, "d", STALE) == b"v"


@pytest.mark.long
@virtual_time
async def test_reports_of_lost_replicas_expire() -> None:
    """If two replicas are rebuilt one after the other, a request that has seen both does not fail with DataLoss."""
    async with small_cluster(*"abcd", replication_factor=3) as cluster:
        key, targets = cluster.key_elsewhere("d")
        router = cluster.nodes["d"].router
        attempts = router._attempts(group_of(key), cluster.clock.now() + 60)
        for target in targets[:2]:
            attempts.target = target
            await attempts.handle_failure(NotLeader(group_of(key), None, 0, is_replica_lost=True))
        await pass_time(LOST_REPORT_S_MAX + 0.1)
        attempts.target = targets[2]
        await attempts.handle_failure(NotLeader(group_of(key), None, 0, is_replica_lost=True))
        attempts.target = targets[0]
        await attempts.handle_failure(NotLeader(group_of(key), None, 0, is_replica_lost=True))
        attempts.target = targets[1]
        with pytest.raises(DataLoss):
            await attempts.handle_failure(NotLeader(group_of(key), None, 0, is_replica_lost=True))


def test_not_leader_error_reports_a_lost_replica_to_other_nodes() -> None:
    """The encoded error has the same fields after decoding."""
    for is_lost in (
        False,
        True,
    ):
        error = from_failure(to_failure(NotLeader(3, "b", 7, is_replica_lost=is_lost)), 3)
        assert isinstance(error, NotLeader)
        assert (error.group, error.leader_hint, error.term, error.is_replica_lost) == (3, "b", 7, is_lost)


@virtual_time
async def test_node_with_a_rebuilt_engine_has_no_replicas() -> None:
    """Its earlier replicas are lost, even before a leader has contacted it."""
    rebuilt = RebuiltEngine("c1", 1, "it was lost", None)
    for stored in ({}, {REBUILT_ENGINE_KEY: rebuilt.encode()}):
        engine = MemoryEngine()
        engine.write(WriteBatch({**stored}))
        async with leading_groups(engine, [3]) as replicas:
            assert replicas.replica_set.is_replica_lost(7) is bool(stored)
            assert not replicas.replica_set.is_replica_lost(3)
