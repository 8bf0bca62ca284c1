"""A leader reads less where it knows that there are no arrays, and gives the same answers (P19)."""

import json
from collections import Counter
from dataclasses import replace
from functools import partial

import pytest
from model import filters
from support.indexed_group import IndexedGroup
from support.planner_cases import Cases
from support.record_group import GROUP

from ringhold.core.language.filters.parsing import filter_text, parse_filter
from ringhold.core.language.indexes.index_definitions import SIGNED_RULES, IndexDefinition
from ringhold.core.language.slicing import finished
from ringhold.node.requests.query.leader import narrowing
from ringhold.node.requests.query.planning import field_bounds, index_choice
from ringhold.node.requests.query.planning.criteria_planning import selected_part
from ringhold.node.requests.query.planning.field_bounds import Scope
from ringhold.node.requests.query.planning.index_choice import access_to, parse_order
from ringhold.node.state.reading.filtered_queries import filtered_query
from ringhold.node.state.statemachine.query_spec import PageLimits, QuerySpec, RecordTest, Source
from ringhold.node.state.storage.keyspace import END, Bounds, bounds_after


class View:
    """Counts what is read."""

    def __init__(self, rows):
        self._rows = rows
        self.keys = set()
        self.records = 0

    def get_many(self, keys):
        self.records += len(keys)
        return self._rows.get_many(keys)

    def scan_keys(self, ranges, *, limit, reverse=False):
        found = [sorted((key for key in self._rows.rows if a <= key < b), reverse=reverse)[:limit] for a, b in ranges]
        self.keys.update(*found)
        return found


def planned(definition, wanted, order=(), limit=100, examined_max=1_000, may_plan=True):
    """The gateway's query, and whether the index serves it. If not, it is that of `find` for the whole index."""
    parsed = parse_filter(filter_text(wanted))
    order = parse_order(order)
    source = Source("i", Bounds(b"", b""), order.descending)
    spec = QuerySpec(source, PageLimits(limit, 10**6, examined_max), RecordTest(filter=parsed))
    access = finished(access_to(definition, Scope().within(parsed.root), order))
    return (spec, False) if access is None or not may_plan else (selected_part(spec, access, b""), True)


def narrowed(group, spec):
    indexes = group.state_machine.indexes
    return finished(narrowing.narrowed(spec, indexes.outline(group.rows), [indexes.array_fields.facts.arrays]))


def all_pages(group, view, spec, narrows):
    pairs = []
    while True:
        page = finished(filtered_query(view, [GROUP], narrowed(group, spec) if narrows() else spec))
        pairs += [pair for pair, _ in page.matches]
        if not page.has_more and not page.read_until:
            return pairs
        last = page.read_until or pairs[-1]
        spec = spec.with_source(bounds=bounds_after(spec.source.bounds, last, descending=spec.source.descending))


def check_seed(seed, seen):
    cases = Cases(seed)
    dice = cases.dice
    definition = cases.definition("i")
    if seed % 4 == 2:
        places = frozenset(place for place in range(len(definition.fields)) if seed >> (2 + place) & 1)
        definition = replace(definition, rules=SIGNED_RULES, descending=places)
    group = IndexedGroup(replace(definition, rules=2) if seed % 2 else definition)
    (definition,) = group.definitions
    # Most groups get only such arrays as leave no trace in the entries, which are the dangerous ones.
    entries_max = dice.choice((1, 1, 2, 99))
    documents = {b"%d" % number: cases.document() for number in range(40)}
    documents = {key: value for key, value in documents.items() if group.accepts(key, value, entries_max)}
    group.store(documents)
    indexed = [documents[key] for _, _, key in group.entries()]
    for _ in range(6 if indexed else 0):
        wanted = {"$or": [cases.filter_met_by(definition, dice.choice(indexed)) for _ in range(dice.choice((1, 1, 2)))]}
        order = dice.choice(([], [dice.choice("+-") + str(dice.choice(definition.fields))]))
        spec, is_served = planned(
            definition, wanted, order, dice.choice((2, 100)), dice.choice((3, 1_000)), dice.random() < 0.7
        )
        wide = View(group.rows)
        narrow = View(group.rows)
        pairs = all_pages(group, wide, spec, lambda: False)
        # Each page may have another leader, or follow the first array.
        assert all_pages(group, narrow, spec, lambda: dice.random() < 0.9) == pairs, (seed, definition, wanted)
        if is_served:
            has_zones = "$zone" in spec.test.filter.text  # the model knows none
            matches = spec.test.filter.matches if has_zones else partial(filters.matches, wanted)
            expected = [key for key, value in documents.items() if matches(value)]
            assert sorted(pair.partition(END)[2] for pair in pairs) == sorted(expected), (seed, definition, wanted)
        seen["fewer keys"] += bool(pairs) and narrow.keys < wide.keys
        seen["entries tested"] += bool(pairs) and narrowed(group, spec).test.entries is not None


