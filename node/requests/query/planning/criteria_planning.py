"""Plans a request with *criteria* (a filter, a key prefix and a hash tag): chooses the best index, or a scan (P19).

The gateway plans by the catalog that it has last seen. The query names the version of that catalog, and a leader that
has a later one sends it instead of an answer. So an index that was ready before a call is considered for it, and no
call pays for that while nothing changes. See docs/internals/query-execution.md.
"""

from collections.abc import Callable, Hashable, Mapping, Sequence
from copy import copy
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from ringhold.api.errors import Reason, RingholdError, error_for, format_key
from ringhold.api.limits import Limits, too_large
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import LocalIndex
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.language.filters.conditions import And, ElementMatch, Or, Words, paths_of
from ringhold.core.language.filters.parsing import Filter, parse_call_filter
from ringhold.core.language.indexes.index_definitions import DEFINITIONS_MAX, IndexDefinition
from ringhold.core.language.indexes.index_fields import OrderReading, order_readings, own_path
from ringhold.core.language.indexes.index_values import encode_index_value
from ringhold.core.language.slicing import Sliced
from ringhold.core.wire import positions
from ringhold.core.wire.hash_tags import tag_of, tagged_key
from ringhold.core.wire.page_token import invalid_token
from ringhold.node.base.runtime.slices import with_pauses
from ringhold.node.state.statemachine.catalog import READY
from ringhold.node.state.statemachine.levels import check_filter_enabled
from ringhold.node.state.statemachine.query_spec import (
    NO_INDEX,
    RIVALS_MAX,
    IndexBranch,
    PageLimits,
    QuerySpec,
    RecordTest,
    Rivals,
    Sorting,
    Source,
    selected_entries,
)
from ringhold.node.state.storage.keyspace import NOTHING, Bounds, equals_bounds, keys_with_prefix
from ringhold.ring.access import Permissions, Right
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import Topology, group_of_partition

from .covered_filters import is_covered
from .field_bounds import ANY_VALUE, WHOLE_RECORD, Scope, Values
from .index_advice import NOT_NULL_ONLY_WITHOUT_SCAN, Unserved, named, needs_index, why_scanned
from .index_choice import (
    NO_ORDER,
    Access,
    Order,
    Ranking,
    excludes_null,
    has_all_records,
    hides_times,
    parse_order,
    serves_not_null,
)
from .index_unions import branches_of, has_branches, united_part
from .plan_cache import FILTER_SHAPES_MAX, is_usual_text, ranked, serves_any_value
from .plans import (
    EDGE_BYTES_MAX,
    KnownCatalog,
    KnownIndex,
    LookupPlan,
    Plan,
    Probe,
    Reading,
    assumed_ids,
    groups_of,
    not_ready,
)
from .selection_ranges import bounds_of_keys, invalid
from .sort_planning import (
    IndexLacking,
    PlannedSort,
    SortOptions,
    best_sort_index,
    is_for_lack_of_index,
    planned_sort,
    with_advice,
    without_source,
)

SCAN = 0
"""The `choice` of a plan without an index."""


NEARBY_INDEXES_MAX = 64
"""The most indexes that are examined to explain why none serves a query."""

ASSUMED_INDEX_DROPPED = "an index that the filter relies on has been dropped or changed: restart the query"


class QueryPlan(NamedTuple):
    """How the records that meet some criteria are found. `plan.spec` finds each of them once, and no others.

    `access` is None for a scan, and for united indexes. A page token keeps the `choice`. If the plan `hides_keys`, its
    index also has keys that the user may not read, so neither the ends of pages nor their number may reach the user
    (visible_matches.py). `why_no_index` is for an explanation.
    """

    plan: Plan
    filter: Filter
    access: Access | None
    choice: positions.Choice
    hides_keys: bool
    why_no_index: Callable[[], Sliced[str]] | None = None
    sort: PlannedSort | None = None
    rivals: Sequence[KnownIndex] = ()
    is_known_as_covered: bool = False
    """Whether an earlier call has proved that the index covers the filter (covered_filters.py)."""

    def readings_of(self, order: Order) -> list[str]:
        """How the indexes that give the order read its fields. Empty for a sort that reads none like an index."""
        if self.sort is not None:
            fields = self.sort.sorting.fields if any(self.sort.read_by) else ()
            return [str(OrderReading.of(each, may_lack_value=False)) for each in fields]
        readings = []
        for known in self.plan.declared.values():
            if (place := order.place_in(known.definition)) is not None:
                readings += order_readings(known.definition.fields, range(place, place + len(order.fields)))
        return list(map(str, readings))


