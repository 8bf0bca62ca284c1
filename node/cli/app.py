"""Entry point of the `ringhold` command. It turns exceptions into error messages and exit codes.

It imports very little, so that Ctrl-C is handled correctly during startup, too. See docs/cli.md.
"""

import os
import sys
import traceback
from collections.abc import Sequence
from types import TracebackType
from typing import NoReturn

from ...api.cli.errors import CommandFailed, ExitCode, print_error, report_failure
from ...api.cli.terminal_encoding import escape_in_streams
from ...api.errors import RingholdError
from ...api.system import is_broken_pipe


def run() -> NoReturn:
    """Run the command line of this process, then exit. Called by `__main__.py`."""
    sys.excepthook = report_internal_error
    os.environ.setdefault("GRPC_VERBOSITY", "error")  # no line on stderr for each closed connection
    escape_in_streams()
    sys.exit(main(sys.argv[1:]))


def main(arguments: Sequence[str]) -> int:
    """Run a command line and return its exit code. An error is printed to stderr as one line."""
    try:
        from .root import run_command

        code = run_command(arguments)
        sys.stdout.flush()
    except (RingholdError, CommandFailed) as error:
        return report_failure(error)
    except KeyboardInterrupt:
        return ExitCode.INTERRUPTED
    except OSError as error:
        if not is_broken_pipe(error):
            raise
        return handle_broken_pipe()
    return code


def handle_broken_pipe() -> int:
    """The reader of stdout closed the pipe. Drop stdout, so that Python does not flush it at exit."""
    sys.stdout = None
    return ExitCode.FAILURE


def report_internal_error(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
    """Print an unexpected exception as one line. With `python -X dev -m ringhold` the traceback is printed, too."""
    if issubclass(kind, KeyboardInterrupt):
        return
    if sys.flags.dev_mode:
        traceback.print_exception(kind, error, trace)
    print_error(f"internal error: {kind.__name__}: {error} (for a traceback, run `python -X dev -m ringhold …`)")
