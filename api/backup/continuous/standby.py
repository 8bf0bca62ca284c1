"""Brings a standby from one restore point to another. See docs/internals/backup.md.

The standby's progress, its *position*, is stored in the cluster mode. Each change of the mode raises its *step*, a
counter that works as a fencing token: it locks out every other process, and the late batches of this one. A *marker* is
a number that orders the source's restore points. The position has three states:

    exact     the records are those of `whole`, the last restore point applied completely; `exact_point` is `whole`
    applying  some records are later than `whole`, up to `reached_marker`; `exact_point` is None
    unknown   `whole` is None, so all records are compared with the source's state

`apply` saves the position as applying (or unknown), writes the changes, and saves it as exact.
"""

import shlex
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from heapq import merge
from itertools import groupby
from typing import TypeAlias, TypeVar

from msgspec.structs import replace

from ringhold.core.wire.changes import OPERATIONS_MAX
from ringhold.ring.hashing import partition_of

from ...client import Client
from ...client._core.present_records import VERSIONS_AHEAD
from ...errors import ChangeRefused, InvalidRequest, Reason, error_for, format_key
from ...proto.ringhold.v1.backups_pb2 import (
    BackupRecord,
    BeginInstantResponse,
    ClusterMode,
    ReadInstantResponse,
    RestoreFailure,
)
from ..admissibility import LimitCheck
from ..batch_writer import PartWriter
from ..chains import KEY_OF, BackupChain, differences
from ..contents import ArchivedRecord
from ..destination import BackupDestination
from ..errors import BackupDamaged, BackupError, RestoreRefused
from ..restore_options import RestoreOptions
from ..restored_quotas import change_quota, plan_quotas, present_quotas
from ..retrier import Retrier
from ..selection import Selection, in_batches, size_of
from ..snapshots import LeasedSnapshot, begin_snapshot, records_in_page
from ..workers import BackupEvents, SegmentWorkers
from .changes import changes_since
from .copied_access import plan_access, united
from .copied_indexes import CopiedIndexes, digest_of, ready_indexes
from .listings import TimelineReader
from .modes import StandbyPosition, WholeRestorePoint, next_mode
from .moments import time_text
from .restore_points import RestorePoint
from .spool import Spool
from .states import RestorePointChain, chain_to, is_live

PROBLEMS_MAX = 20

Result = TypeVar("Result")
Observer: TypeAlias = Callable[[list[ArchivedRecord]], object]


