"""Batches whose mutations conflict: their order, their cost, and what becomes of them after a failed attempt."""

from collections.abc import Callable, Sequence
from itertools import pairwise
from random import Random

import pytest
from support.small_cluster import NOT_SENT, REPLY_LOST, REQUEST_LOST, SmallCluster, no_faults, small_cluster
from support.transacting import value
from support.virtual_time import virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Request
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.state.statemachine.dedupe import DedupeTable
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.ring.topology import group_of_partition

COUNT = 1_000
COST_RATIO_MAX = 3


def set_with_id(key: bytes, number: int) -> kv_pb2.Operation:
    """A Set with its own request_id. `number` is its value."""
    return kv_pb2.Operation(
        set=kv_pb2.SetRequest(key=key, value=b"%d" % number, request_id=b"id:%d" % number, anchor=1)
    )


def delete_with_id(key: bytes, number: int) -> kv_pb2.Operation:
    return kv_pb2.Operation(delete=kv_pb2.DeleteRequest(key=key, request_id=b"id:%d" % number, anchor=1))


async def run_batch(cluster: SmallCluster, operations: Sequence[kv_pb2.Operation]) -> list[kv_pb2.OperationResult]:
    response = await cluster.nodes["a"].gateway.batch(kv_pb2.BatchRequest(operations=operations), cluster.deadline)
    return list(response.results)


async def value_of(cluster: SmallCluster, key: bytes) -> bytes:
    return (await cluster.nodes["a"].gateway.get(kv_pb2.GetRequest(key=key), cluster.deadline)).value


@pytest.mark.long
@pytest.mark.ci_variants("b")
@pytest.mark.parametrize("owner", ["a", "b"])
@virtual_time
async def test_a_batch_that_conflicts_with_itself_costs_little_more(
    owner: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """1,000 Sets of one key need at most three times the log entries, engine writes and requests of 1,000 keys."""
    async with small_cluster(replication_factor=3) as cluster:
        partition = cluster.partitions_of(owner)[0]
        groups, engine = cluster.nodes[owner].groups, cluster.nodes[owner].engine
        writes: list[int] = []
        write: Callable[[WriteBatch], None] = engine.write

        def counted(changes: WriteBatch) -> None:
            writes.append(len(changes.changes))
            write(changes)

        monkeypatch.setattr(engine, "write", counted)

        async def cost(operations: Sequence[kv_pb2.Operation]) -> tuple[int, int, int]:
            state = groups.state_machine(group_of_partition(partition)).state
            before = state.applied_index, len(writes), len(cluster.requests)
            results = await run_batch(cluster, operations)
            versions = [result.set.version for result in results]
            assert all(later > earlier for earlier, later in pairwise(versions))
            return state.applied_index - before[0], len(writes) - before[1], len(cluster.requests) - before[2]

        keys = [key for key in (b"key:%d" % number for number in range(40 * COUNT)) if cluster.is_in(partition, key)]
        ordinary = await cost([set_with_id(keys[number], number) for number in range(COUNT)])
        conflicting = await cost([set_with_id(keys[0], COUNT + number) for number in range(COUNT)])
        assert all(many <= COST_RATIO_MAX * few for many, few in zip(conflicting, ordinary, strict=True))
        assert await value_of(cluster, keys[0]) == b"%d" % (2 * COUNT - 1)


@pytest.mark.long
@pytest.mark.parametrize("fault", [NOT_SENT, REQUEST_LOST, REPLY_LOST])
@pytest.mark.parametrize("seed", range(3))
@virtual_time
async def test_order_survives_failed_attempts(seed: int, fault: str) -> None:
    """Each mutation takes effect once, in its place, whichever requests are lost."""
    rng = Random(seed)
    async with small_cluster(replication_factor=3) as cluster:
        partition = cluster.partitions_of("b")[0]
        keys = [cluster.key_in(partition, number) for number in range(3)]
        lost = set(rng.sample(range(12), 3))
        cluster.request_faults = lambda source, target, request: fault if len(cluster.requests) in lost else None
        results = await run_batch(cluster, [set_with_id(rng.choice(keys), number) for number in range(300)])
        assert [result.set.version for result in results] == list(range(1, 301))


@virtual_time
async def test_nothing_overtakes_a_refused_command() -> None:
    """A leader whose disk becomes full refuses a Set until another node leads. The Delete behind it waits."""
    async with small_cluster(replication_factor=3) as cluster:
        key = cluster.key_at("b")

        def fill_disk(source: str, target: str, request: Request) -> str | None:
            cluster.nodes["b"].replication.set_disk_full(len(cluster.requests) > 1)
            return None

        cluster.request_faults = fill_disk
        operations = [(delete_with_id if number % 2 else set_with_id)(key, number) for number in range(100)]
        results = await run_batch(cluster, operations)
        assert [result.set.version or result.delete.version for result in results] == list(range(1, 101))


@virtual_time
async def test_conflicting_mutations_without_an_answer_are_in_doubt() -> None:
    """The leader has them, but no reply arrives. None of them is reported as not applied."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        faults = {1: None, 2: REPLY_LOST}
        cluster.request_faults = lambda source, target, request: faults.get(len(cluster.requests), NOT_SENT)
        first, *others = await run_batch(cluster, [set_with_id(key, number) for number in range(5)])
        assert first.set.version == 1
        assert [each.error.reason for each in others] == ["IN_DOUBT"] * 4
        ids = [bytes.fromhex(each.error.metadata["request_id"]) for each in others]
        assert ids == [b"id:%d" % number for number in range(1, 5)]
        cluster.request_faults = no_faults
        assert await value_of(cluster, key) == b"4"


@pytest.mark.parametrize(("fault", "reason"), [(NOT_SENT, "NO_QUORUM"), (REQUEST_LOST, "IN_DOUBT")])
@virtual_time
async def test_nothing_overtakes_a_command_that_has_run_out_of_time(fault: str, reason: str) -> None:
    """The client may repeat it, so the next one is not sent, and is reported as not applied."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        cluster.request_faults = lambda _, __, request: fault if b"id:0" in request.SerializeToString() else None
        results = await run_batch(cluster, [set_with_id(key, number) for number in range(3)])
        assert [each.error.reason for each in results] == [reason, "NO_QUORUM", "NO_QUORUM"]
        assert await value(cluster, key) is None


@pytest.mark.parametrize("owner", ["a", "b"])
@virtual_time
async def test_nothing_overtakes_a_command_without_room_for_its_outcome(
    owner: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The table has room again for the next command, which is in the log already."""
    monkeypatch.setattr(DedupeTable, "_has_room", lambda _, command, __: command.request_id != b"id:1")
    async with small_cluster() as cluster:
        key = cluster.key_at(owner)
        results = await run_batch(cluster, [set_with_id(key, number) for number in range(4)])
        assert [each.error.reason for each in results] == ["", "DEDUPE_FULL", "DEDUPE_FULL", "DEDUPE_FULL"]
        assert await value(cluster, key) == b"0"


@virtual_time
async def test_an_invalid_command_holds_up_no_other() -> None:
    """Its anchor is far ahead of the log time."""
    async with small_cluster() as cluster:
        operations = [set_with_id(cluster.key_at("b"), number) for number in range(3)]
        operations[1].set.anchor = 2**50
        assert [each.error.reason for each in await run_batch(cluster, operations)] == ["", "REQUEST_EXPIRED", ""]
