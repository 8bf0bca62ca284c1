"""Makes a backup: takes a consistent snapshot, writes the records of each partition, and then the manifest.

The records of one partition form a *segment*, which is cut into files called *chunks*. The protocol calls the snapshot
an `instant`. The nodes keep it under a lease, so an interrupted backup can be resumed for a while.
"""

import dataclasses
import secrets
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import dropwhile

import msgspec
from msgspec.structs import replace

from ...core.language.indexes.index_definitions import FIRST_RULES
from ...core.wire.access import operation_of
from ...core.wire.restore_positions import POSITION_PREFIX, position_in
from ...ring.access import AccessRules
from ...ring.topology import Quota
from ..client import Client
from ..errors import Reason, RingholdError
from ..limits import MIB
from ..proto.ringhold.v1.auth_pb2 import ChangeAccessRequest
from ..proto.ringhold.v1.backups_pb2 import BeginInstantResponse, RecordBackupRequest
from .chains import BackupChain, differences
from .contents import (
    BEGUN,
    CHUNK_SUFFIX,
    INVENTORY,
    MANIFEST,
    PROGRESS,
    RECORD_ENCODER,
    SERIES_PREFIX,
    Amount,
    ArchivedAccess,
    ArchivedIndex,
    ArchivedRecord,
    BackupInventory,
    BackupManifest,
    BackupOrigin,
    BackupSegment,
    chunk_name,
    encode_chunk,
)
from .continuous.series import RestorePointFile, newest_point_after, newest_points
from .continuous.standby_snapshots import begin_whole_snapshot, is_of_standby
from .destination import BackupDestination, BackupFiles
from .errors import (
    BackupDamaged,
    BackupError,
    BackupInterrupted,
    BackupNotFound,
    BackupStopped,
    DestinationFailed,
    DestinationTaken,
    FileInArchive,
    InvalidBackupOptions,
    RestoreUnfinished,
    WrongBackupKey,
)
from .origins import continued_origin
from .snapshots import LEASE_S, LeasedSnapshot, begin_snapshot, records_in_page
from .workers import BackupEvents, SegmentWorkers

CHUNK_BYTES = 1 * MIB
"""A chunk ends with the record that reaches this size. So chunks depend on the snapshot alone, not on pages or on the
writer, and two processes that resume one backup write the same chunks."""

