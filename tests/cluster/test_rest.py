"""The REST API of a real node, with curl and next to the command line."""

import json
import os
import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote
from urllib.request import Request, urlopen

import pytest
from support.nodes import NodeProcess, metrics_of, node_processes, running_nodes
from support.transcripts import check_transcript

from ringhold.node.cli.app import main

ROOT = Path(__file__).resolve().parents[2]
GUIDE = ROOT / "docs" / "guide" / "rest.md"


@pytest.fixture
def node(tmp_path: Path) -> Iterator[NodeProcess]:
    with running_nodes(node_processes(tmp_path, 1)) as (running,):
        yield running


@pytest.mark.skipif(shutil.which("curl") is None, reason="needs curl")
def test_the_guide_with_curl(node: NodeProcess, tmp_path: Path) -> None:
    """Each command of the page prints what the page says."""
    check_transcript(GUIDE, node, tmp_path)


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
