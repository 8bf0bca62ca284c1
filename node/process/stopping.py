"""How a node process ends: signals, the choice between a restart and leaving the cluster, and the drain."""

import asyncio
import signal
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial

from ..base.runtime.clock import BootClock, Clock
from ..base.runtime.signals import stop_signals
from ..base.shutdown.kubernetes import KubernetesPolicy
from ..base.shutdown.policy import StopAction
from ..base.shutdown.shutdown import (
    FixedPolicy,
    SelfRemoved,
    Shutdown,
    ShutdownEvent,
    StopDecided,
    StopPolicy,
    StopSignals,
)
from ..config import NodeConfig
from ..logs import event_log, get_logger
from ..node import RunningNode
from ..server.http2.server import wait_until
from ..state.datadir.directory import DataDirectory
from .pod import stateful_set_api
from .servers import RunningServers

REQUESTS_SHARE = 0.75
"""The part of `drain_timeout_s` in which accepted requests may finish."""

LAST_RESPONSES_S_MIN = 0.25
"""gRPC clients have the rest of that time to read the last responses and disconnect, but at least this long."""

LIBRARY_TASKS_S_MAX = 0.5
"""How long the process waits at its end for the tasks of libraries."""


def install_signal_handlers(signals: StopSignals, on_sigterm: Callable[[], None] | None = None) -> None:
    """SIGTERM stops or decommissions the node, depending on its settings. The other signals always stop it."""
    log, loop = get_logger("node"), asyncio.get_running_loop()

    def receive(number: signal.Signals) -> None:
        log.info("signal_received", signal=number.name)
        ((on_sigterm or signals.terminate) if number is signal.SIGTERM else signals.interrupt)()

    for number in stop_signals():
        loop.add_signal_handler(number, receive, number)


def make_shutdown(
    node: RunningNode,
    directory: DataDirectory,
    config: NodeConfig,
    signals: StopSignals,
    stop: Callable[[ShutdownEvent], None],
) -> Shutdown:
    """The part that reacts to signals and to the removal of this node. It calls `stop` when the node should stop."""
    logger, clock = get_logger("node").bind(node=node.settings.node.name), BootClock()

    def handle(event: ShutdownEvent) -> None:
        match event:
            case SelfRemoved():
                directory.mark_left()
                reason = "the cluster has removed this node; its data directory gets a new node next"
                logger.warning("node_removed", reason=reason)
            case StopDecided(action):
                logger.info("node_stopping", action=action.value)
        stop(event)

    return Shutdown(
        signals=signals,
        policy=stop_policy(config, clock, partial(reachable_nodes, node)),
        decommission=node.rebalancing.decommission,
        guard=node.stop_guard,
        clock=clock,
        supervisor=node.supervisor,
        warn=event_log(logger.warning),
        publish=handle,
        outlasts_refusal=config.on_sigterm == "kubernetes",
    )


def reachable_nodes(node: RunningNode) -> list[str]:
    """The names of the other nodes that this one can reach."""
    topology = node.topology_store.current
    if topology is None:
        return []
    peers = [each for each in topology.nodes if each.id != node.settings.node.id]
    return [each.name for each in peers if node.replication.liveness.is_peer_alive(each.id)]


def stop_policy(config: NodeConfig, clock: Clock, live_peers: Callable[[], Iterable[str]]) -> StopPolicy:
    """Decides whether SIGTERM means a restart, a wait for the quorums, or a decommission."""
    if config.on_sigterm != "kubernetes":
        return FixedPolicy(StopAction(config.on_sigterm))
    return KubernetesPolicy(node=config.name, api=stateful_set_api(config, clock), live_peers=live_peers)


async def drain(node: RunningNode, servers: RunningServers, drain_timeout_s: float) -> None:
    """Become unready, send clients elsewhere, answer their requests and stop, within about `drain_timeout_s`."""
    node.begin_drain()
    server, requests_s = servers.grpc_server, drain_timeout_s * REQUESTS_SHARE
    loop = asyncio.get_running_loop()
    requests_end_at = loop.time() + requests_s
    finishing = loop.create_task(finish_requests(servers, requests_s))
    try:
        async with asyncio.timeout(drain_timeout_s):
            await node.stop(lambda: finishing)
            server.end_calls()
            await server.stop(max(requests_end_at - loop.time(), LAST_RESPONSES_S_MIN))
    except TimeoutError:
        get_logger("node").warning("drain_timed_out", timeout_s=drain_timeout_s)
    finally:
        finishing.cancel()
        await server.stop(None)


async def finish_requests(servers: RunningServers, timeout_s: float) -> None:
    """Return when no request of a client runs and no more can arrive, or after `timeout_s`."""
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s), asyncio.TaskGroup() as tasks:
            tasks.create_task(servers.direct.stop(timeout_s))
            await servers.grpc_server.drain()
            await wait_until(lambda: not servers.dispatcher.counters.in_flight)


async def wait_for_library_tasks() -> None:
    """Return when this is the only task, or after `LIBRARY_TASKS_S_MAX`.

    grpc prints a traceback for each of its tasks that is cancelled by the end of the event loop.
    """
    with suppress(TimeoutError):
        async with asyncio.timeout(LIBRARY_TASKS_S_MAX):
            while len(asyncio.all_tasks()) > 1:  # noqa: ASYNC110 - the tasks belong to libraries and set no event
                await asyncio.sleep(0.001)
