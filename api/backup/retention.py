"""Lists the backups of a destination, and removes those that are no longer needed. Neither needs the key.

Ages are checked against the cluster's log time, which a wrong clock does not advance: the writers, `prune` and a local
directory may all share one wrong clock. docs/internals/backup.md#what-prune-keeps says what is kept, and
docs/internals/backup.md#pins how `prune` avoids the backups that a restore is reading.
"""

import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import timedelta
from enum import StrEnum
from itertools import pairwise
from math import inf
from operator import attrgetter
from typing import TypeAlias

import msgspec

from .chains import verify_backup
from .contents import BEGUN, CHUNK_SUFFIX, MANIFEST, BackupManifest
from .continuous.listings import TimelineReader
from .destination import BackupDestination, BackupFiles
from .errors import BackupDamaged, BackupError, BackupTooNew, FileInArchive, InvalidBackupOptions, WrongBackupKey
from .origins import is_of_other_cluster
from .pins import PIN_LEASE_S
from .workers import BackupEvents, parallel_map

ABANDONED_AFTER = timedelta(hours=1)
"""A running backup writes a file every few seconds. The rest is room for clocks that differ."""


Measure: TypeAlias = Callable[[BackupManifest, BackupManifest], int]


class BackupState(StrEnum):
    """The state of a backup. `COMPLETE` means that all files of its chain have the right sizes; `verify` reads them."""

    COMPLETE = "complete"
    UNFINISHED = "unfinished"
    DAMAGED = "damaged"
    TOO_NEW = "too-new"


@dataclass(frozen=True, slots=True)
class ListedBackup:
    """A backup in a listing. `manifest` is None if it can't be read, and has no counts while it is unfinished.

    All files of the backup take `size` bytes, and the last was written at `written_s`.
    """

    id: str
    state: BackupState
    manifest: BackupManifest | None
    size: int
    written_s: float
    problem: str = ""
    expired_s: float = 0.0
    """For a prunable backup, the time up to which pins count as expired."""
    log_time_ms: int = 0
    """0 if unknown. Up to version 0.3.0 only the inventory has it, which may need the key."""


def list_backups(destination: BackupDestination) -> list[ListedBackup]:
    """Return all backups, oldest first. Raises DestinationFailed."""
    listed: dict[str, ListedBackup] = {}
    for backup in filter(None, parallel_map(describe_backup, destination.backups())):
        listed[backup.id] = backup
        parent = backup.manifest.parent if backup.manifest and backup.state is BackupState.COMPLETE else None
        if parent is not None and (parent not in listed or listed[parent].state is not BackupState.COMPLETE):
            problem = f"backup {backup.id} is based on {parent}, which is missing or damaged"
            listed[backup.id] = replace(backup, state=BackupState.DAMAGED, problem=problem)
    return list(listed.values())


def complete_among(backups: Iterable[ListedBackup]) -> list[BackupManifest]:
    return [each.manifest for each in backups if each.state is BackupState.COMPLETE and each.manifest]


def with_log_times(backups: Iterable[ListedBackup]) -> list[BackupManifest]:
    """The manifests of the complete backups, with their log times filled in."""
    return [
        msgspec.structs.replace(each.manifest, log_time_ms=each.log_time_ms)
        for each in backups
        if each.state is BackupState.COMPLETE and each.manifest
    ]


def describe_backup(backup: BackupFiles) -> ListedBackup | None:
    """Describe a backup without looking at its parent. None if it has no file."""
    state, manifest, problem = BackupState.COMPLETE, None, ""
    log_time_ms = 0
    try:
        manifest = backup.manifest()  # before the listing, which then has all files of a finished backup
        if manifest is not None:
            log_time_ms = manifest.log_time_ms
            with suppress(WrongBackupKey):  # its checksum is right then
                log_time_ms = max(each.clock_ms for each in backup.inventory(manifest).segments)
    except BackupDamaged as error:
        state, problem = BackupState.DAMAGED, str(error)
    except BackupTooNew as error:
        state, problem = BackupState.TOO_NEW, str(error)
    size, chunk_bytes, written_s = 0, 0, 0.0
    for file in backup.stored():
        size, written_s = size + file.size, max(written_s, file.written_s)
        chunk_bytes += file.size if file.name.endswith(CHUNK_SUFFIX) else 0
    if not size and not backup.exists():
        return None
    if manifest is not None and not problem:
        if chunk_bytes != manifest.size:
            state, problem = BackupState.DAMAGED, f"chunks of backup {backup.id} are missing, or have other sizes"
    elif not problem and backup.has_lost_manifest():
        state, problem = BackupState.DAMAGED, f"{backup.id}/{MANIFEST} is missing"
    elif not problem:
        state = BackupState.UNFINISHED
        with suppress(BackupDamaged, BackupTooNew):  # then it can't be resumed, and needs no parent
            manifest = backup.manifest(BEGUN)
    return ListedBackup(backup.id, state, manifest, size, written_s, problem, log_time_ms=log_time_ms)


