"""One run of `import`: reads a file from its start or from a checkpoint, and accounts for every line."""

import os
import signal
import stat
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass, field
from itertools import dropwhile
from pathlib import Path
from types import FrameType
from typing import BinaryIO, NamedTuple, Self

from ..cli.errors import CommandFailed, ExitCode, exit_code_of, print_note
from ..cli.output import count_text
from ..cli.progress import file_progress
from ..client import Client
from .checkpoints import CheckpointFile, ImportPosition
from .formats import STANDARD_STREAM
from .layout import FileLayout
from .loading import WINDOW_RECORDS_MIN, Loader, line_ranges
from .reading import records_of
from .repeated_keys import RepeatedKeys
from .rows import BadRow, ImportWarnings, NewRecord, RowError, quoted_names

CHECKPOINT_SUFFIX = ".import-state"
PROBLEM_CHARACTERS_MAX = 300


class ImportCounts(NamedTuple):
    """Of the `stored` rows of a file, `replaced` were overwritten by a later one."""

    stored: int
    replaced: int
    bad_lines: int


@dataclass(slots=True)
class BadLines:
    """The bad lines of an import. The first `allowed` ones are printed with their problem.

    `fields` are the field names of the first line without a key. `fatal` is a problem with the whole file.
    """

    allowed: int
    lines: list[int] = field(default_factory=list)
    rejected_keys: list[bytes] = field(default_factory=list)
    fields: tuple[str, ...] = ()
    fatal: str = ""

    def report(self, row: BadRow) -> None:
        self.lines.append(row.line)
        if row.key is not None:
            self.rejected_keys.append(row.key)
        self.fields = self.fields or row.fields
        if len(self.lines) <= self.allowed:
            problem = " ".join(row.problem[:PROBLEM_CHARACTERS_MAX].split())
            print_note(f"line {row.line}: {problem}")

    @property
    def is_limit_reached(self) -> bool:
        return len(self.lines) >= self.allowed

    def stop_reason(self) -> str:
        fields = f"; the fields of the first one are {quoted_names(self.fields)}" if self.fields else ""
        others = f"; the others are {line_ranges(self.lines[self.allowed :])}" if len(self.lines) > self.allowed else ""
        return f"stopped after {count_text(len(self.lines), 'bad line')} (see --bad-lines-max){others}{fields}"


class ImportInterrupt:
    """Handles Ctrl-C during an import. The first one stops reading the file, the second one stops waiting for answers.

    KeyboardInterrupt is raised only while the file is being read, which may block. At other times Ctrl-C is only
    counted, so that no answer is lost.
    """

    def __init__(self) -> None:
        self.count = 0
        self._is_reading = False

    def __enter__(self) -> Self:
        self._before = signal.signal(signal.SIGINT, self._handle)
        return self

    def __exit__(self, *_: object) -> None:
        signal.signal(signal.SIGINT, self._before)

    def read(self, records: Iterator[NewRecord | BadRow]) -> Iterator[NewRecord | BadRow]:
        """Yield the records until the end of the file or Ctrl-C."""
        while not self.count:
            try:
                self._is_reading = True
                record = next(records, None)
                self._is_reading = False
            except KeyboardInterrupt:
                break
            if record is None:
                return
            yield record
        print_note("storing the lines read so far; press Ctrl-C again to stop immediately")

    def _handle(self, _signal: int, _frame: FrameType | None) -> None:
        self.count += 1
        if self._is_reading:
            self._is_reading = False
            raise KeyboardInterrupt


