"""The REST API of a real node, with curl and next to the command line."""

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote
from urllib.request import Request, urlopen

import pytest
from support.nodes import NodeProcess, metrics_of, node_processes, running_nodes

from ringhold.node.cli.app import main

ROOT = Path(__file__).resolve().parents[2]
GUIDE = ROOT / "docs" / "guide" / "rest.md"
END = "--- end of output"


@pytest.fixture
def node(tmp_path: Path) -> Iterator[NodeProcess]:
    with running_nodes(node_processes(tmp_path, 1)) as (running,):
        yield running


def pattern_of(shown: str) -> str:
    """`…` stands for anything, and a version for any other: it depends on the neighbours in the partition."""
    exact = ".*".join(map(re.escape, shown.strip().split("…")))
    return re.sub(r'(version":|version\\ |ETag:\\ ")[0-9]+', r"\1[0-9]+", exact)


@pytest.mark.skipif(shutil.which("curl") is None, reason="needs curl")
def test_the_guide_with_curl(node: NodeProcess, tmp_path: Path) -> None:
    """Each command of the page prints what the page says."""
    text = "".join(re.findall(r"^```console\n(.*?)^```", GUIDE.read_text(), re.DOTALL | re.MULTILINE))
    steps = re.findall(r"^\$ (.*\n(?: {4}.*\n)*)((?:[^$].*\n)*)", text, re.MULTILINE)
    assert len(steps) == text.count("$ ")
    script = "".join(f"{command}echo {END}\n" for command, _ in steps).replace("50052", node.http.partition(":")[2])
    ended = subprocess.run(
        ["bash", "-c", f'ringhold() {{ "{sys.executable}" -m ringhold "$@"; }}\n{script}'],
        env={**os.environ, "RINGHOLD_ENDPOINTS": node.grpc},
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=200,
        check=True,
    )
    for (command, shown), printed in zip(steps, ended.stdout.split(f"{END}\n")[:-1], strict=True):
        assert re.fullmatch(pattern_of(shown), printed.strip(), re.DOTALL), f"{command}{printed}"


def test_rest_and_the_command_line_agree(node: NodeProcess, capsysbinary: pytest.CaptureFixture[bytes]) -> None:
    """On keys with any bytes, in both directions, and on the JSON of a record. At its end the node ends a watch."""

    def ringhold(*arguments: str | bytes) -> bytes:
        assert main(["--endpoints", node.grpc, *map(os.fsdecode, arguments)]) == 0
        return capsysbinary.readouterr().out

    def http(path: str, body: bytes | None = None) -> bytes:
        with urlopen(Request(f"http://{node.http}{path}", body, method="PUT" if body else "GET")) as answer:
            return bytes(answer.read())

    for key in (b"a/b//../c/", b"..", b"a b+c", b"100% %2F?#&", b"\xff\xc3", b"\x01\t\r\n\x1b[2J\x7f", "Köln".encode()):
        path = f"/v1/kv/{quote(key)}"
        ringhold("set", key, key, "--index", b"i=" + key, "--typed-index", "i=date:2026-01-31")
        assert http(path) == key
        assert json.loads(http(f"{path}?output=json")) == json.loads(ringhold("get", key, "-o", "json"))
        http(path, key * 2)
        assert ringhold("get", key, "-o", "plain") == key * 2
    assert 'ringhold_requests_total{method="ringhold.v1.KV/Get",reason="OK"}' in metrics_of(node)
    assert http("/v1/openapi.json") == (ROOT / "api" / "openapi.json").read_bytes()
    with node.open_http("/v1/watch", 60) as events:
        assert node.terminate() == 0
        assert re.search(rb'event: problem\ndata: .*"DRAINING".*\n\n$', events.read())
    assert "error" not in node.output
