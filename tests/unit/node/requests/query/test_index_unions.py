"""The indexes of the branches of an `$or` give each match once, on any page and by any way of counting (P19)."""

import json
import random
from collections import Counter
from itertools import product

import pytest
from support.indexed_group import IndexedGroup
from support.memory_engine import MemoryEngine
from support.record_group import GROUP

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import QueryRequest
from ringhold.core.language.filters.parsing import filter_text, parse_filter
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_values import join_fields
from ringhold.core.language.slicing import finished
from ringhold.node.requests.query.leader.narrowing import narrowed
from ringhold.node.requests.query.planning.index_choice import parse_order
from ringhold.node.requests.query.planning.index_unions import UnionSearch, branches_of, united_part
from ringhold.node.requests.query.wire import decode_query, encode_query
from ringhold.node.state.reading import merged_ranges
from ringhold.node.state.reading.continued_counts import BY_INDEX, BY_SCANNING, BY_SORTING, count_index
from ringhold.node.state.reading.filtered_queries import filtered_query
from ringhold.node.state.reading.united_indexes import BranchOrder, read_as_one
from ringhold.node.state.statemachine.query_spec import (
    CountProgress,
    IndexBranch,
    PageLimits,
    QuerySpec,
    RecordTest,
    Source,
)
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import END, Bounds, bounds_after, make_pair


class Leader:
    """Reads one group. It knows the array fields whenever `narrows` says so."""

    def __init__(self, group, narrows=lambda: True):
        self._group = group
        self._narrows = narrows
        self.examined = 0
        engine = MemoryEngine()
        batch = WriteBatch()
        for key, row in group.rows.rows.items():
            batch.put(key, row)
        engine.write(batch)
        self._view = engine.snapshot()

    def _run(self, read, spec):
        indexes = self._group.state_machine.indexes
        if self._narrows():
            spec = finished(narrowed(spec, indexes.outline(self._group.rows), [indexes.array_fields.facts.arrays]))
        answer = finished(read(read_as_one(self._view, spec.source), [GROUP], spec, {}))
        self.examined += answer.examined
        return answer

    def pairs(self, spec):
        pairs = []
        while True:
            page = self._run(filtered_query, spec)
            pairs += [pair for pair, _ in page.matches]
            if not page.has_more and not page.read_until:
                return pairs
            last = page.read_until or pairs[-1]
            spec = spec.with_source(bounds=bounds_after(spec.source.bounds, last, descending=spec.source.descending))

    def count(self, spec, mark):
        total, last = 0, b""
        while True:
            counted = spec.with_result(count_only=True, progress=CountProgress(mark, last, b""))
            (count,) = self._run(count_index, counted).counts
            total, mark, last = total + count.pairs, count.mark, count.last
            if not last:
                return total


def planned(definitions, wanted, order=(), limit=100, examined_max=1_000):
    parsed, order = parse_filter(filter_text(wanted)), parse_order(order)
    union = finished(UnionSearch(candidates=definitions, wanted=parsed, order=order).best(None))
    source = Source("", Bounds(b"", b""), order.descending)
    spec = QuerySpec(source, PageLimits(limit, 10**6, examined_max), RecordTest(filter=parsed))
    return united_part(spec, finished(branches_of(union)), order) if union else None


def sent(spec):
    return encode_query([], spec.with_limits(matches_max=1, bytes_max=1), is_stale=False)


VALUES = (1, 2, 3, 4, "", "a", "a\0")
INDEXES = ("t", "a", "a t", "b t", "b t a", "t b", "a b t", "b a")


def draw_document(dice, array_chance):
    def value():
        return dice.sample(VALUES, 2) if dice.random() < array_chance else dice.choice((*VALUES, None))

    return json.dumps({name: value() for name in "abt" if dice.random() < 0.9}).encode()


def draw_branch(dice, definition):
    *leading, last = [each.path for each in definition.fields[: dice.randint(1, 3)]]
    low, high = sorted(dice.sample(dice.choice((VALUES[:4], VALUES[4:])), 2))
    some = {"$in": dice.sample(VALUES, 3)}
    return dict.fromkeys(leading, some) | {last: dice.choice((low, some, *[{"$gte": low, "$lte": high}] * 2))}


def check_seed(seed, seen):
    dice = random.Random(seed)
    drawn = [IndexDefinition.parse(each, b"", each.split()) for each in dice.sample(INDEXES, 4)]
    group = IndexedGroup(*drawn)
    array_chance = dice.choice((0, 0.02, 0.2))
    documents = {b"%d" % number: draw_document(dice, array_chance) for number in range(40)}
    documents = {key: value for key, value in documents.items() if group.accepts(key, value, 99)}
    group.store(documents)
    wide, changing = Leader(group, lambda: False), Leader(group, lambda: dice.random() < 0.6)
    for _ in range(6):
        wanted = {"$or": [draw_branch(dice, each) for each in dice.choices(drawn, k=dice.randint(2, 3))]}
        order = dice.choice(([], ["t"], ["-t"]))
        if (spec := planned(drawn, wanted, order, dice.choice((2, 100)), dice.choice((3, 1_000)))) is None:
            continue
        assert decode_query(sent(spec)).source.united == spec.source.united
        pairs = wide.pairs(spec)
        expected = sorted(key for key, value in documents.items() if spec.test.filter.matches(value))
        assert sorted(pair.partition(END)[2] for pair in pairs) == expected, (seed, wanted)
        assert pairs == sorted(pairs, reverse=spec.source.descending)
        assert changing.pairs(spec) == pairs
        assert changing.pairs(spec.with_source(descending=not spec.source.descending)) == pairs[::-1]
        for mark in () if order else (BY_INDEX, BY_SORTING, BY_SCANNING):
            assert changing.count(spec, mark) == len(expected), (seed, wanted, mark)
        seen["ordered" if order else "unordered"] += len(expected) > 2
        seen["narrow"] += any(each.narrow_ranges is not None for each in spec.source.united)


