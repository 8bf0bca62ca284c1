"""Verifies at each start that the engine is complete, and replaces it with an empty one if it is not.

A replica that lacks an acknowledged write or a vote can undo what a majority has committed. So an engine that has lost
anything is never used again. It is renamed and kept, and the node copies its data from the other nodes, into new
replicas. If no other node has the data, the node does not start (DATA_LOSS). See docs/operate/lost-disks.md.

Each batch of an engine has a number. Its *position* is its id and its last number, and the *position file* beside it
has the last synced one. An engine that is behind that file has lost batches.
"""

import shutil
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from ringhold.core.host.durability import make_directory, sync_directory, write_durably
from ringhold.core.language.keys import prefix_end
from ringhold.gossip.core.member import Member
from ringhold.gossip.core.wire import decode
from ringhold.ring.topology import InvalidTopology, Topology

from ...base.runtime.events import EventLog
from ..own_records.known_members import MEMBER_PREFIX, MEMBERS_PER_SCAN, load_known_members
from ..own_records.rebuilt_engine import LOST_DISKS_PAGE, REBUILT_ENGINE_KEY, RebuiltEngine, load_rebuilt_engine
from ..own_records.reported_positions import REPORTED_POSITION_PREFIX, ReportedPosition, load_reported_positions
from ..own_records.starts import START_PREFIX, decode_start, load_starts
from ..own_records.topology_store import FIRST_TOPOLOGY_KEY, TOPOLOGY_KEY, stored_topology
from ..storage.checksums import Damaged, verify_checksum
from ..storage.directory_lock import DataDirectoryError, directory_error
from ..storage.engine import Engine, EngineDamaged, EngineFailed, Row, WriteBatch
from ..storage.keyspace import GROUP_KINDS
from ..storage.replica_records import HEALTHY, load_replica_records
from ..storage.scanning import scan_all
from ..storage.sequenced import POSITION_KEY, SequencedEngine, load_position
from ..storage.synced_position import (
    NO_POSITION,
    POSITION_FILE,
    EnginePosition,
    PositionFile,
    PositionLost,
    StoredPosition,
    new_engine_id,
    read_position_file,
    write_position_file,
)
from .directory import DataDirectory, Identity, cluster_id_mismatch

DAMAGE_FILE = "engine.damaged"
"""Records that a process found the engine damaged. Its content is a sentence for operators."""

LOST_PREFIX = "engine.lost-"
DISCARDED_ENGINE = "engine.discarded"
ALL_KEYS = (b"", b"\xff" * 8)


@dataclass(frozen=True, slots=True)
class EngineLoss:
    """Why an engine can't be used, as a sentence, and how many batches it lacks; None if the number is unknown."""

    reason: str
    batches_lost: int | None = None


@dataclass(frozen=True, slots=True)
class SalvageableRecords:
    """The readable records of a lost engine that help to find the other nodes."""

    topology: Topology | None = None
    members: Sequence[Row] = field(default=())
    is_empty: bool = False
    """Whether the engine has no records at all, so that it need not be kept."""
    has_no_groups: bool = False
    """Whether it certainly has only records of the node itself, as a rebuilt engine does until replicas arrive."""


def find_engine_loss(engine: Engine, synced: StoredPosition | PositionLost, cluster_id: str) -> EngineLoss | None:
    """Whether the engine lacks anything; None if it is complete. Raises EngineFailed.

    `synced` is the content of the position file, `cluster_id` the cluster in the identity file (may be empty). The
    position file is written before the first batch. If it is missing, it was deleted, or the directory was put together
    from several. The last batches may then be missing, and a single lost vote can violate consistency, so this is a
    loss.
    """
    try:
        position = load_position(engine)
        if position is None:
            return _check_unnumbered(engine, synced, cluster_id)
        return _find_missing_batches(position, synced) or _find_missing_records(engine, cluster_id)
    except Damaged as damage:
        return EngineLoss(f"a record that describes the node itself is damaged ({damage})")
    except EngineDamaged as damage:
        return EngineLoss(str(damage))


def _check_unnumbered(engine: Engine, synced: StoredPosition | PositionLost, cluster_id: str) -> EngineLoss | None:
    """Check an engine without numbered batches, which must be new and empty."""
    if engine.scan(*ALL_KEYS, limit=1):
        return EngineLoss("its batches have no numbers, so the last ones may be missing")
    synced_batches = synced.position.sequence if isinstance(synced, StoredPosition) else 0
    if cluster_id or synced_batches:
        return EngineLoss("it is empty: its files were lost", synced_batches or None)
    return None


