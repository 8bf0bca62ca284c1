"""An import: reads a file of any format from its start or from a checkpoint, and accounts for every line."""

import os
import shutil
import tempfile
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from itertools import dropwhile
from pathlib import Path
from typing import BinaryIO, NamedTuple

from ...core.language.documents.json_forms import TypeName
from ...core.text.listing import count_text
from ...core.text.wording import worded
from ..client import Client
from ..errors import AccessDenied, InvalidRequest, RingholdError
from .cell_types import ColumnType
from .checkpoints import RULES, UTC_RULES, CheckpointFile, ImportPosition
from .csv_rows import CsvTable
from .errors import ImportCounts, ImportStopped, InvalidOptions
from .formats import STANDARD_STREAM, ExtendedJson, Format
from .json_rows import json_rows
from .layout import FileLayout
from .loading import WINDOW_RECORDS_MIN, Loader, line_ranges
from .record_fields import NOT_AN_EXPORT, exported_csv_record, exported_record
from .repeated_keys import Repeat, RepeatedKeys
from .row_numbers import sparing_others
from .rows import (
    NUMBERING_ADVICE,
    BadRow,
    FieldMissing,
    ImportWarnings,
    NewRecord,
    Row,
    RowError,
    overwrite_advice,
    quoted_names,
)
from .table_records import TableRecords
from .text_lines import TextLines

CHECKPOINT_SUFFIX = ".import-state"


class ImportEvents(NamedTuple):
    """The functions that an import calls, in the thread of its caller.

    `progress` gets the last line read, every few thousand rows. `bad_line` gets the first `bad_lines_max` skipped rows.
    `warning` gets oddities of rows that are stored all the same, and `note` inferred column types and what becomes of
    the checkpoint.
    """

    progress: Callable[[int], object] = lambda _line: None
    bad_line: Callable[[BadRow], object] = lambda _row: None
    warning: Callable[[str], object] = lambda _text: None
    note: Callable[[str], object] = lambda _text: None


@dataclass(slots=True)
class BadLines:
    """The bad lines of an import. The first `allowed` ones are passed to `show`.

    `fields` are the field names of the first line without a key. `fatal` is a problem with the whole file.
    """

    allowed: int
    show: Callable[[BadRow], object]
    lines: list[int] = field(default_factory=list)
    fields: tuple[str, ...] = ()
    fatal: str = ""
    duplicates: int = 0
    replacing: set[int] = field(default_factory=set)
    """The lines that would replace a record."""
    advice: str = ""
    """What to suggest if lines lack a key."""

    def report(self, row: BadRow) -> None:
        self.lines.append(row.line)
        self.duplicates += row.is_duplicate
        if row.would_replace:
            self.replacing.add(row.line)
        self.fields = self.fields or row.fields
        if len(self.lines) <= self.allowed:
            self.show(row)

    @property
    def is_limit_reached(self) -> bool:
        return len(self.lines) >= self.allowed

    def stop_reason(self) -> str:
        fields = f"; the fields of the first one are {quoted_names(self.fields)}{self.advice}" if self.fields else ""
        others = f"; the others are {line_ranges(self.lines[self.allowed :])}" if len(self.lines) > self.allowed else ""
        return f"stopped after {count_text(len(self.lines), 'bad line')} (see --bad-lines-max){others}{fields}"


class ImportStop:
    """Ends one import early. After the first request it reads no more rows, after the second it waits for no response.

    `on_stopping` is called when the import has stopped reading, and stores the rows that it has read.
    """

    def __init__(self, on_stopping: Callable[[], object] = lambda: None) -> None:
        self.requests = 0
        self._on_stopping = on_stopping
        self._is_storing = False

    def request(self) -> None:
        """Any thread may call it. It takes effect after the row that is being read."""
        self.requests += 1

    def handle_signal(self, *_: object) -> None:
        """A request as a handler for SIGINT, which also ends a read that blocks.

        It raises KeyboardInterrupt only while the import neither sends nor awaits batches, so that no response is lost.
        """
        self.request()
        if not self._is_storing:
            self._is_storing = True
            raise KeyboardInterrupt

    @contextmanager
    def storing(self, records: Iterator[NewRecord | BadRow]) -> Iterator[Iterator[NewRecord | BadRow]]:
        """Used by the import: yields the records until the end of the file or a request, for the block to store."""

        def read() -> Iterator[NewRecord | BadRow]:
            while not self.requests:
                try:
                    self._is_storing = False
                    record = next(records, None)
                    self._is_storing = True
                except KeyboardInterrupt:
                    if not self._is_storing:  # not from `handle_signal`
                        raise
                    break
                if record is None:
                    return
                yield record
            self._on_stopping()

        self._is_storing = True
        try:
            yield read()
        finally:
            self._is_storing = False


