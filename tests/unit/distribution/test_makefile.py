"""The targets that a newcomer runs first, and the doses of a release."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from support.makefiles import MAKEFILES, all_rules

from ringhold.node.state.storage.opening import ROCKSDB_PYTHON_MAX

ROOT = Path(__file__).parents[3]


def make(folder: Path, *arguments: str) -> str:
    """Without the variables of a `make` that runs these tests, such as the DOSE of a release."""
    own = re.findall(r"(\w+) \?=", all_rules())
    environment = {name: value for name, value in os.environ.items() if not name.startswith("MAKE") and name not in own}
    ended = subprocess.run(
        ["make", *arguments], cwd=folder, env=environment, capture_output=True, text=True, check=True
    )
    return ended.stdout


def copy_makefiles(folder: Path) -> None:
    """With the files on which the environments depend."""
    for name in (*MAKEFILES, "setup.cfg", "pyproject.toml", "constraints.txt"):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(ROOT / name, folder / name)


def test_help_lists_each_target_once() -> None:
    """A few targets come first, and the groups neither lose nor repeat one."""
    groups = [re.findall(r"^  (\S+)", text, re.MULTILINE) for text in make(ROOT, "help-all").split("\n\n")]
    described = re.findall(r"^([\w-]+):.*## ", all_rules(), re.MULTILINE)
    assert groups[0][:4] == ["demo", "test", "ci", "test-all"]
    assert re.findall(r"^  (\S+)", make(ROOT, "help"), re.MULTILINE) == groups[0]
    assert sorted(name for group in groups for name in group) == sorted(described)


@pytest.mark.long
@pytest.mark.parametrize(("target", "environment"), [("demo", "demo"), ("installed", "checks")])
def test_the_wheel_is_built_once(target: str, environment: str, tmp_path: Path) -> None:
    """A new environment gets the wheel only once. An existing one gets the current code, unless Python has changed."""
    copy_makefiles(tmp_path)
    assert make(tmp_path, "--dry-run", target).count("pip wheel") == 1
    (tmp_path / ".venv" / environment).mkdir(parents=True)
    make(tmp_path, "--touch", target)
    again = make(tmp_path, "--dry-run", target)
    assert again.count("pip wheel") == 1
    assert "-m venv" not in again
    (stamp,) = tmp_path.glob(".venv/made-with-*")
    stamp.rename(stamp.with_name("made-with-3.0.0"))
    assert "-m venv" in make(tmp_path, "--dry-run", target)


@pytest.mark.long
@pytest.mark.parametrize("has_wheel", [True, False])
def test_rocksdb_is_installed_only_where_it_has_a_wheel(has_wheel: bool, tmp_path: Path) -> None:
    """The Makefile and the product agree on the newest such Python, and the other extras stay."""
    copy_makefiles(tmp_path)
    major, minor = ROCKSDB_PYTHON_MAX
    version = (major, minor if has_wheel else minor + 1, 1)
    python = tmp_path / "python"
    python.write_text(f'#!/bin/sh\nexec {sys.executable} -c "import sys; sys.version_info = {version}; $2"\n')
    python.chmod(0o755)
    commands = make(tmp_path, "--dry-run", f"ENVIRONMENT_PYTHON={python}", ".venv/bench/ready", ".venv/scale/ready")
    extras = set(re.findall(r'\.whl\)(\S*)"', commands))
    assert extras == ({"[rocksdb,parquet]", "[rocksdb]"} if has_wheel else {"[parquet]", ""})


@pytest.mark.long
@pytest.mark.parametrize(
    ("working", "arguments", "chosen"),
    [
        (["pyenv/versions/3.15.1/bin/python3.15"], [], "pyenv/versions/3.15.1/bin/python3.15"),
        (["bin/python3"], [], "python3"),
        (["bin/python3", "bin/python3.14"], [], "python3.14"),
        (["bin/python3", "bin/python3.14"], ["PYTHON=python3"], "python3"),
    ],
    ids=["pyenv without 3.14", "only the default", "3.14 before the default", "named"],
)
def test_the_choice_of_python(working: list[str], arguments: list[str], chosen: str, tmp_path: Path, monkeypatch):
    """The other commands fail, like pyenv's shims when the version in .python-version is not installed."""
    copy_makefiles(tmp_path)
    scripts = {f"bin/python{version}": "exit 127" for version in ("3", "3.14", "3.15")}
    scripts |= {"bin/pyenv": "echo pyenv"} | dict.fromkeys(working, f'exec {sys.executable} "$@"')
    for name, command in scripts.items():
        script = tmp_path / name
        script.parent.mkdir(parents=True, exist_ok=True)
        script.write_text(f"#!/bin/sh\n{command}\n")
        script.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=os.pathsep)
    assert f"{chosen} -m venv .venv/demo" in make(tmp_path, "--dry-run", "demo", *arguments).splitlines()


@pytest.mark.long
def test_a_release_has_every_stage_and_hands_its_dose_on(tmp_path: Path, monkeypatch) -> None:
    """The command line wins over a dose."""
    monkeypatch.setenv("DOSE", "small")  # as when a release runs this test
    copy_makefiles(tmp_path)
    stages = make(tmp_path, "--dry-run", "test-all").partition("stages.py")[2].strip()
    assert f'HEAD) small" {stages}\n' in make(tmp_path, "--dry-run", "release", "STAGES=test")
    for variables, cuts in {"": 2000, "DOSE=full": 2000, "DOSE=small": 200, "DOSE=small CUTS=7": 7}.items():
        assert f"--cuts {cuts}\n" in make(tmp_path, "--dry-run", "power", *variables.split())
