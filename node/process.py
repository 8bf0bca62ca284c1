"""Runs a node as a process: signals, data folder, ports, exit code.

This module passes the real clock, network and disk to the node that node.py composes. `run_node` is the entry point.
"""

import asyncio
import os
import random
import secrets
import signal
import socket
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import grpc
from google.protobuf.internal import api_implementation

from ..api.addresses import is_loopback, parse_address
from ..api.channels import keepalive
from ..api.limits import Limits
from ..gossip.authentication import RequestSender
from ..gossip.cluster_secrets import ClusterSecrets
from ..gossip.config import lan, local
from ..gossip.http import ClusterGuard, HttpGossipTransport
from ..ring.node import NodeDescriptor
from ..ring.topology import FEATURE_LEVEL
from .admin.node_description import ConnectionSecurity
from .admin.scrub_reports import ScrubReports
from .config import GrpcImplementation, NodeConfig
from .datadir.cluster_secret import (
    SECRET_FILE,
    ClusterSecretError,
    create_cluster_secret,
    follow_secret_file,
    read_cluster_secrets,
    restrict_access,
)
from .datadir.disk_space import FolderDevice
from .datadir.folder import DataFolder, Identity
from .datadir.folder_reuse import reuse_folder
from .datadir.maintenance import maintain_engine
from .datadir.verification import EngineOpener, write_damage_note
from .logs import event_log, get_logger
from .membership.identity import NodeSettings
from .membership.identity_conflict import GenerationTooLow
from .memory_budget import MemoryBudget
from .node import NodeParts, RunningNode
from .own_records.topology_store import FORMED_KEY, TOPOLOGY_KEY, stored_topology
from .peers.authentication import Authenticator
from .peers.dial_log import DialLog
from .peers.incarnations import Incarnations
from .peers.network_transport import NetworkTransport
from .peers.transport import Transport
from .peers.unauthenticated_callers import RefusedCallers
from .rebalance.topology_changes import run_in_thread
from .runtime.clock import BootClock, Clock
from .runtime.descriptors import DescriptorGuard, limit_descriptors
from .runtime.events import EventLog
from .runtime.garbage_collector import freeze_existing_objects
from .runtime.log_limit import LogRateLimit
from .runtime.reclaiming import limit_arenas, reclaim_memory
from .runtime.signals import stop_signals
from .runtime.supervisor import ErrorHandler, Supervisor
from .server.access.access_control import AccessControl
from .server.calls import GrpcCalls
from .server.grpc.grpc_choice import aio_server, fastest_server
from .server.grpc.reception import Reception
from .server.grpc.standard_services import HealthService, add_standard_services
from .server.http import ClusterChecks, application
from .server.http_connections import serving_http
from .server.listeners import AddressUnavailable, bind
from .server.metrics import NodeCollector, registry
from .server.rest.api import RestApi
from .server.rest.browsers import BrowserPolicy
from .server.services import handlers
from .shutdown.kubernetes import KubernetesPolicy, ServiceAccount, StatefulSetApi
from .shutdown.policy import StopAction, parse_pod_name
from .shutdown.shutdown import (
    FixedPolicy,
    SelfRemoved,
    Shutdown,
    ShutdownEvent,
    StopDecided,
    StopPolicy,
    StopSignals,
)
from .storage.cache import CachedEngine
from .storage.checksums import Damaged
from .storage.engine import Engine, EngineFailed
from .storage.folder_lock import FolderError
from .storage.opening import EngineUnavailable, open_engine
from .storage.sequenced import EngineProgress, SequencedEngine
from .tls.credentials import TlsFiles
from .tls.errors import CertificateError
from .tls.node_tls import NodeTls

MESSAGE_BYTES_HARD_MAX_FACTOR = 4
"""gRPC accepts messages up to this multiple of `message_bytes_max`, and the node refuses them with a clear error."""

CONNECTION_AGE_MS_MAX = 30 * 60 * 1000
"""After this time a client is asked to reconnect, so that it finds new nodes. Calls in progress are not interrupted."""

LIBRARY_TASKS_S_MAX = 0.5
"""How long the process waits at its end for the tasks of libraries."""

STARTUP_ERRORS = (
    AddressUnavailable,
    CertificateError,
    ClusterSecretError,
    FolderError,
    EngineUnavailable,
    EngineFailed,
)
"""Their messages say enough for the operator."""

HANDSHAKE_MS_MAX = 10_000
"""gRPC closes a connection on which the handshakes of TLS and HTTP/2 take longer. Its default is 120 s."""

