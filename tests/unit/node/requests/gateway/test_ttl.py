"""Records with a TTL: when they expire, what reads see, and when their rows are removed."""

from typing import Any

import pytest
from simulation.checkers.stored_state import check_group, rows_of_kind
from support.small_cluster import PARTITIONS, SmallCluster, small_cluster
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.errors import ConditionNotMet, InvalidRequest, KeyNotFound, RingholdError
from ringhold.api.limits import TTL_MS_MAX, Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.cluster.replication import chores, expiry
from ringhold.node.requests.leader_service import parse_proposed
from ringhold.node.state.reading import queries
from ringhold.node.state.statemachine.operations import Command, encode_set_keeping_ttl, needs_space
from ringhold.node.state.storage.keyspace import Kind
from ringhold.ring.hashing import partition_of

pytestmark = pytest.mark.long

GROUPS = range(1, PARTITIONS + 1)


def set_of(key: bytes, ttl_ms: int) -> kv_pb2.SetRequest:
    return kv_pb2.SetRequest(key=key, value=b"1", indexes=[kv_pb2.IndexEntry(name="i", value=b"v")], ttl_ms=ttl_ms)


async def ttl_ms_of(cluster: SmallCluster, key: bytes) -> int:
    return (await cluster.nodes["a"].gateway.get(kv_pb2.GetRequest(key=key), cluster.deadline)).ttl_ms


def stored(cluster: SmallCluster, kind: Kind) -> int:
    return sum(len(rows_of_kind(node.engine, kind, group)) for node in cluster.nodes.values() for group in GROUPS)


@pytest.mark.parametrize("owner", ["a", "b"])
@virtual_time
async def test_a_record_expires_in_an_idle_cluster(owner: str) -> None:
    """Not before its time, and then on all replicas, with its index entries. Reads say how much time is left."""
    async with small_cluster(replication_factor=3) as cluster:
        key = cluster.key_at(owner)
        await cluster.store(set_of(key, 2_000))
        await pass_time(1.9)
        assert 50 < await ttl_ms_of(cluster, key) <= 101
        page = await cluster.nodes["a"].gateway.scan(kv_pb2.ScanRequest(prefix=b""), cluster.deadline)
        assert 50 < page.records[0].ttl_ms <= 101
        await pass_time(0.45)
        with pytest.raises(KeyNotFound):
            await ttl_ms_of(cluster, key)
        await eventually(cluster.is_in_sync)
        assert [stored(cluster, kind) for kind in (Kind.ROW, Kind.INDEX, Kind.EXPIRY)] == [0, 0, 0]


@virtual_time
async def test_what_mutations_do_to_a_ttl() -> None:
    """Set replaces it, Increment keeps it, and Touch changes nothing else."""
    async with small_cluster() as cluster:
        gateway, key, deadline = cluster.nodes["a"].gateway, cluster.key_at("b"), cluster.deadline
        with pytest.raises(KeyNotFound):
            await gateway.mutate(kv_pb2.TouchRequest(key=key, ttl_ms=1), deadline)
        await cluster.store(set_of(key, 1_000))
        assert (await gateway.mutate(kv_pb2.IncrementRequest(key=key, delta=1), deadline)).number == 2
        assert 900 < await ttl_ms_of(cluster, key) <= 1_000
        with pytest.raises(ConditionNotMet):
            await gateway.mutate(kv_pb2.TouchRequest(key=key, condition=kv_pb2.Condition(version=1)), deadline)
        for ttl_ms in (0, 5_000):
            assert (await gateway.mutate(kv_pb2.TouchRequest(key=key, ttl_ms=ttl_ms), deadline)).version == 2
            await pass_time(2)
            assert await ttl_ms_of(cluster, key) == pytest.approx(max(0, ttl_ms - 2_000), rel=0.02)
        await cluster.store(set_of(key, 0))
        assert (await ttl_ms_of(cluster, key), stored(cluster, Kind.EXPIRY)) == (0, 0)
        with pytest.raises(InvalidRequest, match="at most 100 years"):
            await gateway.mutate(set_of(key, TTL_MS_MAX + 1), deadline)
        with pytest.raises(InvalidRequest, match="at most 100 years"):
            await gateway.mutate(kv_pb2.TouchRequest(key=key, ttl_ms=2**64 - 1), deadline)


