"""A seed determines its run: the trace is the same in any process, whatever its hash seed."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from simulation.workloads.mixed_run import MixedRun, run_mixed
from simulation.workloads.swarm import FEATURES, LIMITS, Draw
from simulation.world.simulator import RunResult

pytestmark = pytest.mark.long

SEED = 5
EXCLUDED_BY_OTHERS = {
    "two_releases",
    "previous_level",
    "raised_level",
    "applications",
    "watches",
    "freezes",
    "unique_builds",
}
MOST_FEATURES = frozenset(FEATURES) - EXCLUDED_BY_OTHERS
DRAWS = [
    pytest.param(
        Draw.only(SEED, "documents", "transactions", "unique_indexes", "moves", faults_s=4), id="few features"
    ),
    pytest.param(
        Draw(SEED, MOST_FEATURES, frozenset(LIMITS), faults_s=4), id="most features", marks=pytest.mark.exhaustive
    ),
]
TESTS = Path(__file__).resolve().parent.parent


@pytest.fixture(scope="module", params=DRAWS)
def draw(request: pytest.FixtureRequest) -> Draw:
    return request.param


@pytest.fixture(scope="module")
def first_run(draw: Draw) -> RunResult:
    """A violation would otherwise show as a differing trace, or as the exit status of the other process."""
    result = run_mixed(draw)
    assert not result.violations, result.describe()
    return result


def digest_in_another_process(draw: Draw, hash_seed: str) -> str:
    command = [sys.executable, "-m", "simulation", "--seeds", "1", "--first", str(SEED), *draw.arguments().split()]
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    run = subprocess.run(command, cwd=TESTS, env=environment, capture_output=True, text=True, check=True)
    return run.stdout.partition("trace ")[2].partition(",")[0]


@pytest.mark.exhaustive
@pytest.mark.timeout(900)
def test_a_seed_gives_the_same_trace_again(draw: Draw, first_run: RunResult) -> None:
    """The second run finds the caches that the first has filled."""
    assert run_mixed(draw).trace == first_run.trace


def test_another_seed_gives_another_trace() -> None:
    first, second = (run_mixed(Draw.only(seed, "registers"), MixedRun.start) for seed in (SEED, SEED + 1))
    assert first.digest != second.digest


@pytest.mark.exhaustive
@pytest.mark.timeout(900)
def test_the_hash_seed_changes_nothing(draw: Draw, first_run: RunResult) -> None:
    """The trace does not depend on hash(), which differs between processes."""
    assert digest_in_another_process(draw, "1") == first_run.digest


DECODE_UNDER_LOWERED_LIMITS = """
import msgspec
from ringhold.node.requests.gateway.bulk import delete_range, key_pages
key_pages.KEYS_PER_PAGE_MAX = delete_range.PARTITIONS_PER_PAGE = 1
msgspec.convert([b"id", [(1, b"a"), (1, b"b")], b""], key_pages.PendingKeys)
msgspec.convert([b"id", [(0, 1, b"a"), (1, 1, b"b")], 2], delete_range.RangeDeletePosition)
"""


def test_a_lowered_limit_does_not_reach_the_cached_token_decoders():
    """Otherwise the first seed of a process would decide which page tokens the later ones accept."""
    subprocess.run([sys.executable, "-c", DECODE_UNDER_LOWERED_LIMITS], check=True)