@pytest.mark.long
@pytest.mark.parametrize("seeds", [range(25), pytest.param(range(25, 500), marks=pytest.mark.exhaustive)])
def test_united_pages_and_counts_have_each_match_once(seeds, monkeypatch):
    seen = Counter()
    for seed in seeds:
        monkeypatch.setattr(merged_ranges, "HEADS_MAX", (2, 1_024, 1_024)[seed % 3])
        monkeypatch.setattr(merged_ranges, "SEEKS_PER_PAGE_MAX", 1 if seed % 5 else 50_000)
        check_seed(seed, seen)
    assert min(seen[each] for each in ("ordered", "unordered", "narrow")) > 5, seen


def group_with(indexes, documents):
    group = IndexedGroup(*(IndexDefinition.parse(each, b"", each.split()) for each in indexes))
    group.store({b"%d" % number: json.dumps(each).encode() for number, each in enumerate(documents)})
    return group


def test_a_range_in_a_branch_uses_both_bounds_until_the_first_array():
    group = group_with(["a", "b"], [{"a": number, "b": number} for number in range(100)])
    spec = planned(group.definitions, {"$or": [{"a": {"$gte": 10, "$lt": 20}}, {"b": 50}]})
    leader = Leader(group)
    assert (len(leader.pairs(spec)), leader.examined) == (11, 11)
    group.store({b"array": b'{"a": [5, 25]}'})
    assert len(Leader(group).pairs(spec)) == 12


@pytest.mark.parametrize("sign", "+-")
def test_indexes_of_different_forms_merge_into_one_order(sign):
    texts = ["", "\0", "a", "a\0", "a\0\0", "a\1", "b"]
    documents = [{"t": text, "a": a, "b": b, "c": -b} for text in texts for a in range(3) for b in range(3)]
    group = group_with(["t", "a t", "b t c"], documents)
    wanted = {"$or": [{"a": 1}, {"t": {"$in": ["a\0", ""]}}, {"b": {"$in": [0, 2]}}]}
    spec = planned(group.definitions, wanted, [sign + "t"], limit=1)
    found = [documents[int(pair.partition(END)[2])]["t"] for pair in Leader(group).pairs(spec)]
    expected = [each["t"] for each in documents if spec.test.filter.matches(json.dumps(each).encode())]
    assert found == sorted(expected, reverse=sign == "-")


@pytest.mark.parametrize("is_compound", [False, True])
def test_any_position_divides_the_entries_of_a_branch_as_it_divides_their_pairs(is_compound):
    order = BranchOrder(IndexBranch("i", [], is_compound), b"\x02", 1)
    values = [b"", b"\0", b"\1", b"\2", b"\0\0", b"\2\0"]
    if is_compound:
        rests = [make_pair(join_fields([each, b"\2"]), b"\2")[1:] for each in (None, *values)]
    else:
        rests = [make_pair(each, b"\2") for each in values]
    pairs = list(map(order.pair_of, rests))
    ends = [bytes(each) for size in range(3) for each in product(b"\0\1\2\3\xff", repeat=size)]
    for position in {pair[:size] + end for pair in pairs for size in range(len(pair) + 1) for end in ends}:
        bound = order.rest_at(position)
        assert [each >= bound for each in rests] == [each >= position for each in pairs], position


@pytest.mark.parametrize(
    "damage",
    [
        {"index": "a"},
        {"merged_fields": 1},
        {"order_fields": 5},
        {"order_fields": 1, "count_only": True},
        {"order_fields": 1, "united": [{"is_compound": True, "ranges": [{"start": b"\0", "end": b"\xff"}]}]},
        {"aggregate": {"prefix": b"k"}, "count_only": True, "start": b"v\0\1", "end": b"v\0\2"},
        {"united": [{}] * 127},
        {"united": [{"ranges": [{}] * 2_499}]},
    ],
)
def test_a_leader_refuses_a_union_that_no_gateway_sends(damage):
    request = sent(planned(group_with(["a", "b"], []).definitions, {"$or": [{"a": 1}, {"b": 1}]}))
    request.MergeFrom(QueryRequest(**damage))
    with pytest.raises(RingholdError, match=r"unite|merge"):
        decode_query(request)


def test_a_leader_merges_only_ranges_of_compound_values():
    def merging(start, end):
        ranges = [{"start": start, "end": end}]
        return QueryRequest(index="i", filter='{"a":1}', limit=1, bytes_max=1, merged_fields=1, ranges=ranges)

    assert decode_query(merging(join_fields([]), b"\xff")).source.is_merged
    assert decode_query(merging(b"\0", b"\0")).source.is_merged
    with pytest.raises(RingholdError, match="no compound values"):
        decode_query(merging(b"\0", b"\xff"))
