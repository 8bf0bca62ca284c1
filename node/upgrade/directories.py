"""The data directories of an upgrade, and the steps that exchange their files. They can resume after any crash.

While files are exchanged, `identity.json` contains a `Journal`, and no release starts on the directory. All
directories reach a step before any of them takes the next one:

    upgrade   the new files are complete in `upgrade.new/` -> LOCKED -> KEEPING -> INSTALLING -> the new identity
    revert    DISCARDING -> RESTORING -> the old identity

KEEPING moves the old files to `format-1/`, and INSTALLING the new ones into their place. DISCARDING deletes the new
files, and RESTORING moves the old ones back.

A directory beyond LOCKED proves that no other one has been used since its new files were written.
"""

import json
import re
import shutil
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from enum import StrEnum
from pathlib import Path

import msgspec
from xxhash import xxh3_64_hexdigest

from ...core.host.durability import make_directory, sync_directory, write_durably
from ..state.datadir.directory import (
    IDENTITY_FILE,
    LOCK_FILE,
    UPGRADING_FORMAT,
    Identity,
    format_identity,
    parse_identity,
)
from ..state.datadir.ownership import preserving_access
from ..state.storage.directory_lock import DataDirectoryError, DirectoryLock

OLD_DIRECTORY = "format-1"
"""Keeps the old files."""

NEW_DIRECTORY = "upgrade.new"
"""Has the new files until they are installed, and files that are being deleted."""

NODE_FILES = ("engine", "engine.*", "mark", "synced-position", "cluster-secret", "ballast", "recovery-plan.json")
"""What nodes of any format create in their directory, except for the identity and the lock. Other files stay."""


class UpgradeRefused(Exception):
    """The directories can't be changed as they are. The message says why, and what to do."""


class UpgradeStep(StrEnum):
    """What is being done in a directory. LOCKED: nothing; it waits until all directories have their journal."""

    LOCKED = "locked"
    KEEPING = "keeping"
    INSTALLING = "installing"
    DISCARDING = "discarding"
    RESTORING = "restoring"


@dataclass(frozen=True, slots=True)
class Journal:
    """The progress of an upgrade: the node's new `identity`, and the names by id of all `nodes` upgraded with it."""

    step: UpgradeStep
    identity: Identity
    cluster_id: str = ""
    nodes: dict[str, str] = field(default_factory=dict)


def decode_identity_file(text: bytes) -> tuple[int, Identity | Journal]:
    """The format and the content of an identity file of any release. Raises ValueError."""
    try:
        document = json.loads(text)
        if document["format"] not in (1, UPGRADING_FORMAT):
            return document["format"], parse_identity(text)
        if document["checksum"] != _checksum(document["identity"]):
            raise ValueError("its checksum is wrong")
        if document["format"] == 1:
            return 1, msgspec.convert(document["identity"], Identity)
        return UPGRADING_FORMAT, msgspec.convert(document["identity"], Journal)
    except (msgspec.ValidationError, LookupError, TypeError, RecursionError) as error:
        raise ValueError(f"its content is unknown ({error})") from error


def _checksum(content: object) -> str:
    return xxh3_64_hexdigest(json.dumps(content, sort_keys=True).encode())


