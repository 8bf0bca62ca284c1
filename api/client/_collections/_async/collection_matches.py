"""Reads, counts and deletes the matches of a filter whose objects the client must test (P21).

The nodes select *candidates* by their stored JSON. A candidate is *in doubt* if its stored form does not settle whether
its object matches. A *walk* lists candidates so that none is missed by moving in an index between two pages.
See docs/internals/query-execution.md.
"""

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, TypeAlias

from ringhold.api.errors import (
    TRANSIENT_ERRORS,
    ConditionNotMet,
    Conflict,
    Incomplete,
    InDoubt,
    Reason,
    RingholdError,
)
from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.v1.kv_pb2 import DeleteMatchesRequest
from ringhold.api.proto.ringhold.v1.queries_pb2 import AggregateRequest, QueryRequest
from ringhold.core.language.arguments import Duration
from ringhold.core.language.filters.parsing import parse_filter

from ..._async.iterators import AsyncResults
from ..._async.paging import all_pages
from ..._async.sender import sender_of
from ..._core.pages import Pages
from ..._core.query_pages import criteria_of
from ...operations import Consistency, Delete
from ...results import Match, Record
from ..queries.filters import text_of
from ..queries.selections import ModelFilter, joined

if TYPE_CHECKING:
    from ringhold.core.language.aggregates.notation import NamedAggregation
    from ringhold.core.language.aggregates.results import Aggregate

    from ..._async.client import AsyncClient
    from ..queries.aggregates import ModelAggregation

Count: TypeAlias = Callable[[str], Awaitable[int]]
"""Lets the nodes count the records of a call that match a stored filter."""

Counts: TypeAlias = Counter[bytes | None]
"""Counts of records by their encoded index values."""

COUNT_ROUNDS_MAX = 4
"""How often `counted_by_nodes` repeats its two counts while writes keep them apart. Then the client counts."""

DOUBTS_BYTES_MAX = 16 * KIB
"""The size limit of the filter for records in doubt, which is half that of an aggregation."""

RECORDS_PER_READ_MAX = 128
"""The number of records that one request of a walk reads. Their sizes are unknown, so this bounds the memory."""

Reading: TypeAlias = Callable[[], AsyncIterator[list[Record]]]

DELETE_ROUNDS_MAX = 100
"""If other writers change a record between its read and its delete this many times, the call is incomplete."""

PASSES_MAX = 10
"""The limit on repeated reads of a whole selection, which a record can evade by moving in its index."""


def record_of(item: Record | Match[Record]) -> Record:
    return item.record if isinstance(item, Match) else item


def keep_matches(wanted: ModelFilter, pages: Pages) -> None:
    """Makes unread pages skip the records that fail `wanted`."""
    if not wanted.is_plain:
        pages.keeps = lambda item: wanted.may_keep(record_of(item))
        pages.check_skipped = lambda item: wanted.matches(record_of(item))


async def pages_of(results: AsyncResults[Any]) -> AsyncIterator[list[Record]]:
    while (page := await results._next_page()) is not None:
        yield list(map(record_of, page))


async def walk_records(
    client: "AsyncClient",
    request: QueryRequest | DeleteMatchesRequest,
    timeout: Duration | None,
    consistency: Consistency = "linearizable",
) -> AsyncIterator[list[Record]]:
    """Yields the pages of a walk. A record may no longer match."""
    request.walk = True
    request.page_token = b""
    async for page in all_pages(sender_of(client), request, timeout):
        keys = page.walked.keys
        for start in range(0, len(keys), RECORDS_PER_READ_MAX):
            page_keys = keys[start : start + RECORDS_PER_READ_MAX]
            found = await client.get_many(page_keys, consistency=consistency, timeout=timeout)
            yield [each for each in found if each is not None]


async def check_readings(wanted: ModelFilter, candidates: Callable[[], AsyncResults[Any]]) -> None:
    """Raises ModelMismatch before any change, if a candidate shows that the filter has no certain answer."""
    if wanted.may_refuse:
        async for each in candidates():
            wanted.matches(record_of(each))  # called only for its error


async def counted_by_nodes(wanted: ModelFilter, count: Callable[[str], Awaitable[Counts]]) -> Counts | None:
    """Returns the nodes' count, or None if the client must count. Writes can move records into and out of doubt.

    A count of all candidates has each record that matches throughout, and one of the certain ones has none that never
    matches. So if one of the second kind reaches one of the first, that number is right, whatever was written.
    """
    if (divided := wanted.divided()) is None:
        return None
    certain, doubtful = divided
    if doubtful is None:
        return await count(certain)
    candidates = text_of(wanted.written)
    at_most = await count(candidates)
    at_least: Counts = Counter()
    for attempt in range(COUNT_ROUNDS_MAX):
        at_least |= await count(certain)  # keeps the higher count of each value
        if at_least >= at_most:
            return at_most
        if not attempt and (await count(doubtful)).total():
            break
        at_most &= await count(candidates)  # keeps the lower one
        if at_least >= at_most:
            return at_most
    return None


