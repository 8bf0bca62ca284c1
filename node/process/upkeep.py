"""The loops that only a real process has: they reload files, and look after descriptors, memory and the engine."""

from ...api._internal.wire.addresses import parse_address
from ..config import NodeConfig
from ..datadir.cluster_secret import (
    follow_secret_file,
)
from ..datadir.maintenance import maintain_engine
from ..logs import event_log, get_logger
from ..node import RunningNode
from ..runtime.clock import BootClock
from ..runtime.descriptors import DescriptorGuard
from ..runtime.reclaiming import keep_freed_memory, reclaim_memory
from ..server.http import ClusterChecks
from .startup import OpenedFolder, secret_file


def start_upkeep(node: RunningNode, opened: OpenedFolder, config: NodeConfig, checks: ClusterChecks) -> None:
    """Start the loops under the node's supervisor, which ends them."""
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
