"""Sends the requests with which diagnostics look at stored data. Each reads one page at most."""

import re
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

from ringhold.core.language.arguments import Text
from ringhold.core.language.keys import prefix_end
from ringhold.core.language.values.paths import Path, path_text
from ringhold.core.wire.declared_indexes import DeclaredIndex

from ...errors import TRANSIENT_ERRORS, RingholdError
from .._core import wire
from .._core.outside_calls import running
from .._core.pages import Pages
from ..operations import Filter, index_request
from ..results import Match, Record
from .paging import index_listing, next_page
from .sender import AsyncSender

if TYPE_CHECKING:
    from .._core.sample_rules import RecordSample

SAMPLE_RECORDS = 10
SAMPLE_KEYS = 50
SAMPLE_PREFIXES_MAX = 8
"""The number of top-level key prefixes that are sampled for a call without a prefix."""


class Scope(NamedTuple):
    """The records among which a call selects. The index counts only if there is no prefix."""

    prefix: Text | None = None
    hash_tag: Text | None = None
    start: Text | None = None
    end: Text | None = None
    index_name: str | None = None


class AsyncSampler:
    """Reads samples of stored data. Errors give an empty or unknown result, as the call itself may still succeed.

    If the sample `is_required`, transient errors are raised instead.
    """

    def __init__(self, *, sender: AsyncSender, timeout_s: float, is_required: bool = False) -> None:
        self._sender = sender
        self._timeout_s = timeout_s
        self._is_required = is_required

    async def records(self, scope: Scope, filter: Filter | None = None) -> "RecordSample":
        """Samples the first matches. Without a scope, it skips from prefix to prefix to see each kind of record."""
        is_unscoped = not any(scope) and filter is None
        records: list[Record] = []
        for _ in range(SAMPLE_PREFIXES_MAX if is_unscoped else 1):
            page = await self._first_records(scope, filter)
            records += page
            if len(page) < SAMPLE_RECORDS or not (prefix := re.match(rb"[^/:]*[/:]", page[-1].key)):
                break
            scope = Scope(start=prefix_end(prefix[0]))
        return sample_of(records)

    async def lacks(self, prefix: Text | None, path: Path) -> bool:
        """Returns whether one request proves that no record under `prefix` has the field."""
        request = wire.with_filter(wire.scan_request(prefix, None, None), {path_text(path): {"$exists": True}})
        pages = Pages(query=request, page_size=1, keys_only=True)
        return await self._first_page(pages) == [] and pages.next_request() is None

    async def outer_keys(self, prefix: bytes) -> list[bytes]:
        """Returns the first and last keys under `prefix`."""
        keys: list[bytes] = []
        for descending in (False, True):
            request = wire.scan_request(prefix, None, None)
            pages = Pages(query=request, page_size=SAMPLE_KEYS, keys_only=True, descending=descending)
            keys += await self._first_page(pages) or []
        return keys

    async def outer_record(self, prefix: bytes, *, descending: bool) -> Record | None:
        """Returns the first record under `prefix`, or the last one."""
        pages = Pages(query=wire.scan_request(prefix, None, None), page_size=1, descending=descending)
        return next(iter(await self._first_page(pages) or ()), None)

    async def entries(self, index: str) -> list[Match[None]] | None:
        request = index_request(index, None, None, None, None)
        return await self._first_page(Pages(query=request, page_size=SAMPLE_KEYS, with_records=False))

    async def has_entries(self, index: str) -> bool | None:
        """Returns whether an index may have any entry, or None if the cluster has not answered."""
        pages = Pages(query=index_request(index, None, None, None, None), page_size=1, with_records=False)
        page = await self._first_page(pages)
        return None if page is None else bool(page) or pages.next_request() is not None

    async def indexes(self) -> dict[str, DeclaredIndex] | None:
        with suppress(RingholdError):
            return await index_listing(self._sender, self._timeout_s)
        return None

    async def _first_records(self, scope: Scope, filter: Filter | None) -> list[Record]:
        from .._core.query_pages import QueryPages, criteria_of, query_request  # loaded on demand, for a fast start

        if scope.index_name is not None and not scope.prefix:
            lookup = index_request(scope.index_name, None, None, None, None, None, scope.hash_tag)
            pages = Pages(query=wire.with_filter(lookup, filter), page_size=SAMPLE_RECORDS, with_records=True)
        elif scope.hash_tag:
            criteria = criteria_of(filter, scope.prefix or b"", scope.hash_tag, allow_scan=True)
            pages = QueryPages(query=query_request(criteria, None, None), page_size=SAMPLE_RECORDS, limit=None)
        else:
            bounds = (scope.prefix, None, None) if scope.prefix else (None, scope.start, scope.end)
            pages = Pages(query=wire.with_filter(wire.scan_request(*bounds), filter), page_size=SAMPLE_RECORDS)
        return [each if isinstance(each, Record) else each.record for each in await self._first_page(pages) or ()]

    async def _first_page(self, pages: Pages) -> list[Any] | None:
        pages.begin(None)
        try:
            with running(None):  # this is not a query of the application's transaction function
                return await next_page(self._sender, pages, self._timeout_s)
        except RingholdError as error:
            if self._is_required and isinstance(error, TRANSIENT_ERRORS):
                raise
            return None


def sample_of(records: Sequence[Record]) -> "RecordSample":
    from .._core.sample_rules import RecordSample  # loaded on demand, for a fast start

    return RecordSample([each.value for each in records])