class Wanted(NamedTuple):
    """What one call asks for. `choice` is the index in its page token, None on the first page."""

    criteria: queries_pb2.Criteria
    filter: Filter
    order: Order
    choice: positions.Choice | None
    user: Permissions | None
    has_indexed_sorts: bool = False
    reads_not_null: bool = False
    """Whether a whole index may serve `$ne: null`."""
    counted_order: Order = NO_ORDER

    @property
    def may_unite(self) -> bool:
        """Whether an `$or` may use several indexes. Later pages keep the choice of the first."""
        if self.choice is not None:
            return isinstance(self.choice, tuple)
        return has_branches(self.filter)

    @property
    def may_scan(self) -> bool:
        is_one_shard = tagged_key(kv_pb2.ScanRequest(prefix=self.criteria.prefix)) is not None
        return not self.order.fields and self.choice in (None, SCAN) and (self.criteria.allow_scan or is_one_shard)

    @property
    def root(self) -> Scope:
        return WHOLE_RECORD.within(self.filter.root)

    @property
    def sorts_by_not_null(self) -> bool:
        return bool(self.order.fields) and excludes_null(self.order.fields[0], self.root)

    @property
    def has_values_first(self) -> bool:
        """Whether an index may help a sort. Ascending, records without a value come first, so must be excluded."""
        return self.order.descending or self.sorts_by_not_null

    def may_read_all(self, index: KnownIndex) -> bool:
        return self.user is None or self.user.allows(Right.READ, index.definition.prefix)

    def may_query(self, index: KnownIndex) -> bool:
        return self.user is None or self.user.allows(Right.QUERY, index.definition.name.encode())

    def may_use(self, index: KnownIndex) -> bool:
        """Whether an index has all the records, and may be queried."""
        if not self.criteria.as_written and hides_times(index.definition, self.filter.root):
            return False
        is_complete = has_all_records(index.definition, self.criteria.prefix)
        chosen = self.choice if isinstance(self.choice, tuple) else (self.choice,)
        return is_complete and (self.choice is None or index.token_id in chosen) and self.may_query(index)


class IndexChoice(NamedTuple):
    """An index that can serve, and how. For `$ne: null`, only the leaders know whether it has all matches."""

    known: KnownIndex
    access: Access
    ranges: Sequence[Bounds]
    may_have_gaps: bool = False


class United(NamedTuple):
    """The index of each branch of an `$or`, and its selected part."""

    known: Sequence[KnownIndex]
    branches: Sequence[IndexBranch]


class Preferences(NamedTuple):
    """What a caller wants of a plan beyond its criteria."""

    order: Order = NO_ORDER
    choice: positions.Choice | None = None
    """The index of an earlier plan, which must be kept."""
    reading: Reading | None = None
    """The consistency of the read, which the planner raises if replicas disagree."""
    sort: SortOptions | None = None
    """The options of an in-memory sort. Without them, the query fails if no index gives the order."""
    counted_order: str = ""
    """The first sort field of the query whose matches a count counts."""
    accepts_gap_refusal: bool = False
    """Whether an index may serve `$ne: null`, although leaders refuse the plan if it lacks a match (index_gaps.py)."""


NO_PREFERENCES = Preferences()


