"""Writes a backup into a cluster: the definitions of indexes, the records, and finally users and quotas.

Every step can be repeated, so a resumed restore runs all of them. It reports only what it has seen itself (P20). Its
progress, the *position*, is a record in the cluster. To keep their versions, restored records use a range of versions
that the partitions skip for them.
"""

import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from hashlib import sha256
from threading import Lock

from ...core.language.indexes.index_definitions import why_outdated
from ...core.wire.changes import OPERATIONS_MAX
from ...core.wire.commands import REQUEST_ID_BYTES
from ...core.wire.declared_indexes import definition_of
from ...ring.access import User
from ..client import Client
from ..client._blocking.paging import names_with_entries
from ..client._blocking.sender import sender_of
from ..errors import Reason, RingholdError, format_key
from .admissibility import check_no_rebuild
from .batch_writer import BatchWriter
from .contents import ArchivedIndex, ArchivedRecord
from .errors import BackupDamaged, BackupError, BackupInterrupted, BackupStopped, RestoreRefused, RestoreSuperseded
from .index_creation import create_archived_index
from .pins import Pin, check_not_pruned
from .restore_counts import RestoreCounts, RestoreIncomplete
from .restore_plans import CLOCK_SKEW_MS_MAX, RestorePlan, stands_for
from .restored_quotas import change_quota, own_quotas_text, plan_quotas, present_quotas
from .retrier import Retrier
from .saved_positions import PositionRecord, count_records, delete_records
from .selection import size_of
from .workers import BackupEvents, SegmentWorkers

SAVE_POSITION_S = 2.0
DROP_POLL_S = 0.2
HOW_TO_CONTINUE = "the restore is unfinished: add --resume to continue it"


def run_restore(client: Client, plan: RestorePlan, events: BackupEvents | None = None) -> RestoreCounts:
    """Execute a restore plan, and return when the records are committed and the indexes are built.

    Raises RestoreIncomplete if anything is missing at the end, and other BackupErrors.
    Client errors are raised as BackupStopped, and Ctrl-C as BackupInterrupted.
    """
    try:
        counts = BackupRestorer(client=client, plan=plan, events=events or BackupEvents()).run()
    except RingholdError as error:
        raise BackupStopped(error, HOW_TO_CONTINUE) from error
    except KeyboardInterrupt as error:
        raise BackupInterrupted(f"interrupted; {HOW_TO_CONTINUE}") from error
    except RestoreRefused, RestoreSuperseded:
        raise
    except BackupError as error:
        if isinstance(error, BackupDamaged):  # then there may be nothing to resume
            check_not_pruned([each.files for each in plan.chain.links], "the restore is unfinished")
        raise type(error)(f"{error}; {HOW_TO_CONTINUE}") from error
    if not counts.is_complete:
        raise RestoreIncomplete(counts)
    return counts


