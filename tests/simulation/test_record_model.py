"""The model of all operations on a key: its checker, and the bugs that it finds in the simulator."""

import random
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from math import inf
from typing import Any

import pytest
from msgspec import structs
from simulation.checkers.brute_force import any_order_explains, any_order_of_steps_explains
from simulation.checkers.history import Completion
from simulation.checkers.record_model import (
    Checked,
    Deleted,
    Found,
    Incremented,
    KeyOperation,
    Question,
    Step,
    Stored,
    Touched,
    check_operations,
)
from simulation.test_applications import BUGS as APPLICATION_BUGS
from simulation.test_linearizability import random_history
from simulation.workloads.mixed_run import MixedRun, run_mixed
from simulation.workloads.swarm import Draw
from simulation.world import seams
from simulation.world.patches import Replace, patched
from simulation.world.simulator import RunResult

from ringhold.node.state.statemachine.operations import INCREMENT, TOUCH, ConditionKind

pytestmark = pytest.mark.long

HISTORIES = 1_500
SECONDS = 3.0

PRESENT, ABSENT = Checked(Question.EXISTS, True), Checked(Question.EXISTS, False)
ONE = Stored(b"1", version=1)
ONE_UNTIL_5 = Stored(b"1", expires_at=5, version=1)


def at(time: float, *steps: Step) -> KeyOperation:
    """An operation that takes one second."""
    return KeyOperation(steps, time, time + 1)


def unknown(time: float, *steps: Step, otherwise: tuple[Step, ...] = (), returned: float = inf) -> KeyOperation:
    return KeyOperation(steps, time, returned, certain=False, otherwise=otherwise)


def has_version(version: int) -> Checked:
    return Checked(Question.HAS_VERSION, True, version)


def refused(current: int, condition: Checked) -> tuple[Step, ...]:
    return Found(current), replace(condition, holds=not condition.holds)


EITHER_BRANCH = unknown(2, has_version(1), Stored(b"then"), otherwise=(*refused(1, has_version(1))[1:], Deleted()))

LINEARIZABLE: Mapping[str, Sequence[KeyOperation]] = {
    "one of two creations wins": [at(0, ABSENT, ONE), at(0, *refused(1, ABSENT))],
    "a refusal shows the version of an increment": [
        at(0, Incremented(2, 2)),
        at(2, *refused(7, has_version(1))),
        at(4, has_version(7), Deleted(8)),
    ],
    "concurrent increments in either order": [at(0, Incremented(1, 3)), at(0.5, Incremented(2, 2))],
    "an increment of unknown outcome counts": [unknown(0, Incremented(5)), at(2, Incremented(1, 6))],
    "or it does not": [unknown(0, Incremented(5)), at(2, Incremented(1, 1))],
    "text is not incremented": [at(0, Stored(b"a", version=1)), at(2, Checked(Question.IS_TEXT, True))],
    "a record expires": [at(0, ONE_UNTIL_5), at(4.5, Found(0))],
    "or it expires later": [at(0, ONE_UNTIL_5), at(9, Found(1, b"1", has_ttl=True))],
    "an increment keeps the TTL": [at(0, ONE_UNTIL_5), at(2, Incremented(1, 2)), at(6, Found(0))],
    "a Touch adds a TTL": [at(0, ONE), at(2, Touched(4, 1)), at(6, ABSENT, Stored(b"2", version=3))],
    "a transaction reads its own write": [at(0, ONE, Incremented(1, 2), Found(2, b"2"))],
    "a transaction of unknown outcome": [at(0, ONE), EITHER_BRANCH, at(4, Found(5, b"then"))],
    "a range is deleted": [at(0, ONE), at(2, Deleted()), at(4, Found(0))],
}
VIOLATIONS: Mapping[str, Sequence[KeyOperation]] = {
    "two creations win": [at(0, ABSENT, ONE), at(0, ABSENT, Stored(b"2", version=2))],
    "two swaps of one version win": [
        at(0, ONE),
        *(at(2, has_version(1), Stored(b"2", version=version)) for version in (2, 3)),
    ],
    "a condition that is met is refused": [at(0, ONE), at(2, *refused(1, has_version(1)))],
    "a refusal names an old version": [at(0, ONE), at(2, Stored(b"2", version=2)), at(4, *refused(1, ABSENT))],
    "a missing record is present": [at(0, PRESENT, ONE)],
    "the previous record is an older one": [
        at(0, ONE),
        at(2, Stored(b"2", version=2)),
        at(4, Found(1, b"1"), Deleted(3)),
    ],
    "an increment is lost": [at(0, Incremented(1, 1)), at(0, Incremented(1, 1))],
    "an increment of unknown outcome counts twice": [unknown(0, Incremented(5)), at(2, Incremented(1, 11))],
    "it counts after it was resolved": [unknown(0, Incremented(5), returned=1), at(2, Found(0)), at(4, Found(1, b"5"))],
    "an increment has two versions": [at(0, Incremented(1, 1)), at(2, Found(3)), at(4, Found(4))],
    "text is incremented": [at(0, Stored(b"a", version=1)), at(2, Incremented(1, 1))],
    "a record without a TTL expires": [at(0, ONE), at(9, Found(0))],
    "a record expires early": [at(0, ONE_UNTIL_5), at(2, Found(0))],
    "an expired record returns": [at(0, ONE_UNTIL_5), at(6, Found(0)), at(8, Found(1))],
    "a Set keeps the TTL": [at(0, ONE_UNTIL_5), at(2, Stored(b"2", version=2)), at(6, Found(0))],
    "a removed TTL is reported": [at(0, ONE_UNTIL_5), at(2, Touched(inf, 1)), at(4, Found(1, has_ttl=True))],
    "a renewed record expires": [at(0, ONE_UNTIL_5), at(2, Touched(9, 1)), at(6, Found(0))],
    "a Touch changes the version": [at(0, ONE), at(2, Touched(9, 2))],
    "a Touch finds a missing record": [at(0, Touched(9))],
    "a read sees the middle of a transaction": [at(0, ONE, Incremented(1, 2)), at(0, Found(1, b"1"))],
    "a transaction takes the wrong branch": [at(0, ONE), EITHER_BRANCH, at(4, Found(0))],
    "a record survives its range": [at(0, ONE), at(2, Deleted()), at(4, Found(1))],
    "a range is deleted twice": [
        KeyOperation((Deleted(),), 2, 9),
        *(at(0, ONE), at(3, Found(0)), at(5, Stored(b"2", version=3)), at(7, Found(0))),
    ],
}