PENDING_CALL_S_MAX = 3_600
"""gRPC cancels a call that the event loop has not accepted after this time. The default, 30 s, is less than some
deadlines."""


class StartupError(Exception):
    """The node can't start. The message says why, and what to do."""


@dataclass(slots=True)
class RunResult:
    """Why a run of the node ends.

    `failed_part` is set if a part has failed. `newer_generation` is set if other nodes know a later generation of this
    node: it must restart with a generation above that one.
    """

    stop_requested: asyncio.Event = field(default_factory=asyncio.Event)
    failed_part: str | None = None
    newer_generation: int | None = None


@dataclass(frozen=True, slots=True)
class OpenedFolder:
    """The data folder of the process, with the node's identity and engine. `progress` is that of the engine."""

    folder: DataFolder
    identity: Identity
    engine: Engine
    progress: EngineProgress


async def run_node(config: NodeConfig) -> int:
    """Run a node until it is stopped or has left its cluster, and return the exit code: 1 if a part has failed, else 0.

    Raises StartupError.
    """
    prepare_process()
    log = get_logger("node")
    if config.is_exposed:
        log.warning("node_insecure", reason="other machines can connect to this node, and nothing is encrypted")
    signals = StopSignals()
    install_signal_handlers(signals)
    try:
        result = await run_once(config, signals, above_generation=0)
        while result.newer_generation is not None:
            result = await run_once(config, signals, above_generation=result.newer_generation)
    except STARTUP_ERRORS as error:
        raise StartupError(str(error)) from error
    except Damaged as error:
        raise StartupError(
            f"a record that describes the node itself in {config.data_dir} is damaged: {error}"
        ) from error
    await wait_for_library_tasks()
    log.info("node_stopped")
    return 1 if result.failed_part else 0


def prepare_process() -> None:
    """Set what the whole process needs. Raises StartupError if this interpreter can't run a node."""
    if not __debug__:
        raise StartupError(
            "Python runs with -O or PYTHONOPTIMIZE, which removes checks that protect the data: start it without"
        )
    if api_implementation.Type() != "upb":
        raise StartupError(
            "protobuf runs without its compiled part (upb), which all nodes need to encode commands alike. Unset "
            "PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION. On musl (Alpine), which has no such wheel, use an image with "
            "glibc, or compile it: pip install --force-reinstall --no-binary protobuf protobuf"
        )
    os.umask(0o077)  # for the files of the storage engine
    limit_descriptors()
    limit_arenas()


async def run_once(config: NodeConfig, signals: StopSignals, above_generation: int) -> RunResult:
    """Start a node with a generation greater than `above_generation`, and run it until it stops.

    Raises what `running_node` raises.
    """
    log = get_logger("node")
    result = RunResult()

    def fail(part: str, error: BaseException) -> None:
        if isinstance(error, GenerationTooLow):
            log.warning("restarting_with_newer_generation", reason=str(error))
            result.newer_generation = error.generation
        else:
            log.error("node_failed", part=part, error=f"{type(error).__name__}: {error}", exc_info=error)
            result.failed_part = part
        result.stop_requested.set()

    async with running_node(config, fail, above_generation) as (node, folder):
        freeze_existing_objects()
        make_shutdown(node, folder, config, signals, result.stop_requested.set).start()
        await result.stop_requested.wait()
    return result