def prunable_backups(
    destination: BackupDestination,
    *,
    keep: int = 1,
    keep_within: timedelta | None = None,
    abandoned_after: timedelta = ABANDONED_AFTER,
    all_clusters: bool = False,
    events: BackupEvents | None = None,
    _reader: TimelineReader | None = None,
) -> list[ListedBackup]:
    """Apply a retention policy, and return the backups that may be deleted, newest first. Raises BackupError.

    It keeps the newest `keep` complete backups (those made by `follow` displace no others), all states within
    `keep_within` of the newest, the bases of later restore points, pinned backups, unfinished backups written within
    `abandoned_after`, symbolic links, and everything that these depend on. Without `all_clusters`, it returns only
    backups of the cluster that made the newest one. A damaged backup may have the only copy of some records, so it is
    kept until `keep` complete ones are newer. A finished backup is returned only if a newer, kept one was verified.
    """
    if keep < 1:
        raise InvalidBackupOptions("--keep is at least 1")
    events = events or BackupEvents()
    backups = list_backups(destination)
    if too_new := next((each for each in backups if each.state is BackupState.TOO_NEW), None):
        raise BackupTooNew(f"{too_new.problem}: prune with the later release")
    exempt = exempt_among(destination, backups, events, all_clusters=all_clusters)
    if not backups:
        return []
    reader = _reader or TimelineReader(destination, ())
    store_now_s = destination.store.now_s()
    # A clock that is ahead must not shorten what is kept, and that of a local directory is this machine's.
    written_s = [each.written_s for each in backups if each.state is not BackupState.UNFINISHED]
    now_s = min(time.time(), store_now_s, max([0.0, *written_s, *(each.written_s for each in reader.series.values())]))
    rule = RetentionRule(
        keep=keep,
        created_since_s=now_s - keep_within.total_seconds() if keep_within else float("inf"),
        written_since_s=store_now_s - abandoned_after.total_seconds(),
        exempt=exempt,
    )
    if keep_within:
        rule = with_log_time_ages(rule, backups, keep_within, events)
    if any(each.state is not BackupState.UNFINISHED for each in rule.prunable(backups)):
        backups = with_newest_verified(destination, backups, exempt, events)
        if reader.series and last_base_of_points(backups):
            # Restore points can't continue a backup without a marker, so the newest one with a marker is verified too.
            no_bases = {each.id for each in backups if each.manifest and not each.manifest.marker}
            backups = with_newest_verified(destination, backups, exempt | no_bases, events)
            if base := last_base_of_points(backups):
                events.note(f"{base} stays, because restore points can't continue the later backups of version 0.2.0")
                rule = replace(rule, exempt=exempt | {base})
        rule = replace(rule, needed=needed_by_points(reader, backups, rule))
    # A pin expires only if it is old both by the clock and by log time.
    expired_s = max(0.0, min(now_s - PIN_LEASE_S, older_s(with_log_times(backups), PIN_LEASE_S)))
    pinned = pinned_among(destination, rule.prunable(backups), expired_s)
    for backup_id in sorted(pinned):
        events.note(f"{backup_id} stays, because a restore reads it, or was interrupted within a day")
    prunable = replace(rule, needed=rule.needed | pinned).prunable(backups)
    if keep_within and any(each.state is not BackupState.UNFINISHED for each in prunable):
        check_ages_are_known(rule, backups, keep_within)
    return [replace(each, expired_s=expired_s) for each in prunable]


def with_log_time_ages(
    rule: "RetentionRule", backups: Sequence[ListedBackup], keep_within: timedelta, events: BackupEvents
) -> "RetentionRule":
    """The rule, changed to also keep the backups that are old by the clock but not by log time."""
    since_s = older_s(with_log_times(backups), keep_within.total_seconds(), believed_ms)
    sure = replace(rule, created_since_s=min(rule.created_since_s, since_s))
    if spared := {each.id for each in rule.prunable(backups)} - {each.id for each in sure.prunable(backups)}:
        events.note(
            f"some backups stay although their times are old, {len(spared)} up to {max(spared)}: --keep-within counts "
            "only the time for which the cluster has run before its newest backup"
        )
    return sure


