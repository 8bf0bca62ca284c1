"""Streams of watches: which changes a watcher gets, and how long groups keep them."""

import asyncio
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

import pytest
from simulation.checkers.stored_state import check_group, rows_of_kind
from support.damage import flip_bit
from support.small_cluster import PARTITIONS, REQUEST_LOST, SmallCluster, small_cluster
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.errors import Compacted, ConditionNotMet, Incomplete, InvalidRequest, Overloaded
from ringhold.api.limits import KIB, MIB, Limits
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Reply
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.proto.ringhold.v1.kv_pb2 import CHANGE_KIND_DELETE, CHANGE_KIND_EXPIRE, CHANGE_KIND_SET, SetRequest
from ringhold.core.wire.watch_token import decode_watch_token
from ringhold.node.requests.watch import change_feed, local_history
from ringhold.node.requests.watch.streams import WatchStream
from ringhold.node.state.statemachine import history
from ringhold.node.state.storage.keyspace import Kind, history_key
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

LONG = b"long" * 20


class Watcher:
    """One watch on a stream of its own. `request` has its last token."""

    def __init__(self, cluster: SmallCluster, **request: Any) -> None:
        self.request = kv_pb2.WatchRequest(**request)
        self._cluster = cluster
        self.connect("a")

    def connect(self, node: str) -> None:
        self.stream = self._cluster.nodes[node].gateway.watches.open("caller")
        self.stream.add(self.request)

    async def page(self) -> list[kv_pb2.Change]:
        response = await self.stream.next_response()
        assert response.ByteSize() < 3 * MIB
        self.request.token = response.token
        return list(response.changes)

    async def read(self) -> list[kv_pb2.Change]:
        """All changes, until there was none for a second."""
        changes: list[kv_pb2.Change] = []
        until = self._cluster.clock.now() + 1
        while self._cluster.clock.now() < until:
            if page := await self.page():
                changes, until = changes + page, self._cluster.clock.now() + 1
        return changes


async def watch(cluster: SmallCluster, **request: Any) -> Watcher:
    watcher = Watcher(cluster, **request)
    assert await watcher.page() == []
    return watcher


async def stream_of(cluster: SmallCluster, *requests: dict[str, Any]) -> WatchStream:
    """A stream on which the watches have begun. Their ids are counted from 1."""
    stream = cluster.nodes["a"].gateway.watches.open("caller")
    for watch_id, request in enumerate(requests, 1):
        stream.add(kv_pb2.WatchRequest(watch_id=watch_id, **request))
    assert {(await stream.next_response()).watch_id for _ in requests} == stream.watchers.keys()
    return stream


async def responses_in(stream: WatchStream, seconds: float) -> list[kv_pb2.WatchResponse]:
    responses = []
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            while True:
                responses.append(await stream.next_response())
    return responses


@pytest.mark.parametrize("owner", ["a", "b"])
@virtual_time
async def test_each_kind_of_change(owner: str) -> None:
    """Earlier writes, a Touch, a Delete of nothing and a transaction that is undone are no changes."""
    async with small_cluster() as cluster:
        gateway, key, deadline = cluster.nodes["a"].gateway, cluster.key_at(owner), cluster.deadline
        await cluster.store(SetRequest(key=key, value=b"1"))
        watcher = await watch(cluster, key=key, with_previous=True)
        await gateway.mutate(kv_pb2.IncrementRequest(key=key, delta=1), deadline)
        refused = [{"set": SetRequest(key=key)}, {"set": SetRequest(key=key, condition={"absent": True})}]
        with pytest.raises(ConditionNotMet):
            await gateway.transact(kv_pb2.TransactRequest(then=refused), deadline)
        for _ in range(2):
            await gateway.mutate(kv_pb2.DeleteRequest(key=key), deadline)
        await cluster.store(SetRequest(key=key, value=b"3", ttl_ms=5_000))
        await gateway.mutate(kv_pb2.TouchRequest(key=key, ttl_ms=100), deadline)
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
        ({"prefix": LONG + b"1"}, []),
        ({"prefix": LONG + b"2"}, [LONG + b"2"]),
        ({"prefix": b""}, [b"a", b"a1", b"b", b"b", b"b", LONG + b"2"]),
        ({"index": {"name": "i", "value": b"x"}}, [b"b", b"b"]),
    ],
)
@virtual_time
async def test_a_waiting_watch_gets_what_it_selects(selection: dict[str, Any], keys: list[bytes]) -> None:
    """At once. A watcher of an index entry also learns that a record has lost it."""
    async with small_cluster() as cluster:
        watcher = await watch(cluster, **selection)
        waiting = asyncio.create_task(watcher.page())
        await pass_time(0.2)
        indexed = SetRequest(key=b"b", indexes=[{"name": "i", "value": b"x"}])
        await cluster.store(indexed, *(SetRequest(key=key) for key in (b"a", b"a1", b"b", b"b", LONG + b"2")))
        await pass_time(0.1)
        assert waiting.done() == bool(keys)
        changes = await waiting + await watcher.read()
        assert sorted(each.key for each in changes) == keys
        assert not any(each.HasField("previous") for each in changes)


