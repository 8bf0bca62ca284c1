"""The table files that the RocksDB engine sends and receives. See docs/internals/storage.md, "Table files".

To send a range, `ChildExport` takes a checkpoint and gives a child process a `TableOrder`: the checkpoint, the range
and the size of a table. The child writes the tables in parts. To receive one, `ReceivedFile` appends its parts to a
file, which RocksDB then ingests. A *merge* is the compaction of ingested tables out of level 0, which paces receiving.

What checkpoints and ingestion cost, and how a transfer deals with it:

* A checkpoint pauses the node for a flush and several syncs, so it serves several table files. It pins the files that
  compactions replace, so the source deletes it when it is unused or disk space is short.
* The children that write table files have their CPU time throttled. The pipe paces a child, and ends it if the node is
  killed. While a part is late, empty chunks keep the stream alive. After a failure, the source tries tables again
  later.
* An ingested table lands in level 0 if that level is being compacted, which would start an even larger merge, so the
  transfer slows down.
* Ingestion holds the GIL for about three syncs, which is why a target with a slow disk asks for rows.
"""

import asyncio
import json
import os
import shutil
import subprocess
import sys
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path
from queue import SimpleQueue
from typing import IO

from rocksdict import IngestExternalFileOptions, Rdict

from ringhold.core.host.system import sync_content

from ..engine import EngineFailed
from ..keyspace import PREFIX_BYTES
from ..tables import TableFailed, TablePart
from . import table_writer
from .errors import ErrorTranslator, ExpectedStatus
from .options import MIB, RocksdbConfig
from .table_writer import FRAME, TableOrder

TRANSFERS = "transfers"
CHECKPOINTS = "checkpoints"

BUFFER_BYTES = 2 * MIB
"""Received bytes are written and synced in pieces of this size. A sync of the WAL may have to wait for one."""

MERGE_POLL_S = 0.5
MERGE_WAIT_S_MAX = 4.0
"""The wait for each piece, about a minute for a table. In one long pause, the snapshot would count as stalled, its
changed keys would pile up, and the leader could drop the log that follows it."""

Check = Callable[[], None]
"""Called right before a table is ingested. It raises to prevent that."""
PARTS_AHEAD_MAX = 16

NICENESS = 10
"""Requests come first. With a much higher value, a busy machine would copy tables more slowly than rows."""


class ChildExport:
    """A TableExport whose thread takes a checkpoint, runs a child process (table_writer.py) and reads its output.

    `thread` ends after the child has, and after the checkpoint is deleted.
    """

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
        """Start the child process and queue its parts. Raises OSError and TableFailed."""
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
    """Read the next part. None if the child has ended before the part was complete."""
    header = pipe.read(FRAME.size)
    if len(header) < FRAME.size:
        return None
    length, cpu_s, has_next_table, scans = FRAME.unpack(header)
    encoded = pipe.read(length)
    if len(encoded) < length:
        return None
    return TablePart.decode(encoded)._replace(cpu_s=cpu_s, has_next_table=has_next_table, scans=scans)


class ReceivedFile:
    """A TableImport. All its file operations run in one `thread`, and therefore in order, even if one is cancelled."""

    def __init__(
        self,
        *,
        path: Path,
        thread: Executor,
        ingest: Callable[[Path, Check], Awaitable[None]],
        is_merge_behind: Callable[[], bool],
    ) -> None:
        self._path = path
        self._thread = thread
        self._ingest = ingest
        self._is_merge_behind = is_merge_behind
        self._is_paced = True
        self._buffer: list[bytes] = []
        self._buffered_bytes = 0

    async def append(self, content: bytes) -> None:
        self._buffer.append(content)
        self._buffered_bytes += len(content)
        if self._buffered_bytes >= BUFFER_BYTES:
            await self._flush()

    async def ingest(self, check: Check) -> None:
        await self._flush()
        await self._ingest(self._path, check)

    def close(self) -> None:
        with suppress(RuntimeError):  # the engine is closed, and its next opening deletes the file
            self._thread.submit(self._path.unlink, missing_ok=True)

    async def _wait_for_merge(self) -> None:
        """Wait while compactions lag. It stops asking once they catch up, because each answer lists all files."""
        for _ in range(int(MERGE_WAIT_S_MAX / MERGE_POLL_S)):
            self._is_paced = self._is_paced and self._is_merge_behind()
            if not self._is_paced:
                return
            await asyncio.sleep(MERGE_POLL_S)

    async def _flush(self) -> None:
        await self._wait_for_merge()
        contents, self._buffer = self._buffer, []
        self._buffered_bytes = 0
        try:
            await asyncio.get_running_loop().run_in_executor(self._thread, self._write, contents)
        except OSError as error:
            raise TableFailed(f"a table file can't be stored: {error}") from error

    def _write(self, contents: list[bytes]) -> None:
        self._path.parent.mkdir(exist_ok=True)
        try:
            with self._path.open("ab") as file:
                file.writelines(contents)
                file.flush()
                sync_content(file.fileno())  # RocksDB would do it with the GIL held
        except OSError:
            self._path.unlink(missing_ok=True)  # at once, because a write to the WAL would stop the node on a full disk
            raise


