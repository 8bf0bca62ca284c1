"""Commands of `ringhold` in processes that start fast.

A new interpreter spends about a second of CPU time on imports, and the tests start hundreds of nodes. These processes
are forked from one that has the imports behind it. Everything after them is the same.
"""

import multiprocessing
import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from multiprocessing.context import ForkServerContext
from pathlib import Path

IMPORTED = [
    "ringhold.node.cli.root",
    "ringhold.node.cli.commands.serve",
    "ringhold.node.process.lifetime",
    "ringhold.node.state.storage.rocksdb.engine",
    "ringhold.node.state.storage.sqlite.engine",
    "ringhold.node.cli.settings",
    "ringhold.node.cli.app",
    "ringhold.node.process.supervision",
    "ringhold.api.client._blocking.client",
    "ringhold.api.backup.restoring",
]


class ForkedProcess:
    """A running command, with the part of subprocess.Popen's interface that tests need. It ends with this process."""

    def __init__(
        self, arguments: Sequence[str], environment: Mapping[str, str], log: Path, errors: Path | None = None
    ) -> None:
        self.arguments = arguments
        self._process = fork_server().Process(
            target=run_command, args=(list(arguments), dict(environment), str(log), str(errors or log)), daemon=True
        )
        self._process.start()
        assert self._process.pid is not None
        self.pid = self._process.pid

    @property
    def returncode(self) -> int | None:
        return self._process.exitcode

    def poll(self) -> int | None:
        return self._process.exitcode

    def kill(self) -> None:
        self._process.kill()

    def wait(self, timeout_s: float | None = None) -> int:
        """Return the exit code, which is negative after a signal. Raises subprocess.TimeoutExpired."""
        self._process.join(timeout_s)
        if self._process.exitcode is None:
            raise subprocess.TimeoutExpired(list(self.arguments), timeout_s or 0)
        return self._process.exitcode


def fork_server() -> ForkServerContext:
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload(IMPORTED)
    return context


def run_command(arguments: Sequence[str], environment: Mapping[str, str], log: str, errors: str) -> None:
    """Called in the new process. Its stdout is appended to `log`, and its stderr to `errors`."""
    for stream, path in ((0, os.devnull), (1, log), (2, errors)):
        opened = os.open(path, os.O_RDWR | os.O_APPEND | os.O_CREAT)
        os.dup2(opened, stream)
        os.close(opened)
    run_main(arguments, environment)


def run_main(arguments: Sequence[str], environment: Mapping[str, str]) -> None:
    """Runs a command as the main program of this process. Raises SystemExit."""
    os.environ.clear()
    os.environ.update(environment)
    sys.argv = ["ringhold", *arguments]
    from ringhold.__main__ import run

    run()
