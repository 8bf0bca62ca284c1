"""Keeps a node private to the owner of its directory, without storing a user in it. See docs/guide/local.md."""

from hashlib import sha256
from pathlib import Path

from ...ring.topology import NodeState
from ..state.datadir.cluster_secret import ClusterSecretError, read_cluster_secrets
from ..state.own_records.topology_store import TOPOLOGY_KEY, stored_topology
from .startup import OpenedDirectory, StartupError


def read_owner_token_hash(path: Path) -> bytes:
    """Raises StartupError unless the token is as long and as private as a cluster secret."""
    try:
        return sha256(read_cluster_secrets(path)[0]).digest()
    except ClusterSecretError as error:
        raise StartupError(f"owner_token_file has the same rules as a cluster secret: {error}") from error


def check_is_only_node(opened: OpenedDirectory) -> None:
    """Raises StartupError before a member of a larger cluster can announce its temporary addresses there."""
    topology = stored_topology(opened.engine, TOPOLOGY_KEY)
    members = [node for node in topology.nodes if node.state is not NodeState.REMOVED] if topology else []
    if others := sorted(node.name for node in members if node.id != opened.identity.node_id):
        raise StartupError(
            f"the directory belongs to a cluster with other nodes ({', '.join(others)}): "
            "start it with `ringhold serve`, and connect to its address"
        )
