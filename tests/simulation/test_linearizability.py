"""The linearizability checker, compared with a reference checker that tries every order."""

import random
import time
from collections import Counter
from dataclasses import replace
from math import inf

import pytest
from simulation.checkers.brute_force import any_order_explains
from simulation.checkers.history import Completion, Mutation, Read
from simulation.checkers.linearizability import check_key
from simulation.checkers.register import RegisterRead, RegisterWrite
from simulation.checkers.version_order import Verdict, check_by_version

HISTORIES = 10_000
LONG_HISTORY = 5_000
LONG_HISTORY_S_MAX = 1.0

History = tuple[list[Mutation], list[Read]]


def random_history(rng: random.Random) -> History:
    """A linearizable history of up to eight operations. In most histories some results are then changed."""
    mutations: list[Mutation] = []
    reads: list[Read] = []
    value, revision, moment = None, 0, 0.0
    for number in range(rng.randint(2, 8)):
        moment += rng.uniform(0, 2)
        invoked, returned = moment - rng.uniform(0, 2), moment + rng.uniform(0, 2)
        revision += rng.random() < 0.3
        if rng.random() < 0.45:
            reads.append(Read(b"k", value, revision_of(mutations, value), frozenset(), invoked, returned))
            continue
        mutation = Mutation(b"k", None if rng.random() < 0.4 else b"%d" % number, frozenset(), invoked)
        mutations.append(mutation)
        is_unknown = rng.random() < 0.45
        if not is_unknown or rng.random() < 0.6:
            revision += mutation.value is not None or value is not None
            mutation.succeed(revision if mutation.value is not None or value is not None else 0, returned)
            value = mutation.value
        mutation.anchor = is_unknown
    for _ in range(rng.choice([0, 1, 2, 3])):
        change_an_answer(rng, mutations, reads)
    for mutation in mutations:
        if mutation.anchor:
            mutation.completion, mutation.version = Completion.INFO, None
            mutation.returned = rng.choice([inf, mutation.returned])
    return mutations, reads


def revision_of(mutations: list[Mutation], value: bytes | None) -> int:
    return next((one.version or 0 for one in mutations if value is not None and one.value == value), 0)


def change_an_answer(rng: random.Random, mutations: list[Mutation], reads: list[Read]) -> None:
    """Change the result of a read, or the time of a mutation."""
    if reads and rng.random() < 0.7:
        at = rng.randrange(len(reads))
        other = rng.choice([(None, 0), *((one.value, one.version or 1) for one in mutations if one.value)])
        reads[at] = replace(reads[at], value=other[0], version=other[1])
    elif mutations:
        moved = rng.choice(mutations)
        moved.invoked, moved.returned = moved.invoked + 3, moved.returned + 3


@pytest.mark.exhaustive
def test_it_agrees_with_the_reference_checker() -> None:
    """On 10,000 small histories the checker agrees with the reference checker."""
    rng = random.Random(7)
    found: Counter[bool] = Counter()
    for _ in range(HISTORIES):
        mutations, reads = random_history(rng)
        expected = any_order_explains(mutations, reads)
        assert (check_key(mutations, reads) is None) is expected, (mutations, reads)
        found[expected] += 1
    assert min(found[True], found[False]) > HISTORIES / 10


def test_random_histories_have_every_verdict() -> None:
    """The random histories include all verdicts of `check_by_version`."""
    rng = random.Random(8)
    found: Counter[Verdict] = Counter()
    for _ in range(500):
        mutations, reads = random_history(rng)
        certain = {one.value for one in mutations if one.completion is Completion.OK}
        if all(read.value is None or read.value in certain for read in reads):
            writes = [
                RegisterWrite(one.value, one.version, one.completion is Completion.OK, one.invoked, one.returned)
                for one in mutations
                if one.version != 0
            ]
            register_reads = [RegisterRead(read.value, read.version, read.invoked, read.returned) for read in reads]
            found[check_by_version(writes, register_reads)[0]] += 1
    assert min(found[verdict] for verdict in Verdict) > 20


def long_history(rng: random.Random, operations: int) -> History:
    """Operations of six clients on one key. The outcome of a tenth of the mutations is unknown."""
    mutations: list[Mutation] = []
    reads: list[Read] = []
    value, version, revision = None, 0, 0
    for number in range(operations):
        moment = number * 0.02
        invoked, returned = moment - rng.uniform(0, 0.06), moment + rng.uniform(0, 0.06)
        if rng.random() < 0.4:
            reads.append(Read(b"k", value, version if value else 0, frozenset(), invoked, returned))
            continue
        mutation = Mutation(b"k", None if rng.random() < 0.4 else b"%d" % number, frozenset(), invoked)
        is_unknown = rng.random() < 0.1
        if not is_unknown or rng.random() < 0.5:
            revision += mutation.value is not None or value is not None
            version = revision if mutation.value is not None or value is not None else 0
            value = mutation.value
            mutation.succeed(version, returned)
        if is_unknown:
            mutation.completion, mutation.version, mutation.returned = Completion.INFO, None, 0.02 * operations
        mutations.append(mutation)
    return mutations, reads


