"""`top`, `doctor cluster` and traces with real nodes, of which one runs release 0.11.0."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from http.client import HTTPConnection
from itertools import islice
from pathlib import Path
from secrets import token_hex

import pytest
from support.command_line import RunCommand, runner_for
from support.nodes import NodeProcess, node_processes, running_nodes, wait_until
from support.releases import RELEASE_0_12
from support.span_receiver import SpanReceiver, span_receiver
from support.terminal import on_terminal

from ringhold import Client
from ringhold.api.proto.ringhold.v1 import kv_pb2, kv_pb2_grpc
from ringhold.core.wire.channels import open_channel
from ringhold.node.cli.doctor.findings import connection_problems

pytestmark = pytest.mark.long

PROGRAM = Path(__file__).parents[1] / "programs" / "traced_program.py"
SET = "ringhold.v1.KV/Set"


@pytest.fixture(scope="module")
def receiver() -> Iterator[SpanReceiver]:
    with span_receiver() as started:
        yield started


@pytest.fixture(scope="module")
def nodes(receiver: SpanReceiver, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sequence[NodeProcess]]:
    """For node-2 and node-3 every request is slow and traced. The last test stops node-3."""
    old, *new = processes = node_processes(tmp_path_factory.mktemp("mixed"), 3, ["--partitions", "8"])
    RELEASE_0_12.unpack()
    old.release = RELEASE_0_12
    for node in new:
        node.arguments = [*node.arguments, "--slow-request-ms", "0.001"]
        node.environment = {
            "OTEL_EXPORTER_OTLP_ENDPOINT": receiver.endpoint,
            "OTEL_EXPORTER_OTLP_TIMEOUT": "600",
            "OTEL_BSP_SCHEDULE_DELAY": "100",
            **dict.fromkeys(("no_proxy", "NO_PROXY"), "127.0.0.1"),
        }
    new[1].command_prefix = ["env"]  # a forked process would skip the flush at its end
    with running_nodes(processes):
        yield processes


@pytest.fixture
def ringhold(nodes: Sequence[NodeProcess], monkeypatch, capsysbinary) -> RunCommand:
    return runner_for([nodes[1].grpc], monkeypatch, capsysbinary)


def key_led_by(nodes: Sequence[NodeProcess], leader: str, prefix: str = "private-") -> str:
    """The leader is also the preferred one. Any other hands its partition over soon, perhaps to the old release."""
    found: list[str] = []
    with Client(nodes[1].grpc) as client:

        def stays(key: str) -> bool:
            place = client.admin.explain(key)
            return place.leader == place.replicas[0] == leader

        def find() -> list[str]:
            keys = (f"{prefix}{number}" for number in range(40))
            found.extend(islice(filter(stays, keys), 1))
            return found

        wait_until(find, f"{leader} leads a partition")
    return found[0]


def set_over_grpc(node: NodeProcess, key: str, traceparent: str) -> None:
    with open_channel(node.grpc, ()) as channel:
        request = kv_pb2.SetRequest(key=key.encode(), value=b"private value")
        kv_pb2_grpc.KVStub(channel).Set(request, timeout=30, metadata=[("traceparent", traceparent)])


def set_over_rest(node: NodeProcess, key: str, traceparent: str) -> None:
    connection = HTTPConnection(node.http, timeout=30)
    try:
        connection.request("PUT", f"/v1/kv/{key}", b"private value", {"traceparent": traceparent})
        assert connection.getresponse().status in (200, 201)
    finally:
        connection.close()


@pytest.mark.parametrize("send", [set_over_grpc, set_over_rest])
def test_a_trace_goes_through_gateway_and_leader(nodes, receiver: SpanReceiver, send) -> None:
    """The leader adds its stages, unless it runs the old release. Malformed headers change nothing."""
    gateway = f"node-2:{SET} > node-2:forward"
    leader = f"node-2:{SET} > node-3:leader/propose > node-3:"
    for name, wanted in (
        ("node-1", {gateway}),
        ("node-3", {gateway, f"{leader}append", f"{leader}sync", f"{leader}apply"}),
    ):
        trace_ids: list[str] = []

        def is_traced(name=name, wanted=wanted, trace_ids=trace_ids) -> bool:
            """It writes again each time, because the leadership may have moved."""
            trace_ids.append(token_hex(16))
            send(nodes[1], key_led_by(nodes, name), f"00-{trace_ids[-1]}-{'1' * 16}-01")
            return any(wanted <= receiver.paths(each) for each in trace_ids)

        wait_until(is_traced, f"a write that {name} leads is traced")
    for malformed in ("", "nonsense", f"00-{'0' * 32}-{'0' * 16}-01", f"ff-{'1' * 32}-{'1' * 16}-01", "0" * 2_000):
        send(nodes[1], "private-x", malformed)
    assert not any(b"private" in body for body in receiver.bodies)
    assert "request_error" not in nodes[1].output


@pytest.mark.exhaustive
def test_both_clients_continue_the_trace_of_their_program(nodes, receiver: SpanReceiver) -> None:
    """Over gRPC and direct connections, also with concurrent writes that would otherwise share a call."""
    command = [sys.executable, str(PROGRAM), receiver.endpoint, nodes[1].grpc, key_led_by(nodes, "node-3")]
    traces = json.loads(subprocess.check_output(command, timeout=120))

    def reaches_a_node(trace_id: str) -> bool:
        paths = receiver.paths(trace_id)
        return any(
            path.startswith(("shop:order > shop:Set > node-", "shop:order > shop:Batch > node-")) for path in paths
        )

    assert len(traces) == 48
    wait_until(lambda: all(map(reaches_a_node, traces)), "each call has a span of a node")
    assert not any(b"private" in body for body in receiver.bodies)


@pytest.mark.exhaustive
def test_variables_alone_trace_a_command(nodes, receiver: SpanReceiver) -> None:
    """Without them, neither a client nor a node imports OpenTelemetry."""
    script = (
        "import sys, ringhold, ringhold.node.process.lifetime; "
        f"ringhold.Client({nodes[1].grpc!r}).admin.status(); "
        "print(any(name.startswith('opentelemetry') for name in sys.modules))"
    )
    variables = {"OTEL_EXPORTER_OTLP_ENDPOINT": receiver.endpoint, "OTEL_SERVICE_NAME": "script"}
    for given, printed in (({}, b"False\n"), (variables, b"True\n")):
        # The end of a process waits only briefly for the collector, which is too short on a busy machine.
        flush = (
            "; ringhold.core.host.tracing.provider_from_environment('ringhold-client').force_flush()" if given else ""
        )
        ended = subprocess.run(
            [sys.executable, "-c", script + flush], env=os.environ | given, capture_output=True, check=True
        )
        assert ended.stdout == printed
    assert any(each.process == "script" and each.span.name == "Status" for each in receiver.spans)


def test_top_shows_keys_as_text(nodes, ringhold: RunCommand) -> None:
    """In each format, on a terminal and in the log."""
    key = "[red]\x1b[2J\n"

    def shows_all() -> bool:
        set_over_grpc(nodes[1], key, "")
        found = json.loads(ringhold("top", "--interval", "0.1", "--limit", "100", "-o", "json").out)
        return (
            found["silent_nodes"] == []
            and [node["name"] for node in found["nodes"]] == ["node-1", "node-2", "node-3"]
            and all(key in [each["key"] for each in found[name]] for name in ("hot_keys", "slow_requests"))
            and [each["caller"] for each in found["heavy_callers"]] == ["127.0.0.1"]
        )

    wait_until(shows_all, "top shows the key")
    for form in ("table", "plain"):
        shown = ringhold("top", "--interval", "0.1", "-o", form)
        assert (shown.code, b"[red]\\x1b[2J\\n" in shown.out, b"\x1b" in shown.out) == (0, True, False)
    assert "slow_request" in nodes[1].output
    assert "[red]" not in nodes[1].output
    with on_terminal(["top", "--endpoints", nodes[1].grpc, "--limit", "1"], {}) as terminal:
        terminal.wait_for(lambda lines: any(line.split()[:2] == ["node-3", "0"] for line in lines))
        terminal.type("\x03")
        assert terminal.exit_code() == -signal.SIGINT
    with on_terminal(["top", "--endpoints", nodes[1].grpc, "--interval", "3600"], {}) as terminal:
        terminal.wait_for(lambda lines: "Press q to quit." in lines)
        terminal.type("xq")
        assert terminal.exit_code() == 0


def test_doctor_finds_a_node_that_stopped_while_its_collector_hung(nodes, receiver, ringhold: RunCommand) -> None:
    """The node serves and stops although its export never ends. The doctor also notices the two releases."""
    receiver.is_answering.clear()
    exports = len(receiver.bodies)
    set_over_grpc(nodes[2], "a", "")
    wait_until(lambda: len(receiver.bodies) > exports, "an export hangs")
    set_over_grpc(nodes[2], "b", "")
    assert nodes[2].terminate() == 0

    ended = ringhold("doctor", "cluster", "-o", "json")
    findings = json.loads(ended.out)["findings"]
    levels = {(each["check"], each["node"]): each["level"] for each in reversed(findings)}
    assert ended.code in (1, 2)
    assert (levels["ports", "node-2"], levels["certificate", "node-2"]) == ("ok", "ok")
    assert levels["engine", "node-2"] == "ok"
    assert (levels["ports", "node-3"], levels["versions", ""]) == ("warning",) * 2
    assert {("sync", "node-2"), ("descriptors", "node-2"), ("health", "")} <= levels.keys()
    # That healing is off and that there is no backup are no warnings, but come with advice.
    others = [each for each in findings if each["check"] not in ("healing", "backups")]
    assert [each for each in others if bool(each["advice"]) == (each["level"] == "ok")] == []


def test_doctor_does_not_take_a_starting_node_for_a_blocked_one(tmp_path, monkeypatch, capsysbinary) -> None:
    """The node is down in the status that the doctor has read, and listens when the doctor tries its ports."""
    with running_nodes(node_processes(tmp_path, 3, ["--partitions", "2"])) as (gateway, _, restarted):
        restarted.terminate()

        def start_and_try_ports(addresses):
            restarted.start()
            restarted.wait_until_ready()
            return connection_problems(addresses)

        with Client(gateway.grpc) as client:
            wait_until(lambda: any(each.unreachable for each in client.admin.status().nodes), "a link is missing")
        monkeypatch.setattr("ringhold.node.cli.doctor.cluster.connection_problems", start_and_try_ports)
        ended = runner_for([gateway.grpc], monkeypatch, capsysbinary)("doctor", "cluster", "-o", "json")
    assert [each["level"] for each in json.loads(ended.out)["findings"] if each["check"] == "ports"] == ["ok"] * 3


@pytest.mark.exhaustive
@pytest.mark.parametrize(("processes", "is_short"), [(2, False), (3, True)])
def test_too_few_partitions_are_reported(tmp_path, monkeypatch, capsysbinary, processes: int, is_short: bool) -> None:
    """The log, `plan` and `doctor` name the number to use, and the exit codes stay."""
    flags = ["--partitions", "2", "--processes", str(processes), "--replication-factor", "1"]
    with running_nodes(node_processes(tmp_path, 1, flags)) as (machine,):
        ringhold = runner_for([machine.grpc], monkeypatch, capsysbinary)
        assert ringhold("health", "--wait", "60").code == 0
        plan = ringhold("plan", "--rf", "1", "-o", "json")
        findings = json.loads(ringhold("doctor", "cluster", "-o", "json").out)["findings"]
        log = machine.output
    advice = "Use --partitions 16:"
    assert (plan.code, advice in str(json.loads(plan.out)["warnings"])) == (0, is_short)
    assert [each["level"] for each in findings if advice in each["advice"]] == (["ok"] if is_short else [])
    assert ("too_few_partitions" in log, advice in log) == (is_short, is_short)
