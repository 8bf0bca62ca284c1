"""Checks a request to open a local directory. Unlike directories.py, this module also loads on Windows."""

import os
import re
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING

from ...core.host.installation import has_nodes
from ...core.host.interpreter import NEEDS_POSIX
from ...core.host.system import IS_POSIX
from ...core.language.arguments import Duration, check_seconds
from ..errors import InvalidRequest, Reason

if TYPE_CHECKING:
    from .directories import DirectoryLease

MEMORY_NAME = re.compile(r"(?:file:)?:memory:[^/]*")
"""How SQLite and DuckDB name a database that is gone when it is closed."""


def lease_directory(
    given: str | os.PathLike[str], *, keep_alive: Duration | None = None, create: bool = True, upgrade: bool = True
) -> "DirectoryLease":
    """Opens a local directory for one client, and returns when its node serves. Raises RuntimeError.

    With `upgrade`, a node that this lease starts raises the directory to its own feature level.
    """
    if not has_nodes():
        remedy = "uninstall it, and run `pip install .` in a clone of Ringhold"
        raise ModuleNotFoundError(f"ringhold-client has no nodes and commands: {remedy}", name="ringhold.node")
    if not IS_POSIX:
        raise RuntimeError(NEEDS_POSIX)
    if not os.fspath(given):
        raise ValueError("the path of the directory is empty")
    keep_alive_s = None if keep_alive is None else check_seconds("keep_alive", keep_alive)
    if keep_alive_s is not None and not 0 <= keep_alive_s < inf:
        raise InvalidRequest(
            Reason.ARGUMENT_INVALID, f"keep_alive is {keep_alive_s} s, it must be finite and at least 0"
        )
    from ...core.local.locks import DirectoryError
    from .directories import DirectoryLease, directory_at, has_data

    path = Path(given).expanduser().resolve()
    if MEMORY_NAME.fullmatch(os.fspath(given)) and not os.path.exists(path):
        raise RuntimeError(
            f"Ringhold has no in-memory database, and {os.fspath(given)!r} would become a lasting directory: use a "
            "temporary directory, or in tests the pytest fixture `ringhold_client` (docs/guide/testing.md)"
        )
    lease = DirectoryLease(
        directory=directory_at(path), keep_alive_s=keep_alive_s, node_arguments=["--upgrade"] if upgrade else []
    )
    try:
        if not create and not has_data(path):
            raise RuntimeError(f"there is no database in {path}")
        lease.acquire()
    except (DirectoryError, OSError) as error:
        raise RuntimeError(f"can't open {path}: {error}") from None
    return lease
