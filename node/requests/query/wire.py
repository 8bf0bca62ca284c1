"""The query format between nodes: `QueryRequest` and `QueryReply` of peer.proto, each encoder beside its decoder.

A gateway (execution/scatter_gather.py) encodes the query and decodes the answer. A leader (requests/leader_service.py)
does the reverse. Nodes of different releases talk to each other, so both sides check what they decode.
"""

from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import asdict

from ringhold.api.errors import InvalidRequest, RingholdError
from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.internal.v1 import peer_pb2
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import EntryRange, QueryReply, QueryRequest, SortQuery
from ringhold.core.language.aggregates.aggregations import decode_aggregation
from ringhold.core.language.filters.parsing import parse_call_filter
from ringhold.core.language.indexes.index_definitions import DEFINITIONS_MAX, FIELDS_MAX
from ringhold.core.language.indexes.index_fields import IndexField
from ringhold.core.language.indexes.index_values import COMPOUND
from ringhold.core.language.values.paths import PATH_BYTES_MAX
from ringhold.core.wire.merge import NodeMatches

from ...state.reading.assumed_indexes import CatalogDiffers
from ...state.reading.pair_counts import GroupCount, IndexCount
from ...state.reading.projection import PATHS_MAX
from ...state.reading.queries import FILTERS_MAX, LISTED_RANGES_MAX
from ...state.reading.united_indexes import BRANCHES_MAX, UNITED_INDEX, united_ranges
from ...state.statemachine.catalog import decode_catalog
from ...state.statemachine.query_spec import (
    RIVALS_MAX,
    SMALL_QUERY_MAX,
    AggregateSpec,
    CountProgress,
    IndexBranch,
    Output,
    PageLimits,
    QuerySpec,
    ReadBudget,
    RecordTest,
    Rivals,
    SortIndex,
    Sorting,
    Source,
)
from ...state.storage.keyspace import END, Bounds
from .leader.local_query import NodeAnswer

MATCHES_MAX = 100_000
BYTES_MAX = 64 * MIB
"""The limits on a query from another node, which may be configured for larger pages than this one."""


def encode_query(groups: Sequence[int], spec: QuerySpec, *, is_stale: bool) -> QueryRequest:
    """Build the request for some groups of one node. The conditions spare a plain query the cost of rare fields."""
    query = QueryRequest(
        groups=groups,
        stale=is_stale,
        index=spec.source.index,
        start=spec.source.bounds.start,
        end=spec.source.bounds.end,
        descending=spec.source.descending,
        limit=spec.limits.matches_max,
        with_records=spec.result.with_records,
        bytes_max=spec.limits.bytes_max,
        count_only=spec.result.count_only,
        where=[EntryRange(start=start, end=end, alternatives=more) for start, end, *more in spec.test.where] or None,
        examined_max=spec.limits.examined_max,
        all_indexes=spec.source.all_indexes,
        key_prefixes=spec.test.key_prefixes or None,
        joint_slices_max=0 if spec.budget.may_stop else None,
        began_at=spec.budget.began_at,
    )
    if spec.budget.small_slices != SMALL_QUERY_MAX:
        query.small_slices = spec.budget.small_slices
    for name, index_id in spec.source.declared.items():
        query.declared[name] = index_id
    if (
        spec.source.ranges
        or spec.source.united
        or spec.test.hash_tag
        or spec.result.counted_fields
        or spec.result.fields
        or spec.test.once
    ):
        query.fields.extend(spec.result.fields)
        query.once = spec.test.once
        _encode_ranges(query, spec.source)
        query.hash_tag, query.counted_fields = spec.test.hash_tag, spec.result.counted_fields
    if spec.test.filter is not None:
        query.filter = spec.test.filter.text
        query.once_last = spec.test.once_last
        query.is_covered = spec.test.is_covered
        query.entries_max = spec.limits.entries_max
        query.needs_gapless_index = spec.test.needs_gapless_index
        query.merged_fields = spec.source.merged_fields
        if spec.test.rivals is not None:
            query.rivals.MergeFrom(peer_pb2.Rivals(**asdict(spec.test.rivals)))
    if spec.source.outdated_from:
        query.outdated_from = spec.source.outdated_from
    if spec.result.sorting is not None:
        _encode_sort(query.sort, spec.result.sorting)
    if spec.result.progress is not None:
        query.count_mark, query.count_last, query.count_prefix = spec.result.progress
    if (aggregate := spec.result.aggregate) is not None:
        query.aggregate.aggregation = aggregate.aggregation.message().SerializeToString()
        query.aggregate.prefix = aggregate.prefix
        query.aggregate.hash_tag = aggregate.hash_tag
        query.aggregate.after.update({group: aggregate.after[group] for group in groups if group in aggregate.after})
        query.aggregate.indexes.extend(aggregate.indexes)
        query.aggregate.SetInParent()
    return query


