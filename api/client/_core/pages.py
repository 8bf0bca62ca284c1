"""The state of a query or a scan between its pages, and the token with which another process continues it.

    format (1) | checksum of the query (4) | size (4) and bytes of the node's token | position | xxh32 of all before (4)
    position: nothing, or size of the index value (4) | index value | key

A node's token only points to the start of a page, but a caller may stop within one. Then the position is that of the
first result that it has not got. The page is fetched again, and what lies before the position is left out. A count of
results would not do: records may have come or gone since. See docs/guide/queries.md.

The token of a previous page has another format, and the position of the first result after that page. The query is read
in the opposite direction from there.

If the query has a filter, the node's token may be in an envelope (token_envelopes.py). That has a second checksum,
which ignores how the filter is written, and what is needed to send the filter of the first page again.
"""

from collections.abc import Callable, Sequence
from copy import copy
from functools import cache
from itertools import chain, dropwhile
from types import ModuleType
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias, cast

from xxhash import xxh32_digest

from ringhold.core.language.arguments import check_bool, check_int, check_str
from ringhold.core.language.documents.json_forms import parse_token, token_text
from ringhold.core.wire.merge import VALUE_END, matches_in
from ringhold.ring.feature_levels import TOKEN_ENVELOPES_LEVEL

from ...errors import InvalidRequest, Reason, RingholdError, number_in
from ...limits import MIB
from ...proto.ringhold.v1 import kv_pb2
from ..operations import Consistency, consistency_of
from ..results import Match, Record
from . import wire
from .calls import UNANSWERED
from .config import ClientConfig

if TYPE_CHECKING:
    from ringhold.core.wire.token_envelopes import Envelope

Position: TypeAlias = tuple[bytes, bytes]
"""(index value, key). Results are in this order. Those of a scan have an empty index value."""

FORMAT = b"\x02"
"""The first byte of a token that continues forwards."""
PREVIOUS_FORMAT = b"\x03"
"""The first byte of the token of a previous page. The tokens of nodes begin with 1."""

PAGE_SIZE_MAX = 2**32 - 1
"""The largest value of the `limit` field. Nodes accept less, and their error names the limit."""

NUMBER_BYTES = 4
SELECTING_FIELDS = frozenset(
    {"index", "equals", "prefix", "range", "select", "filtered", "hash_tag", "where", "filter", "descending", "segment"}
)
"""The fields that a token's checksum covers. The other fields of a query may differ from page to page."""


class DefaultPageSize(int):
    """Distinguishes the default, which lets pages grow, from the same number passed by the application."""


DEFAULT_PAGE_SIZE = DefaultPageSize(200)

GROWN_PAGE_SIZE_MAX = 1_000
"""The default of the nodes' `page_items_max`."""

GROWN_PAGE_BYTES = MIB
"""The target size of a grown page. Each node reads up to `page_bytes_max`, and the merge discards the excess."""

RESPONSE_BYTES_MAX = 4 * MIB

GROWN_PAGE_S = 0.5
"""The target duration of a grown page. More saves round trips, but makes other queries wait longer on slow nodes."""


def page_budget_s(config: ClientConfig, timeout_s: float) -> float:
    """Returns how long a grown page should take. Most of the timeout remains for retries."""
    if config.message_bytes_max < RESPONSE_BYTES_MAX:  # later records may be larger than those seen so far
        return 0.0
    return min(GROWN_PAGE_S, timeout_s / 10, config.attempt_timeout_s / 2, config.bulk_attempt_timeout_s / 2)


class FilterOrigin(Protocol):
    """The application's filter, where a collection has translated it into that of the request."""

    @property
    def key(self) -> str:
        """Identifies the filter, whatever the order of its conditions."""

    def translation(self) -> bytes:
        """What the collection needs to translate it alike for the next page."""


