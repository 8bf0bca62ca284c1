"""The scenarios of Raft in the folder scenarios. `make scenarios` renews their expected output."""

import re
from pathlib import Path

import pytest
from simulation.bugs.bug_tests import RAFT_SCENARIOS
from simulation.bugs.planted_bugs import ALL_BUGS
from support.raft_scenarios import run_scenario

FOLDER = Path(__file__).with_name("scenarios")
SCENARIOS = sorted(FOLDER.glob("*.txt"))
CONSENSUS = Path(__file__).parents[5] / "docs" / "internals" / "consensus.md"


@pytest.mark.parametrize("path", SCENARIOS, ids=lambda path: path.stem)
def test_a_scenario_has_the_expected_output(path: Path, request: pytest.FixtureRequest) -> None:
    """After an intended change, `make scenarios` renews the files."""
    expected = path.read_text()
    output = run_scenario(expected)
    if request.config.getoption("--rewrite-scenarios"):
        path.write_text(output)
    else:
        assert output == expected


@pytest.mark.parametrize("bug", RAFT_SCENARIOS)
def test_a_scenario_detects_a_planted_bug(bug: str) -> None:
    """With the bug the output contains a violation, such as an outdated answer or a second leader."""
    name, violation = RAFT_SCENARIOS[bug]
    expected = (FOLDER / f"{name}.txt").read_text()
    with ALL_BUGS[bug]():
        output = run_scenario(expected)
    assert violation in output
    assert violation not in expected


def test_a_scenario_names_its_rule() -> None:
    """The first line cites the dissertation, or a heading of docs/internals/consensus.md."""
    headings = "|".join(re.findall(r"^#+ (.+)$", CONSENSUS.read_text(), re.MULTILINE))
    source = re.compile(rf"# .+ \(((sections?|figure|chapter) \d.*|consensus\.md, ({headings}))\)\.")
    assert [path.name for path in SCENARIOS if not source.fullmatch(path.read_text().split("\n")[0])] == []