SAVE_INTERVAL_S = 2.0
ID_TIME = "%Y%m%d-%H%M%S-%f"
HOW_TO_RESUME = f"the backup is unfinished: add --resume within {LEASE_S / 60:.0f} minutes to continue it"
HOW_TO_FINISH = "let it end, resume it, or delete that record; or add --during-restore to back up what is there"
IS_STANDBY = "the cluster is a standby, which can have half of a transaction until it is promoted"
HOW_TO_TAKE_OVER = (
    "if this cluster replaces that one, restore the backup unless it has the records already, and then add "
    "--new-cluster once; otherwise use another place"
)
HOW_TO_TAKE_BACK = (
    "if this cluster has taken that one's place, as after `ringhold recover`, check its records, and then add "
    "--new-cluster once; otherwise use another place"
)
"""For a cluster that has made backups before. A restore would replace its records by older ones."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupOptions:
    """Options for `create_backup`.

    `incremental` stores only the changes since the newest backup, unless its chain already has `chain_max` backups.
    `resume` continues the newest backup if it is unfinished. `bytes_per_s_max` limits the rate of reading from the
    nodes. `new_cluster` allows a destination whose newest backup belongs to another cluster. `during_restore` allows a
    cluster with an unfinished restore or a partly applied restore point. `begins_journal` lets `follow_cluster`
    continue from the backup. `no_encryption` allows a backup without a key after an encrypted one.
    """

    incremental: bool = False
    chain_max: int = 30
    resume: bool = False
    bytes_per_s_max: int | None = None
    new_cluster: bool = False
    during_restore: bool = False
    begins_journal: bool = False
    no_encryption: bool = False


class SegmentPosition(msgspec.Struct, frozen=True, array_like=True):
    """The progress of a segment: its first `chunks` are durable, take `size` bytes, and end at `last_key`."""

    chunks: Amount = 0
    size: Amount = 0
    records: Amount = 0
    last_key: bytes = b""
    is_done: bool = False


class SavedBackup(msgspec.Struct):
    """The content of the file PROGRESS. It lives no longer than a snapshot, so it is no part of the backup format."""

    instant: bytes
    records_estimate: Amount
    inventory: BackupInventory
    positions: list[SegmentPosition]


class ParentUnreadable(Exception):
    """An increment has met a damaged or archived file in its chain, and was given up."""


def create_backup(
    client: Client,
    destination: BackupDestination,
    options: BackupOptions | None = None,
    events: BackupEvents | None = None,
) -> BackupManifest:
    """Store a consistent snapshot of the running cluster, and return when the backup is durable.

    Raises BackupError, or RingholdError if the snapshot could not be started. After that, client errors are raised as
    BackupStopped, and Ctrl-C as BackupInterrupted.
    """
    options, events = options or BackupOptions(), events or BackupEvents()
    if not options.no_encryption:
        destination.check_key_not_forgotten()
    elif destination.key is not None:
        raise InvalidBackupOptions("--no-encryption takes no key: omit --key-file, and unset RINGHOLD_BACKUP_KEY_FILE")
    workers = SegmentWorkers(options.bytes_per_s_max)
    saved = resumable(client, destination, events.note) if options.resume else None
    saved = saved or begin_backup(client, destination, options, events.note)
    writer = BackupWriter(client=client, destination=destination, saved=saved, workers=workers, events=events)
    try:
        manifest = writer.write()
    except ParentUnreadable as error:  # a failure would be repeated by every later run, and leave no good backup
        events.note(f"warning: making a full backup: {error}")
        try:
            destination.backup(saved.inventory.manifest.id).remove()
        except DestinationFailed as failure:  # making backups needs no permission to delete
            events.note(f"the unfinished incremental backup stays until it is pruned: {failure}")
        return create_backup(client, destination, dataclasses.replace(options, incremental=False, resume=False), events)
    except RingholdError as error:
        if error.reason != Reason.INSTANT_LOST:
            raise BackupStopped(error, HOW_TO_RESUME) from error
        raise BackupStopped(error, "the backup is unfinished: start another one") from error
    except KeyboardInterrupt as error:
        raise BackupInterrupted(f"interrupted; {HOW_TO_RESUME}") from error
    except DestinationFailed as error:
        raise DestinationFailed(f"{error}; {HOW_TO_RESUME}") from error
    completed = RecordBackupRequest(
        name=manifest.id, completed_at_ms=now_ms(), records=manifest.records, bytes=manifest.size
    )
    try:
        client.admin.backups.record(completed)
    except RingholdError as error:
        events.note(f"the backup is complete, but the status of the cluster may not show it: {error.message}")
    return manifest


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def resumable(client: Client, destination: BackupDestination, note: Callable[[str], object]) -> SavedBackup | None:
    """The newest backup, if it is unfinished and the cluster still keeps its snapshot."""
    newest = next(reversed(destination.backups()), None)
    try:
        saved = None if newest is None or newest.manifest() else newest.read_document(PROGRESS, SavedBackup)
    except (BackupDamaged, FileInArchive, WrongBackupKey) as error:
        note(f"warning: {error}")  # a schedule may always ask to resume, and must get its backups
        saved = None
    if newest is None or saved is None:
        note("nothing to resume")
        return None
    if saved.inventory.manifest.id != newest.id or len(saved.positions) != len(saved.inventory.segments):
        note(f"warning: nothing to resume: {newest.id}/{PROGRESS} does not fit its backup")
        return None
    try:
        LeasedSnapshot(client, saved.instant).keep()
    except RingholdError as error:
        if error.reason != Reason.INSTANT_LOST:
            raise
        note(f"the cluster no longer keeps the snapshot of backup {newest.id}, so a new one is started")
        return None
    note(f"resuming backup {newest.id} after {sum(each.records for each in saved.positions)} records")
    return saved


def begin_backup(
    client: Client, destination: BackupDestination, options: BackupOptions, note: Callable[[str], object]
) -> SavedBackup:
    """Take a snapshot, and save what is needed to resume."""
    parent = choose_parent(destination, options.chain_max, note) if options.incremental else None
    backup_id = next_id([each.id for each in destination.backups()])
    cluster_id = client.admin.topology().cluster_id
    last_point = next(newest_points(destination), None)
    asked_ms = now_ms()
    begun = snapshot_for(client, options, note)
    begun_ms = now_ms()
    try:
        if options.begins_journal and is_of_standby(begun):
            raise RestoreUnfinished(IS_STANDBY)
        for problem in unfinished_restores(client, begun):
            if not options.during_restore:
                raise RestoreUnfinished(f"{problem}; {HOW_TO_FINISH}")
            note(f"warning: {problem}")
        origin = continued_origin(destination, cluster_id, begun)
        if origin is None:
            if not options.new_cluster:
                advice = HOW_TO_TAKE_OVER if begun.was_never_backed_up else HOW_TO_TAKE_BACK
                raise DestinationTaken(f"the newest backup in {destination} belongs to another cluster; {advice}")
            note("making a full backup: the newest one belongs to another cluster")
            origin = BackupOrigin(cluster_id, took_over=True)
            parent = None
        if parent is not None and len(parent.segments) != len(begun.partitions):
            note(f"making a full backup: {parent.manifest.id} has another number of partitions")
            parent = None
        parent_id = None if parent is None else parent.manifest.id
        tag = min(each.tag for each in begun.partitions)  # the same in all partitions, and empty if any leader has none
        latest = max(begun.partitions, key=lambda each: each.log_time_ms)
        manifest = BackupManifest(
            backup_id,
            parent_id,
            begun_ms,
            encrypted=destination.key is not None,
            origin=origin,
            marker=begun.partitions[0].marker,
            journal=begun.instant if options.begins_journal else b"",
            instant=tag,
            after=point_before(destination, last_point, tag),
            key_id=destination.key_id,
            unready=tuple(at for at, each in enumerate(begun.definitions) if each.is_unready),
            log_time_ms=latest.log_time_ms,
            downtime_ms=latest.downtime_ms,
            delay_ms=max(0, begun_ms - asked_ms),
        )
        estimate, positions = sum(each.keys for each in begun.partitions), [SegmentPosition()] * len(begun.partitions)
        saved = SavedBackup(begun.instant, estimate, first_inventory(manifest, begun), positions)
        files = destination.backup(backup_id)
        files.write_document(BEGUN, manifest)
        files.write_document(PROGRESS, saved)
    except BackupError, RingholdError, KeyboardInterrupt:
        LeasedSnapshot(client, begun.instant).end()
        if options.begins_journal:
            with suppress(RingholdError):  # its lease ends it
                client.admin.backups.end_journal(begun.instant)
        raise
    return saved


def point_before(destination: BackupDestination, earlier: RestorePointFile | None, tag: bytes) -> str | None:
    """The restore point for the manifest's `after`. With a `tag`, one from during the snapshot is safe to name."""
    later = newest_point_after(destination, earlier.name if earlier else SERIES_PREFIX) if tag else None
    point = later or earlier
    return point.name if point else None