@pytest.mark.parametrize("case", [*LINEARIZABLE, *VIOLATIONS])
def test_histories_are_judged(case: str) -> None:
    """Both checkers accept the histories that one record can produce, and no others."""
    operations = {**LINEARIZABLE, **VIOLATIONS}[case]
    assert (check_operations(operations) is None) is (case in LINEARIZABLE)
    assert any_order_of_steps_explains(operations) is (case in LINEARIZABLE)


def random_step(rng: random.Random, number: int) -> Step:
    """A step with a result that is likely to fit the `number`th operation."""
    version, expires_at = rng.choice([None, number + 1, 2 * number + 1]), rng.choice([inf, rng.uniform(0, 6)])
    steps: list[Step] = [
        Stored(rng.choice([b"1", b"2", b"a"]), expires_at, version),
        Deleted(rng.choice([None, 0, version])),
        Incremented(1, rng.choice([None, 1, 2])),
        Touched(expires_at),
        Found(rng.choice([0, number])),
        Checked(Question.EXISTS, rng.random() < 0.5),
        Checked(Question.HAS_VERSION, rng.random() < 0.3, number),
    ]
    return rng.choices(steps, weights=[4, 1, 2, 1, 2, 2, 1])[0]


def test_the_search_agrees_with_trying_every_order() -> None:
    """On small histories of all steps, with expiries, transactions and unknown outcomes."""
    rng, verdicts = random.Random(1), Counter[bool]()
    for _ in range(HISTORIES):
        operations = []
        for number in range(rng.randint(2, 6)):
            steps = tuple(random_step(rng, number) for _ in range(rng.choice([1, 1, 2])))
            operation = KeyOperation(steps, number - rng.uniform(0, 1.5), number + rng.uniform(0, 1.5))
            otherwise = rng.choice([(), (random_step(rng, number),)])
            operations.append(rng.choice([operation] * 2 + [replace(operation, certain=False, otherwise=otherwise)]))
        expected = any_order_of_steps_explains(operations)
        assert (check_operations(operations) is None) is expected, operations
        verdicts[expected] += 1
    assert min(verdicts[True], verdicts[False]) > HISTORIES / 5


