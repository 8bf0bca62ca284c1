# Written by `make client` from _async/queries.py: change that module instead.
"""The object of a query whose index the cluster chooses. See docs/guide/queries.md."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, TypeAlias, Unpack, cast

from ..._internal.arguments import Duration, check_bool
from ..._internal.indexes.sort_orders import GAP_CAUSES
from ..._internal.program_warnings import warn_program
from ...errors import InvalidRequest, Reason
from ...proto.ringhold.v1.queries_pb2 import QueryRequest, QueryResponse
from .._core.outside_calls import acting_on_matches
from .._core.wire import copy_message
from ..operations import Fields, PatchFirstOptions, QueryPatchOptions, check_patch_ttl
from ..results import QueryExplanation, Record
from .diagnostics import Diagnostics
from .iterators import Item, Results
from .paging import fetch_and_resize, warn_of_moving_records
from .query_actions import Actions

if TYPE_CHECKING:
    from ..._internal.aggregates.notation import Measures
    from ..._internal.aggregates.results import Aggregate
    from .._core.query_pages import QueryPages

Send: TypeAlias = Callable[[QueryRequest, Callable[..., Any]], Any]
"""Sends a request, and returns what a function makes of the response."""

COUNT_SCANS = (
    f"count() scans all records under the prefix, because {GAP_CAUSES}. "
    "Otherwise pass allow_scan, or give the field a value or a range in the filter"
)


class Query(Results[Item]):
    """An iterator over the records that match a filter. Its methods run the query again without advancing it."""

    _anew: "Callable[..., Query[Any]] | None" = None
    """Makes the same query again, but for some arguments. A collection sets it, as it checks its results with state."""

    _is_lookup = False
    """A collection's lookup of one value has no such state, so `first` need not translate the filter again."""

    _new_wrapper: Callable[[], Callable[..., Any]] | None = None
    _diagnostics: Diagnostics

    def __init__(
        self,
        *,
        pages: "QueryPages",
        page_token: str | None,
        send: Send,
        actions: Actions,
        diagnostics: Diagnostics,
    ) -> None:
        super().__init__(pages, partial(fetch_page, send, pages, diagnostics))
        self._convert = lambda match: match.record
        self._query_pages = pages
        self._request = copy_message(pages.request)
        self._allows_scan = self._request.criteria.allow_scan
        self._selects_all = False
        self._set_selects_all(self._request.criteria.filter in ("", "{}"))
        self._page_token = page_token
        self._send = self._unwrapped_send = send
        self._actions = actions
        self._diagnostics = diagnostics
        self._count: Callable[[], int] | None = None
        """A collection sets it if the nodes can't count alone."""
        pages.begin(page_token)

    def first(self) -> Item | None:
        """Fetches and returns only the first result, or None. It respects the order, limit, offset and page token."""
        if self._anew is None or self._is_lookup:
            return self._restarted(copy_message(self._request))._only_first()
        return self._anew()._only_first()

    def exists(self) -> bool:
        """Returns whether the query has a `first` result."""
        if not self._selects_all or self._page_token:
            return self.first() is not None
        if self._anew is None:  # any record will do, and a sort of all has a limit
            request = copy_message(self._request)
            request.ClearField("order_by")
            results = self._restarted(request)
        else:
            results = self._anew(order_by=None)
        return results._only_first() is not None

    def count(self) -> int:
        """Returns the number of all records that match, whatever the order, limit, offset and page token.

        The nodes count them page by page, and send no records, unless a collection must test their objects.
        """
        request = QueryRequest(criteria=self._request.criteria, consistency=self._request.consistency, count_only=True)
        if self._request.order_by:
            request.counted_order = self._request.order_by[0]
        try:
            if self._count is not None:
                return self._count()
            return self._count_pages(request)
        except InvalidRequest as error:
            if error.reason != Reason.INDEX_NEEDED or not self._can_be_listed():
                raise
        warn_program(COUNT_SCANS)
        if self._anew is not None:
            return self._anew(allow_scan=True, order_by=None, page_token=None).count()
        request.criteria.allow_scan = True
        request.page_token = b""
        return self._count_pages(request)

    def _can_be_listed(self) -> bool:
        """If the index of a `$ne: None` may lack a match, the nodes refuse the count, but scan for the records."""
        request = copy_message(self._request)
        request.limit = 1
        try:
            self._send(request, lambda *_: None)
        except InvalidRequest as error:
            if error.reason != Reason.INDEX_NEEDED:
                raise
            return False
        return True

    def _count_pages(self, request: QueryRequest) -> int:
        count = 0
        while True:
            page: QueryResponse = self._send(request, lambda response, _matches=(): response)
            count += page.count
            if not page.next_page_token:
                self._diagnostics.after_result(count)
                return count
            if not request.page_token:
                warn_of_moving_records(self._diagnostics.sender)
            request.page_token = page.next_page_token

    def delete(self) -> int:
        """Deletes all matching records, rechecking each as it is deleted, and returns their number.

        The query needs a filter, and must have no order, limit, offset or page token. The call is not atomic.
        """
        self._check_has_filter("delete")
        self._refuse("delete() removes all matches", self._order_and_window())
        with self._acting_on_matches(writes=True):
            deleted = self._actions.delete()
            if not deleted:
                self._end()
        return deleted

    def patch(self, changes: Fields | None = None, /, **options: Unpack[QueryPatchOptions]) -> int:
        """Patches each matching record once, rechecking it as it is patched, and returns the number of records.

        It takes the same changes as `patch` on the client, view or collection. `dry_run` only counts. The query needs a
        filter, and must have no order, limit, offset or page token.

        `timeout` applies to each page, after which `on_progress` receives a `PatchProgress`. An interrupted call raises
        PartlyPatched with a `resume_token` that continues it. PartlyPatched is also raised at the end if some records
        could not be patched, unless you pass `on_refused` to receive each key and its error.
        """
        check_names("patch", options, QueryPatchOptions.__optional_keys__)
        self._check_has_filter("patch")
        self._refuse("patch() changes all matches", self._order_and_window())
        with self._acting_on_matches(writes=not options.get("dry_run")):
            return self._actions.patch(changes, options)

    def patch_first(
        self, changes: Fields | None = None, /, *, skip_locked: bool = False, **options: Unpack[PatchFirstOptions]
    ) -> Item | None:
        """Atomically patches the first match and returns the updated record, or None if nothing matches.

        If the patched record no longer matches, no two calls get the same record, so workers can use this to take jobs
        from a queue. It takes the same changes as `patch` on the client, view or collection. The query needs a filter,
        and must have no offset, page token, fields or limit of 0.

        With `skip_locked=True`, concurrent calls patch different matches instead of waiting for each other, so they
        follow the order only approximately.

        If the first match cannot be patched, the call raises that error and changes nothing. See `Client.set` for
        InDoubt. A collection does not accept `request_id` or `anchor`.
        """
        check_names("patch_first", options, PatchFirstOptions.__optional_keys__ | {"skip_locked"})
        given = {**options, "skip_locked": check_bool("skip_locked", skip_locked)}
        check_patch_ttl(options.get("ttl"), options.get("keep_ttl", True))
        self._check_has_filter("patch")
        unheeded = {"order_by": False, "limit": False, "limit of 0": self._query_pages.limit == 0}
        unheeded["fields"] = bool(self._request.fields)
        self._refuse("patch_first() changes and returns the first match", self._order_and_window() | unheeded)
        with self._acting_on_matches(writes=True):
            return cast("Item | None", self._actions.patch_first(self._request.order_by, changes, given))

    def aggregate(
        self,
        measures: "Measures",
        *,
        group_by: str | Sequence[str] = (),
        skip_invalid: bool = False,
        groups_max: int | None = None,
        timeout: Duration | None = None,
    ) -> "Aggregate":
        """Computes `measures` of all matches, in total and by the fields of `group_by`. See `Client.aggregate`.

        The query must have no order, limit, offset or page token.
        """
        self._refuse("aggregate() covers all matches", self._order_and_window())
        options = {"group_by": group_by, "skip_invalid": skip_invalid, "groups_max": groups_max, "timeout": timeout}
        return self._actions.aggregate(measures, options)

    def explain(self) -> QueryExplanation:
        """Runs the query up to its `limit`, or else for `page_size` results, and returns how they were found."""
        pages = self._query_pages.explaining(copy_message(self._request))
        pages.begin(self._page_token)
        while fetch_page(self._send, pages, self._diagnostics) is not None:
            pass
        assert pages.explanation is not None, "there is always a first page"
        return replace(pages.explanation, advice=self._diagnostics.sender.runnable(pages.explanation.advice))

    def _set_selects_all(self, selects_all: bool) -> None:
        """No index could narrow a read of all records, so it needs no `allow_scan`. Deletes and patches still do.

        A collection calls it too, because it may test more than the filter that it sends.
        """
        if selects_all != self._selects_all:
            self._selects_all = selects_all
            for request in (self._request, self._query_pages.request):
                request.criteria.allow_scan = self._allows_scan or selects_all

    def _first_as_stored(self) -> Record | None:
        """The record of the first result, as the client has read it. It uses up a new query. Collections use it."""
        return self._as_stored()._only_first()

    def _as_stored(self) -> "Query[Record]":
        """Makes a new query return the records of its results."""
        self._set_selects_all(False)  # the record is about to be patched
        convert = self._convert
        assert convert is not None, "the items of its pages are matches"
        self._converted(lambda match: None if convert(match) is None else match.record)
        return cast("Query[Record]", self)

    def _only_first(self) -> Item | None:
        """It uses up a new query."""
        self._query_pages.begin_with(1)
        for first in self:
            return first
        return None

    def _restarted(self, request: QueryRequest) -> "Query[Item]":
        results: Query[Item] = Query(
            pages=self._query_pages.restarted(request),
            page_token=self._page_token,
            send=self._unwrapped_send,
            actions=self._actions,
            diagnostics=self._diagnostics,
        )
        results._convert = self._convert
        if self._new_wrapper is not None:
            results._sent_through(self._new_wrapper)
        return results

    def _acting_on_matches(self, *, writes: bool) -> AbstractContextManager[None]:
        return acting_on_matches(self._diagnostics.sender.core.routing, self._request.criteria.prefix, writes=writes)

    def _order_and_window(self) -> dict[str, bool]:
        """By the arguments of `query`: whether each is given."""
        return {
            "order_by": bool(self._request.order_by),
            "limit": self._query_pages.limit is not None,
            "offset": bool(self._query_pages.offset),
            "page_token": bool(self._page_token),
        }

    def _check_has_filter(self, action: str) -> None:
        """None would select all records, and is often a variable that was not set."""
        if not self._actions.has_filter:
            raise InvalidRequest(Reason.FILTER_INVALID, f"a {action} needs a filter; {{}} matches all records")

    @staticmethod
    def _refuse(reason: str, given: Mapping[str, bool]) -> None:
        if names := [name for name, is_given in given.items() if is_given]:
            raise InvalidRequest(Reason.QUERY_INVALID, f"{reason}: its query takes no {' and no '.join(names)}")

    def _of_records(self, convert: Callable[[Any], Any]) -> "Query[Any]":
        """From now on returns what `convert` makes of each record, unless that is None. Views use it."""
        self._convert = lambda match: convert(match.record)
        return self

    def _sent_through(self, new_wrapper: Callable[[], Callable[..., Any]]) -> None:
        """From now on calls a wrapper with the function that sends, and with its arguments. Collections use it.

        A restarted query gets its own wrapper.
        """
        self._new_wrapper = new_wrapper
        self._send = partial(new_wrapper(), self._unwrapped_send)
        self._fetch = partial(fetch_page, self._send, self._query_pages, self._diagnostics)


def check_names(method: str, options: Mapping[str, object], known: frozenset[str]) -> None:
    """An option that selects records would replace that of the query."""
    if unknown := options.keys() - known:
        raise TypeError(f"{method}() of a query has no option {min(unknown)!r}; it has {', '.join(sorted(known))}")


def fetch_page(send: Send, pages: "QueryPages", diagnostics: Diagnostics) -> list[Any] | None:
    def fetch() -> list[Any] | None:
        return None if pages.next_request() is None else send(pages.request, pages.accept)

    if (items := fetch_and_resize(pages, fetch)) is None:
        return None
    if warnings := pages.new_warnings():
        diagnostics.relay(warnings, pages.request.order_by)
    diagnostics.after_page(pages.request, items)
    return items
