"""Entry point of the `ringhold` command."""

from collections.abc import Sequence
from typing import NoReturn

from ...api.cli.process import run_process, run_reporting


def run() -> NoReturn:
    """Run the command line of this process, then exit. Called by `__main__.py`."""
    run_process(main)


def main(arguments: Sequence[str]) -> int:
    """Run a command line and return its exit code. An error is printed to stderr as one line."""

    def load_and_run() -> int:
        from .root import PROGRAM  # here, so that Ctrl-C during the imports is handled, too

        return PROGRAM.run(arguments)

    return run_reporting(load_and_run)
