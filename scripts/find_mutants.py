"""Changes the code of raft/ and statemachine/ in many small ways, and finds the changes that no test notices.

    python scripts/find_mutants.py [PATTERN ...]      such as 'ringhold.node.state.raft.log*'; without: all

The tool is mutmut. It runs in build/mutants, where the package has its usual name. Each mutant that survives is shown
with its difference; tests/README.md says which kinds remain.
"""

import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
WORK = ROOT / "build" / "mutants"
CONFIGURATION = """
[tool.mutmut]
source_paths = ["ringhold"]
only_mutate = ["ringhold/node/state/raft/*", "ringhold/node/state/statemachine/*"]
pytest_add_cli_args_test_selection = [
    "ringhold/tests/unit/node/state/raft", "ringhold/tests/unit/node/state/statemachine",
    "ringhold/tests/unit/node/state/reading",
]

[tool.pytest.ini_options]
pythonpath = ["ringhold/tests"]
addopts = ["--import-mode=importlib", "-m", "not exhaustive", "-p", "no:cacheprovider", "-p", "no:xdist"]
markers = ["long: too slow for the quick tier"]
asyncio_mode = "auto"
asyncio_default_fixture_loop_scope = "function"
"""


def copy_sources() -> None:
    """The files that git knows, as they are now. Results of an earlier run stay, and are used where nothing changed."""
    listed = subprocess.run(["git", "ls-files"], cwd=ROOT, capture_output=True, text=True, check=True).stdout
    shutil.rmtree(WORK / "ringhold", ignore_errors=True)
    for name in listed.splitlines():
        target = WORK / "ringhold" / name
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(ROOT / name, target)
    (WORK / "pyproject.toml").write_text(CONFIGURATION)


def main() -> int:
    copy_sources()
    command = [sys.executable, "-m", "mutmut"]
    subprocess.run([*command, "run", *sys.argv[1:]], cwd=WORK, check=True)
    listed = subprocess.run([*command, "results"], cwd=WORK, capture_output=True, text=True, check=True).stdout
    survivors = [line.split(":")[0].strip() for line in listed.splitlines() if line.endswith("survived")]
    for survivor in survivors:
        subprocess.run([*command, "show", survivor], cwd=WORK, check=True)
    print(f"{len(survivors)} mutants survived")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
