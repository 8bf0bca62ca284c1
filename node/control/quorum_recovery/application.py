"""Applies a recovery plan to the data directory of a stopped node: one atomic batch and a sync, then the identity.

Applying a plan again is safe, also after a crash at any step: the cluster id in the engine shows whether the batch was
written. docs/internals/cluster.md lists what is written, and why the surviving nodes then agree.
"""

import secrets
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from ringhold.api.proto.ringhold.storage.v1 import records_pb2 as stored
from ringhold.core.host.durability import write_durably
from ringhold.ring.topology import FEATURE_LEVEL_MIN, SYSTEM_GROUP

from ...cluster.replication.raft_storage import scan_entries
from ...cluster.snapshots.chunks import snapshot_ranges
from ...state.datadir.verification import accept_engine, stage_accepted_position
from ...state.own_records.known_members import stage_unseen_member
from ...state.own_records.rebuilt_engine import REBUILT_ENGINE_KEY, load_rebuilt_engine
from ...state.own_records.reported_positions import reported_position_key
from ...state.own_records.topology_store import FIRST_TOPOLOGY_KEY, FORMED_KEY, TOPOLOGY_KEY
from ...state.raft.log import decode_entry
from ...state.statemachine.encoding import ROW_HEAD_BYTES, StoredRecord
from ...state.statemachine.records import record_bytes
from ...state.statemachine.topology import TOPOLOGY_KEY as TOPOLOGY_ROW
from ...state.storage import keyspace
from ...state.storage.checksums import Damaged, add_checksum, decode_message
from ...state.storage.engine import Engine, WriteBatch
from ...state.storage.keyspace import Kind
from ...state.storage.range_deletion import delete_ranges
from ...state.storage.replica_records import GONE, HEALTHY, RECOVERY_REASON, put_replica_record
from ...state.storage.sequenced import load_position
from ...state.storage.synced_position import new_engine_id
from .documents import MalformedDocument, decode_document, encode_document
from .inspection import StoppedNode, UnusableDirectory, inspect_node
from .modes import set_mode
from .plans import GroupPlan, GroupVerdict, RecoveryPlan, ReplicaTask

PLAN_FILE = "recovery-plan.json"


def is_plan_pending(node: StoppedNode, plan: RecoveryPlan) -> bool:
    """Whether the plan must still be written to the engine. Raises UnusableDirectory if it does not fit the node."""
    path, identity = node.directory.path, node.identity
    if identity.node_id not in plan.fingerprints:
        raise UnusableDirectory(f"the plan does not include {identity.name}, the node of {path}")
    if identity.cluster_id not in ("", plan.previous_cluster_id, plan.cluster_id):
        raise UnusableDirectory(
            f"the plan is for another cluster; {path} belongs to the cluster with id {identity.cluster_id}"
        )
    if node.topology.cluster_id == plan.cluster_id:
        return False
    if node.topology.cluster_id != plan.previous_cluster_id:
        raise UnusableDirectory(
            f"the plan is for the cluster with id {plan.previous_cluster_id}, but {path} belongs to the cluster with "
            f"id {node.topology.cluster_id}"
        )
    if inspect_node(node).fingerprint != plan.fingerprints[identity.node_id]:
        raise UnusableDirectory(
            f"{path} has changed since the plan was made: the node has run, or was recovered. Inspect all nodes again"
        )
    return True


