"""The process of a command. It turns exceptions into error messages and exit codes.

It imports very little, so that Ctrl-C is handled correctly during startup, too. See docs/reference/cli.md.
"""

import atexit
import io
import os
import signal
import sys
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from types import TracebackType
from typing import NoReturn

from ...core.host.system import IS_POSIX, is_broken_pipe
from ..errors import RingholdError
from ..views.errors import AbortCode, CommandFailed, ExitCode, print_error, report_failure

UNHELD_LOCK_MESSAGES = ("release unlocked lock", "cannot release un-acquired lock")


def run_process(main: Callable[[Sequence[str]], int]) -> NoReturn:
    """Run the command line of this process, then exit."""
    sys.excepthook = report_internal_error
    os.environ.setdefault("GRPC_VERBOSITY", "error")  # no line on stderr for each closed connection
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.stdout.errors == "strict":
        sys.stdout.reconfigure(errors="backslashreplace")  # as stderr does, for a terminal that is not UTF-8
    is_interrupted = False

    @atexit.register  # before the exit functions of the command, so that it runs after them
    def end() -> None:
        if is_interrupted and IS_POSIX:
            end_by_sigint()

    code = main(sys.argv[1:])
    is_interrupted = code == ExitCode.INTERRUPTED and code is not AbortCode.ABORTED
    sys.exit(code)


def end_by_sigint() -> None:
    """Flush the output, and end this process by SIGINT. It returns in process 1, for which the kernel ignores that.

    A shell assumes that a command which exits after Ctrl-C has handled it, whatever the code, and continues its script.
    """
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # first, so that another Ctrl-C ends a flush that blocks
    for stream in filter(None, (sys.stdout, sys.stderr)):
        with suppress(OSError):  # Ctrl-C has also ended the reader of a pipe
            stream.flush()
    signal.raise_signal(signal.SIGINT)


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
def deferred_interrupt(has_arrived: Callable[[], bool]) -> Iterator[None]:
    """For a block with its own handler for SIGINT. After one, the command is interrupted however the block ends."""
    try:
        yield
    except (RingholdError, CommandFailed) as error:
        if not has_arrived():
            raise
        report_failure(error)
    if has_arrived():
        raise KeyboardInterrupt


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
