"""Fixed seeds of the model test. See tests/README.md."""

from functools import cache

import pytest
from model.query_calls import CreateIndex
from model.record_calls import Patch, Transact
from model.runs import draw_steps, run_seed, shrunk
from model.worlds import draw_world
from simulation.bugs.planted_bugs import ALL_BUGS

from ringhold.node.server.methods import AUTH, BACKUPS, CLUSTER, METHODS, SIMPLE, USAGE

# Drawn calls make these mistakes on purpose.
pytestmark = pytest.mark.filterwarnings(
    "ignore:numbers are stored as text",
    "ignore:.*sampled record",
    "ignore:.*got no entries",
)

SEEDS = range(30)
SEEDS_BY_TIER = [
    1,
    *(pytest.param(seed, marks=pytest.mark.long) for seed in SEEDS[2:10]),
    *(pytest.param(seed, marks=pytest.mark.exhaustive) for seed in (0, *range(10, 130))),
]

LIKELY_SEEDS = {
    "write_passes_a_lock": 146,
    "cancelled_caller_leaves_locks": 1,
    "patch_computed_from_a_duplicate": 71,
    "batch_goes_on_behind_a_failed_command": 36,
    "refused_branch_commits_without_claims": 259,
}
"""Any change of the product's timing changes what a seed does, so an outdated one is followed by a search."""
SEARCHED_SEEDS_MAX = 10_000

LEFT_OUT = {
    "they concern nodes, and change no record": [
        f"{CLUSTER}/{name}" for name in ("Status", "Activity", "Change", "Scrub")
    ],
    "the model has no quotas, which lag; the simulator checks them": [f"{USAGE}/ChangeQuota", f"{USAGE}/ListQuotas"],
    "the model has no users": [f"{AUTH}/{name}" for name in ("WhoAmI", "ListAccess", "ChangeAccess")],
    "the model has no leases, restores or standbys; the simulator checks them": [
        f"{BACKUPS}/{name}" for name in ("KeepInstant", "PrepareRestore", "RestoreRecords", "AdvanceStandby")
    ],
    "it changes only the status": [f"{BACKUPS}/RecordBackup"],
    "the client does not call them": [f"{SIMPLE}/{name}" for name in ("Get", "Set", "Delete", "GetByIndex")],
}


cached_run = cache(run_seed)


@pytest.mark.parametrize("seed", SEEDS_BY_TIER)
def test_results_are_those_of_the_model(seed: int) -> None:
    """Each result and error of random calls is one that the manual allows."""
    run = cached_run(seed)
    assert not run.problem, shrunk(run).describe()


@pytest.mark.exhaustive
def test_each_method_is_driven_or_left_out_with_a_reason() -> None:
    """A new method needs a call in the model test, or a reason why it has none."""
    served = {name for seed in SEEDS for name in cached_run(seed).served}
    assert set(METHODS) - served == {name for names in LEFT_OUT.values() for name in names}


def test_a_seed_determines_its_run() -> None:
    """The same seed gives the same results at the same times."""
    assert run_seed(1).observed == cached_run(1).observed


def may_refuse_a_branch_at_first(seed: int) -> bool:
    """Whether a seed has drawn a small budget, a unique index and patches in both branches. Drawing costs little."""
    world = draw_world(seed)
    if not world.has_small_patch_budget:
        return False
    calls = [start.call for step in draw_steps(world) for start in step]
    has_unique_index = any(isinstance(each, CreateIndex) and each.definition.unique for each in calls)
    transactions = [each for each in calls if isinstance(each, Transact)]
    return has_unique_index and any(Patch in {*map(type, it.then)} & {*map(type, it.otherwise)} for it in transactions)


@pytest.mark.exhaustive
@pytest.mark.timeout(900)
@pytest.mark.parametrize("bug", LIKELY_SEEDS)
def test_a_planted_bug_is_found(bug: str) -> None:
    """Random calls expose it, and the same seed has no problem without it."""
    seeds = iter((LIKELY_SEEDS[bug], *range(SEARCHED_SEEDS_MAX)))
    if bug == "refused_branch_commits_without_claims":
        seeds = filter(may_refuse_a_branch_at_first, seeds)
    with ALL_BUGS[bug]():
        seed = next(seed for seed in seeds if run_seed(seed).problem)
    print(f"{bug}: seed {seed}")
    assert not run_seed(seed).problem
