"""The iterators of queries and scans, which fetch their results in pages."""

from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, TypeVar

from ...errors import InvalidRequest, Reason
from .._core.pages import Pages
from ..results import (
    Found,
    Match,
)
from .diagnostics import AsyncDiagnostics

Item = TypeVar("Item", covariant=True)  # noqa: PLC0105 (the name is public)


class AsyncResults(AsyncIterator[Item]):
    """An iterator over the results of a query or a scan. It fetches them in pages."""

    def __init__(self, pages: Pages, fetch: Callable[[], Awaitable[list[Any] | None]]) -> None:
        self._pages = pages
        self._fetch = fetch
        self._fetched: deque[Any] = deque()  # the rest of the last page, not yet converted
        self._convert: Callable[[Any], Item] | None = None
        self._has_results = False
        self._ahead: list[Item] = []
        """The first result, if `exists` has read it and the application has not."""
        self._token_of_ahead: str | None = None
        self._is_ahead_of_page = False  # whether that result is the first of a page with a limit
        self._diagnostics: AsyncDiagnostics | None = None

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._pages}>"

    def __bool__(self) -> bool:
        raise TypeError("the results are not fetched yet: write `if await results.exists()`, or `is not None`")

    async def exists(self) -> bool:
        """Returns whether there are any results, including ones already returned. It does not consume a result."""
        return await self._read_ahead()

    async def to_list(self) -> list[Item]:
        """Fetches the remaining results, and returns them as a list."""
        return [each async for each in self]

    async def _read_ahead(self) -> bool:
        if not self._has_results:
            self._token_of_ahead, self._is_ahead_of_page = self._next_token(), self._pages.is_unread_page
            async for first in self:
                self._ahead.append(first)
                break
        return self._has_results

    @property
    def missing_partitions(self) -> tuple[int, ...]:
        """The partitions that did not answer. Always empty unless `allow_partial` was set."""
        return self._pages.missing_partitions

    @property
    def stale(self) -> bool:
        """Whether the query was made with consistency="stale"."""
        return self._pages.stale

    @property
    def behind_ms(self) -> int | None:
        """The highest `Record.behind_ms` among the pages fetched so far, or None if it is unknown for any page."""
        return self._pages.behind_ms

    @property
    def examined(self) -> int:
        """The number of index entries that the nodes have read so far, or the number of records tested by a filter."""
        return self._pages.examined

    @property
    def next_page_token(self) -> str | None:
        """The `page_token` that continues after the last result returned, or None if no more results can follow.

        With a `limit`, reading it before the first result raises InvalidRequest, because it would repeat this page.
        The token is a URL-safe string. It is not encrypted, and may reveal the key of a neighbouring record.
        """
        if self._pages.is_unread_page or (self._ahead and self._is_ahead_of_page):
            message = "next_page_token is not known before the results: iterate over the page first"
            raise InvalidRequest(Reason.QUERY_INVALID, message)
        return self._next_token()

    def _next_token(self) -> str | None:
        if self._ahead:
            return self._token_of_ahead
        return self._pages.token_at(self._fetched[0]) if self._fetched else self._pages.token_after_page()

    @property
    def previous_page_token(self) -> str | None:
        """The `page_token` for the `limit` results before this iterator's first, or None if there cannot be any.

        It is available once you have read from the iterator.
        """
        return self._pages.token_of_previous()

    def _converted(self, convert: Callable[[Any], Any]) -> "AsyncResults[Any]":
        """Makes the iterator return `convert(result)` for each result, and skip those for which that is None."""
        self._convert = convert
        return self

    def _before_each_page(self, check: Callable[[], Awaitable[None]]) -> None:
        fetch = self._fetch

        async def checked_page() -> list[Any] | None:
            await check()
            return await fetch()

        self._fetch = checked_page

    def _after_each_page(self, check: Callable[[list[Any]], Awaitable[None]]) -> None:
        fetch = self._fetch

        async def checked_page() -> list[Any] | None:
            if (page := await fetch()) is not None:
                await check(page)
            return page

        self._fetch = checked_page

    def _after_empty_page(self, check: Callable[[], Awaitable[None]]) -> None:
        async def check_if_empty(page: list[Any]) -> None:
            if not page:
                await check()

        self._after_each_page(check_if_empty)

    def _diagnose(self, diagnostics: AsyncDiagnostics) -> None:
        async def check_results(page: list[Any]) -> None:
            if page:
                await diagnostics.after_result(page)

        self._diagnostics = diagnostics
        if diagnostics.is_enabled:
            self._after_each_page(check_results)

    async def _next_page(self) -> list[Item] | None:
        """Returns the next results, with one call at most. The list may be empty. Returns None after the last one."""
        if self._ahead:
            return [self._ahead.pop()]
        if not self._fetched:
            if (page := await self._fetch()) is None:
                await self._end()
                return None
            self._fetched.extend(page)
        results = list(self._fetched)
        if self._convert is not None:
            results = [each for each in map(self._convert, results) if each is not None]
        self._fetched.clear()
        self._has_results |= bool(results)
        return results

    async def _end(self) -> None:
        if self._diagnostics is not None and not self._has_results:
            await self._diagnostics.after_result([])

    async def __anext__(self) -> Item:
        if self._ahead:
            return self._ahead.pop()
        while True:
            while not self._fetched:
                page = await self._fetch()
                if page is None:
                    await self._end()
                    raise StopAsyncIteration
                self._fetched.extend(page)
            result: Item = self._fetched.popleft()
            if self._convert is None or (result := self._convert(result)) is not None:
                self._has_results = True
                return result


class AsyncMatches(AsyncResults[Match[Found]]):
    """An iterator over the matches of a query."""

    @property
    def is_compound(self) -> bool:
        """Whether the index is declared with several fields. False before the first page."""
        return self._pages.is_compound

    def _within(self, prefix: bytes, page_token: str | None, convert: Callable[[Any], Any]) -> "AsyncMatches[Any]":
        """Restricts an unread query to the keys of a view. Its page tokens then belong to that view."""
        self._pages.begin(page_token, prefix)
        self._convert = convert
        return self