@pytest.mark.exhaustive
def test_a_long_history_is_checked_quickly() -> None:
    """5,000 operations on one key, hundreds of unknown outcome, take less than a second."""
    mutations, reads = long_history(random.Random(3), LONG_HISTORY)
    began = time.process_time()
    assert check_key(mutations, reads) is None
    last = max(at for at, read in enumerate(reads) if read.value is not None)
    reads[last] = replace(reads[last], value=reads[last // 2].value, version=reads[last // 2].version)
    assert check_key(mutations, reads) is not None
    assert time.process_time() - began < 2 * LONG_HISTORY_S_MAX


def set_(value: bytes, invoked: float, returned: float, version: int) -> Mutation:
    return Mutation(b"k", value, frozenset(), invoked, returned=returned, completion=Completion.OK, version=version)


def delete(invoked: float, returned: float, version: int) -> Mutation:
    return Mutation(b"k", None, frozenset(), invoked, returned=returned, completion=Completion.OK, version=version)


def unknown(value: bytes | None, invoked: float, returned: float = inf) -> Mutation:
    return Mutation(b"k", value, frozenset(), invoked, returned=returned)


def read(value: bytes | None, invoked: float, returned: float, version: int = 0) -> Read:
    return Read(b"k", value, version, frozenset(), invoked, returned)


LINEARIZABLE = {
    "a read may or may not see a concurrent write": (
        [set_(b"a", 0, 4, 1)],
        [read(None, 1, 2), read(b"a", 2.5, 3, 1)],
    ),
    "a write of unknown outcome may have been applied": (
        [unknown(b"a", 0)],
        [read(None, 1, 2), read(b"a", 5, 6, 3)],
    ),
    "a delete of unknown outcome explains a missing record": (
        [set_(b"a", 0, 1, 1), unknown(None, 2)],
        [read(b"a", 3, 4, 1), read(None, 5, 6)],
    ),
    "a set of unknown outcome explains what a delete deleted": (
        [unknown(b"a", 0), delete(2, 3, 9)],
        [],
    ),
    "a delete that found no record counts as a read": (
        [set_(b"a", 0, 1, 1), delete(2, 3, 2), delete(4, 5, 0)],
        [read(None, 3.5, 6)],
    ),
    "reads of no record before, between and after writes": (
        [set_(b"a", 2, 3, 1), delete(4, 5, 2), set_(b"b", 6, 7, 5)],
        [read(None, 0, 1), read(None, 4.5, 5.5), read(b"b", 7, 8, 5)],
    ),
    "one of two unknown outcomes is decided in time": (
        [set_(b"a", 0, 1, 1), unknown(None, 2, 3), unknown(None, 5), set_(b"b", 3.2, 3.4, 4)],
        [read(None, 2.5, 3.1), read(None, 6, 7)],
    ),
}
VIOLATIONS = {
    "a read of a lost write": ([set_(b"a", 0, 1, 1)], [read(None, 2, 3)]),
    "a read goes back": ([set_(b"a", 0, 1, 1), set_(b"b", 2, 3, 2)], [read(b"a", 4, 5, 1)]),
    "an effect after the request had expired": (
        [unknown(b"a", 0, 2)],
        [read(None, 3, 4), read(b"a", 5, 6, 3)],
    ),
    "versions contradict the clock": ([set_(b"a", 0, 1, 2), set_(b"b", 2, 3, 1)], []),
    "a version is used twice": ([set_(b"a", 0, 1, 2), set_(b"b", 2, 3, 2)], []),
    "a set is applied twice": ([set_(b"a", 0, 1, 1)], [read(b"a", 2, 3, 7)]),
    "a failed set has an effect": (
        [Mutation(b"k", b"a", frozenset(), 0, returned=1, completion=Completion.FAIL)],
        [read(b"a", 2, 3, 1)],
    ),
    "a value that no set wrote": ([], [read(b"a", 2, 3, 7)]),
    "a delete has a version but no record to delete": ([delete(0, 1, 1)], []),
    "one delete of unknown outcome can't explain two gaps": (
        [set_(b"a", 0, 1, 1), unknown(None, 1), set_(b"b", 4, 5, 4)],
        [read(None, 2, 3), read(None, 6, 7)],
    ),
    "there is no version for the unknown write": (
        [set_(b"a", 0, 1, 1), unknown(None, 1), set_(b"b", 4, 5, 2)],
        [read(None, 2, 3)],
    ),
    "a deleted value returns": (
        [set_(b"a", 0, 1, 1), unknown(None, 1)],
        [read(None, 2, 3), read(b"a", 4, 5, 1)],
    ),
    "two reads see a write and then not": (
        [unknown(b"a", 0)],
        [read(b"a", 1, 2, 1), read(None, 3, 4)],
    ),
}
WITH_STALE_READS = {
    "a value in a stale read was written": ([unknown(b"a", 0)], [read(None, 3, 4)], read(b"a", 1, 2, 1), False),
    "a stale read may be late": ([set_(b"a", 0, 1, 1), delete(2, 3, 2)], [read(None, 4, 5)], read(b"a", 6, 7, 1), True),
    "a stale read of another version": ([set_(b"a", 0, 1, 1)], [], read(b"a", 2, 3, 2), False),
    "a stale read of an unknown value": ([], [], read(b"a", 2, 3, 2), False),
}


def test_linearizable_histories_pass() -> None:
    """A history that one register can produce has no violation."""
    for case, history in LINEARIZABLE.items():
        assert check_key(*history) is None, case
        assert any_order_explains(*history), case


def test_violations_are_found() -> None:
    """A history that no register can produce is a violation."""
    for case, history in VIOLATIONS.items():
        assert check_key(*history) is not None, case
        assert not any_order_explains(*history), case


def test_stale_reads_reveal_unknown_outcomes() -> None:
    """A stale read may return an old value, but this value must have been written before it returned."""
    for case, (mutations, reads, stale_read, is_linearizable) in WITH_STALE_READS.items():
        assert (check_key(mutations, reads, [stale_read]) is None) is is_linearizable, case
