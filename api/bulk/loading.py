"""Stores the records of an import in concurrent batches and keeps track of the outcome of every line.

Records are collected by partition, because the work of the nodes depends on the number of commands and log entries more
than on their size. A *window* is a run of consecutive rows. At its end all collected records are sent, so that each
window is complete soon, and an import can be resumed after the last complete one.

Unless the import overwrites, each row is written on the condition that its key is free. Only the keys that turn out
to be taken are read, so a first import reads nothing, and no concurrent write is lost between a check and a write.
"""

import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from dataclasses import dataclass, field, replace
from itertools import chain, zip_longest
from math import inf
from typing import Self

from ...core.wire.batch_sizes import BatchSizes
from ...core.wire.commands import MUTATIONS_PER_COMMAND_MAX
from ...ring.hashing import partition_of
from ..client import Client, Record, RequestOutcome, Set
from ..client import OperationResult as Result
from ..client.operations import literal_ttl
from ..errors import (
    ConditionNotMet,
    DuplicateValue,
    InDoubt,
    InvalidRequest,
    Reason,
    RingholdError,
    error_for,
    format_key,
)
from ..limits import MIB
from .existing_records import existing_records
from .rows import BadRow, NewRecord

BATCH_RECORDS_MAX = 10 * MUTATIONS_PER_COMMAND_MAX
BATCH_BYTES_MAX = 1 * MIB

WINDOW_RECORDS_MIN = 500
WINDOW_RECORDS_MAX = 16_000
WINDOW_BYTES_MAX = 16 * MIB
"""The first window is small, so that the nodes begin early. Each further one is twice as large, up to these limits.
Higher: more memory, and more rows are repeated after a crash. Lower: smaller commands."""

BATCHES_IN_FLIGHT_MAX = 8
"""Concurrent batches. Higher: more memory, and higher latency for other clients. Lower: nodes are idle at times."""

RANGES_SHOWN_MAX = 20

ABORT_CHECK_INTERVAL_S = 0.2
"""How often a wait checks whether the import was aborted."""

EXPIRED = 0
"""The result of a row that was not sent because it has expired. No record has this version."""

REJECTIONS = (InvalidRequest, DuplicateValue, ConditionNotMet)
"""The errors that concern only their row, so that the import goes on."""

SLOW_CLUSTER_REASONS = (Reason.TIMED_OUT, Reason.OVERLOADED, Reason.NO_QUORUM, Reason.LOCKED)
"""The reasons that mean that nothing was applied, and that a smaller part may succeed."""

FAILURES_MAX = 3
"""How often a row may fail for such a reason. Raising it delays the error if a partition is down."""


@dataclass(slots=True)
class ImportWindow:
    """The rows after the previous window, up to `last_line`. `size` is that of its `records`, in bytes."""

    records_max: int
    last_line: int = 0
    records: int = 0
    size: int = 0
    stored: int = 0
    expired: int = 0
    rejected: int = 0


@dataclass(slots=True, eq=False)
class ImportBatch:
    """Records of one window that one thread stores. Records with the same key are applied in order."""

    window: ImportWindow
    records: list[NewRecord] = field(default_factory=list)
    size: int = 0
    keys: frozenset[bytes] = frozenset()
    """Set when the batch is sent."""

    def has_room_for(self, records: int, size: int) -> bool:
        return len(self.records) + records <= BATCH_RECORDS_MAX and self.size + size <= BATCH_BYTES_MAX


