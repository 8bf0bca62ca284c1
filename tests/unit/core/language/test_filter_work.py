"""Unusual operands and records do no more than a filter yields, so that a node can pause in time (P8)."""

import json
import sys
from datetime import date
from decimal import Decimal
from itertools import pairwise
from uuid import UUID

import pytest

from benchmarks.calls.python_calls import counting_calls
from ringhold.core.language.documents.merge_patch import Patcher
from ringhold.core.language.filters import evaluation
from ringhold.core.language.filters.parsing import filter_text, parse_filter
from ringhold.core.language.slicing import finished
from ringhold.node.state.statemachine.cost import Cost

SAME_HASH = [sys.hash_info.modulus * number for number in range(1, 1_000)]
IN_MANY_ZONES = [{"$date": "2020-01-01T10:00", "$zone": f"+0{each // 60}:{each % 60:02}"} for each in range(300)]


@pytest.mark.parametrize(
    ("wanted", "elements"),
    [
        ({"a": {"$in": [None] * 2_000}}, [0] * 10),
        ({"a": {"$in": [[Decimal(1)]] * 900}}, [["2"]]),
        ({"a": {"$in": [UUID(int=each) for each in SAME_HASH]}}, [str(UUID(int=0))]),
        ({"a": [[Decimal(1)] * 300]}, [["1"] * 299 + ["2"]]),
        ({"a": {"$in": [{"b": [Decimal(1)] * 300}]}}, [{"b": ["1"] * 299 + ["2"]}]),
        ({"a": {"$in": IN_MANY_ZONES}}, ["2021-01-01T10:00"]),
        ({"a.b.c": None}, [{"b": []}] * 1_000),
        ({"a.b.c": {"$exists": True}}, [{"b": []}] * 1_000),
        ({"a.b.c": {"$caseless": "x"}}, [{"b": []}] * 1_000),
        ({"a.b.c": {"$elemMatch": {}}}, [{"b": []}] * 1_000),
        ({"a": {"$elemMatch": {"$or": [{"b": {"$all": []}}] * 99}}}, [{}] * 10),
    ],
)
def test_each_step_is_short_and_is_charged(wanted, elements):
    """Calls of Python functions stand for time."""
    steps = parse_filter(filter_text(wanted)).test({"a": elements})
    with counting_calls() as calls:
        taken = [(work, sum(calls.values())) for work in steps]
    totals = [0, *(total for _, total in taken), calls.total()]
    assert max(after - before for before, after in pairwise(totals)) < 300
    assert calls.total() * 8 < sum(work for work, _ in taken)
    assert not finished(parse_filter(filter_text(wanted)).test({"a": elements}))


@pytest.mark.parametrize(
    "operands", [SAME_HASH[:40], [1, 3] * 20, [True] * 20, [*([each] for each in range(40)), {"b": 1}, None, "x"]]
)
def test_a_long_list_of_operands_matches_what_one_of_them_does(operands):
    whole = parse_filter(filter_text({"a": {"$in": operands}}))
    each_alone = parse_filter(filter_text({"$or": [{"a": each} for each in operands]}))
    for value in [*operands, 0, 2, 3.0, SAME_HASH[50], False, True, "1", None, [40], [[39]], [], {}, float("nan")]:
        record = json.dumps({"a": value}).encode()
        assert whole.matches(record) == each_alone.matches(record), value


@pytest.mark.parametrize("operator", ["$eq", "$in"])
def test_a_comparison_in_steps_has_the_result_and_the_limited_work_of_one_at_once(monkeypatch, operator):
    """Partial indexes store the result, and the limit of a patch counts the work."""
    plain = [None, True, False, 0, 1, 1.5, "1", "", "2020-01-01", [], {}]
    values = [*plain, *([each] for each in plain), *({"b": each} for each in plain), {"c": None}, [[1, {"b": [0]}], 1]]
    for operand in [*values, [Decimal(1)], {"b": date(2020, 1, 1)}]:
        root = parse_filter(filter_text({"a": {operator: [operand, 7] if operator == "$in" else operand}})).root
        outcomes = []
        for readings in (1, 2, 1_000):
            monkeypatch.setattr(evaluation, "_READINGS_PER_STEP", readings)
            test, cost = evaluation.compiled(root), Cost()
            documents = json.loads(json.dumps([{}, *({"a": each} for each in values)]), parse_float=Decimal)
            outcomes.append([(finished(cost.counting(test(each))), cost.work) for each in documents])
        assert outcomes[0] == outcomes[1] == outcomes[2], operand


def test_a_surcharge_refuses_no_patch():
    steps = parse_filter('{"a.b.c": 1}').test({"a": [{"b": []}] * 100})
    cost = Cost()
    assert sum(cost.counting(Patcher(1).charged(steps))) > 10_000
    assert cost.work == 0
