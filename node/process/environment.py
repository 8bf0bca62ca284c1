"""Gives the node that node.py composes its settings, and the real clock, network and disk."""

import asyncio
import random
import secrets
import socket
from collections.abc import Callable

from ...core.text.addresses import is_loopback, parse_address
from ...gossip.config import lan, local
from ...gossip.core.wire import WireError, decode
from ...gossip.http import HttpGossipTransport
from ...gossip.ports import GossipRequestFailed
from ...ring.node import NodeDescriptor, first_process_name
from ..base.runtime.clock import BootClock
from ..base.runtime.events import EventLog
from ..base.runtime.log_limit import LogRateLimit
from ..base.runtime.supervisor import ErrorHandler, Supervisor
from ..cluster.membership.formation import FORMATION_ROUTE, FormationState
from ..cluster.peers.authentication import Authenticator
from ..cluster.peers.dial_log import DialLog
from ..cluster.peers.incarnations import Incarnations
from ..cluster.peers.learned_addresses import GossipByLearnedAddresses, LearnedAddresses
from ..cluster.peers.network_transport import NetworkTransport
from ..cluster.peers.peer_websocket import frame_bytes_max_for
from ..cluster.peers.transport import Transport
from ..config import NodeConfig
from ..context import NodeSettings
from ..control.admin.node_description import ConnectionSecurity
from ..control.rebalance.topology_changes import run_in_thread
from ..logs import event_log, get_logger
from ..node import NodeParts, RunningNode
from ..server.grpc.standard_services import HealthService
from ..server.http import ClusterChecks
from ..state.datadir.directory import Identity
from ..state.datadir.disk_space import DirectoryDevice, LocalDirectoryDevice
from ..state.datadir.leftovers import DirectoryLeftovers
from ..state.own_records.topology_store import TopologyStore
from .division import fitting_processes
from .pod import later_pods
from .startup import OpenedDirectory

IDENTIFY_S_MAX = 2.0


def learned_addresses(config: NodeConfig, exchange: HttpGossipTransport) -> LearnedAddresses:
    """Build `LearnedAddresses`. It identifies a node by its formation state, which every release serves."""

    async def identify(address: str) -> str | None:
        try:
            answer = await exchange.request(address, FORMATION_ROUTE, b"", IDENTIFY_S_MAX * config.timeout_factor)
            return decode(answer, FormationState).node.http_address
        except GossipRequestFailed, WireError:
            return None

    log = event_log(get_logger("node").info)
    return LearnedAddresses(own_address=config.http_address, identify=identify, clock=BootClock(), log=log)


def make_node(
    config: NodeConfig,
    opened: OpenedDirectory,
    checks: ClusterChecks,
    exchange: HttpGossipTransport,
    health: HealthService,
    fail: Callable[[str, BaseException], None],
    *,
    is_embedded: bool = False,
) -> RunningNode:
    """Compose the node with the real clock, network and disk."""
    settings = node_settings(config, opened.identity)
    rng = random.Random(secrets.randbits(128))
    logger = get_logger("node").bind(node=settings.node.name)

    async def persist_cluster(cluster_id: str, formed: bool) -> None:
        await asyncio.to_thread(opened.directory.save_cluster, cluster_id, formed=formed)
        checks.guard.join(cluster_id)

    async def pin_level(feature_level: int) -> None:
        await asyncio.to_thread(opened.directory.pin_level, feature_level)

    def make_transport(
        store: TopologyStore, incarnations: Incarnations, supervisor: Supervisor, dial_log: DialLog
    ) -> Transport:
        return NetworkTransport(
            node_id=settings.node.id,
            cluster_id=lambda: store.cluster_id,
            stored_level=lambda: store.topology.feature_level,
            incarnations=incarnations,
            supervisor=supervisor,
            rng=rng,
            dials=dial_log,
            authenticator=Authenticator(
                cluster_secrets=checks.secrets,
                report_refusal=checks.refused_callers.record,
                tls=checks.tls,
                addresses=checks.addresses,
                timeout_factor=settings.timeout_factor,
                frame_bytes_max=frame_bytes_max_for(settings.limits.message_bytes_max),
            ),
        )

    parts = NodeParts(
        engine=opened.engine,
        progress=opened.sequenced,
        device=(LocalDirectoryDevice if is_embedded else DirectoryDevice)(config.data_dir, config.disk_reserve_bytes),
        persist_cluster=persist_cluster,
        pin_level=pin_level,
        make_transport=make_transport,
        gossip_exchange=GossipByLearnedAddresses(exchange, checks.addresses),
        clock=BootClock(),
        rng=rng,
        log=event_log(logger.info),
        warn=event_log(logger.warning),
        on_failure=fail,
        on_request_error=request_error_log(event_log(logger.error)),
        report_ready=health.set_ready,
        run_in_thread=run_in_thread,
        leftovers=DirectoryLeftovers(config.data_dir),
        security=lambda: ConnectionSecurity(
            certificate_expires_in_s=checks.tls.expires_in_s if checks.tls else None,
            authority_expires_in_s=checks.tls.authority_expires_in_s if checks.tls else None,
            certificate_lacks_host=checks.tls.lacks_host if checks.tls else False,
            certificate_error=checks.tls.reload_error if checks.tls else "",
            is_insecure=config.is_exposed,
            is_open_without_users=config.is_open_without_users,
        ),
    )
    return RunningNode(settings, parts)


