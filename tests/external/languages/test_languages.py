"""The programs in examples/go, node and java, built as their guide says. `make languages-test` runs this.

They are not part of `make test`, because compiling gRPC and its generators for Go takes too long.
"""

import json
import re
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import grpc
import pytest
from external.languages.building import BASIC_ENDINGS, BLOCKS, ROOT, build, shell_variables
from external.languages.proxy import losing_proxy, proxy_to
from support.node_certificates import certificates
from support.nodes import NodeProcess, node_processes, running_nodes
from support.ports import free_ports
from support.stock_clients import CONFIG_WITHOUT_IDS, GUIDE

from ringhold import Client, RequestOutcome, Set, Tls
from ringhold.api.proto.ringhold.v1.kv_pb2 import IncrementRequest
from ringhold.api.proto.ringhold.v1.kv_pb2_grpc import KVStub

INDEX_SETUP, USER_SETUP = [block for block in BLOCKS if block.startswith("ringhold ")]
USERS_OF_ROME = 250
"""They fill three pages."""


@dataclass
class Shop:
    """Three nodes with TLS, the index and the user of the guide, and a client of their administrator."""

    nodes: Sequence[NodeProcess]
    admin: Client
    variables: dict[str, str]


@dataclass
class Program:
    language: str
    folder: Path
    command: list[str]
    variables: dict[str, str]

    def run(self, city: str, **variables: str) -> "subprocess.CompletedProcess[str]":
        environment = self.variables | {f"RINGHOLD_{name.upper()}": value for name, value in variables.items()}
        command = [*self.command, city]
        return subprocess.run(command, cwd=self.folder, env=environment, capture_output=True, text=True, check=False)


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    folder = tmp_path_factory.mktemp("shop")
    nodes = node_processes(folder, 3, ["--partitions", "4"])
    authority = certificates(folder / "certs", *(node.name for node in nodes)) / "ca.crt"
    for node in nodes:
        node.certificates = authority.parent
    endpoints, tls = ",".join(node.grpc for node in nodes), Tls(ca_file=authority)
    with running_nodes(nodes):
        with Client(endpoints, tls=tls, timeout=60) as first:
            token = first.admin.create_user("root", roles=["admin"])
        variables = shell_variables() | {"RINGHOLD_ENDPOINTS": endpoints, "RINGHOLD_TLS_CA_FILE": str(authority)}
        setup = INDEX_SETUP + USER_SETUP
        command = ["bash", "-ec", f'{setup}echo; echo "$RINGHOLD_TOKEN"']
        printed = subprocess.check_output(command, env=variables | {"RINGHOLD_TOKEN": token}, text=True)
        with Client(endpoints, tls=tls, token=token, timeout=60) as admin:
            admin.batch([Set(f"user/r{n:03}", json.dumps({"city": "Rome"})) for n in range(USERS_OF_ROME)])
            yield Shop(nodes, admin, variables | {"RINGHOLD_TOKEN": printed.split()[-1]})


