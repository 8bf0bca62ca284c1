"""Incomplete and damaged engines are detected at a start, with real files, and replaced."""

import asyncio
import re
import shutil
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

import pytest
from support.gossip import member
from support.memory_engine import MemoryEngine
from support.ring_nodes import node_records

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import ReplicaRecord
from ringhold.gossip.core.wire import encode
from ringhold.node.process.startup import complete_adoption
from ringhold.node.state.datadir.directory import DataDirectory
from ringhold.node.state.datadir.verification import (
    DAMAGE_FILE,
    EngineOpener,
    accept_engine,
    stage_accepted_position,
    write_damage_note,
)
from ringhold.node.state.own_records.known_members import MEMBER_PREFIX, load_known_members, member_key
from ringhold.node.state.own_records.rebuilt_engine import REBUILT_ENGINE_KEY, RebuiltEngine, load_rebuilt_engine
from ringhold.node.state.own_records.topology_store import FIRST_TOPOLOGY_KEY, TOPOLOGY_KEY
from ringhold.node.state.storage.cache import CachedEngine
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.directory_lock import DataDirectoryError
from ringhold.node.state.storage.engine import Engine, EngineDamaged, EngineFailed, WriteBatch
from ringhold.node.state.storage.keyspace import vote_key
from ringhold.node.state.storage.opening import ENGINES, open_engine
from ringhold.node.state.storage.replica_records import HEALTHY, INSTALLING, put_replica_record
from ringhold.node.state.storage.sequenced import POSITION_KEY, SequencedEngine
from ringhold.node.state.storage.synced_position import POSITION_FILE, SLOT_DISTANCE, new_engine_id, read_position_file
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import Topology

pytestmark = pytest.mark.long

CLUSTER = initial_topology("c", "cluster-1", 8, 3, node_records(3))
NODE_ID = "n0000"
ALONE = initial_topology("c", "cluster-1", 8, 1, [CLUSTER.nodes[0]])
LAST = vote_key(1)
BATCHES = 40


@dataclass
class Disk:
    """A node's data folder, and the events that its starts have logged."""

    path: Path
    kind: str
    seeds: list[str] = field(default_factory=lambda: ["b:2"])
    logged: list[tuple[str, dict[str, object]]] = field(default_factory=list)
    ids: int = 0

    @property
    def engine(self) -> Path:
        return self.path / "engine"

    @property
    def rows(self) -> Path:
        return self.engine / "rows.rocksdb" if self.kind == "rocksdb" else self.engine / "rows.sqlite"

    def open(self) -> tuple[DataDirectory, SequencedEngine]:
        """Start the node until its engine is open. Raises DataDirectoryError, EngineFailed."""
        folder = DataDirectory(self.path)
        try:
            folder.open_identity(name="a", cluster="c", engine=self.kind, new_node_id=lambda: NODE_ID)
            return folder, EngineOpener(
                directory=folder,
                identity=folder.start_generation(),
                seeds=self.seeds,
                open_engine=partial(open_engine, self.kind),
                random_bits=self._random_bits,
                log=self._log,
            ).open()
        except DataDirectoryError, EngineFailed:
            folder.close()
            raise

    def _random_bits(self, count: int) -> int:
        self.ids += 1
        return self.ids

    def _log(self, event: str, /, **figures: object) -> None:
        self.logged.append((event, figures))

    def start_and_stop(self, write: Callable[[DataDirectory, SequencedEngine], None] | None = None) -> None:
        """Start the node, call `write`, and stop it in order."""
        folder, engine = self.open()
        if write is not None:
            write(folder, engine)
        engine.close()
        folder.close()

    def rebuilt(self) -> RebuiltEngine | None:
        """Start the node again. Returns the record of a rebuilt engine; None if the engine was complete."""
        folder, engine = self.open()
        record = load_rebuilt_engine(engine)
        assert (engine.get(LAST) is None) is (record is not None), "a rebuilt engine has none of the old data"
        engine.close()
        folder.close()
        return record

    def archives(self) -> list[str]:
        return sorted(path.name for path in self.path.glob("engine.lost-*"))


