"""A host that runs the manual's `docker` commands with the containers of container.py, and a remote machine.

Each machine is a network namespace, and no route leads outside. The remote machine has a link only to the host. As in
Docker, a container has its own address behind the host. A proxy on the host forwards each published port, like Docker's
userland proxy; Docker's firewall rules are not simulated.
"""

import argparse
import os
import shlex
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from importlib.metadata import version
from pathlib import Path

import psutil
from external.image.container import Container, Image
from support.nodes import wait_until

HOST, REMOTE = "10.0.0.1", "10.0.0.2"
BRIDGE, CONTAINER = "172.17.0.1", "172.17.0.2"
VARIABLES = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
"""`ringhold` is the tested one, and no proxy or RINGHOLD_ variable applies."""


@dataclass(frozen=True)
class Machine:
    """The network namespace of a process, and the directory in which commands run."""

    pid: int
    directory: Path

    def command(self, *words: str) -> list[str]:
        return ["nsenter", f"--target={self.pid}", "--net", *words]

    def run(self, *words: str) -> "subprocess.CompletedProcess[str]":
        command = self.command(*words)
        return subprocess.run(
            command, cwd=self.directory, env=VARIABLES, capture_output=True, check=False, text=True, timeout=90
        )

    def shell(self, script: str) -> str:
        """The output of a script that must succeed."""
        return output_of(self.run("sh", "-ec", script))


class DockerHost:
    """Runs one container. It rejects a `docker` command or option that it does not know."""

    def __init__(self, image: Image, own: Machine, remote: Machine, cleanup: ExitStack) -> None:
        self.remote = remote
        self.containers: dict[str, Container] = {}
        self._image = image
        self._own = own
        self._cleanup = cleanup

    def enter(self, line: str) -> None:
        """Run a command of the manual, which must succeed. `docker run` always detaches."""
        match shlex.split(line.replace("$PWD", str(self._own.directory))):
            case ["docker", "run", *arguments]:
                self._run(parse_run(arguments))
            case ["docker", "exec", name, *command, ">", file]:
                (self._own.directory / file).write_text(output_of(self.containers[name].run(*command)))
            case ["docker", "exec", name, *command]:
                output_of(self.containers[name].run(*command))
            case ["docker", *_]:
                raise AssertionError(f"unknown command: {line}")
            case _:
                self._own.shell(line)

    def _run(self, options: argparse.Namespace) -> None:
        volume = self._own.directory / "volume"
        read_only = {}
        for mount in options.volumes:
            match mount.split(":"):
                case [_, "/data"]:
                    volume.mkdir()
                case [source, target, "ro"]:
                    read_only[target] = Path(source)
                case _:
                    raise AssertionError(f"unknown kind of volume: {mount}")
        variables = dict(variable.split("=", 1) for variable in options.variables)
        container = self._cleanup.enter_context(self._image.running(volume, read_only, **variables))
        wait_until(lambda: container.first.name() == "ringhold", "the container runs the image's command")
        self.containers[options.name] = container

        inside = Machine(container.first.pid, self._own.directory)
        connect(self._own, BRIDGE, inside, CONTAINER)
        inside.shell(f"ip route add default via {BRIDGE}")
        for ports in options.ports:
            self._publish(*ports.split(":"))

    def _publish(self, *parts: str) -> None:
        """Forward a port. The parts are those of `-p [ADDRESS:]OUTER:INNER`."""
        address, outer, inner = parts if len(parts) == 3 else ("0.0.0.0", *parts)
        proxy = ["socat", f"TCP4-LISTEN:{outer},bind={address},fork", f"TCP4:{CONTAINER}:{inner}"]
        # The end of a PID namespace also ends the processes that socat has forked.
        self._cleanup.enter_context(background(self._own.command("unshare", "--pid", "--kill-child", *proxy)))
        wait_until(lambda: self._own.shell(f"ss --no-header --listening --tcp sport {outer}"), "the proxy listens")


@contextmanager
def docker_host(image: Image, directory: Path) -> Iterator[DockerHost]:
    """Both machines work in `directory`, as if the client had been given its files."""
    with ExitStack() as cleanup:
        own = cleanup.enter_context(machine(directory))
        remote = cleanup.enter_context(machine(directory))
        connect(own, HOST, remote, REMOTE)
        yield DockerHost(image, own, remote, cleanup)


def parse_run(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser("docker run")
    parser.add_argument("--detach", action="store_true")
    parser.add_argument("--name")
    parser.add_argument("-p", dest="ports", action="append", default=[])
    parser.add_argument("-v", dest="volumes", action="append", default=[])
    parser.add_argument("-e", dest="variables", action="append", default=[])
    parser.add_argument("image", choices=[f"ringhold:{version('ringhold')}"])
    return parser.parse_args(arguments)


@contextmanager
def machine(directory: Path) -> Iterator[Machine]:
    with background(["unshare", "--net", "sleep", "infinity"]) as process:
        wait_until(lambda: process.name() == "sleep", "the namespace exists")
        created = Machine(process.pid, directory)
        created.shell("ip link set lo up")
        yield created


def connect(one: Machine, address: str, other: Machine, other_address: str) -> None:
    """Link two machines, and give each end its address."""
    device = f"to-{other.pid}"
    one.shell(f"ip link add {device} type veth peer name eth0 netns {other.pid}")
    one.shell(f"ip address add {address}/24 dev {device}; ip link set {device} up")
    other.shell(f"ip address add {other_address}/24 dev eth0; ip link set eth0 up")


@contextmanager
def background(command: Sequence[str]) -> Iterator[psutil.Process]:
    with subprocess.Popen(command) as process:
        try:
            yield psutil.Process(process.pid)
        finally:
            process.kill()


def output_of(ended: "subprocess.CompletedProcess[str]") -> str:
    assert ended.returncode == 0, f"{shlex.join(ended.args)}\n{ended.stdout}{ended.stderr}"
    return ended.stdout
