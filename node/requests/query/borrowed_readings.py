"""Lets a filter and an aggregate read numbers and zones as the indexes on their prefix declare them.

A call *borrows* two things: `:number`, for numeric operands and measures, and the zone of times without an offset. Only
ready indexes without a filter lend, and only if they agree. The gateway rewrites the request once, so that planners and
leaders see an ordinary one that names its readings. A request with `as_written` borrows nothing.
See docs/internals/query-execution.md.

A page token is bound to the rewritten request, and so keeps its readings without storing them: a later page tries the
likely ones until the token fits. A refused token has no effect. The same holds for the request id of a PatchFirst.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from copy import copy
from dataclasses import replace
from functools import cached_property
from itertools import islice
from operator import attrgetter
from typing import Any, NamedTuple

from ringhold.api.errors import Reason, RingholdError
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.language.aggregates.aggregations import Field, Function, check_sizes
from ringhold.core.language.filters.conditions import paths_of
from ringhold.core.language.filters.parsing import HAS_OFFSET, parse_filter
from ringhold.core.language.filters.readings import (
    FieldReading,
    Readings,
    agreed_readings,
    may_lend,
    read_as,
    without_positions,
)
from ringhold.core.language.indexes.conversions import Conversion
from ringhold.core.language.indexes.index_fields import IndexField, own_path
from ringhold.core.language.indexes.time_zones import TimeZone
from ringhold.core.language.keys import prefix_end
from ringhold.core.language.values.paths import Path
from ringhold.core.wire.filtered import selection_in
from ringhold.core.wire.page_token import TokenOfOtherQuery
from ringhold.node.state.reading.assumed_indexes import CatalogDiffers
from ringhold.node.state.statemachine.query_spec import NO_INDEX, PageLimits, QuerySpec, Source
from ringhold.node.state.storage.keyspace import NOTHING
from ringhold.ring.feature_levels import BORROWED_READINGS_LEVEL
from ringhold.ring.topology import Topology

from ..router.records import is_stale
from .execution.scan_pages import selected_groups, selected_keys
from .execution.scatter_gather import ScatterGather
from .planning import criteria_planning, named_index_planning
from .planning.planner import Planner
from .planning.plans import KnownCatalog, KnownIndex, Reading, probe_of

TRIED_READINGS_MAX = 8
"""How many readings a token is tried with. Each costs the parsing of a filter."""

UTC_ZONE = TimeZone("UTC")


class Declaration(NamedTuple):
    """A field of an index that covers all records of a call."""

    known: KnownIndex
    field: IndexField


class Borrower:
    """A request, with the paths that it leaves `open` to a reading, each with the conversions that would matter."""

    def __init__(self, request: Any) -> None:
        self.request = request
        self.selection = selection_in(request)
        """The part of the request that has its filter."""
        self.filter = parse_filter(self.selection.filter or "{}")
        self.open: Mapping[Path, set[Conversion]] = self.filter.open_paths
        if isinstance(request, queries_pb2.AggregateRequest):
            self.open = self._with_open_fields(request)

    def _with_open_fields(self, request: queries_pb2.AggregateRequest) -> Mapping[Path, set[Conversion]]:
        aggregation = request.aggregation
        check_sizes(len(aggregation.group_by), len(aggregation.measures))
        found = defaultdict(set, {path: set(each) for path, each in self.open.items()})
        for field in map(Field.parse, [*aggregation.group_by, *(each.field for each in aggregation.measures)]):
            if field.stored.zone is None and field.stored.conversion in (None, Conversion.DATETIME):
                found[own_path(field.stored)].add(field.stored.conversion or Conversion.NUMBER)
        return found

    def reading_as(self, readings: Readings) -> Any:
        """The request with these readings. Raises InvalidRequest if its filter has no room for them."""
        if not readings:
            return self.request
        request = copy(self.request)
        if not self.filter.open_paths.keys().isdisjoint(readings):
            selection_in(request).filter = read_as(self.filter, readings).text
        if isinstance(request, queries_pb2.AggregateRequest):
            aggregation = request.aggregation
            aggregation.group_by[:] = [_field_with(each, readings, None) for each in aggregation.group_by]
            for measure in aggregation.measures:
                measure.field = _field_with(measure.field, readings, measure.function)
        return request

    def declarations(self, catalog: KnownCatalog) -> dict[Path, list[Declaration]]:
        """For each open path that an index could lend a reading to, what all indexes on the prefix say about it."""
        found = {}
        for path, conversions in self.open.items():
            fields = catalog.fields_by_path.get(path) or catalog.fields_by_path.get(without_positions(path), ())
            covering = [Declaration(*each) for each in fields if self._is_covered(each[0], catalog)]
            if any(_lent_by(each.field) and each.field.conversion in conversions for each in covering):
                found[path] = covering
        return found

    def _is_covered(self, index: KnownIndex, catalog: KnownCatalog) -> bool:
        definition, selection = index.definition, self.selection
        if not may_lend(definition) or index.id in catalog.failed:
            return False
        if isinstance(selection, queries_pb2.Criteria):
            return selection.prefix.startswith(definition.prefix)
        if isinstance(selection, kv_pb2.GetByIndexRequest):
            named = catalog.by_name.get(selection.index)
            return (named.definition.prefix if named else b"").startswith(definition.prefix)
        start, end = selected_keys(selection)
        limit = prefix_end(definition.prefix)
        return start.startswith(definition.prefix) and (not limit or b"" < end <= limit)

    def is_checked_by_leaders(self, catalog: KnownCatalog) -> bool:
        """Whether the call has no effect, and ends only after its leaders have sent any later catalog."""
        if not hasattr(self.request, "criteria") or isinstance(self.request, queries_pb2.PatchFirstRequest):
            return False
        if self.filter.equality is not None:
            return True
        # The claim of a unique value answers alone, whatever other indexes there are.
        unique = [it.definition for it in catalog.by_prefix.on_key(self.selection.prefix) if it.definition.unique]
        names = {path[0] for path in paths_of(self.filter.root)} if unique else ()
        return not any(own_path(each.fields[0])[0] in names for each in unique)

    def groups(self, topology: Topology) -> Sequence[int]:
        match self.selection:
            case queries_pb2.Criteria():
                return criteria_planning.asked_groups(self.selection, topology)
            case kv_pb2.GetByIndexRequest():
                return named_index_planning.asked_groups(self.selection, topology)
            case kv_pb2.DeleteRangeRequest():
                return selected_groups(kv_pb2.ScanRequest(prefix=self.selection.prefix), topology)
        return selected_groups(self.selection, topology)

    @cached_property
    def consistency(self) -> Reading:
        request = self.request
        return Reading(
            is_stale(getattr(request, "consistency", kv_pb2.CONSISTENCY_UNSPECIFIED)),
            getattr(request, "allow_partial", False),
        )


class Lenders:
    """Runs the calls of one gateway with the readings that they borrow."""

    def __init__(self, *, scatter_gather: ScatterGather, planner: Planner, topology: Callable[[], Topology]) -> None:
        self._scatter_gather = scatter_gather
        self._planner = planner
        self._topology = topology
        self._ready_groups: dict[int, set[int]] = {}
        """By `token_id`, the groups in which an index is known to be ready. Only a drop ends that."""

    def run[Request, Response](
        self, request: Request, call: Callable[[Request], Awaitable[Response]], deadline: float
    ) -> Awaitable[Response]:
        """Return what `call` answers to the rewritten request. Raises InvalidRequest, and as `ScatterGather.gather`."""
        if selection_in(request).as_written:
            return call(request)
        borrower = Borrower(_without_probe(request))
        if not borrower.open:
            return call(borrower.request)
        if getattr(request, "page_token", b""):
            return self._continue(borrower, call, deadline)
        return self._begin(borrower, call, deadline)

    async def _begin[Response](
        self, borrower: Borrower, call: Callable[[Any], Awaitable[Response]], deadline: float
    ) -> Response:
        if self._topology().feature_level < BORROWED_READINGS_LEVEL:
            return await call(borrower.request)
        if not borrower.is_checked_by_leaders(self._planner.catalog):
            await self._refresh(borrower, deadline)
            readings = await self._lent(borrower, deadline)
            if isinstance(borrower.request, queries_pb2.PatchFirstRequest) and borrower.request.request_id:
                return await self._first_fitting(borrower, call, readings)  # an earlier attempt may have had others
            return await call(borrower.reading_as(readings))
        # Usually the catalog is current, so the call does not wait to find that out.
        version = self._planner.catalog.version
        readings = await self._lent(borrower, deadline)
        try:
            response = await call(borrower.reading_as(readings))
        except RingholdError:
            if self._planner.catalog.version == version or (later := await self._lent(borrower, deadline)) == readings:
                raise
        else:
            if self._planner.catalog.version == version or (later := await self._lent(borrower, deadline)) == readings:
                return response
        return await call(borrower.reading_as(later))

    async def _continue[Response](
        self, borrower: Borrower, call: Callable[[Any], Awaitable[Response]], deadline: float
    ) -> Response:
        """Answer a later page. Its token may be from a gateway that knows a later catalog, or a higher level."""
        catalog = self._planner.catalog
        try:
            return await self._first_fitting(borrower, call, _agreed(borrower.declarations(catalog)))
        except RingholdError as error:
            if not _is_of_other_request(error):
                raise
            await self._refresh(borrower, deadline)
            if self._planner.catalog.version == catalog.version:
                raise
        return await self._first_fitting(borrower, call, _agreed(borrower.declarations(self._planner.catalog)))

    async def _first_fitting[Response](
        self, borrower: Borrower, call: Callable[[Any], Awaitable[Response]], likely: Readings
    ) -> Response:
        """Answer with the readings that the request's token or id belongs to. If none fit, raise the first refusal."""
        refusals = []
        for readings in islice(_likely_first(likely, borrower, self._planner.catalog), TRIED_READINGS_MAX):
            try:
                return await call(borrower.reading_as(readings))
            except RingholdError as error:
                if not _is_of_other_request(error):
                    raise
                refusals.append(error)
        raise refusals[0]

    async def _lent(self, borrower: Borrower, deadline: float) -> Readings:
        """The readings on which the ready indexes agree."""
        catalog = self._planner.catalog
        declared = borrower.declarations(catalog)
        indexes = {each.known.id: each.known for of_path in declared.values() for each in of_path}
        ready = {number for number, index in indexes.items() if await self._is_ready(index, borrower, deadline)}
        if len(ready) < len(indexes) and self._planner.catalog.version > catalog.version:  # it may have a successor
            return await self._lent(borrower, deadline)
        return _agreed({path: [it for it in each if it.known.id in ready] for path, each in declared.items()})

    async def _is_ready(self, index: KnownIndex, borrower: Borrower, deadline: float) -> bool:
        """Whether an index is ready in all groups of a call. A catalog only has its state in one, at some time."""
        known = self._ready_groups.get(index.token_id, set())
        if len(known) == self._topology().partitions:
            return True
        groups = self._one_group(borrower) if borrower.consistency.allows_partial else borrower.groups(self._topology())
        if unknown := [group for group in groups if group not in known]:
            name = index.definition.name
            if (missing := await self._probe(unknown, probe_of([name], {name: index}), borrower, deadline)) is None:
                return False
            ids = self._planner.catalog.ids
            self._ready_groups = {number: each for number, each in self._ready_groups.items() if number in ids}
            self._ready_groups.setdefault(index.token_id, set()).update(set(unknown).difference(missing))
        return True

    async def _refresh(self, borrower: Borrower, deadline: float) -> None:
        """Fetch a later catalog, if there is one. Any group will do, because each has every index that is ready."""
        version, groups = self._planner.catalog.version, self._one_group(borrower)
        if not self._scatter_gather.local_queries.has_no_catalog_after(version, groups):
            source = Source(NO_INDEX, NOTHING, outdated_from=version + 1)
            await self._probe(groups, QuerySpec(source, PageLimits(matches_max=1, bytes_max=1)), borrower, deadline)

    def _one_group(self, borrower: Borrower) -> Sequence[int]:
        """One of the groups that the call needs anyway, if possible one that this node leads."""
        groups, has_lease = borrower.groups(self._topology()), self._scatter_gather.router.groups.has_read_lease
        return [next(filter(has_lease, groups), groups[0])]

    async def _probe(
        self, groups: Sequence[int], spec: QuerySpec, borrower: Borrower, deadline: float
    ) -> Sequence[int] | None:
        """Returns the groups that a partial read has left out, or None if one has other indexes than `spec` assumes."""
        try:
            return (await self._scatter_gather.gather(groups, spec, borrower.consistency, deadline)).missing
        except CatalogDiffers as differs:
            if differs.catalog.catalog.version > self._planner.catalog.version:
                self._planner.catalog = KnownCatalog(differs.catalog)
            return None