def keeping_ttl(kind: str, key: bytes, ttl_ms: int, condition: object = None) -> Any:
    """A mutation whose TTL is only for a new record."""
    fields = {"key": key, "ttl_ms": ttl_ms, "condition": {"wrapped": condition or {}}}
    return (
        kv_pb2.SetRequest(value=b"1", keep_ttl=True, **fields) if kind == "set" else kv_pb2.IncrementRequest(**fields)
    )


@pytest.mark.parametrize("kind", ["set", "increment"])
@virtual_time
async def test_a_ttl_only_for_a_new_record(kind: str) -> None:
    """A record that exists keeps its expiry, or that it has none. One that has expired counts as new."""
    async with small_cluster(replication_factor=3) as cluster:
        gateway, key = cluster.nodes["a"].gateway, cluster.key_at("b")
        mutate = gateway.mutate
        await mutate(keeping_ttl(kind, key, 2_000), cluster.deadline)
        await pass_time(1)
        for ttl_ms in (60_000, 1):
            await mutate(keeping_ttl(kind, key, ttl_ms, {"present": True}), cluster.deadline)
            assert 900 < await ttl_ms_of(cluster, key) <= 1_001
        with pytest.raises(ConditionNotMet):
            await mutate(keeping_ttl(kind, key, 1, {"absent": True}), cluster.deadline)
        await pass_time(1.01)
        batch = kv_pb2.BatchRequest(operations=[{kind: keeping_ttl(kind, key, 5_000)}])
        assert (await gateway.batch(batch, cluster.deadline)).results[0].WhichOneof("kind") == kind
        assert 4_900 < await ttl_ms_of(cluster, key) <= 5_001
        await cluster.store(set_of(key, 0))
        await gateway.transact(kv_pb2.TransactRequest(then=[{kind: keeping_ttl(kind, key, 1)}]), cluster.deadline)
        await eventually(cluster.is_in_sync)
        assert (await ttl_ms_of(cluster, key), stored(cluster, Kind.EXPIRY)) == (0, 0)


@pytest.mark.parametrize("kind", ["set", "increment"])
@virtual_time
async def test_a_ttl_for_a_new_record_is_checked(kind: str) -> None:
    """Its condition may be wrapped once, or not at all."""
    async with small_cluster("a") as cluster:
        mutate, unwrapped = cluster.nodes["a"].gateway.mutate, keeping_ttl(kind, b"k", 1)
        unwrapped.condition.absent = True
        for request, message in (
            (keeping_ttl(kind, b"k", TTL_MS_MAX + 1), "at most 100 years"),
            (keeping_ttl(kind, b"k", 1, {"wrapped": {"absent": True}}), "a condition is"),
            (keeping_ttl(kind, b"k", 1, {"version": 0}), "a condition is"),
        ):
            with pytest.raises(InvalidRequest, match=message):
                await mutate(request, cluster.deadline)
        assert (await mutate(unwrapped, cluster.deadline)).version
        with pytest.raises(RingholdError) as refused:
            await mutate(unwrapped, cluster.deadline)
        assert refused.value.reason == "CONDITION_NOT_MET"


def test_a_leader_limits_a_set_that_keeps_the_ttl() -> None:
    """Whatever the node that proposes it has checked."""
    command = Command(b"id", 1, encode_set_keeping_ttl(b"k", b"12345")).encode()
    assert needs_space(parse_proposed(1, command, Limits(value_bytes_max=5)).operations)
    with pytest.raises(InvalidRequest, match="the value has 5 bytes"):
        parse_proposed(1, command, Limits(value_bytes_max=4))


