"""What a purge waits for, and what it refuses. cluster/disks/test_purge.py searches real files."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from model.cluster import ModelCluster, client_of
from model.crashing_cluster import crashing_cluster
from model.worlds import World
from support.fake_device import FakeDevice
from support.file_search import secret
from support.planted_values import (
    KINDS,
    KINDS_IN_OUTCOMES,
    LIVE,
    check_rest_is_intact,
    kinds_of,
    names_of,
    plant,
    plant_in_outcomes,
)
from support.virtual_time import pass_time, virtual_time

from ringhold import AsyncClient, Compacted, Conflict, InvalidRequest
from ringhold.api.proto.ringhold.v1.backups_pb2 import ClusterMode
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ContinuePurgeRequest, SlowRequest
from ringhold.api.proto.ringhold.v1.queries_pb2 import QueryRequest
from ringhold.api.proto.ringhold.v1.usage_pb2 import CountUsageRequest
from ringhold.node.cluster.scrub.progress import SCRUB_KEY, ScrubPosition, ScrubRecord, Stage
from ringhold.node.control.purge import coordinator
from ringhold.node.control.purge.node_tasks import NodeTasks
from ringhold.node.control.purge.position import STAGES, Position
from ringhold.node.requests.query.leader import running_sorts
from ringhold.node.requests.watch import change_feed
from ringhold.node.requests.watch.local_history import LocalHistory
from ringhold.node.state.statemachine.dedupe import DEDUPE_WINDOW_MS
from ringhold.node.state.storage.keyspace import Bounds
from ringhold.ring.topology import group_of_partition

pytestmark = pytest.mark.long


@asynccontextmanager
async def cluster_with_watches() -> AsyncIterator[ModelCluster]:
    cluster = ModelCluster(World(0, 3, has_slow_disks=False, limits={}, constants={}, client={}))
    with cluster.installed():
        await cluster.start()
        yield cluster
    assert not cluster.failures, cluster.failures


def in_rows(cluster: ModelCluster, names: list[str]) -> list[str]:
    engines = [machine.engine for machine in cluster._machines.values()]
    stored = b"".join(key + value for each in engines for key, value in each.scan(b"", b"\xff", limit=10**6))
    return [name for name in names if secret(name).encode() in stored]


async def purge_until_it_waits(client: AsyncClient, what: str) -> "asyncio.Future[Any]":
    waits: list[str] = []
    purging = asyncio.ensure_future(client.admin.purge(on_progress=lambda progress: waits.extend(progress.waiting_for)))
    async with asyncio.timeout(30):
        while sum(what in each for each in waits) < 10:
            assert not purging.done(), purging.result()
            await pass_time(0.5)
    return purging


@pytest.mark.exhaustive
@virtual_time
async def test_a_purge_waits_for_the_outcomes_that_a_retry_needs() -> None:
    """A retry during the purge gets its first result. When the purge ends, no row has a dead value."""
    kinds, now = (*KINDS, *KINDS_IN_OUTCOMES), asyncio.get_running_loop().time
    async with cluster_with_watches() as cluster, cluster.client() as client:
        token = await plant(client)
        await plant_in_outcomes(client)
        anchor = (await client.admin.topology()).partitions[(await client.admin.explain("n")).partition].log_time_ms
        request: dict[str, Any] = {"request_id": b"r" * 16, "anchor": anchor}
        began_at, first = now(), await client.increment("n", **request)
        assert kinds_of(in_rows(cluster, names_of(kinds))) == set(kinds)

        purging = await purge_until_it_waits(client, "keeps for retries")
        await pass_time(began_at + DEDUPE_WINDOW_MS / 1000 - 60 - now())
        assert await client.increment("n", **request) == first
        await purging

        assert in_rows(cluster, [*names_of(kinds), LIVE]) == [LIVE]
        assert (await client.get("n")).value == b"1"
        await check_rest_is_intact(client, token)


@virtual_time
async def test_plain_writes_delay_no_purge_and_a_connected_watcher_misses_nothing() -> None:
    """The outcome of a Set has no value, and the changes after the purge began stay in the history."""
    async with cluster_with_watches() as cluster, cluster.client() as client, await client.watch(prefix="k") as watch:
        await client.set("k", "0")
        assert (await client.admin.plan_purge()).history_changes == 1
        purging, written = asyncio.ensure_future(client.admin.purge()), 0
        async with asyncio.timeout(15):
            while not purging.done():
                assert (await anext(watch)).record.value == b"%d" % written
                written += 1
                await client.set("k", str(written))
        assert purging.result().nodes == 3


@virtual_time
async def test_no_gateway_keeps_a_dead_value_for_an_earlier_token() -> None:
    """A connected watcher has made it cache the changes, and goes on."""
    async with cluster_with_watches() as cluster, cluster.client() as client, await client.watch("k") as connected:
        token = connected.token
        await client.set("k", secret("watched"))
        await client.delete("k")
        assert [(await anext(connected)).kind for _ in range(2)] == ["set", "delete"]
        assert (await anext(await client.watch("k", token=token))).kind == "set"
        await client.admin.purge()
        with pytest.raises(Compacted):
            await anext(await client.watch("k", token=token))
        await client.set("k", "later")
        assert (await anext(connected)).record.value == b"later"


@virtual_time
async def test_a_reply_from_before_a_purge_is_not_cached(monkeypatch: pytest.MonkeyPatch) -> None:
    """It arrives when the purge has ended."""
    read, is_purged = LocalHistory.read, asyncio.Event()

    async def late(history: LocalHistory, request: Any) -> Any:
        reply = await read(history, request)
        if any(each.changes for each in reply.groups):
            await is_purged.wait()
        return reply

    monkeypatch.setattr(LocalHistory, "read", late)
    monkeypatch.setattr(change_feed, "REQUEST_TIMEOUT_S", 60.0)
    async with client_of() as client, await client.watch("k") as watch:
        await client.set("k", secret("watched"))
        await client.delete("k")
        await client.admin.purge()
        is_purged.set()
        with pytest.raises(Compacted):
            await anext(watch)


@virtual_time
async def test_a_purge_reaches_kept_sorts_counts_and_activity(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each has handed out the key of a deleted record until then."""
    monkeypatch.setattr(running_sorts, "QUICK_S", -1.0)
    async with cluster_with_watches() as cluster, cluster.client() as client:
        key, node = b"erased/{erased}", cluster._machines["n1"].node
        log, now = node.administration.activity_log, node.gateway.router.clock.now

        async def naming_it() -> list[bool]:
            request = QueryRequest(order_by=["n"], sort_id=b"s" * 16)
            answers = (
                await node.gateway.query(request, now() + 10),
                await node.gateway.usage.count(CountUsageRequest(max_age_ms=600_000), now() + 10),
                log.report(10),
                log.key_load.report(now()),
            )
            return [b"erased" in each.SerializeToString() for each in answers]

        await pass_time(10)  # a node reports no load before
        await client.set(key, '{"n": 1}')
        log.add_slow(SlowRequest(key=key), now())
        log.keys.add((key, True), 1, 1, now())
        log.key_load.add(key, 8, 1, now())
        await naming_it()
        await client.delete(key)
        assert all(await naming_it())
        await client.admin.purge()
        assert not any(await naming_it())


