"""Fixed seeds of the model test. See docs/internals/testing.md."""

from dataclasses import replace
from functools import cache

import pytest
from model.record_calls import Batch, Patch
from model.runs import Run, Start, draw_steps, run_steps, shrunk
from model.worlds import draw_world
from simulation.transaction_bugs import write_passes_a_lock

from ringhold.node.server.methods import AUTH, BACKUPS, CLUSTER, LEGACY, METHODS

SEEDS = range(30)
LONG_SEEDS = range(30, 130)

LEFT_OUT = {
    "they concern nodes, and change no record": [
        f"{CLUSTER}/{name}" for name in ("Status", "Activity", "Change", "Scrub")
    ],
    "the model has no users": [f"{AUTH}/{name}" for name in ("WhoAmI", "ListAccess", "ChangeAccess")],
    "the model has no instants; the simulator checks backups": [
        *(f"{BACKUPS}/{name}Instant" for name in ("Begin", "Read", "Keep", "End")),
        *(f"{BACKUPS}/{name}" for name in ("RecordBackup", "PrepareRestore", "RestoreRecords")),
    ],
    "the client does not call them": [f"{LEGACY}/{name}" for name in ("Get", "Set", "Delete", "GetByIndex")],
}


@cache
def run_around_open_faults(seed: int) -> Run:
    """Leaves out what reaches three faults of the product, which `python -m model` reports.

    A cancelled transaction keeps its locks, a batch with a duplicate and a later patch never ends, and a batch whose
    attempt runs out of time can reorder the writes of a key.
    """

    def narrowed(start: Start) -> Start:
        if isinstance(call := start.call, Batch):
            call = Batch(tuple(each for each in call.operations if not isinstance(each, Patch)) or call.operations[:1])
        return Start(call, start.delay_s)

    world = draw_world(seed)
    client = {name: value for name, value in world.client.items() if "attempt_timeout" not in name}
    world = replace(world, client=client, has_slow_disks=False)
    return run_steps(world, [tuple(map(narrowed, step)) for step in draw_steps(world)])


@pytest.mark.parametrize("seed", [*SEEDS, *(pytest.param(seed, marks=pytest.mark.long) for seed in LONG_SEEDS)])
def test_results_are_those_of_the_model(seed: int) -> None:
    """Each result and error of random calls is one that the manual allows."""
    run = run_around_open_faults(seed)
    assert not run.problem, shrunk(run).describe()


def test_each_method_is_driven_or_left_out_with_a_reason() -> None:
    """A new method needs a call in the model test, or a reason why it has none."""
    served = {name for seed in SEEDS for name in run_around_open_faults(seed).served}
    assert set(METHODS) - served == {name for names in LEFT_OUT.values() for name in names}


def test_a_seed_determines_its_run() -> None:
    """The same seed gives the same results at the same times."""
    assert run_around_open_faults.__wrapped__(1).observed == run_around_open_faults(1).observed


@pytest.mark.long
def test_a_planted_bug_is_found() -> None:
    """The checker objects if writes ignore the locks of transactions."""
    with write_passes_a_lock():
        assert any(run_around_open_faults.__wrapped__(seed).problem for seed in range(LONG_SEEDS.stop))
