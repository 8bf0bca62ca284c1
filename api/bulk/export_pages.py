"""Reads the records of an export, either live or from a consistent snapshot (an `instant`).

Each partition, here called a *segment*, is read on its own, so that no node merges pages.
"""

from collections.abc import Callable, Generator, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from functools import partial
from typing import TYPE_CHECKING, TypeAlias

from ..client import Client, Record
from ..errors import InvalidRequest, Reason, number_in
from .checkpoints import ExportPosition

if TYPE_CHECKING:
    from ..backup.contents import ArchivedRecord

PAGE_RECORDS = 1_000
PAGES_IN_FLIGHT_MAX = 6
"""Higher: more memory, at most 3 MiB of records for each page. Lower: the command waits for the nodes at times."""

RecordPages: TypeAlias = Generator[list[Record], None, None]
NextPage: TypeAlias = Callable[[], list[Record] | None]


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
        return client.scan(start=first or start, end=end, segment=segment, page_size=page_size)._next_page  # noqa: SLF001

    yield from segment_pages(scan, position)


def snapshot_pages(client: Client, start: bytes, end: bytes | None, position: ExportPosition) -> RecordPages:
    """The `segment_pages` with start <= key < end from the snapshot of `position`, or from a new one."""
    from ..backup.continuous.standby_snapshots import begin_whole_snapshot
    from ..backup.snapshots import LeasedSnapshot, records_in_page

    position.instant = position.instant or begin_whole_snapshot(client).instant
    instant = LeasedSnapshot(client, position.instant)

    def pages(number: int, first: bytes) -> Iterator[list[Record]]:
        # Pages begin after a key, so this takes one that is a little below the first.
        below = first[:-1] + bytes([first[-1] - 1]) if first and first[-1] else first[:-1]
        for page in instant.pages(number, below):
            instant.keep()
            wanted = [each for each in records_in_page(page) if first <= each.key and (end is None or each.key < end)]
            yield [record_of(each, page.log_time_ms) for each in wanted]
            if end is not None and page.next_after >= end:
                return

    try:
        yield from segment_pages(lambda number, first: partial(next, pages(number, first or start), None), position)
    finally:
        # A file that has been written to can be resumed, and needs the instant for that. A stream has no size.
        if not position.size or (position.next_segment == position.segments and not position.last_keys):
            instant.end()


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
    in_flight: dict[Future[list[Record] | None], tuple[int, NextPage]] = {}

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
            if page and page[0].key == position.last_keys[number]:  # a resumed scan starts with its last key
                del page[0]
            if page:
                position.last_keys[number] = page[-1].key
                position.records += len(page)
                yield page
    finally:
        threads.shutdown(wait=False, cancel_futures=True)  # closing the client cancels its calls
