"""A copy of a group that is written to meanwhile ends, and is the state at its end (P22)."""

import asyncio
from contextlib import aclosing, asynccontextmanager
from itertools import count

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.groups_cluster import groups_cluster
from support.memory_engine import MemoryEngine
from support.raft_replica import initial_configuration
from support.rows import set_of
from support.single_node_groups import propose
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ringhold.node.cluster.peers.transport import SessionEnded, SnapshotRefused
from ringhold.node.cluster.replication.pending import NotLeader
from ringhold.node.cluster.snapshots import brake, changed_keys, chunks
from ringhold.node.cluster.snapshots.chunks import snapshot_ranges
from ringhold.node.cluster.snapshots.installation import Installation
from ringhold.node.cluster.snapshots.live_transfer import LiveTransfer
from ringhold.node.state.datadir.disk_space import DiskSpace
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import Kind

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True, scope="module")
def _small_limits():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(chunks, "CHUNK_ROWS_MAX", 4)
        patch.setattr(chunks, "CHUNK_BYTES_MAX", 300)
        patch.setattr(changed_keys, "RECENT_BYTES_MAX", 30)
        yield


def rows_of(engine):
    return [row for bounds in snapshot_ranges(1) for row in engine.scan(*bounds, limit=10**6)]


def test_a_copy_has_every_kind_of_row_that_replicas_share():
    """A new kind must be copied, or be named here."""
    assert set(keyspace.GROUP_KINDS) - set(chunks.SNAPSHOT_KINDS) == {Kind.STATE, Kind.VOTE, Kind.LOG, Kind.REPLICA}


ALL_KEYS = [
    keyspace.prefix(kind, group) + name
    for kind, group in [(Kind.LOG, 1), (Kind.ROW, 1), (Kind.ROW, 2), (Kind.CLAIM, 1), (Kind.POSTPONED, 1)]
    for name in [b"", b"a", b"a\x00", b"b", b"c", b"d", b"e", b"\xff"]
]
KEYS = st.sampled_from(ALL_KEYS)
VALUES = st.sampled_from([None, None, *map(add_checksum, [b"1", b"2", bytes(400)])])
RANGES = st.lists(st.lists(KEYS, min_size=2, max_size=2, unique=True).map(sorted).map(tuple), max_size=1)
BATCHES = st.builds(WriteBatch, st.dictionaries(KEYS, VALUES, max_size=8), st.just([]) | RANGES)


@settings(max_examples=150)
@given(steps=st.lists(BATCHES | st.sampled_from(["cut", "cut", "receive", "break"]), min_size=30, max_size=60))
def test_the_target_has_the_rows_of_the_state_in_the_last_chunk(steps):
    """Whatever is written between two chunks, and whichever chunks in transit are lost."""
    source, target, installation = MemoryEngine(), MemoryEngine(), Installation(1, "n1", 0)
    rows_by_index, in_transit = [], []

    def write(batch):
        state = GroupState(applied_index=len(rows_by_index), configuration=initial_configuration(["a"]).encode())
        batch.put(keyspace.state_key(1), add_checksum(state.SerializeToString()))
        source.write(batch)
        rows_by_index.append(rows_of(source))

    write(WriteBatch(dict.fromkeys(ALL_KEYS, add_checksum(b"0"))))
    copy = LiveTransfer(transfer_id=1, group=1, reader=source)
    for step in ["cut", "receive", *steps, *["cut", "receive"] * 200]:
        if isinstance(step, WriteBatch):
            write(step)
            copy.note(step)
        elif step == "cut" and not (in_transit and in_transit[-1].is_last):
            in_transit.append(copy.next_chunk())
        elif step == "receive" and in_transit:
            target.write(installation.accept(in_transit.pop(0)))
        elif step == "break":
            in_transit.clear()
            assert copy.rewind(installation.request)
        if installation.is_complete:
            break
    assert installation.is_complete
    assert target.scan(b"", b"\xff", limit=1000) == rows_by_index[installation.state.applied_index]


class Scene:
    """n3 gets a copy over a link that a test can slow down or break, while a client writes."""

    def __init__(self, nodes):
        self.nodes = nodes
        self.counts = nodes["n3"].installer.counts
        self.chunk_s = 0.0
        self.is_broken = False
        self.write_interval_s = 0.1
        self.slowest_write_s = 0.0
        self._numbers = count()
        self._fetch = nodes["n3"].installer._fetch
        nodes["n3"].installer._fetch = self.fetch

    async def fetch(self, source, request):
        async with aclosing(self._fetch(source, request)) as stream:
            async for chunk in stream:
                await pass_time(self.chunk_s)
                if self.is_broken:
                    raise SessionEnded("the link is broken")
                yield chunk

    async def write(self):
        """Keys ascend, and lie before those of other kinds: a walk can chase them."""
        name, began = b"%05d" % next(self._numbers), self.nodes.clock.now()
        while True:
            leader = self.nodes[self.nodes.leader_of(1) or "n1"].replication
            try:
                await propose(leader, 1, set_of(name, b"v", [("i", name[::-1])]), request_id=name)
                break
            except NotLeader:
                await pass_time(0.05)
        self.slowest_write_s = max(self.slowest_write_s, self.nodes.clock.now() - began)

    async def keep_writing(self):
        while True:
            await self.write()
            await pass_time(self.write_interval_s)

    async def begin(self):
        self.nodes["n3"].replication.replica_set.mark_damaged(1, "for the test")
        await eventually(lambda: 1 in self.counts.running and self.counts.running[1].rows > 20)


