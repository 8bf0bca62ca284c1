"""Tests the timeline and the tables of scripts/demo_scale.py."""

import doctest
from pathlib import Path

import pytest

from benchmarks.availability import timeline
from benchmarks.availability.timeline import SLICE_S, ClusterSample, Phase, Sample, Timeline, moving_periods, slices
from scripts import demo_scale
from scripts.demo_scale import parse_arguments, phase_rows


def test_docstring_examples() -> None:
    """The examples in the docstrings are correct."""
    for module in (timeline, demo_scale):
        assert doctest.testmod(module).failed == 0


def test_percentiles_of_a_slice() -> None:
    """A slice has the percentiles of its own operations. Failed operations are left out."""
    samples = [Sample(SLICE_S, 9_000), Sample(0.2, 3_000), Sample(0.1, 1_000), Sample(0.3, 70_000, failed=True)]
    found = [(each.at, each.p50_ms, each.p99_ms) for each in slices(samples)]
    assert found == [(0.0, 1.0, 3.0), (SLICE_S, 9.0, 9.0)]


def test_empty_timeline() -> None:
    """An empty timeline has no slices and no moving periods."""
    assert not list(slices([]))
    assert not list(moving_periods([]))


def test_moving_periods() -> None:
    """A move that is still in progress lasts until the last sample."""
    samples = [ClusterSample(at, 3, moving) for at, moving in enumerate([2, 0, 0, 1, 4])]
    assert list(moving_periods(samples)) == [(0, 1), (3, 4)]


def test_phase_rows() -> None:
    """An operation belongs to the phase in which it ended. A phase without successful operations has no latencies."""
    samples = [Sample(1.0, 4_000), Sample(2.0, 2_000), Sample(3.0, 5_000, failed=True)]
    phases = [Phase("a", 0.0, 2.0), Phase("b", 2.0, 3.0), Phase("c", 3.0, 3.5)]
    assert list(phase_rows(Timeline(samples, [], [], phases))) == [
        ("a", "2.0", "1", "0", "4.0", "4.0", "4.0"),
        ("b", "1.0", "1", "0", "2.0", "2.0", "2.0"),
        ("c", "0.5", "1", "1", "-", "-", "-"),
    ]


def test_demo_options() -> None:
    """Milliseconds are converted to seconds, and omitted options have defaults."""
    plan = parse_arguments(["--step-pause", "2", "--pause-ms", "40", "--output", "a.png"])
    assert (plan.pause_between_steps_s, plan.pause_s, plan.output, plan.engine) == (2.0, 0.04, Path("a.png"), "sqlite")


def test_invalid_options_are_rejected(capsys: pytest.CaptureFixture[str]) -> None:
    """Invalid options fail with exit code 2 before anything is started."""
    for options in ("--step-pause 0", "--workers 0", "--pause-ms -1", "--engine x"):
        with pytest.raises(SystemExit) as error:
            parse_arguments(options.split())
        assert error.value.code == 2
        assert "error:" in capsys.readouterr().err
