"""Reads the records of an export and writes them. See docs/decisions/0052-exports-scan-segments.md.

Each partition is scanned on its own, at its leader, so that no node merges pages or passes them on.
"""

import os
import shutil
import tempfile
from collections.abc import Callable, Generator, Iterable, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, NamedTuple

from .. import system
from ..cli.errors import CommandFailed
from ..client import Client, Record, Results
from ..durability import sync_folder
from ..errors import InvalidRequest, Reason, RingholdError, number_in
from ..limits import MIB
from .checkpoints import CheckpointFile, ExportPosition, cannot_resume
from .formats import PARTIAL_SUFFIX, Format
from .record_fields import CSV_HEADER, csv_lines, json_lines, json_lines_for_terminal

PAGE_RECORDS = 1_000
PAGES_IN_FLIGHT_MAX = 6
"""Higher: more memory, at most 3 MiB of records for each page. Lower: the command waits for the nodes at times."""

CHECKPOINT_INTERVAL_BYTES = 8 * MIB
"""A resumed export repeats at most this much. Each checkpoint syncs the file."""

UNFINISHED_LINE = b'"this export is unfinished\n'
"""The end of a stream that failed. It is valid neither as JSON nor as CSV."""


class ExportEncoding(NamedTuple):
    """A file consists of the `header` and encoded pages. If there is a `convert`, it makes the final file of that."""

    header: bytes
    encode: Callable[[Sequence[Record]], bytes]
    convert: Callable[[BinaryIO, BinaryIO], None] | None = None


def encoding_of(form: Format, file: str) -> ExportEncoding:
    match form:
        case Format.CSV if file.lower().endswith(".tsv"):
            return ExportEncoding(CSV_HEADER.replace(b",", b"\t"), lambda records: csv_lines(records, "\t"))
        case Format.CSV:
            return ExportEncoding(CSV_HEADER, csv_lines)
        case Format.PARQUET:
            from .parquet import arrow_batch, write_parquet

            return ExportEncoding(b"", arrow_batch, write_parquet)
        case _:
            assert form is Format.JSONL, "the other formats are only imported"
            return ExportEncoding(b"", json_lines)


def page_size_of(client: Client, key: bytes, segments: int) -> int:
    """PAGE_RECORDS, or the limit of the nodes if it is lower. Scans no keys, from `key` on. Raises RingholdError."""
    try:
        client.scan(start=key, end=key, segment=(0, segments), page_size=PAGE_RECORDS).next_page()
    except InvalidRequest as error:
        if error.reason != Reason.PAGE_LIMIT_TOO_LARGE:
            raise
        return number_in(error.details, "limit") or 1
    return PAGE_RECORDS


def segment_pages(
    client: Client, start: bytes, end: bytes | None, position: ExportPosition
) -> Generator[list[Record], None, None]:
    """Yield the records with start <= key < end that `position` does not include yet, in pages. Raises RingholdError.

    `position` is updated before each page, and includes it then.
    """
    page_size = page_size_of(client, start, position.segments)
    threads = ThreadPoolExecutor(PAGES_IN_FLIGHT_MAX, "export")
    in_flight: dict[Future[list[Record] | None], tuple[int, Results[Record]]] = {}

    def begin(number: int) -> None:
        first = position.last_keys.setdefault(number, b"") or start
        scan = client.scan(start=first, end=end, segment=(number, position.segments), page_size=page_size)
        in_flight[threads.submit(scan.next_page)] = number, scan

    try:
        for number in list(position.last_keys):
            begin(number)
        while in_flight or position.next_segment < position.segments:
            while len(in_flight) < PAGES_IN_FLIGHT_MAX and position.next_segment < position.segments:
                begin(position.next_segment)
                position.next_segment += 1
            done = wait(in_flight, return_when=FIRST_COMPLETED).done
            future = next(each for each in in_flight if each in done)
            (number, scan), page = in_flight.pop(future), future.result()
            if page is None:
                del position.last_keys[number]
                continue
            in_flight[threads.submit(scan.next_page)] = number, scan
            if page and page[0].key == position.last_keys[number]:  # a resumed scan starts with its last key
                del page[0]
            if page:
                position.last_keys[number] = page[-1].key
                position.records += len(page)
                yield page
    finally:
        threads.shutdown(wait=False, cancel_futures=True)  # closing the client cancels its calls


