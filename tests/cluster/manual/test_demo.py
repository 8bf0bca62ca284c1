"""The demo that `make demo` starts."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from ringhold.api.client import Client

pytestmark = pytest.mark.long

ROOT = Path(__file__).resolve().parents[3]
DEMO = [sys.executable, "-m", "scripts.demo"]
END_S_MAX = 120.0


def environment(**variables: str) -> dict[str, str]:
    kept = {name: value for name, value in os.environ.items() if name != "CI" and not name.startswith("RINGHOLD_")}
    return kept | variables


def test_demo_in_ci() -> None:
    """With CI=true the demo runs all steps and stops by itself."""
    ended = subprocess.run(
        DEMO,
        cwd=ROOT,
        stdin=subprocess.PIPE,
        capture_output=True,
        env=environment(CI="true"),
        timeout=END_S_MAX,
        check=False,
    )
    output = ended.stdout.decode()
    # A busy machine makes the nodes report their slow start.
    errors = [line for line in ended.stderr.splitlines() if b"| still starting after" not in line]
    assert (ended.returncode, errors) == (0, []), ended.stderr
    assert "time zones imported" in output
    assert "console at http://127.0.0.1:" in output
    for number in (1, 2, 3):
        assert f"node-{number}: " in output
    assert output.count("Africa/Abidjan#") == 1
    assert "America/Araguaina  America/Bahia" in output
    assert "index zone, 5 matches" in output
    assert output.count("\n") <= 29, "the steps scroll away"
    assert output.endswith("stopped\n")


@pytest.mark.exhaustive
def test_demo_runs_until_stdin_ends() -> None:
    """The cluster runs until stdin is closed."""
    demo = subprocess.Popen(DEMO, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment(), text=True)
    assert demo.stdout is not None
    lines: list[str] = []
    while not lines or "runs until Ctrl-C" not in lines[-1]:
        lines.append(demo.stdout.readline())
        assert lines[-1], "".join(lines)
    (line,) = [line for line in lines if "RINGHOLD_ENDPOINTS=" in line]
    with Client(line.partition("=")[2].strip().split(",")) as client:
        assert sorted(match.key for match in client.find("country", "CH")) == [b"Europe/Zurich"]
    demo.communicate(timeout=END_S_MAX)
    assert demo.returncode == 0