def _without_probe(request: Any) -> Any:
    """Respells the operand HAS_OFFSET, by which a filter would take a time without an offset for a miss."""
    holders: list[tuple[Callable[[Any], Any], str]] = [(selection_in, "filter")]
    if isinstance(request, queries_pb2.AggregateRequest):
        holders.append((attrgetter("aggregation"), "refuse_if"))
    for holder_in, name in holders:
        if HAS_OFFSET in (text := parse_filter(getattr(holder_in(request), name) or "{}").text):
            request = copy(request)
            setattr(holder_in(request), name, text.replace(HAS_OFFSET, HAS_OFFSET.replace("Z", "+00:00")))
    return request


def _is_of_other_request(error: RingholdError) -> bool:
    return error.reason == Reason.REQUEST_ID_REUSED or isinstance(error, TokenOfOtherQuery)


def _lent_by(field: IndexField) -> FieldReading | None:
    return Conversion.NUMBER if field.conversion is Conversion.NUMBER else field.zone


def _agreed(declared: Mapping[Path, Sequence[Declaration]]) -> Readings:
    by_age = {path: sorted(each, key=lambda it: it.known.token_id) for path, each in declared.items()}
    return agreed_readings({path: [it.field for it in each] for path, each in by_age.items()})


def _likely_first(likely: Readings, borrower: Borrower, catalog: KnownCatalog) -> Iterator[Readings]:
    """The readings that a call may have begun with: the `likely` ones, none, and those that differ in one field."""
    yield likely
    if likely:
        yield {}
    declared = borrower.declarations(catalog)
    for path in sorted(borrower.open, key=lambda each: each not in declared):
        options: list[FieldReading | None] = [None, *(each.field.zone for each in declared.get(path, ()))]
        if Conversion.NUMBER in borrower.open[path]:
            options.append(Conversion.NUMBER)
        for reading in dict.fromkeys(options):
            changed = {name: each for name, each in {**likely, path: reading}.items() if each is not None}
            if changed and changed != likely:
                yield changed


def _field_with(text: str, readings: Readings, function: int | None) -> str:
    """A field of an aggregate with its reading. A group has no `function`, and keeps "1" and 1 apart."""
    field = Field.parse(text)
    stored, reading = field.stored, readings.get(own_path(field.stored))
    if reading is Conversion.NUMBER and stored.conversion is None and function not in (None, Function.COUNT):
        return str(replace(field, stored=replace(stored, conversion=reading)))
    is_open = stored.conversion is Conversion.DATETIME and stored.zone is None
    # Another zone would also move the limits of a period, which are in UTC unless the call says otherwise.
    if is_open and isinstance(reading, TimeZone) and (field.period is None or reading == UTC_ZONE):
        return str(replace(field, stored=replace(stored, zone=reading)))
    return text
