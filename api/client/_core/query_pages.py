"""The requests of `query`, and the state between its pages. See docs/guide/queries.md."""

from collections.abc import Hashable, Iterable, Sequence
from dataclasses import replace
from typing import Any, cast

from xxhash import xxh32_digest

from ringhold.core.language.arguments import Text, check_bool, check_int, to_bytes
from ringhold.core.language.filters.parsing import filter_text, parse_filter
from ringhold.core.language.indexes.sort_orders import order_fields
from ringhold.core.language.indexes.text_times import check_order_of_times
from ringhold.core.wire.page_token import HEADER_BYTES
from ringhold.core.wire.positions import OFFSET_MAX, SORTED_PAGE_ITEMS_MAX, QueryCursor, is_descending, position_in
from ringhold.core.wire.stored_rows import STORED_FORMAT

from ...errors import InvalidRequest, Reason
from ...proto.ringhold.v1 import kv_pb2, queries_pb2
from ..operations import Filter, OrderBy
from ..results import Match, QueryExplanation, result_of
from . import wire
from .pages import Pages, encode_token, filter_in_token

OFFSET_MARK = b"\x00offset"
"""Replaces the node's token while the offset that follows is not yet skipped. No node's token begins like this."""


def criteria_of(
    filter: Filter | None, prefix: Text = b"", hash_tag: Text | None = None, allow_scan: bool = False
) -> queries_pb2.Criteria:
    """Builds the selection of a query. Raises InvalidRequest for a filter that a node would refuse."""
    criteria = queries_pb2.Criteria(prefix=to_bytes("prefix", prefix), allow_scan=check_bool("allow_scan", allow_scan))
    criteria.as_written = isinstance(filter, wire.CheckedFilter)
    if filter is not None:
        criteria.filter = parse_filter(filter_text(filter)).text
    if hash_tag is not None:
        criteria.hash_tag = to_bytes("hash_tag", hash_tag)
        if not criteria.hash_tag:
            raise InvalidRequest(Reason.QUERY_INVALID, "the hash tag is empty")
    return criteria


def query_request(
    criteria: queries_pb2.Criteria, order_by: OrderBy | None, fields: Iterable[str] | None
) -> queries_pb2.QueryRequest:
    request = queries_pb2.QueryRequest(criteria=criteria, stored_format=STORED_FORMAT)
    if order_by is not None:
        request.order_by.extend(order_fields(order_by))
    if fields is not None:
        request.fields.extend(wire.with_fields(kv_pb2.GetByIndexRequest(), fields).fields)
    return request


def choice_in_token(token: bytes) -> Hashable | None:
    """The index that a node's page token names. None if the token is empty or encrypted."""
    try:
        return position_in(token, token[1:HEADER_BYTES], QueryCursor).choice
    except InvalidRequest:
        return None


