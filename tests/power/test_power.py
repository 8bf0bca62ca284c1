"""Tests the engines against power loss: they keep their contract for every possible state of the remaining files.

`make power` tries thousands of power cuts. tests/README.md describes the model and its limits.
"""

import sqlite3
from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from random import Random

import pytest
from power.disk import O_CREAT, Disk, File, Write
from power.power_cuts import ExpectedRows, PowerCuts, Report
from power.recording import CompilerMissing, Entry, Kind, build_recorder, record
from power.writer import KINDS, SQLITE_REWRITE

from ringhold.node.state.storage.opening import ENGINES

pytestmark = pytest.mark.long

CUTS = 60
CUTS_LONG = 500
CUTS_PER_RECORDING = 250
RECOVERIES = 2
SYNCS = {Kind.SYNC, Kind.SYNCED}


@pytest.fixture(scope="module")
def library(tmp_path_factory: pytest.TempPathFactory) -> Path:
    try:
        return build_recorder(tmp_path_factory.mktemp("recorder"))
    except CompilerMissing as error:
        pytest.skip(f"NO POWER CUT WAS TRIED: {error}")


class IgnoredFileSyncs(PowerCuts):
    """Power cuts with a recording without syncs of files, as if the engine never called them."""

    of_folders = False

    def _record(self, root: Path, runs: int, batches: int) -> Sequence[Entry]:
        entries = super()._record(root, runs, batches)
        folders = set(syncs_of_folders(entries))
        return [
            entry if entry.kind not in SYNCS or (entry.number in folders) != self.of_folders else unsynced(entry)
            for entry in entries
        ]


class IgnoredFolderSyncs(IgnoredFileSyncs):
    of_folders = True


def syncs_of_folders(entries: Sequence[Entry]) -> list[int]:
    paths: dict[int, Path] = {}
    found = []
    for entry in entries:
        if entry.kind is Kind.OPEN:
            paths[entry.file] = entry.path
        elif entry.kind is Kind.SYNC and paths[entry.file].is_dir():
            found.append(entry.number)
    return found


def unsynced(entry: Entry) -> Entry:
    """A mark without effect in place of a sync."""
    return replace(entry, kind=Kind.MARK, payload=b"begun -1")


@pytest.mark.ci_variants("rocksdb", "sqlite")
@pytest.mark.parametrize("kind", KINDS)
def test_power_cuts(kind: str, library: Path, tmp_path: Path) -> None:
    """After a power cut an engine holds a prefix of the batches that includes all synced ones, and accepts writes."""
    report = Report()
    PowerCuts(kind, library, tmp_path, Random(kind), report, ExpectedRows()).run(CUTS, recoveries=1)
    assert report.failures == []
    assert report.with_lost_batches > 0, "some power cuts should lose unsynced batches"


@pytest.mark.exhaustive
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("kind", KINDS)
def test_many_power_cuts(kind: str, library: Path, tmp_path: Path) -> None:
    """The same with more recordings and power cuts, also during recoveries."""
    report, states = Report(), ExpectedRows()
    while report.total < CUTS_LONG:
        rng = Random(f"{kind} {report.total}")
        PowerCuts(kind, library, tmp_path, rng, report, states).run(CUTS_PER_RECORDING, RECOVERIES)
    assert report.failures == []


@pytest.mark.exhaustive
@pytest.mark.parametrize("kind", ENGINES)
@pytest.mark.parametrize("power_cuts", [IgnoredFileSyncs, IgnoredFolderSyncs])
def test_a_sync_left_out_is_found(kind: str, power_cuts: type[PowerCuts], library: Path, tmp_path: Path) -> None:
    """The test detects an engine that never syncs its files, or never its folders."""
    report = Report()
    power_cuts(kind, library, tmp_path, Random(kind), report, ExpectedRows()).run(CUTS, recoveries=0)
    assert report.failures != []


@pytest.mark.ci_variants("sqlite-rows.sqlite")
@pytest.mark.parametrize(("kind", "file"), [("sqlite", "rows.sqlite"), (SQLITE_REWRITE, "rows-1.sqlite")])
def test_recordings_of_sqlite_contain_its_maintenance(kind: str, file: str, library: Path, tmp_path: Path) -> None:
    """The power is also cut while large values are converted, a file is rewritten, and space is returned."""
    root = tmp_path / "recorded"
    root.mkdir()
    disk, sizes = Disk(root), []
    for entry in record(library, root, "power.writer", [kind, str(root / "engine"), "7", "1", "150", "close"]):
        disk.play(entry)
        if entry.kind is Kind.TRUNCATE:
            sizes.append(len(disk.current_files().get(Path("engine", file)) or b""))
    assert any(after < before for before, after in pairwise(sizes))
    assert [path.name for path in root.rglob("*.sqlite")] == [file]
    with closing(sqlite3.connect(root / "engine" / file)) as database:
        assert database.execute("SELECT next_key FROM conversion").fetchall() == [(None,)]


def test_rocksdb_begins_no_log_after_an_unsynced_one(library: Path, tmp_path: Path) -> None:
    """RocksDB syncs a log before it starts the next one. Otherwise it could recover with a gap between them."""
    root = tmp_path / "recorded"
    root.mkdir()
    disk, logs = Disk(root), 0
    for entry in record(library, root, "power.writer", ["rocksdb", str(root / "engine"), "7", "2", "120", "close"]):
        if entry.kind is Kind.OPEN and entry.number & O_CREAT and entry.path.suffix == ".log":
            logs += 1
            earlier = [node for path, node in disk.nodes() if path.suffix == ".log" and isinstance(node, File)]
            assert not any(isinstance(change, Write) for log in earlier for _, change in log.pending)
        disk.play(entry)
    assert logs > 10