class CriteriaPlanning:
    """The `Planning` of one call with criteria. Raises InvalidRequest.

    `plan` reuses a cached equality, or else lets `choose` pick: an index, a union, None for a scan, or an error. If no
    index gives the order, it picks a source to sort instead. Before an error is final, `probe_for` asks the leaders
    for a newer catalog. `learn` notes the indexes that they lack, which the next `plan` leaves out.
    """

    def __init__(
        self,
        *,
        criteria: queries_pb2.Criteria,
        topology: Topology,
        limits: Limits,
        user: Permissions | None,
        preferences: Preferences,
    ) -> None:
        parsed = check_criteria(criteria, limits)
        check_filter_enabled(parsed, topology)
        order, choice, reading, self._sort, counted_order, accepts_gap_refusal = preferences
        has_indexed_sorts = self._sort is not None and self._sort.may_use_index
        counted = parse_order([counted_order]) if counted_order else NO_ORDER
        self._wanted = Wanted(criteria, parsed, order, choice, user, has_indexed_sorts, accepts_gap_refusal, counted)
        self._reading = reading or Reading()
        self._groups = asked_groups(criteria, topology)
        self._limits = limits
        self._unready: dict[int, LocalIndex | None] = {}
        self._chosen: IndexChoice | United | RingholdError | None = None
        self._version = 0
        self._is_catalog_current = False
        """Once a leader has sent its catalog in this call, later versions don't matter, however many follow."""

    async def plan(self, catalog: KnownCatalog) -> QueryPlan:
        wanted = self._wanted
        self._version = catalog.version
        assumed = wanted.criteria.assumed_indexes
        if assumed and not catalog.ids.issuperset(assumed):
            self._chosen = error_for(Reason.INDEX_NEEDED, ASSUMED_INDEX_DROPPED)
            raise self._chosen
        shape = self._lookup_shape()
        if (lookup := catalog.lookups.get(shape)) is not None and lookup.user is wanted.user:
            return self._reuse(lookup, catalog)
        sort = None
        self._chosen = chosen = await with_pauses(choose(wanted, catalog, {**catalog.failed, **self._unready}))
        if self._sort is not None and (self._sort.read_by or is_for_lack_of_index(chosen)):
            wanted, sort = await with_pauses(self._choose_to_sort(self._sort, catalog))
            chosen = self._chosen
        if isinstance(chosen, RingholdError):
            self._chosen = await with_pauses(with_advice(chosen))
            raise self._chosen
        may_find_index = sort is not None and wanted.choice == SCAN and self._may_sort_by_index
        is_settled = self._is_catalog_current or (wanted.choice is not None and not may_find_index)
        # Leaders refuse the plan if their catalog has at least this version. 0 turns that check off.
        planned = self._plan(wanted, chosen, catalog, 0 if is_settled and not assumed else catalog.version + 1)
        if shape is not None and isinstance(chosen, IndexChoice):
            await self._remember(shape, chosen, planned, catalog)
        if sort is not None:
            planned = _with_sort(planned, sort)
        return planned if chosen is None else _with_rivals(planned, self._wanted, catalog)

    def _lookup_shape(self) -> Hashable:
        """What decides the plan of an equality, besides the catalog and permissions. None if its plan is not cached."""
        wanted = self._wanted
        if (equality := wanted.filter.equality) is None or wanted.order != NO_ORDER or wanted.choice is not None:
            return None
        if self._is_catalog_current or (isinstance(equality.value, str) and not is_usual_text(equality.value)):
            return None
        user = wanted.user and wanted.user.user
        kind: type = type(equality.value)
        return wanted.criteria.prefix, wanted.criteria.hash_tag, equality.field, kind, user

    async def _remember(self, shape: Hashable, chosen: IndexChoice, planned: QueryPlan, catalog: KnownCatalog) -> None:
        wanted = self._wanted
        prefix = wanted.criteria.prefix
        if prefix != chosen.known.definition.prefix or wanted.criteria.hash_tag:
            return
        if serves_any_value(chosen.access, [it.definition for it in catalog.by_prefix.on_key(prefix)], wanted.filter):
            # With a default or an earlier name in the index, the proof depends on the value.
            is_plain = not chosen.known.definition.fields[0].has_substitutes
            covers = is_plain and await with_pauses(is_covered(wanted.filter, chosen.access))
            if len(catalog.lookups) >= FILTER_SHAPES_MAX:
                catalog.lookups.clear()
            catalog.lookups[shape] = LookupPlan(chosen.known, planned.plan, wanted.user, planned.hides_keys, covers)

    def _reuse(self, lookup: LookupPlan, catalog: KnownCatalog) -> QueryPlan:
        wanted = self._wanted
        assert wanted.filter.equality is not None, "only equalities have a shape"
        known, (spec, _, definition, declared), _, hides_keys, covers = lookup
        value = encode_index_value(wanted.filter.equality.value)
        bounds = equals_bounds(value)
        access = Access(known.definition, (Values(((value, value + b"\x00"),)),))
        self._chosen = IndexChoice(known, access, [bounds])
        spec = replace(spec, source=replace(spec.source, bounds=bounds), test=replace(spec.test, filter=wanted.filter))
        plan = Plan(spec, self._groups, definition, declared)
        why = partial(why_no_index, wanted, catalog, catalog.failed, is_scan=False)
        return QueryPlan(plan, wanted.filter, access, known.token_id, hides_keys, why, is_known_as_covered=covers)

    @property
    def _may_sort_by_index(self) -> bool:
        wanted = self._wanted
        return wanted.has_indexed_sorts and wanted.choice in (None, SCAN) and wanted.has_values_first

    def _choose_to_sort(self, options: SortOptions, catalog: KnownCatalog) -> Sliced[tuple[Wanted, PlannedSort | None]]:
        """Chooses the source of a sort. Without a filter that may be a scan, because the sort has a limit."""
        wanted, refusal, unready = self._wanted, self._chosen, {**catalog.failed, **self._unready}
        if options.read_by:  # the token has chosen the source, so it has kept the indexes of the order out
            refusal = yield from choose(wanted._replace(choice=None), catalog, unready)
        criteria = copy(wanted.criteria)
        criteria.allow_scan |= wanted.filter.is_empty
        unordered = wanted._replace(criteria=criteria, order=Order(descending=wanted.order.descending))
        source = yield from choose(unordered, catalog, unready)
        self._chosen = source
        if isinstance(source, RingholdError):
            self._chosen = yield from without_source(refusal, source)
        covering = list(filter(wanted._replace(choice=None).may_use, catalog.by_prefix.on_key(criteria.prefix)))
        is_unbounded = is_for_lack_of_index(source) or (isinstance(source, IndexChoice) and source.may_have_gaps)
        if self._may_sort_by_index and (source is None or (is_unbounded and wanted.sorts_by_not_null)):
            ready = [each for each in covering if each.id not in unready]
            # On a first page, a model reads its fields only like the indexes that may serve.
            read_like = ready if options.fields and not options.read_by else covering
            sort = planned_sort(wanted.order, options, read_like, self._limits, refusal)
            if isinstance(sort, PlannedSort) and (indexed := _by_index(wanted, sort, ready)):
                self._chosen, sort = indexed
                return unordered, sort._replace(scans_unasked=wanted.sorts_by_not_null and not unordered.may_scan)
        sort = planned_sort(wanted.order, options._replace(may_use_index=False), covering, self._limits, refusal)
        if isinstance(sort, RingholdError):  # `probe_for` asks whether the token's gateway knew more than this one
            self._chosen = sort
            return unordered, None
        return unordered, sort

    def probe_for(self, error: RingholdError) -> Probe | None:
        if error is not self._chosen or self._is_catalog_current:  # only a refusal by `plan` may be outdated
            return None
        source = Source(index=NO_INDEX, bounds=NOTHING, outdated_from=self._version + 1)
        return Probe(self._groups, QuerySpec(source, PageLimits(matches_max=1, bytes_max=1)), self._reading)

    def learn(self, sent: KnownCatalog, newest: KnownCatalog) -> KnownCatalog:
        self._is_catalog_current = True
        if sent.version <= self._version and isinstance(self._chosen, IndexChoice | United):
            if self._reading.is_stale:  # a replica may be behind
                self._reading.is_stale = False
            else:
                used = self._chosen.known if isinstance(self._chosen, United) else [self._chosen.known]
                states = {each.id: sent.local.get(each.definition.name) for each in used}
                blamed = {number: local for number, local in states.items() if not _is_ready(local, number)}
                self._unready |= blamed or states
        return newest

    def _plan(
        self, wanted: Wanted, chosen: IndexChoice | United | None, catalog: KnownCatalog, outdated_from: int
    ) -> QueryPlan:
        limits, groups = self._limits, self._groups
        prefix = wanted.criteria.prefix
        spec = QuerySpec(
            source=Source(
                index=NO_INDEX,
                bounds=keys_with_prefix(prefix),
                descending=wanted.order.descending != _is_mirrored(wanted.order, chosen),
                outdated_from=outdated_from,
            ),
            limits=PageLimits(
                matches_max=limits.page_counted_max if wanted.filter.is_empty else limits.page_examined_max,
                bytes_max=limits.page_bytes_max,
                examined_max=limits.page_examined_max,
            ),
            test=RecordTest(
                hash_tag=wanted.criteria.hash_tag,
                filter=None if wanted.filter.is_empty and not wanted.criteria.hash_tag else wanted.filter,
            ),
        )
        why = partial(why_no_index, wanted, catalog, {**catalog.failed, **self._unready}, is_scan=chosen is None)
        if chosen is None:
            return QueryPlan(Plan(spec, groups, None, {}), wanted.filter, None, SCAN, False, why)
        if isinstance(chosen, United):
            return _united_plan(wanted, chosen, spec, groups)._replace(why_no_index=why)
        definition = chosen.known.definition
        declared = {definition.name: chosen.known}
        spec = spec.with_source(index=definition.stored_name, declared=assumed_ids(declared))
        if chosen.may_have_gaps:
            spec = spec.with_test(needs_gapless_index=True)
        plan = Plan(selected_part(spec, chosen.access, prefix, chosen.ranges), groups, definition, declared)
        hides_keys = not wanted.may_read_all(chosen.known)
        return QueryPlan(plan, wanted.filter, chosen.access, chosen.known.token_id, hides_keys, why)


