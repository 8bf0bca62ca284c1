"""The targets that a newcomer runs first, and the doses of a release."""

import os
import re
import shutil
import subprocess
from pathlib import Path

ROOT = Path(__file__).parents[3]


def make(folder: Path, *arguments: str) -> str:
    """Without the variables of a `make` that runs these tests, such as the DOSE of a release."""
    own = re.findall(r"(\w+) \?=", (ROOT / "Makefile").read_text())
    environment = {name: value for name, value in os.environ.items() if not name.startswith("MAKE") and name not in own}
    ended = subprocess.run(
        ["make", *arguments], cwd=folder, env=environment, capture_output=True, text=True, check=True
    )
    return ended.stdout


def test_help_lists_each_target_once() -> None:
    """A few targets come first, and the groups neither lose nor repeat one."""
    groups = [re.findall(r"^  (\S+)", text, re.MULTILINE) for text in make(ROOT, "help").split("\n\n")]
    described = re.findall(r"^([\w-]+):.*## ", (ROOT / "Makefile").read_text(), re.MULTILINE)
    assert groups[0][:2] == ["demo", "test"]
    assert sorted(name for group in groups for name in group) == sorted(described)


def test_demo_builds_the_wheel_once(tmp_path: Path) -> None:
    """A new environment gets the wheel only once, and an existing one gets the current code."""
    for name in ("Makefile", "setup.cfg", "pyproject.toml", "constraints.txt"):
        shutil.copy2(ROOT / name, tmp_path)
    assert make(tmp_path, "--dry-run", "demo").count("pip wheel") == 1
    (tmp_path / ".venv" / "demo").mkdir(parents=True)
    (tmp_path / ".venv" / "demo" / "ready").touch()
    again = make(tmp_path, "--dry-run", "demo")
    assert again.count("pip wheel") == 1
    assert "-m venv" not in again


def test_a_release_has_every_stage_and_hands_its_dose_on(tmp_path: Path, monkeypatch) -> None:
    """The command line wins over a dose."""
    monkeypatch.setenv("DOSE", "small")  # as when a release runs this test
    for name in ("Makefile", "setup.cfg", "pyproject.toml", "constraints.txt"):
        shutil.copy2(ROOT / name, tmp_path)
    stages = make(tmp_path, "--dry-run", "test-all").partition("stages.py")[2].strip()
    assert f'HEAD) small" {stages}\n' in make(tmp_path, "--dry-run", "release", "STAGES=test")
    for variables, cuts in {"": 2000, "DOSE=full": 2000, "DOSE=small": 200, "DOSE=small CUTS=7": 7}.items():
        assert f"--cuts {cuts}\n" in make(tmp_path, "--dry-run", "power", *variables.split())
