# Written by `make client` from _async/collection_queries.py: change that module instead.
"""Runs a collection's query in the terms of its model (P21). See docs/internals/query-execution.md.

A *selection* is the model's filter and order, translated for stored records. The nodes return its *candidates*, and the
client tests their objects if necessary. The translation depends on `allow_scan` and on the cluster's indexes, so a
query has three fallbacks, in this order:

1. When the query is created, `ModelSource` checks that its page token belongs to it.
2. For the first request, `run_planned` finds a filter that an index serves, or begins with that of the token.
3. For each of those filters, `PlannedPages` finds an order that the nodes accept and that is the model's.

*Planned* in these names marks a call that names no index. This is all client code, and no part of the nodes' planner.
"""

import time
from collections.abc import Callable, Hashable, Iterator, Mapping
from contextlib import suppress
from copy import copy
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

from ringhold.api.errors import ConditionNotMet, Conflict, InvalidRequest, Reason, error_for
from ringhold.api.proto.ringhold.v1.kv_pb2 import CONSISTENCY_STALE
from ringhold.api.proto.ringhold.v1.queries_pb2 import QueryRequest, QueryResponse
from ringhold.core.language.arguments import Duration, to_ttl_ms

from ..._blocking.queries import Query, first_result, source_of
from ..._blocking.query_sources import QuerySource, Send, timeout_in
from ..._blocking.run import Result
from ..._blocking.sender import sender_of
from ..._core.conflicts import conflict_pauses
from ..._core.model_mismatch import ModelMismatch
from ..._core.query_pages import criteria_of
from ..._core.wire import copy_message
from ..._transport.channels import now_s
from ...operations import Filter
from ...results import Match, Record
from ..checks import SelectedEntries
from ..options import OnMismatch
from ..queries.continued_filters import ContinuedFilter
from ..queries.orders import ModelOrder
from ..queries.selections import IndexUse, ModelFilter, PlannedSelection
from ..schema.shards import CollectionKeys
from ..writes.patches import ModelPatch
from .collection_indexes import CollectionIndexes
from .collection_matches import (
    Deletion,
    check_readings,
    count_tested,
    counted_in_one_scan,
    keep_matches,
    walk_records,
)

if TYPE_CHECKING:
    from ringhold.core.language.aggregates.notation import Measures
    from ringhold.core.language.aggregates.results import Aggregate

    from ..._blocking.client import Client
    from ..._core.tickets import TurnTicket


SELECTING_OPTIONS = ("allow_scan", "hash_tag", "consistency", "timeout")

AMBIGUOUS_ORDER = "indexes read the fields of the order in different ways"
"""How the nodes refuse an order that several indexes would give. A model has only one reading, so they can sort."""


class ModelRecords(Protocol):
    """The members of a model's key space that its queries and lookups use."""

    client: "Client"
    prefix: bytes
    keys: CollectionKeys
    indexes: CollectionIndexes

    @property
    def patch_objects(self) -> Callable[..., int]: ...

    @property
    def aggregate_objects(self) -> Callable[..., "Aggregate"]: ...

    @property
    def store_patched(self) -> Callable[..., Record]: ...

    def before_write(self) -> None: ...

    def filter_of(self, given: Filter | None) -> ModelFilter: ...

    def patch_of(self, changes: Any, edits: Mapping[str, Any]) -> ModelPatch: ...

    def decoded(self, record: Record) -> Record[Any, Any]: ...

    def converter(self, on_mismatch: OnMismatch, wanted: ModelFilter) -> Callable[[Record], Any]: ...


