"""An aggregate keeps its groups compactly, and knows what they take (P12)."""

import json
import tracemalloc
from decimal import Decimal
from itertools import product

import pytest

from ringhold.core.language.aggregates.accumulation import Accumulation
from ringhold.core.language.aggregates.notation import NamedAggregation
from ringhold.core.language.aggregates.results import Report
from ringhold.core.language.aggregates.values import packed, ranked, unranked
from ringhold.core.language.slicing import finished


def test_packed_values_compare_as_the_values_do():
    numbers = ["0", "0.0", "1", "1.0", "1.01", "1.1", "9", "10", "1e-400", "9e399", "1." + "0" * 40 + "1"]
    plain = [Decimal(sign + each) for sign, each in product("+-", numbers)]
    plain += [None, True, False, 10, "", "\0", "\0\0", "\1", "a", "a\0", "ab", "\ud800", "\uffff", "\U0001f600", [], {}]
    values = [shape for each in plain for shape in ([each], [each, None], [[each], 1], {"a": each}, {str(each): 1})]
    forms = [(ranked(each), packed(ranked(each))) for each in values]
    for (left, packed_left), (right, packed_right) in product(forms, repeat=2):
        assert (packed_left < packed_right, packed_left == packed_right) == (left < right, left == right)
    assert [unranked(each) for _, each in forms] == values


@pytest.mark.long
@pytest.mark.parametrize(
    "rest", [None, [0.5] * 60, [1] * 60, [[]] * 60], ids=["number", "fractions", "digits", "lists"]
)
def test_groups_take_no_more_memory_than_is_charged(rest):
    """Both at a leader and where the parts are merged."""
    named = NamedAggregation.parse({"least": {"$min": "w"}}, ["w"], skip_invalid=False)
    records = [json.dumps({"w": [number, *rest] if rest else number + 0.5}).encode() for number in range(50)]
    accumulation = Accumulation(named.aggregation)
    merged = Report(named, 100).merged
    tracemalloc.start()
    try:
        finished(accumulation.add(records, lambda _: b"key"))
        at_leader = tracemalloc.get_traced_memory()[0]
        parts = [finished(accumulation.part())]
        charged_before = merged.held_bytes(parts)
        finished(merged.add(parts))
        at_gateway = tracemalloc.get_traced_memory()[0] - at_leader
    finally:
        tracemalloc.stop()
    assert max(at_leader, at_gateway) < merged.held_bytes() <= charged_before
