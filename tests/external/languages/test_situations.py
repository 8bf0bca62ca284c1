"""Real Go, Node.js and Java clients can rely on any node, directly and behind nginx (P6).

`make languages-test` runs this. The clients open their channels with the code in examples/.
"""

import os
import re
import shutil
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest
from external.languages.building import BASIC_ENDINGS, build
from support.nodes import wait_until
from support.ports import free_ports
from support.stock_clients import GUIDE_CONFIG, ROUND_ROBIN, Situations, StockClient, guide_block, situations, summarize

CLIENTS = Path(__file__).with_name("clients")
NGINX_CONFIG = """
daemon off; master_process off; pid pid; events {{ worker_connections 1024; }}
http {{
    access_log off;
    client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    {guide}
}}
"""


def build_with(source: str, place: str, language: str, copy: Path) -> Path:
    """Builds the first example of a language with one more file in it. Returns its directory."""
    target = copy / "examples" / language / place
    target.mkdir(parents=True)
    shutil.copy(CLIENTS / source, target)
    return build(language, BASIC_ENDINGS[language], copy)[0]


@pytest.fixture(scope="module")
def commands(tmp_path_factory: pytest.TempPathFactory) -> dict[str, list[str]]:
    copy = tmp_path_factory.mktemp("clients")
    go = build_with("load.go", "load", "go", copy)
    subprocess.run(["go", "build", "-o", "client", "./load"], cwd=go, check=True)
    node = build_with("load.js", ".", "node", copy)
    java = build_with("Load.java", "src/main/java/example", "java", copy)
    classes = f"{java}/target/classes:{java}/target/dependency/*"
    return {
        "Go": [str(go / "client")],
        "Node.js": ["node", str(node / "load.js")],
        # Without the optimizing compiler, the JVM leaves more CPU time to the nodes.
        "Java": ["java", "-XX:TieredStopAtLevel=1", "-cp", classes, "example.Load"],
    }


@pytest.fixture(scope="module", params=["direct", "nginx"])
def route(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture(scope="module")
def cluster(route: str, commands: object, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Situations]:
    """Each route gets a new cluster, because only one node can join it. The builds come first, to leave it the CPU."""
    with situations(tmp_path_factory.mktemp(route), pause_ms=100) as running:
        yield running


@contextmanager
def nginx(nodes: Sequence[str], folder: Path) -> Iterator[str]:
    """Runs nginx with the guide's configuration in front of the nodes. Yields its address."""
    (port,) = free_ports(1)
    upstream = "".join(f"server {node};\n" for node in nodes)
    guide = re.sub(r"( *server 10\.0\.0\.\d:50051;\n)+", upstream, guide_block("nginx"))
    guide = guide.replace("listen 50051", f"listen 127.0.0.1:{port}")
    assert "50051" not in guide
    (folder / "conf").write_text(NGINX_CONFIG.format(guide=guide))

    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    program = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin")
    assert program is not None, "run make languages-tools"
    with subprocess.Popen([program, "-p", folder, "-e", "log", "-c", "conf"]) as process:
        try:
            wait_until(is_listening, "nginx listens")
            yield f"127.0.0.1:{port}"
        finally:
            process.kill()


@pytest.fixture
def endpoints(route: str, cluster: Situations, tmp_path: Path) -> Iterator[Sequence[str]]:
    if route == "direct":
        yield cluster.endpoints
        return
    with nginx(cluster.endpoints, tmp_path) as address:
        yield [address]


@pytest.fixture
def guided(commands: dict[str, list[str]], endpoints: Sequence[str]) -> list[StockClient]:
    return [StockClient(language, command, endpoints, GUIDE_CONFIG) for language, command in commands.items()]


@pytest.fixture
def plain(commands: dict[str, list[str]], endpoints: Sequence[str]) -> list[StockClient]:
    """They have neither health checks nor a retry policy."""
    return [
        StockClient(f"{language}, round_robin", command, endpoints, ROUND_ROBIN)
        for language, command in commands.items()
    ]


def test_a_burst_waits(route: str, cluster: Situations, plain: list[StockClient]) -> None:
    """5,000 concurrent Sets on one connection succeed without a retry policy."""
    calls = {}
    for client in plain:
        calls |= cluster.burst(client if route == "nginx" else replace(client, endpoints=[cluster.nodes[0].grpc]))
    assert summarize(calls) == {}


def test_a_rolling_restart_fails_no_call(
    cluster: Situations, plain: list[StockClient], guided: list[StockClient]
) -> None:
    """A stopping node answers the calls that it has accepted, and a starting node lets calls wait."""
    assert summarize(cluster.rolling_restart([*plain, *guided])) == {}


def test_a_join_and_a_decommission_fail_no_call(
    cluster: Situations, plain: list[StockClient], guided: list[StockClient]
) -> None:
    """Clients know the new node's address before it starts, and keep that of the removed node."""
    assert summarize(cluster.join_and_decommission([*plain, *guided])) == {}


def test_a_killed_node_fails_no_call(cluster: Situations, guided: list[StockClient]) -> None:
    """The retry policy repeats the calls whose connection has broken."""
    assert summarize(cluster.kill(guided)) == {}


def test_an_isolated_node_fails_no_call(cluster: Situations, guided: list[StockClient]) -> None:
    """The node refuses its calls in time for a retry. Without health checks, one of the 15 attempts reaches another."""
    assert summarize(cluster.isolate(guided)) == {}


def test_a_frozen_node_fails_no_call_after_it_is_noticed(cluster: Situations, guided: list[StockClient]) -> None:
    """The client's keepalive notices it, or the read timeout of nginx."""
    assert summarize(cluster.freeze(guided)) == {}