def _is_mirrored(order: Order, chosen: IndexChoice | United | None) -> bool:
    if chosen is None:
        return False
    known = chosen.known[0] if isinstance(chosen, United) else chosen.known
    return order.is_mirrored_in(known.definition)


def _by_index(
    wanted: Wanted, sort: PlannedSort, indexes: Sequence[KnownIndex]
) -> tuple[IndexChoice, PlannedSort] | None:
    """The sort with an index in place of a scan. A page may end at any of its keys, so the user must see them all."""
    visible = list(filter(wanted.may_read_all, indexes))
    best = best_sort_index(sort.sorting, visible, wanted.root, wanted.criteria.prefix)
    if best is None:
        return None
    known, index = best
    whole_index = IndexChoice(known, Access(known.definition, (ANY_VALUE,)), ())
    return whole_index, sort._replace(sorting=replace(sort.sorting, index=index))


def _with_sort(planned: QueryPlan, sort: PlannedSort) -> QueryPlan:
    """Add a sort to a plan. Its index only saves work, so the page tokens are those of a scan."""
    if (index := sort.sorting.index) is None:
        return planned._replace(sort=sort)
    spec = planned.plan.spec.with_test(filter=planned.filter, once_last=index.is_read_backwards(sort.sorting))
    return planned._replace(plan=planned.plan._replace(spec=spec), access=None, choice=SCAN, sort=sort)


