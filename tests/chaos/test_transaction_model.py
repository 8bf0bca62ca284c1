"""Porcupine's model of transactions: it rejects known anomalies, and accepts what real nodes do between kills (P16)."""

from dataclasses import replace
from math import inf

import pytest
from chaos import porcupine
from chaos.durability import durability
from chaos.transactions import CLIENTS, Transaction

from ringhold import Compare, CompareNumber, Delete, Get, Increment, Set

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(porcupine.why_unavailable() is not None, reason="PORCUPINE WAS NOT RUN: it needs a current Go"),
]


def read(invoked, **numbers):
    return Transaction([*map(Get, numbers)], (), (), invoked, invoked + 1, True, list(numbers.values()))


def write(invoked, returned, *operations, when=()):
    return Transaction(operations, when, (), invoked, returned, True, [None] * len(operations))


OPENING = write(0, 1, Set("a", "10"), Set("b", "10"))
TRANSFER = Transaction(
    [Increment("a", -3), Increment("b", 3)], [CompareNumber("a", ">=", 3)], [Get("a")], 10, 20, True, [7, 13]
)
IN_DOUBT = replace(TRANSFER, returned=inf, succeeded=None, results=None)
RESOLVED = replace(TRANSFER, results=None)
BOTH_UNCHANGED = [Compare("a", value="10"), Compare("b", value="10")]
TAKES_A, TAKES_B = (write(10, 20, Set(key, "0"), when=BOTH_UNCHANGED) for key in "ab")
SLOW_WRITES = [write(10, 20, Set("a", "1")), write(10, 20, Delete("b"))]

ANOMALIES = {
    "half a transfer": ([TRANSFER, read(12, a=7, b=10)], [TRANSFER, read(12, a=7, b=13)]),
    "half a transfer in two Gets": (
        [TRANSFER, read(12, a=7), read(14, b=10)],
        [TRANSFER, read(12, b=10), read(14, a=7)],
    ),
    "half a transfer in doubt": ([IN_DOUBT, read(30, a=7, b=10)], [IN_DOUBT, read(30, a=10, b=10)]),
    "a transfer in doubt, twice": ([IN_DOUBT, read(30, a=4, b=16)], [IN_DOUBT, read(30, a=7, b=13)]),
    "a transfer in doubt, undone": (
        [IN_DOUBT, read(30, a=7), read(40, a=10)],
        [IN_DOUBT, read(30, a=10), read(40, a=7)],
    ),
    "a resolved transfer is lost": ([RESOLVED, read(30, b=10)], [RESOLVED, read(30, b=13)]),
    "a stale read": ([TRANSFER, read(21, a=10, b=10)], [TRANSFER, read(18, a=10, b=10)]),
    "a read of the future": ([TRANSFER, read(8, a=7, b=13)], [TRANSFER, read(11, a=7, b=13)]),
    "a lost update": ([TRANSFER, TRANSFER], [TRANSFER, replace(TRANSFER, results=[4, 16])]),
    "an overdraft": (
        [write(2, 3, Set("a", "2")), replace(TRANSFER, results=[-1, 13])],
        [write(2, 3, Set("a", "2")), replace(TRANSFER, succeeded=False, results=[2])],
    ),
    "a refusal without a reason": ([replace(TRANSFER, succeeded=False, results=[10])], [TRANSFER]),
    "write skew": ([TAKES_A, TAKES_B], [TAKES_A, replace(TAKES_B, succeeded=False, results=[])]),
    "a long fork": (
        [*SLOW_WRITES, read(12, a=1, b=10), read(12, a=10, b=None)],
        [*SLOW_WRITES, read(12, a=1, b=10), read(12, a=1, b=None)],
    ),
}
"""Each has a wrong history, and a right one that differs from it as little as possible."""


@pytest.mark.exhaustive
def test_porcupine_rejects_each_anomaly_and_nothing_else():
    """The model knows atomicity, isolation and real time, and that an unknown outcome has its effect at most once."""
    histories = {name: [OPENING, *wrong] for name, (wrong, _) in ANOMALIES.items()}
    histories |= {f"without {name}": [OPENING, *right] for name, (_, right) in ANOMALIES.items()}
    assert sorted(porcupine.transaction_violations(histories)) == sorted(f"{name}: Illegal" for name in ANOMALIES)


def test_transactions_are_strictly_serializable_while_nodes_are_killed(tmp_path):
    """A short run of `make durability`, with its clients of transactions."""
    tally = durability(tmp_path, "sqlite", rounds=2, seed=1, transactors=CLIENTS)
    assert not tally.wrong, "\n".join(tally.lines())
    assert tally.acknowledged > 0
    assert "Porcupine has checked" in tally.transactions