class Standby:
    """Applies restore points to a standby, whose last known mode is `mode`. Raises BackupError and RingholdError."""

    def __init__(
        self,
        *,
        client: Client,
        mode: ClusterMode,
        position: StandbyPosition,
        retrier: Retrier,
        options: RestoreOptions,
        events: BackupEvents,
    ) -> None:
        self.mode = mode
        self.indexes = CopiedIndexes(
            client=client, retrier=retrier, note=events.note, while_in_charge=self.while_in_charge
        )
        self._client = client
        self._calls = client.admin.backups
        self._retrier = retrier
        self._options = options
        self._events = events
        topology = retrier.call(client.admin.topology)
        self._partitions = len(topology.partitions)
        self.position = position.in_cluster(topology.cluster_id)

    def change_mode(self, kind: "ClusterMode.Kind") -> None:
        mode = next_mode(self.mode, kind, self.position)
        self._retrier.call(self._calls.change_mode, mode)
        self.mode = mode

    def save(self) -> int:
        """Store the position with the next step, and return that step.

        An exact position is also verified: the cluster's count of `lasting` records, those without a TTL, must equal
        the source's. Otherwise the position is saved again as unknown, which needs no check, and BackupError is raised.
        """
        mode = next_mode(self.mode, ClusterMode.KIND_STANDBY, self.position)
        lasting = self._retrier.call(self._calls.advance_standby, mode)
        self.mode = mode
        whole = self.position.exact_point
        if whole is not None and lasting != whole.lasting:
            self.position = self.position.with_unknown_records()
            self.save()
            raise BackupError(
                f"the standby has {lasting} records without a TTL instead of {whole.lasting}: repeat the command, "
                "which compares all records"
            )
        return mode.step

    def while_in_charge(self, change: Callable[[], Result]) -> Result:
        """Change indexes or users, whose requests carry no step, unless another process has taken over."""

        def attempt() -> Result:
            if self._calls.mode().step != self.mode.step:
                raise error_for(Reason.MODE_CHANGED, "another command has taken over the standby")
            return change()

        return self._retrier.call(attempt)

    def has(self, point: RestorePoint) -> bool:
        """Whether the standby has completely applied this restore point or a later one."""
        whole = self.position.exact_point
        return whole is not None and whole.journal == point.journal and whole.marker >= point.marker

    def read_changes(
        self,
        destination: BackupDestination,
        point: RestorePoint,
        *,
        may_go_back: bool = False,
        observe: Observer = lambda _batch: None,
    ) -> Spool | RestorePointChain:
        """Read the changes since the last complete restore point (a Spool), or else the whole state (a chain).

        `observe` gets the records in batches, and some twice if a backup is damaged. The standby is not changed.
        """
        position = self.position
        if point.cluster_id != position.source_id:
            source = position.source_id or "an unknown one, after `ringhold recover`"
            raise RestoreRefused(
                f"{point.name} is of cluster {point.cluster_id}, and this is a standby of {source}. To "
                "replace all its records, run `ringhold backup restore --follow --overwrite`"
            )
        if point.marker < position.reached_marker and not may_go_back:
            when = time_text(point.created_ms)
            raise RestoreRefused(
                f"the standby has records that are later than the last restore point in {destination}, or than a gap "
                "there: name the destination that it has followed, "
                f"or give them up with `ringhold backup promote {shlex.quote(str(destination))} --at {when}`"
            )
        whole = position.whole
        if whole and whole.journal == point.journal and point.marker >= position.reached_marker:
            with suppress(BackupDamaged):  # a later backup may lead past the file; otherwise the chain names it
                changes = Spool(self._partitions)
                if point.marker > whole.marker:
                    changes_since(destination, point, whole.name, whole.marker, changes)
                self._check_limits(point, changes, observe)
                return changes
        # If the base of the restore point is damaged, the newest intact one before it is used.
        chain = chain_to(
            TimelineReader(destination), point, self._events.note, check=partial(self._verified, point, observe)
        )
        if whole is not None:
            self._events.note(f"no intact restore points follow {time_text(whole.created_ms)}: comparing all records")
        return chain

    def _verified(self, point: RestorePoint, observe: Observer, chain: RestorePointChain) -> RestorePointChain:
        chain.pin()
        self._check_limits(
            point, (each for _, records in chain.verified_segments(self._events) for each in records), observe
        )
        return chain

    def _check_limits(self, point: RestorePoint, records: Iterable[ArchivedRecord], observe: Observer) -> None:
        selection = self._selection(point)
        limits = LimitCheck()
        for batch in in_batches(records):
            observe(batch)
            limits.observe(live_among(batch, selection))
        self._retrier.call(limits.ask, self._client)

    def apply(self, point: RestorePoint, changes: Spool | RestorePointChain) -> None:
        """Write a restore point to the standby. Every part can be repeated, also for a later restore point."""
        self.position = self.position.applying(point)
        if isinstance(changes, RestorePointChain):
            self.position = self.position.with_unknown_records()
        self.save()
        self._raise_revisions(point)
        problems = self._copy_access(point) if self.position.with_users else []
        missing_quotas = self._copy_quotas(point)
        problems += missing_quotas
        self.indexes.drop_others(point)
        if isinstance(changes, RestorePointChain):
            self._copy_state(point, changes)
        else:
            self._copy(point, changes, changes.count, lambda: None)
        problems += self.indexes.create_missing(ready_indexes(point))
        if len(problems) > PROBLEMS_MAX:
            problems[PROBLEMS_MAX:] = [f"{len(problems) - PROBLEMS_MAX} more users, tokens or indexes differ"]
        for problem in problems:
            if problem not in self.position.problems:
                self._events.note(f"warning: {problem}")
        whole = WholeRestorePoint(
            name=point.name,
            journal=point.journal,
            marker=point.marker,
            created_ms=point.created_ms,
            lasting=sum(each.lasting for each in point.segments),
            frozen_step=point.frozen_step,
            indexes_digest=digest_of(ready_indexes(point)),
            unready=point.unready[:PROBLEMS_MAX],
            has_quotas=point.access.quotas is not None and not missing_quotas,
        )
        self.position = self.position.applied(whole, problems)
        self.save()

    def _selection(self, point: RestorePoint) -> Selection:
        return Selection(inventory=point.as_inventory(), prefix=b"", to_prefix=b"", ttl=self.position.ttl)

    def _raise_revisions(self, point: RestorePoint) -> None:
        """Keep the standby's versions above the source's, so that none is issued twice after a promotion."""
        highest = max(each.revision for each in point.segments)
        if self.position.revision_floor < highest + VERSIONS_AHEAD:
            floor = highest + 2 * VERSIONS_AHEAD  # twice the distance, so that the next points need no raise
            self._retrier.call(self._calls.prepare_restore, [floor])
            # That has skipped versions for restored records. The floor 0 closes them, so no later restore uses them.
            self._retrier.call(self._calls.prepare_restore, [0])
            self.position = self.position.raised_to(floor)

    def _copy_state(self, point: RestorePoint, chain: RestorePointChain) -> None:
        """Write the differences between a snapshot of the standby (an `instant`) and the source's whole state."""
        call = self._retrier.call
        own = call(begin_snapshot, self._client)
        instant = LeasedSnapshot(self._client, own.instant)
        is_empty = not any(each.keys for each in own.partitions)

        def keep() -> None:
            if not is_empty:
                call(instant.keep)

        def read(partition: int, after: bytes) -> ReadInstantResponse:
            keep()
            return call(self._calls.read, own.instant, partition, after)

        try:
            if is_empty:
                instant.end()  # it would preserve a row for each record
                # These need no build then. A unique index of 0.2.0 may have duplicates, and must not keep them out.
                self.indexes.create_missing([each for each in ready_indexes(point) if not each.unique])
            self._copy(point, changes_from_snapshot(own, chain, read), chain.inventory.manifest.records, keep)
        finally:
            instant.end()

    def _copy(
        self, point: RestorePoint, changes: Iterable[ArchivedRecord], total: int, keep: Callable[[], None]
    ) -> None:
        def tick(written: int) -> None:
            keep()
            self._retrier.report()
            self._events.progress(f"applying {time_text(point.created_ms)}", written, total)

        copier = RecordCopier(
            client=self._client,
            selection=self._selection(point),
            retrier=self._retrier,
            bytes_per_s_max=self._options.bytes_per_s_max,
            tick=tick,
            indexes=self.indexes,
        )
        copier.copy(changes, self.mode.step, self.save)

    def _copy_access(self, point: RestorePoint) -> list[str]:
        """Copy users, roles and tokens, and return the problems. They must not keep records from being copied."""
        call = self._retrier.call
        admin = self._client.admin
        caller = call(self._client.whoami).user
        plan = plan_access(point.access, call(admin.list_access), self.position.access, caller)
        if plan.operations:
            # Saved first: after a crash, a token that passed for the standby's own would never be revoked.
            self.position = self.position.with_access(united(self.position.access, plan.copied))
            self.save()
        try:
            for first in range(0, len(plan.operations), OPERATIONS_MAX):
                self.while_in_charge(partial(admin.change_access, *plan.operations[first : first + OPERATIONS_MAX]))
        except (ChangeRefused, InvalidRequest) as error:
            return [f"the users differ from the source: {error.message}"]
        self.position = self.position.with_access(plan.copied, has_users=bool(caller and point.access.users))
        return plan.problems

    def _copy_quotas(self, point: RestorePoint) -> list[str]:
        """Copy the quotas, and return the problems. Quotas take effect when the standby is promoted."""
        if point.access.quotas is None or not (point.access.quotas or self.position.quotas):
            return []
        plan = plan_quotas(point.access.quotas, self._retrier.call(present_quotas, self._client), self.position.quotas)
        if plan.changes:  # saved first, as for users
            self.position = self.position.with_quotas(self.position.quotas | plan.copied)
            self.save()
        for prefix in (prefix for prefix, bytes_max in plan.changes.items() if bytes_max is None):
            self._events.note(f"removing the quota of {format_key(prefix)}, which the source lacks")
        problems = [self.while_in_charge(partial(change_quota, self._client, *each)) for each in plan.changes.items()]
        self.position = self.position.with_quotas(plan.copied)
        return list(filter(None, problems))


