"""The queries of a transaction, whose results hold at its commit. See docs/guide/transactions.md."""

from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from copy import copy
from dataclasses import dataclass
from typing import Any, TypeAlias

from ringhold.core.language.arguments import Duration, check_int
from ringhold.core.language.documents.json_forms import token_text
from ringhold.core.wire.read_tokens import EXAMINED_MAX, tag_of_shard

from ...errors import InvalidRequest, Reason
from ...proto.ringhold.v1.queries_pb2 import Criteria, QueryRequest, QueryResponse
from .._core.application_warnings import warn_application
from .._core.outside_calls import running
from .._core.read_sets import ReadSet, Writes
from .._core.wire import found_record
from ..operations import Set
from ..results import Record
from .diagnostics import AsyncDiagnostics
from .iterators import Item
from .query_sources import Send
from .sender import AsyncSender

Convert: TypeAlias = Callable[[Record], Any]

CANDIDATES_FACTOR = 8
"""The factor by which the request's limit grows if the client's test has left too few records."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TransactionSelection:
    """A query in the terms of the nodes, as a view or a collection has put it.

    `converter` makes the function that converts the records of one answer. Those that fail `may_match` are left out.
    A collection's `through(send, request, accept)` wraps each request, to rewrite its filter and order.
    """

    request: QueryRequest
    converter: Callable[[], Convert]
    diagnostics: AsyncDiagnostics
    may_match: Callable[[Record], bool] | None = None
    through: Callable[[Send, QueryRequest, Callable[..., Any]], Awaitable[Any]] | None = None


class AsyncTransactionQuery(AsyncIterator[Item]):
    """An iterator over the results of `txn.query`. It is valid only inside the transaction function.

    Starting the iteration or calling a method sends a request. The results include the function's writes so far.
    """

    def __init__(
        self,
        *,
        sender: AsyncSender,
        selection: TransactionSelection,
        limit: int | None,
        reads: ReadSet,
        timeout: Duration | None,
    ) -> None:
        if limit is not None and check_int("limit", limit) < 0:
            raise InvalidRequest(Reason.ARGUMENT_INVALID, f"limit is {limit}, it must not be negative")
        self._tag = tag_of_shard(selection.request.criteria)
        self._sender = sender
        self._selection = selection
        self._limit = limit
        self._reads = reads
        self._timeout = timeout
        self._fetched: deque[Record] | None = None
        self._convert = selection.converter()
        reads.check_open()

    def __bool__(self) -> bool:
        raise TypeError("the results are not fetched yet: write `if await results.exists()`, or `is not None`")

    async def __anext__(self) -> Item:
        records = await self._records(self._selection.request, self._limit) if self._fetched is None else []
        with self._reads.lock:
            if self._fetched is None:  # or another thread or task has fetched them meanwhile
                self._fetched = deque(records)
            if not self._fetched:
                raise StopAsyncIteration
            record = self._fetched.popleft()
        result: Item = self._convert(record)
        return result

    async def to_list(self) -> list[Item]:
        """Returns the remaining results as a list."""
        return [each async for each in self]

    async def first(self) -> Item | None:
        """Returns the first result, or None. Changes to later results do not necessarily cause a conflict."""
        records = await self._records(self._selection.request, 0 if self._limit == 0 else 1)
        return self._selection.converter()(records[0]) if records else None

    async def exists(self) -> bool:
        """Returns whether `first` would return a result."""
        return await self.first() is not None

    async def count(self) -> int:
        """Counts all matching records, ignoring `order_by` and `limit`."""
        request = QueryRequest(criteria=self._selection.request.criteria)
        if self._selection.may_match is not None:
            convert = self._selection.converter
            return len([convert()(each) for each in await self._records(request, None)])
        request.count_only = True
        criteria, page = await self._page(request, self._reads.writes_in(request.criteria.prefix, self._tag))
        self._reads.add_query(criteria, page, ())
        return page.count

    async def _records(self, query: QueryRequest, limit: int | None) -> list[Record]:
        self._reads.check_open()
        if limit == 0:
            return []
        request, may_match = copy(query), self._selection.may_match
        writes = self._reads.writes_in(request.criteria.prefix, self._tag)  # others of the run may go on writing
        asked = limit
        while True:
            request.limit = limit_to_send(asked)
            criteria, page = await self._page(request, writes)
            candidates = [found_record(each, False, None) for each in page.records]
            records = candidates if may_match is None else list(filter(may_match, candidates))
            if limit is None or len(records) >= limit or len(candidates) != request.limit or not request.limit:
                break
            asked = CANDIDATES_FACTOR * request.limit
        del records[len(records) if limit is None else limit :]
        # Version 0 marks the transaction's own writes, which are no reads and are taken from its buffer.
        self._reads.add_query(criteria, page, [each for each in records if each.version])
        return [each if each.version else self._reads.record_after(each.key, writes) or each for each in records]

    async def _page(self, query: QueryRequest, writes: Writes) -> tuple[Criteria, QueryResponse]:
        """Returns the response, and the criteria as they were sent: a collection may rewrite the filter."""
        self._reads.check_open()
        request = copy(query)
        for key, write in writes.items():
            request.own_writes.add(key=key, value=write.value if isinstance(write, Set) else None)
        through = self._selection.through
        with running(None):  # a collection may look at its first and last keys
            criteria, page = await (
                self._send(request, _as_it_is) if through is None else through(self._send, request, _as_it_is)
            )
        self._selection.diagnostics.relay(page.warnings)
        await self._selection.diagnostics.after_result(page.records or page.count)
        return criteria, page

    async def _send(self, request: QueryRequest, accept: Callable[..., Any]) -> Any:
        page = await self._sender.run(self._sender.core.guarded_query(request, self._timeout))
        return copy(request.criteria), accept(page)


async def records_and_token(sender: AsyncSender, query: QueryRequest, limit: int | None) -> tuple[list[Record], str]:
    """Runs a query for the command line. Returns the records, and a read token that a transaction can check."""
    request = copy(query)
    request.limit = limit_to_send(limit)
    page = await sender.run(sender.core.guarded_query(request, None))
    for message in page.warnings:
        warn_application(message)
    return [found_record(each, False, None) for each in page.records], token_text(page.read_token)


def limit_to_send(limit: int | None) -> int:
    """Returns the limit for a request. 0 means all matches, and replaces a limit that no query can reach."""
    return limit if limit is not None and limit <= 2 * EXAMINED_MAX else 0


def _as_it_is(response: QueryResponse) -> QueryResponse:
    return response