def decode_query(request: QueryRequest) -> QuerySpec:
    """Return the query in a request. Raises RingholdError for one that no gateway sends."""
    _check_query(request)
    united = _decode_branches(request) if request.united or request.order_fields else ()
    return QuerySpec(
        source=Source(
            index=request.index,
            bounds=Bounds(request.start, request.end),
            descending=request.descending,
            ranges=united_ranges(each.ranges for each in united) if united else _decode_bounds(request.ranges),
            united=united,
            order_fields=request.order_fields,
            declared=_as_dict(request.declared),
            merged_fields=request.merged_fields,
            outdated_from=request.outdated_from,
            all_indexes=request.all_indexes,
        ),
        limits=PageLimits(
            request.limit, request.bytes_max, request.examined_max, min(request.entries_max, MATCHES_MAX)
        ),
        test=RecordTest(
            where=[(each.start, each.end, *each.alternatives) for each in request.where],
            hash_tag=request.hash_tag,
            once=request.once,
            once_last=request.once_last,
            is_covered=request.is_covered,
            needs_gapless_index=request.needs_gapless_index,
            filter=parse_call_filter(request.filter) if request.filter else None,
            key_prefixes=tuple(request.key_prefixes),
            rivals=_decode_rivals(request) if request.HasField("rivals") else None,
        ),
        result=Output(
            with_records=request.with_records,
            count_only=request.count_only,
            counted_fields=request.counted_fields,
            progress=_decode_count_progress(request) if request.count_mark else None,
            fields=tuple(request.fields),
            aggregate=_decode_aggregate(request) if request.HasField("aggregate") else None,
            sorting=_decode_sort(request) if request.HasField("sort") else None,
        ),
        budget=ReadBudget(
            small_slices=request.small_slices or SMALL_QUERY_MAX,
            began_at=request.began_at,
            may_stop=request.HasField("joint_slices_max"),
        ),
    )


def encode_answer(answer: NodeAnswer, leader_hints: Sequence[str], request: QueryRequest) -> QueryReply:
    """Build the reply to `request`. `leader_hints` has the presumed leader of each refused group, or "" if unknown."""
    found, refused, behind_ms, lost, counts, slices = answer
    reply = QueryReply(
        pairs=[pair for pair, _ in found.matches],
        rows=[row for _, row in found.matches] if request.with_records else None,
        has_more=found.has_more,
        refused_groups=refused or None,  # protobuf builds a container even for an empty list
        leader_hints=leader_hints or None,
        behind_ms=behind_ms,
        lost_groups=lost or None,
        examined=found.examined,
        read_until=found.read_until,
        is_narrowed=found.is_narrowed,
        sort_work=found.sort_work,
        sort_ties=found.sort_ties,
        absent_sort_fields=found.absent_sort_fields,
        index_has_all_matches=found.index_has_all_matches,
        next_in_time=found.next_in_time or None,
        slices=slices,
        shortcuts=found.shortcuts or None,
        examined_besides=found.examined_besides,
    )
    for group, pairs, last, indexes, values, mark in counts:
        sizes = [peer_pb2.IndexCount(name=name, entries=entries, bytes=size) for name, entries, size in indexes]
        reply.counts.add(
            group=group,
            pairs=pairs,
            last=last,
            mark=mark,
            indexes=sizes,
            values=[value for value, _ in values],
            value_counts=[count for _, count in values],
        )
    return reply


def encode_catalog(differs: CatalogDiffers) -> QueryReply:
    """Build the reply to a query that was planned with another index catalog than the leader's."""
    return QueryReply(catalog=differs.catalog.SerializeToString())


def encode_still_sorting() -> QueryReply:
    return QueryReply(is_sorting=True)


def encode_stopped() -> QueryReply:
    return QueryReply(is_stopped=True)