def member_of(
    topology: Topology, batches: int = BATCHES, formed: bool = True
) -> Callable[[DataDirectory, SequencedEngine], None]:
    """Writes for a node that belongs to a cluster, knows another member, and has synced some batches."""

    def write(folder: DataDirectory, engine: SequencedEngine) -> None:
        batch = WriteBatch({TOPOLOGY_KEY: add_checksum(topology.to_json())})
        if len(topology.nodes) > 1:
            batch.put(member_key("n0001"), add_checksum(encode(member("n0001"))))
        engine.write(batch)
        for number in range(batches):
            engine.write(WriteBatch({LAST: add_checksum(b"%d" % number), b"\x05%d" % number: bytes(2_000)}))
        asyncio.run(engine.sync())
        folder.save_cluster(topology.cluster_id, formed=formed)

    return write


def check_node_id(folder: DataDirectory, node_id: str) -> None:
    identity = folder.identity()
    assert identity is not None
    assert identity.node_id == node_id


@pytest.fixture(params=ENGINES)
def disk(request: pytest.FixtureRequest, tmp_path: Path) -> Disk:
    """A member of a cluster of three nodes that was stopped in order."""
    made = Disk(tmp_path / "node", request.param)
    made.start_and_stop(member_of(CLUSTER))
    return made


def crash(disk: Disk) -> None:
    """Start the node, and kill it right after a sync."""
    folder, engine = disk.open()
    member_of(CLUSTER)(folder, engine)
    shutil.copytree(disk.path, disk.path.with_name("copy"))
    engine.close()
    folder.close()
    shutil.rmtree(disk.path)
    disk.path.with_name("copy").rename(disk.path)


def test_a_complete_engine_is_used(disk: Disk) -> None:
    """Also after kill -9. Nothing is logged."""
    assert disk.rebuilt() is None
    crash(disk)
    assert disk.rebuilt() is None
    assert disk.rebuilt() is None
    assert (disk.logged, disk.archives()) == ([], [])


@pytest.mark.parametrize("kind", ENGINES)
def test_a_new_folder_gets_an_engine_and_a_position_file(kind: str, tmp_path: Path) -> None:
    """The position file exists before the first batch, so that its absence later means a loss."""
    disk = Disk(tmp_path / "node", kind)
    folder, engine = disk.open()
    assert read_position_file(disk.path / POSITION_FILE).position == (new_engine_id(1, lambda bits: 1), 0)
    assert load_rebuilt_engine(engine) is None
    engine.close()
    folder.close()
    disk.start_and_stop()
    assert disk.logged == []


def corrupt(path: Path, *places: int) -> None:
    content = bytearray(path.read_bytes())
    for place in places:
        content[place] ^= 0xFF
    path.write_bytes(content)


def wal_of(disk: Disk) -> Path:
    """The write-ahead log of the engine, which has its last batches after a crash."""
    if disk.kind == "sqlite":
        return disk.rows.with_name("rows.sqlite-wal")
    return max(disk.rows.glob("*.log"), key=lambda log: log.stat().st_size)


