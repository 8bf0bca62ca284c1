"""Tests the simulated disk of the power cuts: what is durable, and what else can remain."""

from pathlib import Path
from random import Random

import pytest
from power.disk import O_CREAT, O_TRUNC, Content, Disk, Names, UnrecordedChange
from power.recording import Entry, Kind

pytestmark = pytest.mark.long

FILE = 3
FOLDER = 4


class RecordedDisk:
    """A simulated disk, and the calls of a process on it."""

    def __init__(self, root: Path) -> None:
        root.mkdir()
        (root / "old").write_bytes(b"o" * 1024)
        self._root = root
        self._syncs = 0
        self.disk = Disk(root)

    def open(self, name: str, flags: int = 0, file: int = FILE) -> None:
        self._play(Kind.OPEN, file, flags, str(self._root / name).encode())

    def write(self, offset: int, content: bytes) -> None:
        self._play(Kind.WRITE, FILE, offset, content)

    def truncate(self, length: int) -> None:
        self._play(Kind.TRUNCATE, FILE, length)

    def rename(self, old: str, new: str) -> None:
        self._play(Kind.RENAME, -1, 0, f"{self._root / old}\n{self._root / new}".encode())

    def begin_sync(self, file: int = FILE) -> int:
        self._syncs += 1
        self._play(Kind.SYNC, file, self._syncs)
        return self._syncs

    def end_sync(self, number: int) -> None:
        self._play(Kind.SYNCED, FILE, number)

    def sync(self, file: int = FILE) -> None:
        self.end_sync(self.begin_sync(file))

    def left(self, content: Content, names: Names = Names.COMPLETE, seed: int = 0) -> dict[str, bytes | None]:
        left = self.disk.after_power_cut(content, names, Random(seed))
        return {str(path): found for path, found in left.items()}

    def alarm(self) -> None:
        self._play(Kind.ALARM, FILE, 0, b"sendfile")

    def _play(self, kind: Kind, file: int, number: int, payload: bytes = b"") -> None:
        self.disk.play(Entry(kind, file, number, payload))


@pytest.fixture
def recorded(tmp_path: Path) -> RecordedDisk:
    return RecordedDisk(tmp_path / "root")


def test_what_was_there_before_is_durable(recorded: RecordedDisk) -> None:
    """The files at the start of a recording are durable."""
    assert recorded.left(Content.LOST, Names.LOST) == {"old": b"o" * 1024}


def test_a_sync_covers_what_was_written_before_it_began(recorded: RecordedDisk) -> None:
    """A sync covers only what was written before it began."""
    recorded.open("old")
    recorded.write(0, b"A")
    sync = recorded.begin_sync()
    recorded.write(1, b"B")
    assert recorded.left(Content.LOST)["old"] == b"o" * 1024
    recorded.end_sync(sync)
    assert recorded.left(Content.LOST)["old"] == b"A" + b"o" * 1023
    assert recorded.left(Content.COMPLETE)["old"] == b"AB" + b"o" * 1022


def test_a_synced_file_may_lack_its_name(recorded: RecordedDisk) -> None:
    """A new name is durable after a sync of its folder, even if the content of the file is not."""
    recorded.open("new", O_CREAT)
    recorded.write(0, b"A")
    recorded.sync()
    assert "new" not in recorded.left(Content.COMPLETE, Names.LOST)
    recorded.open(".", file=FOLDER)
    recorded.sync(FOLDER)
    assert recorded.left(Content.LOST, Names.LOST)["new"] == b"A"


def test_a_rename_is_one_change(recorded: RecordedDisk) -> None:
    """A rename is atomic. The content of an unsynced file can be lost although it has replaced a synced one."""
    recorded.open("new", O_CREAT)
    recorded.write(0, b"A")
    recorded.rename("new", "old")
    assert recorded.left(Content.LOST, Names.COMPLETE) == {"old": b""}
    seen = [recorded.left(Content.COMPLETE, Names.PREFIX, seed) for seed in range(20)]
    assert {tuple(sorted(names)) for names in seen} == {("old",), ("new", "old")}


def test_pieces_arrive_each_on_its_own(recorded: RecordedDisk) -> None:
    """Of a write to two sectors, either sector can remain without the other. No sector is torn."""
    recorded.open("old")
    recorded.write(0, b"n" * 1024)
    seen = {recorded.left(Content.PIECES, seed=seed)["old"] for seed in range(200)}
    old, new = b"o" * 512, b"n" * 512
    assert seen == {old + old, old + new, new + old, new + new}


def test_a_sector_has_no_later_write_without_the_earlier_ones(recorded: RecordedDisk) -> None:
    """A sector never contains a later write without the earlier ones."""
    recorded.open("old")
    recorded.write(0, b"1")
    recorded.write(1, b"2")
    seen = {(recorded.left(Content.PIECES, seed=seed)["old"] or b"")[:2] for seed in range(200)}
    assert seen == {b"oo", b"1o", b"12"}


def test_a_file_may_have_its_size_alone(recorded: RecordedDisk) -> None:
    """A file that has grown can end in zeros."""
    recorded.open("old")
    recorded.write(1022, b"abcd")
    assert recorded.left(Content.SIZE_ONLY)["old"] == b"o" * 1024 + bytes(2)


def test_opening_may_truncate(recorded: RecordedDisk) -> None:
    """Truncation by O_TRUNC can be lost. Writes after it are then still within the file's length."""
    recorded.open("old", O_TRUNC)
    recorded.write(0, b"n" * 512)
    seen = {recorded.left(Content.PIECES, seed=seed)["old"] for seed in range(50)}
    assert seen == {b"o" * 1024, b"", b"n" * 512}


def test_a_torn_write_is_the_last_one(recorded: RecordedDisk) -> None:
    """All changes before a torn write remain, and none after it."""
    recorded.open("old")
    recorded.write(0, b"n" * 512)
    recorded.truncate(0)
    for seed in range(50):
        left = recorded.left(Content.TORN, seed=seed)["old"] or b""
        assert left == b"n" * left.count(b"n") + b"o" * left.count(b"o")
        assert len(left) == 1024


def test_what_the_recorder_cannot_see_is_refused(recorded: RecordedDisk) -> None:
    """A recording with an unrecorded change is rejected."""
    recorded.open("old")
    with pytest.raises(UnrecordedChange, match="sendfile"):
        recorded.alarm()
