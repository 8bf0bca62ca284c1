"""The sources of queries. A *source* fetches, converts and counts the matches of one query, and acts on them.

Clients and views use the source for stored records, which is here. Collections use the one in collection_queries.py.
"""

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping, Sequence
from copy import copy
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Protocol, Self, TypeAlias

from ringhold.core.language.indexes.sort_orders import GAP_CAUSES
from ringhold.core.text.wording import worded
from ringhold.core.wire.whole_cluster import selects_all_records, whole_cluster_refusal

from ...errors import InvalidRequest, Reason
from ...proto.ringhold.v1.queries_pb2 import (
    Criteria,
    DeleteByCriteriaRequest,
    PatchFirstRequest,
    QueryRequest,
    QueryResponse,
)
from .._core.application_warnings import warn_after_write, warn_application
from .._core.wire import copy_message
from ..operations import EDIT_NAMES, Patch
from ..results import Match, QueryExplanation, Record
from .diagnostics import AsyncDiagnostics
from .paging import delete_pages, fetch_and_resize
from .sender import sender_of

if TYPE_CHECKING:
    from ringhold.core.language.aggregates.notation import Measures
    from ringhold.core.language.aggregates.results import Aggregate

    from .._core.query_pages import QueryPages
    from .client import AsyncClient

Send: TypeAlias = Callable[[QueryRequest, Callable[..., Any]], Awaitable[Any]]
"""Sends a request, passes the response to the given function, and returns that function's result."""

COUNT_SCANS = (
    f"scans all records under the prefix, because {GAP_CAUSES}. "
    "Otherwise pass allow_scan, or give the field a value or a range in the filter"
)


class AsyncQuerySource(ABC):
    """The source of one query. Only `fetch` advances it.

    Before it calls an action such as `patch`, the query checks the option names and refuses what would be ignored.
    """

    pages: "QueryPages"
    request: QueryRequest
    """The request without a position. The `pages` have their own copy, which they advance."""
    page_token: str | None
    send: Send
    """The way to the nodes. A collection's source wraps that of a stored source, to rewrite the requests."""
    convert: Callable[[Match[Record]], Any]
    """Returns the result for a match, or None to leave it out."""
    diagnostics: AsyncDiagnostics
    has_filter: bool
    """Whether the application has passed a filter, even an empty one."""
    allows_scan: bool
    """Whether the application has passed `allow_scan`."""
    selects_all = False  # whether the filter is empty

    def set_selects_all(self, selects_all: bool) -> None:
        """Lets a read of all records scan without `allow_scan`, because no index could narrow it."""
        if selects_all != self.selects_all:
            self.selects_all = selects_all
            for request in (self.request, self.pages.request):
                request.criteria.allow_scan = self.allows_scan or selects_all

    def assume_indexes(self, ids: Sequence[int]) -> None:
        """Makes an unread source fail with INDEX_NEEDED once one of these indexes has been dropped."""
        for request in (self.request, self.pages.request):
            request.criteria.assumed_indexes[:] = ids

    def for_patching(self) -> Self:
        """Makes an unread source return its results as they are stored, and scan only with `allow_scan`."""
        self.set_selects_all(False)
        convert = self.convert
        self.convert = lambda match: None if convert(match) is None else match.record
        return self

    async def fetch(self) -> list[Any] | None:
        """Returns the matches of the next page, or None after the last page."""
        return await self._fetch_page(self.pages)

    async def _fetch_page(self, pages: "QueryPages") -> list[Any] | None:
        async def fetch() -> list[Any] | None:
            return None if pages.next_request() is None else await self.send(pages.request, pages.accept)

        try:
            matches = await fetch_and_resize(pages, fetch)
        except InvalidRequest as error:
            raise await self.diagnostics.corrected(error) from error.__cause__
        if matches is None:
            return None
        if warnings := pages.new_warnings():
            self.diagnostics.relay(warnings)
        if matches and pages.request.order_by and not self.diagnostics.has_model:
            pages.check_times(matches)
        await self.diagnostics.after_page(pages.request, matches)
        return matches

    async def explain(self) -> QueryExplanation:
        pages = self.pages.explaining(copy_message(self.request))
        pages.begin(self.page_token)
        while await self._fetch_page(pages) is not None:
            pass
        assert pages.explanation is not None, "there is always a first page"
        return replace(pages.explanation, advice=self.diagnostics.sender.runnable(pages.explanation.advice))

    async def count(self) -> int:
        """Counts the matches. If the nodes refuse to count them but would return them, it warns and scans.

        They do so for `$ne: None` if the index of that field may lack a match.
        """
        try:
            return await self._count()
        except InvalidRequest as error:
            if error.reason != Reason.INDEX_NEEDED or not await self._can_be_read():
                raise await self.diagnostics.corrected(error) from error.__cause__
        warn_application(f"{worded(python='count()', command='the count')} {COUNT_SCANS}")
        return await self._count_by_scan()

    async def _can_be_read(self) -> bool:
        request = copy_message(self.request)
        request.limit = 1
        try:
            await self.send(request, lambda *_: None)
        except InvalidRequest as error:
            if error.reason != Reason.INDEX_NEEDED:
                raise
            return False
        return True

    async def _count(self) -> int:
        return await self._count_in_nodes(allow_scan=self.request.criteria.allow_scan)

    async def _count_by_scan(self) -> int:
        return await self._count_in_nodes(allow_scan=True)

    async def _count_in_nodes(self, *, allow_scan: bool) -> int:
        request = QueryRequest(criteria=self.request.criteria, consistency=self.request.consistency, count_only=True)
        request.criteria.allow_scan = allow_scan
        if self.request.order_by:
            request.counted_order = self.request.order_by[0]
        count = 0
        while True:
            page: QueryResponse = await self.send(request, lambda response, _matches=(): response)
            count += page.count
            if not page.next_page_token:
                await self.diagnostics.after_result(count)
                return count
            request.page_token = page.next_page_token

    def restarted(self) -> "AsyncQuerySource":
        """Returns an unread source for the same query."""
        return self._restarted_with(copy_message(self.request))

    def restarted_without_order(self) -> "AsyncQuerySource":
        request = copy_message(self.request)
        request.ClearField("order_by")
        return self._restarted_with(request)

    def _restarted_with(self, request: QueryRequest) -> Self:
        source = copy(self)
        source.pages = self.pages.restarted(request)
        source.pages.begin(self.page_token)
        return source

    @abstractmethod
    async def delete(self) -> int: ...

    @abstractmethod
    async def patch(self, changes: Any, options: Mapping[str, Any]) -> int: ...

    @abstractmethod
    async def patch_first(self, changes: Any, options: Mapping[str, Any]) -> Record[Any] | None: ...

    @abstractmethod
    async def aggregate(self, measures: "Measures", options: Mapping[str, Any]) -> "Aggregate": ...


