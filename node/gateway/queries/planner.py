"""Turns the criteria of a request into the query that leaders answer: of the best index, or a scan (P19).

The gateway plans by the catalog that it has last seen. The query names the version of that catalog, and a leader that
has a later one sends it instead of an answer. So an index that was ready before a call is considered for it, and no
call pays for that while nothing changes. See docs/internals/pages.md.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, TypeVar

from ....api._internal.access_rules import Permissions, Right
from ....api._internal.filters.parsing import Filter, parse_filter
from ....api._internal.indexes.index_definitions import FIRST_RULES
from ....api._internal.indexes.index_values import join_fields
from ....api._internal.indexes.prefix_table import PrefixTable
from ....api._internal.slicing import Sliced
from ....api._internal.wire.filtered import FILTERS_LEVEL
from ....api._internal.wire.hash_tags import tag_of, tagged_key
from ....api._internal.wire.page_token import invalid_token
from ....api.errors import Reason, RingholdError, error_for, format_key
from ....api.limits import Limits, too_large
from ....api.proto.ringhold.storage.v1.records_pb2 import GroupCatalog, LocalIndex
from ....api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ....ring.hashing import partition_of
from ....ring.topology import Topology, group_of_partition
from ...runtime.slices import with_pauses
from ...statemachine.assumed_indexes import CatalogDiffers, serving_in
from ...statemachine.catalog import DROPPING, FAILED, READY
from ...statemachine.levels import check_zones_enabled, not_enabled
from ...statemachine.query_spec import (
    NO_INDEX,
    PageLimits,
    QuerySpec,
    RecordTest,
    Source,
    selected_entries,
)
from ...storage.keyspace import NOTHING, Bounds, equals_bounds, keys_with_prefix
from .coverage import Coverage, Reading
from .field_bounds import Scope
from .index_advice import needs_index
from .index_choice import NO_ORDER, Access, Order, access_to
from .index_query import groups_of
from .plans import EDGE_BYTES_MAX, KnownIndex, Plan, assumed_ids, known_index, not_ready
from .selections import invalid
from .visible_matches import bounds_of_keys

Answer = TypeVar("Answer")

SCAN = 0
"""The `choice` of a plan without an index."""

PLANS_MAX = 48
"""Each further plan of a call follows a change of the catalog, or leaves out one more of the indexes on a key."""

NEARBY_INDEXES_MAX = 64
"""So many indexes are looked at to explain why none serves."""


class QueryPlan(NamedTuple):
    """How the records that meet some criteria are found. `plan.spec` finds each of them once, and no others.

    `access` is None for a scan. A page token keeps the `choice`. If the plan `hides_keys`, its index also has keys that
    the user may not read, so neither the ends of pages nor their number may reach the user (visible_matches.py).
    """

    plan: Plan
    filter: Filter
    access: Access | None
    choice: int
    hides_keys: bool


@dataclass(frozen=True, slots=True)
class KnownCatalog:
    """The indexes that are not being dropped. `failed` has the ids of those that only a later version can repair."""

    version: int = 0
    indexes: Sequence[KnownIndex] = ()
    failed: Mapping[int, LocalIndex] = field(default_factory=dict)
    by_prefix: PrefixTable[KnownIndex] = field(default_factory=lambda: PrefixTable(()))

    @classmethod
    def of(cls, catalog: GroupCatalog) -> "KnownCatalog":
        serving = [each for each in serving_in(catalog).values() if each.state != DROPPING]
        failed = {each.entry.id: each for each in serving if each.state == FAILED}
        indexes = [known_index(each.entry) for each in serving]
        by_prefix = PrefixTable((each.definition.prefix, each) for each in indexes)
        return cls(catalog.catalog.version, indexes, failed, by_prefix)


@dataclass(frozen=True, slots=True, kw_only=True)
class Wanted:
    """What one call asks for. `choice` is that of its page token, None on the first page."""

    criteria: queries_pb2.Criteria
    filter: Filter
    root: Scope
    order: Order
    choice: int | None
    user: Permissions | None

    @property
    def may_scan(self) -> bool:
        is_one_shard = tagged_key(kv_pb2.ScanRequest(prefix=self.criteria.prefix)) is not None
        return not self.order.fields and self.choice in (None, SCAN) and (self.criteria.allow_scan or is_one_shard)

    def may_query(self, index: KnownIndex) -> bool:
        return self.user is None or self.user.allows(Right.QUERY, index.definition.name.encode())

    def may_use(self, index: KnownIndex) -> bool:
        """Whether an index has all the records. The first rules give no entries to one with a NaN, for example."""
        definition = index.definition
        is_complete = self.criteria.prefix.startswith(definition.prefix) and definition.rules > FIRST_RULES
        return is_complete and self.choice in (None, index.token_id) and self.may_query(index)


class Choice(NamedTuple):
    """An index that can serve, and how."""

    known: KnownIndex
    access: Access


class Preferences(NamedTuple):
    """What a caller wants of a plan beyond its criteria."""

    order: Order = NO_ORDER
    choice: int | None = None
    """That of an earlier plan to keep."""
    reading: Reading | None = None
    """It has the consistency, which the planner raises if replicas disagree."""


NO_PREFERENCES = Preferences()


class QueryPlanner:
    """Has the catalog that one gateway plans by."""

    def __init__(self, coverage: Coverage) -> None:
        self._coverage = coverage
        self._catalog = KnownCatalog()

    async def run(
        self,
        criteria: queries_pb2.Criteria,
        topology: Topology,
        deadline: float,
        user: Permissions | None,
        answer: Callable[[QueryPlan], Awaitable[Answer]],
        *,
        preferences: Preferences = NO_PREFERENCES,
    ) -> Answer:
        """Return the answer to a plan that all partitions agree with. The user may read all keys with the prefix.

        `answer` is called again with another plan if it raises CatalogDiffers. Raises InvalidRequest, Unsupported,
        INDEX_NOT_READY, and as `answer`.
        """
        check_criteria(criteria, topology, self._coverage.limits)
        order, choice, reading = preferences
        parsed = parse_filter(criteria.filter or "{}")
        root = Scope().within(parsed.root)
        wanted = Wanted(criteria=criteria, filter=parsed, root=root, order=order, choice=choice, user=user)
        reading = reading or Reading()
        groups = asked_groups(criteria, topology)
        unready: dict[int, LocalIndex | None] = {}
        is_catalog_current = False
        for _ in range(PLANS_MAX):
            catalog = self._catalog
            # Once a leader has sent its catalog in this call, later versions don't matter, however many follow.
            outdated_from = 0 if is_catalog_current else catalog.version + 1
            chosen = await with_pauses(choose(wanted, catalog, {**catalog.failed, **unready}))
            try:
                if not isinstance(chosen, RingholdError):
                    return await answer(self._plan(wanted, chosen, groups, outdated_from if choice is None else 0))
                if outdated_from:
                    probe = QuerySpec(
                        source=Source(index=NO_INDEX, bounds=NOTHING, outdated_from=outdated_from),
                        limits=PageLimits(matches_max=1, bytes_max=1),
                    )
                    await self._coverage.gather(groups, probe, reading, deadline)
                raise chosen
            except CatalogDiffers as differs:
                sent = differs.catalog
            is_catalog_current = True
            if sent.catalog.version >= self._catalog.version:
                self._catalog = KnownCatalog.of(sent)
            if sent.catalog.version > catalog.version or not isinstance(chosen, Choice):
                continue
            if reading.is_stale:  # a replica may be behind
                reading.is_stale = False
            else:
                unready[chosen.known.id] = serving_in(sent).get(chosen.known.definition.name)
        raise error_for(Reason.INDEX_NOT_READY, "the indexes of the query keep changing")

    def _plan(self, wanted: Wanted, chosen: Choice | None, groups: Sequence[int], outdated_from: int) -> QueryPlan:
        limits = self._coverage.limits
        prefix = wanted.criteria.prefix
        spec = QuerySpec(
            source=Source(
                index=NO_INDEX,
                bounds=keys_with_prefix(prefix),
                descending=wanted.order.descending,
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
        if chosen is None:
            return QueryPlan(Plan(spec, groups, None, {}), wanted.filter, None, SCAN, hides_keys=False)
        definition = chosen.known.definition
        declared = {definition.name: chosen.known}
        spec = spec.with_source(index=definition.stored_name, declared=assumed_ids(declared))
        plan = Plan(narrowed(spec, chosen.access, prefix), groups, definition, declared)
        hides_keys = wanted.user is not None and not wanted.user.allows(Right.READ, definition.prefix)
        return QueryPlan(plan, wanted.filter, chosen.access, chosen.known.token_id, hides_keys)


def choose(
    wanted: Wanted, catalog: KnownCatalog, unready: Mapping[int, LocalIndex | None]
) -> Sliced[Choice | RingholdError | None]:
    """The best index, None for a scan, or the error if neither can serve. `unready` has what partitions said, by id."""
    choices = []
    for index in filter(wanted.may_use, catalog.by_prefix.on_key(wanted.criteria.prefix)):
        access = yield from access_to(index.definition, wanted.root, wanted.order)
        if access is not None:
            choices.append(Choice(index, access))
    if ambiguity := ambiguous_order(wanted.order, [each.access for each in choices]):
        return ambiguity
    choices.sort(key=lambda each: each.access.rank())
    for each in choices:
        if each.known.id not in unready:
            return each
    if wanted.may_scan:
        return None
    if choices:
        return still_unready(choices[0].known, unready[choices[0].known.id], wanted.user)
    if wanted.choice not in (None, SCAN):
        return invalid_token("the index of the page token has been dropped or changed: begin the query again")
    prefix = wanted.criteria.prefix
    known = [each.definition for each in catalog.indexes if wanted.may_query(each)]
    nearby = [each for each in known if prefix.startswith(each.prefix)]
    nearby += [each for each in known if each.prefix.startswith(prefix) and each.prefix != prefix]
    return (yield from needs_index(wanted.root, wanted.order, prefix, nearby[:NEARBY_INDEXES_MAX]))


def still_unready(index: KnownIndex, local: LocalIndex | None, user: Permissions | None) -> RingholdError:
    if local is not None and local.state != READY:
        return not_ready(local, user)
    name = index.definition.name
    return error_for(Reason.INDEX_NOT_READY, f"index {format_key(name.encode())} is being created", {"index": name})


def ambiguous_order(order: Order, accesses: Sequence[Access]) -> RingholdError | None:
    """The error if the order would depend on which index serves."""
    readings = {each.definition.fields[each.order_place :][: len(order.fields)] for each in accesses}
    if len(readings) < 2:
        return None
    texts = sorted(", ".join(map(str, each)) for each in readings)
    return invalid(f"indexes read the fields of the order in different ways, so name one: {' or '.join(texts[:4])}")


def narrowed(spec: QuerySpec, access: Access, prefix: bytes) -> QuerySpec:
    """The query for the selected part of an index, and there for the keys with a prefix. Raises InvalidRequest."""
    definition = access.definition
    ranges = access.ranges() or [NOTHING]
    if 2 * sum(len(each.start) + len(each.end) for each in ranges) > EDGE_BYTES_MAX:
        raise invalid("the combinations of values in the query are too large: use fewer or shorter values")
    spec = spec.with_test(key_prefixes=() if prefix == definition.prefix else (prefix,))
    if (fields := access.whole_value) is not None:
        if spec.test.key_prefixes and not definition.unique:  # the entries of one value are in the order of their keys
            value = join_fields(fields) if len(fields) > 1 else fields[0] or b""
            return spec.with_source(bounds=bounds_of_keys(equals_bounds(value), [prefix]))
        return spec.with_source(bounds=ranges[0])
    spec = spec.with_source(bounds=Bounds(ranges[0].start, ranges[-1].end), ranges=ranges if len(ranges) > 1 else ())
    spec = spec.with_test(where=[selected_entries(spec)], once=True, once_last=spec.source.descending)
    if access.merged_fields and spec.source.ranges:
        return spec.with_source(bounds=Bounds(b"", b""), merged_fields=access.merged_fields)
    return spec


def check_criteria(criteria: queries_pb2.Criteria, topology: Topology, limits: Limits) -> None:
    """Raises InvalidRequest, and Unsupported while some leader may ignore a filter."""
    if topology.feature_level < FILTERS_LEVEL:
        raise not_enabled(FILTERS_LEVEL, topology.feature_level)
    check_zones_enabled(parse_filter(criteria.filter or "{}"), topology.feature_level)
    if len(criteria.prefix) > limits.key_bytes_max:
        raise too_large(Reason.KEY_TOO_LARGE, "the prefix", len(criteria.prefix), limits.key_bytes_max)
    if b"}" in criteria.hash_tag or len(criteria.hash_tag) > limits.key_bytes_max:
        raise invalid("a hash tag is the part of a key between its braces, without them")


def asked_groups(criteria: queries_pb2.Criteria, topology: Topology) -> Sequence[int]:
    """The group of the hash tag that the criteria or their prefix have, or else all."""
    key = tag_of(criteria)
    return groups_of(topology) if key is None else [group_of_partition(partition_of(key, topology.partitions))]
