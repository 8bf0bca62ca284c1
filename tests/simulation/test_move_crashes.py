"""A machine crashes at a step of a join or a decommission. `python -m simulation crashes` runs every combination."""

from collections.abc import Sequence
from itertools import groupby

import pytest
from simulation.workloads.move_crashes import STEPS, Crash, Step, crashes, run_crash, variants, violations_of
from simulation.world.workers import WorkerPool, processes_for

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def steps() -> Sequence[Step]:
    """The steps of the run without a crash."""
    result, steps = run_crash()
    assert result.violations == []
    return steps


def one_each(steps: Sequence[Step]) -> list[Crash]:
    """One crash for each step, with the machine and the kind of crash taken in turn."""
    chosen = []
    for at, found in groupby(crashes(steps), lambda crash: crash.at):
        able = list(found)
        ways = list(variants(able[at % len(able)]))
        chosen.append(ways[at % len(ways)])
    return chosen


def check(chosen: Sequence[Crash]) -> None:
    with WorkerPool(processes_for(len(chosen))) as pool:
        wrong = [(crash, violations) for crash, violations in pool.map(violations_of, chosen) if violations]
    assert wrong == []


@pytest.mark.exhaustive
def test_every_kind_of_step_occurs(steps: Sequence[Step]) -> None:
    """A join and a decommission take all steps. Snapshots have several chunks, and every role occurs."""
    assert {step.name for step in steps} == set(STEPS)
    assert sum(step.name == "chunk stored" for step in steps) > sum(step.name == "snapshot installed" for step in steps)
    assert {role for step in steps for role in step.machines} == {"actor", "joining", "leaving", "rebalancer", "source"}
    assert any(len(set(step.machines.values())) == 4 for step in steps)


@pytest.mark.exhaustive
def test_a_crash_happens_at_its_step(steps: Sequence[Step]) -> None:
    """The run has the same steps as the one without a crash up to the crash, and others after it."""
    crash = one_each(steps)[len(steps) // 2]
    result, taken = run_crash(crash)
    assert taken[: crash.at + 1] == steps[: crash.at + 1]
    assert taken != steps
    assert any(crash.machine in line and "crashes;" in line for line in result.trace)


@pytest.mark.exhaustive
def test_a_machine_crashes_at_a_step_of_each_kind(steps: Sequence[Step]) -> None:
    """No acknowledged write is lost, all replicas become healthy, and the join and the decommission complete."""
    first = {step.name: at for at, step in reversed(list(enumerate(steps)))}
    check([crash for crash in one_each(steps) if crash.at in first.values()])


@pytest.mark.exhaustive
@pytest.mark.timeout(1800)
def test_a_machine_crashes_at_every_fifth_step(steps: Sequence[Step]) -> None:
    """The same for more steps. All of them take ten minutes of CPU time."""
    check(one_each(steps)[::5])
