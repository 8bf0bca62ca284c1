# Written by `make client` from _async/queries.py: change that module instead.
"""The iterator of a query whose index the cluster chooses. See docs/guide/filters.md."""

from collections.abc import Callable
from copy import copy
from functools import partial
from typing import TYPE_CHECKING, Any, TypeAlias

from ...errors import InvalidRequest, Reason
from ...proto.ringhold.v1.queries_pb2 import DeleteByCriteriaRequest, QueryRequest, QueryResponse
from ..results import QueryExplanation
from .iterators import Item, Results

if TYPE_CHECKING:
    from .._core.query_pages import QueryPages

Send: TypeAlias = Callable[[QueryRequest, Callable[..., Any]], Any]
"""Sends a request, and returns what a function makes of the response."""

Delete: TypeAlias = Callable[[DeleteByCriteriaRequest], int]


class Query(Results[Item]):
    """An iterator over the records that match a filter. It can also count, delete and explain them."""

    def __init__(
        self,
        *,
        pages: "QueryPages",
        page_token: str | None,
        send: Send,
        delete: Delete,
        on_long_count: Callable[[], None],
    ) -> None:
        super().__init__(pages, partial(fetch_page, send, pages))
        self._convert = lambda match: match.record
        self._query_pages = pages
        self._request = QueryRequest()
        self._request.CopyFrom(pages.request)  # `copy` would serialize it
        self._page_token = page_token
        self._send = send
        self._delete = delete
        self._on_long_count = on_long_count
        self._count: Callable[[], int] | None = None
        """A collection sets it if the nodes can't count alone."""
        pages.begin(page_token)

    def count(self) -> int:
        """Returns the number of all records that match, whatever the order, the limit and the page token.

        The nodes count them page by page, and send no records, unless a collection must test their objects.
        """
        if self._count is not None:
            return self._count()
        request = QueryRequest(criteria=self._request.criteria, consistency=self._request.consistency, count_only=True)
        count = 0
        while True:
            page: QueryResponse = self._send(request, lambda response, _matches=(): response)
            count += page.count
            if not page.next_page_token:
                if not count:
                    self._end()
                return count
            if not request.page_token:
                self._on_long_count()
            request.page_token = page.next_page_token

    def delete(self) -> int:
        """Removes all records that match, each only if it still does then, and returns their number.

        The query needs a filter, and must have no order, limit or page token. It is not atomic: see `delete_range`.
        """
        if self._request.order_by or self._page_token or self._query_pages.has_limit:
            raise InvalidRequest(Reason.QUERY_INVALID, "delete() removes all matches: it takes no order, limit or page")
        deleted = self._delete(DeleteByCriteriaRequest(criteria=self._request.criteria))
        if not deleted:
            self._end()
        return deleted

    def explain(self) -> QueryExplanation:
        """Runs the query up to its `limit`, or else for `page_size` results, and returns how they were found."""
        pages = self._query_pages.explaining(copy(self._request))
        pages.begin(self._page_token)
        while fetch_page(self._send, pages) is not None:
            pass
        assert pages.explanation is not None, "there is always a first page"
        return pages.explanation

    def _of_records(self, convert: Callable[[Any], Any]) -> "Query[Any]":
        """From now on returns what `convert` makes of each record, unless that is None. Views use it."""
        self._convert = lambda match: convert(match.record)
        return self

    def _sent_through(self, wrapper: Callable[..., Any]) -> None:
        """From now on calls `wrapper` with the function that sends, and with its arguments. Collections use it."""
        self._send = partial(wrapper, self._send)
        self._fetch = partial(fetch_page, self._send, self._query_pages)


def fetch_page(send: Send, pages: "QueryPages") -> list[Any] | None:
    if pages.next_request() is None:
        return None
    items: list[Any] = send(pages.request, pages.accept)
    return items