class ModelSource(QuerySource):
    """The source of a collection's query. It reads the pages of a query for the stored candidates."""

    def __init__(self, *, space: ModelRecords, filter: Filter | None, given: Mapping[str, Any]) -> None:
        options = dict(given)
        order_by, on_mismatch = options.pop("order_by", None), options.pop("on_mismatch", None)
        keys = space.keys
        may_scan = options.get("allow_scan", False)
        token = options.get("page_token")
        self._continued = continued = ContinuedFilter(model=keys.model, given=filter, token=token)
        selection = PlannedSelection(keys=keys, given=continued.given, order_by=order_by, may_scan=may_scan)
        self._has_origin = filter is not None or bool(order_by)

        def begun(criteria: Mapping[str, Any]) -> QuerySource:
            source = source_of(stored_query(space.client, **{**options, **criteria, "page_token": None}))
            source.pages.origin = continued if self._has_origin else None
            if token:  # only now, because the token's checksum is that of the origin
                source.pages.begin(token)
                source.page_token = token
            return source

        try:
            self._stored = stored = begun(selection.criteria())
        except InvalidRequest as error:
            if error.reason != Reason.BAD_PAGE_TOKEN:
                raise
            self._stored = stored = begun(selection.criteria_with_scan())  # of a call with `allow_scan`
        keep_matches(selection.filter, stored.pages)
        self._space = space
        self._keys = keys
        self._indexes = space.indexes
        self._filter = continued.given
        self._selection = selection
        self._options = options
        self._arguments = {"order_by": order_by, "on_mismatch": on_mismatch}
        self.pages = stored.pages
        self.request = stored.request
        self.page_token = stored.page_token
        self._connect()
        self.convert = match_converter(space.converter(on_mismatch, selection.filter), selection.order)
        self.diagnostics = stored.diagnostics
        self.has_filter = filter is not None
        self.allows_scan = stored.allows_scan
        self.set_selects_all(filter in (None, {}, "{}"))

    def _connect(self) -> None:
        """Wraps the stored source's `send` in `PlannedPages`, which may rewrite the filter and the order."""
        planned = PlannedPages(
            indexes=self._indexes,
            selection=self._selection,
            timeout=self._options.get("timeout"),
            first_use=self._continued.first_use,
        )
        self.send = partial(planned.fetch, self._stored.send)
        if self._has_origin:
            self.pages.origin = origin = copy(self._continued)
            origin.current_use = planned.index_use

    def _new_query(self, **changed: Any) -> Query[Any]:
        """Creates the same query again, except for the `changed` arguments."""
        return Query(
            ModelSource(space=self._space, filter=self._filter, given={**self._arguments, **self._options, **changed})
        )

    def _calls(self, options: Mapping[str, Any]) -> "PlannedCalls":
        return PlannedCalls(client=self._space.client, indexes=self._indexes, options=options)

    def fetch(self) -> list[Any] | None:
        page = self._fetch_page(self.pages)
        order = self._selection.order
        if page is None or not order.times:
            return page
        timeout = self._options.get("timeout")
        if times := self._indexes.times_of_order(self._selection, page, self.pages.read_by, timeout):
            may_ascend = order.is_mixed or not order.is_descending
            has_later = may_ascend and bool(self.pages.token_after_page())
            self._indexes.check_order(times, page, self._selection.prefix, has_later=has_later, timeout=timeout)
        return page

    def restarted(self) -> QuerySource:
        """A selection keeps state while it checks results, so it is translated again, except for a simple lookup."""
        if not self._selection.filter.is_lookup:
            return source_of(self._new_query())
        source = self._restarted_with(copy_message(self.request))
        source._connect()
        return source

    def restarted_without_order(self) -> QuerySource:
        return source_of(self._new_query(order_by=None))

    def _count(self) -> int:
        self._indexes.check_key_type(self._keys, self._options.get("timeout"))
        if self._selection.order.condition:  # the query may read the whole index of its order, which serves no count
            return self._calls({**self._options, "allow_scan": True}).count(self._selection)
        if not self._selection.filter.is_plain:
            return self._calls(self._options).count(self._selection)
        return super()._count()

    def _count_by_scan(self) -> int:
        return self._new_query(allow_scan=True, order_by=None, page_token=None).count()

    def delete(self) -> int:
        calls = self._calls({**self._options, "consistency": "linearizable"})
        return calls.delete(self._keys.model, self._selection)

    def patch(self, changes: Any, options: Mapping[str, Any]) -> int:
        return self._space.patch_objects(self._filter, changes, self._with_selection(options))

    def patch_first(self, changes: Any, options: Mapping[str, Any]) -> Record[Any] | None:
        """Loads and patches the first match in the client (P18), and writes it on condition of its version.

        It tries another record only after a write was certainly refused, so it changes at most one (P3).
        """
        space = self._space
        if given := options.keys() & {"request_id", "anchor"}:
            raise TypeError(
                f"the patch_first() of a model takes no {min(given)!r}: pass InDoubt to `resolve` of the client"
            )
        patch = space.patch_of(changes, options)
        keep_ttl = options.get("keep_ttl", True)
        if not patch.paths and keep_ttl:
            raise InvalidRequest(Reason.PATCH_INVALID, "a patch needs fields to change, an edit or a new TTL")
        ttl_s = None if options.get("ttl") is None else to_ttl_ms(options["ttl"]) / 1_000
        timeout_s = sender_of(space.client).core.call_timeout_s(timeout_in(options, self._options.get("timeout")))
        reading = {**self._options, "limit": None, "consistency": "linearizable", "timeout": timeout_s}
        deadline = now_s() + timeout_s
        space.before_write()
        self._check_readings(reading)
        store = partial(space.store_patched, patch=patch, ttl_s=ttl_s, keep_ttl=keep_ttl, timeout=timeout_s)
        ticket = sender_of(space.client).core.ticket()
        store_one = self._store_unreserved if options.get("skip_locked") else self._store_first
        try:
            written = store_one(store, ticket, reading, deadline)
        finally:
            if ticket.addresses:
                with suppress(ValueError, RuntimeError):  # the error of a closed client would hide the write
                    sender_of(space.client).run(ticket.end())
        return None if written is None else space.decoded(written)

    def _store_unreserved(
        self, store: Callable[..., Record], ticket: "TurnTicket", reading: Mapping[str, Any], deadline: float
    ) -> Record | None:
        """Writes the first match that no other worker has reserved. If there is none, it competes for the first."""
        sender = sender_of(self._space.client)
        reservation = ticket.reservation(self._selection.prefix)
        while reservation.may_succeed and now_s() < deadline:
            source = source_of(self._new_query(**reading)).for_patching()
            found = leading_records(source, reservation.candidates)
            if not found:
                if source.pages.is_one_read:
                    return None
                break
            if (reserved := sender.run(reservation.among(found))) is not None:
                with suppress(ConditionNotMet):  # a writer without a reservation was first
                    return store(reserved.key, reserved)
        return self._store_first(store, ticket, reading, deadline)

    def _store_first(
        self, store: Callable[..., Record], ticket: "TurnTicket", reading: Mapping[str, Any], deadline: float
    ) -> Record | None:
        """Writes the first match. After a conflict, workers take turns for it until one has not had to wait."""
        key = self._selection.prefix or b"/"  # the workers of a collection queue on this key
        pauses = conflict_pauses()
        while True:
            if ticket.has_rivals([key]) and not ticket.addresses:
                sender = sender_of(self._space.client)
                has_waited = sender.run(ticket.take_last(key, (now_s() + deadline) / 2))
                ticket.note_rivals(key, are_there=has_waited)
            if (found := self._first_stored(reading, deadline)) is None:
                return None
            try:
                return store(found.key, found)
            except ConditionNotMet:
                if now_s() >= deadline:
                    raise
                ticket.note_rivals(key, are_there=True)
                time.sleep(next(pauses))

    def _check_readings(self, reading: Mapping[str, Any]) -> None:
        selection = self._selection
        selection.filter.check_for_changes()
        if not selection.filter.may_refuse:
            return
        selection = PlannedSelection(keys=self._keys, given=self._filter)  # the order does not matter here

        def check(chosen: PlannedSelection) -> None:
            check_readings(selection.filter, partial(self._calls(reading).candidates, chosen))

        run_planned(self._indexes, selection, check, reading["timeout"])

    def _first_stored(self, reading: Mapping[str, Any], deadline: float) -> Record | None:
        """Returns the first result as it is stored. Returns None only if no object has matched throughout."""
        while True:
            source = source_of(self._new_query(**reading)).for_patching()
            found: Record | None = first_result(source)
            if found is not None:
                return found
            if source.pages.is_one_read or not self._has_match(reading):
                return None
            if now_s() >= deadline:
                raise error_for(Reason.TIMED_OUT, "the matches keep moving in their index; nothing was changed")

    def _has_match(self, reading: Mapping[str, Any]) -> bool:
        """Looks for a match with a walk. It ignores records that do not fit, which the query has reported."""
        wanted = self._selection.filter
        convert = self._space.converter(lambda _: None, wanted)
        calls = self._calls({**reading, "allow_scan": True})  # the index of an order may serve no walk

        def walk(chosen: PlannedSelection) -> bool:
            for page in calls.walk(chosen):
                if any(wanted.may_match(record) and convert(record) for record in page):
                    return True
            return False

        return run_planned(self._indexes, self._selection, walk, reading["timeout"])

    def aggregate(self, measures: "Measures", options: Mapping[str, Any]) -> "Aggregate":
        return self._space.aggregate_objects(measures, self._filter, self._with_selection(options))

    def _with_selection(self, options: Mapping[str, Any]) -> Any:
        timeout = timeout_in(options, self._options.get("timeout"))
        selection = {name: self._options[name] for name in ("allow_scan", "hash_tag") if name in self._options}
        return {**options, **selection, "timeout": timeout}


