"""Tests of the container image: `make image-test`. They are not part of `make test`.

BASE_IMAGE is the image to build on. The default needs no registry: it is built from Debian and conda-forge's Python.
"""

import os
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
from external.image.container import Buildah, Container, Image, unpacked
from external.image.docker_host import HOST, DockerHost, Machine, docker_host
from runbooks.steps import MANUAL, blocks
from support.node_certificates import CLUSTER, certificates
from support.nodes import wait_until

TOOLS = ("buildah", "mmdebstrap", "nsenter", "ip", "socat", "curl")
CURL_CANNOT_CONNECT = 7
TIMED_OUT = 124
OPEN_WARNING = "anyone who can connect"
BASE_PYTHON = "import sys; print(sys._base_executable)"


@pytest.fixture(scope="module")
def image(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Image]:
    missing = [tool for tool in TOOLS if shutil.which(tool) is None]
    if missing or os.geteuid() != 0:
        pytest.fail(f"this needs root and {', '.join(TOOLS)}: run make image-tools")
    if not os.environ.get("BASE_IMAGE") and shutil.which("micromamba") is None:
        pytest.fail("put micromamba on the PATH, or name an image with Python: make image-test BASE_IMAGE=...")
    buildah = Buildah(tmp_path_factory.mktemp("buildah"))
    base = os.environ.get("BASE_IMAGE") or buildah.base()
    yield unpacked(buildah, buildah.build(base))
    buildah.run("rm", "--all")
    buildah.run("rmi", "--all", "--force")


@pytest.fixture(scope="module")
def container(image: Image, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Container]:
    """A container without arguments, ready."""
    with image.running(tmp_path_factory.mktemp("data")) as started:
        wait_until(lambda: is_ready(started), "the node serves")
        yield started


@pytest.fixture
def host(image: Image, tmp_path: Path) -> Iterator[DockerHost]:
    with docker_host(image, tmp_path) as started:
        yield started


def is_ready(container: Container) -> bool:
    assert container.outside.poll() is None, "the container has ended"
    return container.run("ringhold", "status").returncode == 0


def test_it_answers(container: Container) -> None:
    """A container without arguments is a single-node cluster that stores records."""
    assert container.run("ringhold", "set", "hello", "world").returncode == 0
    assert container.run("ringhold", "get", "hello", "-o", "plain").stdout == "world"


def test_health(container: Container) -> None:
    """The health check ignores proxies."""
    assert container.is_healthy()
    assert container.is_healthy(http_proxy="http://127.0.0.1:9", HTTP_PROXY="http://127.0.0.1:9")


@pytest.mark.parametrize("source", ["flags", "variables", "file"])
def test_health_with_other_settings(image: Image, tmp_path: Path, source: str) -> None:
    """The check follows the HTTP address, TLS and the data directory. It gets no answer from a node that hangs."""
    folder = certificates(tmp_path / "certs", "node-1")
    settings = {
        "data_dir": "/data/node",
        "http": "127.0.0.2:8080",
        "cluster": CLUSTER,
        "tls_ca_file": "/tls/ca.crt",
        "tls_cert_file": "/tls/node-1.crt",
        "tls_key_file": "/tls/node-1.key",
    }
    (folder / "node.toml").write_text("".join(f'{name} = "{value}"\n' for name, value in settings.items()))
    subprocess.run(["chown", "-R", image.config["User"], folder], check=True)
    arguments = {
        "flags": [f"--{name.replace('_', '-')}={value}" for name, value in settings.items()],
        "variables": [],
        "file": ["--config", "/tls/node.toml"],
    }[source]
    variables = {f"RINGHOLD_{name.upper()}": value for name, value in settings.items() if source == "variables"}
    command = [*image.config["Entrypoint"], "serve", *arguments]
    (tmp_path / "volume").mkdir()
    with image.running(tmp_path / "volume", {"/tls": folder}, command=command, variables=variables) as started:
        wait_until(started.is_healthy, "the health check passes")
        started.first.suspend()
        assert started.run("timeout", "1", *image.config["Healthcheck"]["Test"][1:]).returncode == TIMED_OUT


def test_health_with_several_processes(image: Image, tmp_path: Path) -> None:
    """Process 1 is then the supervisor, which has no port."""
    with image.running(tmp_path, variables={"RINGHOLD_PROCESSES": "2"}) as started:
        wait_until(started.is_healthy, "the health check passes")


def test_health_without_a_node(image: Image, tmp_path: Path) -> None:
    """The lock file that an earlier node has left does not count."""
    (tmp_path / "node.lock").write_text("1\nhttps 0.0.0.0 50052\n")
    with image.running(tmp_path, command=["sleep", "infinity"]) as started:
        wait_until(lambda: started.first.name() == "sleep", "the container runs its command")
        assert not started.is_healthy()


def test_what_a_node_does_not_need(container: Container) -> None:
    """Neither Python in the image has pip or Pygments, and the help works without them."""
    base = container.run("python", "-c", BASE_PYTHON).stdout.strip()
    for python in ("python", base):
        for module in ("pip", "ensurepip", "pygments"):
            ended = container.run(python, "-c", f"import {module}")
            assert f"No module named '{module}'" in ended.stderr, (python, module)
    assert "ringhold serve --data-dir" in container.run("ringhold", "serve", "--help").stdout


