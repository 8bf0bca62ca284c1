"""Lets one key end a command that runs until it is stopped."""

import os
import select
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext

POLL_S = 0.1


@contextmanager
def ending_on_q() -> Iterator[None]:
    """The key `q` ends the block without an error. It interrupts as Ctrl-C does, so also a call that hangs."""
    is_pressed = threading.Event()
    has_ended = threading.Event()

    def listen(typed: Callable[[], bytes]) -> None:
        while not has_ended.is_set():
            if b"q" in typed().lower():
                is_pressed.set()
                interrupt_main_thread()
                return

    with keyboard() as typed:
        listener = threading.Thread(target=listen, args=(typed,), daemon=True)
        listener.start()
        try:
            yield
        except KeyboardInterrupt:
            if not is_pressed.is_set():
                raise
        finally:
            has_ended.set()
            listener.join()  # or it would take keys from the shell


def keyboard() -> AbstractContextManager[Callable[[], bytes]]:
    """Gives a function that waits up to POLL_S for keys. Without a terminal on stdin, there never are any."""
    return single_keys() if sys.stdin is not None and sys.stdin.isatty() else nullcontext(no_keys)


def no_keys() -> bytes:
    time.sleep(POLL_S)
    return b""


if sys.platform == "win32":
    import msvcrt

    def interrupt_main_thread() -> None:
        signal.raise_signal(signal.SIGINT)

    @contextmanager
    def single_keys() -> Iterator[Callable[[], bytes]]:
        yield lambda: msvcrt.getch() if msvcrt.kbhit() else no_keys()

else:
    import termios
    import tty

    def interrupt_main_thread() -> None:
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)

    @contextmanager
    def single_keys() -> Iterator[Callable[[], bytes]]:
        """During the block, the terminal passes on each key at once, and does not show it."""
        descriptor = sys.stdin.fileno()

        def typed() -> bytes:
            is_ready, _, _ = select.select([descriptor], [], [], POLL_S)
            return (os.read(descriptor, 64) or no_keys()) if is_ready else b""

        if not is_in_foreground(descriptor):  # a change of the terminal would stop this process
            yield no_keys
            return
        before = termios.tcgetattr(descriptor)
        tty.setcbreak(descriptor, termios.TCSANOW)
        try:
            yield typed
        finally:
            termios.tcsetattr(descriptor, termios.TCSAFLUSH, before)

    def is_in_foreground(descriptor: int) -> bool:
        try:
            return os.tcgetpgrp(descriptor) == os.getpgrp()
        except OSError:  # it is not the terminal that controls this process
            return False