class Loader:
    """Stores records concurrently. With `overwrite`, the last of several records with the same key wins.

    `leaders` are the leaders of all partitions. `on_rejected` gets each record that is invalid, is a duplicate, or
    would replace another. `on_complete` gets a line and the numbers of stored and of expired records, when all up to
    that line are one of these or rejected. `error` is the first with another cause; after it nothing more is sent.
    Once `is_aborted` returns True, no answer is awaited. After `wait_for_answers`, each line is counted in `stored` or
    `expired`, rejected, or in `not_stored` or `unknown`.
    """

    def __init__(
        self,
        *,
        client: Client,
        leaders: Sequence[str | None],
        on_rejected: Callable[[BadRow], None],
        on_complete: Callable[[int, int, int], None],
        is_aborted: Callable[[], bool] = lambda: False,
        overwrite: bool = False,
    ) -> None:
        self._leaders = leaders
        self._on_rejected = on_rejected
        self._on_complete = on_complete
        self._is_aborted = is_aborted
        self._sizes = BatchSizes(records_max=BATCH_RECORDS_MAX, slots_max=BATCHES_IN_FLIGHT_MAX)
        self._batches = BatchStore(
            client=client, partitions=len(leaders), sizes=self._sizes, is_aborted=is_aborted, overwrite=overwrite
        )
        self._threads = ThreadPoolExecutor(BATCHES_IN_FLIGHT_MAX, "import")
        self._window = ImportWindow(WINDOW_RECORDS_MIN)
        self._ended_windows: deque[ImportWindow] = deque()
        self._stored_in_complete_windows = self._expired_in_complete_windows = 0
        self._open: dict[int, ImportBatch] = {}
        self._in_flight: dict[Future[list[Result]], ImportBatch] = {}
        self.stored = self.expired = 0
        self.error: RingholdError | None = None
        self.not_stored: list[int] = []
        self.unknown: list[int] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Return without waiting. Closing the client cancels its calls."""
        self._threads.shutdown(wait=False, cancel_futures=True)

    def add(self, record: NewRecord) -> bool:
        """Add a record. Returns whether it has ended a window."""
        partition, size, window = partition_of(record.key, len(self._leaders)), record.size, self._window
        batch = self._open.get(partition)
        if batch is None or not batch.has_room_for(1, size):
            if batch is not None:
                self._send(batch)
            batch = self._open[partition] = ImportBatch(window)
        batch.records.append(record)
        batch.size += size
        window.records += 1
        window.size += size
        if window.records < window.records_max and window.size < WINDOW_BYTES_MAX:
            return False
        self.end_window(record.line)
        return True

    def end_window(self, line: int) -> None:
        """Send all records as soon as there are free slots, to each leader in turn. `line` is the last one read."""
        by_leader: dict[str | None, list[ImportBatch]] = {}
        for partition, batch in self._open.items():
            batches = by_leader.setdefault(self._leaders[partition], [])
            if batches and batches[-1].has_room_for(len(batch.records), batch.size):
                batches[-1].records += batch.records
                batches[-1].size += batch.size
            else:
                batches.append(batch)
        self._window.last_line = line
        self._ended_windows.append(self._window)
        self._window, self._open = ImportWindow(min(WINDOW_RECORDS_MAX, 2 * self._window.records_max)), {}
        for batch in filter(None, chain(*zip_longest(*by_leader.values()))):
            self._send(batch)
        self._collect_results(timeout_s=0)

    def _send(self, batch: ImportBatch) -> None:
        batch.keys = frozenset([record.key for record in batch.records])
        while (len(self._in_flight) >= self._sizes.slots or self._shares_key(batch)) and not self._is_aborted():
            self._collect_results()
        if self.error is None and not self._is_aborted():
            self._in_flight[self._threads.submit(self._batches.store, batch.records)] = batch
        else:
            self.not_stored += [record.line for record in batch.records]

    def wait_for_answers(self) -> None:
        while self._in_flight and not self._is_aborted():
            self._collect_results()
        self.unknown += [record.line for batch in self._in_flight.values() for record in batch.records]

    def _shares_key(self, batch: ImportBatch) -> bool:
        return any(not batch.keys.isdisjoint(other.keys) for other in self._in_flight.values())

    def _collect_results(self, timeout_s: float = ABORT_CHECK_INTERVAL_S) -> None:
        """Process completed batches. If there are none, wait briefly for one."""
        for future in wait(self._in_flight, timeout_s, return_when=FIRST_COMPLETED).done:
            batch = self._in_flight.pop(future)
            results = zip(batch.records, future.result(), strict=True)
            failures = [(record, result) for record, result in results if isinstance(result, RingholdError)]
            expired = future.result().count(EXPIRED)
            stored = len(batch.records) - len(failures) - expired
            batch.window.stored += stored
            batch.window.expired += expired
            self.stored += stored
            self.expired += expired
            for record, error in sorted(failures, key=lambda failure: failure[0].line):
                self._record_failure(batch.window, record, error)
        windows = self._ended_windows
        while windows and windows[0].stored + windows[0].expired + windows[0].rejected == windows[0].records:
            window = windows.popleft()
            self._stored_in_complete_windows += window.stored
            self._expired_in_complete_windows += window.expired
            self._on_complete(window.last_line, self._stored_in_complete_windows, self._expired_in_complete_windows)

    def _record_failure(self, window: ImportWindow, record: NewRecord, error: RingholdError) -> None:
        if isinstance(error, REJECTIONS):
            window.rejected += 1
            self._on_rejected(
                BadRow(
                    record.line,
                    error.message,
                    key=record.key,
                    is_duplicate=isinstance(error, DuplicateValue),
                    would_replace=isinstance(error, ConditionNotMet),
                )
            )
        else:
            self.error = self.error or error
            (self.unknown if isinstance(error, InDoubt) else self.not_stored).append(record.line)


class BatchStore:
    """Stores batches in parts that the cluster can take now. Threads share it, and stop sending once one gives up.

    A write that timed out may still be applied, and could then overwrite a later row. So it is resolved first, and sent
    again only if it was aborted.
    """

    def __init__(
        self, *, client: Client, partitions: int, sizes: BatchSizes, is_aborted: Callable[[], bool], overwrite: bool
    ) -> None:
        self._overwrite = overwrite
        self._client = client
        self._partitions = partitions
        self._sizes = sizes
        self._is_aborted = is_aborted
        self._unsent_error: RingholdError | None = None

    def store(self, records: Sequence[NewRecord], attempts: int = FAILURES_MAX) -> list[Result]:
        """Returns each record's version or error. A part that was too slow is sent up to `attempts` times."""
        results: list[Result] = []
        while len(results) < len(records):
            with self._sizes.slot() as size:
                if self._is_aborted():
                    self._give_up(error_for(Reason.TIMED_OUT, "the import was aborted"))
                if self._unsent_error is not None:
                    return results + [self._unsent_error] * (len(records) - len(results))
                part = records[len(results) : len(results) + size]
                outcomes = list(store_batch(self._client, part, overwrite=self._overwrite))
                if any(map(is_too_slow, outcomes)):
                    self._sizes.shrink(len(part))
                    self._settle(part, outcomes)
                unwritten = self._compare(part, outcomes)
            errors = [each for each in outcomes if isinstance(each, RingholdError) and not isinstance(each, REJECTIONS)]
            if errors and attempts > 1 and all(each.reason in SLOW_CLUSTER_REASONS for each in errors):
                self._retry(part, outcomes, attempts - 1)
            elif errors:
                self._give_up(errors[0])
            if unwritten and attempts > 1:
                outcomes_again = self.store(list(unwritten.values()), attempts - 1)
                for place, outcome in zip(unwritten, outcomes_again, strict=True):
                    outcomes[place] = outcome
            results += outcomes
        return results

    def _settle(self, part: Sequence[NewRecord], outcomes: list[Result]) -> None:
        """Replaces each InDoubt with what became of its write, as far as the cluster can tell."""
        commands: dict[tuple[int, bytes | None], tuple[InDoubt, list[int]]] = {}
        for place, outcome in enumerate(outcomes):
            if isinstance(outcome, InDoubt):
                command = partition_of(part[place].key, self._partitions), outcome.request_id
                commands.setdefault(command, (outcome, []))[1].append(place)
        for doubt, places in commands.values():
            try:
                resolution = self._client.resolve(doubt)
            except RingholdError:
                return  # the import ends, and reports these rows as unknown
            if resolution.outcome is RequestOutcome.ABORTED:
                for place in places:
                    outcomes[place] = error_for(Reason.TIMED_OUT, "the cluster did not store the rows in time")
            elif len(resolution.results) == len(places):
                for place, result in zip(places, resolution.results, strict=True):
                    outcomes[place] = result.error or result.version

    def _compare(self, part: Sequence[NewRecord], outcomes: list[Result]) -> dict[int, NewRecord]:
        """Counts a row whose key was taken as stored if that record equals it, and otherwise says what differs.

        Returns the rows to send again, by their places: their record has vanished since, or would expire before them.
        """
        taken = deque(place for place, each in enumerate(outcomes) if isinstance(each, ConditionNotMet))
        unwritten: dict[int, NewRecord] = {}
        try:
            for present in existing_records(self._client, [part[place].key for place in taken]) if taken else ():
                place = taken.popleft()
                row = part[place]
                if present is None:
                    unwritten[place] = replace(row, if_version=None)
                elif difference := difference_of(row, present):
                    problem = f"it would replace the record {format_key(row.key)}, which has {difference}"
                    outcomes[place] = error_for(Reason.CONDITION_NOT_MET, problem)
                elif outlives(row, present):
                    unwritten[place] = replace(row, if_version=present.version)
                else:
                    outcomes[place] = present.version
        except RingholdError as error:
            for place in taken:
                outcomes[place] = error
        return unwritten

    def _retry(self, part: Sequence[NewRecord], outcomes: list[Result], attempts: int) -> None:
        """Sends the rows again that were not applied, and replaces their outcomes."""
        failed = [place for place, outcome in enumerate(outcomes) if is_too_slow(outcome)]
        last_stored = {part[place].key: place for place, each in enumerate(outcomes) if isinstance(each, int)}
        repeated = []
        for place in failed:
            if (later := last_stored.get(part[place].key, -1)) > place:
                outcomes[place] = outcomes[later]  # the last row of a key wins
            else:
                repeated.append(place)
        for place, outcome in zip(repeated, self.store([part[at] for at in repeated], attempts), strict=True):
            outcomes[place] = outcome

    def _give_up(self, cause: RingholdError) -> None:
        if isinstance(cause, InDoubt):  # the rows that are not sent are not in doubt
            cause = error_for(Reason.TIMED_OUT, "the cluster did not answer in time")
        self._unsent_error = self._unsent_error or cause


