"""Plans an index query by the definitions that this gateway has last seen, and again if a partition knows better.

Each partition checks what was assumed, so a page never mixes partitions that disagree, and the cache needs no expiry.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from itertools import chain
from typing import NamedTuple, TypeVar

from ....api._internal.access_rules import Permissions, Right
from ....api._internal.indexes.index_definitions import LATEST_RULES_LEVEL, IndexDefinition
from ....api._internal.indexes.selections import SELECTION_LEVEL
from ....api._internal.wire.page_token import check_intact
from ....api.errors import InvalidRequest, Reason, RingholdError, error_for, format_key
from ....api.limits import MIB
from ....api.proto.ringhold.storage.v1.records_pb2 import CatalogEntry, LocalIndex
from ....api.proto.ringhold.v1 import kv_pb2
from ....ring.hashing import partition_of
from ....ring.topology import Topology, group_of_partition
from ...statemachine.assumed_indexes import CatalogDiffers, serving_in
from ...statemachine.catalog import READY, definition_of
from ...statemachine.levels import not_enabled
from ...statemachine.query_spec import (
    Edges,
    Output,
    PageLimits,
    QuerySpec,
    RecordTest,
    Source,
)
from ...statemachine.stored_names import with_rebuilt_id
from ...storage.keyspace import NOTHING, Bounds, entry_range
from ..records import is_stale
from .coverage import Coverage, reading_of
from .filters import filter_identity, filter_of
from .selections import check_combinations, check_lengths, check_paths, invalid, is_reversed, selected_ranges

Answer = TypeVar("Answer")

PLANS_MAX = 3
"""Then partitions disagree, because an index is being created or dropped."""

EDGE_BYTES_MAX = MIB
"""For the bounds of all ranges of a query, which each node gets, and each operation of a deletion has."""

SHAPES_MAX = 512
SHAPE_BYTES_MAX = 512
"""A program has few shapes of queries. With more, the oldest is forgotten. Larger ones are planned each time."""

NO_RIGHTS = Permissions("", {Right.READ: ()})


class KnownIndex(NamedTuple):
    """A declared index. Page tokens are bound to `token_id`, which a rebuild with the same fields does not change.

    It has all its claims in the cluster with `claims_cluster_id`.
    """

    id: int
    token_id: int
    definition: IndexDefinition
    claims_cluster_id: str


class Plan(NamedTuple):
    """The selection of a request as a query, the groups to ask, and the definition of its index if it is declared.

    The query has stored names. `declared` has its declared indexes, by the names in the request.
    """

    spec: QuerySpec
    groups: Sequence[int]
    definition: IndexDefinition | None
    declared: Mapping[str, KnownIndex]

    @property
    def index_name(self) -> str:
        return self.definition.name if self.definition else self.spec.source.index

    @property
    def rebuilds(self) -> int:
        """A number that grows whenever an index of the query is replaced and `identity` stays the same."""
        return sum([each.id - each.token_id for each in self.declared.values()])

    def identity(self) -> list[Edges]:
        """What the page tokens of the query are bound to."""
        spec = self.spec
        ids = [(name.encode(), b"%d" % each.token_id) for name, each in self.declared.items()]
        where = [with_rebuilt_id(edges, 0) for edges in spec.test.where] if ids and spec.test.where else spec.test.where
        tag = [(spec.test.hash_tag,)] if spec.test.hash_tag else []
        return [spec.source.bounds, *where, *spec.source.ranges, *ids, *tag, *filter_identity(spec.test.filter)]


class Shape(NamedTuple):
    """The part of a plan that depends on no value of the query: its indexes, and a `spec` without bounds."""

    names: Sequence[str]
    declared: Mapping[str, KnownIndex]
    spec: QuerySpec


class Planner:
    """Has the definitions that one gateway knows."""

    def __init__(self, coverage: Coverage) -> None:
        self._coverage = coverage
        self._known: dict[str, KnownIndex] = {}
        self._shapes: dict[tuple[bytes, int], Shape] = {}
        """By `shape_key`. They follow from `_known`, and are forgotten with it."""

    async def run(
        self,
        request: kv_pb2.GetByIndexRequest,
        topology: Topology,
        deadline: float,
        answer: Callable[[Plan], Awaitable[Answer]],
        user: Permissions | None = None,
    ) -> Answer:
        """Return the answer to a plan that all partitions agree with. Raises INDEX_NOT_READY, and as `answer`."""
        shape = self._checked_shape(request, topology)
        plans_left = PLANS_MAX
        newest_version = 0
        while plans_left:
            plans_left -= 1
            names, declared, _ = shape
            try:
                try:
                    return await answer(self._plan(request, topology, shape))
                except InvalidRequest as error:
                    is_by_definition = error.reason in (Reason.QUERY_INVALID, Reason.BAD_PAGE_TOKEN)
                    if is_by_definition and topology.feature_level >= SELECTION_LEVEL:
                        # The request may be valid by definitions that this gateway does not know yet.
                        probe = probe_of(names, declared)
                        await self._coverage.gather(
                            asked_groups(request, topology)[:1], probe, reading_of(request), deadline
                        )
                    raise
            except CatalogDiffers as differs:
                version = differs.catalog.catalog.version
                indexes = serving_in(differs.catalog)
            self._known = {name: known_index(each.entry) for name, each in indexes.items()}
            self._shapes.clear()
            shape = self._shape_of(request, topology)
            learned = [self._known[name] for name in names if name in indexes]
            is_rebuilt = any(each.definition.stored_suffix for each in (*declared.values(), *learned))
            for name in names:
                if name in indexes and indexes[name].state != READY:
                    raise not_ready(indexes[name], user)
            if is_rebuilt and version > newest_version:  # a switch is no disagreement, however many a query meets
                newest_version = version
                plans_left = PLANS_MAX
            elif is_rebuilt and is_stale(request.consistency):
                # One replica has dropped the old index, and another lacks the new one. All leaders have that.
                request.ClearField("consistency")
                plans_left = PLANS_MAX
        raise error_for(Reason.INDEX_NOT_READY, "an index of the query is being created or dropped")

    async def declaration(self, name: str, topology: Topology, deadline: float) -> tuple[int, IndexDefinition] | None:
        """The id and the definition of an index in all partitions; None if it is not declared. Raises as `run`."""
        request = kv_pb2.GetByIndexRequest(index=name, range={})

        async def confirm(plan: Plan) -> tuple[int, IndexDefinition] | None:
            await self._coverage.gather(
                plan.groups,
                plan.spec.with_source(bounds=NOTHING).with_limits(matches_max=1),
                reading_of(request),
                deadline,
            )
            return None if plan.definition is None else (plan.declared[name].id, plan.definition)

        return await self.run(request, topology, deadline, confirm, NO_RIGHTS)

    def _check(self, request: kv_pb2.GetByIndexRequest, topology: Topology) -> None:
        limits = self._coverage.limits
        check_lengths(request, limits)
        limits.check_index_name(request.index)
        if not request.WhichOneof("match"):
            raise invalid("the query has no value, prefix or range")
        if topology.feature_level < SELECTION_LEVEL and any(
            each.HasField("select") for each in (request, *request.where)
        ):
            raise not_enabled(SELECTION_LEVEL, topology.feature_level)
        needs_select = request.hash_tag or request.count_by_value or request.fields or request.explain
        if needs_select and not request.HasField("select"):
            raise invalid("hash_tag, count_by_value, fields and explain need `select`")
        check_paths(request.fields)
        for path in request.fields:
            if (
                "\\" in path and topology.feature_level < LATEST_RULES_LEVEL
            ):  # an older leader would leave the field out
                raise not_enabled(LATEST_RULES_LEVEL, topology.feature_level)
        if request.range.HasField("end") and is_reversed(request.range.start, request.range.end):
            raise invalid("the range ends before it starts")
        if request.page_token:
            check_intact(request.page_token)
        if b"}" in request.hash_tag or len(request.hash_tag) > limits.key_bytes_max:
            raise invalid("a hash tag is the part of a key between its braces, without them")

    def _shape_of(self, request: kv_pb2.GetByIndexRequest, topology: Topology) -> Shape:
        limits = self._coverage.limits
        names = [request.index, *(each.index for each in request.where)]
        declared = {name: self._known[name] for name in names if name in self._known}
        spec = QuerySpec(
            source=Source(
                index=stored_name_in(declared, request.index), bounds=NOTHING, declared=assumed_ids(declared)
            ),
            limits=PageLimits(
                matches_max=limits.page_examined_max if request.where or request.filter else limits.page_counted_max,
                bytes_max=limits.page_bytes_max,
            ),
            test=RecordTest(hash_tag=request.hash_tag, filter=filter_of(request, topology)),
            result=Output(fields=tuple(request.fields)),
        )
        return Shape(names, declared, spec)

    def _checked_shape(self, request: kv_pb2.GetByIndexRequest, topology: Topology) -> Shape:
        """Raises InvalidRequest. The values of the request are checked by `_plan`."""
        key = shape_key(request, topology)
        if key is not None and (shape := self._shapes.get(key)) is not None:
            return shape
        self._check(request, topology)
        shape = self._shape_of(request, topology)
        if key is not None:
            if len(self._shapes) >= SHAPES_MAX:
                del self._shapes[next(iter(self._shapes))]
            self._shapes[key] = shape
        return shape

    def _plan(self, request: kv_pb2.GetByIndexRequest, topology: Topology, shape: Shape) -> Plan:
        limits = self._coverage.limits
        names, declared, spec = shape
        definition = definition_in(declared, names[0])
        ranges = selected_ranges(request, definition, limits) or [NOTHING]
        if len(names) == len(ranges) == 1:
            return Plan(spec.with_source(bounds=ranges[0]), asked_groups(request, topology), definition, declared)
        where: list[Edges] = []
        for each in request.where:
            allowed = selected_ranges(each, definition_in(declared, each.index), limits) or [NOTHING]
            stored = stored_name_in(declared, each.index)
            where.append(tuple(chain.from_iterable(entry_range(stored, bounds) for bounds in allowed)))
        check_combinations(len(ranges) + sum(len(edges) // 2 - 1 for edges in where))
        if sum(map(len, chain(*ranges, *where))) > EDGE_BYTES_MAX:
            raise invalid("the combinations of values in the query are too large: use fewer or shorter values")
        bounds = Bounds(ranges[0].start, ranges[-1].end)
        spec = spec.with_source(bounds=bounds, ranges=ranges if len(ranges) > 1 else ()).with_test(where=where)
        return Plan(spec, asked_groups(request, topology), definition, declared)


def shape_key(request: kv_pb2.GetByIndexRequest, topology: Topology) -> tuple[bytes, int] | None:
    """What first pages of equalities have in common if they differ only in the value. None for other queries.

    It has all other fields, so whatever `Planner._check` has accepted for one of them holds for all.
    """
    if not request.HasField("equals") or request.page_token or request.filter or request.start_at:
        return None
    value = request.equals
    request.equals = b""
    rest = request.SerializeToString()
    request.equals = value
    return (rest, topology.feature_level) if len(rest) <= SHAPE_BYTES_MAX else None


def known_index(entry: CatalogEntry) -> KnownIndex:
    return KnownIndex(entry.id, entry.token_id or entry.id, definition_of(entry), entry.claims_cluster_id)


def definition_in(declared: Mapping[str, KnownIndex], name: str) -> IndexDefinition | None:
    return declared[name].definition if name in declared else None


def stored_name_in(declared: Mapping[str, KnownIndex], name: str) -> str:
    return declared[name].definition.stored_name if name in declared else name


def assumed_ids(declared: Mapping[str, KnownIndex]) -> dict[str, int]:
    return {each.definition.stored_name: each.id for each in declared.values()}


def probe_of(names: Sequence[str], declared: Mapping[str, KnownIndex]) -> QuerySpec:
    """A query that finds nothing, but makes a partition check what is assumed of these indexes."""
    index, *others = (stored_name_in(declared, name) for name in names)
    where = [entry_range(name, NOTHING) for name in others]
    return QuerySpec(
        source=Source(index=index, bounds=NOTHING, declared=assumed_ids(declared)),
        limits=PageLimits(matches_max=1, bytes_max=1),
        test=RecordTest(where=where),
    )


def asked_groups(request: kv_pb2.GetByIndexRequest, topology: Topology) -> Sequence[int]:
    if request.hash_tag:
        return [group_of_partition(partition_of(b"{%b}" % request.hash_tag, topology.partitions))]
    return range(group_of_partition(0), group_of_partition(topology.partitions))


def not_ready(index: LocalIndex, user: Permissions | None) -> RingholdError:
    """The progress is that of one partition. All of them have about as many records, and work at the same pace.

    It would show how many records there are, so a user who may not read all keys does not get it.
    """
    state = LocalIndex.State.Name(index.state).removeprefix("STATE_")
    message = f"index {format_key(index.entry.name.encode())} is {state}"
    details = {"index": index.entry.name, "state": state}
    if user is None or user.allows(Right.READ):
        details["percent"] = str(min(100, 100 * index.records_done // max(1, index.records_total)))
        message += "" if state == "FAILED" else f" (about {details['percent']}% done)"
    return error_for(Reason.INDEX_NOT_READY, f"{message}; see `ringhold index list`", details)