def snapshot_for(client: Client, options: BackupOptions, note: Callable[[str], object]) -> BeginInstantResponse:
    if options.begins_journal:
        return begin_snapshot(client, begins_journal=True)
    try:
        return begin_whole_snapshot(client, note)
    except RingholdError as error:
        if error.reason != Reason.POINT_INCOMPLETE:
            raise
        if not options.during_restore:
            raise RestoreUnfinished(f"{error.message}; or add --during-restore to back up what is there") from error
        note(f"warning: {error.message}")
    return begin_snapshot(client)


def unfinished_restores(client: Client, begun: BeginInstantResponse) -> list[str]:
    """A message for each restore because of which the snapshot may lack records. `to_prefix` ones don't count."""
    instant = LeasedSnapshot(client, begun.instant)
    problems = []

    def look_in(partition: int) -> None:
        for page in instant.pages(partition, b"", POSITION_PREFIX):
            for record in records_in_page(page):
                position = position_in(record.key, record.value)
                if position is not None and not position.to_prefix:
                    problems.append(
                        f"the cluster may lack records: the restore of {position.describe()} is unfinished, as the "
                        f"record {record.key.decode()} says"
                    )

    with_records = [number for number, each in enumerate(begun.partitions) if each.keys]
    SegmentWorkers(None).run(look_in, with_records, lambda: None)
    return sorted(problems)