class ImportRun:
    """Imports `source`, which is the opened `file`. Only a regular file has checkpoints."""

    def __init__(self, *, client: Client, file: str, source: BinaryIO, layout: FileLayout, bad_lines_max: int) -> None:
        """Raises RingholdError."""
        topology = client.admin.topology()
        self._client = client
        self._source = source
        self._layout = layout
        self._leaders = [partition.leader for partition in topology.partitions] or [None]
        self._bad = BadLines(bad_lines_max)
        self._start = self._saved = ImportPosition()
        self._checkpoint: CheckpointFile[ImportPosition] | None = None
        if file != STANDARD_STREAM and stat.S_ISREG((status := os.fstat(source.fileno())).st_mode):
            task = {
                "the cluster": topology.cluster_id,
                "the size or the time of the file": f"{status.st_size} {status.st_mtime_ns}",
                "the release or one of the options": repr(layout),
            }
            path = Path(os.path.realpath(file) + CHECKPOINT_SUFFIX)
            self._checkpoint = CheckpointFile(path=path, task=task, kind=ImportPosition)

    def resume(self) -> None:
        """Let `run` begin after the checkpoint, if there is one. Raises CommandFailed."""
        if self._checkpoint is None:
            raise CommandFailed("--resume needs a regular file", ExitCode.USAGE)
        saved = self._checkpoint.load()
        print_note(f"resuming after line {saved.line}" if saved else "nothing to resume")
        self._start = self._saved = saved or ImportPosition()

    def run(self) -> ImportCounts:
        """Return the counts of the whole file. Raises CommandFailed if it ends early or a record was not stored."""
        if not self._start.line:
            self._change_checkpoint(CheckpointFile.remove)
        warnings = ImportWarnings(lambda text: print_note(f"warning: {text}"))
        with closing(RepeatedKeys(warnings)) as keys:
            with closing(records_of(self._source, self._layout, warnings)) as records:
                end = self._load(keys.observe(records))
            self._change_checkpoint(CheckpointFile.remove)
            return ImportCounts(end.stored, min(end.stored, keys.report(self._bad.rejected_keys)), end.bad_lines)

    def _load(self, records: Iterator[NewRecord | BadRow]) -> ImportPosition:
        with (
            Loader(
                client=self._client,
                leaders=self._leaders,
                on_rejected=self._bad.report,
                on_complete=self._save,
                is_aborted=lambda: interrupt.count > 1,
            ) as loader,
            file_progress(self._source) as progress,
            ImportInterrupt() as interrupt,
        ):
            rest = dropwhile(lambda record: record.line <= self._start.line, records)
            line = load_records(interrupt.read(rest), loader, self._bad, progress)
            self._raise_if_incomplete(loader, line, interrupt)
        return self._position(line, loader.stored)

    def _position(self, line: int, stored: int) -> ImportPosition:
        bad_lines = sum(each <= line for each in self._bad.lines)
        return ImportPosition(line, self._start.stored + stored, self._start.bad_lines + bad_lines)

    def _save(self, line: int, stored: int) -> None:
        if self._start.stored + stored >= WINDOW_RECORDS_MIN:  # fewer are repeated in no time
            self._saved = self._position(line, stored)
            self._change_checkpoint(lambda checkpoint: checkpoint.save(self._saved))

    def _change_checkpoint(self, change: Callable[[CheckpointFile[ImportPosition]], None]) -> None:
        """A file in a folder that can't be written is imported without checkpoints."""
        if self._checkpoint is None:
            return
        try:
            change(self._checkpoint)
        except OSError as error:
            print_note(f"can't write {self._checkpoint.path}, so --resume will not work: {error.strerror}")
            self._checkpoint = None

    def _raise_if_incomplete(self, loader: Loader, line: int, interrupt: ImportInterrupt) -> None:
        bad, advice = self._bad, "it is safe to repeat the import"
        if loader.error:
            reason, code = loader.error.message, exit_code_of(loader.error)
        elif interrupt.count:
            reason, code = "interrupted", ExitCode.INTERRUPTED
        elif bad.fatal or bad.is_limit_reached:
            reason, code = bad.fatal or bad.stop_reason(), ExitCode.FAILURE
        else:
            return
        if self._checkpoint is not None and self._saved.line and not bad.fatal:
            advice = f"add --resume to continue after line {self._saved.line}"
        elif not loader.stored and not loader.unknown:
            raise CommandFailed(f"{reason}; nothing was stored", code)
        raise CommandFailed(f"{reason}; {partial_result_text(loader, line)}; {advice}", code)


def load_records(
    records: Iterator[NewRecord | BadRow], loader: Loader, bad: BadLines, progress: Callable[[int], None]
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
