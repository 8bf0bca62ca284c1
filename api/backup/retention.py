"""Lists the backups of a destination, and removes those that are no longer needed. Neither needs the key."""

import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from enum import StrEnum
from operator import attrgetter

from .contents import BEGUN, CHUNK_SUFFIX, MANIFEST, BackupManifest
from .destination import BackupDestination, BackupFiles
from .errors import BackupDamaged, BackupTooNew, InvalidBackupOptions, WrongBackupKey

ABANDONED_AFTER = timedelta(hours=1)
"""A running backup writes a file every few seconds. The rest is room for clocks that differ."""


class BackupState(StrEnum):
    """`COMPLETE`: the files of the backup and its parents are there, with the right sizes. `verify` reads them."""

    COMPLETE = "complete"
    UNFINISHED = "unfinished"
    DAMAGED = "damaged"
    TOO_NEW = "too-new"


@dataclass(frozen=True, slots=True)
class ListedBackup:
    """`manifest` is None if it can't be read, and has no counts while the backup is unfinished.

    All files of the backup take `size` bytes, and the last was written at `written_s`.
    """

    id: str
    state: BackupState
    manifest: BackupManifest | None
    size: int
    written_s: float
    problem: str = ""


def list_backups(destination: BackupDestination) -> list[ListedBackup]:
    """All backups, the oldest first. Raises DestinationFailed."""
    listed: dict[str, ListedBackup] = {}
    for backup in destination.backups():
        listed[backup.id] = describe_backup(backup, listed)
    return list(listed.values())


def describe_backup(backup: BackupFiles, older: Mapping[str, ListedBackup]) -> ListedBackup:
    state, manifest, problem = BackupState.COMPLETE, None, ""
    try:
        manifest = backup.manifest()  # before the listing, which then has all files of a finished backup
        if manifest is not None:
            with suppress(WrongBackupKey):  # its checksum is right then
                backup.inventory()
    except BackupDamaged as error:
        state, problem = BackupState.DAMAGED, str(error)
    except BackupTooNew as error:
        state, problem = BackupState.TOO_NEW, str(error)
    size, chunk_bytes, written_s = 0, 0, 0.0
    for file in backup.stored():
        size, written_s = size + file.size, max(written_s, file.written_s)
        chunk_bytes += file.size if file.name.endswith(CHUNK_SUFFIX) else 0
    if manifest is not None and not problem:
        parent = older.get(manifest.parent or "")
        if chunk_bytes != manifest.size:
            problem = f"chunks of backup {backup.id} are missing, or have other sizes"
        elif manifest.parent is not None and (parent is None or parent.state is not BackupState.COMPLETE):
            problem = f"backup {backup.id} is an increment of {manifest.parent}, which is missing or damaged"
        state = BackupState.DAMAGED if problem else state
    elif not problem and backup.has_lost_manifest():
        state, problem = BackupState.DAMAGED, f"{backup.id}/{MANIFEST} is missing"
    elif not problem:
        state = BackupState.UNFINISHED
        with suppress(BackupDamaged, BackupTooNew):  # then it can't be resumed, and needs no parent
            manifest = backup.manifest(BEGUN)
    return ListedBackup(backup.id, state, manifest, size, written_s, problem)


def prunable_backups(
    destination: BackupDestination,
    *,
    keep: int = 1,
    keep_within: timedelta | None = None,
    abandoned_after: timedelta = ABANDONED_AFTER,
) -> list[ListedBackup]:
    """The backups that `remove_backups` may remove, the newest first. Raises BackupError.

    These stay: the newest `keep` complete backups, those of the last `keep_within`, unfinished ones that were written
    within `abandoned_after`, and all that one of these builds on. A damaged backup stays until `keep` complete ones
    are newer, because it may have the only copy of some records.
    """
    if keep < 1:
        raise InvalidBackupOptions("--keep is at least 1")
    backups, now_s = list_backups(destination), time.time()
    since_s = now_s - keep_within.total_seconds() if keep_within else float("inf")
    needed: set[str | None] = set()
    prunable, newer = [], 0
    for backup in reversed(backups):
        if backup.state is BackupState.TOO_NEW:
            raise BackupTooNew(f"{backup.problem}: prune with the later release")
        if backup.state is BackupState.UNFINISHED:
            is_kept = backup.written_s > now_s - abandoned_after.total_seconds()
        else:
            created_s = backup.manifest.created_ms / 1000 if backup.manifest else backup.written_s
            is_kept = newer < keep or created_s > since_s
        newer += backup.state is BackupState.COMPLETE
        if not is_kept and backup.id not in needed:
            prunable.append(backup)
        elif backup.manifest is not None:
            needed.add(backup.manifest.parent)
        elif backup.state is BackupState.DAMAGED:  # it may build on any older one
            needed.update(each.id for each in backups if each.state is not BackupState.UNFINISHED)
    return prunable


def remove_backups(destination: BackupDestination, backups: Iterable[ListedBackup]) -> None:
    """Remove what `prunable_backups` has returned. Increments go before their parents, so no chain breaks."""
    for backup in sorted(backups, key=attrgetter("id"), reverse=True):
        destination.backup(backup.id).remove()
