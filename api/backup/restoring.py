"""Writes a backup into a cluster: the definitions of indexes, the records, and at last the users.

Every step can be repeated, so a resumed restore runs all of them, and skips only the records before its position.
"""

import time
from collections.abc import Iterator, Sequence
from hashlib import sha256
from threading import Lock
from typing import NamedTuple

import msgspec

from .._internal.access_rules import User
from .._internal.wire.changes import OPERATIONS_MAX
from .._internal.wire.commands import REQUEST_ID_BYTES
from ..client import Client
from ..errors import Conflict, InvalidRequest, Reason, RingholdError, format_key
from ..limits import MIB
from ..proto.ringhold.v1.backups_pb2 import BackupRecord, RestoreRecordsRequest, RestoreRecordsResponse
from .admissibility import add_record
from .contents import ArchivedIndex, BackupManifest
from .errors import BackupError, BackupInterrupted, BackupStopped
from .restore_plans import RestorePlan, position_key
from .workers import BackupEvents, SegmentWorkers

BATCH_RECORDS = 1_000
BATCH_BYTES = 1 * MIB
"""A batch ends with the record that reaches this size."""

SAVE_POSITION_S = 2.0
REJECTIONS_NAMED = 3
HOW_TO_CONTINUE = "the restore is unfinished: add --resume to continue it"


class RestoreCounts(NamedTuple):
    """Of the `records`, those `renumbered` have a higher version, because the cluster may have used theirs before.

    Not among them are those whose key a client wrote during the restore, which `kept` its record, and those that a
    declared index of the cluster has `rejected`.
    """

    manifest: BackupManifest
    records: int
    renumbered: int
    kept: int
    rejected: int
    indexes: int
    users: int


class RecordsDoNotFit(Exception):
    """An index of the backup rejects records of the backup, so its build had failed there, or was going to."""


def run_restore(client: Client, plan: RestorePlan, events: BackupEvents | None = None) -> RestoreCounts:
    """Carry out a plan. Returns when the records are committed, and the indexes are ready.

    Raises BackupError. An error of the client becomes BackupStopped, and Ctrl-C BackupInterrupted.
    """
    try:
        return BackupRestorer(client=client, plan=plan, events=events or BackupEvents()).run()
    except RingholdError as error:
        raise BackupStopped(error, HOW_TO_CONTINUE) from error
    except KeyboardInterrupt as error:
        raise BackupInterrupted(f"interrupted; {HOW_TO_CONTINUE}") from error
    except BackupError as error:
        raise type(error)(f"{error}; {HOW_TO_CONTINUE}") from error


