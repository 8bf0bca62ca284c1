"""Tells which command keeps a database in a directory, so that no other creates a second, empty one next to it.

`Client.local` and `ringhold serve` keep one node in the directory itself, and open each other's. `ringhold dev` and
`LocalCluster` keep their nodes in the subdirectories node-1, node-2 and so on. A directory can hold both kinds, and
each command then opens its own. See docs/guide/local.md.

These functions raise nothing. A directory that can't be read counts as empty, because opening it reports the reason.
"""

import os
import shlex
from pathlib import Path

IDENTITY_FILE = "identity.json"
DEV_NODES_MAX = 9
DEV_NODES_DEFAULT = 3


def holds_node(directory: Path) -> bool:
    """Whether `Client.local` or `ringhold serve` has data here.

    A lock file does not count, because a start that failed leaves one.
    """
    # With `serve --processes`, the data of the first process may have been removed while the second still has its own.
    return any(os.path.exists(directory / name) for name in (IDENTITY_FILE, f"process-2/{IDENTITY_FILE}"))


def dev_nodes(directory: Path) -> list[Path]:
    """The data directories of the nodes that `ringhold dev` has created here."""
    nodes = (directory / f"node-{number}" for number in range(1, DEV_NODES_MAX + 1))
    return [node for node in nodes if os.path.exists(node / IDENTITY_FILE)]


def belongs_to_dev(directory: Path) -> bool:
    """Whether the only database here is that of `ringhold dev`."""
    return bool(dev_nodes(directory)) and not holds_node(directory)


def dev_command(directory: Path) -> str:
    """The command that starts the nodes in a directory of `ringhold dev`."""
    command = f"ringhold dev --data-dir {shlex.quote(str(directory))}"
    nodes = len(dev_nodes(directory))
    return command if nodes == DEV_NODES_DEFAULT else f"{command} --nodes {nodes}"