class RecordCopier:
    """Writes the changes that lead to one restore point. `tick` gets their number so far, in the caller's thread."""

    def __init__(
        self,
        *,
        client: Client,
        selection: Selection,
        retrier: Retrier,
        indexes: CopiedIndexes,
        bytes_per_s_max: int | None,
        tick: Callable[[int], None],
    ) -> None:
        self._calls = client.admin.backups
        self._selection = selection
        self._parts = PartWriter(retrier)
        self._bytes_per_s_max = bytes_per_s_max
        self._tick = tick
        self._indexes = indexes
        self._written = 0

    def copy(self, changes: Iterable[ArchivedRecord], step: int, next_step: Callable[[], int]) -> None:
        """Write the changes, and resolve conflicts in unique indexes. Raises BackupError and RingholdError.

        A unique index refuses a record while another one still has its value. That ends when the other one is written,
        unless they have swapped values. So a record that is refused twice is deleted and written again: all other
        records are final by then. Each phase has its own step, so that no late batch undoes the next phase.
        """
        refused = self._write(changes, step)
        if refused.count:
            refused = self._write(refused, step)
        if not refused.count:
            return
        self._write((ArchivedRecord(each.key) for each in refused), next_step())
        last_step = next_step()

        def write_alone(part: Sequence[ArchivedRecord]) -> None:
            if not self._send(part, last_step):  # no failures
                return
            self._indexes.drop_unique_on(part[0].key)
            for failure in self._send(part, last_step):
                raise BackupError(f"the standby rejects {format_key(failure.key)}: {failure.reason}")

        for record in self._write(refused, last_step):  # those before it in a batch may have had too many entries
            self._parts.write([record], write_alone)

    def _write(self, records: Iterable[ArchivedRecord], step: int) -> Spool:
        """Returns the records that an index has refused."""
        refused = Spool(1)
        workers = SegmentWorkers(self._bytes_per_s_max)

        def write_part(part: Sequence[ArchivedRecord]) -> None:
            if failed := {each.key for each in self._send(part, step)}:
                refused.add_missing(each for each in part if each.key in failed)

        def write_batch(batch: list[ArchivedRecord]) -> None:
            workers.pace(sum(map(size_of, batch)))
            self._parts.write(batch, write_part)
            self._written += len(batch)

        workers.run(write_batch, in_batches(records), lambda: self._tick(self._written))
        return refused

    def _send(self, part: Sequence[ArchivedRecord], step: int) -> Sequence[RestoreFailure]:
        live = live_among(part, self._selection)
        live_keys = {each.key for each in live}
        deleted = [BackupRecord(key=each.key) for each in part if each.key not in live_keys]
        return self._calls.restore([*deleted, *live], overwrite=True, standby_step=step).failures


