"""Simulates a disk with a page cache: computes which file contents can remain after a power cut.

The content of a file is durable if it was written before a sync of the file began and the sync has returned. A change
of
names is durable if it was made before such a sync of the folder. Of all other changes, `Content` and `Names` say which
ones remain. tests/README.md lists file systems that guarantee more.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path
from random import Random
from typing import TypeAlias

from .recording import Entry, Kind

PIECE_SIZES = (512, 4096)
O_CREAT = 0o100
O_TRUNC = 0o1000


class Content(Enum):
    """Which unsynced changes of a file remain."""

    LOST = "nothing"
    COMPLETE = "everything"
    PIECES = "any pieces of 512 B or 4 KiB"
    TORN = "the first ones, the last of them in part"
    SIZE_ONLY = "only the size, with zeros where the file has grown"


class Names(Enum):
    """Which unsynced changes of a folder remain."""

    LOST = "nothing"
    COMPLETE = "everything"
    PREFIX = "the first ones"
    SUBSET = "any of them"


class UnrecordedChange(Exception):
    """The recorder has detected a change that it cannot record."""


@dataclass(slots=True)
class File:
    """A file: its durable content, and the unsynced changes in order."""

    durable: bytearray = field(default_factory=bytearray)
    pending: "list[tuple[int, Change]]" = field(default_factory=list)
    is_mapped: bool = False

    def complete_sync(self, before: int) -> None:
        """Make the changes before entry `before` durable, after a sync that began there."""
        for at, change in self.pending:
            if at < before:
                apply(change, self.durable)
        self.pending = [(at, change) for at, change in self.pending if at >= before]

    def left(self, content: Content, rng: Random) -> bytes:
        image = bytearray(self.durable)
        for change in persisted_changes([change for _, change in self.pending], content, rng):
            apply(change, image)
        return bytes(image)


@dataclass(frozen=True, slots=True)
class Write:
    offset: int
    content: bytes

    @property
    def end(self) -> int:
        return self.offset + len(self.content)


@dataclass(frozen=True, slots=True)
class Resize:
    length: int


Change: TypeAlias = Write | Resize


@dataclass(slots=True)
class Folder:
    """A folder: its durable names, the current names, and the unsynced changes in order."""

    durable: "dict[str, File | Folder]" = field(default_factory=dict)
    names: "dict[str, File | Folder]" = field(default_factory=dict)
    pending: "list[tuple[int, dict[str, File | Folder | None]]]" = field(default_factory=list)

    def change(self, at: int, changes: "dict[str, File | Folder | None]") -> None:
        """Change several names atomically. None removes a name."""
        rename(self.names, changes)
        self.pending.append((at, changes))

    def complete_sync(self, before: int) -> None:
        for at, changes in self.pending:
            if at < before:
                rename(self.durable, changes)
        self.pending = [(at, changes) for at, changes in self.pending if at >= before]

    def left(self, names: Names, rng: Random) -> "dict[str, File | Folder]":
        image = dict(self.durable)
        for changes in persisted_names([changes for _, changes in self.pending], names, rng):
            rename(image, changes)
        return image


Node: TypeAlias = File | Folder


class Disk:
    """The files below a folder while a recording is played. The initial files are durable."""

    def __init__(self, root: Path) -> None:
        self._path = root.resolve()
        self._root = read_folder(root)
        self._open: dict[int, Node] = {}
        self._syncs: dict[int, tuple[int, Node]] = {}
        self._at = 0

    def play(self, entry: Entry) -> None:
        """Apply one entry. Raises UnrecordedChange."""
        self._at += 1
        match entry.kind:
            case Kind.OPEN:
                self._open_file(entry)
            case Kind.CLOSE:
                self._open.pop(entry.file)
            case Kind.WRITE:
                self._file(entry).pending.append((self._at, Write(entry.number, entry.payload)))
            case Kind.TRUNCATE:
                self._file(entry).pending.append((self._at, Resize(entry.number)))
            case Kind.MAPPED:
                self._file(entry).is_mapped = True
            case Kind.SYNC:
                self._syncs[entry.number] = (self._at, self._open[entry.file])
            case Kind.SYNCED:
                before, node = self._syncs.pop(entry.number)
                node.complete_sync(before)
            case Kind.MARK:
                pass
            case Kind.ALARM:
                raise UnrecordedChange(entry.payload.decode(errors="replace"))
            case _:
                self._change_names(entry)

    def end_process(self) -> None:
        """End the process, normally or by kill -9. Open files are closed, and no change is synced or lost."""
        self._open.clear()
        self._syncs.clear()

    def after_power_cut(self, content: Content, names: Names, rng: Random) -> "dict[Path, bytes | None]":
        """The remaining files by path relative to the root. Folders are None and precede their contents."""
        return dict(files_after_cut(self._root, Path(), content, names, rng))

    def current_files(self) -> "dict[Path, bytes | None]":
        """The files as a process sees them now."""
        return self.after_power_cut(Content.COMPLETE, Names.COMPLETE, Random(0))

    def mapped_files(self) -> set[Path]:
        """Files that are mapped into memory. Their content is unknown, because such writes are not recorded."""
        return {path for path, node in self.nodes() if isinstance(node, File) and node.is_mapped}

    def unsynced(self) -> int:
        """The number of changes that a power cut can undo."""
        return len(self._root.pending) + sum(len(node.pending) for _, node in self.nodes())

    def nodes(self) -> "Iterator[tuple[Path, Node]]":
        """All current files and folders, by path relative to the root."""
        return nodes_of(self._root, Path())

    def _open_file(self, entry: Entry) -> None:
        """Open a file. Creates it if it does not exist."""
        folder, name = self._locate(entry.path)
        if not name:
            self._open[entry.file] = folder
            return
        if name not in folder.names:
            assert entry.number & O_CREAT, f"the file was not created: {entry.path}"
            folder.change(self._at, {name: File()})
        node = folder.names[name]
        self._open[entry.file] = node
        if entry.number & O_TRUNC and isinstance(node, File):
            node.pending.append((self._at, Resize(0)))

    def _file(self, entry: Entry) -> File:
        node = self._open[entry.file]
        assert isinstance(node, File)
        return node

    def _change_names(self, entry: Entry) -> None:
        first, _, second = entry.payload.decode().partition("\n")
        folder, name = self._locate(Entry(entry.kind, -1, 0, first.encode()).path)
        match entry.kind:
            case Kind.MKDIR:
                folder.change(self._at, {name: Folder()})
            case Kind.UNLINK | Kind.RMDIR:
                folder.change(self._at, {name: None})
            case Kind.RENAME | Kind.LINK:
                target, new = self._locate(Entry(entry.kind, -1, 0, second.encode()).path)
                assert target is folder or entry.kind is Kind.LINK, f"{first} is renamed to another folder: {second}"
                changes: dict[str, Node | None] = {new: folder.names[name]}
                target.change(self._at, changes | ({name: None} if entry.kind is Kind.RENAME else {}))

    def _locate(self, path: Path) -> tuple[Folder, str]:
        """The parent folder and the name of a path. For the root, the root itself and an empty name."""
        parts = path.relative_to(self._path).parts
        folder = self._root
        for part in parts[:-1]:
            inner = folder.names[part]
            assert isinstance(inner, Folder)
            folder = inner
        return folder, parts[-1] if parts else ""


def rename(names: dict[str, Node], changes: dict[str, Node | None]) -> None:
    for name, node in changes.items():
        if node is None:
            names.pop(name, None)
        else:
            names[name] = node


def apply(change: Change, image: bytearray) -> None:
    if isinstance(change, Resize):
        del image[change.length :]
        image.extend(bytes(max(0, change.length - len(image))))
        return
    image.extend(bytes(max(0, change.offset - len(image))))
    image[change.offset : change.end] = change.content


def persisted_names(
    changes: "list[dict[str, Node | None]]", names: Names, rng: Random
) -> "list[dict[str, Node | None]]":
    """The unsynced changes of one folder that remain."""
    match names:
        case Names.LOST:
            return []
        case Names.COMPLETE:
            return changes
        case Names.PREFIX:
            return changes[: rng.randint(0, len(changes))]
        case Names.SUBSET:
            return [change for change in changes if rng.random() < 0.5]


def persisted_changes(changes: list[Change], content: Content, rng: Random) -> Iterable[Change]:
    """The unsynced changes of one file that remain."""
    match content:
        case Content.LOST:
            return ()
        case Content.COMPLETE:
            return changes
        case Content.TORN:
            return torn(changes, rng)
        case Content.SIZE_ONLY:
            return (change if isinstance(change, Resize) else Write(change.end, b"") for change in changes)
        case Content.PIECES:
            return pieces(changes, rng)


def torn(changes: list[Change], rng: Random) -> Iterator[Change]:
    if not changes:
        return
    last = rng.randrange(len(changes))
    yield from changes[:last]
    if isinstance(half := changes[last], Write):
        yield Write(half.offset, half.content[: rng.randint(0, len(half.content))])


def pieces(changes: list[Change], rng: Random) -> Iterator[Change]:
    """Each piece contains the first few of the writes that touched it, and no later ones.

    The first few resizes remain. After a lost resize, nothing beyond its length is written.
    """
    size, chance = rng.choice(PIECE_SIZES), rng.choice([0.1, 0.5, 0.9])
    remaining_resizes = rng.randint(0, sum(isinstance(change, Resize) for change in changes))
    stale: set[int] = set()  # pieces that receive no further writes
    beyond = None
    for change in changes:
        if isinstance(change, Write):
            for piece in cut(change, size, beyond):
                if piece.offset // size not in stale and rng.random() < chance:
                    yield piece
                else:
                    stale.add(piece.offset // size)
        elif remaining_resizes:
            remaining_resizes -= 1
            yield change
        else:
            beyond = change.length if beyond is None else min(beyond, change.length)


def cut(write: Write, size: int, beyond: int | None) -> Iterator[Write]:
    """Split a write at multiples of `size` in the file, and drop everything from `beyond`."""
    end = write.end if beyond is None else min(write.end, beyond)
    at = write.offset
    while at < end:
        stop = min(end, (at // size + 1) * size)
        yield Write(at, write.content[at - write.offset : stop - write.offset])
        at = stop


def nodes_of(folder: Folder, path: Path) -> Iterator[tuple[Path, Node]]:
    for name, node in folder.names.items():
        yield path / name, node
        if isinstance(node, Folder):
            yield from nodes_of(node, path / name)


def files_after_cut(
    folder: Folder, path: Path, content: Content, names: Names, rng: Random
) -> "Iterator[tuple[Path, bytes | None]]":
    for name, node in folder.left(names, rng).items():
        if isinstance(node, Folder):
            yield path / name, None
            yield from files_after_cut(node, path / name, content, names, rng)
        else:
            yield path / name, node.left(content, rng)


def read_folder(path: Path) -> Folder:
    """The current content of a real folder, as durable."""
    names: dict[str, Node] = {
        inner.name: read_folder(inner) if inner.is_dir() else File(bytearray(inner.read_bytes()))
        for inner in path.iterdir()
    }
    return Folder(durable=dict(names), names=names)


def write_files(root: Path, files: "dict[Path, bytes | None]") -> None:
    """Create the folder `root` with these files."""
    root.mkdir()
    for path, content in files.items():
        if content is None:
            (root / path).mkdir()
        else:
            (root / path).write_bytes(content)


def read_files(root: Path) -> "dict[Path, bytes | None]":
    """The inverse of `write_files`."""
    return {path.relative_to(root): path.read_bytes() if path.is_file() else None for path in sorted(root.rglob("*"))}