@pytest.mark.long
@pytest.mark.ci_variants("2-1048576")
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
        await pass_time(3)
        watcher.connect("b")
        changes += await watcher.read()
        assert len(changes) == 3 * count
        for partition in {each.partition for each in changes}:
            versions = [each.version for each in changes if each.partition == partition]
            assert versions == list(range(1, len(versions) + 1))


@pytest.mark.long
@virtual_time
async def test_watchers_share_the_requests_to_leaders() -> None:
    """These end some time after the last watcher."""
    async with small_cluster() as cluster:
        first = await watch(cluster, prefix=b"")
        cluster.requests.clear()
        others = [await watch(cluster, prefix=b"", token=first.request.token) for _ in range(100)]
        await asyncio.gather(*(each.page() for each in others))
        assert len(cluster.requests_to("b", "history")) <= 3
        for each in (first, *others):
            each.stream.close()
        await pass_time(7)
        cluster.requests.clear()
        await pass_time(2)
        assert not cluster.requests


@pytest.mark.long
@virtual_time
async def test_a_partition_without_a_leader_is_an_error() -> None:
    """Silence would mean that nothing has changed. On the next stream, the other watches go on in the meantime."""
    async with small_cluster() as cluster:
        watcher = await watch(cluster, key=cluster.key_at("b"))
        await watcher.page()
        cluster.cut_off.add("b")
        with pytest.raises(Incomplete):
            await responses_in(watcher.stream, 5)
        stream = await stream_of(cluster, {"key": cluster.key_at("a")})
        stream.add(watcher.request)
        await cluster.store(SetRequest(key=cluster.key_at("a")))
        assert [each.watch_id for each in await responses_in(stream, 2) if not each.HasField("progress")] == [1]
        with pytest.raises(Incomplete):
            await responses_in(stream, 5)


