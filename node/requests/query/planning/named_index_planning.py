"""Plans a query that names its indexes, as GetByIndex and DeleteMatches do."""

from collections.abc import Mapping, Sequence
from itertools import chain

from ringhold.api.errors import Reason, RingholdError, error_for
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire.page_token import check_intact
from ringhold.node.state.statemachine.catalog import READY
from ringhold.node.state.statemachine.query_spec import Edges, Output, PageLimits, QuerySpec, RecordTest, Source
from ringhold.node.state.storage.keyspace import NOTHING, Bounds, entry_range
from ringhold.ring.access import Permissions
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import Topology, group_of_partition

from ...router.records import is_stale
from .plans import (
    EDGE_BYTES_MAX,
    KnownCatalog,
    KnownIndex,
    Plan,
    PlanShape,
    Probe,
    Reading,
    assumed_ids,
    definition_in,
    not_ready,
    probe_of,
    reading_of,
    stored_name_in,
)
from .request_filters import filter_of
from .selection_ranges import check_combinations, check_lengths, check_paths, invalid, is_reversed, selected_ranges

DISAGREEMENTS_MAX = 3
"""A call gives up after this many differing catalogs, because an index is being created or dropped."""

SHAPES_MAX = 512
SHAPE_BYTES_MAX = 512
"""Limits on the cached query *shapes*: requests without their values. Larger ones are planned each time."""


class NamedPlanning:
    """The base of the plannings that are given index names. It follows the catalogs that partitions send."""

    _user: Permissions | None
    _shape: PlanShape | None = None
    """The shape of the last plan."""
    _disagreements = 0
    _newest_version = 0

    def learn(self, sent: KnownCatalog, _newest: KnownCatalog) -> KnownCatalog:
        """Adopt a partition's catalog, even an older one, whose index may still serve in all partitions."""
        assert self._shape is not None, "a partition has been asked"
        names = [name for name in self._shape.names if name in sent.local]
        for name in names:
            if sent.local[name].state != READY:
                raise not_ready(sent.local[name], self._user)
        involved = [*self._shape.declared.values(), *(sent.by_name[name] for name in names)]
        is_rebuilt = any(each.definition.stored_suffix for each in involved)
        self._disagreements += 1
        if is_rebuilt and sent.version > self._newest_version:  # a switch is no disagreement
            self._newest_version = sent.version
            self._disagreements = 0
        elif is_rebuilt and self._turn_to_leaders():
            # One replica has dropped the old index, and another lacks the new one. All leaders have that.
            self._disagreements = 0
        if self._disagreements >= DISAGREEMENTS_MAX:
            raise error_for(Reason.INDEX_NOT_READY, "an index of the query is being created or dropped")
        return sent

    def _turn_to_leaders(self) -> bool:
        """Lets only leaders answer from now on. Returns whether other replicas could until now."""
        return False


class DeclarationPlanning(NamedPlanning):
    """Plans a query that finds nothing, and makes all partitions confirm what is assumed of one index."""

    def __init__(self, *, name: str, topology: Topology, limits: Limits, user: Permissions) -> None:
        self._name = name
        self._topology = topology
        self._limits = limits
        self._user = user

    async def plan(self, catalog: KnownCatalog) -> Plan:
        name = self._name
        self._limits.check_index_name(name)
        declared = {name: catalog.by_name[name]} if name in catalog.by_name else {}
        spec = probe_of([name], declared).with_limits(bytes_max=self._limits.page_bytes_max)
        self._shape = PlanShape([name], declared, spec)
        groups = range(group_of_partition(0), group_of_partition(self._topology.partitions))
        return Plan(spec, groups, definition_in(declared, name), declared)

    def probe_for(self, _error: RingholdError, /) -> None:
        """Never probe: the query has no value that an outdated definition could refuse."""