def in_order_of_index(spec: QuerySpec, definition: IndexDefinition, sorting: Sorting, prefix: bytes) -> QuerySpec:
    """A sort that reads its whole `sorting.index`, which has this definition."""
    assert sorting.index is not None
    spec = selected_part(spec, Access(definition, (ANY_VALUE,)), prefix)
    return spec.with_test(once_last=sorting.index.is_read_backwards(sorting)).with_result(sorting=sorting)


def _with_rivals(planned: QueryPlan, wanted: Wanted, catalog: KnownCatalog) -> QueryPlan:
    """Name the indexes through which a leader may read the plan (leader/way_choice.py).

    A leader's choice shows in `examined`. So an index with keys that the user may not read is named only if that number
    is withheld anyway.
    """
    sort, root, prefix = planned.sort, planned.filter.root, wanted.criteria.prefix
    is_sorted = sort is not None and sort.sorting.index is None
    has_several_conditions = isinstance(root, And | Or | ElementMatch) or (
        isinstance(root, Words) and len(root.words) > 1
    )
    if not (has_several_conditions or is_sorted) or (sort is not None and not is_sorted):
        return planned
    covering = list(filter(wanted._replace(choice=None).may_use, catalog.by_prefix.on_key(prefix)))
    visible = list(filter(wanted.may_read_all, covering))
    named: list[KnownIndex] = []
    sort_index = 0
    if sort and wanted.has_values_first and (best := best_sort_index(sort.sorting, visible, wanted.root, prefix)):
        named, sort_index = [best[0]], best[0].id
    if has_several_conditions:
        names = {path[0] for path in paths_of(root)}
        allowed = covering if planned.hides_keys else visible
        named += [it for it in allowed if not names.isdisjoint(it.definition.fields[0].steps[0].member_names)]
    if not named:
        return planned
    spec = planned.plan.spec
    pairs = planned.access and planned.access.pairs_of_value
    rivals = Rivals(
        indexes=list(dict.fromkeys([each.id for each in named[:RIVALS_MAX]])),
        key_prefix=prefix,
        groups=len(planned.plan.groups),
        planned_value=pairs.start if pairs else b"",
        sort_index=sort_index,
    )
    return planned._replace(plan=planned.plan._replace(spec=spec.with_test(rivals=rivals)), rivals=named)


