"""Runs a framework's own pytest suite against Ringhold. host_sources.py downloads it."""

import os
import re
import subprocess
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
CONFIGURATION = """[pytest]
asyncio_mode = auto
asyncio_default_fixture_loop_scope = function
filterwarnings = ignore:Unknown pytest.mark
"""


def run_host_tests(folder: Path, arguments: Sequence[str], *, deselected: Iterable[str] = ()) -> int:
    """Run pytest in `folder`, and return how many tests have passed. Fails if one fails or is skipped.

    With `-p`, the arguments can name a module of tests/external/integrations/host_plugins, which plugs in Ringhold.
    The host's own configuration and conftest.py are not used, because they start and contact other databases.
    """
    (folder / "pytest.ini").write_text(CONFIGURATION)
    paths = [str(TESTS / "external" / "integrations" / "host_plugins"), *filter(None, [os.environ.get("PYTHONPATH")])]
    command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "--noconftest", "--disable-plugin-autoload"]
    command += ["-p", "asyncio", *(f"--deselect={name}" for name in deselected), *arguments]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(paths)}
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    summary = done.stdout.splitlines()[-1]
    print(summary)
    assert "skipped" not in summary, done.stdout
    return int(re.findall(r"(\d+) passed", summary)[0])
