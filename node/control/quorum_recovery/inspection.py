"""Inspects the data directory of a stopped node, and reports the state of each replica. Changes nothing."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from ringhold.api.proto.ringhold.storage.v1 import records_pb2 as stored
from ringhold.core.local.layouts import belongs_to_dev, dev_nodes
from ringhold.ring.topology import SYSTEM_GROUP, InvalidTopology, Topology

from ...cluster.replication.raft_storage import RaftStateLost, load_replica
from ...state.datadir.directory import IDENTITY_FILE, DataDirectory, Identity
from ...state.datadir.verification import find_engine_loss, read_damage_note, read_synced_position
from ...state.own_records.topology_store import FIRST_TOPOLOGY_KEY, TOPOLOGY_KEY, stored_topology
from ...state.statemachine.catalog import load_catalog
from ...state.statemachine.parts import Parts
from ...state.statemachine.topology import load_topology
from ...state.storage import keyspace
from ...state.storage.checksums import Damaged, decode_message
from ...state.storage.directory_lock import DataDirectoryError, DataDirectoryInUse
from ...state.storage.engine import Engine, EngineDamaged, EngineFailed
from ...state.storage.keyspace import Kind
from ...state.storage.opening import EngineUnavailable, open_engine
from ...state.storage.replica_records import load_replica_record
from ...state.storage.scanning import scan_all
from .kept_engines import advice_without_data
from .modes import last_mode
from .reports import NodeReport, OpenTransactions, ReplicaHealth, ReplicaReport

HEALTH = {
    stored.REPLICA_STATUS_HEALTHY: ReplicaHealth.HEALTHY,
    stored.REPLICA_STATUS_DAMAGED: ReplicaHealth.DAMAGED,
    stored.REPLICA_STATUS_INSTALLING: ReplicaHealth.INSTALLING,
    stored.REPLICA_STATUS_GONE: ReplicaHealth.GONE,
}


class UnusableDirectory(Exception):
    """A data directory can't be used in a recovery. The message contains its path and the reason."""


@dataclass(frozen=True, slots=True)
class StoppedNode:
    """A node that is not running: its locked data directory, and its open engine."""

    directory: DataDirectory
    identity: Identity
    engine: Engine
    topology: Topology
    first_topology: Topology | None
    data_loss: str
    """Why the latest writes of the node may be missing in its engine; empty if nothing is missing."""


@contextmanager
def open_stopped_node(path: Path) -> Iterator[StoppedNode]:
    """Lock the data directory and open its engine while the block runs. Raises UnusableDirectory."""
    with (
        locked_directory(path, if_in_use="stop all nodes of the cluster first") as directory,
        _open_engine(directory) as node,
    ):
        yield node


@contextmanager
def locked_directory(path: Path, *, if_in_use: str) -> Iterator[DataDirectory]:
    """Lock the directory of a stopped node while the block runs, and create none. Raises UnusableDirectory."""
    if belongs_to_dev(path):
        nodes = ", ".join(map(str, dev_nodes(path)))
        raise UnusableDirectory(
            f"{path} belongs to `ringhold dev`: give --data-dir the directories of its nodes: {nodes}"
        )
    if not (path / IDENTITY_FILE).is_file():
        raise UnusableDirectory(f"{path} is not the data directory of a node: it has no {IDENTITY_FILE}")
    try:
        directory = DataDirectory(path)
    except DataDirectoryInUse as error:
        raise UnusableDirectory(f"{error}: {if_in_use}") from error
    except DataDirectoryError as error:
        raise UnusableDirectory(str(error)) from error
    try:
        yield directory
    except (EngineFailed, EngineUnavailable, DataDirectoryError) as error:
        raise UnusableDirectory(f"{path}: {error}") from error
    finally:
        directory.close()


@contextmanager
def _open_engine(directory: DataDirectory) -> Iterator[StoppedNode]:
    identity = directory.identity()
    assert identity is not None, "the caller has checked that the file exists"
    if identity.left:
        raise UnusableDirectory(
            f"the node of {directory.path} was removed from its cluster, so its data is outdated: leave it out"
        )
    if not directory.engine_path.is_dir() or not any(directory.engine_path.iterdir()):
        raise _empty_engine_error(directory.path, identity)
    try:
        engine = open_engine(identity.engine, directory.engine_path)
    except EngineDamaged as damage:
        advice = advice_without_data(directory.path, identity)
        raise UnusableDirectory(f"the engine of {directory.path} can't be read: {damage}. {advice}") from damage
    try:
        topology, first_topology = _read_topologies(engine, directory.path)
        if topology is None:
            raise _empty_engine_error(directory.path, identity)
        yield StoppedNode(
            directory, identity, engine, topology, first_topology, find_data_loss(directory, identity, engine)
        )
    finally:
        engine.close()


def find_data_loss(directory: DataDirectory, identity: Identity, engine: Engine) -> str:
    """The reason why the node would consider its engine lost if it were started; empty if there is none."""
    note = read_damage_note(directory)
    if note:
        return note
    loss = find_engine_loss(engine, read_synced_position(directory), identity.cluster_id)
    return loss.reason if loss is not None else ""


def _empty_engine_error(path: Path, identity: Identity) -> UnusableDirectory:
    if identity.cluster_id:
        return UnusableDirectory(f"the engine of {path} is empty. {advice_without_data(path, identity)}")
    return UnusableDirectory(f"{path} belongs to a node that has never joined a cluster: leave it out")


