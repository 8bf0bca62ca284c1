"""Builds the programs in examples/ with the commands of their guide."""

import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from support.stock_clients import GUIDE

ROOT = Path(__file__).resolve().parents[3]
BLOCKS = re.findall(r"^```sh\n(.*?)^```", GUIDE, re.DOTALL | re.MULTILINE)
BASIC_ENDINGS = {"go": "./basic", "node": "basic.js", "java": "example.Basic"}
"""How the guide's block for the first example ends in each language."""


def shell_variables() -> dict[str, str]:
    """With `buf` and `ringhold` on the PATH.

    It is no constant, because pytest imports this module before tests/conftest.py has cleaned the environment.
    """
    return {**os.environ, "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}


def build(language: str, ending: str, copy: Path) -> tuple[Path, list[str]]:
    """Runs the guide's block with this ending in a copy, up to its last line. Returns the directory and that line."""
    example = f"examples/{language}"
    built = shutil.ignore_patterns("gen", "node_modules", "target")
    for folder in (example, "api/proto"):
        shutil.copytree(ROOT / folder, copy / folder, ignore=built, dirs_exist_ok=True)
    shutil.copy(ROOT / "examples" / "service-config-with-ids.json", copy / "examples")
    (block,) = [block for block in BLOCKS if block.startswith(f"cd {example}\n") and block.endswith(f"{ending}\n")]
    *building, running = block.splitlines()
    subprocess.run(["bash", "-ec", "\n".join(building)], cwd=copy, env=shell_variables(), check=True)
    return copy / example, shlex.split(running)