class SelectionPlanning(NamedPlanning):
    """Plans the records that a query selects, and ignores the options of a page."""

    def __init__(
        self, *, request: kv_pb2.GetByIndexRequest, topology: Topology, limits: Limits, user: Permissions | None
    ) -> None:
        self._request = request
        self._topology = topology
        self._limits = limits
        self._user = user

    async def plan(self, catalog: KnownCatalog) -> Plan:
        request, topology = self._request, self._topology
        self._check(request)
        self._shape = self._shape_of(request, catalog.by_name)
        return self._with_values(request, topology, self._shape)

    def probe_for(self, error: RingholdError) -> Probe | None:
        is_by_definition = error.reason in (Reason.QUERY_INVALID, Reason.BAD_PAGE_TOKEN)
        if self._shape is None or not is_by_definition:
            return None
        spec = probe_of(self._shape.names, self._shape.declared)
        return Probe(asked_groups(self._request, self._topology)[:1], spec, self._reading())

    def _reading(self) -> Reading:
        return Reading()

    def _check(self, request: kv_pb2.GetByIndexRequest) -> None:
        limits = self._limits
        check_lengths(request, limits)
        limits.check_index_name(request.index)
        if not request.WhichOneof("match"):
            raise invalid("the query has no value, prefix or range")
        check_paths(request.fields)
        if request.range.HasField("end") and is_reversed(request.range.start, request.range.end):
            raise invalid("the range ends before it starts")
        if b"}" in request.hash_tag or len(request.hash_tag) > limits.key_bytes_max:
            raise invalid("a hash tag is the part of a key between its braces, without them")

    def _shape_of(self, request: kv_pb2.GetByIndexRequest, known: Mapping[str, KnownIndex]) -> PlanShape:
        limits = self._limits
        names = [request.index, *(each.index for each in request.where)]
        declared = {name: known[name] for name in names if name in known}
        spec = QuerySpec(
            source=Source(
                index=stored_name_in(declared, request.index), bounds=NOTHING, declared=assumed_ids(declared)
            ),
            limits=PageLimits(
                matches_max=limits.page_examined_max if request.where or request.filter else limits.page_counted_max,
                bytes_max=limits.page_bytes_max,
            ),
            test=RecordTest(hash_tag=request.hash_tag, filter=filter_of(request, self._topology)),
            result=Output(fields=tuple(request.fields)),
        )
        return PlanShape(names, declared, spec)

    def _with_values(self, request: kv_pb2.GetByIndexRequest, topology: Topology, shape: PlanShape) -> Plan:
        limits = self._limits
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


class PagePlanning(SelectionPlanning):
    """Plans a page of GetByIndex, with its options. Applications repeat such queries, so their shapes are cached."""

    async def plan(self, catalog: KnownCatalog) -> Plan:
        request, topology = self._request, self._topology
        shapes = catalog.request_shapes
        key = shape_key(request)
        if key is None or (shape := shapes.get(key)) is None:
            self._check(request)
            if request.page_token:
                check_intact(request.page_token)
            shape = self._shape_of(request, catalog.by_name)
            if key is not None:
                if len(shapes) >= SHAPES_MAX:
                    del shapes[next(iter(shapes))]
                shapes[key] = shape
        self._shape = shape
        return self._with_values(request, topology, shape)

    def _reading(self) -> Reading:
        return reading_of(self._request)

    def _turn_to_leaders(self) -> bool:
        was_stale = is_stale(self._request.consistency)
        if was_stale:
            self._request.ClearField("consistency")
        return was_stale


def shape_key(request: kv_pb2.GetByIndexRequest) -> bytes | None:
    """What first pages of equalities have in common if they differ only in the value. None for other queries.

    It has all other fields, so whatever `PagePlanning` has accepted for one of them holds for all.
    """
    if not request.HasField("equals") or request.page_token or request.filter or request.start_at:
        return None
    value = request.equals
    request.equals = b""
    shape = request.SerializeToString()
    request.equals = value
    return shape if len(shape) <= SHAPE_BYTES_MAX else None


def asked_groups(request: kv_pb2.GetByIndexRequest, topology: Topology) -> Sequence[int]:
    if request.hash_tag:
        return [group_of_partition(partition_of(b"{%b}" % request.hash_tag, topology.partitions))]
    return range(group_of_partition(0), group_of_partition(topology.partitions))
