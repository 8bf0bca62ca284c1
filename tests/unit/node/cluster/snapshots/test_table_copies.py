"""A live copy that sends table files ends with the same rows, and falls back to rows whenever a table fails."""

import asyncio
import re
from itertools import count
from random import Random

import pytest
from support.groups_cluster import groups_cluster
from support.memory_engine import MemoryEngine
from support.memory_tables import MemoryExport, MemoryImport, MemoryTables
from support.raft_replica import initial_configuration
from support.rows import set_of
from support.single_node_groups import propose
from support.virtual_time import eventually, virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import SnapshotChunk
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ringhold.node.cluster.snapshots import changed_keys, chunks, installer, table_walk
from ringhold.node.cluster.snapshots import source as snapshot_source
from ringhold.node.cluster.snapshots.brake import WRITERS_SHARE
from ringhold.node.cluster.snapshots.chunks import InvalidChunk, checksum_of, snapshot_ranges
from ringhold.node.cluster.snapshots.installation import Installation
from ringhold.node.cluster.snapshots.live_transfer import LiveTransfer
from ringhold.node.cluster.snapshots.precedence import Precedence
from ringhold.node.cluster.snapshots.table_receiver import TableReceiver
from ringhold.node.cluster.snapshots.table_walk import TableWalk
from ringhold.node.state.datadir.disk_space import DiskSpace
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.engine import CompactionSpace, WriteBatch
from ringhold.node.state.storage.keyspace import Kind, prefix, row_key, state_key
from ringhold.node.state.storage.tables import TableFailed, TablePart

KEYS = [prefix(kind, 1) + bytes([number]) for kind in (Kind.ROW, Kind.CLAIM) for number in range(25)]


@pytest.fixture(autouse=True)
def _small_limits(monkeypatch):
    monkeypatch.setattr(chunks, "CHUNK_ROWS_MAX", 4)
    monkeypatch.setattr(changed_keys, "RECENT_BYTES_MAX", 20)
    monkeypatch.setattr(table_walk, "REPLICA_BYTES_MIN", 0)
    monkeypatch.setattr(table_walk, "RANGE_BYTES_MIN", 1)
    monkeypatch.setattr(table_walk, "FIRST_PAUSE_CHUNKS", 1)


def rows_of(engine):
    return [row for bounds in snapshot_ranges(1) for row in engine.scan(*bounds, limit=10**6)]


async def copy_under_writes(rng):
    """Returns the number of tables."""
    source, target, installation = MemoryEngine(), MemoryEngine(), Installation(1, "n1", 0, table_engine="memory")
    tables = TableWalk(
        tables=MemoryTables(source, rng, 0.1),
        may_begin=lambda: True,
        is_repair=lambda: True,
        now=count(step=0.25).__next__,
        report_failure=str,
    )
    copy = LiveTransfer(transfer_id=1, group=1, reader=source, tables=tables)
    receiver = TableReceiver(MemoryTables(target, rng), lambda: None)
    rows_by_index, in_transit = [], []

    def write(batch):
        state = GroupState(applied_index=len(rows_by_index), configuration=initial_configuration(["a"]).encode())
        batch.put(state_key(1), add_checksum(state.SerializeToString()))
        source.write(batch)
        copy.note(batch)
        rows_by_index.append(rows_of(source))

    write(WriteBatch(dict.fromkeys(KEYS, add_checksum(b"0"))))
    while not installation.is_complete:
        (step,) = rng.choices(["write", "delete range", "cut", "receive", "break"], [12, 1, 16, 16, 1])
        if step == "write":
            write(WriteBatch({rng.choice(KEYS): rng.choice([None, add_checksum(rng.randbytes(2))])}))
        elif step == "delete range":
            at = rng.randrange(len(KEYS) - 4)
            write(WriteBatch({}, [(KEYS[at], KEYS[at + 4])]))
        elif step == "cut" and not (in_transit and in_transit[-1].is_last) and copy.prepare():
            in_transit.append(copy.next_chunk())
        elif step == "receive" and in_transit:
            target.write(installation.accept(in_transit.pop(0)))
            if installation.table_part:
                await receiver.store(installation.table_part)
        elif step == "break" and installation.transfer_id:
            in_transit.clear()
            assert copy.rewind(installation.request)
    assert rows_of(target) == rows_by_index[installation.state.applied_index]
    return installation.tables


@pytest.mark.parametrize("seeds", [10, pytest.param(1_000, marks=pytest.mark.exhaustive)])
@virtual_time
async def test_the_target_has_the_rows_of_the_state_in_the_last_chunk(seeds):
    """Whatever is written during a table, whichever chunks are lost, and whichever tables stall or fail."""
    assert sum([await copy_under_writes(Random(seed)) for seed in range(seeds)]) > 2 * seeds