def import_file(
    client: Client,
    file: str | os.PathLike[str] | BinaryIO,
    layout: FileLayout | None = None,
    *,
    resume: bool = False,
    bad_lines_max: int = 20,
    overwrite: bool = False,
    allow_repeated_keys: bool = False,
    events: ImportEvents | None = None,
    stop: ImportStop | None = None,
) -> ImportCounts:
    """Store the records of an export or, with `layout.keys` or `number_rows`, the rows of any table.

    `file` is a path, or a binary stream, which has JSON unless `layout.form` says otherwise. A checkpoint is kept next
    to a regular file, and `resume` continues there. The counts cover the whole file.

    Without `overwrite`, a row is invalid if its key has a record with another value or other index entries. A row that
    equals its record counts as stored, and can only extend its TTL. That check needs the `read` permission.

    It returns only if every row is stored or has expired, and otherwise raises ImportStopped: after `bad_lines_max`
    invalid rows, or at the end if there were fewer, or if rows have the same key. With `allow_repeated_keys`, which
    needs `overwrite`, the last row of a key wins.

    Before anything is stored it may raise InvalidOptions, another BulkError if the checkpoint can't be read, OSError if
    the file can't be opened, and RingholdError if no node responds.
    """
    if bad_lines_max < 1:
        raise InvalidOptions("--bad-lines-max is at least 1")
    if allow_repeated_keys and not overwrite:
        raise InvalidOptions(
            worded(
                python="allow_repeated_keys=True lets rows replace records, so it needs overwrite=True",
                command="--allow-repeated-keys lets rows replace records, so it needs --overwrite",
            )
        )
    with ExitStack() as opened:
        if isinstance(file, str | os.PathLike):
            layout = (layout or FileLayout()).checked(os.fspath(file))
            file = opened.enter_context(open(file, "rb"))
        else:
            layout = (layout or FileLayout()).checked(STANDARD_STREAM)
        events = events or ImportEvents()
        run = ImportRun(
            client=client, source=file, layout=layout, bad_lines_max=bad_lines_max, overwrite=overwrite, events=events
        )
        return run.run(stop or ImportStop(), resume=resume, allow_repeated_keys=allow_repeated_keys)


def regular_path_of(source: BinaryIO) -> str | None:
    """The path of a regular file that is read from its start. None for other streams, also for stdin."""
    name = getattr(source, "name", None)
    if not isinstance(name, str) or not os.path.isfile(name) or source.tell():
        return None
    return name if os.path.samestat(os.stat(name), os.fstat(source.fileno())) else None


def reading_task(layout: FileLayout) -> dict[str, str]:
    """What decides how rows become records. It is spelled as by 0.12.0 where that made the same, so its imports resume.

    `overwrite` is no part of it: the rows that an earlier attempt has refused count as bad lines in any case.
    """
    has_times = any(ColumnType.parse(each).kind == TypeName.DATETIME for each in layout.types)
    rules = UTC_RULES if has_times or (layout.is_table and layout.form is Format.PARQUET) else RULES
    if layout.extended_json == ExtendedJson.KEEP:
        layout = replace(layout, extended_json=None)
    return rules | {"one of the options": repr(layout).replace(", extended_json=None)", ")")}