def decode_answer(sent: QueryReply) -> NodeAnswer | None:
    """Return the answer in a reply; None if it is invalid or the read is unfinished. Raises CatalogDiffers."""
    if sent.HasField("catalog"):
        try:
            raise CatalogDiffers(decode_catalog(sent.catalog))
        except ValueError, InvalidRequest:
            return None
    pairs, rows = sent.pairs[:], sent.rows[:]
    if sent.is_sorting or sent.is_stopped or (rows and len(rows) != len(pairs)):
        return None
    matches = list(zip(pairs, rows or [b""] * len(pairs), strict=True))
    counts = []
    for count in sent.counts:
        indexes = [IndexCount(each.name, each.entries, each.bytes) for each in count.indexes]
        values = list(zip(count.values, count.value_counts, strict=False))
        counts.append(GroupCount(count.group, count.pairs, count.last, indexes, values, count.mark))
    found = NodeMatches(
        matches,
        sent.has_more,
        sent.examined,
        sent.read_until,
        sent.is_narrowed,
        sent.sort_work,
        sent.sort_ties,
        sent.absent_sort_fields,
        sent.index_has_all_matches,
        tuple(sent.next_in_time),
        _as_dict(sent.shortcuts),
        sent.examined_besides,
    )
    behind_ms = sent.behind_ms if sent.HasField("behind_ms") else None
    return NodeAnswer(found, sent.refused_groups[:], behind_ms, sent.lost_groups, counts, sent.slices)


def _check_query(request: QueryRequest) -> None:
    if not 0 < request.limit <= MATCHES_MAX or not 0 < request.bytes_max <= BYTES_MAX:
        raise _invalid("the query has an invalid limit")
    if len(set(groups := request.groups[:])) < len(groups):
        raise _invalid("the query names a group twice")
    conditions_min = 1 if request.once and not request.united else 0
    misuses_all_indexes = request.all_indexes and (request.index or request.filter or not request.count_only)
    if not conditions_min <= len(request.where) <= FILTERS_MAX + 1 or misuses_all_indexes:
        raise _invalid("the query has invalid conditions")
    if request.key_prefixes and not request.index:
        raise _invalid("only the entries of an index are selected by prefixes of keys")
    if len(request.ranges) > LISTED_RANGES_MAX or request.counted_fields > FIELDS_MAX:
        raise _invalid("the query has too many ranges or fields")
    if not request.index and (request.ranges or (request.hash_tag and not request.filter) or request.counted_fields):
        raise _invalid("a scan has no ranges, hash tag or fields")
    if request.merged_fields and (
        request.merged_fields >= FIELDS_MAX or not request.ranges or not request.filter or request.count_only
    ):
        raise _invalid("the query can't merge these ranges")
    if request.merged_fields:
        _check_compound(request.ranges)
    if len(request.fields) > PATHS_MAX or any(len(path) > PATH_BYTES_MAX for path in request.fields):
        raise _invalid("the query has invalid paths")


def _check_compound(ranges: Iterable[EntryRange]) -> None:
    """A merge cuts off the leading fields of each entry. Any other entry would then pass for a damaged one."""
    if any(each.start < each.end and not each.start.startswith(COMPOUND) for each in ranges):
        raise _invalid("the query merges a range that has no compound values")


def _encode_ranges(query: QueryRequest, source: Source) -> None:
    """For an `$or` over several indexes only the branches are sent, because the ranges follow from them."""
    if not source.united:
        query.ranges.extend(_encode_bounds(source.ranges))
        return
    query.order_fields = source.order_fields
    for each in source.united:
        query.united.add(
            index=each.index,
            ranges=_encode_bounds(each.ranges),
            is_compound=each.is_compound,
            merged_fields=each.merged_fields,
            narrow_ranges=_encode_bounds(each.narrow_ranges or ()),
            narrowed_place=None if each.narrow_ranges is None else each.narrowed_place,
        )