class PlannedPages:
    """Sends all requests of one query with the filter and the order that the nodes accepted for the first.

    `first_use` is that of the first page, if a page token describes it.
    """

    def __init__(
        self,
        *,
        indexes: CollectionIndexes,
        selection: PlannedSelection,
        timeout: Duration | None,
        first_use: IndexUse | None = None,
    ) -> None:
        self._indexes = indexes
        self._selection = selection
        self._timeout = timeout
        self._continued = None if first_use is None else selection.translated_for(first_use)
        self._accepted: PlannedSelection | None = None  # the translation whose filter the nodes have accepted
        self._filter = ""  # that filter
        self._is_unconverted = False  # whether the accepted order is the fallback of `_in_order`
        self._is_exact = False  # whether it is that of `_in_order_of_model`

    def index_use(self) -> IndexUse | None:
        """That of the translation to which the present page token belongs, if it is known."""
        chosen = self._accepted or self._continued
        return None if chosen is None else chosen.index_use

    def fetch(self, send: Send, request: QueryRequest, accept: Callable[[Any], Any]) -> Any:
        """Fetches a page. It is accepted only at the end, because `run_planned` may discard an answer."""
        return accept(*self.answer(send, request, lambda *answer: answer))

    def answer(self, send: Send, request: QueryRequest, accept: Callable[..., Any]) -> Any:
        """Like `fetch`, for an `accept` that has no effects and so may be called for a discarded answer."""
        with_filter = partial(self._with_filter, send, request, accept)
        if self._accepted is not None and not self._accepted.assumed_indexes:
            return with_filter(self._accepted)
        # After a rebuild of an assumed index, the same filter is accepted with the new id.
        first = self._accepted or self._continued
        return run_planned(self._indexes, self._selection, with_filter, self._timeout, first=first)

    def _with_filter(
        self, send: Send, request: QueryRequest, accept: Callable[..., Any], chosen: PlannedSelection
    ) -> Any:
        selection, chosen = self._selection, chosen.with_own_writes(request.own_writes)

        def advised(page: Any, *merged: Any) -> Any:
            if page.explanation.sorted_by and page.explanation.advice:
                page.explanation.advice = selection.in_own_terms(page.explanation.advice)
            page.warnings[:] = [selection.in_own_terms(each) for each in page.warnings]
            return accept(page, *merged)

        sent = copy_message(request)  # the client's page tokens belong to the original
        sent.criteria.filter = text = self._filter if chosen is self._accepted else self._filter_of(chosen, request)
        chosen.fill(sent.criteria)
        if sent.order_by:
            sent.sort_fields[:] = selection.order.sort_fields
        try:
            page = self._in_order_of_model(send, sent, advised) if sent.order_by else send(sent, accept)
        except Conflict as error:
            if error.reason != Reason.RECORD_NOT_SORTABLE:
                raise
            raise selection.order.unsortable(bytes.fromhex(error.details["key"])) from error
        self._accepted, self._filter = chosen, text
        return page

    def _filter_of(self, chosen: PlannedSelection, request: QueryRequest) -> str:
        return str(request.criteria.filter if chosen is self._selection else chosen.criteria()["filter"])

    def _in_order_of_model(self, send: Send, request: QueryRequest, accept: Callable[..., Any]) -> Any:
        """Sends the request. If the index that has given the order misplaces a match, has the nodes sort instead."""
        order, pages, refusal = self._selection.order, [], None

        def noted(page: QueryResponse, *merged: Any) -> Any:
            pages.append(page)
            return accept(page, *merged)

        if not self._is_exact:
            try:
                answer = self._in_order(send, request, noted)
            except InvalidRequest as error:
                if error.reason != Reason.BAD_PAGE_TOKEN and AMBIGUOUS_ORDER not in error.message:
                    raise
                refusal = error  # a token may be of such a sort
            else:
                if request.page_token or not self._misplaces_match(request, pages[-1]):
                    return answer
        exact = copy_message(request)
        exact.order_by[:], exact.sort_fields[:] = order.unindexed
        try:
            answer = send(exact, accept)
        except InvalidRequest as error:
            if refusal is not None and error.reason in (Reason.BAD_PAGE_TOKEN, Reason.QUERY_INVALID):
                raise refusal from None
            if error.reason == Reason.INDEX_NEEDED:
                raise self._indexes.with_misordering(error, self._selection, self._timeout) from None
            raise
        self._is_exact, self._is_unconverted = True, False
        return answer

    def _misplaces_match(self, request: QueryRequest, page: QueryResponse) -> bool:
        """Whether the index of a first page has a match elsewhere than its object belongs (misplaced_records.py)."""
        has_match = partial(self._indexes.has_match, request, timeout=self._timeout)
        for each in self._indexes.misplacements_in(page, self._selection, self._timeout):
            if has_match(each.records):
                for lower in each.matters_beside:
                    if has_match(lower):
                        return True
                if not each.matters_beside:
                    return True
        return False

    def _in_order(self, send: Send, request: QueryRequest, accept: Callable[[Any], Any]) -> Any:
        """Sends the request. If its order is refused, tries an index that has the fields without their conversions."""
        order = self._selection.order
        if not order.may_be_unconverted:
            return send(request, accept)
        unconverted = copy_message(request)
        unconverted.order_by[:] = order.unconverted
        unconverted.never_sort = True
        if self._is_unconverted:
            return send(unconverted, accept)
        by_index = copy_message(request)
        # An application with such an index would otherwise begin each call with a sort that is beyond the limit.
        by_index.never_sort = not request.page_token and self._indexes.has_unconverted(self._selection, self._timeout)
        try:
            return send(by_index, accept)
        except InvalidRequest as error:
            if error.reason not in (Reason.INDEX_NEEDED, Reason.BAD_PAGE_TOKEN):
                raise
            try:
                page = send(unconverted, accept)
            except InvalidRequest:
                if by_index.never_sort:
                    return send(request, accept)
                raise error from None  # it proposes the better index
        self._is_unconverted = True
        return page


