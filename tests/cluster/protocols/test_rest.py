"""The REST API of a real node, with curl and next to the command line."""

import json
import os
import re
import shutil
import ssl
from collections.abc import Iterator
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import Request, urlopen

import pytest
from support.node_certificates import certificates
from support.nodes import NodeProcess, metrics_of, node_processes, running_nodes
from support.transcripts import check_transcript

from ringhold import Client, Grant, Right, Role, Tls, User
from ringhold.node.cli.app import main

pytestmark = pytest.mark.long

ROOT = Path(__file__).resolve().parents[3]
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
    assert re.search('ringhold_requests_total{method="ringhold.v1.KV/Get",reason="OK"} [1-9]', metrics_of(node))
    assert re.search('ringhold_request_duration_seconds_count{method="ringhold.v1.KV/Get"} [1-9]', metrics_of(node))
    assert http("/v1/openapi.json") == (ROOT / "api" / "openapi.json").read_bytes()
    with node.open_http("/v1/watch", 60) as events:
        assert node.terminate() == 0
        assert re.search(rb'event: problem\ndata: .*"DRAINING".*\n\n$', events.read())
    assert "error" not in node.output


def test_a_certificate_names_the_user(tmp_path: Path) -> None:
    """It has the rights of this user. The origins of the settings may use the node."""
    (node,) = node_processes(tmp_path, 1, ["--tls-client-auth"])
    node.certificates = folder = certificates(tmp_path / "certs", node.name, users=("alice",))
    node.environment = {"RINGHOLD_CORS_ORIGINS": "https://app.example.com"}
    context = ssl.create_default_context(cafile=folder / "ca.crt")
    context.load_cert_chain(folder / "alice.crt", folder / "alice.key")
    with running_nodes([node]):
        with Client(node.grpc, tls=Tls(folder / "ca.crt", folder / "alice.crt", folder / "alice.key")) as client:
            client.admin.change_access(
                User("root", ("admin",)),
                Role("a", (Grant(Right.READ, b"a"),)),
                User("alice", ("a",)),
                require_separator=False,
            )
        allowed = Request(f"https://{node.http}/v1/scan?prefix=a", headers={"Origin": "https://app.example.com"})
        with urlopen(allowed, context=context) as answer:
            assert answer.headers["Access-Control-Allow-Origin"] == "https://app.example.com"
        with pytest.raises(HTTPError, match="403") as refused:
            urlopen(f"https://{node.http}/v1/scan?prefix=b", context=context)
        refused.value.close()