PART = TablePart(0, 1, 9, 3, False, False, row_key(1, b"a"), b"content")


@pytest.mark.parametrize(
    ("encoded", "engine", "reason"),
    [
        (PART.encode()[:5], "memory", "header"),
        (PART.encode()[:-8], "memory", "key"),
        (PART._replace(offset=7).encode(), "memory", "missing"),
        (PART._replace(last_key=row_key(2, b"a")).encode(), "memory", "another group"),
        (PART.encode(), "", "rows are expected"),
    ],
)
def test_a_wrong_part_is_refused(encoded, engine, reason):
    """Also with the right checksum, which covers the part."""
    installation = Installation(1, "n1", 0, table_engine=engine, transfer_id=1)
    chunk = SnapshotChunk(transfer_id=1, changes=b"", table_part=encoded)
    chunk.checksum = checksum_of(chunk, 0)
    with pytest.raises(InvalidChunk, match=reason):
        installation.accept(chunk)
    chunk.table_part += b"!"
    with pytest.raises(InvalidChunk, match="damaged"):
        installation.accept(chunk)


def test_keepalives_are_sent_until_a_silent_child_is_abandoned(monkeypatch):
    """They are not urgent, and do not postpone the deadline."""
    monkeypatch.setattr(MemoryExport, "take", lambda _: None)
    source, failures, sent, now = MemoryEngine(), [], {}, 0
    state = GroupState(configuration=initial_configuration(["a"]).encode())
    source.write(WriteBatch(dict.fromkeys([state_key(1), *KEYS], add_checksum(state.SerializeToString()))))
    tables = TableWalk(
        tables=MemoryTables(source, Random(0)),
        may_begin=lambda: True,
        is_repair=lambda: True,
        now=lambda: now,
        report_failure=failures.append,
    )
    copy = LiveTransfer(transfer_id=1, group=1, reader=source, tables=tables)
    copy.next_chunk()
    for now in range(60):
        while copy.prepare():
            sent[now] = copy.next_chunk()
    assert list(sent) == list(range(2, 60, 2))
    assert not any(chunk.changes or chunk.is_urgent or chunk.is_last for chunk in sent.values())
    now = 60
    assert copy.prepare()
    assert copy.next_chunk().changes
    assert failures == ["the child process was silent for 60 s"]


def test_an_unused_export_is_abandoned(monkeypatch):
    """A slow transfer keeps its export."""
    closed, failures, now = [], [], 0
    monkeypatch.setattr(MemoryExport, "take", lambda _: None)
    monkeypatch.setattr(MemoryExport, "close", lambda _: closed.append(now))
    source = MemoryEngine()
    state = GroupState(configuration=initial_configuration(["a"]).encode())
    source.write(WriteBatch(dict.fromkeys([state_key(1), *KEYS], add_checksum(state.SerializeToString()))))
    tables = TableWalk(
        tables=MemoryTables(source, Random(0)),
        may_begin=lambda: True,
        is_repair=lambda: True,
        now=lambda: now,
        report_failure=failures.append,
    )
    copy = LiveTransfer(transfer_id=1, group=1, reader=source, tables=tables)
    copy.next_chunk()
    for now in range(200):
        copy.check_export(has_room=True)
        if now in (0, 59):
            copy.prepare()
    assert closed == [119]
    assert failures == ["the transfer was interrupted or outrun for 60 s"]
    assert copy.prepare()
    assert copy.next_chunk().changes


def chase_appends(*, late_rows, share, value=b"", is_repair=True, failure_chance=0, on_time=0):
    """Copy 200 rows while more are appended: `share` of a chunk for each chunk, and while each export is late.

    The first `on_time` exports are not late. Returns an "r" for each chunk with rows of the walk and a "t" for each
    part of a table, or None if the transfer does not end.
    """
    source, numbers, exports = MemoryEngine(), count(), count()

    def append(rows):
        batch = WriteBatch({row_key(1, b"%09d" % next(numbers)): add_checksum(value) for _ in range(rows)})
        source.write(batch)
        return batch

    class LateTables(MemoryTables):
        def _parts(self, start, end):
            parts = [*MemoryTables(source, self._rng, 0)._parts(start, end)]
            yield None
            copy.note(append(late_rows if next(exports) >= on_time else 0))
            for part in filter(None, parts):
                yield part
                if self._rng.random() < failure_chance:
                    raise TableFailed("the child process was killed")

    state = GroupState(configuration=initial_configuration(["a"]).encode())
    source.write(WriteBatch({state_key(1): add_checksum(state.SerializeToString())}))
    append(200)
    tables = TableWalk(
        tables=LateTables(source, Random(0)),
        may_begin=lambda: True,
        is_repair=lambda: is_repair,
        now=lambda: 0,
        report_failure=str,
    )
    copy, walked, allowed = LiveTransfer(transfer_id=1, group=1, reader=source, tables=tables), "", 0
    for _ in range(4_000):
        position = copy.walk.position
        while not copy.prepare():
            pass
        chunk = copy.next_chunk()
        walked += "t" if chunk.table_part else "r" if copy.walk.position != position else ""
        if chunk.is_last:
            return walked
        allowed += share
        while allowed > 0:
            allowed -= copy.note(append(1))
    return None