@virtual_time
async def test_a_purge_needs_no_room_for_the_history(monkeypatch: pytest.MonkeyPatch) -> None:
    """If dropping it frees less than expected, the last stage refuses."""
    async with cluster_with_watches() as cluster, cluster.client() as client, await client.watch("k"):
        await client.set("k", bytes(100_000))
        machine = cluster._machines["n1"]
        engine, free_bytes = machine.node._parts.engine, machine.device.free_bytes
        monkeypatch.setattr(engine, "purge_bytes", lambda deleted_bytes: 0 if deleted_bytes > 200_000 else free_bytes)
        await pass_time(1)
        await client.admin.plan_purge()
        with pytest.raises(Conflict, match=r"n1 needs \d+ MiB more.* has already begun to drop"):
            await client.admin.purge()


@virtual_time
async def test_a_purge_waits_for_a_backup_and_for_its_journal() -> None:
    """Both keep the old value until they have ended, or have stored it."""
    async with crashing_cluster() as cluster, cluster.client() as client:
        calls, dead = client.admin.backups, ["preserved", "journalled"]
        await client.set("k", secret("preserved"))
        point = await calls.begin(begins_journal=True)
        instant = point.instant
        await client.set(secret("journalled"), "x")
        await client.delete(secret("journalled"))
        await client.set("k", "new")

        (await purge_until_it_waits(client, "the end of a backup")).cancel()
        await calls.end(instant)
        purging = await purge_until_it_waits(client, "continuous backup")
        assert "journalled" in in_rows(cluster, dead)
        for _ in range(2):  # the second point says that the first is stored
            point = await calls.take_point(instant, [each.interval for each in point.partitions])
        async with asyncio.timeout(15):
            await purging
        assert in_rows(cluster, dead) == []