def check_ages_are_known(rule: "RetentionRule", backups: Sequence[ListedBackup], keep_within: timedelta) -> None:
    if rule.created_since_s > older_s(with_log_times(backups), keep_within.total_seconds()):
        raise WrongBackupKey(
            "nothing was removed, because --keep-within can't check the times of encrypted backups of version 0.3.0 or "
            "earlier: give their key with --key-file, or prune them by --keep alone"
        )


def exempt_among(
    destination: BackupDestination, backups: Sequence[ListedBackup], events: BackupEvents, *, all_clusters: bool
) -> set[str]:
    exempt = {each.id for each in backups if destination.store.is_link(each.id)}
    for link in sorted(exempt):
        events.note(f"{link} stays, because it is a link")
    if not all_clusters and (others := of_other_clusters([each for each in backups if each.id not in exempt])):
        events.note(
            f"the backups of other clusters stay, {len(others)} up to {max(others)}; --all-clusters prunes them"
        )
        exempt |= others
    return exempt


def pinned_among(destination: BackupDestination, backups: Sequence[ListedBackup], expired_s: float) -> set[str]:
    times = parallel_map(lambda each: destination.backup(each.id).pinned_s(), backups)
    return {each.id for each, pinned_s in zip(backups, times, strict=True) if pinned_s > expired_s}


def needed_by_points(reader: TimelineReader, backups: Sequence[ListedBackup], rule: "RetentionRule") -> frozenset[str]:
    """The backups that are needed to restore every state, from the oldest one that the options promise to keep."""
    if rule.created_since_s < float("inf"):
        reader.list_around(int(1000 * rule.created_since_s))
    complete = complete_among(backups)
    timeline = reader.timeline_with(complete)
    counted = set([each.id for each in complete if each.id not in rule.exempt][-rule.keep :])
    promised = [
        position
        for position, state in enumerate(timeline.states)
        if state.created_ms / 1000 > rule.created_since_s or (state.backup and state.backup.id in counted)
    ]
    # The archiver's clock may be behind, so the restore points before a young backup are not known to be old.
    promised += [
        position
        for position, (state, following) in enumerate(pairwise(timeline.states))
        if state.point and following.created_ms / 1000 > rule.created_since_s
    ]
    positions = set(range(min(promised, default=len(timeline.states)), len(timeline.states)))
    # Only the next restore point of a running archiver shows whether it can continue a later backup.
    if any(each.written_s > rule.written_since_s for each in reader.series.values()):
        positions.update([position for position, state in enumerate(timeline.states) if state.point][-1:])
    return frozenset(timeline.needed_backups(positions))


@dataclass(frozen=True, slots=True, kw_only=True)
class RetentionRule:
    """Decides which backups to prune. `exempt` and `needed` ones stay, but only `needed` ones count towards `keep`."""

    keep: int
    created_since_s: float  # finished backups that were created after this Unix time stay
    written_since_s: float  # unfinished ones stay if they were written after this one
    exempt: set[str]
    needed: frozenset[str] = frozenset()

    def prunable(self, backups: Sequence[ListedBackup]) -> list[ListedBackup]:
        needed: set[str | None] = set(self.needed)
        prunable = []
        newer = newer_scheduled = 0  # the complete backups so far: all, and those that `follow` has not made
        for backup in reversed(backups):
            if backup.id in self.exempt:
                is_kept = True
            elif backup.state is BackupState.UNFINISHED:
                is_kept = backup.written_s > self.written_since_s
            else:
                created_s = backup.manifest.created_ms / 1000 if backup.manifest else backup.written_s
                # A fault can make the archiver store many backups in a short time.
                is_scheduled = not (backup.manifest and backup.manifest.journal)
                is_kept = (newer_scheduled if is_scheduled else newer) < self.keep or created_s > self.created_since_s
                if backup.state is BackupState.COMPLETE:
                    newer += 1
                    newer_scheduled += is_scheduled
            if not is_kept and backup.id not in needed:
                prunable.append(backup)
            elif backup.manifest is not None:
                needed.add(backup.manifest.parent)
            elif backup.state is BackupState.DAMAGED:  # it may build on any older one
                needed.update(each.id for each in backups if each.state is not BackupState.UNFINISHED)
        return prunable


def of_other_clusters(backups: Sequence[ListedBackup]) -> set[str]:
    """The ids of the finished backups that are not of the cluster of the newest one."""
    finished = [each for each in backups if each.state is not BackupState.UNFINISHED]
    origins = [each.manifest.origin for each in finished if each.manifest and each.manifest.origin]
    return {each.id for each in finished if origins and is_of_other_cluster(each.manifest, origins[-1])}


def last_base_of_points(backups: Sequence[ListedBackup]) -> str | None:
    """The id of the newest complete backup that restore points can continue, unless it is the newest of all."""
    complete = complete_among(backups)
    base = next((each for each in reversed(complete) if each.marker), None)
    return None if base is None or base is complete[-1] else base.id