@asynccontextmanager
async def copying(*, aborted=0):
    """After the block, the copy must end while the client still writes, and the replicas must be equal."""
    async with groups_cluster(1) as nodes:
        scene = Scene(nodes)
        for _ in range(60):
            await scene.write()
        nodes["n1"].source._throttle._bytes_per_s_max = 2_000
        writer = asyncio.ensure_future(scene.keep_writing())
        yield scene
        await eventually(lambda: scene.counts.completed)
        assert writer.cancel()
        await eventually(nodes.is_settled)
        assert (scene.counts.completed, scene.counts.aborted) == (1, aborted)
        assert rows_of(nodes["n3"].engine) == rows_of(nodes["n1"].engine)
        await eventually(lambda: not nodes["n1"].source.open_transfers)


@virtual_time
async def test_writes_above_the_rate_limit_neither_wait_nor_outrun_a_copy():
    """What makes up for them is exempt from the limit. The copy has no view open meanwhile."""
    async with copying() as scene:
        scene.write_interval_s = 0.01
        await scene.begin()
        assert not scene.nodes["n1"].engine._rows.open_views
    assert scene.slowest_write_s < 0.05


@pytest.mark.exhaustive
@pytest.mark.parametrize("leader", ["n1", "n2"])
@virtual_time
async def test_writes_that_outrun_the_link_are_slowed_down(leader):
    """The copy ends, also if its source no longer leads."""
    async with copying() as scene:
        scene.write_interval_s, scene.chunk_s = 0.0, 0.04
        await scene.begin()
        for node in scene.nodes.nodes.values():
            node.replication.transfers.preferred_leaders = {1: leader}
        await eventually(lambda: scene.nodes.leader_of(1) == leader and scene.nodes["n1"].source.outrun_transfers)
    assert scene.slowest_write_s < 1.0


@virtual_time
async def test_a_copy_ends_even_if_each_write_cycle_takes_the_link_seconds():
    """The cycles that a suspended group still gets must not outrun it."""
    async with copying() as scene:
        scene.chunk_s = 0.1
        await scene.begin()
        writers = [asyncio.ensure_future(scene.keep_writing()) for _ in range(15)]
        await eventually(lambda: scene.counts.completed, 60)
        for writer in writers:
            assert writer.cancel()


@virtual_time
async def test_a_suspended_group_still_votes():
    """Otherwise a copy could keep its group without a leader."""
    async with groups_cluster(1) as nodes:
        await Scene(nodes).write()
        for name in ("n1", "n3"):
            nodes[name].source._write_loop.suspend(1)
        for node in nodes.nodes.values():
            node.replication.transfers.preferred_leaders = {1: "n2"}
        await eventually(lambda: nodes["n2"].replication.replica_set.leader(1) == "n2")


@pytest.mark.exhaustive
@virtual_time
async def test_a_target_that_hangs_holds_the_writers_only_once():
    """They go on at their full rate."""
    async with copying() as scene:
        scene.write_interval_s, scene.chunk_s = 0.02, 0.1
        await scene.begin()
        await eventually(lambda: scene.nodes["n1"].source.outrun_transfers)
        scene.chunk_s = 5.0
        await pass_time(3 * brake.WAIT_S_MAX)
        scene.slowest_write_s = scene.chunk_s = 0.0
        await pass_time(2)
        assert 0 < scene.slowest_write_s < 0.05


@virtual_time
async def test_a_copy_survives_a_broken_link_and_a_new_leader():
    """It does not begin again."""
    async with copying() as scene:
        await scene.begin()
        scene.is_broken = True
        await pass_time(20)
        scene.is_broken = False
        for node in scene.nodes.nodes.values():
            node.replication.transfers.preferred_leaders = {1: "n2"}
        await eventually(lambda: scene.nodes.leader_of(1) == "n2")
        assert not scene.counts.completed


@pytest.mark.exhaustive
@virtual_time
async def test_changed_keys_keep_to_their_memory():
    """A copy whose stream stands still for too long is given up."""
    async with copying(aborted=1) as scene:
        await scene.begin()
        await eventually(lambda: len(rows_of(scene.nodes["n3"].engine)) > 120)
        scene.nodes["n1"].source._changed_bytes_max = 500
        scene.is_broken = True
        await eventually(lambda: scene.counts.aborted)
        assert not scene.nodes["n1"].source.open_transfers
        scene.is_broken = False


