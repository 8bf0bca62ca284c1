"""Runs a command of `ringhold` on a pseudo-terminal of 80 columns, and shows what a user would see."""

import os
import select
import subprocess
import sys
import termios
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress

import pyte

from .nodes import STOP_TIMEOUT_S, wait_until

ROWS, COLUMNS = 50, 80
ON_TERMINAL = "import os, sys; os.login_tty(0); os.execv(sys.executable, [sys.executable, *sys.argv[1:]])"
"""Makes stdin the controlling terminal of a new session, so that Ctrl-C becomes a signal."""

UP, CTRL_C, CTRL_D, CTRL_R = "\x1b[A", "\x03", "\x04", "\x12"


class Terminal(pyte.Screen):
    """The screen and the keyboard of a process."""

    def __init__(self, descriptor: int, process: "subprocess.Popen[bytes]") -> None:
        super().__init__(COLUMNS, ROWS)
        self._descriptor = descriptor
        self._process = process
        self._stream = pyte.ByteStream(self)

    def type(self, keys: str) -> None:
        os.write(self._descriptor, keys.encode())

    def write_process_input(self, data: str) -> None:
        """Answers the question for the position of the cursor."""
        self.type(data)

    def shown(self) -> list[str]:
        """The lines on the screen, up to the last one with text."""
        with suppress(OSError):  # the process has ended
            while select.select([self._descriptor], [], [], 0)[0] and (output := os.read(self._descriptor, 65_536)):
                self._stream.feed(output)
        return "\n".join(line.rstrip() for line in self.display).rstrip().splitlines()

    def wait_for(self, condition: Callable[[list[str]], object]) -> list[str]:
        """Wait until the lines on the screen meet a condition, and return them."""
        try:
            wait_until(lambda: condition(self.shown()), "the screen is as expected")
        except AssertionError as error:
            error.add_note("\n".join(self.shown()))
            raise
        return self.shown()

    def wait_for_end(self, *lines: str) -> list[str]:
        """Wait until these are the last lines on the screen."""
        return self.wait_for(lambda shown: shown[-len(lines) :] == list(lines))

    def exit_code(self) -> int:
        self.wait_for(lambda _: self._process.poll() is not None)
        return self._process.wait()


@contextmanager
def on_terminal(arguments: Sequence[str], environment: Mapping[str, str]) -> Iterator[Terminal]:
    """Run `ringhold` with these arguments during the block."""
    ours, theirs = os.openpty()
    termios.tcsetwinsize(theirs, (ROWS, COLUMNS))
    inherited = {name: value for name, value in os.environ.items() if name not in {"COLUMNS", "LINES"}}
    process = subprocess.Popen(
        [sys.executable, "-c", ON_TERMINAL, "-m", "ringhold", *arguments],
        stdin=theirs,
        env={**inherited, "TERM": "xterm", **environment},
    )
    os.close(theirs)
    try:
        yield Terminal(ours, process)
    finally:
        process.kill()
        process.wait(STOP_TIMEOUT_S)
        os.close(ours)