def _read_topologies(engine: Engine, path: Path) -> tuple[Topology | None, Topology | None]:
    """The latest topology that the node has adopted or has in its system group, and the first one of the cluster."""
    try:
        adopted, first = (stored_topology(engine, key) for key in (TOPOLOGY_KEY, FIRST_TOPOLOGY_KEY))
    except (Damaged, InvalidTopology) as error:
        raise UnusableDirectory(f"the topology in {path} is damaged: {error}. Leave the node out") from error
    row = _read_system_topology(engine)
    if adopted is None or row is None or row.cluster_id != adopted.cluster_id:
        return adopted, first
    return max(adopted, row, key=lambda topology: topology.epoch), first


def _read_system_topology(engine: Engine) -> Topology | None:
    """The topology in the system group's row; None if the node has no such replica, or the row is damaged."""
    try:
        return load_topology(engine)
    except Damaged, InvalidTopology:
        return None


def inspect_node(node: StoppedNode) -> NodeReport:
    """Report about the node. Reads all votes, states, logs and open transactions. Damaged records are found later.

    Raises UnusableDirectory if identity and engine belong to different clusters.
    """
    if node.identity.cluster_id not in ("", node.topology.cluster_id):
        raise UnusableDirectory(
            f"the identity and the engine in {node.directory.path} belong to different clusters. If a recovery was "
            "interrupted here, apply its plan again. Otherwise leave the node out"
        )
    return NodeReport(
        node_id=node.identity.node_id,
        name=node.identity.name,
        cluster_id=node.topology.cluster_id,
        engine=node.identity.engine,
        generation=node.identity.generation,
        topology=node.topology,
        replicas=tuple(
            replace(inspect_replica(node.engine, group), data_loss=node.data_loss)
            for group in groups_with_replicas(node.engine)
        ),
        data_loss=node.data_loss,
        has_modes=True,
    )


def groups_with_replicas(engine: Engine) -> list[int]:
    """The groups of which the node has or had a replica, in ascending order."""
    kinds = (Kind.STATE, Kind.REPLICA)
    return sorted({keyspace.group_of(key) for kind in kinds for key, _ in scan_all(engine, *kind.bounds)})


def inspect_replica(engine: Engine, group: int) -> ReplicaReport:
    """Report about one replica. It is GONE if its record, vote or log is damaged, and DAMAGED if only its state is."""
    try:
        record = load_replica_record(engine, group)
    except Damaged as error:
        return ReplicaReport(group, ReplicaHealth.GONE, 0, f"its record is damaged: {error}")
    if record is None:
        return ReplicaReport(group, ReplicaHealth.GONE, 0, "its record is missing")
    health = HEALTH.get(record.status, ReplicaHealth.GONE)
    if health is ReplicaHealth.GONE:
        return ReplicaReport(group, health, record.replica_id, record.reason)
    state, reason = record.last_valid_state, record.reason
    if health is ReplicaHealth.HEALTHY:
        state, reason = _read_state(engine, group)
        health = ReplicaHealth.DAMAGED if reason else health
    transactions = OpenTransactions()
    if health is ReplicaHealth.HEALTHY:
        try:
            transactions = _read_transactions(engine, group, state)
        except Damaged as error:  # the node could not open the replica either
            health, reason = ReplicaHealth.DAMAGED, f"its transactions are damaged: {error}"
    try:
        found = load_replica(engine, group, record, state)
    except RaftStateLost as error:
        return ReplicaReport(group, ReplicaHealth.GONE, record.replica_id, str(error))
    if state.HasField("unfinished") and found.log.term(state.applied_index + 1) != state.unfinished.term:
        health, reason = ReplicaHealth.DAMAGED, "its snapshot ends within an entry that its log lacks"
    return ReplicaReport(
        group=group,
        health=health,
        replica_id=record.replica_id,
        reason=reason,
        applied_index=state.applied_index,
        last_index=found.log.last_index,
        last_term=found.log.last_term,
        term=found.hard_state.term,
        revision=state.revision,
        configuration=found.configurations[-1][1],
        transactions=transactions,
        mode=last_mode(engine, group, state),
    )


def _read_transactions(engine: Engine, group: int, state: stored.GroupState) -> OpenTransactions:
    """The prepared parts, decisions and unique indexes of a replica. Raises Damaged."""
    parts, unique = Parts(group=group, state=state, reader=engine), []
    with suppress(Damaged):  # the replica opens without its catalog, and the other groups have the names too
        unique = [
            each.name for each in load_catalog(engine, group).catalog.entries if each.is_unique and not each.is_dropped
        ]
    return OpenTransactions(
        parts_by_home=dict(Counter(part.home for part in parts.prepared.values())),
        committed_by_group=dict(Counter(part.group for each in parts.decisions.values() for part in each.parts)),
        unique_indexes=tuple(dict.fromkeys(unique)),
    )


def _read_state(engine: Engine, group: int) -> tuple[stored.GroupState, str]:
    """The stored state, and why it can't be used; the reason is empty if it can."""
    encoded = engine.get(keyspace.state_key(group))
    if encoded is None:
        return stored.GroupState(), "its state is missing"
    try:
        state = decode_message(stored.GroupState, encoded)
        if group == SYSTEM_GROUP and load_topology(engine) is None:
            return state, "its topology is missing"
    except (Damaged, InvalidTopology) as error:
        return stored.GroupState(), f"its state is damaged: {error}"
    return state, "" if state.configuration.voters else "its state has no configuration"
