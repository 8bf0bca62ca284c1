"""GetChanges: which changes a watcher gets, and how long groups keep them."""

import asyncio
from typing import Any

import pytest
from simulation.stored_state import check_group, rows_of_kind
from support.damage import flip_bit
from support.small_cluster import REQUEST_LOST, SmallCluster, small_cluster
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.errors import Compacted, ConditionNotMet, Incomplete, InvalidRequest
from ringhold.api.limits import KIB, MIB
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.proto.ringhold.v1.kv_pb2 import CHANGE_KIND_DELETE, CHANGE_KIND_EXPIRE, CHANGE_KIND_SET, SetRequest
from ringhold.node.gateway import local_history
from ringhold.node.statemachine import history
from ringhold.node.storage.keyspace import Kind, history_key


class Watcher:
    """Calls one gateway, each time with the last token."""

    def __init__(self, cluster: SmallCluster, **request: Any) -> None:
        self.request = kv_pb2.GetChangesRequest(**request)
        self.node = "a"
        self._cluster = cluster

    async def page(self) -> list[kv_pb2.Change]:
        response = await self._cluster.nodes[self.node].gateway.watches.get_changes(
            self.request, self._cluster.deadline
        )
        assert response.ByteSize() < 3 * MIB
        self.request.token = response.token
        return list(response.changes)

    async def read(self) -> list[kv_pb2.Change]:
        """All changes, until a call has waited in vain."""
        changes: list[kv_pb2.Change] = []
        while True:
            before = self.request.token
            changes += await self.page()
            if self.request.token == before:
                return changes


async def watch(cluster: SmallCluster, **request: Any) -> Watcher:
    watcher = Watcher(cluster, **request)
    assert await watcher.page() == []
    return watcher


@pytest.mark.parametrize("owner", ["a", "b"])
@virtual_time
async def test_each_kind_of_change(owner: str) -> None:
    """Earlier writes, a Touch, a Delete of nothing and a transaction that is undone are no changes."""
    async with small_cluster() as cluster:
        gateway, key, deadline = cluster.nodes["a"].gateway, cluster.key_at(owner), cluster.deadline
        await cluster.store(SetRequest(key=key, value=b"1"))
        watcher = await watch(cluster, key=key, with_previous=True)
        await gateway.increment(kv_pb2.IncrementRequest(key=key, delta=1), deadline)
        refused = [{"set": SetRequest(key=key)}, {"set": SetRequest(key=key, condition={"absent": True})}]
        with pytest.raises(ConditionNotMet):
            await gateway.transact(kv_pb2.TransactRequest(then=refused), deadline)
        for _ in range(2):
            await gateway.delete(kv_pb2.DeleteRequest(key=key), deadline)
        await cluster.store(SetRequest(key=key, value=b"3", ttl_ms=5_000))
        await gateway.touch(kv_pb2.TouchRequest(key=key, ttl_ms=100), deadline)
        changes = await watcher.read()
        assert [(each.kind, each.version, each.previous.value, each.record.value) for each in changes] == [
            (CHANGE_KIND_SET, 2, b"1", b"2"),
            (CHANGE_KIND_DELETE, 3, b"2", b""),
            (CHANGE_KIND_SET, 4, b"", b"3"),
            (CHANGE_KIND_EXPIRE, 5, b"3", b""),
        ]
        assert changes[2].record.ttl_ms == 5_000


@pytest.mark.parametrize(
    ("selection", "keys"),
    [
        ({"key": b"a"}, [b"a"]),
        ({"prefix": b"a"}, [b"a", b"a1"]),
        ({"prefix": b""}, [b"a", b"a1", b"b", b"b", b"b"]),
        ({"index": {"name": "i", "value": b"x"}}, [b"b", b"b"]),
    ],
)
@virtual_time
async def test_a_waiting_call_gets_what_it_selects(selection: dict[str, Any], keys: list[bytes]) -> None:
    """At once. A watcher of an index entry also learns that a record has lost it."""
    async with small_cluster() as cluster:
        watcher = await watch(cluster, wait_ms=4_000, **selection)
        waiting = asyncio.create_task(watcher.page())
        await pass_time(1)
        indexed = SetRequest(key=b"b", indexes=[{"name": "i", "value": b"x"}])
        await cluster.store(indexed, *(SetRequest(key=key) for key in (b"a", b"a1", b"b", b"b")))
        await pass_time(0.1)
        changes = waiting.result() + await watcher.read()
        assert sorted(each.key for each in changes) == keys
        assert not any(each.HasField("previous") for each in changes)


