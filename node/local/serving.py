"""Configures and runs the node of a local directory. See docs/guide/local.md."""

import asyncio
import os
import secrets
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from ...api.errors import RingholdError
from ...api.proto.ringhold.v1.cluster_pb2 import ChangeRequest, ClusterOperation
from ...core.host.durability import write_durably
from ...core.host.installation import version_conflict
from ...core.local.locks import TOKEN_FILE, boot_id, network_namespace
from ...ring.topology import FEATURE_LEVEL
from ..base.runtime.clock import BootClock
from ..base.runtime.event_loop import NodeEventLoop
from ..base.runtime.garbage_collector import collect_rarely
from ..base.shutdown.shutdown import StopSignals
from ..config import NodeConfig
from ..logs import configure_logs, get_logger
from ..node import RunningNode
from ..process.lifetime import Embedding, run_node
from ..process.startup import STARTUP_ERRORS, StartupError
from ..state.datadir.cluster_secret import SECRET_FILE, create_cluster_secret, restrict_access
from ..state.datadir.directory import read_identity
from ..state.datadir.disk_space import DirectoryDevice
from ..state.datadir.process_directories import further_members
from .children import HOST, reserved_port
from .lifetime import Lifetime

READY_POLL_S = 0.005
UPGRADE_TIMEOUT_S = 20.0


def serve_directory(directory: Path, lifetime: Lifetime, *, upgrade: bool) -> int:
    """Runs the node until `lifetime` stops it, and returns the exit code."""
    collect_rarely()
    configure_logs("warning", "text")
    token = secrets.token_hex(32)
    signals = StopSignals()
    location = {"boot": boot_id(), "network": network_namespace()}

    async def announce(node: RunningNode) -> None:
        lifetime.stop_with(partial(asyncio.get_running_loop().call_soon_threadsafe, signals.interrupt))
        while not node.is_ready:  # noqa: ASYNC110 - the node has no event for it
            await asyncio.sleep(READY_POLL_S)
        if upgrade and node.topology_store.topology.feature_level < FEATURE_LEVEL:
            await raise_feature_level(node)
        lifetime.report(grpc=node.settings.node.grpc_address, token=token, pid=os.getpid(), **location)

    try:
        with reserved_port() as grpc, reserved_port() as http, asyncio.Runner(loop_factory=NodeEventLoop) as runner:
            config = prepare_directory(directory, token, [each.getsockname()[1] for each in (grpc, http)])
            return runner.run(run_node(config, embedding=Embedding(signals, announce)))
    except (StartupError, OSError, *STARTUP_ERRORS) as error:
        lifetime.report(error=str(error))
        return 1


def prepare_directory(directory: Path, token: str, ports: Sequence[int]) -> NodeConfig:
    """Writes the secrets, and returns the node's settings. Raises StartupError, OSError and STARTUP_ERRORS."""
    if conflict := version_conflict():
        raise StartupError(conflict)
    identity = read_identity(directory)
    if identity and (identity.left or (identity.former and not identity.cluster_id) or further_members(directory)):
        raise StartupError("it belongs to a cluster of several nodes: start it with `ringhold serve`")
    DirectoryDevice(directory, None).release_ballast()
    token_file = directory / TOKEN_FILE
    secret_file = directory / SECRET_FILE
    if identity is None:
        create_cluster_secret(secret_file)
    if not secret_file.exists():  # it is kept elsewhere, and `ringhold serve` must not find a wrong one here later
        secret_file = token_file
    restrict_access(secret_file)  # as `serve` does: git and zip files don't keep its mode
    write_durably(token_file, token.encode())
    return NodeConfig(
        data_dir=directory,
        grpc=f"{HOST}:{ports[0]}",
        http=f"{HOST}:{ports[1]}",
        name=identity.name if identity else "local",
        cluster=identity.cluster if identity else "ringhold",
        engine="rocksdb" if identity and identity.engine == "rocksdb" else "sqlite",
        cluster_secret_file=secret_file,
        owner_token_file=token_file,
    ).within_memory(given=())


async def raise_feature_level(node: RunningNode) -> None:
    """Does what `ringhold cluster upgrade` does. If that fails, as on a full disk, the data must stay readable."""
    request = ChangeRequest(operations=[ClusterOperation(raise_feature_level=True)])
    try:
        await node.rebalancing.admin_commands.execute(request, BootClock().now() + UPGRADE_TIMEOUT_S)
    except RingholdError as error:
        get_logger("node").warning("feature_level_not_raised", reason=error.message)
