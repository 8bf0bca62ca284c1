"""Runs the child process that writes a table (table_writer.py), and reads its output in a thread."""

import json
import os
import subprocess
import sys
import threading
from queue import SimpleQueue
from typing import IO

from ..tables import TableFailed, TablePart
from . import table_writer
from .table_writer import FRAME, TableOrder

PARTS_AHEAD_MAX = 16

STARTS_MAX = 3
"""A child fails before its first part if the engine deletes a file while the child opens the database."""

NICENESS = 10
"""Requests come first. With a much higher value, a busy machine would copy tables more slowly than rows."""


class ChildExport:
    """A TableExport. `thread` ends after the child has."""

    def __init__(self, order: TableOrder) -> None:
        self._order = order
        self._parts: SimpleQueue[TablePart | TableFailed] = SimpleQueue()
        self._room = threading.Semaphore(PARTS_AHEAD_MAX)
        self._child: subprocess.Popen[bytes] | None = None
        self._has_begun = False
        self._is_closed = False
        self.thread = threading.Thread(target=self._run, name="engine-export", daemon=True)
        self.thread.start()

    def take(self) -> TablePart | None:
        if self._parts.empty():
            return None
        part = self._parts.get()
        if isinstance(part, TableFailed):
            raise part
        self._room.release()
        return part

    def close(self) -> None:
        self._is_closed = True
        self._room.release()
        if self._child is not None:
            self._child.kill()

    def _run(self) -> None:
        for start in range(1, STARTS_MAX + 1):
            try:
                self._run_child()
            except (OSError, TableFailed) as error:
                if start < STARTS_MAX and not self._has_begun and not self._is_closed:
                    continue
                self._parts.put(TableFailed(f"the child process failed: {error}"))
            return

    def _run_child(self) -> None:
        """Raises OSError and TableFailed."""
        with subprocess.Popen(  # noqa: S603 - this interpreter and a module of this package
            [sys.executable, "-P", "-m", table_writer.__name__],
            env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        ) as child:
            # If the child did this itself, its imports would compete with requests.
            os.setpriority(os.PRIO_PROCESS, child.pid, os.getpriority(os.PRIO_PROCESS, 0) + NICENESS)
            assert child.stdin is not None
            assert child.stdout is not None
            assert child.stderr is not None
            self._child = child
            with child.stdin:  # other users could read the keys in a command line
                child.stdin.write(json.dumps(self._order).encode())
            while not self._is_closed:
                part = _read_part(child.stdout)
                if part is None:
                    last_line = child.stderr.read().decode(errors="replace").strip().rpartition("\n")[2]
                    raise TableFailed(last_line or f"exit code {child.wait()}")
                self._has_begun = True
                self._parts.put(part)
                if part.ends_table:
                    return
                self._room.acquire()
            child.kill()  # `close` may have come before the child was known


def _read_part(pipe: IO[bytes]) -> TablePart | None:
    """None if the child has ended before the part was complete."""
    header = pipe.read(FRAME.size)
    if len(header) < FRAME.size:
        return None
    length, cpu_s = FRAME.unpack(header)
    encoded = pipe.read(length)
    return TablePart.decode(encoded)._replace(cpu_s=cpu_s) if len(encoded) == length else None