class PlannedCalls:
    """Reads, counts and deletes all candidates of a selection, with the `options` of one call but without its limit."""

    def __init__(self, *, client: "Client", indexes: CollectionIndexes, options: Mapping[str, Any]) -> None:
        self._client = client
        self._indexes = indexes
        self._options = {name: options[name] for name in SELECTING_OPTIONS if name in options}
        self._timeout: Duration | None = options.get("timeout")

    def query(self, selection: PlannedSelection, stored_filter: Any) -> Query[Record]:
        """Returns an unordered query for the records under the selection's prefix that match `stored_filter`."""
        text = selection.with_order(stored_filter)
        options = {**self._options, "allow_scan": True} if selection.index_use.scans else self._options
        results = stored_query(self._client, filter=text, prefix=selection.prefix, **options)
        source_of(results).assume_indexes(selection.assumed_indexes)
        return results

    def candidates(self, chosen: PlannedSelection) -> Query[Record]:
        return self.query(chosen, chosen.filter.sent)

    def walk(self, chosen: PlannedSelection) -> Iterator[list[Record]]:
        """Returns pages with each candidate once, even if it moves in its index."""
        allow_scan = self._options.get("allow_scan", False)
        criteria = criteria_of(chosen.criteria()["filter"], chosen.prefix, self._options.get("hash_tag"), allow_scan)
        chosen.fill(criteria)
        request = QueryRequest(criteria=criteria, limit=1)
        if (consistency := self._options.get("consistency", "linearizable")) == "stale":
            request.consistency = CONSISTENCY_STALE
        return walk_records(self._client, request, self._timeout, consistency)

    def count(self, selection: PlannedSelection) -> int:
        """Counts the matching objects. The nodes count them unless the client has to test some candidates."""

        def count(chosen: PlannedSelection) -> int:

            is_stale = self._options.get("consistency") == "stale"
            if self._options.get("allow_scan") and not (
                is_stale or chosen.may_use_index or self._options.get("hash_tag")
            ):
                total = counted_in_one_scan(self._client, chosen.filter, chosen.prefix, self._timeout)
                if total is not None:
                    return total
            candidates = partial(self.walk, chosen)
            return count_tested(chosen.filter, lambda text: self.query(chosen, text).count(), candidates)

        return run_planned(self._indexes, selection, count, self._timeout)

    def delete(self, model: type, selection: PlannedSelection) -> int:
        """Deletes the matching objects. See `Collection.delete_range` for records that do not fit."""
        selection.filter.check_for_changes()

        def delete(chosen: PlannedSelection) -> int:
            if selection.filter.is_plain:
                return self.query(chosen, chosen.criteria()["filter"]).delete()
            check_readings(selection.filter, partial(self.candidates, chosen))
            is_meant = partial(SelectedEntries(model, ()).is_to_be_deleted, selection.filter)
            deletion = Deletion(client=self._client, is_meant=is_meant, timeout=self._timeout)
            return deletion.run(partial(self.walk, chosen))

        return run_planned(self._indexes, selection, delete, self._timeout, writes=True)


