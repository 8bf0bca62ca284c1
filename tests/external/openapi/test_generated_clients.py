"""The clients that docs/guide/rest.md generates work against a real node. `make openapi-check` runs this file."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from support.nodes import node_processes, running_nodes

HERE = Path(__file__).parent
ROOT = HERE.parents[2]
GENERATORS = ROOT / ".venv" / "generators"
(COMMANDS,) = re.findall(
    r"^```sh\n(curl .*?openapi\.json\n.*?)^```", (ROOT / "docs/guide/rest.md").read_text(), re.MULTILINE | re.DOTALL
)


@pytest.fixture
def node(tmp_path):
    with running_nodes(node_processes(tmp_path, 1, ["--partitions", "4"])) as (node,):
        yield node


def run(script, directory):
    """Returns what the script prints."""
    path = os.pathsep.join([str(GENERATORS / "bin"), str(GENERATORS / "node_modules" / ".bin"), os.environ["PATH"]])
    environment = {**os.environ, "PATH": path}
    ended = subprocess.run(
        ["bash", "-ec", script], cwd=directory, env=environment, capture_output=True, text=True, check=False
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return ended.stdout + ended.stderr


def generate(program, node, directory):
    """Run the guide's download, and its line that starts with `program`."""
    download, *others = COMMANDS.replace("localhost:50052", node.http).splitlines()
    (line,) = [each for each in others if each.startswith(program)]
    return run(f"{download}\n{line}", directory)


def test_openapi_python_client(node, tmp_path):
    """The generator leaves out no route and no schema."""
    printed = generate("openapi-python-client", node, tmp_path)
    assert "warning" not in printed.lower(), printed
    shutil.copy(HERE / "program.py", tmp_path)
    assert run(f"python program.py http://{node.http}", tmp_path) == "done\n"


def test_typescript_fetch(node, tmp_path):
    """The client compiles in strict mode."""
    (tmp_path / "openapi-generator-cli.jar").symlink_to(GENERATORS / "openapi-generator-cli.jar")
    generate("java", node, tmp_path)
    shutil.copy(HERE / "program.ts", tmp_path)
    run("tsc --strict --target es2025 --module commonjs --outDir built program.ts", tmp_path)
    assert run(f"node built/program.js http://{node.http}", tmp_path) == "done\n"
