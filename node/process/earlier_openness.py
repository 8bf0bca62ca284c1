"""Stops an upgrade that would cut off the clients of an open cluster. See EARLIER_RELEASES.md.

Releases without the setting `trust` let `insecure` admit everybody until there was a user. A node that silently stopped
doing so would be ready, and a rollout would go on until no node served the applications.
"""

from ..config import NodeConfig
from ..state.own_records.starts import load_starts
from ..state.own_records.topology_store import TOPOLOGY_KEY, stored_topology
from ..state.storage.checksums import add_checksum, verify_checksum
from ..state.storage.engine import Engine, WriteBatch
from ..state.storage.keyspace import node_key
from .startup import OpenedDirectory, StartupError

TRUST_GENERATION_KEY = node_key("trust")
"""The last generation in which a release with `trust` ran. After a rollback, the engine has later starts."""


def check_no_client_is_cut_off(config: NodeConfig, opened: OpenedDirectory) -> None:
    """Raises StartupError if an earlier release has left the directory open, and `trust` is not set. Raises Damaged."""
    engine = opened.engine
    was_open = config.insecure and not config.tls_client_auth and not config.listens_on_loopback_only
    if was_open and config.trust is None and has_cluster_without_users(engine) and ran_earlier_release_last(engine):
        raise StartupError(
            "this cluster has no users, and the release that last ran this node served anyone who could connect. This "
            "release would refuse those clients. To keep serving them, set RINGHOLD_TRUST=everyone. To serve only "
            "this machine, set it to host, or to owner for only the node's Unix user. See EARLIER_RELEASES.md, "
            '"Upgrade a cluster without users"'
        )
    # It is written before the start itself, so it is durable whenever that is.
    engine.write(WriteBatch({TRUST_GENERATION_KEY: add_checksum(opened.identity.generation.to_bytes(8))}))


def has_cluster_without_users(engine: Engine) -> bool:
    topology = stored_topology(engine, TOPOLOGY_KEY)
    return topology is not None and not topology.access.users


def ran_earlier_release_last(engine: Engine) -> bool:
    if (stored := engine.get(TRUST_GENERATION_KEY)) is None:
        return True
    return any(start.generation > int.from_bytes(verify_checksum(stored)) for start in load_starts(engine)[-1:])