def difference_of(row: NewRecord, present: Record) -> str:
    """What the record has instead of the row's content, or "". The order of the index entries does not matter."""
    if row.value != present.value:
        return "another value"
    wanted, found = ({name: set(values) for name, values in each.indexes.items() if values} for each in (row, present))
    return "" if wanted == found else "other index entries"


def outlives(row: NewRecord, present: Record) -> bool:
    ttl_s = row.ttl_at(time.time())
    return (inf if ttl_s is None else ttl_s) > (present.ttl_s or inf)


def is_too_slow(result: Result) -> bool:
    return isinstance(result, RingholdError) and (isinstance(result, InDoubt) or result.reason in SLOW_CLUSTER_REASONS)


def store_batch(client: Client, records: Sequence[NewRecord], *, overwrite: bool) -> Sequence[Result]:
    """The result of each record. If the whole batch is rejected, it is split until the invalid record is found."""
    if len(records) == 1:
        return [store_one(client, records[0], overwrite=overwrite)]
    now_s = time.time()  # not when the row was read: it may have waited for a pipe or for the cluster since
    ttls = [record.ttl_at(now_s) for record in records]
    writes = [
        Set(
            it.key,
            it.value,
            it.indexes,
            ttl=literal_ttl(ttl_s),
            if_absent=not (overwrite or it.if_version),
            if_version=it.if_version,
        )
        for it, ttl_s in zip(records, ttls, strict=True)
        if ttl_s != 0
    ]
    try:
        answers = iter(client.batch(writes, raise_on_error=False) if writes else ())
    except InvalidRequest:
        middle = len(records) // 2
        halves = records[:middle], records[middle:]
        return [result for half in halves for result in store_batch(client, half, overwrite=overwrite)]
    except RingholdError as error:
        return [error] * len(records)
    results = [EXPIRED if ttl_s == 0 else next(answers) for ttl_s in ttls]
    if any(isinstance(result, InvalidRequest) for result in results):
        last_lines = {record.key: record.line for record in records}
        for place, record in enumerate(records):
            # Only the last row of a key may be repeated: an earlier one would overwrite it.
            if isinstance(results[place], InvalidRequest) and last_lines[record.key] == record.line:
                results[place] = store_one(client, record, overwrite=overwrite)
    return results


def store_one(client: Client, record: NewRecord, *, overwrite: bool) -> Result:
    if (ttl_s := record.ttl_at(time.time())) == 0:
        return EXPIRED
    try:
        return client.set(
            record.key,
            record.value,
            record.indexes,
            ttl=literal_ttl(ttl_s),
            if_absent=not (overwrite or record.if_version),
            if_version=record.if_version,
        )
    except RingholdError as error:
        return error


def line_ranges(lines: Iterable[int]) -> str:
    """Line numbers as compact ranges. A long list is cut.

    >>> line_ranges([7, 3, 4, 5])
    '3-5, 7'
    """
    runs: list[list[int]] = []
    for line in sorted(lines):
        if runs and line == runs[-1][1] + 1:
            runs[-1][1] = line
        else:
            runs.append([line, line])
    shown = ", ".join(str(first) if first == last else f"{first}-{last}" for first, last in runs[:RANGES_SHOWN_MAX])
    more = sum(last - first + 1 for first, last in runs[RANGES_SHOWN_MAX:])
    return f"{shown} and {more} more up to {runs[-1][1]}" if more else shown