class QueryPages(Pages):
    """The pages of a `QueryRequest`. Its items are matches, whose index values only serve as positions."""

    _first_limit = 0  # the size of the first request, if `begin_with` has set one
    _is_first_response = True
    _last_match: Sequence[Match[Any]] = ()
    is_one_read = True
    """Whether each partition was read at a single moment, so that no record can have moved behind the position."""

    def __init__(self, *, query: queries_pb2.QueryRequest, offset: int = 0, **options: Any) -> None:
        if not 0 <= check_int("offset", offset) <= OFFSET_MAX:
            message = f"offset is {offset}, it must be from 0 to {OFFSET_MAX:,}: go further with page tokens"
            raise InvalidRequest(Reason.QUERY_INVALID, message)
        self.request = query
        self._options = {**options, "offset": offset}
        self._skip = int(offset)
        """The part of the offset that remains to be skipped, unless a node's token holds it."""
        self._whole_skip = offset  # the offset for a token that restarts the query
        super().__init__(query=query, **options)
        self.explanation: QueryExplanation | None = None
        """The combined explanation of all pages so far, if the request has `explain`."""
        self._warnings: dict[str, bool] = {}
        """The warnings of the nodes, and whether each was issued."""

    def new_warnings(self) -> list[str]:
        """Returns each warning of the nodes once. An explanation has its advice instead."""
        if not self._warnings:
            return []
        new = [message for message, was_issued in self._warnings.items() if not was_issued]
        self._warnings.update(dict.fromkeys(new, True))
        return [] if self.request.explain else new

    def check_times(self, matches: Sequence[Match[Any]]) -> None:
        """Raises InvalidRequest if times are out of order as text, within a page or after the last one."""
        neighbors = [*self._last_match, *matches]
        self._last_match = matches[-1:]
        check_order_of_times(
            self.request.order_by,
            [each.index_value for each in neighbors],
            lambda number: neighbors[number].record.value,
            is_projected=bool(self.request.fields),
        )

    @property
    def limit(self) -> int | None:
        return cast("int | None", self._options["limit"])

    @property
    def offset(self) -> int:
        return cast("int", self._options["offset"])

    @property
    def read_by(self) -> Hashable:
        """Stands for the index of the last page. A user's token is encrypted, and is then specific to the query too."""
        choice = choice_in_token(self._first_page_token)
        return self._first_page_token if choice is None else choice

    def begin(self, token: str | None, key_prefix: bytes = b"") -> None:
        super().begin(token, key_prefix)
        if self.request.page_token.startswith(OFFSET_MARK):
            self._skip = self._whole_skip = min(OFFSET_MAX, int.from_bytes(self.request.page_token[len(OFFSET_MARK) :]))
            self.request.page_token = b""
        elif (
            self._has_previous or self._previous_page is not None
        ):  # the token has a position, which is after the offset
            self._skip = 0
        self._has_previous |= bool(self._skip)

    def restarted(self, request: queries_pb2.QueryRequest, **changed: Any) -> "QueryPages":
        """The pages of the same query from its beginning."""
        pages = QueryPages(query=request, **self._options | changed)
        pages.keeps, pages.check_skipped, pages.origin = self.keeps, self.check_skipped, self.origin
        return pages

    def begin_with(self, count: int) -> None:
        """Asks for `count` records first. Further pages have the usual size."""
        self._first_limit = count

    def next_request(self) -> Any:
        """Returns the next request. The nodes skip the offset, unless only the client knows which records match."""
        if (request := super().next_request()) is None:
            return None
        request.offset = self._skip if self.keeps is None else 0
        if self._skip and self.keeps is not None:
            request.limit = self._page_size
        elif self._first_limit:
            request.limit = min(self._first_limit, self._page_size)
        self._first_limit = 0
        request.sorted_limit = self._sorted_limit()
        return request

    def _sorted_limit(self) -> int:
        """The page size for an in-memory sort. Each page repeats the sort, so pages after the first are large."""
        if self._is_first_response or not self.request.order_by:
            return 0
        if self._left is None or self._has_dropped:
            return SORTED_PAGE_ITEMS_MAX
        return min(SORTED_PAGE_ITEMS_MAX, self._left + self._skip)

    def token_after_page(self) -> str | None:
        """The token that continues after this page. While the client skips an offset, it restarts the query."""
        if self._skip and not self._has_ended:
            checksum = self._checksum(filter_in_token(self._filtered.filter))
            return encode_token(checksum, OFFSET_MARK + self._whole_skip.to_bytes(2), None)
        return super().token_after_page()

    def _wanted(self, items: list[Any]) -> list[Any]:
        items = super()._wanted(items)
        if not (skipped := min(self._skip, len(items))):
            return items
        if self.check_skipped is not None:
            for item in items[:skipped]:
                self.check_skipped(item)
        self._skip -= skipped
        if (how := self.explanation) is not None:
            self.explanation = replace(how, matches=how.matches - skipped, skipped=how.skipped + skipped)
        return items[skipped:]

    def explaining(self, request: queries_pb2.QueryRequest) -> "QueryPages":
        """The pages of the same query from its beginning, which end with the limit or else with one page's size."""
        limit = self._options["limit"] or self._options["page_size"]
        return self.restarted(request, limit=limit, explain=True)

    def _subject(self) -> str:
        return "a query"

    def _items_in(self, page: Any, merged: Sequence[tuple[bytes, bytes]] | None) -> list[Any]:
        if self.request.offset:
            self._skip = 0
        items = super()._items_in(page, merged)
        self.is_one_read &= self._is_first_response and not page.inexact
        self._is_first_response = False
        for message in page.warnings[:]:  # a slice is faster than the iterator of protobuf
            self._warnings.setdefault(message, False)
        # The token of the first page lacks the index. A position in it would be read in another one, if that is new.
        self._query.page_token = self._query.page_token or page.first_page_token
        self._first_page_token = page.first_page_token
        if page.HasField("explanation"):
            matches = len(items) if self.keeps is None else sum(map(self.keeps, items))
            explained = result_of(QueryExplanation, page.explanation, matches=matches, examined=page.examined)
            self.explanation = added(self.explanation, explained) if self.explanation else explained
        return items

    def _is_descending(self) -> bool:
        return is_descending(self.request)

    def _reverse(self) -> None:
        self.request.reversed = not self.request.reversed

    @property
    def _filtered(self) -> Any:
        return self.request.criteria

    def _checksum(self, filter: str) -> bytes:
        selection = queries_pb2.QueryRequest(criteria=self.request.criteria, order_by=self.request.order_by)
        selection.criteria.ClearField("allow_scan")
        selection.criteria.ClearField("as_written")
        selection.criteria.filter = filter
        return xxh32_digest(b"query" + selection.SerializeToString(deterministic=True))


def added(earlier: QueryExplanation, later: QueryExplanation) -> QueryExplanation:
    return replace(
        earlier,
        matches=earlier.matches + later.matches,
        examined=earlier.examined + later.examined,
        skipped=earlier.skipped + later.skipped,
        indexes=tuple(dict.fromkeys(earlier.indexes + later.indexes)),
        nodes=earlier.nodes + later.nodes,
        gather_ms=earlier.gather_ms + later.gather_ms,
        merge_ms=earlier.merge_ms + later.merge_ms,
    )
