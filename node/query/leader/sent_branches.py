"""The branches of an `$or` in the query that a gateway sends to a leader. See reading/united_indexes.py."""

from collections.abc import Iterable, Sequence

from ....api._internal.indexes.index_definitions import FIELDS_MAX
from ....api.errors import RingholdError
from ....api.proto.ringhold.internal.v1.peer_pb2 import EntryRange, QueryRequest
from ...reading.queries import LISTED_RANGES_MAX
from ...reading.united_indexes import BRANCHES_MAX, UNITED_INDEX
from ...statemachine.query_spec import Branch, Source
from ...storage.keyspace import Bounds


def add_ranges(query: QueryRequest, source: Source) -> None:
    """The ranges of united indexes follow from their branches."""
    if not source.united:
        query.ranges.extend(_messages_of(source.ranges))
        return
    query.order_fields = source.order_fields
    for each in source.united:
        query.united.add(
            index=each.index,
            ranges=_messages_of(each.ranges),
            is_compound=each.is_compound,
            merged_fields=each.merged_fields,
            narrow_ranges=_messages_of(each.narrow_ranges or ()),
            narrowed_place=None if each.narrow_ranges is None else each.narrowed_place,
        )


def branches_of(query: QueryRequest) -> list[Branch]:
    """Raises RingholdError for a query that no gateway sends."""
    sent = query.united
    has_other_source = query.index != UNITED_INDEX or query.ranges or query.merged_fields or query.counted_fields
    if not 0 < len(sent) <= BRANCHES_MAX or has_other_source or not query.filter:
        raise RingholdError("UNKNOWN_REQUEST", "the query can't unite these indexes")
    if sum([max(len(each.ranges), len(each.narrow_ranges)) for each in sent]) > LISTED_RANGES_MAX:
        raise RingholdError("UNKNOWN_REQUEST", "the united indexes have too many ranges")
    fields = query.order_fields + max([each.merged_fields for each in sent])
    if fields > FIELDS_MAX or (query.order_fields and query.count_only):
        raise RingholdError("UNKNOWN_REQUEST", "the query can't merge these indexes")
    return [
        Branch(
            index=each.index,
            ranges=bounds_in(each.ranges),
            is_compound=each.is_compound,
            merged_fields=each.merged_fields,
            narrow_ranges=bounds_in(each.narrow_ranges) if each.HasField("narrowed_place") else None,
            narrowed_place=each.narrowed_place,
        )
        for each in sent
    ]


def bounds_in(ranges: Iterable[EntryRange]) -> list[Bounds]:
    return [Bounds(each.start, each.end) for each in ranges]


def _messages_of(ranges: Sequence[Bounds]) -> list[EntryRange]:
    return [EntryRange(start=start, end=end) for start, end in ranges]