async def counted_in_one_scan(
    client: "AsyncClient", wanted: ModelFilter, prefix: bytes, timeout: Duration | None
) -> int | None:
    """Counts with one scan, where `counted_by_nodes` needs two. Returns None if a candidate may be in doubt."""
    if not wanted.doubts:
        return None
    doubts = text_of({"$or": wanted.doubts})
    if len(doubts.encode()) > DOUBTS_BYTES_MAX or wanted.among(wanted.doubts) is None:
        return None
    request = AggregateRequest(criteria=criteria_of(wanted.sent, prefix, allow_scan=True))
    request.aggregation.refuse_if = doubts
    total = 0
    try:
        async for page in all_pages(sender_of(client), request, timeout):
            total += sum(group.count for part in page.parts for group in part.groups)
    except Conflict as error:
        if error.reason != Reason.RECORD_NOT_AGGREGATABLE:
            raise
        return None
    return total


async def aggregate_in_nodes(
    wanted: ModelFilter, asked: "ModelAggregation", fetch: Callable[["NamedAggregation"], Awaitable["Aggregate"]]
) -> "Aggregate | None":
    """Returns the nodes' aggregate, or None if the client must compute it because they find a record in doubt."""
    if (doubts := joined([wanted.doubts, *asked.doubts])) is None:
        return None
    named = asked.stored
    if doubts:
        if wanted.among(doubts) is None or len(text := text_of({"$or": doubts})) > DOUBTS_BYTES_MAX:
            return None
        named = replace(named, aggregation=replace(named.aggregation, refuse_if=parse_filter(text)))
    try:
        return await fetch(named)
    except Conflict as error:
        if error.reason != Reason.RECORD_NOT_AGGREGATABLE:  # else the model may still read the value
            raise
        return None


async def count_tested(wanted: ModelFilter, count: Count, candidates: Callable[[], AsyncIterator[list[Record]]]) -> int:
    async def as_one_value(text: str) -> Counts:
        return Counter({None: await count(text)})

    if (counts := await counted_by_nodes(wanted, as_one_value)) is not None:
        return counts.total()
    total = 0
    async for page in candidates():
        total += sum(map(wanted.matches, page))
    return total


class AsyncDeletion:
    """Deletes each record for which `is_meant(as it was found, as it is now)`, on condition of that version."""

    def __init__(
        self, *, client: "AsyncClient", is_meant: Callable[[Record, Record], bool], timeout: Duration | None
    ) -> None:
        self._client = client
        self._is_meant = is_meant
        self._timeout = timeout
        self._deleted = 0
        self._has_begun = False
        self._has_met_writes = False
        self._has_left_some = False

    async def run(self, find: Reading, sweep: Reading | None = None, *, can_move: bool = False) -> int:
        """Deletes and counts what `find` returns. `sweep` is a second read, which includes what `find` has missed."""
        try:
            await self._delete_all(find)
            if sweep is not None and (can_move or self._has_met_writes):
                await self._delete_missed(find, sweep)
        except RingholdError as error:
            # After INDEX_NEEDED the call would be repeated with another filter, and lose its count.
            is_interrupted = error.reason == Reason.INDEX_NEEDED or isinstance(error, (*TRANSIENT_ERRORS, InDoubt))
            if not (is_interrupted and self._has_begun):
                raise
            raise self._incomplete(error.reason, dict(error.details)) from error
        if self._has_left_some:
            raise self._incomplete("other writes keep changing them", {})
        return self._deleted

    def _incomplete(self, cause: str, details: dict[str, str]) -> Incomplete:
        message = f"at least {self._deleted} records were deleted, and others may be left ({cause})"
        return Incomplete(Reason.INCOMPLETE, message, {**details, "deleted": str(self._deleted)})

    async def _delete_missed(self, find: Reading, sweep: Reading) -> None:
        """Repeats `find` while a sweep shows that it may have missed records. Only `find` tells which to delete.

        A record that matches throughout is in each sweep, and evades `find` only by a change. So new records, which
        may come for ever, don't prolong the call.
        """
        suspects = await self._versions_in(sweep)
        for _ in range(PASSES_MAX):
            if not suspects:
                break
            await self._delete_all(find)
            left = await self._versions_in(sweep)
            # Only a suspect whose version has changed again can have evaded this pass.
            suspects = {key: version for key, version in left.items() if suspects.get(key, version) != version}
        self._has_left_some = bool(suspects)

    async def _versions_in(self, sweep: Reading) -> dict[bytes, int]:
        return {each.key: each.version async for page in sweep() for each in page if self._is_meant(each, each)}

    async def _delete_all(self, find: Reading) -> None:
        async for page in find():
            await self._delete({each.key: each for each in page})

    async def _delete(self, found: dict[bytes, Record]) -> None:
        present: Sequence[Record | None] = list(found.values())
        for _ in range(DELETE_ROUNDS_MAX):
            if not (meant := [each for each in present if each is not None and self._is_meant(found[each.key], each)]):
                return
            self._has_begun = True
            deletes = [Delete(each.key, if_version=each.version) for each in meant]
            results = await self._client.batch(deletes, timeout=self._timeout, raise_on_error=False)
            errors = {it.key: got for it, got in zip(meant, results, strict=True) if isinstance(got, RingholdError)}
            self._deleted += len(meant) - len(errors)
            if not errors:
                return
            if failure := next((each for each in errors.values() if not isinstance(each, ConditionNotMet)), None):
                raise failure
            self._has_met_writes = True
            present = await self._client.get_many(list(errors), timeout=self._timeout)
        self._has_left_some = True
