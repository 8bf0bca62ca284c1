"""Keeps `serve` and `dev` from creating a second, empty database in each other's directory.

The records would seem lost, and new ones would go where the other command does not see them.
"""

import shlex
from collections.abc import Sequence
from pathlib import Path

from ringhold.core.local.layouts import belongs_to_dev, dev_command, dev_nodes, holds_node


def refusal_for_serve(directory: Path, *, seeds: Sequence[str], bootstrap_expect: int | None) -> str | None:
    """Why `serve` must not start here, or None. A node that only joins a cluster creates no database, so it may."""
    only_joins = bool(seeds) and not bootstrap_expect
    if only_joins or not belongs_to_dev(directory):
        return None
    return (
        f"the data directory {directory} belongs to `ringhold dev`: run `{dev_command(directory)}`, "
        "or give this node a directory of its own"
    )


def refusal_for_dev(directory: Path) -> str | None:
    """Why `dev` must not start here, or None."""
    if dev_nodes(directory) or not holds_node(directory):
        return None
    resolved = directory.resolve()
    if resolved in dev_nodes(resolved.parent):
        return f"{directory} is the directory of one node: run `{dev_command(resolved.parent)}`"
    return (
        f"{directory} belongs to `Client.local` or `ringhold serve`: run "
        f"`ringhold serve --data-dir {shlex.quote(str(directory))}`, or give `dev` a directory of its own"
    )