class ImportRun:
    """Imports `source`. Only a regular file has checkpoints."""

    def __init__(
        self,
        *,
        client: Client,
        source: BinaryIO,
        layout: FileLayout,
        bad_lines_max: int,
        overwrite: bool,
        events: ImportEvents,
    ) -> None:
        """Read the topology, and locate the checkpoint. Raises RingholdError."""
        topology = client.admin.topology()
        self._client = client
        self._source = source
        self._layout = layout
        self._overwrite = overwrite
        self._leaders = [partition.leader for partition in topology.partitions] or [None]
        self._events = events
        self._bad = BadLines(bad_lines_max, events.bad_line, advice=f"; {NUMBERING_ADVICE}" if layout.keys else "")
        self._start = self._saved = ImportPosition()
        self._checkpoint: CheckpointFile[ImportPosition] | None = None
        if file := regular_path_of(source):
            status = os.fstat(source.fileno())
            task = reading_task(layout) | {
                "the cluster": topology.cluster_id,
                "the size or the time of the file": f"{status.st_size} {status.st_mtime_ns}",
            }
            path = Path(os.path.realpath(file) + CHECKPOINT_SUFFIX)
            self._checkpoint = CheckpointFile(path=path, task=task, kind=ImportPosition)

    def run(self, stop: ImportStop, *, resume: bool, allow_repeated_keys: bool) -> ImportCounts:
        if resume:
            if self._checkpoint is None:
                raise InvalidOptions("--resume needs a regular file")
            saved = self._checkpoint.load()
            self._events.note(f"resuming after line {saved.line}" if saved else "nothing to resume")
            self._start = self._saved = saved or ImportPosition()
        if not self._start.line:
            self._change_checkpoint(CheckpointFile.remove)
        warnings = ImportWarnings(self._events.warning, self._events.note)
        with closing(RepeatedKeys()) as keys:
            # A resumed import reads the file from its start, so it sees all keys.
            with closing(records_of(self._source, self._layout, warnings)) as records:
                end = self._load(records if self._layout.number_rows else keys.observe(records), keys, stop)
            self._change_checkpoint(CheckpointFile.remove)
            replaced, problem = self._count_repeats(keys)
        counts = ImportCounts(end.stored, min(end.stored, replaced), end.bad_lines)
        counts.expired = end.expired
        problems = [problem] if problem and not allow_repeated_keys else []
        problems += self._replacing_problems(keys)
        if end.bad_lines or problems:
            raise self._incomplete(counts, problems)
        return counts

    def _count_repeats(self, keys: RepeatedKeys) -> tuple[int, str]:
        """The number of replaced rows, and the problem to report unless repeated keys are allowed."""
        try:
            count, first = keys.count(set(self._bad.lines))
        except OSError as error:
            problem = f"repeated keys are not counted, because the temporary directory can't be used: {error.strerror}"
            self._events.warning(problem)
            return (
                0,
                f"rows may have replaced each other: set TMPDIR to a directory with free space, or {allowing_advice()}",
            )
        if first is None:
            return 0, ""
        rows = "1 row was" if count == 1 else f"{count} rows were"
        return count, f"{rows} replaced by a later one with the same key {self._repeat_advice(first)}"

    def _replacing_problems(self, keys: RepeatedKeys) -> list[str]:
        """What to do about rows that would replace a record. It may be that of an earlier row of the file."""
        replacing = self._bad.replacing
        if not replacing:
            return []
        count, first = 0, None
        with suppress(OSError):  # `_count_repeats` reports it; this only chooses the advice
            count, first = keys.count(set(self._bad.lines) - replacing, among=replacing)
        problems = []
        if first is not None:
            problems.append(f"rows have the same key {self._repeat_advice(first)}")
        if count < len(replacing):
            own_prefix = worded(python="give the layout a prefix of its own", command="give it a --prefix of its own")
            table = f"; if the file is another table, {own_prefix}" if self._layout.is_table else ""
            problems.append(f"existing records differ from their rows: {overwrite_advice()}{table}")
        return problems

    def _repeat_advice(self, first: Repeat) -> str:
        other_keys = worded(
            python="add a field to the layout's keys, use number_rows=True",
            command="name a further --key, use --number-rows",
        )
        remedy = f"{other_keys}, or {allowing_advice()}" if self._layout.keys else allowing_advice()
        return f"(line {first.line} has the key of line {first.earlier}): {remedy}"

    def _incomplete(self, counts: ImportCounts, problems: list[str]) -> ImportStopped:
        """The error of an import that has read the whole file. `problems` are those other than bad lines."""
        bad, earlier = self._bad, self._start.bad_lines
        places = [f"{earlier} up to line {self._start.line}, before --resume"] if earlier else []
        places += [f"{'line' if len(bad.lines) == 1 else 'lines'} {line_ranges(bad.lines)}"] if bad.lines else []
        skipped = [f"{count_text(counts.bad_lines, 'bad line')} not stored ({'; '.join(places)})"] if places else []
        stopped = ImportStopped("; ".join([*skipped, *problems, "it is safe to repeat the import"]))
        stopped.counts, stopped.stored = counts, counts.stored - self._start.stored
        stopped.is_for_duplicates = not problems and bad.duplicates == counts.bad_lines
        return stopped

    def _load(self, records: Iterator[NewRecord | BadRow], keys: RepeatedKeys, stop: ImportStop) -> ImportPosition:
        bad = self._bad
        remaining: Iterator[NewRecord | BadRow] = dropwhile(lambda record: record.line <= self._start.line, records)
        if self._layout.number_rows:
            remaining = sparing_others(
                self._client,
                self._layout.prefix,
                remaining,
                is_resumed=bool(self._start.line),
                overwrite=self._overwrite,
            )
        elif not self._overwrite:
            remaining = if_readable(self._client, remaining)
        loader = Loader(
            client=self._client,
            leaders=self._leaders,
            on_rejected=bad.report,
            on_complete=self._save,
            is_aborted=lambda: stop.requests > 1,
            overwrite=self._overwrite,
        )
        with loader, stop.storing(remaining) as until_stopped:
            line = load_records(until_stopped, loader, bad, self._events.progress)
            if loader.error or stop.requests or bad.fatal or bad.is_limit_reached:
                raise self._stopped(loader, line, keys, is_requested=bool(stop.requests) and not loader.error)
        return self._position(line, loader.stored, loader.expired)

    def _position(self, line: int, stored: int, expired: int) -> ImportPosition:
        start, bad_lines = self._start, sum(each <= line for each in self._bad.lines)
        return ImportPosition(
            max(start.line, line), start.stored + stored, start.bad_lines + bad_lines, start.expired + expired
        )

    def _save(self, line: int, stored: int, expired: int) -> None:
        if self._start.stored + stored >= WINDOW_RECORDS_MIN:  # fewer are repeated in no time
            self._saved = self._position(line, stored, expired)
            self._change_checkpoint(lambda checkpoint: checkpoint.save(self._saved))

    def _change_checkpoint(self, change: Callable[[CheckpointFile[ImportPosition]], None]) -> None:
        """Save or remove the checkpoint. If its directory can't be written, the import goes on without one."""
        if self._checkpoint is None:
            return
        try:
            change(self._checkpoint)
        except OSError as error:
            self._events.note(f"can't write {self._checkpoint.path}, so --resume will not work: {error.strerror}")
            self._checkpoint = None

    def _stopped(self, loader: Loader, line: int, keys: RepeatedKeys, *, is_requested: bool) -> ImportStopped:
        reason = loader.error or ("interrupted" if is_requested else self._bad.fatal or self._bad.stop_reason())
        if self._checkpoint is not None and self._saved.line and not self._bad.fatal:
            result = f"{partial_result_text(loader, line)}; add --resume to continue after line {self._saved.line}"
        elif loader.stored or loader.unknown:
            result = f"{partial_result_text(loader, line)}; it is safe to repeat the import"
        else:
            result = "nothing was stored"
        stopped = ImportStopped("; ".join([str(reason), *self._replacing_problems(keys), result]))
        stopped.error, stopped.is_requested, stopped.stored = loader.error, is_requested, loader.stored
        is_for_lines = not (loader.error or is_requested or self._bad.fatal)
        stopped.is_for_duplicates = is_for_lines and self._bad.duplicates == len(self._bad.lines)
        stopped.not_stored, stopped.unknown = sorted(loader.not_stored), sorted(loader.unknown)
        return stopped