def _united_plan(wanted: Wanted, united: United, spec: QuerySpec, groups: Sequence[int]) -> QueryPlan:
    """The plan that reads one index for each branch of an `$or`. Raises InvalidRequest."""
    prefix, user = wanted.criteria.prefix, wanted.user
    declared = {each.definition.name: each for each in united.known}
    spec = united_part(spec.with_source(declared=assumed_ids(declared)), united.branches, wanted.order)
    _check_size(spec.source.ranges)
    widest = min([each.definition.prefix for each in united.known], key=len)
    if prefix != widest:
        spec = spec.with_test(key_prefixes=(prefix,))
    plan = Plan(spec, groups, united.known[0].definition, declared)
    hides_keys = user is not None and not user.allows(Right.READ, widest)
    return QueryPlan(plan, wanted.filter, None, tuple([each.token_id for each in united.known]), hides_keys)


def _is_ready(local: LocalIndex | None, index_id: int) -> bool:
    return local is not None and local.state == READY and local.entry.id == index_id


def _check_size(ranges: Sequence[Bounds]) -> None:
    if 2 * sum([len(start) + len(end) for start, end in ranges]) > EDGE_BYTES_MAX:
        raise invalid("the combinations of values in the query are too large: use fewer or shorter values")


def choose(
    wanted: Wanted, catalog: KnownCatalog, unready: Mapping[int, LocalIndex | None]
) -> Sliced[IndexChoice | United | RingholdError | None]:
    """The best indexes, None for a scan, or the error if neither serves. `unready` has what partitions said, by id."""
    usable = list(filter(wanted.may_use, catalog.by_prefix.on_key(wanted.criteria.prefix)))
    ids = tuple([each.id for each in usable])
    candidates = [each.definition for each in usable]
    ranking: Ranking = []
    if not isinstance(wanted.choice, tuple):
        ranking = yield from catalog.filter_shapes.ranking(ids, candidates, wanted.filter, wanted.order)
    if ranking and ids[ranking[0][0]] in unready:  # only the best is remembered
        ranking = yield from ranked(candidates, wanted.filter, wanted.order)
    if len(ranking) > 1 and (ambiguity := ambiguous_order(wanted.order, [access for _, access in ranking])):
        return ambiguity
    best = next((each for each in ranking if ids[each[0]] not in unready), None)
    if wanted.may_unite:
        ready = [each for each in usable if each.id not in unready]
        if united := (yield from _united(wanted, catalog, ready, best and best[1])):
            return united
    if best is not None:
        return IndexChoice(usable[best[0]], best[1], (yield from best[1].ranges_in_slices()))
    return None if wanted.may_scan else (yield from _last_resort(wanted, catalog, unready))


