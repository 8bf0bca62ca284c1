"""The life of a node process, from its start to its exit code, in the order in which things happen."""

import asyncio
import sys
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from typing import Any

from ...core.text.addresses import parse_address
from ...gossip.authentication import RequestSender
from ...gossip.http import ClusterGuard, HttpGossipTransport
from ..base.runtime.clock import BootClock
from ..base.runtime.descriptors import DescriptorGuard
from ..base.runtime.garbage_collector import freeze_existing_objects
from ..base.runtime.reclaiming import keep_freed_memory, reclaim_memory
from ..base.shutdown.shutdown import SelfRemoved, ShutdownEvent, StopSignals
from ..cluster.membership.identity_conflict import GenerationTooLow
from ..cluster.peers.unauthenticated_callers import UnauthenticatedCallers
from ..config import NodeConfig
from ..logs import event_log, get_logger
from ..node import RunningNode
from ..server.grpc.standard_services import add_standard_services
from ..server.http import ClusterChecks
from ..server.listeners import bind
from ..state.datadir.cluster_secret import (
    follow_secret_file,
)
from ..state.datadir.directory import DataDirectory
from ..state.datadir.disk_space import DirectoryDevice
from ..state.datadir.maintenance import maintain_engine
from ..state.datadir.verification import write_damage_note
from ..state.storage.checksums import Damaged
from .connection_renewal import renew_connections
from .earlier_openness import check_no_client_is_cut_off
from .environment import learned_addresses, make_node
from .first_users import create_first_users, read_first_users
from .old_directory import check_is_no_rolling_upgrade, pin_minimum_level
from .owner_token import check_is_only_node
from .pod import start_pod_upkeep, with_zone
from .servers import BoundPorts, bind_grpc, make_grpc_server, start_servers
from .startup import (
    STARTUP_ERRORS,
    OpenedDirectory,
    StartupError,
    check_has_seeds,
    check_is_no_copy,
    open_cluster_secrets,
    open_storage,
    open_tls,
    prepare_process,
    secret_file,
)
from .stopping import drain, install_signal_handlers, make_shutdown, wait_for_library_tasks
from .supervisor_link import SupervisorLink


@dataclass(frozen=True, slots=True)
class Embedding:
    """Controls the node of a local directory: `signals` stop it, and `announce` runs at its start."""

    signals: StopSignals
    announce: Callable[[RunningNode], Coroutine[Any, Any, None]]


@dataclass(slots=True)
class RunResult:
    """Why a run of the node ends.

    `failure` is set if a part has failed, and `is_removed` if the cluster has removed the node. `newer_generation` is
    set if other nodes know a later generation of this node: it must restart with a generation above that one.
    """

    stop_requested: asyncio.Event = field(default_factory=asyncio.Event)
    failure: str = ""
    is_removed: bool = False
    newer_generation: int | None = None

    def fail(self, part: str, error: BaseException) -> None:
        """End the run, because a part can't continue."""
        log = get_logger("node")
        if isinstance(error, GenerationTooLow):
            log.warning("restarting_with_newer_generation", reason=str(error))
            self.newer_generation = error.generation
        else:
            log.error("node_failed", part=part, error=error_text(error), exc_info=error)
            self.failure = f"{part} has failed: {error_text(error)}"
        self.stop_requested.set()

    def stop(self, event: ShutdownEvent) -> None:
        """End the run, because of a signal or the removal of the node."""
        if isinstance(event, SelfRemoved):
            self.is_removed = True
        self.stop_requested.set()

    def log_end(self) -> None:
        """Write the last line of the log. It repeats why the node stopped by itself, because the drain logs, too."""
        log = get_logger("node")
        if self.failure:
            log.error("node_stopped", reason=self.failure)
        elif self.is_removed:
            log.warning("node_stopped", reason="the cluster has removed this node")
        else:
            log.info("node_stopped")


def error_text(error: BaseException) -> str:
    """The message of an error for the operator, after its type unless it is a StartupError."""
    return str(error) if isinstance(error, StartupError) else f"{type(error).__name__}: {error}"


async def run_node(
    config: NodeConfig, link: SupervisorLink | None = None, *, embedding: Embedding | None = None
) -> int:
    """Run a node until it is stopped or has left. Returns the exit code: 1 if a part failed. Raises StartupError."""
    try:
        result = await run_generations(config, link, embedding)
    finally:
        if link is not None and (error := sys.exception()):  # the caller prints it as the last line of this process
            link.report_failure(error_text(error))
    await wait_for_library_tasks()
    result.log_end()
    if link is not None and result.failure:
        link.report_failure(result.failure)
    return 1 if result.failure else 0


async def run_generations(config: NodeConfig, link: SupervisorLink | None, embedding: Embedding | None) -> RunResult:
    """Run the node, and again whenever it needs a newer generation. Returns the last result. Raises StartupError."""
    prepare_process()
    log = get_logger("node")
    if config.is_exposed:
        log.warning("node_insecure", reason="other machines can connect to this node, and nothing is encrypted")
    signals = embedding.signals if embedding else StopSignals()
    if embedding is None:
        # systemd signals all processes of a service, and the supervisor forwards its own signal. That is no second one.
        install_signal_handlers(signals, on_sigterm=signals.graceful.set if link else None)
    try:
        result = await run_once(config, signals, link, embedding, above_generation=0)
        while result.newer_generation is not None:
            result = await run_once(config, signals, link, embedding, above_generation=result.newer_generation)
    except STARTUP_ERRORS as error:
        raise StartupError(str(error)) from error
    except Damaged as error:
        raise StartupError(
            f"a record that describes the node itself in {config.data_dir} is damaged: {error}"
        ) from error
    return result