def test_the_model_agrees_with_the_register() -> None:
    """On histories of plain Sets, Deletes and Gets it judges as the reference checker, which shares no code with it."""
    rng = random.Random(2)
    for _ in range(HISTORIES):
        mutations, reads = random_history(rng)
        operations = [
            KeyOperation((Found(each.version, each.value) if each.value else Found(0),), each.invoked, each.returned)
            for each in reads
        ]
        for each in mutations:
            step = Deleted(each.version) if each.value is None else Stored(each.value, version=each.version)
            operations.append(KeyOperation((step,), each.invoked, each.returned, each.completion is Completion.OK))
        assert (check_operations(operations) is None) is any_order_explains(mutations, reads), operations


def ignore_condition(kind: ConditionKind) -> Replace:
    return lambda original: lambda self, version: self.kind is kind or original(self, version)


def drop_operations(kind: int) -> Replace:
    """Operations of this kind report their result, and change nothing."""

    def make(original: Any) -> Any:
        def evaluate(self: Any, operation: Any, staged: Any) -> Any:
            if operation[0] != kind:
                return original(self, operation, staged)
            state, changes = self.state.SerializeToString(), dict(staged.changes)
            effect = original(self, operation, staged)
            self.state.ParseFromString(state)
            staged.changes.clear()
            staged.changes.update(changes)
            return effect

        return evaluate

    return make


def count_from_zero(original: Any) -> Any:
    def to_plain(kind: int, content: bytes, row: bytes) -> Any:
        return original(kind, content, b"" if kind == INCREMENT else row)

    return to_plain


def forget_ttl(*, of_increments: bool) -> Replace:
    """Increments that create a record, or else Sets that should keep its TTL, store it without a TTL."""

    def make(original: Any) -> Any:
        def to_plain(kind: int, content: bytes, row: bytes) -> Any:
            plain = original(kind, content, row)
            if plain is None or bool(plain.number) != of_increments or (plain.ttl_ms is None) == of_increments:
                return plain
            return structs.replace(plain, ttl_ms=0)

        return to_plain

    return make


def read_before_the_branch(original: Any) -> Any:
    return lambda self, key, staged: original(self, key, staged._reader)


def skip_first_key(original: Any) -> Any:
    return lambda self, bounds, staged: original(self, bounds._replace(start=bounds.start + b"\0"), staged)


BUGS: Mapping[str, tuple[seams.Seam, Replace]] = {
    **{f"{kind.name.lower()}_ignored": (seams.CONDITION_IS_MET, ignore_condition(kind)) for kind in ConditionKind},
    "touch_without_effect": (seams.RECORD_STATE_MACHINE_EVALUATE, drop_operations(TOUCH)),
    "increment_counts_from_zero": (seams.RECORDS_TO_PLAIN_OPERATION, count_from_zero),
    "ttl_not_kept": (seams.RECORDS_TO_PLAIN_OPERATION, forget_ttl(of_increments=False)),
    "new_counter_without_ttl": (seams.RECORDS_TO_PLAIN_OPERATION, forget_ttl(of_increments=True)),
    "transaction_misses_own_writes": (seams.BRANCHES_READ, read_before_the_branch),
    "range_skips_first_key": (seams.RECORD_STATE_MACHINE_DELETE_RANGE, skip_first_key),
    **{
        name: APPLICATION_BUGS[name]
        for name in ("condition_read_before_log_order", "expired_early", "transaction_not_undone")
    },
}


def run_without_faults(seed: int) -> RunResult:
    """Only the clients of the model work, which takes a fraction of the time of a seed."""

    async def script(run: MixedRun) -> None:
        await run.start()
        await run.work_before_faults(SECONDS)
        await run.finish()

    return run_mixed(Draw.only(seed, "record_model", faults_s=0), script)


def test_mixed_operations_are_linearizable() -> None:
    """test_seeds.py runs them through all faults."""
    result = run_without_faults(0)
    assert not result.violations, result.describe()
    assert result.counts["modelled operation"] > 100


@pytest.mark.exhaustive
@pytest.mark.parametrize("bug", BUGS)
def test_the_model_finds_a_planted_bug(bug: str) -> None:
    """By one of the first seeds, and not only by another checker."""
    with patched(*BUGS[bug]):
        runs = (run_without_faults(seed) for seed in range(12))
        violations = ((each.seed, said) for each in runs for said in each.violations if "no order explains" in said)
        found = next(violations, None)
    assert found is not None
    print(f"{bug}: seed {found[0]}, {found[1]}")