def test_stop(image: Image, tmp_path: Path) -> None:
    """SIGTERM stops the node, which is process 1, with exit code 0. The records are there after a restart."""
    for command in (["set", "k", "v"], ["get", "k"]):
        with image.running(tmp_path) as started:
            wait_until(lambda: is_ready(started), "the node serves")
            assert started.run("ringhold", *command).returncode == 0
            assert started.stop() == 0


def test_stop_at_once(image: Image, tmp_path: Path) -> None:
    """A SIGTERM before Python has started is not lost."""
    with image.running(tmp_path) as started:
        wait_until(lambda: keeps_sigterm(started.first), "process 1 is that of the image")
        assert started.stop() == 0


def keeps_sigterm(process: psutil.Process) -> bool:
    """Whether this is the image's own process 1, and it blocks or handles SIGTERM."""
    if process.name() not in ("env", "ringhold"):  # the shell before it blocks all signals while it starts a command
        return False
    status = Path(f"/proc/{process.pid}/status").read_text().splitlines()
    masks = [int(line.split()[1], 16) for line in status if line.startswith(("SigBlk:", "SigCgt:"))]
    return any(mask >> (signal.SIGTERM - 1) & 1 for mask in masks)


def test_guide_in_order(host: DockerHost) -> None:
    """All commands of the guide work in the order printed, and leave a cluster that is closed and healthy."""
    outputs = [host.enter(command) for heading in docker_headings() for command in commands_of(heading)]
    assert "\nhealthy: " in outputs[-1]
    assert OPEN_WARNING not in outputs[-1]
    assert "Set RINGHOLD_TOKEN" in refusal(host.remote, "get", "hello")


def test_guide_for_development(host: DockerHost) -> None:
    """The guide's first container is healthy, and serves the host but no other machine."""
    *start, _ = commands_of("Start a development node")
    for command in start:
        host.enter(command)
    host.enter("ringhold set hello world")
    for port in (50051, 50052):
        assert host.remote.run("curl", f"http://{HOST}:{port}").returncode == CURL_CANNOT_CONNECT


def test_guide_for_compose(host: DockerHost) -> None:
    """The host can use each node's port, and the records survive `docker compose down`."""
    *start, down = commands_of("Docker Compose")
    for command in [*start, "ringhold set hello world", down, *start]:
        host.enter(command)
    for port in (50051, 50053, 50055):
        assert host.enter(f"ringhold get hello -o plain --endpoints 127.0.0.1:{port}") == "world"


def test_guide_for_other_machines(host: DockerHost) -> None:
    """A remote client is refused before there is a user, and afterwards unless it has a token."""
    *start, create_user, _ = commands_of("Serve other machines")
    for command in start:
        host.enter(command)
    for attempt in (["set", "hello", "early"], ["user", "create", "early", "--role", "admin"]):
        assert re.search("no users yet|the first user must", refusal(host.remote, *attempt))
    assert "NOT_LOCAL" in rest_get(host.remote)

    host.enter(create_user)
    assert call(host.remote, "set", "hello", "world", "--token-file", "root.token").returncode == 0
    assert call(host.remote, "get", "hello", "-o", "plain", "--token-file", "root.token").stdout == "world"
    token = (host.remote.directory / "root.token").read_text().strip()
    assert rest_get(host.remote, "--oauth2-bearer", token) == "world"
    (host.remote.directory / "wrong.token").write_text(token[::-1])
    for attempt in (["get", "hello"], ["set", "hello", "other"], ["get", "hello", "--token-file", "wrong.token"]):
        assert "Set RINGHOLD_TOKEN" in refusal(host.remote, *attempt)
    assert "UNAUTHENTICATED" in rest_get(host.remote)
    assert host.containers["node-1"].is_healthy()


def test_the_image_is_closed(host: DockerHost) -> None:
    """Without `trust`, even the host is refused, until it has followed the refusal."""
    run, wait, _ = commands_of("Start a development node")
    host.enter(run.replace("-e RINGHOLD_TRUST=gateway", ""))
    host.enter(wait)
    assert "docker exec" in host.enter("! ringhold set hello world --timeout 5 2>&1")
    host.enter("docker exec dev ringhold user create root --role admin -o plain > root.token")
    host.enter("ringhold set hello world --token-file root.token")


def docker_headings() -> list[str]:
    """The headings of the Docker guide that have commands under them."""
    _, *sections = re.split(r"^##+ ", (MANUAL / "docker.md").read_text(), flags=re.MULTILINE)
    return [section.partition("\n")[0] for section in sections if "```sh" in section]


def commands_of(heading: str) -> list[str]:
    """The commands in a section of the Docker guide."""
    return "".join(blocks("docker.md", heading)).replace("\\\n", "").splitlines()


def call(machine: Machine, *arguments: str) -> "subprocess.CompletedProcess[str]":
    return machine.run("ringhold", *arguments, "--endpoints", f"{HOST}:50051", "--tls-ca-file", "certs/ca.crt")


def refusal(machine: Machine, *arguments: str) -> str:
    """The error of a command that must fail."""
    ended = call(machine, *arguments, "--timeout", "5")
    assert ended.returncode != 0, ended.stdout
    return ended.stderr


def rest_get(machine: Machine, *options: str) -> str:
    """The body of the response."""
    return machine.run("curl", "--cacert", "certs/ca.crt", *options, f"https://{HOST}:50052/v1/kv/hello").stdout