def write_stream(pages: Iterable[list[Record]], encoding: ExportEncoding, stream: BinaryIO) -> None:
    """Write an export that can't be resumed. Raises OSError, and the errors of `pages`."""
    if encoding.convert is not None:
        # A conversion that is interrupted still writes the end of a valid file, so the stream gets only a copy.
        with tempfile.TemporaryFile() as partial, tempfile.TemporaryFile() as converted:
            partial.writelines(map(encoding.encode, pages))
            partial.seek(0)
            encoding.convert(partial, converted)
            converted.seek(0)
            shutil.copyfileobj(converted, stream)
        return
    encode = json_lines_for_terminal if encoding.encode is json_lines and stream.isatty() else encoding.encode
    try:
        stream.write(encoding.header)
        stream.writelines(map(encode, pages))
    except (RingholdError, KeyboardInterrupt):
        with suppress(BrokenPipeError):  # Ctrl-C also ends the reader of a pipe
            stream.write(UNFINISHED_LINE)
            stream.flush()
        raise


class ExportFile:
    """Writes an export under another name, and renames it when it is complete. Its methods raise OSError."""

    def __init__(self, *, path: Path, encoding: ExportEncoding, checkpoint: CheckpointFile[ExportPosition]) -> None:
        """Raises CommandFailed if another export writes the same file."""
        self._path = path
        self._encoding = encoding
        self._checkpoint = checkpoint
        self._is_finished = False
        self._partial_path = path.with_name(path.name + PARTIAL_SUFFIX)
        mode = path.stat().st_mode & 0o777 if path.exists() else 0o666
        self._open = lambda name, flags: os.open(name, flags | system.NO_FOLLOW, mode | 0o600)
        self._file = open(self._partial_path, "a+b", opener=self._open)  # noqa: SIM115 (see `close`)
        try:
            system.lock_file(self._file.fileno())
        except BlockingIOError as error:
            self._file.close()
            raise CommandFailed(f"another export is writing {path}") from error

    def close(self) -> None:
        """Release the lock. An unfinished file stays if it can be resumed."""
        if not self._is_finished and not self._checkpoint.path.exists():
            system.allow_rename(self._file)
            self._partial_path.unlink(missing_ok=True)
        self._file.close()

    def write(self, pages: Iterable[list[Record]], position: ExportPosition) -> None:
        """Continue at `position`, which `pages` advance, and finish the file.

        Raises CommandFailed if the file does not have what `position` says, and the errors of `pages`.
        """
        if os.fstat(self._file.fileno()).st_size < position.size:
            raise cannot_resume(f"{self._partial_path} was removed or shortened")
        if position.size:
            self._file.truncate(position.size)
        else:
            self._checkpoint.remove()
            self._file.truncate(0)
            position.size = self._file.write(self._encoding.header)
        save_at = 0
        for page in pages:
            position.size += self._file.write(self._encoding.encode(page))
            if position.size >= save_at:
                save_at = position.size + CHECKPOINT_INTERVAL_BYTES
                self._save(position)
        self._save(position)
        self._finish()

    def _save(self, position: ExportPosition) -> None:
        sync(self._file)
        self._checkpoint.save(position)

    def _finish(self) -> None:
        complete = self._partial_path
        if self._encoding.convert is not None:
            complete = complete.with_name(complete.name + ".new")
            self._file.seek(0)
            try:
                with open(complete, "wb", opener=self._open) as converted:
                    self._encoding.convert(self._file, converted)
                    sync(converted)
            except (OSError, KeyboardInterrupt):
                complete.unlink(missing_ok=True)
                raise
        self._checkpoint.remove()
        system.allow_rename(self._file)
        complete.replace(self._path)
        self._is_finished = True
        if complete != self._partial_path:
            self._partial_path.unlink()
        sync_folder(self._path.parent)


def sync(file: BinaryIO) -> None:
    file.flush()
    system.sync(file.fileno())
