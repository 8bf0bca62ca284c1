"""The query format between nodes loses nothing: decoding returns what was encoded."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import QueryReply, QueryRequest
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupCatalog
from ringhold.core.language.aggregates.aggregations import Aggregation
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.indexes.index_fields import IndexField
from ringhold.core.language.indexes.index_values import COMPOUND
from ringhold.core.wire.merge import NodeMatches
from ringhold.node.requests.query import wire
from ringhold.node.requests.query.leader.local_query import NodeAnswer
from ringhold.node.state.reading.assumed_indexes import CatalogDiffers
from ringhold.node.state.reading.pair_counts import GroupCount, IndexCount
from ringhold.node.state.reading.united_indexes import UNITED_INDEX, united_ranges
from ringhold.node.state.statemachine.query_spec import (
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
from ringhold.node.state.storage.keyspace import Bounds

pytestmark = pytest.mark.long

GROUPS = [7]
FILTER = parse_filter('{"a": {"$gt": 1}}')
SORT_FIELDS = (IndexField.parse("a"), IndexField.parse("b:datetime"))

flags, blobs, numbers, names = st.booleans(), st.binary(max_size=3), st.integers(0, 1000), st.sampled_from(["a", "b"])
few = st.integers(0, 2)
places = st.sampled_from([frozenset(), frozenset({1})])
bounds = st.builds(Bounds, blobs, blobs)
compound_bounds = st.builds(Bounds, blobs.map(COMPOUND.__add__), blobs)


def lists(items, min_size=0):
    return st.lists(items, min_size=min_size, max_size=2)


branches = st.builds(IndexBranch, names, lists(compound_bounds), flags, few) | st.builds(
    IndexBranch, names, lists(compound_bounds), flags, few, lists(compound_bounds), few
)


@st.composite
def specs(draw):
    """Queries of each kind that a gateway sends, with any of the options that the kind allows."""
    kind = draw(st.sampled_from(["scan", "all indexes", "index", "merged", "united", "count", "aggregate", "sort"]))
    source = Source("", draw(bounds), ranges=[], outdated_from=draw(numbers))
    limits = PageLimits(draw(numbers) + 1, draw(numbers) + 1, draw(numbers))
    spec = QuerySpec(source, limits, RecordTest(where=[]), Output(draw(flags), tuple(draw(lists(names)))))
    if kind == "all indexes":
        return spec.with_source(all_indexes=True).with_result(count_only=True)
    if kind in ("merged", "united", "sort") or draw(flags):
        spec = spec.with_test(
            filter=FILTER, once_last=draw(flags), is_covered=draw(flags), needs_gapless_index=draw(flags)
        ).with_limits(entries_max=draw(numbers))
    if kind not in ("count", "aggregate"):
        spec = spec.with_source(descending=draw(flags))
    if kind == "scan":
        return spec.with_result(count_only=draw(flags))
    where = draw(lists(st.tuples(blobs, blobs) | st.tuples(blobs, blobs, blobs, blobs)))
    spec = spec.with_source(index="i", ranges=draw(lists(bounds)), declared=draw(st.dictionaries(names, numbers)))
    spec = spec.with_test(
        key_prefixes=tuple(draw(lists(blobs))), hash_tag=draw(blobs), where=where, once=bool(where) and draw(flags)
    )
    value = st.just(b"" if spec.source.ranges or kind in ("merged", "united") else b"v\x00\x01")
    rivals = st.builds(Rivals, lists(numbers), blobs, st.integers(1, 9), value, numbers)
    spec = spec.with_test(rivals=spec.test.filter and draw(st.none() | rivals))
    if kind == "merged":
        return spec.with_source(ranges=draw(lists(compound_bounds, 1)), merged_fields=1)
    if kind == "united":
        united = draw(lists(branches, 1))
        ranges = united_ranges(each.ranges for each in united)
        return spec.with_source(index=UNITED_INDEX, united=united, ranges=ranges, order_fields=draw(few))
    if kind == "count":
        progress = draw(st.none() | st.builds(CountProgress, st.just(b"mark"), blobs, blobs))
        return spec.with_result(count_only=True, counted_fields=draw(st.integers(-2, 2)), progress=progress)
    if kind == "aggregate":
        after = draw(st.dictionaries(st.sampled_from(GROUPS), blobs))
        aggregate = AggregateSpec(Aggregation((), ()), draw(blobs), draw(blobs), after, tuple(draw(lists(numbers))))
        return spec.with_result(count_only=True, aggregate=aggregate)
    if kind == "sort":
        index = st.none() | st.builds(SortIndex, blobs, st.just(2), st.integers(1, 2), places)
        return spec.with_result(
            sorting=draw(st.builds(Sorting, st.just(SORT_FIELDS), places, flags, numbers, bounds, index, blobs))
        )
    return spec


counts = st.builds(
    GroupCount,
    numbers,
    numbers,
    blobs,
    lists(st.builds(IndexCount, names, numbers, numbers)),
    lists(st.tuples(blobs, numbers)),
    blobs,
)
found = st.builds(
    NodeMatches,
    lists(st.tuples(blobs, blobs)),
    flags,
    numbers,
    blobs,
    flags,
    numbers,
    numbers,
    numbers,
    flags,
    lists(blobs).map(tuple),
    st.dictionaries(names, numbers),
    numbers,
)
answers = st.builds(NodeAnswer, found, lists(numbers), st.none() | numbers, lists(numbers), lists(counts), numbers)
budgets = st.builds(ReadBudget, st.integers(1, 1_000), st.floats(0, 1e9), flags, st.none(), st.none())


@given(specs(), budgets, flags)
def test_a_query_survives_the_wire(spec, budget, is_stale):
    spec = replace(spec, budget=budget)
    request = QueryRequest.FromString(wire.encode_query(GROUPS, spec, is_stale=is_stale).SerializeToString())
    assert (request.groups, request.stale, wire.decode_query(request)) == (GROUPS, is_stale, spec)


@given(answers, flags)
def test_an_answer_survives_the_wire_with_the_rows_that_were_asked_for(answer, with_records):
    request = QueryRequest(with_records=with_records, sort={"fields": ["a"]})
    hints = [f"n{group}" for group in answer.refused]
    reply = QueryReply.FromString(wire.encode_answer(answer, hints, request).SerializeToString())
    matches = [(pair, row if with_records else b"") for pair, row in answer.answer.matches]
    assert wire.decode_answer(reply) == answer._replace(answer=answer.answer._replace(matches=matches))
    assert reply.leader_hints == hints


def test_a_reply_without_an_answer_is_not_taken_for_an_empty_one():
    assert wire.decode_answer(wire.encode_still_sorting()) is None
    assert wire.decode_answer(wire.encode_stopped()) is None
    assert wire.decode_answer(QueryReply(pairs=[b"a", b"b"], rows=[b"only one"])) is None
    catalog = GroupCatalog(catalog={"version": 3})
    with pytest.raises(CatalogDiffers) as raised:
        wire.decode_answer(wire.encode_catalog(CatalogDiffers(catalog)))
    assert raised.value.catalog == catalog
