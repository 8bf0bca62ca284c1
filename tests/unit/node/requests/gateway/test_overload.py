"""What a leader does with more work than it can do, from its own gateway ("a") or from another one ("b") (P13)."""

import asyncio
from functools import partial

import pytest
from support.busy_node import goodput, now, open_loop, reasons
from support.client_core import set_request
from support.small_cluster import SmallCluster, small_cluster
from support.virtual_time import end_tasks, pass_time, run_ready_tasks, virtual_time

from ringhold.api.errors import InDoubt, KeyNotFound
from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Failure, Reply, Request
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.node.requests.query.leader import local_query


async def write(cluster: SmallCluster, gateway: str, key: bytes, timeout_s: float = 10, size: int = 1) -> None:
    await cluster.nodes[gateway].gateway.mutate(kv_pb2.SetRequest(key=key, value=bytes(size)), now() + timeout_s)


@pytest.mark.parametrize("gateway", ["a", "b"])
@virtual_time
async def test_a_command_is_not_appended_after_its_deadline(gateway: str) -> None:
    """It waits for a slow sync, together with one whose caller is more patient."""
    async with small_cluster() as cluster:
        leader = cluster.nodes["a"]
        first, late, patient = (cluster.key_at("a", number) for number in range(3))
        await write(cluster, gateway, first)
        leader.gate.close()
        writes = [asyncio.ensure_future(write(cluster, gateway, first))]
        await pass_time(0.01)
        writes.append(asyncio.ensure_future(write(cluster, gateway, patient)))
        with pytest.raises(InDoubt):
            await write(cluster, gateway, late, timeout_s=0.3)
        await pass_time(0.01)
        leader.gate.open()
        await asyncio.gather(*writes)
        with pytest.raises(KeyNotFound):
            await leader.gateway.get(kv_pb2.GetRequest(key=late), cluster.deadline)
        assert (leader.replication.admission.dropped, leader.replication.admission.pending_commands) == (1, 0)


@virtual_time
async def test_a_command_is_not_appended_if_its_caller_has_gone() -> None:
    """gRPC cancels the handler of such a call."""
    async with small_cluster() as cluster:
        leader, key = cluster.nodes["a"], cluster.key_at("a", 1)
        leader.gate.close()
        first = asyncio.ensure_future(write(cluster, "a", cluster.key_at("a")))
        await pass_time(0.01)
        gone = asyncio.ensure_future(write(cluster, "a", key))
        await pass_time(0.3)
        await end_tasks([gone])
        leader.gate.open()
        await first
        await pass_time(1)
        with pytest.raises(KeyNotFound):
            await leader.gateway.get(kv_pb2.GetRequest(key=key), cluster.deadline)


@pytest.mark.long
@pytest.mark.ci_variants("b")
@pytest.mark.parametrize("gateway", ["a", "b"])
@virtual_time
async def test_a_leader_refuses_commands_that_would_wait_too_long(gateway: str) -> None:
    """Its disk takes one entry of two commands every 50 ms, and it gets three times as many."""
    async with small_cluster() as cluster:
        gate, key = cluster.nodes["a"].gate, cluster.key_at("a")

        async def slow_disk() -> None:
            while True:
                gate.close()
                await pass_time(0.05)
                gate.open()

        disk, begin = asyncio.ensure_future(slow_disk()), now()
        writes = await open_loop(partial(write, cluster, gateway, key, size=30 * KIB), 120, 8)
        await end_tasks([disk])
        gate.open()
    steady = [each for each in writes if each.started_at > begin + 5]
    assert reasons(steady) == {"OK", "OVERLOADED"}
    assert max(each.seconds for each in steady) < 1
    assert goodput(writes, begin + 5, begin + 8) >= 0.9 * 40


@pytest.mark.long
@pytest.mark.ci_variants("a")
@pytest.mark.parametrize("gateway", ["a", "b"])
@virtual_time
async def test_a_leader_refuses_queries_that_would_wait_too_long(gateway: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Node "a" reads for one query every 20 ms, and gets twice as many."""
    async with small_cluster() as cluster:
        queries, processor = cluster.nodes["a"].local_queries, asyncio.Lock()
        read = queries._read_view

        async def slow_read(*arguments: object) -> local_query.NodeAnswer:
            async with processor:
                await pass_time(0.02)
            return await read(*arguments)

        async def query() -> None:
            request = kv_pb2.GetByIndexRequest(index="i", prefix=b"v")  # equalities would be joined
            await cluster.nodes[gateway].gateway.get_by_index(request, cluster.deadline)

        monkeypatch.setattr(queries, "_read_view", slow_read)
        begin = now()
        results = await open_loop(query, 100, 8)
    steady = [each for each in results if each.started_at > begin + 5]
    assert reasons(steady) == {"OK", "OVERLOADED"}
    assert max(each.seconds for each in steady) < 1
    assert goodput(results, begin + 5, begin + 8) >= 0.8 * 50


@pytest.mark.long
@virtual_time
async def test_a_page_of_records_does_not_wait_for_long_sorts() -> None:
    """It shares the leader with them, and ends first although it begins last."""
    async with small_cluster("a") as cluster:
        gateway, ended = cluster.nodes["a"].gateway, []
        await cluster.store(*(set_request(b"%d" % at, b'{"n": %d}' % at, {"i": b"v"}) for at in range(1_000)))

        async def sort() -> None:
            request = queries_pb2.QueryRequest(criteria={"allow_scan": True}, order_by=["n"], limit=1)
            await gateway.query(request, cluster.deadline)
            ended.append("sort")

        sorts = asyncio.gather(*(sort() for _ in range(4)))
        await run_ready_tasks(10)
        page = kv_pb2.GetByIndexRequest(index="i", equals=b"v", with_records=True, limit=400)
        await gateway.get_by_index(page, cluster.deadline)
        ended.append("page")
        await sorts
    assert ended == ["page"] + ["sort"] * 4


@virtual_time
async def test_a_refused_mutation_is_not_overtaken(monkeypatch: pytest.MonkeyPatch) -> None:
    """The client will repeat it. Had a later one of its key been applied, the repetition would undo that."""
    async with small_cluster() as cluster:
        key, service = cluster.key_at("b"), cluster.nodes["b"].service
        await write(cluster, "a", key)
        serve = service.serve

        def refuse_once(request: Request, respond: object) -> None:
            monkeypatch.setattr(service, "serve", serve)
            respond(Reply(failure=Failure(reason="OVERLOADED")))

        monkeypatch.setattr(service, "serve", refuse_once)
        sets = [kv_pb2.SetRequest(key=key, value=name, request_id=name, anchor=1) for name in (b"first", b"second")]
        batch = kv_pb2.BatchRequest(operations=[kv_pb2.Operation(set=each) for each in sets])
        response = await cluster.nodes["a"].gateway.batch(batch, cluster.deadline)
        assert [result.error.reason for result in response.results] == ["OVERLOADED"] * 2
