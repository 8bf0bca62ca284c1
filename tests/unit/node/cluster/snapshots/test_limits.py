"""The limits of snapshots: how many at once, at which rate, and how long an unused view is kept."""

import asyncio
from contextlib import aclosing

import pytest
from support.groups_cluster import GroupsCluster, groups_cluster
from support.rows import set_of
from support.single_node_groups import propose
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import SnapshotChunk, SnapshotRequest
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.cluster.peers.transport import Chunks, SnapshotRefusal, SnapshotRefused
from ringhold.node.cluster.replication.applier import ApplierConfig
from ringhold.node.cluster.replication.replication import GroupsConfig
from ringhold.node.cluster.replication.throttle import Throttle
from ringhold.node.cluster.snapshots import chunks, source
from ringhold.node.cluster.snapshots.source import SnapshotSource
from ringhold.node.state.datadir.disk_space import DiskSpace
from ringhold.node.state.raft.states import LogBounds, ReplicaConfig

FULL_DISK, EMPTY_DISK = DiskSpace(0, 10**9), DiskSpace(10**9, 10**9)
CONFIG = GroupsConfig(
    applier=ApplierConfig(compact_entries_min=8), replica=ReplicaConfig(log_bounds=LogBounds.fixed(entries_max=20))
)


async def fill(nodes: GroupsCluster, *groups: int, count: int = 40) -> None:
    """Write `count` entries into each group."""
    for number in range(count):
        for group in groups:
            await propose(nodes["n1"].replication, group, set_of(b"%d" % number, bytes(50)), request_id=b"%d" % number)
        await pass_time(0.05)


async def refusal_of(stream: Chunks) -> SnapshotRefusal:
    with pytest.raises(SnapshotRefused) as caught:
        await anext(stream)
    return caught.value.refusal


def request_snapshot(
    sender: SnapshotSource, peer_id: str = "n3", group: int = 1, after: SnapshotChunk | None = None
) -> Chunks:
    """Start a new stream, or resume one after a chunk."""
    request = SnapshotRequest(group=group)
    if after is not None:
        request.transfer_id, request.after_checksum = after.transfer_id, after.checksum
    return sender.serve_snapshot(peer_id, request)


@virtual_time
async def test_the_byte_rate_is_limited() -> None:
    """All transfers share the rate, with a short burst at most. 0 means unlimited."""
    clock = LoopClock()
    throttle = Throttle(clock=clock, bytes_per_s_max=1_000, pace=lambda _: 1.0)
    began = clock.now()
    await throttle.spend(100, 0)
    assert clock.now() - began <= 0.001
    for _ in range(10):
        await throttle.spend(200, 0)
    assert 1.9 <= clock.now() - began <= 2.1
    await pass_time(60)
    began = clock.now()
    for _ in range(10):
        await throttle.spend(200, 0)
    assert 1.8 <= clock.now() - began <= 2.1
    began = clock.now()
    await Throttle(clock=clock, bytes_per_s_max=0, pace=lambda _: 1.0).spend(10**12, 0)
    assert clock.now() == began


@virtual_time
async def test_transfers_use_at_most_half_of_the_event_loop() -> None:
    """After a chunk the loop is free for as long as the chunk took. Several transfers share this limit."""
    clock = LoopClock()
    throttle = Throttle(clock=clock, bytes_per_s_max=0, pace=lambda _: 1.0)
    await pass_time(1.0)
    began = clock.now()
    await throttle.spend(1, 0.004)
    assert clock.now() - began == pytest.approx(0.004)
    began = clock.now()
    await asyncio.gather(*(throttle.spend(1, 0.004) for _ in range(4)))
    assert clock.now() - began == pytest.approx(4 * 0.008)


@virtual_time
async def test_the_number_of_snapshots_sent_at_once_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    """More are refused as BUSY until one has ended. A second request of the same replica replaces its first."""
    monkeypatch.setattr(source, "STREAMS_MAX", 2)
    monkeypatch.setattr(chunks, "CHUNK_BYTES_MAX", 100)
    async with groups_cluster(1, 2, 3) as nodes:
        await fill(nodes, 1, 2, 3, count=5)
        sender = nodes["n1"].source
        one, two, three = (request_snapshot(sender, group=group) for group in (1, 2, 3))
        await anext(one)
        await anext(two)
        assert sender.open_transfers == 2
        assert await refusal_of(three) is SnapshotRefusal.BUSY
        async with aclosing(request_snapshot(sender, group=1)) as again:
            await anext(again)
            assert sender.open_transfers == 2
            assert await refusal_of(one) is SnapshotRefusal.TRANSFER_CLOSED
        assert [chunk.is_last async for chunk in two][-1]
        async with aclosing(request_snapshot(sender, group=3)) as three:
            assert (await anext(three)).changes