@pytest.mark.parametrize("failure_chance", [0, 0.3])
@pytest.mark.parametrize(
    ("late_rows", "value"), [(8, b""), (30, b""), pytest.param(3, bytes(400), id="rows larger than a chunk")]
)
def test_a_repair_ends_although_writers_append_more_during_exports(late_rows, value, failure_chance, monkeypatch):
    """They get half of the chunks, as from the brake, which can't hold them while a child is late (P22)."""
    monkeypatch.setattr(chunks, "CHUNK_BYTES_MAX", 200)
    assert chase_appends(late_rows=late_rows, share=WRITERS_SHARE, value=value, failure_chance=failure_chance)


@pytest.mark.parametrize("value", [b"", bytes(400)], ids=["small rows", "rows larger than a chunk"])
def test_a_repair_ends_although_rows_gain_little(value, monkeypatch):
    """Under a low rate limit, the brake is off, and nearly every chunk only makes up for writes."""
    monkeypatch.setattr(chunks, "CHUNK_BYTES_MAX", 200)
    assert chase_appends(late_rows=30, share=0.85, value=value)


@pytest.mark.parametrize(("late_rows", "is_repair"), [(1, True), (8, False)])
def test_a_repair_that_gains_and_any_move_keep_to_tables(late_rows, is_repair):
    """Only the first chunk and the search for the next kind of row use rows."""
    assert re.fullmatch("rt+r", chase_appends(late_rows=late_rows, share=0, is_repair=is_repair))


@pytest.mark.parametrize("on_time", [0, 5])
def test_a_repair_returns_to_tables_once_rows_have_made_up_for_an_export(on_time):
    """Four chunks are appended, so twelve are owed. The export pays one to nine, and earlier ones nothing."""
    pauses = re.findall("(?<=t)r+(?=t)", chase_appends(late_rows=16, share=0, on_time=on_time))
    assert pauses
    assert all(len(pause) in range(3, 12) for pause in pauses)


@pytest.mark.long
@pytest.mark.parametrize("is_repair", [True, False])
@virtual_time
async def test_a_source_tells_its_exports_whether_they_repair(is_repair, monkeypatch):
    """So much is written during each export that a repair begins no second one."""
    exports, export_parts = [], MemoryTables._parts
    writes = WriteBatch(dict.fromkeys((row_key(1, b"~%d" % number) for number in range(200)), b"v"))

    def outrun_parts(tables, start, end):
        exports.append(start[0])
        for node in nodes.nodes.values():
            node.source._note_write(writes)
        yield from export_parts(tables, start, end)

    monkeypatch.setattr(MemoryTables, "_parts", outrun_parts)
    monkeypatch.setattr(Precedence, "is_repair", lambda *_: is_repair)
    async with groups_cluster(1) as nodes:
        for node in nodes.nodes.values():
            node.engine.tables = MemoryTables(node.engine, Random(0), 0)
        for number in range(50):
            await propose(nodes["n1"].replication, 1, set_of(b"%d" % number, b"v"), request_id=b"%d" % number)
        nodes["n3"].replication.replica_set.mark_damaged(1, "for the test")
        await eventually(lambda: nodes["n3"].installer.counts.completed)
    assert (exports.count(Kind.ROW) == 1) is is_repair


async def fail_to_append(self, content):
    raise TableFailed("no space left on device")