class AsyncViewSpace(Protocol):
    """The members of a view's key space that its queries use."""

    prefix: bytes

    def decoded(self, record: Record) -> Record[Any, Any]: ...

    def decoded_after_patch(self, record: Record) -> Record[Any, Any]: ...

    def check_patches(self) -> None: ...

    def check_aggregate(self, measures: "Measures", group_by: str | Sequence[str]) -> None: ...


class AsyncStoredSource(AsyncQuerySource):
    """The source for stored records, whose filter the nodes evaluate alone.

    Its actions send the `criteria` as the application gave them, so they never scan without `allow_scan`.
    """

    _space: AsyncViewSpace | None = None

    def __init__(
        self,
        *,
        client: "AsyncClient",
        criteria: Criteria,
        pages: "QueryPages",
        page_token: str | None,
        diagnostics: AsyncDiagnostics,
        timeout_s: float,
    ) -> None:
        self._client = client
        self._criteria = criteria
        self._timeout_s = timeout_s
        self.pages = pages
        self.request = copy_message(pages.request)
        self.page_token = page_token
        # The sender is looked up for each request, because a test may redirect the client.
        self.send = lambda sent, accept: (sender := sender_of(client)).run(sender.core.query(sent, timeout_s, accept))
        self.convert = lambda match: match.record
        self.diagnostics = diagnostics
        self.has_filter = bool(criteria.filter)
        self.allows_scan = criteria.allow_scan
        self.set_selects_all(criteria.filter in ("", "{}"))
        pages.begin(page_token)

    def assume_indexes(self, ids: Sequence[int]) -> None:
        super().assume_indexes(ids)
        self._criteria.assumed_indexes[:] = ids

    def for_view(self, space: AsyncViewSpace) -> Self:
        """Makes an unread source decode its records with a view's key space, and refuse what that refuses."""
        self._space = space
        self.convert = lambda match: space.decoded(match.record)
        return self

    async def delete(self) -> int:
        if selects_all_records(self._criteria):
            raise whole_cluster_refusal(
                worded(
                    python="call the client's delete_range(whole_cluster=True)", command="run `ringhold delete --all`"
                )
            )
        await self.diagnostics.before_bulk_write()
        request = DeleteByCriteriaRequest(criteria=self._criteria)
        return await delete_pages(sender_of(self._client), request, self._timeout_s)

    async def patch(self, changes: Any, options: Mapping[str, Any]) -> int:
        from .match_patches import patch_matches

        key_prefix = b"" if self._space is None else self._space.prefix
        if self._space is not None:
            self._space.check_patches()
        given: Any = {**self._with_selection(options), "prefix": self._criteria.prefix.removeprefix(key_prefix)}
        return await patch_matches(self._client, self._criteria.filter, changes, given, key_prefix)

    async def patch_first(self, changes: Any, options: Mapping[str, Any]) -> Record[Any] | None:
        if self._space is not None:
            self._space.check_patches()
        order_by = self.request.order_by
        request = PatchFirstRequest(criteria=self._criteria, order_by=order_by, skip_locked=options["skip_locked"])
        edits = {
            name: each for name, each in options.items() if name in (*EDIT_NAMES, "ttl", "keep_ttl", "literal_names")
        }
        patch = Patch(b"", changes, **edits)
        patch._fill_edits(request.edits)
        timeout = timeout_in(options, self._timeout_s)
        sender = sender_of(self._client)
        call = sender.core.patch_first(request, options.get("request_id"), options.get("anchor"), timeout)
        await self.diagnostics.before_patch_first(patch)
        record, warnings = await sender.run(call)
        self.diagnostics.relay(warnings, warn_after_write)
        if record is None:
            await self.diagnostics.after_result(record)
        return record if record is None or self._space is None else self._space.decoded_after_patch(record)

    async def aggregate(self, measures: "Measures", options: Mapping[str, Any]) -> "Aggregate":
        if self._space is not None:
            self._space.check_aggregate(measures, options.get("group_by", ()))
        wanted = self._criteria.filter or None
        return await self._client.aggregate(measures, filter=wanted, **self._with_selection(options))

    def _with_selection(self, options: Mapping[str, Any]) -> Any:
        criteria = self._criteria
        selection = {
            "prefix": criteria.prefix,
            "hash_tag": criteria.hash_tag or None,
            "allow_scan": criteria.allow_scan,
        }
        return {**options, **selection, "timeout": timeout_in(options, self._timeout_s)}


def timeout_in(options: Mapping[str, Any], query_timeout: Any) -> Any:
    return query_timeout if options.get("timeout") is None else options["timeout"]
