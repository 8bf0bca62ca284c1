"""Reads the records of an export, either live or from a consistent snapshot (an `instant`).

Each partition, here called a *segment*, is read on its own, so that no node merges pages.
"""

import time
from collections.abc import Callable, Generator, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from functools import partial
from threading import Event, Thread
from typing import TYPE_CHECKING, TypeAlias

from ...core.language.keys import prefix_end
from ..client import Client, Record
from ..errors import InvalidRequest, Reason, RingholdError, number_in
from .checkpoints import ExportPosition
from .record_fields import ExportPage

if TYPE_CHECKING:
    from ..backup.contents import ArchivedRecord
    from ..backup.snapshots import LeasedSnapshot

PAGE_RECORDS = 1_000
PAGES_IN_FLIGHT_MAX = 6
"""Higher: more memory, at most 3 MiB of records for each page. Lower: the command waits for the nodes at times."""

RENEWAL_CHECK_S = 1.0
"""How often a thread checks whether the snapshot's lease is due, and so how soon it repeats a renewal that failed."""

WITHOUT_SNAPSHOT = (
    "--no-consistent (in Python, consistent=False) exports without a snapshot, "
    "and so may copy part of a concurrent transaction"
)

RecordPages: TypeAlias = Generator[ExportPage]
NextPage: TypeAlias = Callable[[], ExportPage | None]


def page_size_of(client: Client, key: bytes, segments: int) -> int:
    """PAGE_RECORDS, or the limit of the nodes if it is lower. Scans no keys, from `key` on. Raises RingholdError."""
    try:
        client.scan(start=key, end=key, segment=(0, segments), page_size=PAGE_RECORDS)._next_page()  # noqa: SLF001
    except InvalidRequest as error:
        if error.reason != Reason.PAGE_LIMIT_TOO_LARGE:
            raise
        return number_in(error.details, "limit") or 1
    return PAGE_RECORDS


def live_pages(client: Client, start: bytes, end: bytes | None, position: ExportPosition) -> RecordPages:
    """The `segment_pages` with start <= key < end, each as it is when it is read."""
    page_size = page_size_of(client, start, position.segments)

    def scan(number: int, first: bytes) -> NextPage:
        segment = number, position.segments
        records = client.scan(start=first or start, end=end, segment=segment, page_size=page_size)

        def next_page() -> ExportPage | None:
            page = records._next_page()  # noqa: SLF001
            return None if page is None else ExportPage(page, now_ms())

        return next_page

    yield from segment_pages(scan, position)


def snapshot_pages(client: Client, start: bytes, end: bytes | None, position: ExportPosition) -> RecordPages:
    """The `segment_pages` with start <= key < end from the snapshot of `position`, or from a new one."""
    from ..backup.snapshots import records_in_page

    if position.is_complete:  # its snapshot has ended, and only the file is unfinished
        return
    prefix = start if end == prefix_end(start) else b""

    def pages(number: int, first: bytes) -> Iterator[ExportPage]:
        # Pages begin after a key, so this takes one that is a little below the first.
        below = first[:-1] + bytes([first[-1] - 1]) if first and first[-1] else first[:-1]
        for page in snapshot.pages(number, below, prefix):
            wanted = [each for each in records_in_page(page) if first <= each.key and (end is None or each.key < end)]
            yield ExportPage([record_of(each, page.log_time_ms) for each in wanted], position.instant_ms)
            if end is not None and page.next_after >= end:
                return

    try:
        with held_snapshot(client, position) as snapshot:
            yield from segment_pages(lambda number, first: partial(next, pages(number, first or start), None), position)
    except RingholdError as error:
        # The node's message names a permission that exposes all records and users, which an export does not need.
        is_denied = error.reason == Reason.PERMISSION_DENIED
        problem = "this user may not take a snapshot of the cluster" if is_denied else error.message
        raise type(error)(error.reason, f"{problem}; {WITHOUT_SNAPSHOT}", error.details) from None


@contextmanager
def held_snapshot(client: Client, position: ExportPosition) -> Iterator["LeasedSnapshot"]:
    """Take the snapshot unless `position` has one. A thread renews it, because a pipe may block the export for long."""
    from ..backup.continuous.standby_snapshots import begin_whole_snapshot
    from ..backup.snapshots import LeasedSnapshot

    if not position.instant:
        position.instant = begin_whole_snapshot(client, is_export=True).instant
        position.instant_ms = now_ms()
    snapshot, has_ended = LeasedSnapshot(client, position.instant), Event()

    def renew() -> None:
        while not has_ended.wait(RENEWAL_CHECK_S):
            with suppress(RingholdError):  # if the lease runs out, the next read fails
                snapshot.keep()

    Thread(target=renew, name="export lease", daemon=True).start()
    try:
        yield snapshot
    finally:
        has_ended.set()
        # A file that has been written to can be resumed, and needs the snapshot for that. A stream has no size.
        if not (position.size and position.records) or position.is_complete:
            snapshot.end()


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def record_of(stored: "ArchivedRecord", log_time_ms: int) -> Record:
    indexes: dict[str, list[bytes]] = {}
    for name, value in stored.entries:
        indexes.setdefault(name, []).append(value)
    ttl_s = (stored.expires_ms - log_time_ms) / 1000 if stored.expires_ms else None
    return Record(stored.key, stored.value, stored.version, stored.create_version, indexes, ttl_s=ttl_s)


def segment_pages(scan: Callable[[int, bytes], NextPage], position: ExportPosition) -> RecordPages:
    """Yield the records that `position` does not include yet, in pages. Raises RingholdError.

    `scan` reads a segment from a key on. `position` is updated before each page, and includes it then.
    """
    threads = ThreadPoolExecutor(PAGES_IN_FLIGHT_MAX, "export")
    in_flight: dict[Future[ExportPage | None], tuple[int, NextPage]] = {}

    def begin(number: int) -> None:
        next_page = scan(number, position.last_keys.setdefault(number, b""))
        in_flight[threads.submit(next_page)] = number, next_page

    try:
        for number in list(position.last_keys):
            begin(number)
        while in_flight or position.next_segment < position.segments:
            while len(in_flight) < PAGES_IN_FLIGHT_MAX and position.next_segment < position.segments:
                begin(position.next_segment)
                position.next_segment += 1
            done = wait(in_flight, return_when=FIRST_COMPLETED).done
            future = next(each for each in in_flight if each in done)
            (number, next_page), page = in_flight.pop(future), future.result()
            if page is None:
                del position.last_keys[number]
                continue
            in_flight[threads.submit(next_page)] = number, next_page
            records = page.records
            if records and records[0].key == position.last_keys[number]:  # a resumed scan starts with its last key
                records = records[1:]
            if records:
                position.last_keys[number] = records[-1].key
                position.records += len(records)
                yield ExportPage(records, page.read_at_ms)
    finally:
        threads.shutdown(wait=False, cancel_futures=True)  # closing the client cancels its calls