def _find_missing_batches(position: EnginePosition, synced: StoredPosition | PositionLost) -> EngineLoss | None:
    if isinstance(synced, PositionLost):
        return EngineLoss(f"the file {POSITION_FILE} {synced}, so the last batches may be missing")
    expected = synced.position
    if position.engine_id != expected.engine_id:
        return EngineLoss(f"it does not belong to the file {POSITION_FILE}: it is an older engine, or of another node")
    if position.sequence < expected.sequence:
        missing = expected.sequence - position.sequence
        return EngineLoss(
            f"the last {missing} synced batches are missing: it ends at batch {position.sequence}", missing
        )
    return None


def _find_missing_records(engine: Engine, cluster_id: str) -> EngineLoss | None:
    """Read all records that a start needs. Raises Damaged."""
    topology, rebuilt = stored_topology(engine, TOPOLOGY_KEY), load_rebuilt_engine(engine)
    stored_topology(engine, FIRST_TOPOLOGY_KEY)
    load_known_members(engine)
    load_reported_positions(engine)
    load_starts(engine)
    if topology is None and rebuilt is None and cluster_id:
        return EngineLoss("it has no topology, although the node belongs to a cluster")
    return None


@dataclass(frozen=True, slots=True)
class EngineOpener:
    """Opens the engine of a data directory, and replaces it with an empty one if it is not complete.

    If the engine is lost or removed before the directory belongs to a formed cluster, the node gets a new id.

    `seeds` are the addresses of other nodes. `open_engine` opens the engine in a directory. `random_bits(count)` makes
    engine ids unique. `needs_new_engine_id` is true if the other nodes know a later generation of this node than the
    directory does. The engine then gets an id of the present generation.
    """

    directory: DataDirectory
    identity: Identity
    seeds: Sequence[str]
    open_engine: Callable[[Path], Engine]
    random_bits: Callable[[int], int]
    log: EventLog
    needs_new_engine_id: bool = False

    def open(self) -> SequencedEngine:
        """The complete engine, or an empty one. It is marked as rebuilt if the node returns to its cluster.

        Raises DataDirectoryError if no other node has the lost data, and the errors of `open_engine`.
        """
        synced = read_synced_position(self.directory)
        engine, loss = self._open_and_verify(synced)
        if engine is not None and loss is None and self.identity.generation > 1 and load_position(engine) is None:
            self.directory.renew_node_id()  # nothing is left of an earlier start, although it may have joined a cluster
        if loss is not None:
            self._replace(engine, loss)
            engine = self.open_engine(self.directory.engine_path)
        elif isinstance(synced, PositionLost):
            self._create_position_file()  # the directory is new
        elif synced.damaged_slots:
            self.log("position_file_repaired", path=str(self._position_path))
        if self.needs_new_engine_id and engine is not None and loss is None:
            engine = self._renew_engine_id(engine)
        assert engine is not None, "an engine that can't be opened is replaced"
        return SequencedEngine(engine, PositionFile(self._position_path))

    def _create_position_file(self) -> None:
        write_position_file(self._position_path, EnginePosition(self._new_engine_id(), 0))

    def _new_engine_id(self) -> int:
        return new_engine_id(self.identity.generation, self.random_bits)

    def _renew_engine_id(self, engine: Engine) -> Engine:
        batch = WriteBatch()
        position = stage_accepted_position(engine, self._new_engine_id(), batch)
        engine.write(batch)
        engine.close()
        accept_engine(self.directory, position)
        return self.open_engine(self.directory.engine_path)

    @property
    def _position_path(self) -> Path:
        return self.directory.path / POSITION_FILE

    def _open_and_verify(self, synced: StoredPosition | PositionLost) -> tuple[Engine | None, EngineLoss | None]:
        """The engine, if it can be opened, and why it can't be used."""
        damage_note = read_damage_note(self.directory)
        try:
            engine = self.open_engine(self.directory.engine_path)
        except EngineDamaged as damage:
            return None, EngineLoss(damage_note or str(damage))
        if damage_note:
            return engine, EngineLoss(damage_note)
        try:
            return engine, find_engine_loss(engine, synced, self.identity.cluster_id)
        except EngineFailed:
            engine.close()
            raise

    def _replace(self, engine: Engine | None, loss: EngineLoss) -> None:
        """Replace the engine with an empty one. After a crash in between, the next start finds a lost engine again."""
        salvaged = read_salvageable(engine)
        has_all_replicas = _has_all_replicas(engine, salvaged.topology, self.identity.node_id)
        if engine is not None:
            with suppress(EngineFailed):  # it is lost already
                engine.close()
        if salvaged.topology is not None and salvaged.topology.cluster_id != self.identity.cluster_id != "":
            raise cluster_id_mismatch(self.directory.path, self.identity.cluster_id, salvaged.topology.cluster_id)
        if self.identity.formed:
            self._check_other_nodes(loss, salvaged)
        else:
            self.directory.renew_node_id()  # first: the old node id must not return without its votes
        archive = self._set_engine_aside(salvaged, has_all_replicas=has_all_replicas)
        self._position_path.unlink(missing_ok=True)
        (self.directory.path / DAMAGE_FILE).unlink(missing_ok=True)
        sync_directory(self.directory.path)
        self._create_position_file()
        if self.identity.formed:
            self._create_rebuilt_engine(loss, salvaged)
        self.log(
            "engine_lost",
            reason=loss.reason,
            batches_lost=loss.batches_lost,
            old_engine=str(archive) if archive else "",
        )

    def _check_other_nodes(self, loss: EngineLoss, salvaged: SalvageableRecords) -> None:
        """Raise DataDirectoryError if the data can't be copied from other nodes."""
        groups = count_sole_groups(salvaged.topology, self.identity.node_id)
        if not groups and (self.seeds or salvaged.members):
            return
        obstacle = (
            f"no other node has a replica of {groups} of its groups"
            if groups
            else "no other node is known to copy the data from (--seeds names none)"
        )
        raise DataDirectoryError(
            f"DATA_LOSS: the engine in {self.directory.engine_path} has lost data: {loss.reason}; {obstacle}. If a "
            "majority of every partition's replicas is on other nodes after all, move the engine out of the directory, "
            "and start this node with --seeds. Otherwise restore the latest files of the engine, or continue with the "
            f"remaining data of all nodes: ringhold recover --unsafe. See {LOST_DISKS_PAGE}"
        )

    def _set_engine_aside(self, salvaged: SalvageableRecords, *, has_all_replicas: bool) -> Path | None:
        """Make room for a new engine. Returns where the lost one is kept, if it is."""
        if salvaged.is_empty:
            return None
        if salvaged.has_no_groups and kept_engines(self.directory.path):
            self._discard_engine()  # it must not displace the earlier one, which may be the only copy of the data
            return None
        return self._archive_engine(keeps_oldest=not has_all_replicas)

    def _discard_engine(self) -> None:
        """Delete the engine. It is renamed first, because the next start would archive a half-deleted one."""
        discarded = self.directory.path / DISCARDED_ENGINE
        if discarded.exists():
            shutil.rmtree(discarded)
        self.directory.engine_path.rename(discarded)
        sync_directory(self.directory.path)
        shutil.rmtree(discarded)

    def _archive_engine(self, *, keeps_oldest: bool) -> Path | None:
        """Rename the lost engine, and delete those that were kept earlier, so that they do not fill the disk.

        If it is half rebuilt or unreadable, the oldest one must stay: it may have the only copy of the other replicas.
        """
        if not self.directory.engine_path.exists():
            return None
        archive = self.directory.path / f"{LOST_PREFIX}{self.identity.generation}"
        self.directory.engine_path.rename(archive)
        sync_directory(self.directory.path)
        earlier = [path for path in kept_engines(self.directory.path) if path != archive]
        for displaced in earlier[1:] if keeps_oldest else earlier:
            shutil.rmtree(displaced)
        return archive

    def _create_rebuilt_engine(self, loss: EngineLoss, salvaged: SalvageableRecords) -> None:
        """Create the new engine with the known members, so that the node finds the cluster without seeds."""
        make_directory(self.directory.engine_path)
        identity = self.identity
        record = RebuiltEngine(identity.cluster_id, identity.generation, loss.reason, loss.batches_lost)
        engine = SequencedEngine(self.open_engine(self.directory.engine_path), PositionFile(self._position_path))
        engine.write(WriteBatch({REBUILT_ENGINE_KEY: record.encode(), **dict(salvaged.members)}))
        engine.close()