async def apply_plan(node: StoppedNode, plan: RecoveryPlan) -> None:
    """Make the node a member of the plan's cluster, durably on return.

    Raises UnusableDirectory if the plan does not fit; then nothing was changed. After EngineFailed or OSError the call
    can be repeated.
    """
    is_pending = is_plan_pending(node, plan)
    node.directory.pin_level(FEATURE_LEVEL_MIN)  # earlier releases would misread the modes. The start pins the rest
    if is_pending:
        for group in plan.groups:
            if group.task_for(node.identity.node_id) in (ReplicaTask.CREATE_EMPTY, ReplicaTask.DESTROY):
                # Only the rows: the log, the vote and the state are deleted in the batch.
                await delete_ranges(node.engine, snapshot_ranges(group.group))
        batch = stage_plan(node.engine, node.identity.node_id, plan)
        _stage_rebuilt_engine(node.engine, plan.cluster_id, batch)
        _stage_accepted_peers(node.engine, plan, batch)
        new_id = None
        if node.data_loss:  # other nodes may know a later position of the old engine
            new_id = new_engine_id(node.identity.generation, secrets.randbits, by_recovery=True)
        stage_accepted_position(node.engine, new_id, batch)
        if node.first_topology is not None:
            first_topology = replace(node.first_topology, cluster_id=plan.cluster_id)
            batch.put(FIRST_TOPOLOGY_KEY, add_checksum(first_topology.to_json()))
        node.engine.write(batch)
        await node.engine.sync()
    if node.identity.cluster_id != plan.cluster_id:  # otherwise this was done, and the synced position may be newer
        position = load_position(node.engine)
        assert position is not None, "the batch contains it"
        accept_engine(node.directory, position)
    node.directory.change_cluster(plan.previous_cluster_id, plan.cluster_id)


def _stage_rebuilt_engine(engine: Engine, cluster_id: str, batch: WriteBatch) -> None:
    """Store the new cluster id in the record of a rebuilt engine: the node may join only this cluster."""
    try:
        rebuilt = load_rebuilt_engine(engine)
    except Damaged:
        return  # `stage_accepted_position` deletes the record
    if rebuilt is not None:
        batch.put(REBUILT_ENGINE_KEY, replace(rebuilt, cluster_id=cluster_id).encode())


def _stage_accepted_peers(engine: Engine, plan: RecoveryPlan, batch: WriteBatch) -> None:
    """Forget the generations and positions of the survivors that have lost data, which may be behind them.

    The plan has allowed for what they lack, so they must not be refused for it. No other old disk of theirs can return,
    because it has the previous cluster id.
    """
    for node_id in plan.nodes_with_data_loss:
        batch.delete(reported_position_key(node_id))
        stage_unseen_member(engine, node_id, batch)


def stage_plan(engine: Engine, node_id: str, plan: RecoveryPlan) -> WriteBatch:
    """All changes to the engine of a node, except for the first topology of the cluster."""
    batch = WriteBatch()
    for group in plan.groups:
        _stage_group(engine, node_id, group, plan, batch)
    batch.put(TOPOLOGY_KEY, add_checksum(plan.topology.to_json()))
    batch.put(FORMED_KEY, b"")
    return batch


def _stage_group(engine: Engine, node_id: str, group: GroupPlan, plan: RecoveryPlan, batch: WriteBatch) -> None:
    replica_id = group.replicas[node_id].replica_id if node_id in group.replicas else 0
    match group.task_for(node_id):
        case ReplicaTask.KEEP:
            _stage_kept_replica(engine, group, plan, batch)
        case ReplicaTask.CREATE_EMPTY:
            _stage_removal(group.group, batch)
            _stage_empty_replica(group, plan, batch)
        case ReplicaTask.DESTROY:
            _stage_removal(group.group, batch)
            _stage_tombstone(group.group, replica_id, batch)
        case ReplicaTask.MARK_LOST:
            _stage_tombstone(group.group, replica_id, batch)


def _stage_kept_replica(engine: Engine, group: GroupPlan, plan: RecoveryPlan, batch: WriteBatch) -> None:
    """Replace the configuration in the state and in all log entries, as on all other surviving nodes."""
    encoded = engine.get(keyspace.state_key(group.group))
    assert encoded is not None, "a healthy replica has a state"
    state = decode_message(stored.GroupState, encoded)
    state.configuration.CopyFrom(group.configuration.encode())
    _stage_state(state, group, plan, batch)
    for _, entry in scan_entries(engine, group.group):
        if entry is not None and entry.content.HasField("configuration"):
            content = decode_entry(0, entry.encoded).content  # index, term and log time stay
            content.configuration.CopyFrom(group.configuration.encode())
            batch.put(keyspace.log_key(group.group, entry.index), add_checksum(content.SerializeToString()))


