"""Data folders of crashed nodes, for tests of recovery."""

import asyncio
from pathlib import Path

from support.ring_nodes import node_record
from support.rows import command_of, set_of

from ringhold.api.proto.ringhold.storage.v1 import records_pb2 as stored
from ringhold.node.state.datadir.directory import DataDirectory
from ringhold.node.state.own_records.topology_store import FIRST_TOPOLOGY_KEY, TOPOLOGY_KEY
from ringhold.node.state.statemachine.initial_replicas import stage_initial_replicas
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.engine import Engine, WriteBatch
from ringhold.node.state.storage.opening import open_engine
from ringhold.node.state.storage.sequenced import SequencedEngine
from ringhold.node.state.storage.synced_position import POSITION_FILE, EnginePosition, PositionFile, write_position_file
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import Topology

NODES = "abc"
GROUP = 1
OLD, NEW = "old-id", "new-id"
ENTRIES = 5
ENGINE_ID = 1 << 32


def known_topology(cluster_id: str = OLD) -> Topology:
    return initial_topology("c", cluster_id, 2, 3, [node_record(node_id) for node_id in NODES])


def make_node(path: Path, engine_kind: str, node_id: str = "a", *, entries: int = ENTRIES) -> Path:
    """The folder of a node whose log for partition 0 has unapplied entries."""
    folder = DataDirectory(path)
    folder.open_identity(name=f"name-{node_id}", cluster="c", engine=engine_kind, new_node_id=lambda: node_id)
    folder.start_generation()
    with write_to(folder.engine_path, engine_kind) as (_, batch):
        stage_initial_replicas(known_topology(), node_id, batch)
        for key in (TOPOLOGY_KEY, FIRST_TOPOLOGY_KEY):
            batch.put(key, add_checksum(known_topology().to_json()))
        for index in range(1, entries + 1):
            batch.put(keyspace.log_key(GROUP, index), add_checksum(entry_at(index)))
    folder.save_cluster(OLD, formed=True)
    folder.close()
    return path


def entry_at(index: int) -> bytes:
    command = command_of(set_of(b"k", b"v", []), request_id=b"%d" % index, anchor_ms=0)
    return stored.LogEntry(term=1, commands=[command]).SerializeToString()


class write_to:  # noqa: N801 - a context manager
    """Open an engine, and write and sync a batch at the end of the block."""

    def __init__(self, path: Path, engine_kind: str) -> None:
        mark = path.with_name(POSITION_FILE)
        if not mark.exists():
            write_position_file(mark, EnginePosition(ENGINE_ID, 0))
        self._engine, self._batch = SequencedEngine(open_engine(engine_kind, path), PositionFile(mark)), WriteBatch()

    def __enter__(self) -> tuple[Engine, WriteBatch]:
        return self._engine, self._batch

    def __exit__(self, *_: object) -> None:
        self._engine.write(self._batch)
        asyncio.run(self._engine.sync())
        self._engine.close()


def change(path: Path, engine_kind: str, key: bytes, value: bytes) -> None:
    with write_to(path / "engine", engine_kind) as (_, batch):
        batch.put(key, value)