def kept_engines(directory: Path) -> list[Path]:
    """The lost engines that starts have renamed in a data directory, the latest one last. Usually at most two."""
    return sorted(directory.glob(f"{LOST_PREFIX}*"), key=lambda path: (len(path.name), path.name))


def count_sole_groups(topology: Topology | None, node_id: str) -> int:
    """The number of groups whose only replica is on this node, according to its last topology; 0 if it has none."""
    if topology is None:
        return 0
    return sum(set(topology.targets_of(group)) == {node_id} for group in topology.groups)


def read_salvageable(engine: Engine | None) -> SalvageableRecords:
    """Read what a lost engine still has. Unreadable records are left out."""
    if engine is None:
        return SalvageableRecords()
    return SalvageableRecords(
        topology=_read_topology(engine),
        members=_read_members(engine),
        is_empty=_is_empty(engine, *ALL_KEYS),
        has_no_groups=all(_is_empty(engine, *kind.bounds) for kind in GROUP_KINDS),
    )


def _has_all_replicas(engine: Engine | None, topology: Topology | None, node_id: str) -> bool:
    """Whether a lost engine certainly has every replica of the node. One that is only moving there does not count."""
    if engine is None or topology is None:
        return False
    try:
        healthy = {group for group, record in load_replica_records(engine).items() if record.status == HEALTHY}
    except EngineFailed:
        return False
    holders = dict(topology.moving)
    expected = {group for group in topology.groups if node_id in holders.get(group, topology.targets_of(group))}
    return expected <= healthy