@pytest.mark.exhaustive
@virtual_time
async def test_an_aborted_copy_gives_its_space_back():
    """Its rows are deleted, and its reservation ends."""
    async with copying(aborted=1) as scene:
        await scene.begin()
        reserve = scene.nodes["n3"].installer._disk_reserve
        assert reserve.reserved_bytes
        reserve.update(DiskSpace(0, 10**9), 0)
        await eventually(lambda: not scene.counts.running)
        assert (rows_of(scene.nodes["n3"].engine), reserve.reserved_bytes) == ([], 0)
        reserve.update(DiskSpace(10**9, 10**9), 0)


@pytest.mark.parametrize("sizes", [[400], [0, 400]], ids=["large", "small, then large"])
def test_the_walk_gets_the_half_of_the_stream_that_writers_leave(sizes, monkeypatch):
    """Each write changes a row that fills a chunk, and a small one. That rest must not take a chunk of its own."""
    monkeypatch.setattr(chunks, "CHUNK_ROWS_MAX", 1024)
    monkeypatch.setattr(changed_keys, "RECENT_BYTES_MAX", 150)
    keys, engine = [keyspace.row_key(1, b"%03d" % number) for number in range(100)], MemoryEngine()
    engine.write(WriteBatch(dict.fromkeys(keys, add_checksum(bytes(400)))))
    copy, lead = LiveTransfer(transfer_id=1, group=1, reader=engine), 0.0
    for _ in range(220):
        if copy.next_chunk().is_last:
            return
        lead -= brake.WRITERS_SHARE
        for size in sizes if lead < 0 else ():
            batch = WriteBatch({keys[0]: add_checksum(bytes(size)), keys[1]: None})
            engine.write(batch)
            lead += copy.note(batch)
    pytest.fail(f"the walk is only at {copy.walk.position}")


@pytest.mark.exhaustive
@virtual_time
async def test_a_copy_that_has_met_a_full_disk_needs_no_room_for_rows_that_came_twice():
    """Otherwise a long copy under writes would be refused for ever, although the replica fits."""
    async with copying(aborted=1) as scene:
        source, reserve = scene.nodes["n1"].replication, scene.nodes["n3"].installer._disk_reserve
        await scene.begin()
        for number in count():
            await propose(source, 1, set_of(b"0", bytes(20_000), []), request_id=b"again %d" % number)
            await eventually(
                lambda: not any(each.transfer.changed.is_due for each in scene.nodes["n1"].source._transfers.values())
            )
            if scene.counts.running[1].bytes > 6 * source.replica_set.disk_bytes(1):
                break
        assert reserve.reserved_bytes, "other copies could take the room for the rest of the walk"
        reserve.update(DiskSpace(0, 10**9), 0)
        await eventually(lambda: not scene.counts.running)
        reserve.update(DiskSpace(10**9, 10**9), 0)
        await eventually(lambda: reserve.reserved_bytes)
        assert reserve.reserved_bytes < 2 * source.replica_set.disk_bytes(1)
        assert scene.nodes["n3"].installer._needs[1].expected_bytes(100) < 200, "it forgets that records are deleted"


@virtual_time
async def test_a_lost_source_is_waited_for_only_as_long_as_chunks_have_arrived():
    """The group accepts no write meanwhile. An earlier interruption is no work that another source would repeat."""
    async with groups_cluster(1) as nodes:
        scene = Scene(nodes)
        for _ in range(60):
            await scene.write()
        scene.chunk_s = 0.1
        await scene.begin()
        scene.is_broken = True
        await pass_time(25)
        scene.is_broken = False
        await pass_time(1)
        scene.is_broken = True
        for node in nodes.nodes.values():
            node.replication.transfers.preferred_leaders = {1: "n2"}
        await eventually(lambda: scene.counts.aborted, 10)


@virtual_time
async def test_an_offer_that_is_no_longer_repeated_replaces_no_rows():
    """It may wait for hours behind other copies, while the replica catches up from the log of another leader."""
    async with groups_cluster(1, 2) as nodes:
        scene, target = Scene(nodes), nodes["n3"]
        scene.chunk_s = 8.0
        await propose(nodes["n1"].replication, 2, set_of(b"k", bytes(400), []), request_id=b"r")
        target.replication.replica_set.mark_damaged(2, "for the test")
        await eventually(lambda: scene.counts.running)
        target.installer.handle_offer(1, "n1")
        await eventually(lambda: not target.installer.queued, 60)
        assert 1 not in scene.counts.running


@virtual_time
async def test_an_only_voter_keeps_its_rows_when_a_copy_finds_one_damaged():
    """No replica could replace them, so a join would otherwise cost the whole partition."""
    async with groups_cluster(1, node_ids=["n1"]) as nodes:
        node = nodes["n1"]
        await propose(node.replication, 1, set_of(b"k", b"v", []), request_id=b"r")
        node.engine.corrupt(keyspace.row_key(1, b"k"), b"not what was written")
        with pytest.raises(SnapshotRefused, match="damaged"):
            await anext(node.source.serve_snapshot("n2", Installation(1, "n1", 0).request))
        assert node.replication.replica_set.is_healthy(1)
