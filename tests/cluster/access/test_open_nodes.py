"""What the log, `status`, `doctor` and the console say about a node that needs neither a token nor a certificate."""

import json
import ssl
from dataclasses import replace
from pathlib import Path

import pytest
from support.command_line import RunCommand, runner_for
from support.console import PlainBrowser
from support.node_certificates import CLUSTER, certificates
from support.nodes import NodeProcess, node_processes, running_nodes

WARNING = "anyone who can connect to node-1 can read and change all data"
COMMAND = "ringhold user create root --role admin"
EVERYWHERE = {"status", "doctor", "overview", "records"}


def places_that_warn(ringhold: RunCommand, browser: PlainBrowser) -> set[str]:
    texts = {
        "status": ringhold("status").out.decode(),
        "doctor": ringhold("doctor", "cluster").out.decode(),
        "overview": browser.get("").text,
        "records": browser.get("records").text,
    }
    texts = {place: " ".join(text.split()) for place, text in texts.items()}
    assert all("node-1" in text for text in texts.values()), texts
    return {place for place, text in texts.items() if WARNING in text and COMMAND in text}


def logged_changes(node: NodeProcess) -> list[str]:
    events = (json.loads(line)["event"] for line in node.output.splitlines())
    return [event for event in events if event in ("node_open", "node_closed")]


@pytest.mark.long
def test_a_node_with_tls_warns_while_it_has_no_user(tmp_path: Path, monkeypatch, capsysbinary) -> None:
    """The warning ends with the first user, returns when all users are deleted, and changes no exit code."""
    folder = certificates(tmp_path / "certs", "node-1")
    (local,) = node_processes(tmp_path, 1)
    arguments = f"""--trust everyone --cluster {CLUSTER} --partitions 1 --replication-factor 1 --log-format json
        --advertise-grpc {local.grpc}"""
    node = replace(local, grpc=local.grpc.replace("127.0.0.1", "0.0.0.0"), arguments=arguments.split())
    node.certificates = folder
    ringhold = runner_for([local.grpc], monkeypatch, capsysbinary)
    browser = PlainBrowser(node.http, ssl.create_default_context(cafile=folder / "ca.crt"))
    with running_nodes([node]):
        monkeypatch.setenv("RINGHOLD_TLS_CA_FILE", str(folder / "ca.crt"))
        assert places_that_warn(ringhold, browser) == EVERYWHERE
        assert WARNING in node.output
        assert COMMAND in node.output
        assert ringhold("health", "--wait", "60").code == 0
        findings = json.loads(ringhold("doctor", "cluster", "-o", "json").out)["findings"]
        assert [each["level"] for each in findings if each["check"] == "access"] == ["ok"]

        token = ringhold(*COMMAND.split()[1:], "-o", "plain").out.decode().strip()
        monkeypatch.setenv("RINGHOLD_TOKEN", token)
        browser.sign_in(token)
        assert places_that_warn(ringhold, browser) == set()
        assert json.loads(ringhold("status", "-o", "json").out)["nodes"][0]["is_open"] is False

        assert ringhold("user", "delete-all", "--yes").code == 0
        assert places_that_warn(ringhold, browser) == EVERYWHERE
        assert logged_changes(node) == ["node_open", "node_closed", "node_open"]


@pytest.mark.long
def test_a_node_on_loopback_is_silent(tmp_path: Path, monkeypatch, capsysbinary) -> None:
    """It has no users either, and `--trust everyone` changes nothing for it."""
    (node,) = node_processes(tmp_path, 1, ["--trust", "everyone", "--partitions", "1", "--log-format", "json"])
    with running_nodes([node]):
        ringhold = runner_for([node.grpc], monkeypatch, capsysbinary)
        assert places_that_warn(ringhold, PlainBrowser(node.http)) == set()
        assert logged_changes(node) == []
        # A web page could reach it under a public name, but Prometheus uses the others.
        hosts = {"rebound.example.com": 403, "10.0.0.1": 200, "node-1": 200, "ringhold.shop.svc.cluster.local": 200}
        browser = PlainBrowser(node.http)
        assert {host: browser.ask("GET", "/metrics", Host=f"{host}:50052").status for host in hosts} == hosts
