"""The plugins that select and measure the test tiers."""

from pathlib import Path

import pytest
from support import tiers
from support.tiers import QUICK_TIER

SLOW_FILE = """
    import pathlib, subprocess, sys, pytest
    pathlib.Path("imported").touch()
    pytestmark = pytest.mark.long
    def test_slow():
        subprocess.run([sys.executable, "-c", "import time\\nwhile time.process_time() < 0.2: pass"])
"""


@pytest.fixture
def run(pytester, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parents[2]))
    pytester.makepyfile(test_slow=SLOW_FILE, test_quick="def test_quick(): pass")
    plugins = ["--disable-plugin-autoload", "-p", "support.tiers", "-p", "support.cpu_times"]
    return lambda *options: pytester.runpytest_subprocess(*plugins, *options)


def test_the_default_selection_is_the_quick_tier(pytestconfig):
    assert QUICK_TIER in pytestconfig.getini("addopts")


@pytest.mark.long
def test_only_the_quick_tier_skips_the_import_of_a_long_file(run):
    run("-m", QUICK_TIER).assert_outcomes(passed=1)
    assert not Path("imported").exists()
    run("-m", "").assert_outcomes(passed=2)


@pytest.mark.parametrize(("named", "outcomes"), [("b", {"passed": 1, "deselected": 2}), ("renamed", {"errors": 1})])
def test_ci_runs_only_the_named_variants(pytester, named, outcomes):
    pytester.makeini("[pytest]\nmarkers =\n ci_variants\n exhaustive")
    pytester.makepyfile(
        f"""
        import pytest
        @pytest.mark.ci_variants("{named}")
        @pytest.mark.parametrize("letter", "abc")
        def test_letter(letter):
            assert letter == "b"
        """
    )
    ended = pytester.runpytest_inprocess("--disable-plugin-autoload", "-m", "not exhaustive", plugins=[tiers])
    ended.assert_outcomes(**outcomes)


@pytest.mark.long
def test_cpu_times_include_child_processes(run):
    run("-m", "long", "--cpu-times=times").assert_outcomes(passed=1)
    seconds, test = Path("times").read_text().split()
    assert test == "test_slow.py::test_slow"
    assert float(seconds) >= 0.15