class RocksdbTables:
    def __init__(
        self,
        *,
        directory: Path,
        live_directory: Path,
        config: RocksdbConfig,
        create_checkpoint: Callable[[Path], None],
        ingest: Callable[[bytes, Path, Check], Awaitable[None]],
        is_merge_behind: Callable[[], bool],
    ) -> None:
        self._transfers = directory / TRANSFERS
        self._checkpoints = directory / CHECKPOINTS
        self._live_directory = live_directory
        self._config = config
        self._create_checkpoint = create_checkpoint
        self._ingest = ingest
        self._is_merge_behind = is_merge_behind
        self._exports: list[ChildExport] = []
        self._numbers = count()
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="engine-import")

    def begin_export(self, start: bytes, end: bytes) -> ChildExport | None:
        self._exports = [export for export in self._exports if export.thread.is_alive()]
        if len(self._exports) >= self._config.exports_max:
            return None
        order = TableOrder(
            checkpoint=str(self._checkpoints / str(next(self._numbers))),
            start=start.hex(),
            end=end.hex(),
            table_bytes=self._config.table_bytes,
            reuse_s=self._config.checkpoint_reuse_s,
        )
        self._exports.append(ChildExport(order, self._link_checkpoint))
        return self._exports[-1]

    def begin_import(self, prefix: bytes) -> ReceivedFile:
        path = self._transfers / f"{next(self._numbers)}.received"
        return ReceivedFile(
            path=path, thread=self._thread, ingest=partial(self._ingest, prefix), is_merge_behind=self._is_merge_behind
        )

    def close(self) -> None:
        for export in self._exports:
            export.close()
            export.thread.join()
        self._thread.shutdown()

    def _link_checkpoint(self, path: Path) -> None:
        """Create a checkpoint. Raises OSError without hard links: RocksDB would copy all tables holding the GIL."""
        self._checkpoints.mkdir(exist_ok=True)
        os.link(self._live_directory / "IDENTITY", path)  # only tests whether hard links work here
        path.unlink()
        self._create_checkpoint(path)


def delete_leftovers(directory: Path) -> None:
    """Delete the checkpoints and partly received tables of an earlier process. Raises OSError."""
    for file in (directory / TRANSFERS).glob("*"):
        file.unlink(missing_ok=True)
    if (directory / CHECKPOINTS).exists():
        shutil.rmtree(directory / CHECKPOINTS)


def unsorted_ingested_bytes(database: Rdict) -> int:
    """The size of the ingested tables in level 0. Unlike a flushed memtable, each has rows of one kind and group."""
    return sum(
        file["size"]
        for file in database.live_files()
        if file["level"] == 0 and file["start_key"][:PREFIX_BYTES] == file["end_key"][:PREFIX_BYTES]
    )


def try_ingest(database: Rdict, path: Path) -> bool:
    """Move a table into the database, unless a memtable has keys in its range. Raises TableFailed and I/O errors.

    RocksDB must not flush that memtable itself: it would hold the GIL, and start a WAL file after an unsynced one.
    """
    options = IngestExternalFileOptions()
    options.set_move_files(True)
    options.set_allow_blocking_flush(False)
    with ErrorTranslator(_ingestion_error), ExpectedStatus("Invalid argument: External file requires flush"):
        database.ingest_external_file([str(path)], options)
        return True
    return False  # ExpectedStatus has suppressed the error: a memtable must be flushed first


def _ingestion_error(error: Exception) -> Exception:
    """Classify an error. An I/O error is fatal, as the manifest's state is unknown, unless only a link was refused."""
    message = str(error)
    if message.startswith("IO error") and "while link file" not in message:
        return Exception(message)
    return TableFailed(f"the engine refuses a table file: {message}")
