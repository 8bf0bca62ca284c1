"""Writes the new files of each node next to its old ones, and verifies them. The old files are only read."""

import secrets
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing

from ...api.limits import MIB
from ...api.proto.ringhold.storage.v1.records_pb2 import GroupState, HardState
from ...core.host.durability import make_directory, write_durably
from ...gossip.core.member import Member, MemberState
from ...gossip.core.wire import encode
from ...ring.node import NodeDescriptor
from ..state.datadir.cluster_secret import SECRET_FILE
from ..state.datadir.directory import FORMAT
from ..state.datadir.verification import find_engine_loss
from ..state.own_records.known_members import member_key
from ..state.own_records.topology_store import FIRST_TOPOLOGY_KEY, FORMED_KEY, TOPOLOGY_KEY
from ..state.statemachine.contract import initial_state, load_state
from ..state.statemachine.topology import stage_initial_system_group
from ..state.storage.checksums import add_checksum
from ..state.storage.engine import Engine, Row, WriteBatch
from ..state.storage.keyspace import Kind, kind_range, vote_key
from ..state.storage.opening import open_engine
from ..state.storage.replica_records import put_initial_replica
from ..state.storage.sequenced import POSITION_KEY
from ..state.storage.synced_position import (
    POSITION_FILE,
    EnginePosition,
    new_engine_id,
    read_position_file,
    write_position_file,
)
from .directories import UpgradeDirectory, UpgradeRefused
from .old_records import OldPartition
from .planning import ROW_OVERHEAD_BYTES, RowTotals, UpgradePlan, new_rows

BATCH_BYTES_MAX = MIB // 2
BATCHES_PER_SYNC = 16
"""The batches between two syncs, at which engines checkpoint and flush."""

SCAN_BYTES_MAX = 8 * MIB
SCAN_ROWS_MAX = 256


class EngineWriter:
    """Collects rows into batches. Its methods raise EngineFailed."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._batch_bytes = 0
        self._batches = 0
        self.batch = WriteBatch()

    async def add(self, rows: Sequence[Row], size: int) -> None:
        """Add rows of about `size` bytes, and write the batch when it is full."""
        self.batch.changes.update(rows)
        self._batch_bytes += size
        if self._batch_bytes >= BATCH_BYTES_MAX:
            self.write()
            if self._batches % BATCHES_PER_SYNC == 0:
                await self._engine.sync()

    def write(self) -> None:
        self._engine.write(self.batch)
        self.batch, self._batch_bytes = WriteBatch(), 0
        self._batches += 1


async def write_new_files(
    plan: UpgradePlan, directories: Sequence[UpgradeDirectory], progress: Callable[[float], None]
) -> None:
    """Write the new files durably. `progress` gets the fraction written. Raises Damaged, EngineFailed, OSError.

    Format 1 has no cluster secret. Each directory gets the same new one, where a node looks for it by default.
    """
    secret = secrets.token_hex(32).encode() + b"\n"
    for directory in directories:
        make_directory(directory.new_files)
        write_durably(directory.new_files / SECRET_FILE, secret)
    members = {
        directory.identity.node_id: directory
        for directory in directories
        if plan.topology.node(directory.identity.node_id)
    }
    topology = plan.topology
    with ExitStack() as stack:
        writers = {}
        for node_id, directory in members.items():
            make_directory(directory.new_files / "engine")  # private, also once it has moved into the data directory
            engine = stack.enter_context(
                closing(open_engine(directory.identity.engine, directory.new_files / "engine"))
            )
            engine.allow_format(FORMAT)
            while await engine.maintain():  # converts the files while they are empty
                pass
            writers[node_id] = EngineWriter(engine)
        for old_group, source in plan.sources.items():
            for key, record in OldPartition(source).records(topology.partitions):
                group, size, rows = new_rows(key, record, topology.partitions)
                for node_id in topology.targets_of(group):
                    await writers[node_id].add(rows, size + len(rows) * (len(key) + ROW_OVERHEAD_BYTES))
            progress(old_group / topology.partitions)
        for node_id, directory in members.items():
            batch = writers[node_id].batch
            _stage_groups(plan, node_id, batch)
            _stage_members(plan, node_id, members, batch)
            engine_id = new_engine_id(directory.identity.generation, secrets.randbits, by_recovery=True)
            batch.put(POSITION_KEY, EnginePosition(engine_id, 1).encode())
            writers[node_id].write()
            write_position_file(directory.new_files / POSITION_FILE, EnginePosition(engine_id, 1))


def _stage_groups(plan: UpgradePlan, node_id: str, batch: WriteBatch) -> None:
    for key in (TOPOLOGY_KEY, FIRST_TOPOLOGY_KEY):
        batch.put(key, add_checksum(plan.topology.to_json()))
    batch.put(FORMED_KEY, b"")
    if node_id in plan.topology.system_voters:
        stage_initial_system_group(plan.topology, batch)
    for group in plan.groups_of(node_id):
        put_initial_replica(batch, group, _state(plan, group))
        batch.put(vote_key(group), add_checksum(HardState(term=1).SerializeToString()))


def _state(plan: UpgradePlan, group: int) -> GroupState:
    """A group's new state. Its rows count as a compacted first entry, so a later replica gets them as a snapshot."""
    state = initial_state(plan.topology.targets_of(group))
    state.applied_index = state.applied_term = 1
    state.revision, state.log_time_ms = plan.revision, plan.log_time_ms
    state.keys, state.bytes = plan.totals[group].keys, plan.totals[group].bytes
    return state


def _stage_members(
    plan: UpgradePlan, node_id: str, directories: dict[str, UpgradeDirectory], batch: WriteBatch
) -> None:
    """Store the other nodes as gossip members, so that a node finds them although its seeds are gone."""
    for node in plan.topology.nodes:
        if node.id != node_id:
            described = NodeDescriptor(**{name: getattr(node, name) for name in NodeDescriptor.__slots__})
            member = Member(
                described, directories[node.id].identity.generation, 0, 0, MemberState.LEFT, topology_epoch=1
            )
            batch.put(member_key(node.id), add_checksum(encode(member)))


def verify_new_files(plan: UpgradePlan, directory: UpgradeDirectory) -> None:
    """Open the new engine, and compare all its rows with the plan. Raises UpgradeRefused, Damaged, EngineFailed."""
    node_id = directory.identity.node_id
    if plan.topology.node(node_id) is None:
        return
    limit = max(1, min(SCAN_ROWS_MAX, SCAN_BYTES_MAX // (1 + plan.largest["value_bytes_max"])))
    with closing(open_engine(directory.identity.engine, directory.new_files / "engine")) as engine:
        synced = read_position_file(directory.new_files / POSITION_FILE)
        is_equal = find_engine_loss(engine, synced, plan.topology.cluster_id) is None
        for group in plan.groups_of(node_id):
            found = RowTotals()
            for row in _rows(engine, group, limit):
                found.add(*row)
            is_equal &= found == plan.totals[group].rows and load_state(engine, group) == _state(plan, group)
    if not is_equal:
        raise UpgradeRefused(f"the new files in {directory.path} differ from what was written: check the device")


def _rows(engine: Engine, group: int, limit: int) -> Iterator[Row]:
    for kind in (Kind.ROW, Kind.INDEX):
        start, end = kind_range(kind, group)
        while rows := engine.scan(start, end, limit=limit):
            yield from rows
            start = rows[-1][0] + b"\x00"