async def run_once(
    config: NodeConfig,
    signals: StopSignals,
    link: SupervisorLink | None,
    embedding: Embedding | None,
    above_generation: int,
) -> RunResult:
    """Run and drain a node with a generation above `above_generation`. Raises StartupError, Damaged, STARTUP_ERRORS."""
    result, warn = RunResult(), event_log(get_logger("node").warning)
    async with AsyncExitStack() as stack:
        tls = open_tls(config)
        first_users = read_first_users(config.first_users_dir) if config.first_users_dir else None
        DirectoryDevice(config.data_dir, config.disk_reserve_bytes).release_ballast()  # makes room on a full disk
        directory = DataDirectory(config.data_dir)
        stack.callback(directory.close)
        await check_is_no_rolling_upgrade(config, directory, tls)  # also refuses format 1, which has no cluster secret
        server = make_grpc_server(config.limits, config.memory)
        stack.push_async_callback(server.stop, None)  # releases the port if the start fails
        bind_grpc(server, config.grpc, tls)
        listeners = [stack.enter_context(listener) for listener in bind(config.http, "HTTP")]
        directory.publish_http_address("https" if tls else "http", *parse_address(config.http))
        cluster_secrets = open_cluster_secrets(config)
        opened = open_storage(directory, config, above_generation, tls, stack)
        check_settings(config, opened)
        config = await with_zone(config, opened)
        guard = ClusterGuard(config.cluster, opened.identity.cluster_id)
        refused_callers = UnauthenticatedCallers(warn=warn, clock=BootClock())
        exchange = HttpGossipTransport(
            guard=guard, sender=RequestSender(cluster_secrets), tls=tls.http_to_cluster() if tls else None
        )
        stack.push_async_callback(exchange.close)
        await check_is_no_copy(config, opened, exchange, above_generation)
        pin_minimum_level(opened)
        checks = ClusterChecks(guard, cluster_secrets, refused_callers, learned_addresses(config, exchange), tls)

        def note_damage_and_fail(part: str, error: BaseException) -> None:
            write_damage_note(directory, opened.engine)
            result.fail(part, error)

        health = await add_standard_services(server)
        node = make_node(
            config, opened, checks, exchange, health, note_damage_and_fail, is_embedded=embedding is not None
        )
        await secure_node_id(node, opened)
        servers = await start_servers(node, opened.engine, checks, config, BoundPorts(server, listeners), stack, link)
        start_upkeep(node, opened, config, checks)
        start_pod_upkeep(node, directory, config, signals.graceful)
        node.supervisor.spawn("connection renewal", renew_connections(node, server, BootClock()))
        if first_users is not None:
            node.supervisor.spawn("first users", create_first_users(node, first_users, BootClock(), warn))
        try:
            await node.start(servers.peer_server)
            freeze_existing_objects()
            make_shutdown(node, directory, config, signals, result.stop).start()
            if link is not None:
                node.supervisor.spawn("reports to the supervisor", link.report(node, BootClock()))
            if embedding is not None:
                node.supervisor.spawn("announcement", embedding.announce(node))
            await result.stop_requested.wait()
        finally:
            await drain(node, servers, config.drain_timeout_s)
    return result


def check_settings(config: NodeConfig, opened: OpenedDirectory) -> None:
    """Raises StartupError if the settings for access or the seeds don't fit the directory."""
    if config.owner_token_file:
        check_is_only_node(opened)
    check_no_client_is_cut_off(config, opened)
    check_has_seeds(config, opened)


async def secure_node_id(node: RunningNode, opened: OpenedDirectory) -> None:
    """Make the start of a node without a cluster durable, before a founder can put its id in a topology.

    After a crash, an empty engine would look like a removed one, and the node would get a new id (`EngineOpener`).
    """
    if not opened.identity.formed:
        node.membership.save_start()
        await opened.engine.sync()


def start_upkeep(node: RunningNode, opened: OpenedDirectory, config: NodeConfig, checks: ClusterChecks) -> None:
    """Start the loops of a real process, which reload files and manage descriptors, memory and the engine."""
    logger, clock, spawn = get_logger("node"), BootClock(), node.supervisor.spawn
    log, warn = event_log(logger.info), event_log(logger.warning)
    following = follow_secret_file(secret_file(config), checks.secrets, clock=clock, log=log, warn=warn)
    spawn("cluster secret file", following)
    if checks.tls is not None:
        host, _ = parse_address(config.grpc_address)
        spawn("certificate files", checks.tls.follow_files(host, clock=clock, log=log, warn=warn))
    spawn("learned addresses", checks.addresses.run())
    ports = [parse_address(address)[1] for address in (config.grpc, config.http)]
    spawn("descriptors", DescriptorGuard(ports=ports, memory=node.settings.memory, clock=clock, warn=warn).run())
    keep_freed_memory(node.settings.memory.freed_bytes)
    spawn("memory", reclaim_memory(node.settings.memory.total_bytes, clock))
    spawn("engine maintenance", maintain_engine(opened.engine, clock, lambda: opened.sequenced.position.sequence))