def live_among(changes: Iterable[ArchivedRecord], selection: Selection) -> list[BackupRecord]:
    """The records to send for changes in any segments. The other changes are deletions."""
    segments = selection.inventory.segments
    live: list[BackupRecord] = []
    for segment, records in groupby(changes, lambda each: partition_of(each.key, len(segments))):
        clock_ms = segments[segment].clock_ms
        live += selection.to_write(segment, [each for each in records if is_live(each, clock_ms)])
    return live


def changes_from_snapshot(
    own: BeginInstantResponse, wanted: BackupChain, read: Callable[[int, bytes], ReadInstantResponse]
) -> Iterator[ArchivedRecord]:
    """The changes that turn the standby's `own` snapshot into the `wanted` state. `read` gets the page after a key.

    The standby's partitions and the source's (its segments) both cut the key hashes into equal ranges. Their numbers
    are powers of two, so each range of the coarser side is compared with a run of ranges of the finer side.
    """

    def present_in(partition: int) -> Iterator[ArchivedRecord]:
        after = b""
        while own.partitions[partition].keys:  # an empty partition is not read; the last page ends the loop
            page = read(partition, after)
            for record in records_in_page(page):
                # Expiries on the clocks of two clusters can't be compared, so such a record is always written.
                yield replace(record, expires_ms=-1) if record.expires_ms else record
            if not (after := page.next_after):
                return

    ranges = min(len(own.partitions), len(wanted.inventory.segments))
    partitions_each = len(own.partitions) // ranges
    segments_each = len(wanted.inventory.segments) // ranges
    for number in range(ranges):
        present = map(present_in, range(number * partitions_each, (number + 1) * partitions_each))
        records = map(wanted.records, range(number * segments_each, (number + 1) * segments_each))
        yield from differences(iter(merge(*present, key=KEY_OF)), merge(*records, key=KEY_OF))