def _last_resort(
    wanted: Wanted, catalog: KnownCatalog, unready: Mapping[int, LocalIndex | None]
) -> Sliced[IndexChoice | RingholdError | None]:
    """Serve a filter that bounds no ready index by a whole index for its `$ne: null`, or return the refusal."""
    not_null = _not_null_indexes(wanted, catalog)
    if not_null and wanted.choice == SCAN:  # a leader has found a gap
        return None
    if whole := next((each for each in not_null if wanted.may_use(each) and each.id not in unready), None):
        return IndexChoice(whole, Access(whole.definition, (ANY_VALUE,)), (), may_have_gaps=True)
    if awaited := (yield from _awaited(wanted, catalog, unready)) or next(filter(wanted.may_use, not_null), None):
        return still_unready(awaited, unready[awaited.id], wanted.user)
    if wanted.choice not in (None, SCAN):
        return invalid_token("the index of the page token has been dropped or changed: restart the query")
    return IndexLacking(lambda: needs_index(_unserved(wanted, catalog)))


def _not_null_indexes(wanted: Wanted, catalog: KnownCatalog) -> list[KnownIndex]:
    """The indexes whose first field has `$ne: null` in the filter, the best first, whatever the page token has chosen.

    A gap could be under any key of an index, so the user must see them all.
    """
    if not wanted.reads_not_null or wanted.order.fields:
        return []
    root, counted = wanted.root, list(map(own_path, wanted.counted_order.fields))
    covering = filter(wanted._replace(choice=None).may_use, catalog.by_prefix.on_key(wanted.criteria.prefix))

    def rank(index: KnownIndex) -> tuple[bool, bool, int, int, str]:
        definition = index.definition
        is_other_field = own_path(definition.fields[0]) not in counted
        is_whole = definition.filter is None
        return is_other_field, is_whole, -len(definition.prefix), len(definition.fields), definition.name

    return sorted([it for it in covering if wanted.may_read_all(it) and serves_not_null(it.definition, root)], key=rank)


def _united(
    wanted: Wanted, catalog: KnownCatalog, usable: Sequence[KnownIndex], rival: Access | None
) -> Sliced[United | None]:
    """The best union of indexes for an `$or`. With a page token, None unless it is the token's union."""
    candidates = [each.definition for each in usable]
    union = yield from catalog.filter_shapes.union(candidates, wanted.filter, wanted.order, rival)
    known = [usable[each.position] for each in union]
    if not union or wanted.choice not in (None, tuple([each.token_id for each in known])):
        return None
    return United(known, (yield from branches_of(union)))


def _awaited(
    wanted: Wanted, catalog: KnownCatalog, unready: Mapping[int, LocalIndex | None]
) -> Sliced[KnownIndex | None]:
    """An index that is not ready, and that the query would use."""
    usable = list(filter(wanted.may_use, catalog.by_prefix.on_key(wanted.criteria.prefix)))
    if all(each.id not in unready for each in usable):
        return None
    ranking = yield from ranked([each.definition for each in usable], wanted.filter, wanted.order)
    used = [usable[position] for position, _ in ranking[:1]]
    if wanted.may_unite and (united := (yield from _united(wanted, catalog, usable, ranking[0][1] if used else None))):
        used = list(united.known)
    return next((each for each in used if each.id in unready), None)


def _unserved(wanted: Wanted, catalog: KnownCatalog) -> Unserved:
    prefix = wanted.criteria.prefix
    known = [each.definition for each in catalog.lasting if wanted.may_query(each)]
    nearby = [each for each in known if prefix.startswith(each.prefix)]
    nearby += [each for each in known if each.prefix.startswith(prefix) and each.prefix != prefix]
    del nearby[NEARBY_INDEXES_MAX:]
    names = frozenset([each.name for each in known])
    return Unserved(
        filter=wanted.filter,
        order=wanted.order,
        prefix=prefix,
        definitions=nearby,
        has_indexed_sorts=wanted.has_indexed_sorts,
        taken_names=names,
        reads_not_null=wanted.reads_not_null,
        permitted_names=(b"",) if wanted.user is None else wanted.user.prefixes[Right.QUERY],
    )