@pytest.mark.long
@pytest.mark.parametrize(
    "seeds",
    [
        range(50),
        pytest.param(range(50, 200), marks=pytest.mark.exhaustive),
        pytest.param(range(200, 3_000), marks=[pytest.mark.exhaustive, pytest.mark.full_dose]),
    ],
)
def test_narrowed_pages_have_what_the_model_has(seeds):
    seen = Counter()
    for seed in seeds:
        check_seed(seed, seen)
    assert min(seen.values()) > 10, seen


def group_with(fields, documents):
    group = IndexedGroup(IndexDefinition.parse("i", b"", fields.split(), rules=SIGNED_RULES))
    group.store({b"%d" % number: json.dumps(each).encode() for number, each in enumerate(documents)})
    return group


def reads(group, wanted, *order):
    """The numbers of matches, and of the keys and records that were read for them."""
    view = View(group.rows)
    pairs = all_pages(group, view, planned(group.definitions[0], wanted, order)[0], lambda: True)
    return len(pairs), len(view.keys), view.records


TEENS = {"$gte": 10, "$lt": 20}


@pytest.mark.parametrize(
    ("fields", "wanted", "order", "expected"),
    [
        ("n", {"n": TEENS}, "n", (10, 10, 10)),
        ("n", {"n": TEENS}, "-n", (10, 10, 10)),
        ("n", {"n": {"$gt": 20, "$lt": 10}}, "n", (0, 0, 0)),
        ("n", {"$or": [{"n": TEENS}, {"n": {"$gt": 30, "$lte": 35}}]}, "n", (15, 15, 15)),
        ("o.n", {"o.n": TEENS}, "o.n", (10, 10, 10)),
        ("tags n", {"tags": "a", "n": TEENS}, "n", (10, 10, 10)),
        ("n odd", {"n": TEENS, "odd": True}, "n", (5, 10, 5)),
        ("tags n odd", {"tags": {"$in": ["a", "b"]}, "n": TEENS, "odd": True}, "-n", (5, 20, 5)),
    ],
)
def test_nothing_is_read_that_the_entries_rule_out(fields, wanted, order, expected):
    documents = [{"n": n, "o": {"n": n}, "odd": n % 2 == 1, "tags": ["a", "b"]} for n in range(50)]
    assert reads(group_with(fields, documents), wanted, order) == expected


@pytest.mark.parametrize("fields", ["a n", "-a n", "a -n"])
def test_runs_of_rejected_entries_are_skipped(fields):
    documents = [{"a": a, "n": n} for a in range(2) for n in (None, *range(40))]
    group = group_with(fields, documents)
    for condition, count in (({"$lt": 0}, 0), ({"$gte": 19, "$lt": 21}, 4), ({"$in": [None, 39]}, 4)):
        for order in ("a", "-a"):
            spec, _ = planned(group.definitions[0], {"a": {"$gte": 0}, "n": condition}, [order], limit=1)
            view = View(group.rows)
            assert len(all_pages(group, view, spec, lambda: True)) == count
            assert len(view.keys) < (40 if count else 12), (condition, order)


@pytest.mark.parametrize(
    ("fields", "document", "wanted"),
    [
        ("n", {"n": [0, 30]}, {"n": TEENS}),
        ("n", {"n": [None, 1]}, {"n": {"$gt": 0, "$eq": None}}),
        ("a n", {"a": 1, "n": [None, 1]}, {"a": {"$gt": 0}, "n": {"$gt": 0, "$eq": None}}),
        ("o.x o.y", {"o": [{"x": 1, "y": 1}, {"y": 2}]}, {"o.x": 1, "o.y": 2}),
    ],
)
def test_conditions_may_be_met_by_different_elements(fields, document, wanted):
    assert reads(group_with(fields, [document]), wanted)[0] == 1


@pytest.mark.parametrize("order", ["n", "-n"])
@pytest.mark.parametrize("dense", [0, 4, 8])
def test_sparse_ranges_join_dense_ones_in_order(order, dense):
    numbers = [*range(9), *[dense] * 9]
    group = group_with("n", [{"n": n} for n in numbers])
    for limit in (3, 100):
        spec, _ = planned(group.definitions[0], {"n": {"$in": [0, 2, 4, 6, 8]}}, [order], limit)
        found = [numbers[int(pair.partition(END)[2])] for pair in all_pages(group, group.rows, spec, lambda: True)]
        assert found == sorted((n for n in numbers if n % 2 == 0), reverse=order == "-n")


@pytest.mark.parametrize(
    ("owner", "name", "wrong"),
    [
        (index_choice, "_are_combined", lambda *_: True),
        (narrowing, "field_number", lambda *_: -1),
        (index_choice, "sole_values_of", lambda *given, **_: field_bounds.sole_values_of(*given, is_first=False)),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
@pytest.mark.exhaustive
def test_the_cases_notice_a_rule_that_is_left_out(monkeypatch, owner, name, wrong):
    monkeypatch.setattr(owner, name, wrong)
    with pytest.raises(AssertionError):
        [check_seed(seed, Counter()) for seed in range(1_000)]