@pytest.mark.parametrize("consistency", [kv_pb2.CONSISTENCY_LINEARIZABLE, kv_pb2.CONSISTENCY_STALE])
@virtual_time
async def test_expired_records_are_invisible_before_they_are_removed(
    consistency: kv_pb2.Consistency, monkeypatch: pytest.MonkeyPatch
) -> None:
    """To reads, queries, scans, counts and conditions. Pages are still full."""
    monkeypatch.setattr(expiry, "KEYS_PER_ROUND_MAX", 0)
    async with small_cluster() as cluster:
        gateway, deadline = cluster.nodes["a"].gateway, cluster.deadline
        await cluster.store(*(set_of(b"{t}%03d" % number, 100) for number in range(100)))
        await pass_time(0.1)
        await cluster.store(set_of(b"{t}x", 0), set_of(b"{t}y", 9_000))
        assert stored(cluster, Kind.ROW) == 102
        with pytest.raises(KeyNotFound):
            await gateway.get(kv_pb2.GetRequest(key=b"{t}000", consistency=consistency), deadline)
        query = kv_pb2.GetByIndexRequest(index="i", equals=b"v", limit=2, consistency=consistency)
        assert [each.key for each in (await gateway.get_by_index(query, deadline)).matches] == [b"{t}x", b"{t}y"]
        scan = kv_pb2.ScanRequest(prefix=b"", limit=2, consistency=consistency)
        assert [each.key for each in (await gateway.scan(scan, deadline)).records] == [b"{t}x", b"{t}y"]
        scan.count_only = True
        assert (await gateway.scan(scan, deadline)).count == 2
        assert not (await gateway.mutate(kv_pb2.DeleteRequest(key=b"{t}001"), deadline)).existed
        again = kv_pb2.IncrementRequest(key=b"{t}002", delta=5, condition=kv_pb2.Condition(absent=True))
        version = (await gateway.mutate(again, deadline)).version
        found = await gateway.get(kv_pb2.GetRequest(key=b"{t}002"), deadline)
        assert (found.value, found.create_version, found.ttl_ms, list(found.indexes)) == (b"5", version, 0, [])
        assert not any(check_group(node.engine, group) for node in cluster.nodes.values() for group in GROUPS)


@virtual_time
async def test_large_pages_leave_out_expired_records(monkeypatch: pytest.MonkeyPatch) -> None:
    """Their rows are between those of the page, in a scan of all partitions and in one of a single partition."""
    monkeypatch.setattr(expiry, "KEYS_PER_ROUND_MAX", 0)
    async with small_cluster("a") as cluster:
        keys = [b"{t}%03d" % number for number in range(200)]
        await cluster.store(*(set_of(key, 100 if number % 2 else 9_000) for number, key in enumerate(keys)))
        await pass_time(0.2)
        await cluster.store(set_of(b"{t}x", 0))
        total = cluster.topology.partitions
        for segment in (None, kv_pb2.Segment(number=partition_of(b"{t}", total), total=total)):
            scan = kv_pb2.ScanRequest(prefix=b"", limit=100, segment=segment)
            records = (await cluster.nodes["a"].gateway.scan(scan, cluster.deadline)).records
            assert [each.key for each in records] == keys[::2]
            assert all(8_000 < each.ttl_ms < 9_000 for each in records)


@virtual_time
async def test_many_records_are_removed_in_rounds() -> None:
    """A round removes a limited number, and the rest follows at the pace of an idle node."""
    async with small_cluster("a") as cluster:
        await cluster.store(*(set_of(b"%d" % number, 100) for number in range(1_000)))
        replication = cluster.nodes["a"].replication
        for left, within_s in ((1_000 - expiry.KEYS_PER_ROUND_MAX, 1.0), (0, 0.16)):
            await eventually(
                lambda n=left: sum(replication.groups.state_machine(g).state.keys for g in GROUPS) == n, within_s
            )  # type: ignore[misc]