def request_error_log(write: EventLog) -> ErrorHandler:
    """Logs unexpected errors of requests with their tracebacks, at a limited rate for each kind."""
    limit, clock = LogRateLimit(), BootClock()

    def log(request: str, error: BaseException) -> None:
        kind = type(error).__name__
        figures = {"request": request, "error": f"{kind}: {error}", "exc_info": error}
        limit.log(write, "request_error", f"{request} {kind}", clock.now(), **figures)

    return log


def expected_founders(config: NodeConfig, identity: Identity) -> int:
    """With how many nodes this one creates a cluster; 0 if it only joins one.

    A node without seeds on a loopback address creates a cluster of its own. A node whose directory belonged to a
    decommissioned node never creates a cluster. Nor does a further process, so that one machine can't pose as several.
    """
    if identity.former or identity.name != first_process_name(identity.name):
        return 0
    if not config.seeds and is_loopback(parse_address(config.http_address)[0]):
        return 1
    if config.bootstrap_expect == 1 and config.outside_seeds:  # NodeConfig can't tell before `auto` is counted
        return 0
    return config.bootstrap_expect or 0


def node_settings(config: NodeConfig, identity: Identity) -> NodeSettings:
    host, _ = parse_address(config.http_address)
    loopback = is_loopback(host)
    return NodeSettings(
        node=NodeDescriptor(
            id=identity.node_id,
            name=identity.name,
            grpc_address=config.grpc_address,
            http_address=config.http_address,
            host=config.host or socket.gethostname(),
            zone=config.zone,
            weight=config.weight,
        ),
        generation=identity.generation,
        cluster=config.cluster,
        seeds=config.seeds,
        possible_members=later_pods(config),
        processes=fitting_processes(config),
        bootstrap_expect=expected_founders(config, identity),
        is_standalone=config.is_standalone,
        tls_client_auth=config.tls_client_auth,
        counts_downtime=config.is_standalone,
        partitions=config.partitions,
        replication_factor=config.replication_factor,
        reads=config.reads,
        engine=config.engine,
        disk_reserve_bytes=config.disk_reserve_bytes,
        snapshot_bytes_per_s_max=config.snapshot_bytes_per_s_max,
        limits=config.limits,
        gossip=(local() if loopback else lan()).with_timeout_factor(config.timeout_factor),
        timeout_factor=config.timeout_factor,
        sync_wait_s_max=config.sync_wait_ms_max / 1000,
        slow_request_s=config.slow_request_ms / 1000,
        scrub_bytes_per_s=config.scrub_bytes_per_s,
        memory=config.memory,
    )
