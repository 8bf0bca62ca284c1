"""`python -m simulation` runs seeds for a given time, survives their failures, and says how to replay each."""

import random
import shlex

import pytest
from simulation import __main__ as command_line
from simulation.workloads.mixed_run import MixedRun

pytestmark = pytest.mark.long

SHORT_RUNS = "--features=registers --limits= --faults-s=0 --processes=1"


@pytest.fixture
def simulate(monkeypatch, capsys):
    """Runs a command line, and returns the exit code and the printed lines."""

    def run(arguments: str) -> tuple[int, list[str]]:
        monkeypatch.setattr("sys.argv", ["simulation", *shlex.split(arguments)])
        return command_line.main(), capsys.readouterr().out.splitlines()

    return run


def test_later_seeds_run_after_failures_and_each_failure_can_be_replayed(simulate, monkeypatch) -> None:
    async def work(run: MixedRun) -> None:
        if run.draw.seed == 7:
            raise KeyError("in a checker")
        if run.draw.seed == 8:
            run.report(["a wrong\nanswer"])

    monkeypatch.setattr(MixedRun, "work_before_faults", work)
    code, lines = simulate(f"{SHORT_RUNS} --first=7 --seeds=3")
    total, raised, replay_raised, violated, replay_violated = lines[-5:]
    assert (code, total) == (1, "2 of 3 seeds failed")
    assert raised == "seed 7: trace none, 1 violations: the run raised KeyError: 'in a checker'"
    assert violated.startswith("seed 8: ")
    assert violated.endswith("a wrong answer")
    for failure, replay in (raised, replay_raised), (violated, replay_violated):
        code, lines = simulate(replay.removeprefix("  cd tests && python -m simulation "))
        assert (code, lines[0]) == (1, failure)


@pytest.mark.exhaustive
def test_each_run_for_a_time_takes_new_seeds_and_ends(simulate, monkeypatch) -> None:
    monkeypatch.setattr(command_line, "random", random.Random(0))  # so that CI runs the same two every time
    (code, lines), (_, other_lines) = (simulate(f"{SHORT_RUNS} --minutes=1e-9") for _ in range(2))
    assert (code, lines[-1]) == (0, "0 of 1 seeds failed")
    assert lines[0].partition(":")[0] != other_lines[0].partition(":")[0]


def test_seeds_go_on_while_there_is_time() -> None:
    assert list(command_line.within(60, range(5, 8))) == [5, 6, 7]
