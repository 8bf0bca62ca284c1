"""An export: writes the pages of api/bulk/export_pages.py to a file. See docs/internals/reasons.md."""

import errno
import os
import shutil
import tempfile
from collections.abc import Callable, Generator, Iterable
from contextlib import closing, nullcontext, suppress
from pathlib import Path
from typing import BinaryIO, NamedTuple, TypedDict, Unpack, cast

from ...core.host import system
from ...core.host.durability import FILE_MODE, sync_directory_if_supported
from ...core.language.arguments import Text, to_bytes
from ...core.language.keys import prefix_end
from ..client import Client
from ..errors import Reason, RingholdError
from ..limits import MIB
from .checkpoints import RULES, CheckpointFile, ExportPosition, cannot_resume
from .errors import BulkError, ExportInterrupted, ExportStopped, InvalidOptions
from .export_pages import live_pages, snapshot_pages
from .formats import EXPORT_FORMATS, PARTIAL_SUFFIX, STANDARD_STREAM, Format, format_of
from .record_fields import CSV_HEADER, ExportPage, csv_lines, json_lines, json_lines_for_terminal

CHECKPOINT_SUFFIX = ".export-state"

CHECKPOINT_INTERVAL_BYTES = 8 * MIB
"""A resumed export repeats at most this much. Each checkpoint syncs the file."""

UNFINISHED_LINE = b'"this export is unfinished\n'
"""The end of a stream that failed. It is valid neither as JSON nor as CSV."""


class ExportCounts(NamedTuple):
    """How far an export has come."""

    records: int
    partitions_done: int
    partitions: int


class ExportedKeys(TypedDict, total=False):
    """Either the keys with a `prefix`, or those with start <= key < end."""

    prefix: Text | None
    start: Text | None
    end: Text | None


def export_file(
    client: Client,
    file: str | os.PathLike[str] | BinaryIO,
    *,
    form: Format | None = None,
    resume: bool = False,
    consistent: bool = True,
    on_progress: Callable[[ExportCounts], object] = lambda _counts: None,
    on_note: Callable[[str], object] = lambda _text: None,
    **keys: Unpack[ExportedKeys],
) -> ExportCounts:
    """Write all records, or those with a `prefix` or from `start` up to `end`, so that `import_file` restores them.

    The records come from one snapshot, in no particular order. With `consistent=False` they are read as they change,
    which needs only the permission to read them. `file` is a path, whose suffix says the format, or a binary stream,
    which gets JSON Lines; `form` overrides both. A regular file gets the mode 0600 and is replaced only when the export
    is complete, and `resume` continues an unfinished one. `on_note` is told where it continues, and `on_progress` is
    called for each page.

    Raises InvalidOptions, OSError, and BulkError if another export writes the file. While a regular file is written, an
    error of the client becomes ExportStopped, and Ctrl-C ExportInterrupted. At other times they are raised as they are,
    and a stream then can't be imported without an error.
    """
    start, end = selected_range(keys)
    name = os.fspath(file) if isinstance(file, str | os.PathLike) else STANDARD_STREAM
    form = format_of(name, form, EXPORT_FORMATS)
    is_regular = isinstance(file, str | os.PathLike) and not is_stream(name)
    if resume and not is_regular:
        raise InvalidOptions("--resume needs a regular file")
    topology = client.admin.topology()
    position = ExportPosition(len(topology.partitions))

    def counts() -> ExportCounts:
        return ExportCounts(position.records, position.next_segment - len(position.last_keys), position.segments)

    def pages() -> Generator[ExportPage]:
        on_progress(counts())
        read = snapshot_pages if consistent else live_pages
        with closing(read(client, start, end, position)) as scanned:
            for page in scanned:
                on_progress(counts())
                yield page

    if not is_regular:
        with open(file, "wb") if isinstance(file, str | os.PathLike) else nullcontext(file) as stream:
            with closing(pages()) as scanned:
                write_stream(scanned, encoding_of(form, str(getattr(stream, "name", ""))), stream)
            stream.flush()
        return counts()
    path = Path(name).resolve()
    task = RULES | {"the cluster": topology.cluster_id, "the format": form, "the selection": repr((start, end))}
    checkpoint = CheckpointFile(path=path.with_name(path.name + CHECKPOINT_SUFFIX), task=task, kind=ExportPosition)
    with closing(ExportFile(path=path, encoding=encoding_of(form, name), checkpoint=checkpoint)) as target:
        if resume:
            saved = checkpoint.load()
            if saved and bool(saved.instant) != consistent:
                raise cannot_resume(f"it was begun {'without' if saved.instant else 'with'} --no-consistent")
            on_note(f"resuming after {saved.records} records" if saved else "nothing to resume")
            position = saved or position
        else:
            end_abandoned_snapshot(client, checkpoint.path)
        try:
            with closing(pages()) as scanned:
                target.write(scanned, position)
        except RingholdError as error:
            is_lost = error.reason == Reason.INSTANT_LOST
            raise ExportStopped(error, "start again without --resume" if is_lost else target.advice()) from error
        except KeyboardInterrupt as error:
            raise ExportInterrupted(f"interrupted; {target.advice()}") from error
    return counts()


def end_abandoned_snapshot(client: Client, checkpoint: Path) -> None:
    """End the snapshot of an export that this one replaces. Until its lease ended, it would keep other exports out."""
    from ..backup.snapshots import LeasedSnapshot

    with suppress(BulkError):  # a damaged checkpoint names no snapshot
        if (saved := CheckpointFile(path=checkpoint, task={}, kind=ExportPosition).load()) and saved.instant:
            LeasedSnapshot(client, saved.instant).end()