@pytest.mark.long
@virtual_time
async def test_groups_are_installed_one_after_the_other() -> None:
    """The other groups wait for their turn."""
    groups = tuple(range(1, 9))
    async with groups_cluster(*groups, config=CONFIG) as nodes:
        nodes.crash("n3")
        await fill(nodes, *groups)
        most = 0

        def look(chunk: SnapshotChunk) -> SnapshotChunk:
            nonlocal most
            most = max(most, len(nodes["n3"].installer.counts.running))
            return chunk

        nodes.network.on_chunk = look
        nodes.restart("n3")
        await eventually(nodes.is_settled)
        assert nodes["n3"].installer.counts.completed == len(groups)
        assert (most, nodes["n3"].installer.counts.aborted) == (1, 0)


@pytest.mark.long
@virtual_time
async def test_a_broken_stream_can_be_resumed_for_a_while(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only by the same node for the same group. Then the transfer is closed."""
    monkeypatch.setattr(chunks, "CHUNK_BYTES_MAX", 100)
    async with groups_cluster(1) as nodes:
        await fill(nodes, 1, count=10)
        monkeypatch.setattr(source, "TRANSFER_KEEP_S", keep_s := 10.0)
        sender = nodes["n1"].source
        stream = request_snapshot(sender)
        first = await anext(stream)
        await stream.aclose()
        await pass_time(keep_s - 1)
        assert sender.open_transfers == 1
        assert await refusal_of(request_snapshot(sender, "n2", after=first)) is SnapshotRefusal.TRANSFER_CLOSED
        assert await refusal_of(request_snapshot(sender, group=2, after=first)) is SnapshotRefusal.TRANSFER_CLOSED
        stream = request_snapshot(sender, after=first)
        second = await anext(stream)
        chunks.validate_chunk(second, first.transfer_id, first.checksum)
        await pass_time(keep_s + 1)
        assert sender.open_transfers == 1
        await stream.aclose()
        await pass_time(keep_s + 2)
        assert sender.open_transfers == 0
        assert await refusal_of(request_snapshot(sender, after=second)) is SnapshotRefusal.TRANSFER_CLOSED


@virtual_time
async def test_only_a_healthy_replica_is_sent() -> None:
    """A missing or damaged replica is refused, and everything after the source was closed."""
    async with groups_cluster(1) as nodes:
        sender = nodes["n1"].source
        assert await refusal_of(request_snapshot(sender, group=5)) is SnapshotRefusal.NO_HEALTHY_REPLICA
        nodes["n2"].replication.replica_set.mark_damaged(1, "for the test")
        assert await refusal_of(request_snapshot(nodes["n2"].source)) is SnapshotRefusal.NO_HEALTHY_REPLICA
        sender.close()
        assert await refusal_of(request_snapshot(sender)) is SnapshotRefusal.BUSY
        await eventually(lambda: True)


@pytest.mark.long
@virtual_time
async def test_a_larger_snapshot_is_not_installed_on_a_full_disk() -> None:
    """The replica keeps its old rows. A later installation succeeds when there is space again."""
    async with groups_cluster(1, config=CONFIG) as nodes:
        nodes.crash("n3")
        await fill(nodes, 1)
        nodes.restart("n3")
        nodes["n3"].installer._disk_reserve.update(FULL_DISK, 0)
        await eventually(lambda: nodes["n3"].installer.counts.aborted >= 2)
        assert nodes["n3"].replication.replica_set.is_healthy(1)
        nodes["n3"].installer._disk_reserve.update(EMPTY_DISK, 0)
        await eventually(nodes.is_settled)


@pytest.mark.long
@virtual_time
async def test_an_installation_is_aborted_if_the_disk_becomes_full(monkeypatch: pytest.MonkeyPatch) -> None:
    """The node continues to run. A later installation succeeds when there is space again."""
    async with groups_cluster(1, config=CONFIG) as nodes:
        nodes.crash("n3")
        await fill(nodes, 1)

        nodes.restart("n3")
        replica_set, reserve = nodes["n3"].replication.replica_set, nodes["n3"].installer._disk_reserve
        begin_install = replica_set.begin_install

        def fill_disk(group: int) -> None:
            begin_install(group)
            reserve.update(FULL_DISK, 0)

        monkeypatch.setattr(replica_set, "begin_install", fill_disk)
        await eventually(lambda: nodes["n3"].installer.counts.aborted)
        assert not replica_set.is_healthy(1)
        monkeypatch.undo()
        reserve.update(EMPTY_DISK, 0)
        await eventually(nodes.is_settled)


@pytest.mark.long
@virtual_time
async def test_an_installation_ends_if_its_replica_is_destroyed() -> None:
    """No more rows are written, because another replica may take the place of the destroyed one."""
    async with groups_cluster(1, config=CONFIG) as nodes:
        await fill(nodes, 1, count=3)
        nodes.crash("n3")
        await fill(nodes, 1)

        def destroy(chunk: SnapshotChunk) -> SnapshotChunk:
            replica_set = nodes["n3"].replication.replica_set
            if replica_set.replica_id(1) == 0:
                replica_set.destroy_replica(1, "for the test")
            return chunk

        nodes.network.on_chunk = destroy
        nodes.restart("n3")
        await eventually(nodes.is_settled)
        assert nodes["n3"].replication.replica_set.replica_id(1)
        assert (nodes["n3"].installer.counts.aborted, nodes["n3"].installer.counts.completed) == (1, 1)
