"""What a target reports of its copies: how far they are, and whether they are stalled."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from support.groups_cluster import GroupsCluster, groups_cluster
from support.rows import set_of
from support.single_node_groups import propose
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import SnapshotChunk
from ringhold.node.cluster.peers.transport import SessionEnded
from ringhold.node.cluster.snapshots import chunks, installer, progress
from ringhold.node.state.datadir.disk_space import DiskSpace

pytestmark = pytest.mark.long

STALLED_S = 15.0
RECORDS = 100
VALUE_BYTES = 2_000


@pytest.fixture(autouse=True)
def small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(chunks, "CHUNK_BYTES_MAX", VALUE_BYTES)
    monkeypatch.setattr(progress, "STALLED_S", STALLED_S)
    monkeypatch.setattr(installer, "PROGRESS_TIMEOUT_S", 12.0)


async def write(nodes: GroupsCluster, group: int, number: int) -> None:
    request_id = b"%d@%.2f" % (number, nodes.clock.now())
    await propose(nodes["n1"].replication, group, set_of(b"%d" % number, bytes(VALUE_BYTES)), request_id=request_id)


@asynccontextmanager
async def repairing(*groups: int, duration_s: int) -> AsyncIterator[GroupsCluster]:
    """n3 is about to copy these groups one after the other, each in about this time."""
    async with groups_cluster(*groups) as nodes:
        await asyncio.gather(*(write(nodes, group, number) for group in groups for number in range(RECORDS)))
        await eventually(nodes.is_settled)
        nodes["n3"].installer._throttle._bytes_per_s_max = RECORDS * VALUE_BYTES // duration_s
        for group in groups:
            nodes["n3"].replication.replica_set.mark_damaged(group, "for the test")
        yield nodes


def verdicts(nodes: GroupsCluster) -> list[tuple[bool, str]]:
    return [(copy.is_stalled, copy.reason) for copy in nodes["n3"].installer.transfers()]


def spoil(nodes: GroupsCluster, attempts: int) -> None:
    """Damage the second chunk of the first attempts."""

    def damage(chunk: SnapshotChunk) -> SnapshotChunk:
        if not chunk.state and nodes["n3"].installer.counts.aborted < attempts:
            chunk.checksum ^= 1
        return chunk

    nodes.network.on_chunk = damage


def break_stream(_: SnapshotChunk) -> SnapshotChunk:
    raise SessionEnded("broken for the test")


@pytest.mark.ci_variants("0")
@pytest.mark.parametrize("rewrites", [0, 1])
@virtual_time
async def test_a_copy_ends_when_it_has_said(rewrites: int) -> None:
    """Also if much of what arrives is one record that is written again and again. Then it is no longer listed."""
    async with repairing(1, duration_s=20) as nodes:
        target, began, predicted_s = nodes["n3"].installer, nodes.clock.now(), []
        while not target.counts.completed:
            elapsed_s = nodes.clock.now() - began
            if 5 < elapsed_s < 15:
                predicted_s.append(elapsed_s + target.transfers()[0].remaining_s)
            for _ in range(rewrites):
                await write(nodes, 1, 0)
            await pass_time(0.1)
        assert (min(predicted_s), max(predicted_s)) == pytest.approx([nodes.clock.now() - began] * 2, rel=0.15)
        assert target.transfers() == []


@virtual_time
async def test_waiting_behind_a_moving_copy_is_no_stall() -> None:
    """Not for the group whose first attempt has failed either."""
    async with repairing(1, 2, 3, duration_s=100) as nodes:
        spoil(nodes, attempts=1)
        await pass_time(STALLED_S + 10)
        states = sorted((copy.is_running, copy.attempts) for copy in nodes["n3"].installer.transfers())
        assert states == [(False, 0), (False, 1), (True, 1)]
        assert verdicts(nodes) == [(False, "")] * 3


@virtual_time
async def test_copies_that_fail_in_turn_are_stalled() -> None:
    """Their reason shows earlier than that, and their remaining time is unknown."""
    async with repairing(1, 2, duration_s=10) as nodes:
        await pass_time(3)
        nodes.network.on_chunk = break_stream
        await pass_time(10)
        assert sorted(verdicts(nodes)) == [(False, ""), (False, "NO_DATA")]
        assert not any(copy.HasField("remaining_s") for copy in nodes["n3"].installer.transfers())
        await pass_time(STALLED_S + 5)
        assert verdicts(nodes) == [(True, "NO_DATA")] * 2


@virtual_time
async def test_a_copy_without_room_is_stalled_until_there_is_some() -> None:
    """Attempts that end before they write are no progress."""
    async with repairing(1, duration_s=20) as nodes:
        nodes["n3"].installer._disk_reserve.update(DiskSpace(0, 10**9), 0)
        await pass_time(STALLED_S + 5)
        assert verdicts(nodes) == [(True, "NO_ROOM")]
        nodes["n3"].installer._disk_reserve.update(DiskSpace(10**9, 10**9), 0)
        await pass_time(15)
        assert verdicts(nodes) == [(False, "")]


@virtual_time
async def test_a_copy_that_loses_all_sources_stays_listed() -> None:
    """Until its replica is destroyed."""
    async with repairing(1, duration_s=20) as nodes:
        await pass_time(3)
        nodes.network.cut("n3", ["n1", "n2"])
        await pass_time(STALLED_S + 5)
        assert verdicts(nodes) == [(True, "NO_LEADER")]
        nodes["n3"].replication.replica_set.destroy_replica(1, "for the test")
        assert verdicts(nodes) == []


@virtual_time
async def test_a_third_attempt_counts_as_stalled_although_it_moves() -> None:
    """The message says what has ended the second."""
    async with repairing(1, duration_s=8) as nodes:
        spoil(nodes, attempts=2)
        await eventually(lambda: verdicts(nodes) == [(True, "REPEATING")])
        failure = [figures["reason"] for _, event, figures in nodes.events if event == "snapshot_aborted"][-1]
        assert nodes["n3"].installer.transfers()[0].message == f"begun 3 times, last after this failure: {failure}"
        await pass_time(10)
        assert verdicts(nodes) == []
