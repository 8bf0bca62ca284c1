"""Runs the unit tests, properties and simulations under coverage, and prints a row for each package.

    python scripts/measure_coverage.py [pytest options]

Branches count as well as lines: the percentage is that of coverage.py. Lines that no test reaches are in
build/coverage.txt. Processes that tests start are measured too, but not the clusters of tests/cluster.
"""

import json
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
BUILD = ROOT / "build"
NODE_GROUPS = {"control", "requests", "cluster", "state", "base"}
TESTS = ("tests/unit", "tests/property", "tests/simulation")
NOT_MEASURED = (
    "tests/unit/node/base/runtime/test_signals.py::test_signal_handlers_are_installed_first",
    "tests/simulation/test_linearizability.py::test_a_long_history_is_checked_quickly",
)
"""The first checks what a new process imports, and coverage adds to it. The second limits the CPU time."""


def package_of(path: str) -> str:
    """The package that a file belongs to: `node/state/raft` of `.../ringhold/node/state/raft/log.py`."""
    top, *folders = path.rsplit("ringhold/", maxsplit=1)[-1].split("/")[:-1] or ["ringhold"]
    if top != "node" or not folders:
        return top
    return "/".join([top, *folders[: 2 if folders[0] in NODE_GROUPS else 1]])


def table(report: dict[str, dict[str, dict[str, dict[str, int]]]]) -> str:
    """A row for each package: lines, branches, and the share of both that some test reaches."""
    sums: dict[str, dict[str, int]] = defaultdict(lambda: defaultdict(int))
    for path, measured in report["files"].items():
        for name, count in measured["summary"].items():
            if isinstance(count, int):
                sums[package_of(path)][name] += count
                sums["(all)"][name] += count
    rows = ["| package | lines | branches | covered |", "|---|---|---|---|"]
    for name, summary in sorted(sums.items()):
        reached = summary["covered_lines"] + summary["covered_branches"]
        total = summary["num_statements"] + summary["num_branches"]
        rows.append(
            f"| {name} | {summary['num_statements']:,} | {summary['num_branches']:,} | {100 * reached / total:.1f} % |"
        )
    return "\n".join(rows) + "\n"


def main() -> int:
    python = sys.executable
    BUILD.mkdir(exist_ok=True)
    measured = ["--cov=ringhold", "--cov-config=pyproject.toml", "--cov-report="]
    deselected = [f"--deselect={test}" for test in NOT_MEASURED]
    pytest = str(Path(python).with_name("pytest"))  # `python -m pytest` would add the clone to the import path
    command = [pytest, "--confcutdir=tests", *measured, *deselected, *sys.argv[1:], *TESTS]
    tests = subprocess.run(command, cwd=ROOT, check=False)
    as_json = BUILD / "coverage.json"
    subprocess.run([python, "-m", "coverage", "json", "-q", "-o", str(as_json)], cwd=ROOT, check=True)
    with (BUILD / "coverage.txt").open("w") as file:
        subprocess.run([python, "-m", "coverage", "report", "--show-missing"], cwd=ROOT, stdout=file, check=True)
    print(table(json.loads(as_json.read_text())))
    return tests.returncode


if __name__ == "__main__":
    raise SystemExit(main())