@virtual_time
async def test_a_purge_fails_for_a_node_that_stays_down(monkeypatch: pytest.MonkeyPatch) -> None:
    """One that has begun waits for a while first. A new one is refused at once."""
    monkeypatch.setattr(coordinator, "ABSENT_S_MAX", 20.0)
    async with crashing_cluster() as cluster, cluster.client() as client:
        victim = cluster.leader_first(b"k")[0]

        def crash(_: object) -> None:
            if victim.is_up:
                victim.crash(0.0, silently=False)

        for _ in range(2):
            with pytest.raises(Conflict, match=f"{victim.name} does not answer") as refused:
                await client.admin.purge(on_progress=crash)
            assert (refused.value.reason, refused.value.details["nodes"]) == ("PURGE_BLOCKED", victim.name)


@virtual_time
async def test_a_purge_checks_the_free_space_first(monkeypatch: pytest.MonkeyPatch) -> None:
    """The rewritten files must fit beside the reserve."""
    async with crashing_cluster() as cluster, cluster.client() as client:
        machine = cluster.leader_first(b"k")[0]
        assert isinstance(machine.device, FakeDevice)
        engine, free_bytes = machine.node._parts.engine, machine.device.free_bytes
        monkeypatch.setattr(engine, "purge_bytes", lambda deleted_bytes: free_bytes)
        with pytest.raises(Conflict, match=rf"{machine.name} needs \d+ MiB more.*Then purge again$"):
            await client.admin.purge()
        monkeypatch.setattr(engine, "purge_bytes", lambda deleted_bytes: free_bytes // 2)
        await client.admin.purge()


@virtual_time
async def test_space_that_was_just_freed_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    """The last measurement may be from before the previous node of the host deleted its old file."""
    async with crashing_cluster() as cluster, cluster.client() as client:
        reserves = [machine.node.replication.admission.reserve for machine in cluster.leader_first(b"k")]
        rewrite_files = NodeTasks.rewrite_files

        async def after_a_stale_measurement(tasks: NodeTasks, *arguments: Any) -> None:
            for reserve in reserves:
                reserve.space = reserve.space._replace(free_bytes=reserve.bytes)
            await rewrite_files(tasks, *arguments)

        monkeypatch.setattr(NodeTasks, "rewrite_files", after_a_stale_measurement)
        assert (await client.admin.purge()).nodes == 3


@virtual_time
async def test_a_purge_names_a_lost_replica_whose_records_are_kept() -> None:
    """It would wait forever if no leader replaces the replica."""
    async with crashing_cluster() as cluster, cluster.client() as client:
        await client.set("k", "x")
        follower, partition = cluster.leader_first(b"k")[-1], (await client.admin.explain("k")).partition
        await pass_time(1)
        follower.node.replication.replica_set.destroy_replica(group_of_partition(partition), "its vote is missing")
        follower.node.replication.replica_set.keep_if_lost(group_of_partition(partition))
        with pytest.raises(Conflict, match=f"{follower.name} keeps .* lost replica of partition {partition}"):
            await client.admin.purge()
        await pass_time(30)  # here, the leader does replace it
        assert (await client.admin.purge()).nodes == 3


@virtual_time
async def test_a_survey_whose_indexes_were_dropped_delays_no_purge() -> None:
    """Nothing continues it, and its position is a key."""
    async with crashing_cluster() as cluster, cluster.client() as client:
        await client.set("k", "x")
        group = group_of_partition((await client.admin.explain("k")).partition)
        await pass_time(1)
        for machine in cluster.leader_first(b"k"):
            machine.node.replication.groups.state_machine(group).state.survey_position = secret("surveyed").encode()
        await client.set("k", "y")
        assert in_rows(cluster, ["surveyed"])
        async with asyncio.timeout(15):
            await client.admin.purge()
        assert not in_rows(cluster, ["surveyed"])


@pytest.mark.exhaustive
@pytest.mark.parametrize("kind", [ClusterMode.KIND_FROZEN, ClusterMode.KIND_STANDBY])
@virtual_time
async def test_two_purges_at_once_clear_a_cluster_that_takes_no_writes(kind: "ClusterMode.Kind") -> None:
    """Its void claims and its history go too."""
    async with cluster_with_watches() as cluster, cluster.client() as client:
        await plant(client)
        assert {"unique", "watched"} <= kinds_of(in_rows(cluster, names_of(KINDS)))
        await client.admin.backups.change_mode(ClusterMode(kind=kind, step=1, request_id=bytes(16), stops_expiry=True))
        async with asyncio.timeout(60):
            await asyncio.gather(client.admin.purge(), client.admin.purge())
        assert in_rows(cluster, [*names_of(KINDS), LIVE]) == [LIVE]


@pytest.mark.exhaustive
@virtual_time
async def test_steady_writes_with_previous_values_and_an_abandoned_backup_only_delay_a_purge() -> None:
    """It waits for the lease, and for the outcomes so far but not for later ones."""
    async with crashing_cluster() as cluster, cluster.client() as client:
        await client.set("k", secret("previous"))
        await client.admin.backups.begin(begins_journal=True)
        await client.set("k", "new", return_previous=True)
        purging = asyncio.ensure_future(client.admin.purge())
        async with asyncio.timeout(DEDUPE_WINDOW_MS / 1000 + 90):
            while not purging.done():
                await client.set("k", "new", return_previous=True)
                await pass_time(5)
        assert purging.result().nodes == 3
        assert not in_rows(cluster, ["previous"])


@virtual_time
async def test_the_position_of_a_scrub_is_forgotten() -> None:
    """It is the key of an index entry, which may be deleted."""
    async with crashing_cluster() as cluster, cluster.client() as client:
        machine = cluster.leader_first(b"k")[0]

        def stored_rest() -> Bounds | None:
            return ScrubRecord.decode(machine.engine.get(SCRUB_KEY)).background.position.rest

        machine.node.scrubber._background.position = ScrubPosition(1, Stage.CLAIMS, Bounds(b"dead", b"z"))
        machine.node.scrubber.save()
        assert stored_rest()
        await client.admin.purge()
        assert stored_rest() is None


@virtual_time
async def test_a_token_of_the_callers_own_making_is_refused() -> None:
    """It would skip the audit log and the first stages."""
    async with crashing_cluster() as cluster, cluster.client() as client:
        topology, admin = cluster.leader_first(b"k")[0].node.topology_store.topology, client.admin
        forged = Position(bytes(16), topology.cluster_id, [1] * topology.partitions, len(STAGES) - 1).encode()
        for token in (b"", forged, bytes(32) + forged):
            with pytest.raises(InvalidRequest, match="purge again"):
                await admin._run(admin._core.bulk_read(ContinuePurgeRequest(token=token), None))
