"""The quick start runs as printed, on free ports. ../kubernetes/test_manual_quick_start.py runs its deployment."""

import json
import os
import re
import subprocess
import venv
from pathlib import Path

import pytest
from support.nodes import FEW_PARTITIONS, node_processes, running_nodes
from support.ports import free_ports
from support.quick_start import PAGE, blocks_under, check_load_test
from support.transcripts import check_commands, run_script

from ringhold import Client

INSTALL_TIMEOUT_S = 800
"""Go downloads and compiles the dependencies of both tools."""
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("RINGHOLD_")}


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The tools that the page installs, beside a Python without Ringhold, which the generated stub must not need."""
    folder = tmp_path_factory.mktemp("tools")
    venv.create(folder, symlinks=True, with_pip=True)
    (install,) = blocks_under("Start three nodes", "sh")
    paths = {"GOBIN": str(folder / "bin"), "PATH": f"{folder / 'bin'}:{os.environ['PATH']}"}
    subprocess.run(["sh", "-euc", install], cwd=folder, env=ENVIRONMENT | paths, timeout=INSTALL_TIMEOUT_S, check=True)
    return folder / "bin"


def test_the_four_calls_print_what_the_page_says(programs: Path, tmp_path: Path) -> None:
    """With grpcurl, and with a stub that is generated from the one file."""
    ports = free_ports(6)

    def on_free_ports(text: str) -> str:
        return re.sub(r"\b5005([1-6])\b", lambda port: str(ports[int(port[1]) - 1]), text)

    (program,) = blocks_under("Call it from a generated stub", "python")
    saved = tmp_path / program.splitlines()[0].removeprefix("# ")
    saved.parent.mkdir(parents=True)
    saved.write_text(on_free_ports(program))
    (tmp_path / "api").symlink_to(PAGE.parents[2] / "api")
    markdown = on_free_ports(PAGE.read_text()).replace("$ ringhold dev", f"$ ringhold dev --base-port {ports[0]}")
    check_commands(markdown, tmp_path, {**ENVIRONMENT, "RINGHOLD_ENDPOINTS": f"127.0.0.1:{ports[0]}"}, programs)


def test_ghz_writes_reads_and_looks_up(programs: Path, tmp_path: Path) -> None:
    """Like the pods of the page, these nodes require the administrator's token."""
    _, load_test = blocks_under("Measure it with ghz", "sh")
    nodes = node_processes(tmp_path, 3, FEW_PARTITIONS)
    with running_nodes(nodes):
        with Client(nodes[0].grpc) as owner:
            token = owner.admin.create_user("admin", roles=["admin"])
        (tmp_path / "ghz-token.json").write_text(json.dumps({"authorization": f"Bearer {token}"}))
        output = run_script(load_test.replace("127.0.0.1:50051", nodes[0].grpc), tmp_path, ENVIRONMENT, programs)
        with Client(nodes[1].grpc, token=token) as client:
            check_load_test(output, client)
