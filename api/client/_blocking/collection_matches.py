# Written by `make client` from _async/collection_matches.py: change that module instead.
"""Reads and counts what a filter selects, where the client must test the loaded objects (P21)."""

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar

from ..._internal.arguments import Duration
from ..._internal.indexes.index_values import decode_index_value, split_fields
from ...errors import InvalidRequest, Reason
from ...proto.ringhold.v1.kv_pb2 import DeleteMatchesRequest
from ...proto.ringhold.v1.queries_pb2 import QueryRequest
from .._core.model_selections import ModelFilter
from ..operations import Between, StartsWith
from ..results import Match, Record, ValueCount
from .iterators import Matches, Results

if TYPE_CHECKING:
    from .client import Client

Opened = TypeVar("Opened", bound=Results[Any])

Count: TypeAlias = Callable[[str], int]
"""Lets the nodes count the records of a call that match a stored filter."""

RECORDS_PER_READ_MAX = 128
"""Their sizes are unknown, so this bounds the memory."""


def record_of(item: Record | Match[Record]) -> Record:
    return item.record if isinstance(item, Match) else item


def tested(wanted: ModelFilter, begin: Callable[[], Opened], *others: Callable[[], Opened]) -> Opened:
    """An iterator without the records that fail the test. Its page token may belong to one of the `others`."""
    try:
        results = begin()
    except InvalidRequest as error:
        if error.reason != Reason.BAD_PAGE_TOKEN or not others:
            raise
        return tested(wanted, *others)
    if not wanted.is_plain:
        results._pages.keeps = lambda item: wanted.may_match(record_of(item))
    return results


def pages_of(results: Results[Any]) -> Iterator[list[Record]]:
    while (page := results._next_page()) is not None:
        yield list(map(record_of, page))


def walked(
    client: "Client",
    request: QueryRequest | DeleteMatchesRequest,
    otherwise: Callable[[], Iterator[list[Record]]],
    timeout: Duration | None,
) -> Iterator[list[Record]]:
    """Pages of records that none can evade by moving in an index. They may have changed since they matched.

    A cluster below feature level 4 has no such walk, and then the pages are those of `otherwise`.
    """
    request.walk = True
    request.page_token = b""
    while (page := client._run(client._core.bulk_read(request, timeout))).HasField("walked"):
        keys = page.walked.keys
        for start in range(0, len(keys), RECORDS_PER_READ_MAX):
            found = client.get_many(keys[start : start + RECORDS_PER_READ_MAX], timeout=timeout)
            yield [each for each in found if each is not None]
        if not page.next_page_token:
            return
        request.page_token = page.next_page_token
    for records in otherwise():
        yield records


def certain_filter(divided: tuple[str, str | None] | None, count: Count) -> str | None:
    """A filter with which the nodes can answer alone, because no record is in doubt. See `ModelFilter.divided`."""
    if divided is None:
        return None
    certain, doubtful = divided
    return None if doubtful is not None and count(doubtful) else certain


def count_tested(wanted: ModelFilter, count: Count, candidates: Callable[[], Iterator[list[Record]]]) -> int:
    if (certain := certain_filter(wanted.divided(), count)) is not None:
        return count(certain)
    total = 0
    for page in candidates():
        total += sum(map(wanted.matches, page))
    return total


def count_values(wanted: ModelFilter, matches: Matches[Record], selection: object) -> list[ValueCount]:
    """As `count_by_value`: by the field after those for which the selection has values, or else by the last."""
    given = selection if isinstance(selection, tuple) else ()
    leading = sum(not isinstance(each, Between | StartsWith) for each in given)
    counts: dict[bytes | None, int] = {}
    for match in matches:
        if wanted.matches(match.record):
            value = split_fields(match.index_value)[: leading + 1][-1] if matches.is_compound else match.index_value
            counts[value] = counts.get(value, 0) + 1
    ordered = sorted(counts, key=lambda each: (each is not None, each))
    return [ValueCount(None if each is None else decode_index_value(each), counts[each]) for each in ordered]