@pytest.mark.parametrize(("count", "size"), [(900, 10), (2, MIB)])
@virtual_time
async def test_a_watch_continues_elsewhere_after_a_failover(count: int, size: int) -> None:
    """In pages of a limited size."""
    async with small_cluster(replication_factor=3) as cluster:
        watcher = await watch(cluster, prefix=b"", with_previous=True)
        for _ in range(3):
            await cluster.store(*(SetRequest(key=b"%d" % number, value=bytes(size)) for number in range(count)))
        changes = await watcher.page()
        cluster.hang("a", REQUEST_LOST)
        watcher.node = "b"
        changes += await watcher.read()
        assert len(changes) == 3 * count
        for partition in {each.partition for each in changes}:
            versions = [each.version for each in changes if each.partition == partition]
            assert versions == list(range(1, len(versions) + 1))


@virtual_time
async def test_watchers_share_the_requests_to_leaders() -> None:
    """These end some time after the last watcher."""
    async with small_cluster() as cluster:
        first = await watch(cluster, prefix=b"")
        await first.page()
        cluster.requests.clear()
        await asyncio.gather(*(Watcher(cluster, prefix=b"", token=first.request.token).page() for _ in range(100)))
        assert len(cluster.requests_to("b", "history")) <= 3
        await pass_time(7)
        cluster.requests.clear()
        await pass_time(2)
        assert not cluster.requests


@virtual_time
async def test_a_partition_without_a_leader_is_an_error() -> None:
    """Silence would mean that nothing has changed."""
    async with small_cluster() as cluster:
        watcher = await watch(cluster, key=cluster.key_at("b"), wait_ms=4_000)
        await watcher.page()
        cluster.cut_off.add("b")
        with pytest.raises(Incomplete):
            await watcher.page()


@pytest.mark.parametrize("is_followed", [False, True])
@virtual_time
async def test_a_watcher_that_is_too_far_behind_is_told(is_followed: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """With the oldest version that there is."""
    monkeypatch.setattr(history, "HISTORY_BYTES_MAX", 5 * KIB)
    async with small_cluster() as cluster:
        watcher = await watch(cluster, key=cluster.key_in(3))
        if is_followed:
            await watcher.page()
        await cluster.store(*[SetRequest(key=cluster.key_in(3))] * 6)
        with pytest.raises(Compacted) as refused:
            await watcher.page()
        assert refused.value.details == {"partition": "3", "oldest_version": "2"}


@virtual_time
async def test_changes_are_recorded_only_for_watchers(monkeypatch: pytest.MonkeyPatch) -> None:
    """As long as there are any, and some time longer."""
    for module in (history, local_history):
        monkeypatch.setattr(module, "HISTORY_KEPT_MS", 3_000)
    monkeypatch.setattr(local_history, "RENEW_AFTER_MS", 1_000)
    async with small_cluster("a") as cluster:
        engine, write = cluster.nodes["a"].engine, SetRequest(key=cluster.key_in(0))
        await cluster.store(write)
        assert not rows_of_kind(engine, Kind.HISTORY, 1)
        watcher = await watch(cluster, key=write.key)
        for _ in range(6):
            await cluster.store(*[write] * 50)
            assert len(await watcher.read()) == 50
        await pass_time(10)
        for left in (172, 44, 0, 0):
            await cluster.store(write)
            assert (len(rows_of_kind(engine, Kind.HISTORY, 1)), check_group(engine, 1)) == (left, [])
        with pytest.raises(Compacted):
            await watcher.page()


@virtual_time
async def test_a_damaged_change_is_read_from_another_replica() -> None:
    """The leader gives up its rows."""
    async with small_cluster(replication_factor=3) as cluster:
        watcher = await watch(cluster, key=cluster.key_in(0))
        await cluster.store(SetRequest(key=cluster.key_in(0), value=b"v"))
        await eventually(cluster.is_in_sync)
        leader = cluster.nodes[cluster.topology.targets[0][0]]
        flip_bit(leader.engine, history_key(1, 1))
        assert [each.record.value for each in await watcher.page()] == [b"v"]
        assert leader.groups.is_replica_lost(1)


@virtual_time
async def test_invalid_requests() -> None:
    """A token is valid only for its selection."""
    async with small_cluster() as cluster:
        token = (await watch(cluster, prefix=b"a")).request.token
        requests: list[tuple[dict[str, Any], str]] = [
            ({}, "QUERY_INVALID"),
            ({"key": b""}, "KEY_EMPTY"),
            ({"prefix": bytes(5_000)}, "KEY_TOO_LARGE"),
            ({"index": {}}, "INDEX_NAME_INVALID"),
            ({"prefix": b"b", "token": token}, "BAD_WATCH_TOKEN"),
            ({"key": b"a", "token": token}, "BAD_WATCH_TOKEN"),
            ({"prefix": b"a", "token": token[1:]}, "BAD_WATCH_TOKEN"),
        ]
        for request, reason in requests:
            with pytest.raises(InvalidRequest) as refused:
                await watch(cluster, **request)
            assert refused.value.reason == reason