@asynccontextmanager
async def running_node(
    config: NodeConfig, fail: Callable[[str, BaseException], None], above_generation: int = 0
) -> AsyncIterator[tuple[RunningNode, DataFolder]]:
    """Run a node during the block, and drain it at the end. Yields the node and its data folder.

    Raises AddressUnavailable, StartupError, CertificateError, ClusterSecretError, FolderError, EngineUnavailable,
    EngineFailed and Damaged.
    """
    async with AsyncExitStack() as stack:
        tls = open_tls(config)
        FolderDevice(config.data_dir, config.disk_reserve_bytes).release_ballast()
        folder = DataFolder(config.data_dir)
        stack.callback(folder.close)
        folder.identity()  # refuses format 1 before its missing cluster secret is reported or created
        server = make_grpc_server(config.limits, config.grpc_server, config.memory)
        bind_grpc(server, config.grpc, tls)
        listeners = [stack.enter_context(listener) for listener in bind(config.http, "HTTP")]
        cluster_secrets = open_cluster_secrets(config)
        stored = start_generation(folder, config, above_generation, tls)
        sequenced = open_or_rebuild_engine(folder, stored, config, above_generation)
        identity = complete_adoption(folder, sequenced) or stored
        engine = with_row_cache(sequenced, config)
        stack.callback(engine.close)
        stack.callback(write_damage_note, folder, engine)
        guard = ClusterGuard(config.cluster, identity.cluster_id)
        refused_callers = RefusedCallers(warn=event_log(get_logger("node").warning), clock=BootClock())
        checks = ClusterChecks(guard, cluster_secrets, refused_callers, tls)
        exchange = HttpGossipTransport(
            guard=guard, sender=RequestSender(cluster_secrets), tls=tls.http_to_cluster() if tls else None
        )
        stack.push_async_callback(exchange.close)

        def note_damage_and_fail(part: str, error: BaseException) -> None:
            write_damage_note(folder, engine)
            fail(part, error)

        opened = OpenedFolder(folder, identity, engine, sequenced)
        health = await add_standard_services(server)
        node = make_node(config, opened, checks, exchange, health, note_damage_and_fail)
        await start_servers(node, engine, checks, config, server, listeners, stack)
        follow_changed_files(node, config, checks)
        guard_descriptors(node, config)
        maintenance = maintain_engine(engine, BootClock(), lambda: sequenced.position.sequence)
        node.supervisor.spawn("memory", reclaim_memory(node.settings.memory.total_bytes, BootClock()))
        node.supervisor.spawn("engine maintenance", maintenance)
        try:
            await node.start()
            yield node, folder
        finally:
            await drain(node, server, config.drain_timeout_s)