@pytest.mark.parametrize("is_followed", [False, True])
@virtual_time
async def test_a_watcher_that_is_too_far_behind_is_told(is_followed: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """With the oldest version that there is."""
    monkeypatch.setattr(history, "HISTORY_BYTES_MAX", 5 * KIB)
    async with small_cluster() as cluster:
        watcher = await watch(cluster, key=cluster.key_in(3))
        await cluster.store(*[SetRequest(key=cluster.key_in(3))] * 6)
        if not is_followed:
            watcher.connect("b")
        with pytest.raises(Compacted) as refused:
            await watcher.page()
        assert refused.value.details == {"partition": "3", "oldest_version": "2"}


@pytest.mark.parametrize("backlog", [1, 200])
@virtual_time
async def test_a_watcher_that_catches_up_reads_little_twice(backlog: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Three full replies would exceed a page. A short backlog of all leaders still arrives in one."""
    async with small_cluster("a", "b", "c") as cluster:
        watcher = await watch(cluster, prefix=b"")
        writes = [SetRequest(key=cluster.key_at(node), value=bytes(2 * KIB)) for node in "abc"] * backlog
        await cluster.store(*writes)
        decoded: list[bytes] = []
        watcher.stream.close()
        await pass_time(7)
        monkeypatch.setattr(change_feed, "decode_change", lambda it: decoded.append(it) or history.decode_change(it))
        watcher.connect("b")
        pages = [await watcher.page()]
        while sum(map(len, pages)) < len(writes):
            pages.append(await watcher.page())
        assert (len(pages) == 1) == (backlog == 1)
        assert len(writes) <= len(decoded) <= 1.02 * len(writes)


@virtual_time
async def test_changes_are_recorded_only_for_watchers(monkeypatch: pytest.MonkeyPatch) -> None:
    """As long as there are any, and some time longer."""
    monkeypatch.setattr(history, "HISTORY_KEPT_MS", 3_000)
    for module in (history, local_history):
        monkeypatch.setattr(module, "RENEW_AFTER_MS", 1_000)
    async with small_cluster("a") as cluster:
        engine, write = cluster.nodes["a"].engine, SetRequest(key=cluster.key_in(0))
        await cluster.store(write)
        assert not rows_of_kind(engine, Kind.HISTORY, 1)
        watcher = await watch(cluster, key=write.key)
        for _ in range(6):
            await cluster.store(*[write] * 50)
            assert len(await watcher.read()) == 50
        watcher.stream.close()
        await pass_time(10)
        for left in (172, 44, 0, 0):
            await cluster.store(write)
            assert (len(rows_of_kind(engine, Kind.HISTORY, 1)), check_group(engine, 1)) == (left, [])
        watcher.connect("a")
        with pytest.raises(Compacted):
            await watcher.page()


@pytest.mark.long
@virtual_time
async def test_a_damaged_change_is_read_from_another_replica() -> None:
    """The leader gives up its rows."""
    async with small_cluster(replication_factor=3) as cluster:
        watcher = await watch(cluster, key=cluster.key_in(0))
        watcher.stream.close()
        await pass_time(7)
        await cluster.store(SetRequest(key=cluster.key_in(0), value=b"v"))
        await eventually(cluster.is_in_sync)
        leader = cluster.nodes[cluster.topology.targets[0][0]]
        flip_bit(leader.engine, history_key(1, 1))
        watcher.connect("a")
        assert [each.record.value for each in await watcher.read()] == [b"v"]
        assert leader.replication.replica_set.is_replica_lost(1)


@virtual_time
async def test_a_damaged_change_can_be_evicted(monkeypatch: pytest.MonkeyPatch) -> None:
    """The only replica of a partition goes on."""
    monkeypatch.setattr(history, "HISTORY_BYTES_MAX", 2 * KIB)
    async with small_cluster("a") as cluster:
        engine, write = cluster.nodes["a"].engine, SetRequest(key=cluster.key_in(0))
        await watch(cluster, key=write.key)
        await cluster.store(write)
        flip_bit(engine, history_key(1, 1))
        for version in (2, 3, 4):
            assert (await cluster.nodes["a"].gateway.mutate(write, cluster.deadline)).version == version
        assert check_group(engine, 1) == []


@virtual_time
async def test_an_unreadable_reply_is_counted() -> None:
    """It is no answer."""
    async with small_cluster("a", "b") as cluster:
        key = cluster.key_at("b")
        watcher, group = await watch(cluster, key=key), group_of_partition(partition_of(key, PARTITIONS))
        reply = Reply(history={"groups": [{"group": group, "revision": 1, "changes": [b"?"]}]})
        cluster.nodes["b"].service = SimpleNamespace(serve=lambda _, respond: respond(reply))  # type: ignore[assignment]
        with pytest.raises(Incomplete):
            await responses_in(watcher.stream, 5)
        assert cluster.nodes["a"].gateway.watches.feed.invalid_replies


@virtual_time
async def test_idle_watches_share_one_report_of_progress() -> None:
    """In each second. Its token passes the changes that they do not select, and continues any of them."""
    async with small_cluster() as cluster:
        stream = await stream_of(cluster, *({"key": b"idle/%d" % number} for number in range(300)))
        await responses_in(stream, 1)
        await cluster.store(SetRequest(key=b"idle/7"), *(SetRequest(key=b"%d" % number) for number in range(50)))
        changed, *reports = await responses_in(stream, 3)
        assert (changed.watch_id, len(changed.changes)) == (8, 1)
        assert len(reports) in {3, 4}
        assert all(each.progress.token and not each.progress.excluded_watch_ids for each in reports)
        assert sum(decode_watch_token(reports[-1].progress.token).revisions.values()) == 51
        await cluster.store(SetRequest(key=b"idle/7", value=b"later"))
        resumed = Watcher(cluster, key=b"idle/7", token=reports[-1].progress.token)
        assert [each.record.value for each in await resumed.read()] == [b"later"]


@virtual_time
async def test_progress_excludes_a_watch_that_is_behind() -> None:
    """Its changes follow, although the stream was not read when they happened."""
    async with small_cluster() as cluster:
        stream = await stream_of(cluster, {"key": b"a"}, {"key": b"b"}, {"key": b"b"})
        await cluster.store(SetRequest(key=b"b"))
        await pass_time(1)
        stream.remove(3)
        report, changed = await responses_in(stream, 0.1)
        assert (*report.progress.excluded_watch_ids, changed.watch_id, len(changed.changes)) == (2, 2, 1)


@virtual_time
async def test_an_error_ends_only_its_watch(monkeypatch: pytest.MonkeyPatch) -> None:
    """If that has an id."""
    monkeypatch.setattr(history, "HISTORY_BYTES_MAX", KIB)
    async with small_cluster() as cluster:
        stream = await stream_of(cluster, {"key": cluster.key_in(1)}, {"key": cluster.key_in(2)})
        await cluster.store(*[SetRequest(key=cluster.key_in(1))] * 2, SetRequest(key=cluster.key_in(2)))
        ends = {each.watch_id: (each.error.reason, len(each.changes)) for each in await responses_in(stream, 0.5)}
        assert (ends, list(stream.watchers)) == ({1: ("COMPACTED", 0), 2: ("", 1)}, [2])


@virtual_time
async def test_one_caller_gets_half_of_the_watches() -> None:
    """On all of its streams together. Closing a stream frees them."""
    async with small_cluster("a") as cluster:
        watches = cluster.nodes["a"].gateway.watches
        watches.limits = Limits(watches_max=4)
        first, request = await stream_of(cluster, {"key": b"a"}, {"prefix": b""}), kv_pb2.WatchRequest(key=b"a")
        with pytest.raises(Overloaded):
            watches.open("caller").add(request)
        watches.open("another").add(request)
        first.close()
        watches.open("caller").add(request)
        assert watches.count == 2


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
