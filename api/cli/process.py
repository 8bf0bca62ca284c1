"""The process of a command. It turns exceptions into error messages and exit codes.

It imports very little, so that Ctrl-C is handled correctly during startup, too. See docs/reference/cli.md.
"""

import os
import sys
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from types import TracebackType
from typing import NoReturn

from .._internal.host.system import is_broken_pipe
from ..errors import RingholdError
from .errors import CommandFailed, ExitCode, print_error, report_failure
from .terminal_encoding import escape_in_streams

UNHELD_LOCK_MESSAGES = ("release unlocked lock", "cannot release un-acquired lock")


def run_process(main: Callable[[Sequence[str]], int]) -> NoReturn:
    """Run the command line of this process, then exit."""
    sys.excepthook = report_internal_error
    os.environ.setdefault("GRPC_VERBOSITY", "error")  # no line on stderr for each closed connection
    escape_in_streams()
    sys.exit(main(sys.argv[1:]))


def run_reporting(command: Callable[[], int]) -> int:
    """Run a command and return its exit code. An error is printed to stderr as one line."""
    try:
        with unmasked_interrupts():
            code = command()
        sys.stdout.flush()
    except (RingholdError, CommandFailed) as error:
        return report_failure(error)
    except KeyboardInterrupt:
        return ExitCode.INTERRUPTED
    except OSError as error:
        if not is_broken_pipe(error):
            raise
        sys.stdout = None  # its reader has closed the pipe, and Python would flush it at exit
        return ExitCode.FAILURE
    return code


@contextmanager
def unmasked_interrupts() -> Iterator[None]:
    """Raise the KeyboardInterrupt that `threading` hides if it arrives just as a wait releases or retakes its lock."""
    try:
        yield
    except RuntimeError as error:
        if isinstance(error.__context__, KeyboardInterrupt) and str(error) in UNHELD_LOCK_MESSAGES:
            raise KeyboardInterrupt from error
        raise


def report_internal_error(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
    """Print an unexpected exception as one line. With `python -X dev -m ringhold` the traceback is printed, too."""
    if issubclass(kind, KeyboardInterrupt):
        return
    if sys.flags.dev_mode:
        traceback.print_exception(kind, error, trace)
    print_error(f"internal error: {kind.__name__}: {error} (for a traceback, run `python -X dev -m ringhold …`)")