def with_newest_verified(
    destination: BackupDestination, backups: Sequence[ListedBackup], exempt: set[str], events: BackupEvents
) -> list[ListedBackup]:
    """Read the complete backups, from the newest to the first that is intact, and mark the others as damaged."""
    checked = {each.id: each for each in backups}
    for backup in reversed(backups):
        if backup.state is not BackupState.COMPLETE or backup.id in exempt:
            continue
        try:
            verify_with_any_key(destination, backup.id, events)
        except BackupDamaged as error:
            events.note(f"warning: backup {backup.id} does not count, so older ones stay: {error}")
            checked[backup.id] = replace(backup, state=BackupState.DAMAGED, problem=str(error))
        except FileInArchive as error:  # as a damaged one, it would be removed in favor of older backups
            raise FileInArchive(
                f"nothing was removed, because backup {backup.id} can't be verified; make a new backup first: {error}"
            ) from error
        else:
            break
    return list(checked.values())


def verify_with_any_key(destination: BackupDestination, backup_id: str, events: BackupEvents) -> None:
    """Verify a backup, or without the right key only its chunks' checksums. `list_backups` has checked the rest."""
    with suppress(WrongBackupKey):
        verify_backup(destination, backup_id, events)
        return
    link: str | None = backup_id
    while link is not None:
        files = destination.backup(link)
        for name in [each.name for each in files.stored() if each.name.endswith(CHUNK_SUFFIX)]:
            with suppress(WrongBackupKey):  # its checksum is right then
                if files.read(name) is None:
                    raise BackupDamaged(f"{link}/{name} is missing")
        manifest = files.manifest()
        if manifest is None:
            raise BackupDamaged(f"{link}/{MANIFEST} is missing")
        link = manifest.parent


def remove_backups(destination: BackupDestination, backups: Iterable[ListedBackup]) -> None:
    """Delete the backups returned by `prunable_backups`, children before parents so that no chain breaks.

    Raises BackupError, including when a restore has since pinned one. Its restore points must then be kept too.
    """
    for backup in sorted(backups, key=attrgetter("id"), reverse=True):
        if not destination.backup(backup.id).remove(backup.expired_s):
            raise BackupError(f"a restore has begun to read backup {backup.id}, so the rest stays: prune again")


def proven_ms(earlier: BackupManifest, later: BackupManifest) -> int:
    """The running time between two backups. It is 0 for different clusters, whose log times can't be compared.

    >>> earlier = BackupManifest("", None, 0, False, log_time_ms=9_000, downtime_ms=8_000)
    >>> [proven_ms(earlier, BackupManifest("", None, 0, False, log_time_ms=9_500, downtime_ms=it)) for it in (8_400, 0)]
    [100, 500]
    """
    if not earlier.log_time_ms or not is_of_same_cluster(earlier, later):
        return 0
    downtime_ms = max(0, later.downtime_ms - earlier.downtime_ms)  # a backup by 0.12.0 names none
    return max(0, later.log_time_ms - earlier.log_time_ms - downtime_ms)


def believed_ms(earlier: BackupManifest, later: BackupManifest) -> int:
    """The time between two backups, by the clock if there is no log time. Otherwise those of 0.3.0 would never age."""
    if not later.log_time_ms and is_of_same_cluster(earlier, later):
        return max(0, later.created_ms - earlier.created_ms)
    return proven_ms(earlier, later)


def is_of_same_cluster(earlier: BackupManifest, later: BackupManifest) -> bool:
    return earlier.origin is None if later.origin is None else not is_of_other_cluster(earlier, later.origin)


def older_s(backups: Sequence[BackupManifest], age_s: float, passed_ms: Measure = proven_ms) -> float:
    """A time up to which everything is at least `age_s` older than the last backup. Infinite without a backup.

    >>> times = [(10_000, 1_000), (20_000, 11_000), (9_030_000, 21_000)]  # the clock has jumped ahead
    >>> older_s([BackupManifest("", None, clock, False, log_time_ms=log) for clock, log in times], 15)
    15.0
    """
    if not backups:
        return inf
    left_ms = 1000 * age_s
    lowest_ms = inf  # of the younger backups, one of which may be from a clock that was behind
    for later, earlier in pairwise(reversed(backups)):
        lowest_ms = min(lowest_ms, later.created_ms - 1)
        left_ms -= passed_ms(earlier, later)
        if left_ms <= 0:
            return min(lowest_ms, earlier.created_ms - left_ms) / 1000
    return min(lowest_ms, backups[0].created_ms - left_ms) / 1000