def choose_parent(
    destination: BackupDestination, chain_max: int, note: Callable[[str], object]
) -> BackupInventory | None:
    """The newest finished backup; None if a full one is due. Raises BackupError if it can't be read."""
    try:
        chain = BackupChain(destination, destination.finished())
    except BackupNotFound:
        note("making a full backup: there is none yet")
        return None
    except (BackupDamaged, FileInArchive) as error:
        note(f"warning: making a full backup: {error}")
        return None
    except WrongBackupKey as error:
        note(f"warning: making a full backup {'with the new' if destination.key else 'without a'} key: {error}")
        return None
    if len(chain.links) >= chain_max:
        note(f"making a full backup: the chain has {len(chain.links)} backups")
        return None
    return chain.inventory


def next_id(known: list[str]) -> str:
    """An id above all known ones, even if the clock of this machine is behind that of an earlier writer."""
    moment, newest = datetime.fromtimestamp(time.time(), UTC), max(known, default="")
    with suppress(ValueError, OverflowError):  # there is none, or its digits are no time
        # 19 characters end with the milliseconds.
        moment = max(moment, datetime.strptime(newest[:19], ID_TIME).replace(tzinfo=UTC) + timedelta(milliseconds=1))
    return f"{moment.strftime(ID_TIME)[:19]}-{secrets.token_hex(4)}"


def first_inventory(manifest: BackupManifest, begun: BeginInstantResponse) -> BackupInventory:
    """The inventory without its counts."""
    return BackupInventory(
        manifest=manifest,
        indexes=indexes_at(begun),
        access=access_at(begun),
        segments=tuple(BackupSegment(clock_ms=each.log_time_ms, revision=each.revision) for each in begun.partitions),
    )


def indexes_at(begun: BeginInstantResponse) -> tuple[ArchivedIndex, ...]:
    return tuple(
        ArchivedIndex(
            each.name,
            each.prefix,
            tuple(each.fields or each.partial_fields),
            each.unique,
            each.rules or FIRST_RULES,
            each.filter or None,
        )
        for each in begun.definitions
    )


def access_at(begun: BeginInstantResponse) -> ArchivedAccess:
    rules = AccessRules().changed(map(operation_of, ChangeAccessRequest.FromString(begun.access).operations))
    quotas = tuple(Quota(each.prefix, each.bytes_max) for each in begun.quotas.entries)
    return ArchivedAccess(rules.users, rules.roles, rules.tokens, quotas=quotas)