class Pages:
    """The state of one query. Call `begin`, and then `next_request`, `accept` and `resize` for each page.

    The next page is fetched with the node's token in `_query`, and starts at `_first`. For the token of a previous
    page, `begin` reverses the query, and `_accept_earlier` collects the items, puts them in order and reverses it back.
    `flags` are set in the query, such as `descending`. `behind_ms` is the maximum so far, or None if unknown for a
    page. With the default `page_size`, pages grow as long as they take less than `budget_s`. `feature_level`
    returns that of the cluster, or 0 if it is not known.
    """

    def __init__(
        self,
        *,
        query: Any,
        page_size: int,
        budget_s: float = 0.0,
        limit: int | None = None,
        consistency: Consistency = "linearizable",
        feature_level: Callable[[], int] = lambda: 0,
        **flags: bool,
    ) -> None:
        if limit is not None and check_int("limit", limit) < 0:
            raise InvalidRequest(Reason.QUERY_INVALID, f"limit is {limit}, it must not be negative")
        if not 1 <= check_int("page_size", page_size) <= PAGE_SIZE_MAX:
            message = f"page_size is {page_size}, it must be from 1 to {PAGE_SIZE_MAX}"
            raise InvalidRequest(Reason.QUERY_INVALID, message)
        for name, is_set in flags.items():
            setattr(query, name, check_bool(name, is_set))
        query.consistency = consistency_of(consistency)
        self._query = query
        self._left = None if limit is None else int(limit)  # the part of the limit that is not yet returned
        self.is_unread_page = bool(limit)
        """Whether the query has a limit and has sent no request. Without a limit, an early token is a checkpoint."""
        self._page_size = self._page_size_min = int(page_size)
        # A partial page that is too slow loses partitions instead of failing, so it would not be retried.
        may_grow = type(page_size) is DefaultPageSize and not flags.get("allow_partial")
        self._page_size_max = GROWN_PAGE_SIZE_MAX if may_grow else self._page_size
        self._budget_s = budget_s
        self._last_matches: Sequence[tuple[bytes, bytes]] = ()
        """The matches of the last response, until `resize` has measured them."""
        self._received = 0  # the matches that `resize` has measured
        self._key_prefix = b""
        self._feature_level = feature_level
        self._had_envelope = False
        self.origin: FilterOrigin | None = None
        self.keeps: Callable[[Any], bool] | None = None
        """A client-side filter. An item that fails it does not count towards the limit."""
        self.check_skipped: Callable[[Any], object] | None = None
        """Called for each item that an offset skips. It raises if `keeps` had an error for that item."""
        self._has_dropped = False  # whether `keeps` has rejected an item, so that the limit can't size a request
        self._last_page_token = b""
        """The node's token with which the last page was fetched."""
        self._first: Position | None = None
        """The position at which the next page starts. Earlier items are left out."""
        self._has_ended = False
        self._first_page_token = b""
        """The node's token that continues at any position."""
        self._has_previous = False  # whether results may precede the first one returned
        self._first_returned: Position | None = None
        """The position of the first returned item, if others may precede it."""
        self._previous_page: list[Any] | None = None
        """The items of a previous page as it is read backwards, the last first. It ends before `_first_returned`."""
        self._given_token: str | None = None  # the token of the previous page that is being collected
        self.missing_partitions: tuple[int, ...] = ()
        self.stale = False
        self.behind_ms: int | None = 0
        self.examined = 0
        self.is_compound = False
        self.is_declared = False
        self.index_prefix = b""
        self._fetched = 0  # the items that `accept` has returned

    def __str__(self) -> str:
        state = "complete" if self._is_complete else "not yet complete"
        return f"of {self._subject()}: {self._fetched} fetched, {state}"

    def _subject(self) -> str:
        return f"index {self._query.index!r}" if isinstance(self._query, kv_pb2.GetByIndexRequest) else "a scan"

    @property
    def _is_complete(self) -> bool:
        return self._has_ended or self._left == 0

    def begin(self, token: str | None, key_prefix: bytes = b"") -> None:
        """Begins at a token, if there is one, and keeps only the keys with a prefix. Raises InvalidRequest."""
        self._key_prefix = key_prefix
        if token is None or not check_str("page_token", token):
            return
        checksum, node_token, self._first = decode_token(token)
        envelope = envelope_of(token)
        if envelope is not None and envelope.checksum == self._checksum(self._filter_key()):
            self._restore_filter(envelope.arrangement)
        elif checksum != self._checksum(filter_in_token(self._filtered.filter)):
            message = "the page token belongs to another query: use the same index, selection, order and namespace"
            raise InvalidRequest(Reason.BAD_PAGE_TOKEN, message)
        self._query.page_token = node_token if envelope is None else envelope.token
        self._had_envelope = envelope is not None
        self._has_previous = bool(self._query.page_token) or self._first is not None
        if parse_token(token, Reason.BAD_PAGE_TOKEN).startswith(PREVIOUS_FORMAT):
            if not self._left:
                raise InvalidRequest(Reason.QUERY_INVALID, "the token of a previous page needs a limit: its size")
            self._given_token = token
            self._first_returned = self._first
            self._previous_page = []
            self._reverse()

    @property
    def _filtered(self) -> Any:
        """The message that has the filter."""
        return self._query

    def _filter_key(self) -> str:
        if self.origin is not None:
            return self.origin.key
        return cast("str", _arrangements().conditions_in(self._filtered.filter).key)

    def _restore_filter(self, arrangement: bytes | None) -> None:
        """Gives the filter the order that it had on the first page."""
        if arrangement is not None and self._filtered.filter and self.origin is None:
            conditions = _arrangements().conditions_in(self._filtered.filter)
            self._filtered.filter = _arrangements().json_text(conditions.arranged(arrangement))

    def _token(self, node_token: bytes, first: Position | None, kind: bytes = FORMAT) -> str:
        """A client of 0.12.0 takes an envelope for the node's token, so there is none while a gateway may refuse it."""
        text = self._filtered.filter
        may_be_rewritten = self.origin is not None or "[" in text
        is_enabled = self._had_envelope or not 0 < self._feature_level() < TOKEN_ENVELOPES_LEVEL
        if may_be_rewritten and is_enabled and (node_token or first):
            from ringhold.core.wire.token_envelopes import Envelope

            arrangement = None if self.origin else _arrangements().conditions_in(text).arrangement
            translation = self.origin.translation() if self.origin else b""
            node_token = Envelope(node_token, arrangement, self._checksum(self._filter_key()), translation).encode()
        return encode_token(self._checksum(filter_in_token(text)), node_token, first, kind)

    def next_request(self) -> Any:
        """The request for the next page. None if there is none."""
        self.is_unread_page = False
        if self._is_complete:
            return None
        query = self._query
        may_drop = self._key_prefix or self._has_dropped
        if self._left is None or may_drop:
            query.limit = self._page_size
        else:
            # Going back, it also reads the item at `_first_returned`, and one more to see if others precede.
            query.limit = min(self._page_size, self._left + (0 if self._previous_page is None else 2))
        if self._first is None:
            query.ClearField("start_at")
        else:
            value, key = self._first
            is_scan = isinstance(query, kv_pb2.ScanRequest)
            query.start_at = key if is_scan else value.replace(b"\x00", b"\x00\xff") + VALUE_END + key
        return query

    def accept(self, page: Any, merged: Sequence[tuple[bytes, bytes]] | None = None) -> list[Any]:
        """Records a page and returns its items. `merged` has its matches if the client has merged them itself."""
        items = self._wanted(self._items_in(page, merged))
        self._last_page_token = self._query.page_token
        if self._previous_page is not None:
            items = self._accept_earlier(self._previous_page, items, page.next_page_token)
        elif self._left is not None and len(items) > self._left:
            self._first, items = position_of(items[self._left]), items[: self._left]  # the limit ends within the page
        else:
            self._first = None if items else self._first
            self._query.page_token, self._has_ended = page.next_page_token, not page.next_page_token
        if items and self._has_previous and not self._fetched:
            self._first_returned = position_of(items[0])
        self._left = None if self._left is None else self._left - len(items)
        self._fetched += len(items)
        self.examined += page.examined
        if isinstance(page, kv_pb2.GetByIndexResponse):
            self.is_compound = page.is_compound
            self.is_declared, self.index_prefix = page.is_declared, page.index_prefix
        if page.stale:
            self.stale = True
            behind_ms = wire.behind_ms_of(page)
            is_known = self.behind_ms is not None and behind_ms is not None
            self.behind_ms = max(self.behind_ms or 0, behind_ms or 0) if is_known else None
        if missing := wire.missing_partitions_of(page):
            self.missing_partitions = tuple(sorted({*self.missing_partitions, *missing}))
        return items

    def resize(self, took_s: float) -> None:
        """Chooses the size of the next page from the duration and the bytes of the last one."""
        matches, self._last_matches = self._last_matches, ()
        self._page_size = self._page_size_min
        if self._page_size_max == self._page_size_min or not matches or self._is_complete:
            return
        self._received += len(matches)
        # Without a limit the caller may stop at any time, so reading ahead stays in proportion to what it has read.
        wanted = max(self._received, self._left or 0)
        within_bytes = len(matches) * GROWN_PAGE_BYTES // sum(map(len, chain.from_iterable(matches)))
        within_time = int(len(matches) * self._budget_s / max(took_s, 1e-3))
        self._page_size = max(self._page_size_min, min(wanted, within_bytes, within_time, self._page_size_max))

    def shrink(self, error: RingholdError) -> bool:
        """Returns to the initial size after a failure. Returns whether the page may have failed for having grown."""
        has_grown = self._query.limit > self._page_size_min
        self._page_size = self._page_size_min
        if has_grown and error.reason == Reason.PAGE_LIMIT_TOO_LARGE:
            self._page_size_max = number_in(error.details, "limit") or self._page_size_min
            return True
        if has_grown and error.reason in UNANSWERED:
            self._page_size_max = self._page_size_min  # so an iterator waits for at most one extra timeout
            return True
        return False

    def _items_in(self, page: Any, merged: Sequence[tuple[bytes, bytes]] | None) -> list[Any]:
        stored_pages = _stored_pages()
        if merged is None and page.HasField("stored"):
            merged = matches_in(page.stored)
        if merged is None:
            return wire.items_of(self._query, page)
        self._last_matches = merged
        items: list[Any] = stored_pages.stored_items(self._query, page, merged)
        return items

    def _accept_earlier(self, earlier: list[Any], items: list[Any], next_token: bytes) -> list[Any]:
        """Collects a previous page, and returns nothing until it is complete. Then the query goes forward again."""
        assert self._left, "a previous page has a size"
        earlier += [each for each in items if position_of(each) != self._first_returned]
        if next_token and len(earlier) <= self._left:
            self._first = None if items else self._first
            self._query.page_token = next_token
            return []
        self._reverse()
        self._previous_page = None
        self._has_previous = len(earlier) > self._left
        self._query.page_token = self._last_page_token = self._first_page_token
        self._first = self._first_returned
        self._has_ended = self._first_returned is None
        found = earlier[: self._left][::-1]
        self._left = len(found)  # so that `accept` counts it down to 0
        return found

    def _is_descending(self) -> bool:
        return bool(self._query.descending)

    def _reverse(self) -> None:
        self._query.descending = not self._query.descending

    def token_of_previous(self) -> str | None:
        """The token of the page before the first item. After a last page without items, that ends with the query."""
        if not self._has_previous or self._previous_page is not None or not (self._fetched or self._has_ended):
            return None
        return self._token(self._first_page_token, self._first_returned, PREVIOUS_FORMAT)

    def token_at(self, item: Any) -> str:
        """The token that continues with an item of the last page."""
        return self._token(self._last_page_token, position_of(item))

    def token_after_page(self) -> str | None:
        """The token that continues after all items so far. None if no page follows."""
        if self._previous_page is not None:
            return self._given_token
        return None if self._has_ended else self._token(self._query.page_token, self._first)

    def _wanted(self, items: list[Any]) -> list[Any]:
        if self._key_prefix:
            items = [each for each in items if each.key.startswith(self._key_prefix)]
        if self.keeps is not None:
            kept = list(filter(self.keeps, items))
            self._has_dropped |= len(kept) < len(items)
            items = kept
        if (first := self._first) is None:
            return items
        # `first.__gt__(position)` is `position < first`. In descending order, the greater positions come before.
        is_before = first.__lt__ if self._is_descending() else first.__gt__
        return list(dropwhile(lambda each: is_before(position_of(each)), items))

    def _checksum(self, filter: str) -> bytes:
        """The checksum of the query, with this text in place of its filter."""
        selection = copy(self._query)
        for field, _ in selection.ListFields():
            if field.name not in SELECTING_FIELDS:
                selection.ClearField(field.name)
        selection.filter = filter
        return xxh32_digest(sized(self._key_prefix) + selection.SerializeToString(deterministic=True))


