"""Opens the nodes of a format 1 cluster, and finds out which of their engines can be trusted."""

from collections.abc import Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass

from ...core.language.keys import prefix_end
from ...ring.topology import SYSTEM_GROUP, Topology
from ..state.storage.checksums import Damaged, verify_checksum
from ..state.storage.keyspace import node_key, row_key
from ..state.storage.old_engines import OldEngine, open_old_engine
from ..state.storage.synced_position import NO_POSITION, EnginePosition, PositionLost, read_position_file
from .directories import UpgradeDirectory, UpgradeRefused
from .format_1 import decode_old_row, decode_old_topology, decode_reported_position

REPORTED_PREFIX = node_key("heard/")


@dataclass(frozen=True, slots=True)
class OldNode:
    """A node whose engine has everything that the node has ever synced. `topology` is the newest that it knows."""

    id: str
    name: str
    engine: OldEngine
    position: EnginePosition
    topology: Topology | None


@dataclass(frozen=True, slots=True)
class OldCluster:
    """The nodes with a usable engine. `losses` says by node id why a given directory is not among `nodes`."""

    nodes: Sequence[OldNode]
    losses: dict[str, str]


def open_old_cluster(directories: Sequence[UpgradeDirectory], stack: ExitStack) -> OldCluster:
    """Open all engines, which `stack` closes. Raises UpgradeRefused unless the directories belong to one cluster."""
    first = next((directory for directory in directories if directory.identity.cluster_id), directories[0])
    cluster, cluster_id = first.identity.cluster, first.identity.cluster_id
    nodes, losses = [], {}
    for directory in directories:
        identity = directory.identity
        if identity.cluster != cluster or identity.cluster_id not in ("", cluster_id):
            raise UpgradeRefused(
                f"{first.path} belongs to the cluster {cluster} with id {cluster_id}, but {directory.path} to "
                f"{identity.cluster} with id {identity.cluster_id or 'none'}: give the directories of one cluster"
            )
        try:
            node = _open_node(directory, stack)
        except Damaged as damage:
            if identity.cluster_id:  # otherwise it has promised nothing
                losses[identity.node_id] = str(damage)
            continue
        if node.topology is not None:
            cluster_id = cluster_id or node.topology.cluster_id
            if node.topology.cluster_id != cluster_id:
                raise UpgradeRefused(
                    f"the engine in {directory.path} belongs to another cluster than {first.path}. If a recovery was "
                    "interrupted, complete it with the earlier release"
                )
        nodes.append(node)
    losses |= _outdated_copies(nodes)
    return OldCluster([node for node in nodes if node.id not in losses], losses)


def _open_node(directory: UpgradeDirectory, stack: ExitStack) -> OldNode:
    """Open and verify a node's engine. Raises Damaged if the earlier release would not use it either."""
    if (directory.path / "engine.damaged").exists():
        raise Damaged("the node has found its engine damaged")
    try:
        synced = read_position_file(directory.path / "mark").position
    except PositionLost as lost:
        raise Damaged(f"the file 'mark' {lost}") from lost
    engine = stack.enter_context(open_old_engine(directory.identity.engine, directory.path / "engine"))
    stored = engine.get(node_key("~batch"))
    position = NO_POSITION if stored is None else EnginePosition.decode(stored)
    if position.engine_id != synced.engine_id or position.sequence < synced.sequence:
        raise Damaged("its engine lacks writes that it had synced")
    adopted = engine.get(node_key("topology"))
    topology = None if adopted is None else decode_old_topology(verify_checksum(adopted))
    with suppress(Damaged):  # the topology is in the logs and on the other nodes, too
        if (row := engine.get(row_key(SYSTEM_GROUP, b"topology"))) and topology:
            topology = max(topology, decode_old_topology(decode_old_row(row).value), key=lambda each: each.epoch)
    return OldNode(directory.identity.node_id, directory.identity.name, engine, position, topology)


def _outdated_copies(nodes: Sequence[OldNode]) -> dict[str, str]:
    """The nodes whose directory is older than a position that they have reported to a peer, each with that reason."""
    positions = {node.id.encode(): node.position for node in nodes}
    outdated = {}
    for witness in nodes:
        with suppress(Damaged):  # then this node is no witness
            for key, stored in witness.engine.rows(REPORTED_PREFIX, prefix_end(REPORTED_PREFIX)):
                node_id = key.removeprefix(REPORTED_PREFIX)
                if node_id in positions and positions[node_id] < decode_reported_position(stored):
                    outdated[node_id.decode()] = f"it is an outdated copy: {witness.name} knows a later state of it"
    return outdated
