"""Signal handling before the event loop of a process starts, and after it has stopped.

This module imports very little, because it must run before the imports that take most of the start-up time. The command
of a container is process 1, for which the kernel ignores signals without a handler.
"""

import os
import signal
from collections.abc import Sequence
from types import FrameType

from ringhold.core.host.system import IS_POSIX, unblock_signal

SIGNAL_EXIT_CODE_BASE = 128
"""The exit code of a process that a signal ended is this plus the number of the signal, as in shells."""


def stop_signals() -> list[signal.Signals]:
    """The signals that stop a node. SIGHUP is excluded if it is ignored, as under `nohup`."""
    is_immune = signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    return [signal.SIGTERM, signal.SIGINT, *([] if is_immune else [signal.SIGHUP])]


def ignore_hangup_without_terminal() -> None:
    """Without a terminal that could close, SIGHUP is a request to reload, and no service manager would undo a stop.

    Call this at the start: when a terminal closes, it is gone before its signal arrives.
    """
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NONBLOCK))
    except OSError:
        signal.signal(signal.SIGHUP, signal.SIG_IGN)


def exit_on_signals(code: int) -> None:
    """From now on, exit immediately with `code` when a signal arrives: there is nothing to drain."""

    def leave(_number: int, _frame: FrameType | None) -> None:
        os._exit(code)

    for number in stop_signals():
        signal.signal(number, leave)


def prepare_for_signals(arguments: Sequence[str]) -> None:
    """Install signal handlers until the command of this command line installs its own.

    A node that is still starting exits with code 0, like one that has started. Other commands end like any process,
    even as process 1. The container image starts the command with SIGTERM blocked, so that an early signal is delivered
    here instead of being lost.
    """
    command = next((word for word in arguments if not word.startswith("-")), None)
    if command in ("serve", "dev") and IS_POSIX:
        ignore_hangup_without_terminal()
    if command == "serve" and IS_POSIX:
        exit_on_signals(0)
    elif os.getpid() == 1:
        signal.signal(signal.SIGTERM, lambda number, _: os._exit(SIGNAL_EXIT_CODE_BASE + number))
    unblock_signal(signal.SIGTERM)


def interrupt_at_end_of_stdin() -> None:
    """Send SIGINT to this process when its stdin closes, which happens when the process at the other end is killed."""
    import threading

    def wait_for_end() -> None:
        while os.read(0, 1024):
            pass
        os.kill(os.getpid(), signal.SIGINT)

    threading.Thread(target=wait_for_end, daemon=True, name="end of stdin").start()


def exit_text(code: int | None) -> str:
    """Describe how a process ended.

    >>> exit_text(1), exit_text(-9)
    ('exited with code 1', 'was killed by SIGKILL')
    """
    if code is not None and code < 0:
        names = {number.value: number.name for number in signal.Signals}  # most real-time signals have none
        return f"was killed by {names.get(-code, f'signal {-code}')}"
    return f"exited with code {code}"