@pytest.mark.long
@pytest.mark.parametrize(
    "trouble", [None, "another engine", "slow syncs", "slow source", "backlog", "silent child", "full disk"]
)
@virtual_time
async def test_a_replica_is_rebuilt_from_rows_if_tables_do_not_work(trouble, monkeypatch):
    """Only a failure on the target restarts the transfer."""
    async with groups_cluster(1) as nodes:
        for node in nodes.nodes.values():
            node.engine.tables = MemoryTables(node.engine, Random(0), 0)
        for number in range(6):
            await propose(nodes["n1"].replication, 1, set_of(b"%d" % number, b"v"), request_id=b"%d" % number)
        if trouble == "another engine":
            nodes["n3"].engine.name = "other"
        elif trouble == "slow syncs":
            monkeypatch.setattr(installer, "SYNC_S_MAX", -1)
        elif trouble == "slow source":
            monkeypatch.setattr(snapshot_source, "SYNC_S_MAX", -1)
        elif trouble == "backlog":
            for node in nodes.nodes.values():
                monkeypatch.setattr(node.replication.replica_set.engine, "compaction_backlog", lambda: 0.25)
        elif trouble == "silent child":
            monkeypatch.setattr(MemoryExport, "take", lambda _: None)
            monkeypatch.setattr(table_walk, "PART_WAIT_S_MAX", 5.0)
        elif trouble == "full disk":
            monkeypatch.setattr(MemoryImport, "append", fail_to_append)
        nodes["n3"].replication.replica_set.mark_damaged(1, "for the test")
        await eventually(lambda: nodes["n3"].installer.counts.completed)
        await eventually(nodes.is_settled)
        assert rows_of(nodes["n3"].engine) == rows_of(nodes["n1"].engine)
        events = {event: figures for _, event, figures in nodes.events}
        assert bool(events["snapshot_completed"]["tables"]) is (trouble is None)
        assert ("snapshot_table_failed" in events) is (trouble == "silent child")
        assert ("snapshot_aborted" in events) is (trouble == "full disk")


@pytest.mark.long
@virtual_time
async def test_a_checkpoint_is_released_before_its_files_reach_the_disk_reserve(monkeypatch):
    """It is kept while one more compaction fits. Then the same transfer continues with rows."""
    calls = []
    monkeypatch.setattr(MemoryExport, "take", lambda _: calls.append("take"))
    monkeypatch.setattr(MemoryExport, "close", lambda _: calls.append("close"))
    monkeypatch.setattr(MemoryEngine, "compaction_space", lambda _: CompactionSpace(usual_bytes=10**6))
    async with groups_cluster(1) as nodes:

        def leave_above_reserve(spare_bytes):
            for node in nodes.nodes.values():
                reserve = node.replication.admission.reserve
                reserve.update(DiskSpace(reserve.bytes + spare_bytes, reserve.space.total_bytes), 0)

        for node in nodes.nodes.values():
            node.engine.tables = MemoryTables(node.engine, Random(0), 0)
        for number in range(16):
            await propose(nodes["n1"].replication, 1, set_of(b"%d" % number, b"v"), request_id=b"%d" % number)
        leave_above_reserve(10**6)
        nodes["n3"].replication.replica_set.mark_damaged(1, "for the test")
        await eventually(lambda: calls)
        await nodes.clock.sleep(3)
        assert "close" not in calls
        leave_above_reserve(10**6 - 1)
        await eventually(lambda: nodes["n3"].installer.counts.completed)
        await eventually(nodes.is_settled)
        assert rows_of(nodes["n3"].engine) == rows_of(nodes["n1"].engine)
        (failure,) = [figures for _, event, figures in nodes.events if event == "snapshot_table_failed"]
        assert "no room" in failure["reason"]
        assert calls.count("close") == 1
        assert not nodes["n3"].installer.counts.aborted


@pytest.mark.long
@virtual_time
async def test_the_cpu_time_of_a_child_paces_its_tables(monkeypatch):
    """Tiny parts that take a tenth of a second each use a quarter of a core while commands are delayed."""
    take = MemoryExport.take
    taken_at = []

    def take_costly_part(export):
        part = take(export) or take(export)
        taken_at.append(asyncio.get_running_loop().time())
        return part._replace(cpu_s=0.1)

    monkeypatch.setattr(MemoryExport, "take", take_costly_part)
    async with groups_cluster(1) as nodes:
        for node in nodes.nodes.values():
            node.engine.tables = MemoryTables(node.engine, Random(0), 0)
            monkeypatch.setattr(node.source._throttle, "_pace", lambda _: 1 / 8)
        for number in range(12):
            await propose(nodes["n1"].replication, 1, set_of(b"%d" % number, b"v"), request_id=b"%d" % number)
        nodes["n3"].replication.replica_set.mark_damaged(1, "for the test")
        await eventually(lambda: nodes["n3"].installer.counts.completed)
    assert taken_at[1] - taken_at[0] == pytest.approx(0.4, abs=0.05)


@pytest.mark.long
@pytest.mark.parametrize(("fastest_s", "late_s", "accepts"), [(0.001, 0, True), (0.05, 0.02, True), (0.05, 0, False)])
@virtual_time
async def test_a_busy_moment_is_not_taken_for_a_slow_disk(fastest_s, late_s, accepts):
    """A node is busiest just after it has joined, and its choice holds for a whole transfer."""
    async with groups_cluster(1) as nodes:
        health = nodes["n3"].replication.disk_health
        now = nodes.clock.now() + 1
        for sync_s in [0.05] * 8 + [fastest_s]:
            health.observe(now, late_s=late_s, ended_s=sync_s, running_s=0)
        health.judge(now + 1)
        assert nodes["n3"].installer.accepts_tables(1) is accepts
