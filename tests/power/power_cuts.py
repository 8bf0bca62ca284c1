"""Cuts the power at random points of a recording, and checks what an engine does with the remaining files.

The contract is that of node/state/storage/engine.py: after a crash the engine opens, holds a prefix of the written
batches that includes all synced ones, and accepts further writes.
"""

import asyncio
import re
import shutil
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import TypeAlias

from support.engine_writer import all_rows, batch_number, last_batch_number, rows_after_batch

from ringhold.node.state.storage.directory_lock import DataDirectoryError
from ringhold.node.state.storage.engine import Engine, EngineFailed, Row

from .disk import Content, Disk, Names, read_files, write_files
from .recording import Entry, Kind, record
from .writer import small_engine

Model: TypeAlias = tuple[Content, Names]
ORDERED: list[Model] = [(content, names) for content in Content for names in Names if names is not Names.SUBSET]
UNORDERED: list[Model] = [(content, Names.SUBSET) for content in Content]
"""No journaling file system loses changes of names in this way. Used only to see which engine would suffer from it."""

CRITICAL_CALLS = {Kind.SYNC, Kind.SYNCED, Kind.RENAME, Kind.UNLINK, Kind.OPEN, Kind.MKDIR, Kind.TRUNCATE}
RUNS = 2
BATCHES = 60
BATCHES_AFTER = 25
BATCHES_AFTER_CUT = 3
ENGINE = "engine"
INCOMPLETE_MANIFEST = re.compile(r"Corruption: .*/MANIFEST-\d+ may be corrupted")
"""RocksDB detects this, refuses to open, and changes nothing (tests/README.md)."""


class ExpectedRows:
    """The expected rows after each batch."""

    def __init__(self) -> None:
        self._after: list[dict[bytes, bytes]] = [{}]

    def after(self, number: int) -> list[Row]:
        """All rows, by key, if batch `number` was the last. -1 means no batch."""
        while len(self._after) <= number + 1:
            self._after.append(rows_after_batch(batch_number(len(self._after) - 1), self._after[-1]))
        return sorted(self._after[number + 1].items())


@dataclass(frozen=True, slots=True)
class WriterProgress:
    """The last batch that the writer had begun, and the last that it knew to be synced."""

    begun: int = -1
    synced: int = -1

    def after(self, entry: Entry) -> "WriterProgress":
        if entry.kind is not Kind.MARK:
            return self
        word, number = entry.payload.decode().split()
        if word == "begun":
            return WriterProgress(max(self.begun, int(number)), self.synced)
        return WriterProgress(self.begun, max(self.synced, int(number)))


@dataclass(slots=True)
class Report:
    """The number of power cuts by model, of those with unsynced changes, and of those after which batches were lost."""

    cuts: Counter[Model] = field(default_factory=Counter)
    incomplete: int = 0
    with_lost_batches: int = 0
    refused: int = 0
    with_two_files: int = 0
    failures: list[str] = field(default_factory=list)

    @property
    def total(self) -> int:
        return self.cuts.total()

    def lines(self) -> Iterator[str]:
        yield f"{'unsynced changes of files':62} {'of folders':18} cuts"
        for (content, names), cuts in sorted(self.cuts.items(), key=lambda each: [part.name for part in each[0]]):
            yield f"{content.value:62} {names.value:18} {cuts:4}"
        yield f"{self.total} cuts; {self.incomplete} with unsynced changes, {self.with_lost_batches} with lost batches"
        yield f"{self.with_two_files} cuts during a rewrite of SQLite's file"
        yield f"{self.refused} times the engine refused to open an incomplete manifest"
        yield f"{len(self.failures)} failures"
        yield from self.failures


