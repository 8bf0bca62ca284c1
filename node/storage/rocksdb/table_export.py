"""A thread that takes a checkpoint, runs the child process that exports it (table_writer.py), and reads its output."""

import json
import os
import shutil
import subprocess
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from queue import SimpleQueue
from typing import IO

from ..engine import EngineFailed
from ..tables import TableFailed, TablePart
from . import table_writer
from .table_writer import FRAME, TableOrder

PARTS_AHEAD_MAX = 16

NICENESS = 10
"""Requests come first. With a much higher value, a busy machine would copy tables more slowly than rows."""


class ChildExport:
    """A TableExport. `thread` ends after the child has, and after the checkpoint is deleted."""

    def __init__(self, order: TableOrder, create_checkpoint: Callable[[Path], None]) -> None:
        self._create_checkpoint = create_checkpoint
        self._order = order
        self._parts: SimpleQueue[TablePart | TableFailed] = SimpleQueue()
        self._room = threading.Semaphore(PARTS_AHEAD_MAX)
        self._child: subprocess.Popen[bytes] | None = None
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
        checkpoint = Path(self._order.checkpoint)
        try:
            self._create_checkpoint(checkpoint)
            self._run_child()
        except (OSError, EngineFailed, TableFailed) as error:  # a failed engine also raises at its next call
            self._parts.put(TableFailed(str(error)))
        finally:
            with suppress(FileNotFoundError):  # RocksDB has deleted an incomplete checkpoint itself
                shutil.rmtree(checkpoint)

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
                    reason = last_line or f"exit code {child.wait()}"
                    raise TableFailed(f"the child process failed: {reason}")
                self._parts.put(part)
                if part.ends_export:
                    return
                self._room.acquire()
            child.kill()  # `close` may have come before the child was known


def _read_part(pipe: IO[bytes]) -> TablePart | None:
    """None if the child has ended before the part was complete."""
    header = pipe.read(FRAME.size)
    if len(header) < FRAME.size:
        return None
    length, cpu_s, has_next_table = FRAME.unpack(header)
    encoded = pipe.read(length)
    if len(encoded) < length:
        return None
    return TablePart.decode(encoded)._replace(cpu_s=cpu_s, has_next_table=has_next_table)
