"""The first start on a directory whose format is below the minimum feature level. See membership/old_levels.py."""

from ...core.language.keys import prefix_end
from ...gossip.authentication import RequestSender
from ...gossip.http import ClusterGuard, HttpGossipTransport
from ...ring.topology import FEATURE_LEVEL_MIN
from ..base.tls.node_tls import NodeTls
from ..cluster.membership.old_levels import REQUEST_TIMEOUT_S, old_cluster_text, running_earlier_releases
from ..config import NodeConfig
from ..state.datadir.directory import DataDirectory, Identity, format_of_level
from ..state.own_records.known_members import MEMBER_PREFIX, decode_members
from ..state.storage.checksums import Damaged
from ..state.storage.old_engines import open_old_engine
from .startup import OpenedDirectory, StartupError, open_cluster_secrets


async def check_is_no_rolling_upgrade(config: NodeConfig, directory: DataDirectory, tls: NodeTls | None) -> None:
    """Raises StartupError if the directory is old, and an earlier release runs in its cluster. Changes no file.

    Call it before the ports are bound: nodes that start together would wait for each other's answers.
    """
    identity = directory.identity()
    if identity is None or not is_old_member(identity):
        return
    exchange = HttpGossipTransport(
        guard=ClusterGuard(identity.cluster, identity.cluster_id),
        sender=RequestSender(open_cluster_secrets(config)),
        tls=tls.http_to_cluster() if tls else None,
    )
    addresses = [*config.seeds, *remembered_addresses(directory, identity)]
    try:
        timeout_s = REQUEST_TIMEOUT_S * config.timeout_factor
        earlier = await running_earlier_releases(identity.cluster_id, addresses, exchange, timeout_s)
    finally:
        await exchange.close()
    if earlier:
        raise StartupError(
            f"{old_cluster_text(earlier)}. The data directory is unchanged, so the earlier release can run this node"
        )


def is_old_member(identity: Identity) -> bool:
    return bool(identity.cluster_id) and not identity.left and identity.format < format_of_level(FEATURE_LEVEL_MIN)


def remembered_addresses(directory: DataDirectory, identity: Identity) -> list[str]:
    """The HTTP addresses of the other members. Raises EngineUnavailable."""
    try:
        with open_old_engine(identity.engine, directory.engine_path) as engine:
            members = decode_members(engine.rows(MEMBER_PREFIX, prefix_end(MEMBER_PREFIX)))
    except Damaged:
        return []  # the seeds remain, and the start reports and replaces an engine that is lost or damaged
    return [member.node.http_address for member in members if member.node.id != identity.node_id]


def pin_minimum_level(opened: OpenedDirectory) -> None:
    """Call it after the last check that may refuse the start, and before the node writes in a later format."""
    if is_old_member(opened.identity):
        opened.directory.pin_level(FEATURE_LEVEL_MIN)
