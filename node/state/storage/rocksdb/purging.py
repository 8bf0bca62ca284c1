"""Removes every trace of deleted and overwritten rows from the files of RocksDB (`Engine.purge`).

Such a row is *dead*. Four kinds of files can hold its key or its value:

* **The WAL,** until its memtable is flushed.
* **Tables,** until a compaction into the last level drops the row and its tombstone. An open view prevents that, and
  keeps the replaced tables on disk, as does a checkpoint.
* **The MANIFEST,** which has the first and the last key of every table that has existed since the file was begun.
* **The LOG,** which has the bounds of manual compactions.

RocksDB begins a new MANIFEST only when it is opened, or when the old one is full. Reopening would stall the node, so
a purge fills the file: it ingests a table whose only row is the tombstone of a huge key, and compacts it away again.
"""

from pathlib import Path

from rocksdict import BottommostLevelCompaction, CompactOptions, Rdict, SstFileWriter

from ringhold.core.host.durability import sync_directory, sync_file

from ..engine import PurgeFailed
from .options import MIB, RocksdbConfig, table_options
from .reclaiming import LAST_LEVEL, Reclaimer
from .tables import CHECKPOINTS, TRANSFERS

FILLER_KEY = b"\xff" * (MIB // 2)
"""It follows all real keys. Each table with it adds 1 MiB to the MANIFEST, while the event loop waits."""


class PurgingPass:
    """Compacts all tables, a few in each step. Its methods block, and raise the errors of rocksdict and OSError.

    No view may be older than the pass.
    """

    def __init__(self, *, database: Rdict, config: RocksdbConfig, reclaimer: Reclaimer) -> None:
        self.share_done = 0.0
        self.is_done = False
        self._database = database
        self._tables_per_step = config.compaction_bytes // config.table_bytes
        self._reclaimer = reclaimer
        self._old_tables = {table["name"] for table in database.live_files()}
        self._done_until = b""
        """The last key of the previous step, which may be that of a dead row."""
        self._start = b""
        """Where the next step begins, at or before `_done_until`. A compaction writes this key, so it is never dead."""

    def step(self) -> bool:
        """Compact the next tables. Returns False if RocksDB is too busy for that. Raises PurgeFailed."""
        if self._reclaimer.is_busy():
            return False
        tables = self._database.live_files()
        if not self._reclaimer.has_room(tables):
            raise PurgeFailed("the disk has too little space for a compaction")
        bottom = [table for table in tables if table["level"] == LAST_LEVEL]
        ends = sorted(table["end_key"] for table in bottom if table["end_key"] > self._done_until)
        last = ends[self._tables_per_step - 1] if len(ends) > self._tables_per_step else None
        if not self._reclaimer.compact(self._start, last, forced_compaction()):
            raise PurgeFailed("a compaction has failed")
        tables = self._database.live_files()
        left = self._old_tables.intersection(table["name"] for table in tables)
        if last is None:
            if left:
                raise PurgeFailed(f"the compactions have left {len(left)} tables out")
            self.share_done, self.is_done = 1.0, True
            return True
        bounds = (table[end] for table in tables if table["level"] == LAST_LEVEL for end in ("start_key", "end_key"))
        self._start = max((key for key in bounds if self._start <= key <= last), default=self._start)
        self._done_until = last
        self.share_done = 1 - len(left) / max(1, len(self._old_tables))
        return True


def forced_compaction() -> CompactOptions:
    """Rewrites the last level in any case: RocksDB may have moved a table there whole, with its tombstones."""
    options = CompactOptions()
    options.set_exclusive_manual_compaction(False)
    options.set_bottommost_level_compaction(BottommostLevelCompaction.force())
    return options


def current_manifest(files: Path) -> str:
    return (files / "CURRENT").read_text().strip()


def write_filler(directory: Path) -> Path:
    """Write a table to ingest, with the tombstone of FILLER_KEY. After a crash, the next start deletes it."""
    path = directory / TRANSFERS / "filler"
    path.parent.mkdir(exist_ok=True)
    path.unlink(missing_ok=True)  # it may be a link to a table of the database
    writer = SstFileWriter(table_options(MIB))
    writer.open(str(path))
    del writer[FILLER_KEY]
    writer.finish()
    sync_file(path)
    return path


def drop_filler(database: Rdict) -> None:
    """No memtable has this key, so the compaction does not begin with a flush."""
    database.compact_range(FILLER_KEY, FILLER_KEY, forced_compaction())


def outdated_files(database: Rdict, among: set[Path] | None = None) -> set[Path]:
    """The tables, manifests, checkpoints and transfers that are not part of the database. Some tables may become so."""
    files = Path(database.path())
    if among is None:
        others = [path for name in (CHECKPOINTS, TRANSFERS) for path in (files.parent / name).glob("*")]
        among = {*files.glob("*.sst"), *files.glob("MANIFEST-*"), *others}
    current = {current_manifest(files), *(table["name"].lstrip("/") for table in database.live_files())}
    return {path for path in among if path.name not in current and path.exists()}


def empty_info_logs(files: Path) -> None:
    """Empty the LOG, which RocksDB keeps open, delete the earlier ones, and make all deletions durable."""
    with (files / "LOG").open("wb"):  # RocksDB goes on writing at its old offset, after a hole
        pass
    sync_file(files / "LOG")
    for path in files.glob("LOG.old.*"):
        path.unlink(missing_ok=True)
    for directory in (files, files.parent / TRANSFERS, files.parent / CHECKPOINTS):
        if directory.exists():
            sync_directory(directory)