def make_node(
    config: NodeConfig,
    opened: OpenedFolder,
    checks: ClusterChecks,
    exchange: HttpGossipTransport,
    health: HealthService,
    fail: Callable[[str, BaseException], None],
) -> RunningNode:
    """Compose the node with the real clock, network and disk."""
    settings = node_settings(config, opened.identity)
    rng = random.Random(secrets.randbits(128))
    logger = get_logger("node").bind(node=settings.node.name)

    async def persist_cluster(cluster_id: str, formed: bool) -> None:
        await asyncio.to_thread(opened.folder.save_cluster, cluster_id, formed=formed)
        checks.guard.join(cluster_id)

    async def pin_level(feature_level: int) -> None:
        await asyncio.to_thread(opened.folder.pin_level, feature_level)

    def make_transport(
        cluster_id: Callable[[], str], incarnations: Incarnations, supervisor: Supervisor, dial_log: DialLog
    ) -> Transport:
        return NetworkTransport(
            node_id=settings.node.id,
            cluster_id=cluster_id,
            incarnations=incarnations,
            supervisor=supervisor,
            rng=rng,
            dials=dial_log,
            authenticator=Authenticator(
                cluster_secrets=checks.secrets,
                report_refusal=checks.refused_callers.record,
                tls=checks.tls,
                timeout_factor=settings.timeout_factor,
            ),
        )

    parts = NodeParts(
        engine=opened.engine,
        progress=opened.progress,
        device=FolderDevice(config.data_dir, config.disk_reserve_bytes),
        persist_cluster=persist_cluster,
        pin_level=pin_level,
        make_transport=make_transport,
        gossip_exchange=exchange,
        clock=BootClock(),
        rng=rng,
        log=event_log(logger.info),
        warn=event_log(logger.warning),
        on_failure=fail,
        on_request_error=request_error_log(event_log(logger.error)),
        report_ready=health.set_ready,
        run_in_thread=run_in_thread,
        security=lambda: ConnectionSecurity(
            certificate_expires_in_s=checks.tls.expires_in_s if checks.tls else None, is_insecure=config.is_exposed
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


def node_settings(config: NodeConfig, identity: Identity) -> NodeSettings:
    """The settings of the node.

    A node without seeds on a loopback address creates a cluster of its own. A node whose folder belonged to a
    decommissioned node never creates a cluster.
    """
    host, _ = parse_address(config.http_address)
    loopback = is_loopback(host)
    bootstrap_expect = config.bootstrap_expect or (1 if not config.seeds and loopback else 0)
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
        bootstrap_expect=0 if identity.former else bootstrap_expect,
        partitions=config.partitions,
        replication_factor=config.replication_factor,
        reads=config.reads,
        engine=config.engine,
        disk_reserve_bytes=config.disk_reserve_bytes,
        snapshot_bytes_per_s_max=config.snapshot_bytes_per_s_max,
        limits=config.limits,
        gossip=(local() if loopback else lan()).with_timeout_factor(config.timeout_factor),
        timeout_factor=config.timeout_factor,
        scrub_bytes_per_s=config.scrub_bytes_per_s,
        memory=config.memory,
    )


def secret_file(config: NodeConfig) -> Path:
    """The file with the cluster secrets."""
    return config.cluster_secret_file or config.data_dir / SECRET_FILE


def open_cluster_secrets(config: NodeConfig) -> ClusterSecrets:
    """The secrets of the cluster. A node that starts a cluster of its own creates one in its data folder.

    Raises ClusterSecretError.
    """
    path = secret_file(config)
    if config.cluster_secret_file is None and not path.exists():
        if any(seed != config.http_address for seed in config.seeds):
            raise ClusterSecretError(
                "a node with seeds needs the cluster secret: set --cluster-secret-file to a file with the same content "
                f"on all nodes. A node that was started without seeds has created one in its data folder, {SECRET_FILE}"
            )
        create_cluster_secret(path)
    if config.cluster_secret_file is None:
        restrict_access(path)
    return ClusterSecrets(read_cluster_secrets(path))


def guard_descriptors(node: RunningNode, config: NodeConfig) -> None:
    """Close connections when there are too many."""
    ports = [parse_address(address)[1] for address in (config.grpc, config.http)]
    guard = DescriptorGuard(ports=ports, clock=BootClock(), warn=event_log(get_logger("node").warning))
    node.supervisor.spawn("descriptors", guard.run())


def follow_changed_files(node: RunningNode, config: NodeConfig, checks: ClusterChecks) -> None:
    """Use changed secrets and certificates without a restart."""
    logger, clock = get_logger("node"), BootClock()
    log, warn = event_log(logger.info), event_log(logger.warning)
    following = follow_secret_file(secret_file(config), checks.secrets, clock=clock, log=log, warn=warn)
    node.supervisor.spawn("cluster secret file", following)
    if checks.tls is not None:
        host, _ = parse_address(config.grpc_address)
        node.supervisor.spawn("certificate files", checks.tls.follow_files(host, clock=clock, log=log, warn=warn))


def open_tls(config: NodeConfig) -> NodeTls | None:
    """The TLS of the node; None if it is off. Raises CertificateError."""
    if config.tls_cert_file is None or config.tls_key_file is None or config.tls_ca_file is None:
        return None  # NodeConfig checks that none of them is set
    files = TlsFiles(config.tls_cert_file, config.tls_key_file, config.tls_ca_file)
    return NodeTls(files=files, cluster=config.cluster, client_auth=config.tls_client_auth)


def start_generation(
    folder: DataFolder, config: NodeConfig, above_generation: int, tls: NodeTls | None = None
) -> Identity:
    """Increase the generation of the folder's node, at least to `above_generation` + 1, and store it.

    If the node has left its cluster, the folder gets a new node instead. A new node without a name has that of its
    certificate. Raises FolderError, and CertificateError if the certificate is for another node.
    """
    stored = folder.identity()
    default = tls.name if tls else f"node-{secrets.token_hex(3)}"
    name = config.name or (stored.name if stored else default)
    if tls is not None:
        tls.check_name(name)
    if reuse_folder(folder, log_storage_warning, name=name, cluster=config.cluster, engine=config.engine) is not None:
        return folder.start_generation()
    folder.open_identity(name=name, cluster=config.cluster, engine=config.engine)
    return folder.start_generation(above_generation)


def open_or_rebuild_engine(
    folder: DataFolder, identity: Identity, config: NodeConfig, above_generation: int
) -> SequencedEngine:
    """The folder's engine, or an empty one if the folder's engine was lost or is damaged.

    Raises FolderError if there are no other nodes to copy the data from.
    """
    opening = EngineOpener(
        folder=folder,
        identity=identity,
        seeds=[seed for seed in config.seeds if seed != config.http_address],
        open_engine=partial(open_engine, config.engine, memory=config.memory),
        random_bits=secrets.randbits,
        log=log_storage_warning,
        needs_new_engine_id=above_generation > 0,
    )
    return opening.open()


def with_row_cache(engine: Engine, config: NodeConfig) -> Engine:
    return CachedEngine(engine, config.row_cache_bytes) if config.row_cache_bytes else engine


def complete_adoption(folder: DataFolder, engine: Engine) -> Identity | None:
    """Store the cluster in the folder's identity, in case a crash happened after it was stored in the engine.

    Returns the folder's identity, which also changes if the engine was lost too early. Raises FolderError if the
    identity belongs to another cluster.
    """
    topology = stored_topology(engine, TOPOLOGY_KEY)
    if topology is None:
        return folder.identity()
    folder.save_cluster(topology.cluster_id, formed=engine.get(FORMED_KEY) is not None)
    return folder.pin_level(min(topology.feature_level, FEATURE_LEVEL))  # `ringhold recover` also stores topologies


def log_storage_warning(event: str, /, **figures: object) -> None:
    get_logger("storage").warning(event, **figures)


def make_grpc_server(
    limits: Limits, implementation: GrpcImplementation, memory: MemoryBudget | None = None
) -> grpc.aio.Server:
    """The gRPC server, with the limits that the library enforces."""
    memory = memory or MemoryBudget()
    options = (
        ("grpc.so_reuseport", 0),
        ("grpc.max_receive_message_length", limits.message_bytes_max * MESSAGE_BYTES_HARD_MAX_FACTOR),
        ("grpc.max_send_message_length", -1),
        ("grpc.max_metadata_size", limits.metadata_bytes_max),
        ("grpc.max_concurrent_streams", limits.streams_per_connection_max),
        # By default the window grows to 4 MiB and more, which any caller could fill for each of its calls.
        ("grpc.http2.bdp_probe", 0),
        ("grpc.http2.lookahead_bytes", memory.window_bytes),
        # Calls that wait while the event loop is busy. The library cancels some of them at random above the first
        # number, by default 1,000, and all above the second. server/calls.py refuses excess calls with an error.
        ("grpc.server.max_pending_requests", limits.requests_waiting_max),
        ("grpc.server.max_pending_requests_hard_limit", limits.requests_waiting_max),
        ("grpc.server_max_unrequested_time_in_server", PENDING_CALL_S_MAX),
        ("grpc.server_handshake_timeout_ms", HANDSHAKE_MS_MAX),
        ("grpc.max_connection_age_ms", CONNECTION_AGE_MS_MAX),
        *keepalive(10.0, 5.0),
        ("grpc.keepalive_permit_without_calls", 1),
        # By default the server ends a connection with too many pings between its own data, and with it all calls.
        # gRPC's clients send such pings when they measure the bandwidth while an answer takes long.
        ("grpc.http2.max_ping_strikes", 0),
    )
    make = fastest_server if implementation == "completion-queue" else aio_server
    return make(options, Reception(limits, memory))


def bind_grpc(server: grpc.aio.Server, address: str, tls: NodeTls | None) -> None:
    """Raises AddressUnavailable or StartupError if the address can't be bound."""
    for probe in bind(address, "gRPC"):  # gRPC reports no reason if binding fails; `bind` does
        probe.close()
    try:
        if tls is None:
            server.add_insecure_port(address)
        else:
            server.add_secure_port(address, tls.server_credentials())
    except RuntimeError as error:
        raise StartupError(f"gRPC can't listen on {address}: {error}") from error


def access_control(node: RunningNode, config: NodeConfig, cluster_secrets: ClusterSecrets) -> AccessControl:
    return AccessControl(
        rules=lambda: node.access_rules,
        are_rules_current=node.topology_contact.are_rules_current,
        cluster=node.settings.cluster,
        secrets=cluster_secrets,
        audit=event_log(get_logger("audit").info),
        needs_users=config.needs_users,
        clock=BootClock(),
    )


async def start_servers(
    node: RunningNode,
    engine: Engine,
    checks: ClusterChecks,
    config: NodeConfig,
    server: grpc.aio.Server,
    listeners: Sequence[socket.socket],
    stack: AsyncExitStack,
) -> None:
    """Start the gRPC server, and the HTTP server on `listeners`. `stack` stops the latter.

    Until the node is ready they refuse requests, and say why.
    """
    clock, access = BootClock(), access_control(node, config, checks.secrets)
    scrubs = ScrubReports(
        node_name=node.settings.node.name, scrubber=node.scrubber, unhealthy=lambda: node.describe().unhealthy_replicas
    )
    calls = GrpcCalls(
        check_ready=node.check_ready,
        cluster_id=lambda: node.topology_store.cluster_id,
        limits=node.settings.limits,
        clock=clock,
        supervisor=node.supervisor,
        access=access,
    )
    services = handlers(
        calls=calls,
        gateway=node.gateway,
        status_collector=node.cluster_status,
        key_explainer=node.key_explainer,
        admin_commands=node.admin_commands,
        access_commands=node.access_commands,
        scrub_reports=scrubs,
    )
    transport = node.transport
    assert isinstance(transport, NetworkTransport)
    server.add_generic_rpc_handlers((*services, transport.service()))
    await server.start()
    collector = NodeCollector(
        node=node,
        engine=engine,
        calls=calls.counters,
        rate_limited=access.rate_limits.refused,
        admission=calls.admission,
        refused_callers=checks.refused_callers,
        clock=clock,
    )
    rest = RestApi(
        calls=calls,
        services=services,
        cluster_id=lambda: node.topology_store.cluster_id,
        limits=node.settings.limits,
        browsers=BrowserPolicy(
            origins=config.cors_origins,
            host_names={name.lower() for name in (*config.http_host_names, parse_address(config.http_address)[0])},
            is_open=lambda: checks.tls is None and not node.access_rules.users,
        ),
        needs_certificate=config.tls_client_auth,
    )
    others = application(node, transport.accept_raft, checks, access, registry(collector))
    context = checks.tls.server_context if checks.tls else None
    await stack.enter_async_context(serving_http(others, rest.handle, listeners, context, config.memory))


async def drain(node: RunningNode, server: grpc.aio.Server, drain_timeout_s: float) -> None:
    """Report the node as not ready, complete the accepted requests, and stop, within about `drain_timeout_s`."""
    node.begin_drain()
    try:
        async with asyncio.timeout(drain_timeout_s):
            await asyncio.gather(server.stop(drain_timeout_s / 2), node.stop())
    except TimeoutError:
        get_logger("node").warning("drain_timed_out", timeout_s=drain_timeout_s)


def install_signal_handlers(signals: StopSignals) -> None:
    """SIGTERM stops or decommissions the node, depending on `on_sigterm`. The other signals always stop it."""
    log, loop = get_logger("node"), asyncio.get_running_loop()

    def receive(number: signal.Signals) -> None:
        log.info("signal_received", signal=number.name)
        (signals.terminate if number is signal.SIGTERM else signals.interrupt)()

    for number in stop_signals():
        loop.add_signal_handler(number, receive, number)


def make_shutdown(
    node: RunningNode, folder: DataFolder, config: NodeConfig, signals: StopSignals, stop: Callable[[], None]
) -> Shutdown:
    """The part that reacts to signals and to the removal of this node. It calls `stop` when the node should stop."""
    logger, clock = get_logger("node").bind(node=node.settings.node.name), BootClock()

    def handle(event: ShutdownEvent) -> None:
        match event:
            case SelfRemoved():
                folder.mark_left()
                reason = "the cluster has removed this node; its data directory gets a new node next"
                logger.warning("node_removed", reason=reason)
            case StopDecided(action):
                logger.info("node_stopping", action=action.value)
        stop()

    return Shutdown(
        signals=signals,
        policy=stop_policy(config, clock),
        decommission=node.decommission,
        clock=clock,
        supervisor=node.supervisor,
        warn=event_log(logger.warning),
        publish=handle,
    )


def stop_policy(config: NodeConfig, clock: Clock) -> StopPolicy:
    """Decides whether SIGTERM means a restart or a decommission."""
    if config.on_sigterm != "kubernetes":
        return FixedPolicy(StopAction.DECOMMISSION if config.on_sigterm == "leave" else StopAction.RESTART)
    name = parse_pod_name(config.name or "")
    assert name is not None, "NodeConfig checks this"
    assert config.kubernetes_api is not None, "NodeConfig checks this"
    stateful_set, ordinal = name
    account = ServiceAccount(config.kubernetes_account)
    api = StatefulSetApi(
        api=config.kubernetes_api, account=account, name=config.stateful_set or stateful_set, clock=clock
    )
    return KubernetesPolicy(ordinal, api)


async def wait_for_library_tasks() -> None:
    """Return when this is the only task, or after `LIBRARY_TASKS_S_MAX`.

    grpc prints a traceback for each of its tasks that is cancelled by the end of the event loop.
    """
    with suppress(TimeoutError):
        async with asyncio.timeout(LIBRARY_TASKS_S_MAX):
            while len(asyncio.all_tasks()) > 1:  # noqa: ASYNC110 - the tasks belong to libraries and set no event
                await asyncio.sleep(0.001)