@cache
def _stored_pages() -> ModuleType:
    """Imports stored_pages.py at the first page. That keeps the start fast, and avoids a slow import for each page."""
    from . import stored_pages

    return stored_pages


def _arrangements() -> ModuleType:
    from ringhold.core.language.filters import arrangements  # an application without filters starts faster

    return arrangements


def envelope_of(token: str | None) -> "Envelope | None":
    """The envelope in a token of this client, if it has one. Raises InvalidRequest for a damaged token."""
    if token is None or not check_str("page_token", token):
        return None
    from ringhold.core.wire.token_envelopes import envelope_in

    return envelope_in(decode_token(token)[1])


def filter_in_token(text: str) -> str:
    """A filter in the form that the checksum of a token covers. Tokens never expire, so that form can't change."""
    if "(?#" not in text:
        return text
    from ringhold.core.language.filters.python_patterns import (
        without_dialects,  # an application without filters starts faster
    )

    return without_dialects(text)


def position_of(item: Match[Any] | Record | bytes) -> Position:
    if isinstance(item, Match):
        return item.index_value, item.key
    return b"", item if isinstance(item, bytes) else item.key


def encode_token(checksum: bytes, node_token: bytes, first: Position | None, kind: bytes = FORMAT) -> str:
    body = kind + checksum + sized(node_token) + (b"" if first is None else sized(first[0]) + first[1])
    return token_text(body + xxh32_digest(body))