def _decode_branches(query: QueryRequest) -> list[IndexBranch]:
    sent = query.united
    has_other_source = query.index != UNITED_INDEX or query.ranges or query.merged_fields or query.counted_fields
    if not 0 < len(sent) <= BRANCHES_MAX or has_other_source or not query.filter:
        raise _invalid("the query can't unite these indexes")
    if sum([max(len(each.ranges), len(each.narrow_ranges)) for each in sent]) > LISTED_RANGES_MAX:
        raise _invalid("the united indexes have too many ranges")
    fields = query.order_fields + max([each.merged_fields for each in sent])
    if fields > FIELDS_MAX or (query.order_fields and query.count_only):
        raise _invalid("the query can't merge these indexes")
    if query.HasField("aggregate") and query.start < query.end:
        raise _invalid("an aggregate over united indexes has no bounds")
    for each in sent:
        if query.order_fields and each.is_compound:
            _check_compound([*each.ranges, *each.narrow_ranges])
    return [
        IndexBranch(
            index=each.index,
            ranges=_decode_bounds(each.ranges),
            is_compound=each.is_compound,
            merged_fields=each.merged_fields,
            narrow_ranges=_decode_bounds(each.narrow_ranges) if each.HasField("narrowed_place") else None,
            narrowed_place=each.narrowed_place,
        )
        for each in sent
    ]


def _encode_bounds(ranges: Sequence[Bounds]) -> list[EntryRange]:
    return [EntryRange(start=start, end=end) for start, end in ranges]


def _decode_bounds(ranges: Iterable[EntryRange]) -> list[Bounds]:
    return [Bounds(each.start, each.end) for each in ranges]


def _decode_rivals(request: QueryRequest) -> Rivals:
    sent = request.rivals
    value = sent.planned_value
    if not (request.index and request.filter and sent.groups) or len(sent.indexes) > RIVALS_MAX:
        raise _invalid("the query can't have these rivals")
    if value and (request.ranges or request.united or value.partition(END)[1:] != (END, b"")):
        raise _invalid("the query does not select a single value")
    return Rivals(sent.indexes[:], sent.key_prefix, sent.groups, value, sent.sort_index)


def _encode_sort(sent: SortQuery, sorting: Sorting) -> None:
    sent.fields.extend(map(str, sorting.fields))
    sent.inverted.extend(sorted(sorting.inverted))
    sent.descending = sorting.descending
    sent.examined_max = sorting.examined_max
    sent.start, sent.end = sorting.bounds
    sent.sort_id = sorting.id
    if (index := sorting.index) is not None:
        sent.index.key_prefix = index.key_prefix
        sent.index.fields = index.fields
        sent.index.shared_fields = index.shared_fields
        sent.index.descending.extend(sorted(index.descending))


def _decode_sort(request: QueryRequest) -> Sorting:
    sent = request.sort
    if request.count_only or request.HasField("aggregate") or not len(sent.inverted) < len(sent.fields) <= FIELDS_MAX:
        raise _invalid("the sort has no order, or options of another query")
    if any(place >= len(sent.fields) for place in sent.inverted):
        raise _invalid("the sort inverts a field that it lacks")
    fields = tuple(map(IndexField.parse, sent.fields))
    for field in fields:
        field.check_has_value()
    index = None
    if sent.HasField("index"):
        given = sent.index
        if not (request.index and request.filter and 0 < given.shared_fields <= min(given.fields, len(fields))):
            raise _invalid("the index of the sort has none of its fields")
        index = SortIndex(given.key_prefix, given.fields, given.shared_fields, frozenset(given.descending))
    bounds = Bounds(sent.start, sent.end)
    return Sorting(fields, frozenset(sent.inverted), sent.descending, sent.examined_max, bounds, index, sent.sort_id)


def _decode_count_progress(request: QueryRequest) -> CountProgress:
    is_count = request.count_only and not request.descending and not request.HasField("aggregate")
    if not is_count or not (request.index or request.all_indexes) or len(request.groups) != 1:
        raise _invalid("only the count of an index in one group can be continued")
    return CountProgress(request.count_mark, request.count_last, request.count_prefix)


def _decode_aggregate(request: QueryRequest) -> AggregateSpec:
    sent = request.aggregate
    if not request.count_only or request.descending or request.all_indexes or len(sent.after) > len(request.groups):
        raise _invalid("the aggregate has options of another query")
    indexes = tuple(sent.indexes[:DEFINITIONS_MAX])
    return AggregateSpec(decode_aggregation(sent.aggregation), sent.prefix, sent.hash_tag, dict(sent.after), indexes)


def _as_dict(sent: Mapping[str, int]) -> dict[str, int]:
    """`dict(sent)` runs several Python functions of `collections.abc`, even for an empty map."""
    return {name: sent[name] for name in sent}


def _invalid(message: str) -> RingholdError:
    return RingholdError("UNKNOWN_REQUEST", message)