def run_planned(
    indexes: CollectionIndexes,
    selection: PlannedSelection,
    call: Callable[[PlannedSelection], Result],
    timeout: Duration | None,
    *,
    writes: bool = False,
    first: PlannedSelection | None = None,
) -> Result:
    """Runs `call` with one translation of the selection after another, until the nodes accept one.

    Unless the `first` is given, it suits the recently listed indexes. Those may have changed, so the next suits a new
    listing. A rejected page token may be of 0.12.0, or belong to the model's own indexes. Last comes
    what a view can do only by scanning.
    """
    indexes.before_query(timeout, writes=writes)
    chosen = first or (indexes.with_recent(selection, timeout) if selection.depends_on_indexes else selection)
    if first is None and chosen.index_use.adds_shard_key and indexes.may_have_earlier_clients():
        chosen = indexes.for_earlier_token(selection)  # so that they can continue its pages
    refused: set[Hashable] = set()
    may_scan = True
    while True:
        try:
            result = call(chosen)
            if first is None:  # between pages, any write that moves an entry may hide its record
                indexes.repeat_probes(chosen, timeout, writes=writes)
            return result
        except InvalidRequest as error:
            if error.reason not in (Reason.INDEX_NEEDED, Reason.BAD_PAGE_TOKEN):
                raise
            refused.add(chosen.request_key)
            others = [indexes.with_present(selection, timeout)] if selection.depends_on_indexes else []
            others += [indexes.for_earlier_token(selection), selection] if error.reason == Reason.BAD_PAGE_TOKEN else []
            if may_scan and refused.issuperset(each.request_key for each in others):
                others, may_scan = indexes.with_scans(selection, timeout), False
            if not (others := [each for each in others if each.request_key not in refused]):
                raise _with_advice(error, selection) from None
            chosen = others[0]