def decode_token(text: str) -> tuple[bytes, bytes, Position | None]:
    """Returns a token's parts. Raises InvalidRequest for a damaged one. A forged token selects no other keys.

    >>> decode_token(encode_token(b"1234", b"page", (b"Paris", b"ada")))
    (b'1234', b'page', (b'Paris', b'ada'))
    """
    token = parse_token(text, Reason.BAD_PAGE_TOKEN)
    body = token[:-NUMBER_BYTES]
    if (
        token_text(token) != text
        or token[-NUMBER_BYTES:] != xxh32_digest(body)
        or body[:1] not in (FORMAT, PREVIOUS_FORMAT)
    ):
        raise InvalidRequest(Reason.BAD_PAGE_TOKEN, "the page token is damaged, or is not one of this client")
    checksum_end = len(FORMAT) + NUMBER_BYTES
    node_token, position = split_sized(body[checksum_end:])
    return body[len(FORMAT) : checksum_end], node_token, split_sized(position) if position else None


def sized(part: bytes) -> bytes:
    return len(part).to_bytes(NUMBER_BYTES) + part


def split_sized(parts: bytes) -> tuple[bytes, bytes]:
    """The first part, which `sized` has written, and the rest."""
    end = NUMBER_BYTES + int.from_bytes(parts[:NUMBER_BYTES])
    return parts[NUMBER_BYTES:end], parts[end:]
