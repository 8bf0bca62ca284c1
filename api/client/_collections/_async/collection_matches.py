"""Reads, counts and deletes the matches of a filter whose objects the client must test (P21).

The nodes select *candidates* by their stored JSON. A candidate is *in doubt* if its stored form does not settle whether
its object matches. A *walk* lists candidates so that none is missed by moving in an index between two pages.
See docs/internals/query-execution.md.
"""

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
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
from ringhold.api.proto.ringhold.v1.kv_pb2 import DeleteMatchesRequest, GetByIndexRequest
from ringhold.api.proto.ringhold.v1.queries_pb2 import AggregateRequest, QueryRequest
from ringhold.core.language.arguments import Duration, NoDefault, check_bool
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.indexes.index_values import COMPOUND, encode_index_value, split_fields, without_directions
from ringhold.core.language.indexes.selections import check_whole_index

from ..._async.iterators import AsyncResults
from ..._async.key_spaces import AsyncKeySpace
from ..._async.paging import all_pages, in_order_of_values
from ..._async.sender import sender_of
from ..._core import wire
from ..._core.pages import Pages
from ..._core.query_pages import criteria_of
from ..._core.value_codecs import CODECS
from ...operations import Between, Consistency, Delete, StartsWith
from ...results import Match, Record, ValueCount
from ..queries.filters import text_of
from ..queries.selections import ModelFilter, joined

if TYPE_CHECKING:
    from ringhold.core.language.aggregates.notation import NamedAggregation
    from ringhold.core.language.aggregates.results import Aggregate

    from ..._async.client import AsyncClient
    from ..queries.aggregates import ModelAggregation

Count: TypeAlias = Callable[[str], Awaitable[int]]
"""Lets the nodes count the records of a call that match a stored filter."""

CountByValue: TypeAlias = Callable[..., Awaitable[Any]]
"""Lets the nodes count the values of a lookup, with a stored `filter`."""

Counts: TypeAlias = Counter[bytes | None]
"""Counts of records by their encoded index values."""

COUNT_ROUNDS_MAX = 4
"""How often `counted_by_nodes` repeats its two counts while writes keep them apart. Then the client counts."""

DOUBTS_BYTES_MAX = 16 * KIB
"""The size limit of the filter for records in doubt, which is half that of an aggregation."""

RECORDS_PER_READ_MAX = 128
"""The number of records that one request of a walk reads. Their sizes are unknown, so this bounds the memory."""

Reading: TypeAlias = Callable[[], AsyncIterator[list[Record]]]
Entries: TypeAlias = Callable[[], AsyncIterator[Any]]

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


def request_of(query: Mapping[str, Any]) -> GetByIndexRequest:
    """Returns the request for the arguments of `find`."""
    options: Any = {option: each for option, each in query.items() if option not in ("name", "value")}
    return wire.options_request(query["name"], query["value"], options)


def found_under(client: "AsyncClient", prefix: bytes, query: Mapping[str, Any]) -> AsyncResults[Any]:
    """Returns the stored matches of a `find` that are under a prefix."""
    options = {option: each for option, each in query.items() if option not in ("name", "value")}
    matches = AsyncKeySpace(client=client, prefix=prefix, codec=CODECS["bytes"]).find(
        query["name"], query["value"], options
    )
    return matches._converted(lambda it: it)


async def selected_entries(
    client: "AsyncClient", is_one_value: bool, query: Mapping[str, Any], prefix: bytes
) -> AsyncIterator[list[tuple[bytes, Record]]]:
    """Yields the index values and records of a `find`. Each partition is read at one moment, as in a node's count."""
    timeout = query.get("timeout")
    matches = found_under(client, prefix, query)
    page = await matches._next_page()
    if matches.next_page_token is not None and not is_one_value:
        request = request_of(query)
        request.count_only = request.walk = True
        request.counted_prefix = prefix
        while True:
            response = await sender_of(client).bulk_read(request, timeout)
            entries = response.walked
            for start in range(0, len(entries.keys), RECORDS_PER_READ_MAX):
                span = slice(start, start + RECORDS_PER_READ_MAX)
                found = await client.get_many(entries.keys[span], timeout=timeout)
                yield [(value, it) for value, it in zip(entries.values[span], found, strict=True) if it is not None]
            if not response.next_page_token:
                return
            request.page_token = response.next_page_token
    while page is not None:
        yield [(each.index_value, each.record) for each in page]
        page = await matches._next_page()


async def records_of(entries: AsyncIterator[list[tuple[bytes, Record]]]) -> AsyncIterator[list[Record]]:
    async for page in entries:
        yield [record for _, record in page]


async def count_values(entries: Entries, value: Any, wanted: ModelFilter, count: CountByValue) -> list[ValueCount]:
    """Counts like `count_by_value`: by the first field without a selected value, or else by the last."""

    async def encoded(text: str) -> Counts:
        found = await count(filter=text)
        return Counter({None if it is None else encode_index_value(it): number for it, number in found})

    if (counts := await counted_by_nodes(wanted, encoded)) is not None:
        return in_order_of_values(counts)
    given = value if isinstance(value, tuple) else (value,)
    leading = sum(not isinstance(each, Between | StartsWith | NoDefault) for each in given)
    counts = Counter()
    async for page in entries():
        for whole in (without_directions(each) for each, record in page if wanted.matches(record)):
            counts[split_fields(whole)[: leading + 1][-1] if whole.startswith(COMPOUND) else whole] += 1
    return in_order_of_values(counts)


async def delete_selected(
    client: "AsyncClient",
    prefix: bytes,
    given: Mapping[str, Any],
    wanted: ModelFilter,
    is_meant: Callable[[Record, Record], bool],
    *,
    can_move: bool,
) -> int:
    """Works like `delete_matches` with the `given` arguments, for the records under `prefix` that are meant."""
    query = dict(given)
    whole_index, dry_run = (check_bool(each, query.pop(each)) for each in ("whole_index", "dry_run"))
    request = DeleteMatchesRequest(query=request_of(query), key_prefix=prefix, whole_index=whole_index, dry_run=True)
    check_whole_index(request.query, whole_index)
    if dry_run:
        keys: set[bytes] = set()  # a record may have several entries
        async for page in records_of(selected_entries(client, not can_move, query, prefix)):
            keys.update(each.key for each in page if is_meant(each, each))
        return len(keys)

    find = partial(found_under, client, prefix, query)
    await check_readings(wanted, find)
    sweep = partial(walk_records, client, request, query.get("timeout"))
    deletion = AsyncDeletion(client=client, is_meant=is_meant, timeout=query.get("timeout"))
    return await deletion.run(lambda: pages_of(find()), sweep, can_move=can_move)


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