def _stage_empty_replica(group: GroupPlan, plan: RecoveryPlan, batch: WriteBatch) -> None:
    assert group.verdict is GroupVerdict.RESTARTED
    state = stored.GroupState(
        applied_index=group.start_index,
        applied_term=group.start_term,
        revision=group.revision,
        configuration=group.configuration.encode(),
        configuration_index=group.start_index,
    )
    _stage_state(state, group, plan, batch)
    vote = stored.HardState(term=group.start_term)
    batch.put(keyspace.vote_key(group.group), add_checksum(vote.SerializeToString()))
    put_replica_record(batch, group.group, stored.ReplicaRecord(status=HEALTHY, replica_id=group.start_index))


def _stage_state(state: stored.GroupState, group: GroupPlan, plan: RecoveryPlan, batch: WriteBatch) -> None:
    """Store the state, and for the system group also the new topology, which is the same on all surviving nodes."""
    set_mode(state, group, plan)
    if group.group == SYSTEM_GROUP:
        row = StoredRecord(plan.topology.to_json(), group.revision, create_version=1).encode()
        state.revision, state.keys, state.bytes = group.revision, 1, record_bytes(TOPOLOGY_ROW, row[ROW_HEAD_BYTES:])
        batch.put(keyspace.row_key(SYSTEM_GROUP, TOPOLOGY_ROW), add_checksum(row))
    batch.put(keyspace.state_key(group.group), add_checksum(state.SerializeToString()))


def _stage_removal(group: int, batch: WriteBatch) -> None:
    batch.delete(keyspace.state_key(group))
    batch.delete(keyspace.vote_key(group))
    batch.delete(keyspace.log_summary_key(group))
    batch.delete_range(*keyspace.kind_range(Kind.LOG, group))


def _stage_tombstone(group: int, replica_id: int, batch: WriteBatch) -> None:
    put_replica_record(batch, group, stored.ReplicaRecord(status=GONE, replica_id=replica_id, reason=RECOVERY_REASON))


def store_plan(nodes: Sequence[StoppedNode], plan: RecoveryPlan) -> None:
    """Store the plan durably in all directories before applying it, so that a crash can be resumed. Raises OSError."""
    for node in nodes:
        write_durably(_plan_path(node), encode_document(plan))


def delete_plan(nodes: Sequence[StoppedNode]) -> None:
    """Delete the stored plan. Call this after the plan was applied to all nodes."""
    for node in nodes:
        _plan_path(node).unlink(missing_ok=True)


def find_unfinished_plan(nodes: Sequence[StoppedNode]) -> RecoveryPlan | None:
    """The plan that was applied to only some of the nodes, or None. Raises UnusableDirectory if a plan is damaged."""
    plans = [plan for plan in map(_read_plan, nodes) if plan is not None]
    return next((plan for plan in plans if _is_unfinished(plan, nodes)), None)


def _is_unfinished(plan: RecoveryPlan, nodes: Sequence[StoppedNode]) -> bool:
    """Whether some engine has the plan's cluster id, but not yet every identity file, which is written last."""
    done = [node.identity.cluster_id == plan.cluster_id for node in nodes]
    started = [node.topology.cluster_id == plan.cluster_id for node in nodes]
    return any(started) and not all(done)


def _read_plan(node: StoppedNode) -> RecoveryPlan | None:
    try:
        return decode_document(RecoveryPlan, _plan_path(node).read_bytes())
    except FileNotFoundError:
        return None
    except MalformedDocument as error:
        raise UnusableDirectory(f"{_plan_path(node)} can't be read: {error}") from error


def _plan_path(node: StoppedNode) -> Path:
    return node.directory.path / PLAN_FILE