def truncate_log(disk: Disk) -> None:
    wal = wal_of(disk)
    os_size = wal.stat().st_size
    with wal.open("r+b") as file:
        file.truncate(os_size * 2 // 3)


def corrupt_log(disk: Disk) -> None:
    corrupt(wal_of(disk), wal_of(disk).stat().st_size // 2)


def delete_log(disk: Disk) -> None:
    wal_of(disk).unlink()


def empty_folder(disk: Disk) -> None:
    shutil.rmtree(disk.engine)
    disk.engine.mkdir()


def delete_rows(disk: Disk) -> None:
    shutil.rmtree(disk.rows) if disk.rows.is_dir() else disk.rows.unlink()


def corrupt_rows(disk: Disk) -> None:
    """Corrupt all files that the engine reads first."""
    files = [disk.rows] if disk.rows.is_file() else [*disk.rows.glob("MANIFEST*"), *disk.rows.glob("CURRENT")]
    for file in files:
        corrupt(file, *range(min(file.stat().st_size, 90)))


def delete_part(disk: Disk) -> None:
    for file in [disk.rows] if disk.rows.is_file() else disk.rows.glob("MANIFEST*"):
        file.unlink()


def delete_position_file(disk: Disk) -> None:
    (disk.path / POSITION_FILE).unlink()


def corrupt_position_file(disk: Disk) -> None:
    corrupt(disk.path / POSITION_FILE, 20, SLOT_DISTANCE + 3)


def write_note(disk: Disk) -> None:
    (disk.path / DAMAGE_FILE).write_text("the storage engine in engine is damaged: block checksum mismatch\n")


MISSING = r"the last \d+ synced batches are missing: it ends at batch \d+|it is empty"
DAMAGES: list[tuple[Callable[[Disk], None], str]] = [
    (truncate_log, MISSING),
    (corrupt_log, MISSING),
    (delete_log, MISSING),
    (empty_folder, "it is empty: its files were lost"),
    (lambda disk: shutil.rmtree(disk.engine), "it is empty: its files were lost"),
    (delete_rows, "it is empty: its files were lost"),
    (corrupt_rows, "is damaged: |it is empty"),
    (delete_part, "is damaged: |it is empty"),
    (delete_position_file, "the file synced-position is missing"),
    (corrupt_position_file, "the file synced-position can't be read: both of its slots are damaged"),
    (write_note, "block checksum mismatch"),
]


@pytest.mark.ci_variants("sqlite")
def test_a_lost_engine_is_archived_and_rebuilt(disk: Disk) -> None:
    """The new engine records the reason and the cluster. It is complete at the next start."""
    for damage, reason in DAMAGES:
        shutil.rmtree(disk.path)
        disk.start_and_stop(member_of(CLUSTER))
        crash(disk)
        before = read_position_file(disk.path / POSITION_FILE).position.sequence
        damage(disk)
        disk.logged.clear()
        record = disk.rebuilt()
        assert record is not None, reason
        assert re.search(reason, record.reason), record.reason
        assert (record.cluster_id, record.generation) == ("cluster-1", 3)
        assert record.batches_lost is None or 0 < record.batches_lost <= before
        ((event, figures),) = disk.logged
        assert (event, figures["reason"]) == ("engine_lost", record.reason)
        assert disk.archives() in ([], ["engine.lost-3"])
        assert bool(disk.archives()) is bool(figures["old_engine"])
        assert disk.rebuilt() == record
        assert len(disk.logged) == 1


@pytest.mark.parametrize("damage", [delete_position_file, delete_rows, write_note])
def test_a_new_node_replaces_a_founding_one(disk: Disk, damage: Callable[[Disk], None]) -> None:
    """The engine was lost before the cluster was formed.

    If no other node has adopted the cluster, there is none to return to: the node must be able to create one. If one
    has, the node may have voted, so its id is not used again.
    """
    shutil.rmtree(disk.path)
    disk.start_and_stop(member_of(CLUSTER, formed=False))
    damage(disk)
    folder, engine = disk.open()
    assert engine.scan(b"", b"\xff", limit=9) == []
    identity = folder.identity()
    assert identity is not None
    assert (identity.node_id != NODE_ID, identity.cluster_id) == (True, "")
    engine.write(WriteBatch({LAST: b""}))  # as every start does
    engine.close()
    folder.close()
    disk.start_and_stop(member_of(CLUSTER))
    disk.start_and_stop(lambda folder, _: check_node_id(folder, identity.node_id))


def test_a_rebuilt_engine_keeps_the_known_members(disk: Disk) -> None:
    """So the node finds the cluster without seeds, and still recognises outdated processes of its peers."""
    crash(disk)
    disk.seeds = []
    delete_position_file(disk)
    folder, engine = disk.open()
    assert [each.node.id for each in load_known_members(engine)] == ["n0001"]
    assert engine.get(TOPOLOGY_KEY) is None
    assert [key for key, _ in engine.scan(b"", b"\xff", limit=9)] == [MEMBER_PREFIX + b"n0001", REBUILT_ENGINE_KEY]
    engine.close()
    folder.close()


@pytest.mark.parametrize("damage", [delete_position_file, delete_rows, write_note])
def test_a_node_does_not_start_if_only_it_had_the_data(disk: Disk, damage: Callable[[Disk], None]) -> None:
    """In a cluster of one node. It reports DATA_LOSS and how to continue, and changes nothing."""
    shutil.rmtree(disk.path)
    disk.seeds = []
    disk.start_and_stop(member_of(ALONE))
    damage(disk)
    for _ in range(2):
        with pytest.raises(DataDirectoryError, match=r"^DATA_LOSS: the engine in .* has lost data: .*recover --unsafe"):
            disk.open()
    assert disk.archives() == []
    if damage is delete_position_file:
        with pytest.raises(DataDirectoryError, match="no other node has a replica of 9 of its groups"):
            disk.open()


def test_a_node_does_not_start_if_it_knows_no_other_node(disk: Disk) -> None:
    """The engine is unreadable, and --seeds names no other node."""
    crash(disk)
    disk.seeds = []
    delete_rows(disk)
    with pytest.raises(
        DataDirectoryError, match=r"DATA_LOSS.*no other node is known to copy the data from \(--seeds names none"
    ):
        disk.open()


def test_a_recovery_can_accept_an_incomplete_engine(disk: Disk) -> None:
    """The next start uses it as it is."""
    for damage in (truncate_log, delete_position_file, write_note):
        shutil.rmtree(disk.path)
        disk.start_and_stop(member_of(CLUSTER))
        crash(disk)
        damage(disk)
        folder = DataDirectory(disk.path)
        engine = open_engine(disk.kind, disk.engine)
        has_last = engine.get(LAST) is not None
        batch = WriteBatch()
        position = stage_accepted_position(engine, 77, batch)
        engine.write(batch)
        engine.close()
        accept_engine(folder, position)
        folder.close()
        _, opened = started = disk.open()
        assert (load_rebuilt_engine(opened), opened.get(LAST) is not None) == (None, has_last)
        end(*started)


def test_an_engine_gets_a_new_id_if_others_know_a_later_generation(disk: Disk) -> None:
    """Its position is then higher than any that the other nodes know."""
    disk.start_and_stop()
    before = read_position_file(disk.path / POSITION_FILE).position
    folder = DataDirectory(disk.path)
    identity = folder.start_generation(above=8)
    opening = EngineOpener(
        folder, identity, ["b:2"], partial(open_engine, disk.kind), lambda count: 5, disk._log, needs_new_engine_id=True
    )
    engine = opening.open()
    assert engine.opened > before
    assert engine.opened.generation == 9
    assert engine.get(LAST) is not None
    end(folder, engine)
    assert disk.rebuilt() is None


@pytest.mark.parametrize("is_lost", [False, True])
def test_an_interrupted_recovery_must_be_applied_again(disk: Disk, is_lost: bool) -> None:
    """The engine has the new cluster id, the identity the old one. The error says what to do."""
    recovered = add_checksum(replace(CLUSTER, cluster_id="recovered").to_json())
    disk.start_and_stop(lambda folder, engine: engine.write(WriteBatch({TOPOLOGY_KEY: recovered})))
    if is_lost:
        delete_position_file(disk)
    with pytest.raises(DataDirectoryError, match=r"apply the recovery plan again \(ringhold recover\)"):
        start_until_adopted(disk)
    assert disk.archives() == []


def start_until_adopted(disk: Disk) -> None:
    folder, engine = disk.open()
    try:
        complete_adoption(folder, engine)
    finally:
        end(folder, engine)


def end(folder: DataDirectory, engine: Engine) -> None:
    engine.close()
    folder.close()


def keep_only_the_identity(disk: Disk) -> None:
    shutil.rmtree(disk.engine)
    delete_position_file(disk)


@pytest.mark.parametrize(
    "damage", [None, delete_rows, delete_position_file, corrupt_rows, write_note, keep_only_the_identity]
)
def test_a_node_without_a_cluster_gets_a_new_id_with_a_new_engine(tmp_path: Path, damage) -> None:
    """The directory may be an image from before the node joined and voted. A complete engine keeps the id."""
    disk = Disk(tmp_path / "node", "sqlite", seeds=[])
    folder, engine = disk.open()
    engine.write(WriteBatch({b"\x01x": add_checksum(b"")}))
    asyncio.run(engine.sync())
    end(folder, engine)
    if damage:
        damage(disk)
    folder, engine = disk.open()
    is_kept = damage is None
    assert (folder.identity().node_id == NODE_ID, bool(engine.scan(b"", b"\xff", limit=9))) == (is_kept, is_kept)
    assert load_rebuilt_engine(engine) is None
    end(folder, engine)


def test_a_removed_engine_costs_the_id_even_if_no_batch_was_synced(tmp_path: Path) -> None:
    """Up to release 0.9.0, a node that waited for the other founders synced nothing."""
    disk = Disk(tmp_path / "node", "sqlite", seeds=[])
    disk.start_and_stop(lambda folder, engine: engine.write(WriteBatch({b"\x01x": add_checksum(b"")})))
    disk.start_and_stop(lambda folder, _: check_node_id(folder, NODE_ID))
    shutil.rmtree(disk.engine)
    folder, engine = disk.open()
    assert folder.identity().node_id != NODE_ID
    end(folder, engine)


def test_an_archived_engine_is_not_accepted_again(disk: Disk) -> None:
    """It lacks votes. The position file contains the id of the new engine."""
    crash(disk)
    delete_position_file(disk)
    assert disk.rebuilt() is not None
    shutil.rmtree(disk.engine)
    (disk.path / "engine.lost-3").rename(disk.engine)
    record = disk.rebuilt()
    assert record is not None
    assert "it does not belong to the file synced-position" in record.reason
    assert disk.archives() == ["engine.lost-4"]


def test_an_engine_without_replicas_displaces_no_archived_one(disk: Disk) -> None:
    """A second power cut comes before any replica has arrived, so the archived engine may be the only copy."""
    for _ in range(3):
        delete_position_file(disk)
        assert disk.rebuilt() is not None
    assert sorted(path.name for path in disk.path.glob("engine*")) == ["engine", "engine.lost-2"]
    archived = open_engine(disk.kind, disk.path / "engine.lost-2")
    assert archived.get(LAST) is not None
    archived.close()


def lose_with_replicas(disk: Disk, topology: Topology, statuses: Mapping[int, int]) -> None:
    """Let replicas with these statuses arrive, by group, and then lose the engine."""
    batch = WriteBatch({TOPOLOGY_KEY: add_checksum(topology.to_json())})
    for group, status in statuses.items():
        put_replica_record(batch, group, ReplicaRecord(status=status))
    disk.start_and_stop(lambda _, engine: engine.write(batch))
    delete_position_file(disk)
    disk.start_and_stop()


def test_only_the_last_archived_engine_is_kept(disk: Disk) -> None:
    """Otherwise repeated losses would fill the disk. A replica that was only moving to the node is not missing."""
    moving = replace(CLUSTER, moving=((1, ("n0001", "n0002")),))
    for _ in range(3):
        lose_with_replicas(disk, moving, {group: HEALTHY for group in CLUSTER.groups if group != 1})
    assert disk.archives() == ["engine.lost-7"]


@pytest.mark.parametrize("last", [{}, {1: INSTALLING}])
def test_a_half_rebuilt_engine_does_not_displace_a_whole_one(disk: Disk, last: Mapping[int, int]) -> None:
    """A group whose nodes have all lost their last batches never arrives, and has no copy but the archived ones."""
    whole = dict.fromkeys(CLUSTER.groups, HEALTHY)
    lose_with_replicas(disk, CLUSTER, whole)
    for _ in range(2):
        lose_with_replicas(disk, CLUSTER, {group: HEALTHY for group in CLUSTER.groups if group != 1} | dict(last))
    assert disk.archives() == ["engine.lost-3", "engine.lost-7"]
    lose_with_replicas(disk, CLUSTER, whole)
    assert disk.archives() == ["engine.lost-9"]


def test_an_unreadable_engine_does_not_displace_a_readable_one(disk: Disk) -> None:
    delete_position_file(disk)
    disk.start_and_stop()
    (disk.rows / "CURRENT" if disk.kind == "rocksdb" else disk.rows).write_bytes(b"garbage" * 1_000)
    disk.start_and_stop()
    assert disk.archives() == ["engine.lost-2", "engine.lost-3"]


@pytest.mark.parametrize("step", ["rename", "unlink", "create position file", "create engine"])
def test_an_interrupted_replacement_is_completed(disk: Disk, monkeypatch: pytest.MonkeyPatch, step: str) -> None:
    """After a crash at any step, the next start replaces the engine, and the old one is still archived."""
    crash(disk)
    write_note(disk)

    class Killed(Exception):
        pass

    def die(*arguments: object, **_: object) -> None:
        raise Killed

    with monkeypatch.context() as patch:
        match step:
            case "rename":
                patch.setattr(Path, "rename", die)
            case "unlink":
                patch.setattr(Path, "unlink", die)
            case "create position file":
                patch.setattr(EngineOpener, "_create_position_file", die)
            case "create engine":
                patch.setattr(EngineOpener, "_create_rebuilt_engine", die)
        folder = DataDirectory(disk.path)
        identity = folder.identity()
        assert identity is not None
        opening = EngineOpener(folder, identity, ["b:2"], partial(open_engine, disk.kind), lambda count: 5, disk._log)
        with pytest.raises(Killed):
            opening.open()
        folder.close()
    assert disk.rebuilt() is not None
    assert len(disk.archives()) == 1
    assert any((disk.path / disk.archives()[0]).iterdir())
    assert not (disk.path / DAMAGE_FILE).exists()


def test_damaged_records_of_the_node_are_detected(disk: Disk) -> None:
    """By their checksums, if the engine does not detect the damage."""
    for key in (TOPOLOGY_KEY, FIRST_TOPOLOGY_KEY, member_key("n0001"), REBUILT_ENGINE_KEY, POSITION_KEY):
        shutil.rmtree(disk.path)
        disk.start_and_stop(member_of(CLUSTER))
        engine = open_engine(disk.kind, disk.engine)
        engine.write(WriteBatch({key: b"\x01not what was written"}))
        engine.close()
        record = disk.rebuilt()
        assert record is not None
        assert "a record that describes the node itself is damaged" in record.reason


def test_a_missing_topology_is_detected(disk: Disk) -> None:
    """Nodes never delete this record."""
    disk.start_and_stop(lambda folder, engine: engine.write(WriteBatch({TOPOLOGY_KEY: None})))
    record = disk.rebuilt()
    assert record is not None
    assert "no topology" in record.reason


def test_a_damaged_slot_of_the_position_file_is_repaired(disk: Disk) -> None:
    """The other slot is sufficient. The repair is logged once."""
    corrupt(disk.path / POSITION_FILE, 20)
    assert disk.rebuilt() is None
    assert disk.logged == [("position_file_repaired", {"path": str(disk.path / POSITION_FILE)})]
    assert disk.rebuilt() is None
    assert len(disk.logged) == 1


def test_damage_found_by_a_running_node_is_recorded(disk: Disk) -> None:
    """The next start replaces the engine, even if it can be opened. Other failures are not recorded."""
    folder = DataDirectory(disk.path)
    engine = MemoryEngine()
    write_damage_note(folder, engine)
    engine.fail_next_read = EngineFailed("EIO")
    write_damage_note(folder, engine)
    assert not (disk.path / DAMAGE_FILE).exists()
    damaged = MemoryEngine()
    cached = CachedEngine(damaged)
    write_damage_note(folder, cached)
    damaged.fail_next_read = EngineDamaged("block checksum mismatch")
    write_damage_note(folder, cached)
    folder.close()
    record = disk.rebuilt()
    assert record is not None
    assert record.reason == "block checksum mismatch"


def test_sqlite_detects_damaged_pages(tmp_path: Path) -> None:
    """All later calls fail, too."""
    disk = Disk(tmp_path / "node", "sqlite")
    disk.start_and_stop(member_of(CLUSTER, batches=200))
    pages = disk.rows.stat().st_size // 4_096
    corrupt(disk.rows, *(page * 4_096 + place for page in range(pages // 2, pages) for place in range(8)))
    engine = open_engine("sqlite", disk.engine)
    for _ in range(2):
        with pytest.raises(EngineDamaged, match="is damaged"):
            engine.scan(b"", b"\xff", limit=1_000)
    engine.close()
