"""The checker of transactions names each anomaly, and agrees with a search of all serial orders."""

from itertools import permutations
from math import inf
from random import Random

import pytest
from simulation.checkers.dependency_cycles import Append, ListRead, Transaction, anomalies
from simulation.checkers.history import Completion
from simulation.workloads.booking_workload import by_booking

MARKS = {"?": Completion.INFO, "!": Completion.FAIL}


def history(text: str) -> list[Transaction]:
    """`x+a` appends, and `x=ab` reads. Commas part concurrent transactions, and `then` those that follow each other.

    The outcome of one with `?` is unknown, and one with `!` has failed.
    """
    transactions = []
    for time, phase in enumerate(text.split(" then ")):
        for words in map(str.split, phase.split(",")):
            completion = MARKS.get(words[0], Completion.OK)
            steps = [
                Append(word[0].encode(), word[2:]) if word[1] == "+" else ListRead(word[0].encode(), tuple(word[2:]))
                for word in words
                if word not in MARKS
            ]
            returned = inf if completion is Completion.INFO else time + 0.5
            transactions.append(Transaction(" ".join(words), steps, time, returned, completion))
    return transactions


@pytest.mark.parametrize(
    ("text", "anomaly"),
    [
        pytest.param("x+a y+a, x+b y+b, x=ab y=ba", "write cycle (G0)", id="dirty write"),
        pytest.param("! x+a, x=a", "aborted read (G1a)", id="aborted read"),
        pytest.param("x+a x+b, x=a", "intermediate read (G1b)", id="intermediate read"),
        pytest.param("x+a y=b, y+b x=a", "circular information flow (G1c)", id="circular flow"),
        pytest.param("x+a y+a, x=a y=", "anti-dependency cycle (G2)", id="read skew"),
        pytest.param("x= y+a, y= x+b", "anti-dependency cycle (G2)", id="write skew"),
        pytest.param("x= x+a, x= x+b, x=ab", "anti-dependency cycle (G2)", id="lost update"),
        pytest.param("x+a, y+b, x=a y=, x= y=b", "anti-dependency cycle (G2)", id="long fork"),
        pytest.param("? x+a y+a, x=a y=", "anti-dependency cycle (G2)", id="half of an unknown outcome"),
        pytest.param("x+a then x=", "cycle with real time", id="stale read"),
        pytest.param("x=a then x+a", "cycle with real time", id="read of the future"),
        pytest.param("x+a then x+b then x=ba", "cycle with real time", id="writes out of order"),
        pytest.param("x+a, x+b then x=b", "cycle with real time", id="lost write"),
        pytest.param("? x+a y+a then x=a then y=", "cycle with real time", id="read before a finish"),
        pytest.param("x+a, x=aa", "duplicate element", id="applied twice"),
        pytest.param("x+a, x+b, x=ab, x=ba", "incompatible orders", id="two orders"),
        pytest.param("x=a", "garbage read", id="garbage"),
        pytest.param("x+a x+b, x=ba", "reordered appends", id="appends out of order"),
        pytest.param("x+a x=", "internal inconsistency", id="own write missed"),
        pytest.param("x= x=a, x+a", "internal inconsistency", id="unrepeatable read"),
        pytest.param("x=a x+a", "internal inconsistency", id="own write read early"),
    ],
)
def test_an_anomaly_is_named(text, anomaly):
    """The first complaint is that of the weakest model that forbids the history."""
    assert anomalies(history(text))[0].startswith(anomaly)


@pytest.mark.parametrize(
    "text",
    [
        "x+a y+a then x=a y=a x+b x=ab then x=ab",
        "x+a, x=, x=a",
        "? x+a y+a then x= y=",
        "? x+a then x= then x=a",
        "? y= x+a then y+b then x=",
        "! x+a then x=",
        "x+a, x+b, x=",
    ],
)
def test_a_valid_history_is_accepted(text):
    """A transaction with an unknown outcome may commit at any later time, or never."""
    assert anomalies(history(text)) == []


def is_explained_by(order) -> bool:
    lists: dict[bytes, tuple[str, ...]] = {}
    for position, each in enumerate(order):
        if any(later.returned < each.invoked for later in order[position:]):
            return False
        for key, operand in each.steps:
            if isinstance(operand, str):
                lists[key] = (*lists.get(key, ()), operand)
            elif operand != lists.get(key, ()):
                return False
    return True


def random_history(rng: Random) -> list[Transaction]:
    """Four transactions whose steps are interleaved at random, and a last one that reads everything."""
    lists: dict[bytes, tuple[str, ...]] = {b"x": (), b"y": ()}
    starts = [rng.uniform(0, 2) for _ in range(4)]
    made = [Transaction(str(at), [], at, at + rng.uniform(0.5, 3), Completion.OK) for at in starts]
    for number, each in enumerate(sorted(made * 2, key=lambda each: each.invoked + rng.uniform(0, 1.5))):
        key = rng.choice(list(lists))
        each.steps.append(Append(key, str(number)) if rng.random() < 0.5 else ListRead(key, lists[key]))
        lists[key] += (str(number),) * isinstance(each.steps[-1], Append)
    return [*made, Transaction("last", [ListRead(*each) for each in lists.items()], 9, 10, Completion.OK)]


@pytest.mark.long
def test_it_agrees_with_a_search_of_all_orders():
    """Both verdicts occur often."""
    rng, valid = Random(0), 0
    for _ in range(400):
        *concurrent, last = transactions = random_history(rng)
        is_valid = any(is_explained_by((*order, last)) for order in permutations(concurrent))
        assert is_valid == (not anomalies(transactions)), transactions
        valid += is_valid
    assert 40 < valid < 360


@pytest.mark.parametrize(
    ("text", "is_serializable"),
    [
        pytest.param("x+a then x+b then x=ba", True, id="versions in another order"),
        pytest.param("x+a then x+b, x=b", False, id="only the later booking"),
        pytest.param("x+a, x+b, x=a, x=b", False, id="each without the other"),
        pytest.param("x= x+a, x= x+b", False, id="double booking"),
        pytest.param("x= y+a, y= x+b", False, id="write skew"),
        pytest.param("! x+a then x=a", False, id="aborted"),
        pytest.param("x+a then x=aa", False, id="twice"),
        pytest.param("x=a", False, id="never booked"),
    ],
)
def test_only_queries_order_bookings(text: str, is_serializable: bool) -> None:
    """A room is a set: what a query has found counts, but not the order of its records."""
    assert (not anomalies(by_booking(history(text)))) == is_serializable