@virtual_time
async def test_a_new_leader_extends_a_ttl_by_a_second_at_most() -> None:
    """Also in an idle group. The first leader does not shorten it again when it returns."""
    async with small_cluster(replication_factor=3) as cluster:
        key, replication = cluster.key_at("b"), cluster.nodes["b"].replication
        stored_at = cluster.clock.now()
        await cluster.store(set_of(key, 100_000))
        await pass_time(28)
        replication.transfers.set_leadership_blocker("test", True)
        await eventually(lambda: not replication.groups.led_groups)
        left_ms, began = await ttl_ms_of(cluster, key), cluster.clock.now()
        assert 100_000 - (began - stored_at) * 1000 <= left_ms <= 73_000
        replication.transfers.set_leadership_blocker("test", False)
        await eventually(lambda: all(map(cluster.is_led, range(PARTITIONS))))
        assert await ttl_ms_of(cluster, key) >= left_ms - (cluster.clock.now() - began) * 1000


def seem_busy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(chores.ChoreLoop, "_is_busy", True)


@virtual_time
async def test_removals_yield_to_clients(monkeypatch: pytest.MonkeyPatch) -> None:
    """The records of all partitions expire in time nevertheless."""
    async with small_cluster("a") as cluster:
        for batch in range(3):
            await cluster.store(*(set_of(b"%d/%d" % (batch, number), 1_000) for number in range(1_000)))
        with monkeypatch.context() as busy:
            seem_busy(busy)
            await pass_time(2.4)
        assert 1_500 < stored(cluster, Kind.ROW) < 2_200
        count = kv_pb2.ScanRequest(prefix=b"", count_only=True)
        assert (await cluster.nodes["a"].gateway.scan(count, cluster.deadline)).count == 0
        await pass_time(1.5)
        assert stored(cluster, Kind.ROW) == 0


@pytest.mark.parametrize("has_readers", [False, True])
@virtual_time
async def test_removals_are_paced_only_while_there_are_clients(has_readers: bool) -> None:
    """Clients that only read count too."""
    async with small_cluster("a") as cluster:
        for batch in range(3):
            await cluster.store(*(set_of(b"%d/%d" % (batch, number), 2_000) for number in range(1_000)))
        cluster.nodes["a"].replication.client_activity.watch(lambda: has_readers)
        await pass_time(2.6)
        assert bool(stored(cluster, Kind.ROW)) == has_readers


@virtual_time
async def test_removals_keep_up_with_writes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Even if the node is always busy."""
    seem_busy(monkeypatch)
    async with small_cluster("a") as cluster:
        for batch in range(40):
            await cluster.store(*(set_of(b"%d/%d" % (batch, number), 1) for number in range(100)))
            await pass_time(0.05)
        assert stored(cluster, Kind.ROW) <= 700


@pytest.mark.parametrize("descending", [False, True])
@virtual_time
async def test_pages_advance_through_expired_records(descending: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """Some of them are empty. A single page for all would never be ready in time."""
    monkeypatch.setattr(expiry, "KEYS_PER_ROUND_MAX", 0)
    monkeypatch.setattr(queries, "EXPIRED_PER_PAGE_MAX", 10)
    async with small_cluster() as cluster:
        live = [b"%03d" % number for number in (0, 1, 2, 3, 4, 250, 600, 601, 899)]
        await cluster.store(
            *(set_of(key, 0 if key in live else 5) for key in (b"%03d" % number for number in range(900)))
        )
        await pass_time(1.5)
        request = kv_pb2.GetByIndexRequest(index="i", equals=b"v", limit=3, descending=descending)
        pages: list[list[bytes]] = []
        while not pages or request.page_token:
            page = await cluster.nodes["a"].gateway.get_by_index(request, cluster.deadline)
            pages.append([match.key for match in page.matches])
            request.page_token = page.next_page_token
        assert [key for keys in pages for key in keys] == sorted(live, reverse=descending)
        assert [] in pages