@pytest.fixture(scope="module")
def dev(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The first endpoint of `ringhold dev`, which has no TLS and no users."""
    port = free_ports(6)[0]
    command = ["ringhold", "dev", "--base-port", str(port), "--data-dir", tmp_path_factory.mktemp("dev") / "data"]
    variables = shell_variables() | {"RINGHOLD_ENDPOINTS": f"127.0.0.1:{port}"}
    with subprocess.Popen(command, env=shell_variables()) as process:
        try:
            subprocess.run(["bash", "-ec", f"ringhold health --wait 120\n{INDEX_SETUP}"], env=variables, check=True)
            yield variables["RINGHOLD_ENDPOINTS"]
        finally:
            process.terminate()


@pytest.fixture(scope="module", params=["go", "node"])
def program(request: pytest.FixtureRequest, shop: Shop, tmp_path_factory: pytest.TempPathFactory) -> Program:
    folder, command = build(request.param, "Paris", tmp_path_factory.mktemp(request.param))
    return Program(request.param, folder, command[:-1], shop.variables)


@pytest.mark.parametrize("language", BASIC_ENDINGS)
def test_the_retry_policy_of_grpc_counts_a_lost_response_once(language: str, dev: str, tmp_path: Path) -> None:
    """The first example prints what the guide says, and also gets past a dead endpoint."""
    folder, command = build(language, BASIC_ENDINGS[language], tmp_path)

    def run(endpoints: str) -> str:
        return subprocess.check_output(
            command, cwd=folder, env=shell_variables() | {"RINGHOLD_ENDPOINTS": endpoints}, text=True
        )

    with Client(dev, timeout=60) as client:
        client.delete("visits/pets")
    assert f"```text\n{run(dev.replace('127.0.0.1', 'localhost'))}```" in GUIDE
    with proxy_to(grpc.insecure_channel(dev)) as proxy:
        assert run(f"127.0.0.1:{free_ports(1)[0]},{proxy.address}").endswith("visit 2\n")
    assert len(proxy.lost) == 1


def test_the_config_without_ids_does_not_repeat_a_write_without_an_id(dev: str) -> None:
    """The response is lost, so the call fails, and the write has taken effect once."""
    options = [("grpc.service_config", CONFIG_WITHOUT_IDS)]
    with (
        proxy_to(grpc.insecure_channel(dev)) as proxy,
        grpc.insecure_channel(proxy.address, options) as channel,
        pytest.raises(grpc.RpcError, match="the connection to the node was lost"),
    ):
        KVStub(channel).Increment(IncrementRequest(key=b"once", delta=1), timeout=60)
    with Client(dev, timeout=60) as client:
        assert client.get("once").value == b"1"


def test_the_protoc_command_works(tmp_path: Path) -> None:
    """Debian 12 has protoc 3.21. It generates Java without a plugin."""
    (command,) = re.findall(r"^protoc .*", (ROOT / "docs" / "reference" / "grpc.md").read_text(), re.MULTILINE)
    subprocess.run(command.replace("--go_out=DIR", f"--java_out={tmp_path}").split(), cwd=ROOT, check=True)
    assert (tmp_path / "ringhold" / "v1" / "SetRequest.java").exists()


def test_a_development_cluster_needs_no_tls_or_token(program: Program, dev: str) -> None:
    """The program prints what the guide says."""
    with Client(dev, timeout=60) as client:
        client.delete("visits/Paris")
    done = program.run("Paris", endpoints=dev, tls_ca_file="", token="")
    assert done.returncode == 0, done.stderr
    assert f"```text\n{done.stdout}```" in GUIDE


def test_each_node_is_a_gateway(program: Program, shop: Shop) -> None:
    """The program prints what the guide says, and counts each visit."""
    shop.admin.delete("visits/Paris")
    for visit, node in enumerate(shop.nodes, 1):
        done = program.run("Paris", endpoints=node.grpc)
        assert done.returncode == 0, done.stderr
        assert done.stdout.startswith(f"visit {visit}\n")
        assert f"```text\n{done.stdout.replace(f'visit {visit}', 'visit 1')}```" in GUIDE


def test_all_pages_are_read_after_a_dead_endpoint(program: Program, shop: Shop) -> None:
    """Nothing listens at the first address."""
    done = program.run("Rome", endpoints=f"127.0.0.1:{free_ports(1)[0]},{shop.nodes[1].grpc}")
    assert done.stdout.splitlines()[1:] == [f'user/r{n:03} {{"city": "Rome"}}' for n in range(USERS_OF_ROME)]


def test_a_lost_response_counts_once(program: Program, shop: Shop) -> None:
    """The retry goes to another node, which returns the stored outcome."""
    city = f"lost-{program.language}"
    with losing_proxy(shop.nodes[0]) as proxy:
        done = program.run(city, endpoints=f"{proxy.address},{shop.nodes[2].grpc}")
    assert (done.stdout, done.stderr) == ("visit 1\n", "")
    assert shop.admin.get(f"visits/{city}").value == b"1"
    assert proxy.lost[0].anchor > 0


def test_a_refusal_after_a_lost_response_leaves_the_doubt(program: Program, shop: Shop) -> None:
    """The token is no longer valid for the retry. Resolve finds the write by what the error says."""
    city = f"doubt-{program.language}"
    with losing_proxy(shop.nodes[0], later_token="revoked" * 5) as proxy:
        done = program.run(city, endpoints=proxy.address)
    found = re.match(r"unknown outcome of request (\w+) with anchor (\d+): ", done.stderr)
    assert (done.returncode, bool(found)) == (1, True), done.stderr
    tls = Tls(ca_file=shop.variables["RINGHOLD_TLS_CA_FILE"])
    with Client(shop.nodes[1].grpc, tls=tls, token=shop.variables["RINGHOLD_TOKEN"], timeout=60) as client:
        resolution = client.resolve(request_id=bytes.fromhex(found[1]), anchor=int(found[2]), key=f"visits/{city}")
    assert resolution.outcome is RequestOutcome.APPLIED


def test_a_refusal_from_the_log_ends_the_doubt(program: Program, shop: Shop) -> None:
    """It holds for the lost attempt, too."""
    shop.admin.set("visits/Text", "many")
    with losing_proxy(shop.nodes[0]) as proxy:
        done = program.run("Text", endpoints=proxy.address)
    assert (done.returncode, len(proxy.lost)) == (1, 1)
    assert "number" in done.stderr
    assert "unknown outcome" not in done.stderr


def test_the_token_and_the_certificate_are_checked(program: Program, shop: Shop, tmp_path: Path) -> None:
    """Neither a wrong token nor another CA counts a visit."""
    assert "unauthenticated" in program.run("Oslo", token="wrong" * 8).stderr.lower()
    assert "certificate" in program.run("Oslo", tls_ca_file=str(certificates(tmp_path / "other") / "ca.crt")).stderr
    assert not shop.admin.exists("visits/Oslo")