def _with_advice(error: InvalidRequest, selection: PlannedSelection) -> InvalidRequest:
    if error.reason != Reason.INDEX_NEEDED:
        return error
    return InvalidRequest(error.reason, selection.in_own_terms(error.message), error.details)


def stored_query(client: "Client", **arguments: Any) -> Query[Record]:
    """Returns the client's query for a filter that a model has translated."""
    results = client.query(**arguments)
    source = source_of(results)
    source.set_selects_all(False)  # the client may test more than it sends
    return results


def match_converter(convert: Callable[[Record], Any], order: ModelOrder) -> Callable[[Match[Record]], Any]:
    """Returns a function that converts the record of each match, and checks that the objects arrive in `order`."""

    def in_order(match: Match[Record]) -> Any:
        if (found := convert(match.record)) is not None:
            order.check_next(found.value, match.record.key)
        return found

    return in_order if order.paths else lambda match: convert(match.record)


def leading_records(source: QuerySource, count: int) -> list[Record]:
    """Returns up to `count` results of an unread source. A record that does not fit raises only if it is first."""
    found: list[Record] = []
    source.pages.begin_with(count)
    results: Query[Record] = Query(source)
    try:
        for record in results:
            found.append(record)
            if len(found) == count:
                break
    except ModelMismatch:
        if not found:
            raise
    return found