class PowerCuts:
    """Power cuts during the life of one engine. `folder` is for its files and their copies."""

    models = ORDERED

    def __init__(
        self, kind: str, library: Path, folder: Path, rng: Random, report: Report, states: ExpectedRows
    ) -> None:
        self.report = report
        self._kind = kind
        self._library = library
        self._folder = folder
        self._rng = rng
        self._states = states
        self._left = folder / "left"
        self._saved_files: dict[Path, bytes | None] = {}
        self._saved_progress = WriterProgress()

    def run(self, cuts: int, recoveries: int) -> None:
        """Record a killed process and its successor, and cut the power during both.

        Then do the same with `recoveries` processes that start from the files of an earlier power cut.
        """
        root = self._new_root({})
        shares = [0.6, 0.4] if not recoveries else [0.4, 0.2]
        disk, known = Disk(root), WriterProgress()
        known = self._record_and_cut(root, disk, known, int(cuts * shares[0]), RUNS, BATCHES)
        self._record_and_cut(root, disk, known, int(cuts * shares[1]), 1, BATCHES_AFTER)
        for _ in range(recoveries):
            self._cut_recovery(int(cuts * 0.4) // recoveries)

    def _record_and_cut(
        self, root: Path, disk: Disk, known: WriterProgress, cuts: int, runs: int, batches: int
    ) -> WriterProgress:
        entries = self._record(root, runs, batches)
        known = self._play_with_cuts(entries, disk, known, cuts)
        seen, there = disk.current_files(), read_files(root)
        known_files = (seen | there).keys() - disk.mapped_files()
        differing = sorted(str(path) for path in known_files if seen.get(path, 0) != there.get(path, 0))
        assert not differing, f"the recorder has missed changes of {', '.join(differing)}"
        return known

    def _cut_recovery(self, cuts: int) -> None:
        """Record a process that recovers from an earlier power cut, and cut the power again."""
        root = self._new_root(self._saved_files)
        disk = Disk(root)
        self._record_and_cut(root, disk, self._saved_progress, cuts, 1, BATCHES_AFTER)

    def _record(self, root: Path, runs: int, batches: int) -> Sequence[Entry]:
        arguments = [self._kind, str(root / ENGINE), str(self._rng.randrange(2**32)), str(runs), str(batches)]
        return record(self._library, root, "power.writer", [*arguments, "kill"])

    def _new_root(self, files: "dict[Path, bytes | None]") -> Path:
        root = self._folder / "recorded"
        shutil.rmtree(root, ignore_errors=True)
        write_files(root, files)
        return root

    def _play_with_cuts(self, entries: Sequence[Entry], disk: Disk, known: WriterProgress, cuts: int) -> WriterProgress:
        """Play a recording to its end, with power cuts on the way."""
        counts = Counter(choose_cuts(entries, cuts, self._rng))
        for at, entry in enumerate(entries):
            disk.play(entry)
            known = known.after(entry)
            for _ in range(counts[at]):
                self._cut_power(disk, known, at)
        disk.end_process()
        return known

    def _cut_power(self, disk: Disk, known: WriterProgress, at: int) -> None:
        content, names = model = self._rng.choice(self.models)
        files = disk.after_power_cut(content, names, self._rng)
        shutil.rmtree(self._left, ignore_errors=True)
        write_files(self._left, files)
        self.report.cuts[model] += 1
        self.report.incomplete += disk.unsynced() > 0
        self.report.with_two_files += sum(path.suffix == ".sqlite" for path in files) > 1
        wrong = self._find_violation(known)
        if wrong is not None and content is Content.PIECES and INCOMPLETE_MANIFEST.search(wrong):
            self.report.refused += 1
        elif wrong is None:
            self._saved_files, self._saved_progress = files, known
        else:
            self.report.failures.append(f"{self._kind}, entry {at}, {content.name}, names {names.name}: {wrong}")

    def _find_violation(self, known: WriterProgress) -> str | None:
        try:
            with closing(small_engine(self._kind, self._left / ENGINE)) as engine:
                last = last_batch_number(engine)
                self.report.with_lost_batches += last < known.begun
                wrong = self._check_rows(engine, last, known)
                if wrong is None:
                    write_after(engine, last)
            return wrong or self._check_reopened(last + BATCHES_AFTER_CUT)
        except (EngineFailed, DataDirectoryError) as error:
            return f"{type(error).__name__}: {error}"

    def _check_rows(self, engine: Engine, last: int, known: WriterProgress) -> str | None:
        if not known.synced <= last <= known.begun:
            return f"it holds batches up to {last}, expected {known.synced} to {known.begun}"
        return None if all_rows(engine) == self._states.after(last) else f"its rows are not those after batch {last}"

    def _check_reopened(self, last: int) -> str | None:
        with closing(small_engine(self._kind, self._left / ENGINE)) as engine:
            rows = all_rows(engine)
        return None if rows == self._states.after(last) else f"it lacks batches up to {last} after the next start"


def write_after(engine: Engine, last: int) -> None:
    for number in range(last + 1, last + 1 + BATCHES_AFTER_CUT):
        engine.write(batch_number(number))
    asyncio.run(engine.sync())


def choose_cuts(entries: Sequence[Entry], count: int, rng: Random) -> list[int]:
    """Positions in the recording after which the power is cut: half are random, half follow a critical call."""
    turning = [at for at, entry in enumerate(entries) if entry.kind in CRITICAL_CALLS]
    return [rng.choice(turning) if rng.random() < 0.5 else rng.randrange(len(entries)) for _ in range(count)]
