"""Tests the model, the checks and the ranking of the queries stage."""

import pytest

from benchmarks.harness.errors import BenchmarkFailed
from benchmarks.queries.families import Outcome, gap_table, outcome_of
from benchmarks.queries.model import Model
from benchmarks.queries.stage import Options, tables
from benchmarks.queries.workload import Query, generate_queries, generate_tickets
from ringhold import InvalidRequest
from ringhold.api.errors import Reason

TICKETS = [
    {
        "created": n,
        "total": 100 - n,
        "state": "open" if n % 10 == 0 else "closed",
        "owner": n % 4,
        "tags": ["common", f"tag{n % 20}"],
    }
    for n in range(100)
]


class Answering:
    def __init__(self, answer) -> None:
        self.run = lambda _: answer()


@pytest.mark.parametrize(
    ("query", "needed"),
    [
        (Query({"state": "closed", "owner": 1}), 25),
        (Query({"state": "open", "created": {"$gte": 50}}), 5),
        (Query({"state": {"$ne": "closed"}}), 10),
        (Query({"tags": {"$all": ["common", "tag3"]}}), 5),
        (Query({"$or": [{"state": "open"}, {"owner": 1}]}), 35),
        (Query({"state": "open"}, field="created", limit=2, offset=1), 3),
        (Query({"owner": 1}, field="total", limit=2), 6),
        (Query({"state": "open"}, field="total", limit=5), 10),
        (Query({}, "count"), 100),
    ],
)
def test_what_the_best_index_needs(query, needed) -> None:
    assert Model(TICKETS).case(query).needed == needed


def test_a_page_in_another_order_is_wrong() -> None:
    """The same records pass for a query without an order."""
    model, store = Model(TICKETS), Answering(lambda: [TICKETS[1], TICKETS[0]])
    wanted = {"created": {"$lt": 2}}
    assert not outcome_of(store, model.case(Query(wanted))).failure
    with pytest.raises(BenchmarkFailed, match="a wrong result"):
        outcome_of(store, model.case(Query(wanted, field="total", limit=2)))


def test_failures_are_ranked_before_the_largest_gap() -> None:
    def refuse():
        raise InvalidRequest(Reason.INDEX_NEEDED, "too many records to sort")

    failed = outcome_of(Answering(refuse), Model(TICKETS).case(Query({})))
    large = {"Near": Outcome(10, 0.002, 10), "Far": Outcome(10, 0.05, 900), "Sort": failed}
    outcomes = {}
    for family, outcome in large.items():
        outcomes[family, "Ringhold", 100] = [Outcome(1, 0.001, 1)]
        outcomes[family, "Ringhold", 1_000] = [outcome]
        outcomes[family, "MongoDB", 100] = outcomes[family, "MongoDB", 1_000] = [Outcome(1, 0.001)]
    assert gap_table(outcomes, 1_000).splitlines()[2:] == [
        "| Sort | 1 | 1 fail: `INDEX_NEEDED` | 1 |  |  | 100 | 1 | - / 1 |",
        "| Far | 1 | 50 | 1 | 50 | 900 | 10 | 1 | 50 / 1 |",
        "| Near | 1 | 2 | 1 | 2 | 10 | 10 |  | 2 / 1 |",
    ]


@pytest.mark.exhaustive
def test_ringhold_answers_every_family_and_ratio(tmp_path, request) -> None:
    options = Options(nodes=1, records=400, others=(), baseline=str(request.config.rootpath), rounds=1)
    larger, smaller, ratios, words = (each.splitlines()[2:] for each in tables(options, tmp_path))
    assert len(larger) == len(smaller) == len(generate_queries(generate_tickets(40)))
    assert (len(ratios), len(words)) == (7, 6)
    assert [line for line in larger + smaller + ratios if "fail" in line] == []
