"""`dev`: runs a local cluster with one process per node."""

import os
import re
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from ringhold.api.cli.declarations import Commands, option
from ringhold.api.views.errors import CommandFailed, ExitCode, UsageError, cannot_read, check_nodes_run_here
from ringhold.core.text.listing import count_text

if TYPE_CHECKING:
    from ...local.children import LocalNode
    from ..processes import ReportLine

COLOURS = (36, 33, 35, 32, 34, 31)  # ANSI colour codes, one per node


app = Commands("Nodes")


@app.subcommand(
    "dev",
    "ringhold dev",
    "ringhold dev --nodes 5 --data-dir ~/ringhold-data",
    "RINGHOLD_LOG_LEVEL=debug ringhold dev --nodes 1 --base-port 6000",
)
def dev(
    nodes: Annotated[int, option("--nodes N", "Number of nodes.", min=1, max=9)] = 3,
    base_port: Annotated[
        int, option("--base-port PORT", "First port. Each node uses two: gRPC, then HTTP.", min=1, max=65_535)
    ] = 50_051,
    data_dir: Annotated[
        Path | None, option("--data-dir DIR", "Keep the data here. If omitted, it is deleted at the end.")
    ] = None,
) -> None:
    """Run a local cluster for development.

    The cluster runs until Ctrl-C. When all nodes serve, `ready` and the endpoints are printed to stdout. The logs go to
    stderr, and so does the address of the console; each line starts with the name of its node. There is no time limit
    for the start: slow nodes are reported every 15 seconds.

    The nodes are named node-1, node-2 and so on, and use all settings in the environment except TLS. With two nodes,
    the replication factor is 2. If you reuse a `--data-dir`, start the same number of nodes.

    Ctrl-C or SIGTERM stops all nodes, and a second signal kills them. If one node exits, the others keep running.
    """
    check_nodes_run_here()
    if base_port + 2 * nodes - 1 > 65_535:
        raise UsageError(f"from port {base_port} on, the nodes need ports above 65535")
    import asyncio

    from ...local.children import local_nodes

    with data_directory(data_dir, nodes) as directory:
        raise typer.Exit(asyncio.run(run_dev(local_nodes(directory, range(base_port, base_port + 2 * nodes)))))


async def run_dev(nodes: "Sequence[LocalNode]") -> int:
    """Run the nodes until a signal arrives or all of them have exited. Returns the exit code."""
    from ...config import REPLICATION_FACTOR_DEFAULT
    from ..processes import NodeProcesses, finishes_before, stop_on_signals

    # With fewer nodes than replicas, a cluster is never healthy, unless it is a single node.
    is_small = 1 < len(nodes) < REPLICATION_FACTOR_DEFAULT and "RINGHOLD_REPLICATION_FACTOR" not in os.environ
    arguments = ["--replication-factor", str(len(nodes))] if is_small else []
    cluster = NodeProcesses(nodes=nodes, report=(report := line_reporter()), arguments=arguments)
    stop = stop_on_signals(cluster)
    async with cluster:
        if await finishes_before(cluster.wait_until_ready(), stop):
            if has_console():  # not to stdout, which scripts read
                report(nodes[0].name, f"the console is at http://{nodes[0].http}/")
            typer.echo(f"ready {','.join(cluster.endpoints)}")
            if await finishes_before(cluster.wait_until_exited(), stop):
                raise CommandFailed("all nodes have exited")
        raise_if_failed(await cluster.stop())
    return ExitCode.OK


def has_console() -> bool:
    """Whether the nodes serve the console. They inherit RINGHOLD_CONSOLE, and have already validated it."""
    from pydantic import TypeAdapter

    return TypeAdapter(bool).validate_python(os.environ.get("RINGHOLD_CONSOLE") or True)


def raise_if_failed(failures: Sequence[str]) -> None:
    if failures:
        raise CommandFailed(f"some nodes did not stop cleanly: {'; '.join(failures)}")


@contextmanager
def data_directory(given: Path | None, nodes: int) -> Iterator[Path]:
    """The parent of the nodes' data directories: the given directory, or a temporary one that is deleted at the end.

    Raises CommandFailed if it belongs to another command, has another number of nodes, or one that a node would reject.
    """
    from ...state.datadir.directory import IDENTITY_FILE, DataDirectory
    from ...state.datadir.mix_ups import refusal_for_dev
    from ...state.datadir.ownership import check_user
    from ...state.storage.directory_lock import DataDirectoryError

    if given is None:
        with tempfile.TemporaryDirectory(prefix="ringhold-dev-") as directory:
            yield Path(directory)
        return
    if refusal := refusal_for_dev(given):
        raise CommandFailed(refusal)
    try:
        existing = sum(bool(re.fullmatch(r"node-[1-9]", path.name)) for path in given.iterdir())
    except FileNotFoundError:
        existing = 0
    except OSError as error:
        raise cannot_read(str(given), error) from error
    if existing not in (0, nodes):
        raise UsageError(f"{given} holds a cluster of {count_text(existing, 'node')}: add --nodes {existing}")
    try:  # here, so that the reason is not hidden among the logs of the nodes
        for identity_file in sorted(given.glob(f"node-[1-9]/{IDENTITY_FILE}")):
            check_user(identity_file.parent)
            with closing(DataDirectory(identity_file.parent)) as node_directory:
                node_directory.identity()  # raises if a node would reject the directory
    except DataDirectoryError as error:
        raise CommandFailed(str(error)) from error
    yield given


def line_reporter() -> "ReportLine":
    """A function that writes a node's log line to stderr after the node's name, which is coloured on a terminal."""
    is_coloured = sys.stderr.isatty() and "NO_COLOR" not in os.environ

    def report(name: str, line: str) -> None:
        if is_coloured:
            number = int(name.rpartition("-")[2])
            name = f"\x1b[{COLOURS[number % len(COLOURS)]}m{name}\x1b[0m"
        typer.echo(f"{name} | {line}", err=True)

    return report