class BackupRestorer:
    def __init__(self, *, client: Client, plan: RestorePlan, events: BackupEvents) -> None:
        self._client = client
        self._plan = plan
        self._events = events
        self._position = plan.position
        self._position_key = position_key(plan.prefix)
        self._lock = Lock()
        """Keeps the keys and the counts of the position in step."""
        self._save_at = 0.0

    def run(self) -> RestoreCounts:
        client, plan, position = self._client, self._plan, self._position
        if plan.options.overwrite and not plan.is_resumed:
            self._events.progress("deleting", 0, plan.deleted)
            if plan.deleted:
                self._end_skipped_versions()  # of an unfinished restore
            client.delete(self._position_key)  # of an earlier restore, whose records are about to go
            client.delete_range(prefix=plan.prefix)
        # The id is the same in each attempt, also after one that ended before it could save its position.
        restore_id = sha256(position.backup_id.encode()).digest()[:REQUEST_ID_BYTES]
        client.admin.backups.prepare_restore([each.revision for each in plan.chain.inventory.segments], restore_id)
        self._save_position()
        try:
            self._write_records()
        except RecordsDoNotFit:
            position.indexes_last = True
            self._save_position()
            self._write_records()
        self._wait_for_indexes()
        for first in range(0, len(plan.access), OPERATIONS_MAX):
            client.admin.change_access(*plan.access[first : first + OPERATIONS_MAX])
        self._end_skipped_versions()
        # Last, because after a deletion a partition gives new versions to the records that it restores.
        client.delete(self._position_key)
        for rejection in position.first_rejections:
            self._events.note(rejection)
        counts = position.records, position.renumbered, position.kept, position.rejected
        users = sum(isinstance(each, User) for each in plan.access)
        return RestoreCounts(plan.chain.inventory.manifest, *counts, len(plan.indexes), users)

    def _end_skipped_versions(self) -> None:
        """A later restore of this backup has the same id, and must not give a deleted key its version again."""
        self._client.admin.backups.prepare_restore([0])

    def _write_records(self) -> None:
        position = self._position
        # An index that exists before its records needs no build.
        for index in self._plan.indexes:
            if index.name not in position.new_indexes:
                continue
            if position.indexes_last:
                self._client.drop_index(index.name)
            else:
                self._create(index, wait=False)
        workers = SegmentWorkers(self._plan.options.bytes_per_s_max)
        try:
            workers.run(lambda segment: self._write_segment(segment, workers), self._segments(), self._tick)
        except KeyboardInterrupt:
            self._save_position()
            raise

    def _create(self, index: ArchivedIndex, *, wait: bool) -> None:
        rules = index.rules if index.name in self._position.new_indexes else None  # the cluster's own may be later
        self._client.create_index(
            index.name, prefix=index.prefix, fields=index.fields, unique=index.unique, rules=rules, wait=wait
        )

    def _segments(self) -> Iterator[int]:
        position, count = self._position, len(self._plan.chain.inventory.segments)
        yield from [segment for segment in position.last_keys if segment < count]
        for segment in range(position.next_segment, count):
            with self._lock:
                position.last_keys[segment], position.next_segment = b"", segment + 1
            yield segment

    def _tick(self) -> None:
        self._events.progress("restoring", self._position.records, self._plan.records)
        if time.monotonic() >= self._save_at:
            self._save_position()

    def _save_position(self) -> None:
        with self._lock:
            encoded = msgspec.msgpack.encode(self._position)  # not JSON, from which an index might derive entries
        self._client.set(self._position_key, encoded)
        self._save_at = time.monotonic() + SAVE_POSITION_S

    def _write_segment(self, segment: int, workers: SegmentWorkers) -> None:
        prefix, after = self._plan.prefix, self._position.last_keys[segment]
        clock_ms = self._plan.chain.inventory.segments[segment].clock_ms
        request, count, size = RestoreRecordsRequest(), 0, 0
        for each in self._plan.chain.records(segment):
            if each.key <= after or not each.key.startswith(prefix) or each.key == self._position_key:
                continue
            count, size = count + 1, size + add_record(request, each, clock_ms)
            if count == BATCH_RECORDS or size >= BATCH_BYTES:
                workers.pace(size)
                self._write_batch(segment, request.records[:])
                request, count, size = RestoreRecordsRequest(), 0, 0
        if count:
            workers.pace(size)
            self._write_batch(segment, request.records[:])
        with self._lock:
            del self._position.last_keys[segment]

    def _write_batch(self, segment: int, batch: Sequence[BackupRecord]) -> None:
        position = self._position
        try:
            answer: RestoreRecordsResponse = self._client.admin.backups.restore(batch)
        except InvalidRequest as error:
            if len(batch) == 1 or error.reason not in (Reason.BATCH_TOO_LARGE, Reason.MESSAGE_TOO_LARGE):
                raise
            self._write_batch(segment, batch[: len(batch) // 2])  # the nodes have lower limits than the defaults
            self._write_batch(segment, batch[len(batch) // 2 :])
            return
        if answer.failures:
            self._retry_alone(batch, answer)
        with self._lock:
            position.last_keys[segment] = batch[-1].key
            position.records += answer.restored + answer.renumbered + answer.unchanged
            position.renumbered += answer.renumbered
            position.kept += answer.conflicts
            position.rejected += len(answer.failures)
            for failure in answer.failures[: REJECTIONS_NAMED - len(position.first_rejections)]:
                position.first_rejections.append(f"{format_key(failure.key)} was not restored: {failure.reason}")

    def _retry_alone(self, batch: Sequence[BackupRecord], answer: RestoreRecordsResponse) -> None:
        """Update `answer`. A node also rejects a record if those before it have too many entries for one command."""
        position, failed = self._position, {each.key for each in answer.failures}
        del answer.failures[:]
        for record in [each for each in batch if each.key in failed]:
            alone = self._client.admin.backups.restore([record])
            if alone.failures and position.new_indexes and not position.indexes_last:
                raise RecordsDoNotFit
            answer.restored += alone.restored
            answer.renumbered += alone.renumbered
            answer.unchanged += alone.unchanged
            answer.conflicts += alone.conflicts
            answer.failures.extend(alone.failures)

    def _wait_for_indexes(self) -> None:
        for index in self._plan.indexes:
            self._events.progress("indexing", self._position.records, self._plan.records)
            try:
                self._create(index, wait=True)
            except Conflict as error:
                if error.reason != Reason.INDEX_NOT_READY:
                    raise
                self._events.note(f"warning: {error.message}")
