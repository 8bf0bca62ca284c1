"""Tests of the container image: `make image-test`. They are not part of `make test`.

BASE_IMAGE is the image to build on. By default one with Debian's Python is built, so no registry is needed.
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
from runbooks.steps import blocks
from support.nodes import wait_until

TOOLS = ("buildah", "mmdebstrap", "nsenter", "ip", "socat", "curl")
CURL_CANNOT_CONNECT = 7
BASE_PYTHON = "import sys; print(sys._base_executable)"


@pytest.fixture(scope="module")
def image(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Image]:
    missing = [tool for tool in TOOLS if shutil.which(tool) is None]
    if missing or os.geteuid() != 0:
        pytest.fail(f"this needs root and {', '.join(TOOLS)}: run make image-tools")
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
    """The health check ignores proxies, and fails if there is no node."""
    assert container.is_healthy()
    assert container.is_healthy(http_proxy="http://127.0.0.1:9", HTTP_PROXY="http://127.0.0.1:9")
    assert not container.is_healthy(RINGHOLD_HTTP="0.0.0.0:9")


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


def test_guide_for_development(host: DockerHost) -> None:
    """The guide's first command serves the host, and other machines cannot connect."""
    (command,) = commands_of("Docker containers")
    host.enter(command)
    (container,) = host.containers.values()
    wait_until(lambda: is_ready(container), "the node serves")
    host.enter("ringhold set hello world")
    for port in (50051, 50052):
        assert host.remote.run("curl", f"http://{HOST}:{port}").returncode == CURL_CANNOT_CONNECT


def test_guide_for_other_machines(host: DockerHost) -> None:
    """A remote client is refused before there is a user, and afterwards unless it has a token."""
    *start, create_user = commands_of("Serve other machines")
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


def test_tls_alone_is_open(host: DockerHost) -> None:
    """Without RINGHOLD_INSECURE=false and a user, a remote client has full access, as the guide warns."""
    *start, _ = commands_of("Serve other machines")
    for command in start:
        host.enter(command.replace("-e RINGHOLD_INSECURE=false", ""))
    assert call(host.remote, "set", "hello", "world").returncode == 0


def commands_of(heading: str) -> list[str]:
    """The commands in a section of the deployment guide."""
    return "".join(blocks("deploy.md", heading)).replace("\\\n", "").splitlines()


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