def why_no_index(
    wanted: Wanted, catalog: KnownCatalog, unready: Mapping[int, LocalIndex | None], *, is_scan: bool
) -> Sliced[str]:
    """Why a query scans, or does without its best index. Empty if it does neither, or has no filter."""
    if awaited := (yield from _awaited(wanted, catalog, unready)):
        return still_unready(awaited, unready[awaited.id], wanted.user).message
    if not is_scan or wanted.filter.is_empty or wanted.choice is not None:
        return ""
    if not_null := _not_null_indexes(wanted, catalog):
        return f"{named(not_null[0].definition)} {NOT_NULL_ONLY_WITHOUT_SCAN}"
    return (yield from why_scanned(_unserved(wanted, catalog)))


def still_unready(index: KnownIndex, local: LocalIndex | None, user: Permissions | None) -> RingholdError:
    if local is not None and local.state != READY:
        return not_ready(local, user)
    name = index.definition.name
    return error_for(Reason.INDEX_NOT_READY, f"index {format_key(name.encode())} is being created", {"index": name})


def ambiguous_order(order: Order, accesses: Sequence[Access]) -> RingholdError | None:
    """The error if the order would depend on which index serves."""
    readings = {each.fields_of(order) for each in accesses}
    if len(readings) < 2:
        return None
    texts = sorted(", ".join(map(str, each)) for each in readings)
    return invalid(f"indexes read the fields of the order in different ways, so name one: {' or '.join(texts[:4])}")


def selected_part(spec: QuerySpec, access: Access, prefix: bytes, ranges: Sequence[Bounds] = ()) -> QuerySpec:
    """The query for an index's selected part (`ranges`, if already made) under a key prefix. Raises InvalidRequest."""
    definition = access.definition
    ranges = ranges or list(access.ranges()) or [NOTHING]
    _check_size(ranges)
    if prefix != definition.prefix:
        spec = spec.with_test(key_prefixes=(prefix,))
    if (pairs := access.pairs_of_value) is not None:
        if spec.test.key_prefixes and not definition.unique:  # the entries of one value are in the order of their keys
            return spec.with_source(bounds=bounds_of_keys(pairs, [prefix]))
        return spec.with_source(bounds=ranges[0])
    spec = spec.with_source(bounds=Bounds(ranges[0].start, ranges[-1].end), ranges=ranges if len(ranges) > 1 else ())
    spec = spec.with_test(where=[selected_entries(spec)], once=True, once_last=spec.source.descending)
    if access.merged_fields and spec.source.ranges:
        return spec.with_source(bounds=Bounds(b"", b""), merged_fields=access.merged_fields)
    return spec


def check_criteria(criteria: queries_pb2.Criteria, limits: Limits) -> Filter:
    """Returns the parsed filter. Raises InvalidRequest."""
    parsed = parse_call_filter(criteria.filter or "{}")
    if len(criteria.prefix) > limits.key_bytes_max:
        raise too_large(Reason.KEY_TOO_LARGE, "the prefix", len(criteria.prefix), limits.key_bytes_max)
    if b"}" in criteria.hash_tag or len(criteria.hash_tag) > limits.key_bytes_max:
        raise invalid("a hash tag is the part of a key between its braces, without them")
    if len(criteria.assumed_indexes) > DEFINITIONS_MAX:
        raise invalid(f"a query assumes at most {DEFINITIONS_MAX} indexes")
    return parsed


def asked_groups(criteria: queries_pb2.Criteria, topology: Topology) -> Sequence[int]:
    """The group of the hash tag that the criteria or their prefix have, or else all."""
    key = tag_of(criteria)
    return groups_of(topology) if key is None else [group_of_partition(partition_of(key, topology.partitions))]
