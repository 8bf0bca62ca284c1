"""Tests of the container image: `make image-test`. They are not part of `make test`.

BASE_IMAGE is the image to build on. By default one with Debian's Python is built, so no registry is needed.
"""

import os
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
from external.image.container import Buildah, Container, Image, unpacked
from support.nodes import wait_until

TOOLS = ("buildah", "mmdebstrap", "nsenter", "ip")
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