def allowing_advice() -> str:
    options = worded(
        python="pass allow_repeated_keys=True and overwrite=True", command="add --allow-repeated-keys --overwrite"
    )
    return f"{options} to keep the last row of each key"


def if_readable(client: Client, rows: Iterator[NewRecord | BadRow]) -> Iterator[NewRecord | BadRow]:
    """Yield the rows, or raise AccessDenied if the user may not read the first key.

    Otherwise such a user's import would succeed at first, and fail only when it is repeated or resumed.
    """
    for row in rows:
        if isinstance(row, BadRow):
            yield row
            continue
        try:
            with suppress(InvalidRequest):  # the write reports such a key as a bad line
                client.exists(row.key)
        except AccessDenied as error:
            advice = f"an import reads in order to keep records that differ from their rows; {overwrite_advice()}"
            raise AccessDenied(error.reason, f"{error.message}: {advice}", error.details) from error
        yield row
        yield from rows


def load_records(
    records: Iterator[NewRecord | BadRow], loader: Loader, bad: BadLines, progress: Callable[[int], object]
) -> int:
    """Store all valid records and return the number of the last line that was read. Stops at the first other error."""
    line = 0
    try:
        for record in records:
            line = record.line
            if isinstance(record, BadRow):
                bad.report(record)
            elif loader.add(record):
                progress(line)
            if loader.error or bad.is_limit_reached:
                break
    except RowError as error:
        bad.fatal = str(error)
    except RingholdError as error:  # of `sparing_others` or `if_readable`
        loader.error = loader.error or error
    loader.end_window(line)
    loader.wait_for_answers()
    return line


