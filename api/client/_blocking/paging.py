# Written by `make client` from _async/paging.py: change that module instead.
"""Fetches the pages of scans, counts, bulk deletes and index listings."""

import time
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from ringhold.core.language.arguments import (
    Duration,
    check_bool,
)
from ringhold.core.language.indexes.index_values import decode_index_value
from ringhold.core.wire.declared_indexes import DeclaredIndex, IndexListing, listing_of

from ...errors import (
    TRANSIENT_ERRORS,
    Incomplete,
    Reason,
    RingholdError,
)
from ...proto.ringhold.v1.indexes_pb2 import ListDefinitionsRequest
from ...proto.ringhold.v1.kv_pb2 import (
    ListIndexesRequest,
)
from .._core.pages import Pages
from .._transport.channels import now_s
from ..results import (
    ValueCount,
)
from .sender import Sender

PAUSES_S = (0.05, 0.1, 0.1, *[0.2] * 14, *[0.5] * 10)
PAUSE_S_MAX = 1.0
"""The pauses of a call that waits for an index. They grow, because each list of the indexes asks all partitions."""


def next_page(sender: Sender, pages: Pages, timeout_s: float) -> list[Any] | None:
    def fetch() -> list[Any] | None:
        call = sender.core.page(pages, timeout_s)
        if call is None:
            return None
        items: list[Any] = sender.run(call)
        return items

    return fetch_and_resize(pages, fetch)


def fetch_and_resize(pages: Pages, fetch: Callable[[], list[Any] | None]) -> list[Any] | None:
    """Fetches one page, and adapts the size of the next one."""
    began = now_s()
    try:
        items = fetch()
    except RingholdError as error:
        if not pages.shrink(error):
            raise
        items = fetch()
    pages.resize(now_s() - began)
    return items


def all_pages(sender: Sender, request: Any, timeout: Duration | None) -> Iterator[Any]:
    call_of = sender.core.count if getattr(request, "count_only", False) else sender.core.bulk_read
    while True:
        page = sender.run(call_of(request, timeout))
        yield page
        if not page.next_page_token:
            return
        request.page_token = page.next_page_token


def value_counts(pages: Iterator[Any]) -> list[ValueCount]:
    counts: dict[bytes | None, int] = {}
    for page in pages:
        for each in page.value_counts:
            value = each.value if each.HasField("value") else None
            counts[value] = counts.get(value, 0) + each.count
    return in_order_of_values(counts)


def in_order_of_values(counts: Mapping[bytes | None, int]) -> list[ValueCount]:
    ordered = sorted(counts, key=lambda each: (each is not None, each))
    return [ValueCount(None if each is None else decode_index_value(each), counts[each]) for each in ordered]


def delete_pages(sender: Sender, request: Any, timeout_s: float) -> int:
    count = 0
    try:
        for page in all_pages(sender, request, timeout_s):
            count += page.count
    except RingholdError as error:
        # A collection would repeat the call with another filter, and lose the count.
        has_lost_index = error.reason == Reason.INDEX_NEEDED and _assumes_indexes(request)
        is_interrupted = has_lost_index or isinstance(error, TRANSIENT_ERRORS)
        if not is_interrupted or getattr(request, "dry_run", False) or not request.page_token:
            raise
        message = f"at least {count} records were deleted, and others may be left ({error.reason})"
        raise Incomplete(Reason.INCOMPLETE, message, {**error.details, "deleted": str(count)}) from error
    return count


def _assumes_indexes(request: Any) -> bool:
    return hasattr(request, "criteria") and bool(request.criteria.assumed_indexes)


def names_with_entries(sender: Sender) -> list[str]:
    """Returns the names that `index_sizes` would return."""
    pages = all_pages(sender, ListIndexesRequest(), None)
    return sorted({index.name for page in pages for index in page.indexes})


def index_listing(sender: Sender, timeout: Duration | None) -> IndexListing:
    """Lists the indexes without those that are being dropped, which serve no query and refuse no write."""
    return {name: it for name, it in (complete_listing(sender, timeout)).items() if it.state != "DROPPING"}


def public_listing(sender: Sender, timeout: Duration | None, include_dropped: bool) -> list[DeclaredIndex]:
    """The result of `list_indexes`. Applications create what it lacks, so a dropped index stays if it blocks that."""
    check_bool("include_dropped", include_dropped)
    response = sender.bulk_read(ListDefinitionsRequest(), timeout)
    shows_all = include_dropped or not response.reuses_names
    return [each for each in listing_of(response).values() if shows_all or each.state != "DROPPING"]


def complete_listing(sender: Sender, timeout: Duration | None, name: str = "") -> IndexListing:
    """Lists the indexes in all states, or at least `name`."""
    request = ListDefinitionsRequest(name=name)
    return listing_of(sender.bulk_read(request, timeout))


def index_after_pause(
    sender: Sender, name: str, pauses: Iterator[float], timeout: Duration | None
) -> DeclaredIndex | None:
    time.sleep(next(pauses, PAUSE_S_MAX))
    return (complete_listing(sender, timeout, name)).get(name)
