"""Writes the batches of a restore in parts that the cluster can take now, and counts what became of each record."""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from threading import Lock

from ...core.wire.batch_sizes import BatchSizes
from ..bulk.existing_records import TOO_LARGE
from ..client import Client
from ..errors import InvalidRequest, format_key
from ..proto.ringhold.v1.backups_pb2 import BackupRecord, RestoreRecordsResponse
from .contents import ArchivedRecord
from .restore_plans import RestorePlan
from .retrier import PASSING_ERRORS, Retrier
from .selection import BATCH_RECORDS, missing_among
from .workers import SEGMENTS_IN_FLIGHT, pause_work

REJECTIONS_NAMED = 3


@dataclass(slots=True)
class RestoreCounters:
    """Counts what became of the records of a restore. RestoreCounts explains the fields."""

    records: int = 0
    renumbered: int = 0
    with_ttl: int = 0
    kept: int = 0
    expired: int = 0
    rejected: int = 0
    first_rejections: list[str] = field(default_factory=list)
    by_lifetime_ms: Counter[int] = field(default_factory=Counter)
    """The records with a TTL, by a lower bound of their lifetime. It is 0 or a power of two, so there are few."""

    @property
    def total(self) -> int:
        return self.records + self.kept + self.expired + self.rejected

    def lasting(self, duration_ms: float) -> int:
        """A lower bound for the number of `records` that are still alive `duration_ms` after they were written."""
        return self.records - sum(count for lifetime, count in self.by_lifetime_ms.items() if lifetime <= duration_ms)


class PartWriter:
    """Divides batches into parts that the cluster can take now. Threads share it."""

    def __init__(self, retrier: Retrier) -> None:
        self._retrier = retrier
        self._sizes = BatchSizes(records_max=BATCH_RECORDS, slots_max=SEGMENTS_IN_FLIGHT)

    def write(self, batch: Sequence[ArchivedRecord], write_part: Callable[[Sequence[ArchivedRecord]], None]) -> None:
        """Write a batch part by part. A failed part is retried in smaller parts. Raises RingholdError."""
        while batch:
            batch = batch[self._retrier.call(self._write_first, batch, write_part) :]

    def _write_first(
        self, batch: Sequence[ArchivedRecord], write_part: Callable[[Sequence[ArchivedRecord]], None]
    ) -> int:
        """Write the first records of a batch, and return their number: 0 if they were too large."""
        with self._sizes.slot() as size:
            pause_work(0)  # so that Ctrl-C does not wait for hundreds of small parts
            part = batch[:size]
            try:
                write_part(part)
            except InvalidRequest as error:
                if len(part) == 1 or error.reason not in TOO_LARGE:
                    raise
                self._sizes.shrink(len(part))
                return 0
            except PASSING_ERRORS:
                self._sizes.shrink(len(part))
                raise
        return len(part)


class BatchWriter:
    """Writes and counts the batches of a restore, whose threads share it. Its methods raise RingholdError."""

    def __init__(self, *, client: Client, plan: RestorePlan, retrier: Retrier) -> None:
        self.counters = RestoreCounters()
        self._client = client
        self._plan = plan
        self._parts = PartWriter(retrier)
        self._lock = Lock()

    def write(self, segment: int, batch: Sequence[ArchivedRecord]) -> None:
        sent: set[bytes] = set()
        self._parts.write(batch, lambda part: self._write_part(segment, part, sent))

    def _write_part(self, segment: int, part: Sequence[ArchivedRecord], sent: set[bytes]) -> None:
        """Write a part, and count either all of its records or, after an error, none."""
        live = wanted = self._plan.selection.to_write(segment, part)
        if self._plan.position.only_missing:
            # An attempt without an answer may have written a record, which was missing all the same.
            sent.update(each.key for each in missing_among(self._client, live))
            wanted = [each for each in live if each.key in sent]
        answer = self._send(wanted) if wanted else RestoreRecordsResponse()
        ttls_ms = [each.ttl_ms for each in wanted if each.ttl_ms]
        with self._lock:
            counters = self.counters
            counters.records += answer.restored + answer.renumbered + answer.unchanged
            counters.renumbered += answer.renumbered
            counters.with_ttl += len(ttls_ms)
            if answer.unchanged:  # such a record keeps what is left of the TTL from an earlier attempt
                counters.by_lifetime_ms[0] += len(ttls_ms)
            else:
                # Each TTL is rounded down to a power of two.
                counters.by_lifetime_ms.update(1 << (each.bit_length() - 1) for each in ttls_ms)
            counters.kept += len(live) - len(wanted) + answer.conflicts
            counters.expired += len(part) - len(live)
            counters.rejected += len(answer.failures)
            for failure in answer.failures[: REJECTIONS_NAMED - len(counters.first_rejections)]:
                counters.first_rejections.append(f"{format_key(failure.key)} was not restored: {failure.reason}")

    def _send(self, records: Sequence[BackupRecord]) -> RestoreRecordsResponse:
        """Send records, and retry each rejected one alone: the records before it may have had too many entries."""
        answer = self._client.admin.backups.restore(records)
        failed = {each.key for each in answer.failures}
        del answer.failures[:]
        for record in [each for each in records if each.key in failed] if failed else ():
            alone = self._client.admin.backups.restore([record])
            answer.restored += alone.restored
            answer.renumbered += alone.renumbered
            answer.unchanged += alone.unchanged
            answer.conflicts += alone.conflicts
            answer.failures.extend(alone.failures)
        return answer