def partial_result_text(loader: Loader, line: int) -> str:
    """What was stored by an import that ended early. `line` is the last line that was read."""
    stored = "1 record was stored" if loader.stored == 1 else f"{loader.stored} records were stored"
    parts = [stored + (f", none after line {line}" if line else "")]
    if loader.not_stored:
        parts.append(f"not stored: lines {line_ranges(loader.not_stored)}")
    if loader.unknown:
        parts.append(f"outcome unknown: lines {line_ranges(loader.unknown)}")
    return "; ".join(parts)


def records_of(source: BinaryIO, layout: FileLayout, warnings: ImportWarnings) -> Generator[NewRecord | BadRow]:
    """The record, or the problem, of each row. Raises RowError if the rest of the file can't be read."""
    try:
        if layout.form is Format.PARQUET and not layout.is_table:
            from .parquet import exported_parquet_records

            with seekable(source) as file:
                yield from exported_parquet_records(file, layout, warnings)
            return
        table = TableRecords(layout, warnings)
        exported = (
            exported_csv_record if layout.form is Format.CSV else lambda row: exported_record(row.line, row.fields)
        )
        with rows_of(source, layout, warnings, table.columns.note_delimiter) as rows:
            # A bad row has a number too, so that mending it changes no other key.
            for number, row in enumerate(table.columns.surveyed(rows), 1):
                if isinstance(row, BadRow):
                    yield with_output_advice(row, layout) if number == 1 else row
                else:
                    yield table.record_of(row, number) if layout.is_table else exported(row)
        table.warn_at_end()
    except FieldMissing as error:
        if not layout.is_table:
            raise RowError(f"{error}; {NOT_AN_EXPORT}") from error
        if error.name in layout.keys:
            header_advice = ""
            if layout.form in (Format.CSV, Format.XLSX) and not layout.columns:
                header_advice = "; if the file has no header, add --columns"
            raise RowError(f"{error}; {NUMBERING_ADVICE}{header_advice}") from error
        raise
    except OSError as error:
        raise RowError(f"the file can't be read: {error.strerror or error}") from error


def with_output_advice(first: BadRow, layout: FileLayout) -> BadRow:
    """If an export does not even begin with JSON, it may be the table or the plain output of a command."""
    if layout.is_table or not first.problem.startswith("not valid JSON"):
        return first
    return replace(first, problem=f"{first.problem}; if a command has printed it, give that -o json")


@contextmanager
def rows_of(
    source: BinaryIO, layout: FileLayout, warnings: ImportWarnings, on_delimiter: Callable[[str], object]
) -> Iterator[Iterator[Row | BadRow]]:
    match layout.form:
        case Format.JSONL | Format.JSON:
            with TextLines(source, layout.encoding) as lines:
                yield json_rows(lines)
        case Format.CSV:
            with TextLines(source, layout.encoding) as lines:
                file_name = str(getattr(source, "name", ""))
                yield CsvTable(lines=lines, layout=layout, warnings=warnings, file_name=file_name).rows(on_delimiter)
        case Format.PARQUET:
            from .parquet import parquet_rows

            with seekable(source) as file:
                yield parquet_rows(file, layout, warnings)
        case Format.XLSX:
            from .xlsx import xlsx_rows

            with seekable(source) as file:
                yield xlsx_rows(file, layout, warnings)


@contextmanager
def seekable(source: BinaryIO) -> Iterator[BinaryIO]:
    """The file, or a copy of a pipe: Parquet files and workbooks have their index at the end."""
    if source.seekable():
        yield source
        return
    with tempfile.TemporaryFile() as file:
        shutil.copyfileobj(source, file)
        file.seek(0)
        yield file