class BackupRestorer:
    """One attempt of a restore. `plan.position` stays where the attempt has begun, while `_position` advances."""

    def __init__(self, *, client: Client, plan: RestorePlan, events: BackupEvents) -> None:
        self._client = client
        self._plan = plan
        self._events = events
        self._retrier = Retrier(plan.options.retry_for_s, events.note)
        self._writer = BatchWriter(client=client, plan=plan, retrier=self._retrier)
        self._record = PositionRecord(client, plan.selection.written)
        self._position = plan.position
        self._lock = Lock()
        """Guards `_position`, which several threads advance."""
        # Every attempt has the same owner, so that the last one releases the pins of all.
        cluster_id = self._retrier.call(client.admin.topology).cluster_id
        owner = sha256(cluster_id.encode() + self._record.key).hexdigest()[:16]
        self._pin = Pin([each.files for each in plan.chain.links], owner)
        self._save_at = 0.0
        self._began_s = time.time()  # TTLs also run while this machine sleeps

    def run(self) -> RestoreCounts:
        admin = self._client.admin
        plan = self._plan
        call = self._retrier.call
        counters = self._writer.counters
        self._check_plan_holds()
        self._pin_backups()
        if plan.options.overwrite and not plan.is_resumed:
            self._delete()
        # The id is the same in each attempt, also after one that ended before it could save its position.
        restore_id = sha256((plan.position.backup_id + plan.position.point).encode()).digest()[:REQUEST_ID_BYTES]
        call(admin.backups.prepare_restore, plan.selection.revisions, restore_id)  # skips the versions
        call(self._save_position)
        self._declare_indexes()
        self._in_threads(self._write_rest, self._unfinished_segments())
        # What earlier attempts wrote may have been deleted since. Such a key must not get its version a second time.
        self._end_skipped_versions()
        self._in_threads(self._write_again, range(min(plan.position.next_segment, len(plan.chain.inventory.segments))))
        assert counters.total == plan.survey.total, "a record of the backup was not counted once"
        failed_indexes = self._wait_for_indexes()
        for first in range(0, len(plan.access), OPERATIONS_MAX):
            call(admin.change_access, *plan.access[first : first + OPERATIONS_MAX])
        vanished = self._count_vanished()
        failed_quotas = self._add_quotas()
        call(self._record.remove)
        self._pin.release()
        for rejection in counters.first_rejections:
            self._events.note(rejection)
        renumbered = min(counters.records, plan.position.renumbered + counters.renumbered)
        counts = RestoreCounts(
            manifest=plan.chain.inventory.manifest,
            records=counters.records,
            renumbered=counters.records if plan.selection.to_prefix else renumbered,
            kept=counters.kept,
            rejected=counters.rejected,
            indexes=len(plan.indexes) - len(failed_indexes),
            users=sum(isinstance(each, User) for each in plan.access),
        )
        counts.with_ttl = counters.with_ttl
        counts.expired = counters.expired
        counts.vanished = vanished
        counts.failed_indexes = failed_indexes
        counts.failed_quotas = failed_quotas
        return counts

    def _check_plan_holds(self) -> None:
        """Wait for dropped indexes to free their names, and check that no index has changed since the plan."""
        while True:
            declared = self._retrier.call(self._client.list_indexes, include_dropped=True)
            if all(each.state != "DROPPING" for each in declared):
                break
            self._events.progress("waiting for dropped indexes", 0, 0)
            time.sleep(DROP_POLL_S)
        check_no_rebuild(declared, self._plan.selection.target)
        checked = {*map(definition_of, self._plan.declared), *map(definition_of, self._early_indexes())}
        had_failed = {each.name for each in self._plan.declared if each.state == "FAILED"}
        for index in declared:
            if index.name in had_failed and index.state != "FAILED":  # now it refuses records
                raise RestoreRefused(f"index {index.name!r} was built while the backup was checked: try again")
            if definition_of(index) not in checked:
                raise RestoreRefused(f"index {index.name!r} was declared while the backup was checked: try again")

    def _pin_backups(self) -> None:
        """Pin the backups. Unlike the pins of the plan, these outlast a failure, for `--resume`."""
        self._pin.keep()
        try:
            check_not_pruned([each.files for each in self._plan.chain.links], "nothing was changed")
        except BackupDamaged as error:
            self._pin.release()
            raise RestoreRefused(str(error)) from error
        if not self._pin.failure:
            self._plan.chain.unpin()

    def _delete(self) -> None:
        call = self._retrier.call
        self._events.progress("deleting", 0, self._plan.deleted)
        # In an unused cluster, an early position would take the version 1 from a record of the backup.
        if self._plan.deleted or call(self._client.exists, self._record.key):
            self._end_skipped_versions()  # of an unfinished restore
            self._position = self._position.deleting()
            call(self._save_position)
        call(delete_records, self._client, self._plan.selection.written)
        self._position = self._position.after_deletion()

    def _end_skipped_versions(self) -> None:
        """Close the skipped versions with the floor 0, so no later restore gives a deleted key its version again."""
        self._retrier.call(self._client.admin.backups.prepare_restore, [0])

    def _early_indexes(self) -> list[ArchivedIndex]:
        names = {*self._position.new_indexes} - self._plan.unfit_indexes
        return [each for each in self._plan.indexes if each.name in names]

    def _declare_indexes(self) -> None:
        """Declare the indexes that all records fit. An index that exists before its records needs no build."""
        for name in sorted(self._plan.unfit_indexes.intersection(self._position.new_indexes)):
            self._retrier.call(self._client.drop_index, name, wait=True)  # an earlier attempt may have created it
        for index in self._early_indexes():
            # The present records get their unique values first. Otherwise a restored one could fail the build.
            # If the index fails for another reason, `_wait_for_indexes` tries again and reports it.
            self._create(index, wait=index.unique)

    def _create(self, index: ArchivedIndex, *, wait: bool) -> RingholdError | None:
        return self._retrier.call(create_archived_index, self._client, index, rules=self._rules_of(index), wait=wait)

    def _rules_of(self, index: ArchivedIndex) -> int:
        """The rules for an index. One that the cluster has keeps its own, which may be later, as after a rebuild."""
        if not why_outdated(definition_of(index)):  # saves listing a thousand indexes for each of them
            return index.rules
        for present in self._retrier.call(self._client.list_indexes):
            if present.name == index.name and stands_for(present, index):
                return present.rules
        return index.rules

    def _wait_for_indexes(self) -> dict[str, str]:
        """Build all indexes, and return the failures for `RestoreCounts.failed_indexes`."""
        failed = {}
        for index in self._plan.indexes:
            self._events.progress("indexing", self._writer.counters.total, self._plan.survey.total)
            error = self._create(index, wait=True)
            if error is None:
                continue
            if self._had_failed(index, error):
                self._events.note(f"warning: as in the original, {error.message}")
            else:
                self._events.note(error.message)
                failed[index.name] = self._explain_failure(index, error)
        return failed

    def _had_failed(self, index: ArchivedIndex, error: RingholdError) -> bool:
        """Whether the index was not ready in the original either, as P15 says if a record of the backup doesn't fit.

        A unique index may have been ready, with a duplicate of 0.2.0, and applications rely on it without querying it.
        """
        if index.name not in self._plan.unfit_indexes or self._rules_of(index) != index.rules:
            return False
        inventory = self._plan.chain.inventory
        if index.unique and inventory.indexes.index(index) not in inventory.manifest.unready:
            return False
        if error.reason == Reason.INDEX_NOT_READY:
            return True
        # An explicit entry under its name has failed it there, and keeps it from being declared here.
        is_declared = any(each.name == index.name for each in self._retrier.call(self._client.list_indexes))
        list_names = partial(names_with_entries, sender_of(self._client))
        return not is_declared and index.name in self._retrier.call(list_names)

    def _explain_failure(self, index: ArchivedIndex, error: RingholdError) -> str:
        declared = self._retrier.call(self._client.list_indexes)
        if any(each.name == index.name and not stands_for(each, index) for each in declared):
            return (
                f"index {index.name!r} got another definition during the restore: unless that was intended, drop it "
                "and restore with --only-missing"
            )
        if error.reason == Reason.INDEX_NOT_READY:
            return f"index {index.name!r} has failed: correct its records and create it again"
        return f"index {index.name!r} was not restored: {error.message}"

    def _add_quotas(self) -> tuple[str, ...]:
        """Restore the quotas, last because the records may exceed them, and return the failures."""
        archived = self._plan.chain.inventory.access.quotas
        if not archived or self._plan.selection.target:
            return ()
        plan = plan_quotas(archived, self._retrier.call(present_quotas, self._client), frozenset())
        if plan.own:
            self._events.note(f"warning: {own_quotas_text(plan)}")
        failures = []
        for prefix, bytes_max in plan.changes.items():
            if failure := self._retrier.call(change_quota, self._client, prefix, bytes_max):
                failures.append(failure)
            else:
                self._events.note(f"restored the quota of {format_key(prefix)}")
        return tuple(failures)

    def _count_vanished(self) -> int:
        """A lower bound for the restored records deleted since. Other records under the prefix can hide a deletion."""
        counters = self._writer.counters
        self._events.progress("counting", counters.total, self._plan.survey.total)
        present = self._retrier.call(count_records, self._client, self._plan.selection.written)
        duration_ms = 1000 * (time.time() - self._began_s)
        return max(0, counters.lasting(duration_ms + CLOCK_SKEW_MS_MAX) - present)

    def _in_threads(self, work: Callable[[int, SegmentWorkers], None], segments: Iterable[int]) -> None:
        workers = SegmentWorkers(self._plan.options.bytes_per_s_max)
        try:
            workers.run(lambda segment: work(segment, workers), segments, self._tick)
        except KeyboardInterrupt:
            with suppress(RingholdError):  # an older position only makes the next attempt longer
                self._save_position()
            raise

    def _unfinished_segments(self) -> Iterator[int]:
        position = self._position
        count = len(self._plan.chain.inventory.segments)
        yield from [segment for segment in position.last_keys if segment < min(count, position.next_segment)]
        for segment in range(position.next_segment, count):
            with self._lock:
                self._position = self._position.beginning(segment)
            yield segment

    def _tick(self) -> None:
        self._events.progress("restoring", self._writer.counters.total, self._plan.survey.total)
        self._retrier.report()
        self._pin.keep()
        if time.monotonic() >= self._save_at:
            self._retrier.call(self._save_position)

    def _save_position(self) -> None:
        self._record.save(self._position.renumbering(self._writer.counters.renumbered))
        self._save_at = time.monotonic() + SAVE_POSITION_S

    def _write_rest(self, segment: int, workers: SegmentWorkers) -> None:
        """Write the records of a segment that no earlier attempt has passed."""
        plan = self._plan
        unwritten = (each for each in plan.chain.records(segment) if not plan.position.has_passed(segment, each.key))
        for batch in plan.selection.batches(unwritten):
            self._write_batch(segment, workers, batch)
            with self._lock:
                self._position = self._position.passing(segment, batch[-1].key, len(batch))
        with self._lock:
            self._position = self._position.finishing(segment)

    def _write_again(self, segment: int, workers: SegmentWorkers) -> None:
        """Write the records that earlier attempts have passed. The nodes store only those that are missing."""
        plan = self._plan
        passed = (each for each in plan.chain.records(segment) if plan.position.has_passed(segment, each.key))
        for batch in plan.selection.batches(passed):
            self._write_batch(segment, workers, batch)

    def _write_batch(self, segment: int, workers: SegmentWorkers, batch: list[ArchivedRecord]) -> None:
        workers.pace(sum(map(size_of, batch)))
        self._writer.write(segment, batch)