def _read_topology(engine: Engine) -> Topology | None:
    try:
        return stored_topology(engine, TOPOLOGY_KEY)
    except EngineFailed, Damaged, InvalidTopology:
        return None


def _read_members(engine: Engine) -> Sequence[Row]:
    try:
        load_known_members(engine)
        return engine.scan(MEMBER_PREFIX, prefix_end(MEMBER_PREFIX), limit=MEMBERS_PER_SCAN)
    except EngineFailed, Damaged:
        return ()


def _is_empty(engine: Engine, start: bytes, end: bytes) -> bool:
    try:
        return not engine.scan(start, end, limit=1)
    except EngineFailed:
        return False


def read_synced_position(directory: DataDirectory) -> StoredPosition | PositionLost:
    """The content of the position file. Raises DataDirectoryError."""
    try:
        return read_position_file(directory.path / POSITION_FILE)
    except PositionLost as lost:
        return lost
    except OSError as error:
        raise directory_error(directory.path, error) from error


def read_damage_note(directory: DataDirectory) -> str:
    """The damage that an earlier process found while it ran; empty if there is none. Raises DataDirectoryError."""
    try:
        return (directory.path / DAMAGE_FILE).read_text(errors="replace").strip()
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise directory_error(directory.path, error) from error


def write_damage_note(directory: DataDirectory, engine: Engine) -> None:
    """If the engine has found its files damaged, record it, so that the next start does not use them. Raises OSError.

    A damaged engine raises EngineDamaged at every call. A scan is used because no cache answers it.
    """
    try:
        engine.scan(*ALL_KEYS, limit=1)
    except EngineDamaged as damage:
        write_durably(directory.path / DAMAGE_FILE, f"{damage}\n".encode())
    except EngineFailed:
        return


def stage_accepted_position(engine: Engine, engine_id: int | None, batch: WriteBatch) -> EnginePosition:
    """Add to the last batch before `accept_engine` the position that the engine will have. Returns the position.

    An engine that has lost data needs a new `engine_id`, because other nodes may know a later position of the old one.
    For a complete engine it is None. Raises Damaged, EngineFailed.
    """
    if engine_id is None:
        position = load_position(engine) or NO_POSITION
        position = EnginePosition(position.engine_id, position.sequence + 1)
    else:
        position = EnginePosition(engine_id, 1)
        for key in _unreadable_records(engine):
            batch.delete(key)
    batch.put(POSITION_KEY, position.encode())
    return position


def _unreadable_records(engine: Engine) -> list[bytes]:
    """The keys of damaged records that are read at a start, but are not necessary."""
    readers: list[tuple[bytes, Callable[[bytes], object]]] = [
        (REBUILT_ENGINE_KEY, RebuiltEngine.decode),
        (MEMBER_PREFIX, lambda stored: decode(verify_checksum(stored), Member)),
        (REPORTED_POSITION_PREFIX, ReportedPosition.decode),
        (START_PREFIX, decode_start),
    ]
    return [
        key
        for prefix, read in readers
        for key, stored in scan_all(engine, prefix, prefix_end(prefix))
        if not _is_readable(read, stored)
    ]


def _is_readable(read: Callable[[bytes], object], stored: bytes) -> bool:
    try:
        read(stored)
    except Damaged, ValueError:
        return False
    return True


def accept_engine(directory: DataDirectory, position: EnginePosition) -> None:
    """Let the next start use the engine, once its accepted position is durable. Idempotent. Raises OSError."""
    write_position_file(directory.path / POSITION_FILE, position)
    (directory.path / DAMAGE_FILE).unlink(missing_ok=True)
    sync_directory(directory.path)