class UpgradeDirectory:
    """The data directory of a stopped node. Raises UpgradeRefused. Methods that change files raise OSError.

    `identity` is the old one until files are exchanged. `journal` is None unless they are being exchanged.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.old_files = path / OLD_DIRECTORY
        self.new_files = path / NEW_DIRECTORY
        version, content = _read_identity(path)
        self.journal = content if isinstance(content, Journal) else None
        self.identity = content.identity if isinstance(content, Journal) else content
        self.is_upgraded = version > 1
        if self.step is UpgradeStep.LOCKED:
            _, old = _read_identity(self.old_files)
            assert isinstance(old, Identity), "only the directory itself gets a journal"
            self.identity = old
        if self.is_unchanged and _node_files(self.old_files):
            raise UpgradeRefused(f"{path} has format 1, but {self.old_files} has data, too: move one of them away")

    @property
    def step(self) -> UpgradeStep | None:
        return self.journal.step if self.journal else None

    @property
    def is_unchanged(self) -> bool:
        """Whether the old files are in their places."""
        return not self.is_upgraded and self.step in (None, UpgradeStep.LOCKED)

    @property
    def has_old_files(self) -> bool:
        return (self.old_files / IDENTITY_FILE).exists()

    @property
    def old_bytes(self) -> int:
        return size_on_disk(self.path / "engine" if self.is_unchanged else self.old_files)

    def write_journal(self, journal: Journal) -> None:
        content = msgspec.to_builtins(journal)
        document = {"format": UPGRADING_FORMAT, "identity": content, "checksum": _checksum(content)}
        write_durably(self.path / IDENTITY_FILE, json.dumps(document, indent=2).encode() + b"\n")
        self.journal, self.is_upgraded = journal, False

    def advance(self, step: UpgradeStep) -> None:
        self.write_journal(replace(self.journal, step=step) if self.journal else Journal(step, self.identity))

    def reset(self) -> None:
        """Remove all traces of an upgrade from a directory whose old files are in their places."""
        if self.journal is not None:
            (self.old_files / IDENTITY_FILE).replace(self.path / IDENTITY_FILE)
            sync_directory(self.path)
            self.journal = None
        for name in (IDENTITY_FILE, f"{IDENTITY_FILE}.new", LOCK_FILE):
            (self.old_files / name).unlink(missing_ok=True)
        (self.path / f"{IDENTITY_FILE}.new").unlink(missing_ok=True)
        if self.old_files.exists():
            self.old_files.rmdir()
        _delete(self.new_files)

    def delete_old_files(self) -> None:
        """Delete the files of format 1. They are renamed first, so that no revert finds only a part of them."""
        _delete(self.new_files)
        if self.old_files.exists():
            self.old_files.rename(self.new_files)
            sync_directory(self.path)
            _delete(self.new_files)


@contextmanager
def locked_directories(paths: Sequence[Path]) -> Iterator[list[UpgradeDirectory]]:
    """The directories, locked during the block. One of `ringhold dev` stands for its nodes. Raises UpgradeRefused."""
    expanded = [each for path in paths for each in _node_directories(path)]
    if len({path.resolve() for path in expanded}) < len(expanded):
        raise UpgradeRefused("a data directory is given twice")
    with ExitStack() as stack:
        try:
            stack.enter_context(preserving_access(expanded))
        except DataDirectoryError as error:
            raise UpgradeRefused(str(error)) from error
        for path in expanded:
            try:
                stack.callback(DirectoryLock(path, LOCK_FILE).release)
            except DataDirectoryError as error:
                is_running = isinstance(error.__cause__, BlockingIOError)
                raise UpgradeRefused(f"{error}: stop all nodes first" if is_running else str(error)) from error
        directories = [UpgradeDirectory(path) for path in expanded]
        by_node: dict[str, UpgradeDirectory] = {}
        for directory in directories:
            first = by_node.setdefault(directory.identity.node_id, directory)
            if first is not directory:
                raise UpgradeRefused(
                    f"{first.path} and {directory.path} are copies of one node: give only the newer one"
                )
        yield directories


def _node_directories(path: Path) -> list[Path]:
    if (path / IDENTITY_FILE).is_file():
        return [path]
    nodes = sorted(each for each in path.iterdir() if re.fullmatch(r"node-[1-9]", each.name))
    found = [each for each in nodes if (each / IDENTITY_FILE).is_file()]
    if not found:
        raise UpgradeRefused(
            f"{path} is not a data directory of a node or of `ringhold dev`: it has no {IDENTITY_FILE}"
        )
    return found


def _read_identity(directory: Path) -> tuple[int, Identity | Journal]:
    path = directory / IDENTITY_FILE
    try:
        return decode_identity_file(path.read_bytes())
    except ValueError as error:
        raise UpgradeRefused(f"{path} is damaged, or of a later release: {error}") from error


def is_exchange_due(directories: Sequence[UpgradeDirectory]) -> bool:
    """Whether the new files are complete, and only `exchange_files` is left to do.

    Raises UpgradeRefused if the directories are not at steps of one upgrade, or if one of that upgrade is missing.
    """
    given = {directory.identity.node_id for directory in directories}
    for directory in directories:
        if directory.step in (UpgradeStep.DISCARDING, UpgradeStep.RESTORING):
            raise UpgradeRefused(f"a revert of {directory.path} was interrupted: run it again, with --revert")
        together = directory.journal.nodes if directory.journal else {}
        if missing := sorted(name for node_id, name in together.items() if node_id not in given):
            raise UpgradeRefused(
                f"the interrupted upgrade of {directory.path} includes {', '.join(missing)}: give the same directories "
                "as before, or roll back with --revert"
            )
    changed = next((directory for directory in directories if not directory.is_unchanged), None)
    if changed is None:
        return False
    old = next(
        (directory for directory in directories if not directory.is_upgraded and directory.journal is None), None
    )
    if old is not None:
        raise UpgradeRefused(
            f"{old.path} has format 1, but {changed.path} a later one. If they belong to one cluster, roll back with "
            f"--revert and upgrade all directories together, or empty {old.path}, so that it joins as a new node"
        )
    ids = {
        directory.journal.cluster_id if directory.journal else directory.identity.cluster_id
        for directory in directories
    }
    if len(ids - {""}) > 1:
        raise UpgradeRefused("the directories belong to different clusters, or to different upgrades of one")
    return True


def lock_for_exchange(directories: Sequence[UpgradeDirectory], identities: Sequence[Identity], cluster_id: str) -> None:
    """Give each directory its journal. The new files of all of them must be durable."""
    nodes = {identity.node_id: identity.name for identity in identities}
    for directory, identity in zip(directories, identities, strict=True):
        make_directory(directory.old_files)
        write_durably(directory.old_files / IDENTITY_FILE, (directory.path / IDENTITY_FILE).read_bytes())
        directory.write_journal(Journal(UpgradeStep.LOCKED, identity, cluster_id, nodes))


def exchange_files(directories: Sequence[UpgradeDirectory]) -> None:
    """Put the new files in the place of the old ones, from any step of an upgrade."""
    for directory in _at(directories, UpgradeStep.LOCKED):
        directory.advance(UpgradeStep.KEEPING)
    for directory in _at(directories, UpgradeStep.KEEPING):
        _move_node_files(directory.path, directory.old_files)
        directory.advance(UpgradeStep.INSTALLING)
    for directory in _at(directories, UpgradeStep.INSTALLING):
        if directory.new_files.exists():
            _move_node_files(directory.new_files, directory.path)
            _delete(directory.new_files)
    for directory in _at(directories, UpgradeStep.INSTALLING):
        assert directory.journal is not None
        identity = directory.journal.identity
        write_durably(directory.path / IDENTITY_FILE, format_identity(identity))
        directory.identity, directory.journal, directory.is_upgraded = identity, None, True


def restore_old_files(directories: Sequence[UpgradeDirectory]) -> None:
    """Delete the new files and put the old ones back, from any step of an upgrade or a revert."""
    for directory in directories:
        if directory.is_upgraded or directory.step is UpgradeStep.INSTALLING:
            directory.advance(UpgradeStep.DISCARDING)
        elif directory.step in (UpgradeStep.LOCKED, UpgradeStep.KEEPING):
            directory.advance(UpgradeStep.RESTORING)
    for directory in _at(directories, UpgradeStep.DISCARDING):
        for path in _node_files(directory.path):
            _delete(path)
        sync_directory(directory.path)
        directory.advance(UpgradeStep.RESTORING)
    for directory in _at(directories, UpgradeStep.RESTORING):
        _move_node_files(directory.old_files, directory.path)
    for directory in directories:
        directory.reset()


def size_on_disk(path: Path) -> int:
    """The bytes of all files below a directory; 0 if it is missing."""
    return sum(file.stat().st_size for file in path.rglob("*") if file.is_file())


def _at(directories: Sequence[UpgradeDirectory], step: UpgradeStep) -> list[UpgradeDirectory]:
    return [directory for directory in directories if directory.step is step]


def _node_files(directory: Path) -> list[Path]:
    return sorted(path for pattern in NODE_FILES for path in directory.glob(pattern))


def _move_node_files(source: Path, target: Path) -> None:
    for path in _node_files(source):
        path.rename(target / path.name)
    sync_directory(target)
    sync_directory(source)


def _delete(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)