class BackupWriter:
    """Writes a backup from its saved positions on. Each partition of the cluster becomes one segment."""

    def __init__(
        self,
        *,
        client: Client,
        destination: BackupDestination,
        saved: SavedBackup,
        workers: SegmentWorkers,
        events: BackupEvents,
    ) -> None:
        self._destination = destination
        self._saved = saved
        self._workers = workers
        self._events = events
        self._snapshot = LeasedSnapshot(client, saved.instant)
        self._files: BackupFiles = destination.backup(saved.inventory.manifest.id)
        self._parent: BackupChain | None = None
        self._read = [each.records for each in saved.positions]
        """The number of records read from each segment, including those whose chunk is not written yet."""
        self._save_at = time.monotonic() + SAVE_INTERVAL_S

    def write(self) -> BackupManifest:
        """Write the remaining segments and the manifest. Raises ParentUnreadable, BackupError and RingholdError."""
        parent_id = self._saved.inventory.manifest.parent
        segments = [number for number, each in enumerate(self._saved.positions) if not each.is_done]
        try:
            if parent_id is not None:
                self._parent = BackupChain(self._destination, self._destination.backup(parent_id))
            self._workers.run(self._write_segment, segments, self._tick)
        except (BackupDamaged, FileInArchive) as error:
            self._snapshot.end()
            raise ParentUnreadable(error) from error
        except RingholdError, KeyboardInterrupt:
            self._files.write_document(PROGRESS, self._saved)
            raise
        manifest = self._finish()
        self._snapshot.end()
        return manifest

    def _tick(self) -> None:
        self._events.progress("backing up", sum(self._read), self._saved.records_estimate)
        self._snapshot.keep()
        if time.monotonic() >= self._save_at:
            self._files.write_document(PROGRESS, self._saved)
            self._save_at = time.monotonic() + SAVE_INTERVAL_S

    def _write_segment(self, segment: int) -> None:
        positions = self._saved.positions
        after = positions[segment].last_key
        records = self._records(segment, after)
        if self._parent is not None:
            records = differences(dropwhile(lambda each: each.key <= after, self._parent.records(segment)), records)
        chunk, size = [], 0
        for record in records:
            chunk.append(encoded := RECORD_ENCODER.encode(record))
            size += len(encoded)
            if size >= CHUNK_BYTES:
                # `_records` counts a record when the next one is asked for, so it has not counted this one yet.
                covered = self._read[segment] + bool(record.version)
                positions[segment] = replace(self._write_chunk(segment, chunk), records=covered, last_key=record.key)
                chunk, size = [], 0
        last = self._write_chunk(segment, chunk) if chunk else positions[segment]
        positions[segment] = replace(last, records=self._read[segment], last_key=b"", is_done=True)

    def _records(self, segment: int, after: bytes) -> Iterator[ArchivedRecord]:
        for page in self._snapshot.pages(segment, after):
            self._workers.pace(page.ByteSize())
            for record in records_in_page(page):
                yield record
                self._read[segment] += 1

    def _write_chunk(self, segment: int, records: list[bytes]) -> SegmentPosition:
        before = self._saved.positions[segment]
        size = self._files.write(chunk_name(segment, before.chunks), encode_chunk(records))
        return replace(before, chunks=before.chunks + 1, size=before.size + size)

    def _finish(self) -> BackupManifest:
        inventory, positions = self._saved.inventory, self._saved.positions
        records, size = sum(each.records for each in positions), sum(each.size for each in positions)
        manifest = replace(inventory.manifest, records=records, size=size)
        segments = tuple(
            replace(segment, chunks=position.chunks, records=position.records)
            for segment, position in zip(inventory.segments, positions, strict=True)
        )
        # A prune may have taken this backup for abandoned, or have run before it could know its parent.
        is_whole = size == sum(each.size for each in self._files.stored() if each.name.endswith(CHUNK_SUFFIX))
        if not is_whole or (self._parent and not all(link.files.manifest() for link in self._parent.links)):
            self._snapshot.end()
            raise BackupDamaged(f"files that backup {manifest.id} needs were removed while it ran: start another one")
        self._files.write_document(INVENTORY, replace(inventory, manifest=manifest, segments=segments))
        self._files.write_document(MANIFEST, manifest)
        try:
            self._files.mark_finished()
        except DestinationFailed as error:
            self._events.note(f"the backup is complete, but two small files stay until it is pruned: {error}")
        return manifest