def selected_range(keys: ExportedKeys) -> tuple[bytes, bytes | None]:
    """The start and the end of the selected keys. Raises TypeError and InvalidOptions."""
    if keys.keys() - ExportedKeys.__optional_keys__:  # a misspelt prefix would select all records
        raise TypeError(f"export_file() takes `prefix`, `start` and `end`, but got {sorted(keys)}")
    given = {name: to_bytes(name, cast("Text", key)) for name, key in keys.items() if key is not None}
    if "prefix" not in given:
        return given.get("start", b""), given.get("end")
    if len(given) > 1:
        raise InvalidOptions("give either --prefix, or --from and --to")
    return given["prefix"], prefix_end(given["prefix"]) or None


def is_stream(file: str) -> bool:
    """Whether a path is a pipe or a device, which can be neither replaced nor continued."""
    return os.path.exists(file) and not os.path.isfile(file)


class ExportEncoding(NamedTuple):
    """How an export is written: a `header`, then encoded pages. `convert`, if any, turns that into the final file."""

    header: bytes
    encode: Callable[[ExportPage], bytes]
    convert: Callable[[BinaryIO, BinaryIO], None] | None = None


def encoding_of(form: Format, file: str) -> ExportEncoding:
    match form:
        case Format.CSV if file.lower().endswith(".tsv"):
            return ExportEncoding(CSV_HEADER.replace(b",", b"\t"), lambda page: csv_lines(page, "\t"))
        case Format.CSV:
            return ExportEncoding(CSV_HEADER, csv_lines)
        case Format.PARQUET:
            from .parquet import arrow_batch, write_parquet

            return ExportEncoding(b"", arrow_batch, write_parquet)
        case _:
            assert form is Format.JSONL, "the other formats are only imported"
            return ExportEncoding(b"", json_lines)


def write_stream(pages: Iterable[ExportPage], encoding: ExportEncoding, stream: BinaryIO) -> None:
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
    except RingholdError, KeyboardInterrupt:
        with suppress(BrokenPipeError):  # Ctrl-C also ends the reader of a pipe
            stream.write(UNFINISHED_LINE)
            stream.flush()
        raise


class ExportFile:
    """Writes an export under another name, and renames it when it is complete. Its methods raise OSError."""

    def __init__(self, *, path: Path, encoding: ExportEncoding, checkpoint: CheckpointFile[ExportPosition]) -> None:
        """Open and lock the partial file. Raises BulkError if another export writes the same file."""
        self._path = path
        self._encoding = encoding
        self._checkpoint = checkpoint
        self._is_finished = False
        self._partial_path = path.with_name(path.name + PARTIAL_SUFFIX)
        self._open = lambda name, flags: os.open(name, flags | system.NO_FOLLOW, FILE_MODE)
        # The locked descriptor must not have created the file: see `open_for_locking`.
        open(self._partial_path, "ab", opener=self._open).close()
        self._file = open(self._partial_path, "a+b", opener=self._open)  # noqa: SIM115 (see `close`)
        try:
            system.lock_file(self._file.fileno())
        except BlockingIOError as error:
            self._file.close()
            raise BulkError(f"another export is writing {path}") from error

    def close(self) -> None:
        """Release the lock. An unfinished file stays if it can be resumed."""
        if not self._is_finished and not self._checkpoint.path.exists():
            system.allow_rename(self._file)
            self._partial_path.unlink(missing_ok=True)
        self._file.close()

    def write(self, pages: Iterable[ExportPage], position: ExportPosition) -> None:
        """Continue at `position`, which `pages` advance, and finish. Raises BulkError if the file is too short."""
        if os.fstat(self._file.fileno()).st_size < position.size:
            raise cannot_resume(f"{self._partial_path} was removed or shortened")
        if position.size:
            self._file.truncate(position.size)
        else:
            self._checkpoint.remove()
            self._file.truncate(0)
            make_private(self._partial_path)  # it may be left over from another export
            position.size = self._file.write(self._encoding.header)
        save_at = 0
        for page in pages:
            position.size += self._file.write(self._encoding.encode(page))
            if position.size >= save_at:
                save_at = position.size + CHECKPOINT_INTERVAL_BYTES
                self._save(position)
        self._save(position)
        self._finish()

    def advice(self) -> str:
        """What an export that has ended early has left."""
        can_resume = self._checkpoint.path.exists()
        return "the export is unfinished: add --resume to continue it" if can_resume else "nothing was exported"

    def _save(self, position: ExportPosition) -> None:
        sync(self._file)
        self._checkpoint.save(position)

    def _finish(self) -> None:
        complete = self._partial_path
        if self._encoding.convert is not None:
            complete = complete.with_name(complete.name + ".new")
            complete.unlink(missing_ok=True)
            self._file.seek(0)
            try:
                with open(complete, "wb", opener=self._open) as converted:
                    self._encoding.convert(self._file, converted)
                    sync(converted)
            except OSError, KeyboardInterrupt:
                complete.unlink(missing_ok=True)
                raise
        self._checkpoint.remove()
        system.allow_rename(self._file)
        complete.replace(self._path)
        self._is_finished = True
        if complete != self._partial_path:
            self._partial_path.unlink()
        sync_directory_if_supported(self._path.parent)


def make_private(path: Path) -> None:
    """Set the mode of an export, unless the file system has no modes, as FAT and some network shares."""
    try:
        path.chmod(FILE_MODE)
    except OSError as error:
        if error.errno not in (errno.EPERM, errno.EACCES, errno.ENOTSUP, errno.ENOSYS, errno.EINVAL):
            raise


def sync(file: BinaryIO) -> None:
    file.flush()
    system.sync(file.fileno())
