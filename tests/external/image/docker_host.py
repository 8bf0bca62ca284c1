"""A host that runs the manual's `docker` commands with the containers of container.py, and a remote machine.

Each machine is a network namespace, and no route leads outside. The remote machine has a link only to the host. As in
Docker, a container has its own address behind the host. A proxy on the host forwards each published port, like Docker's
userland proxy; Docker's firewall rules, memory limits and restart policies are not simulated.
"""

import argparse
import itertools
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
from external.image.compose import Service, compose_services
from external.image.container import Container, Image
from support.nodes import wait_until

HOST, REMOTE = "10.0.0.1", "10.0.0.2"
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
    """Runs containers. It rejects a `docker` command or option that it does not know, and a name or port in use."""

    def __init__(self, image: Image, own: Machine, remote: Machine, cleanup: ExitStack) -> None:
        self.remote = remote
        self.containers: dict[str, Container] = {}
        """By name. Those that `docker stop` has stopped remain, as in Docker."""
        self._image = image
        self._own = own
        self._cleanup = cleanup
        self._proxies: dict[str, ExitStack] = {}
        self._subnets = itertools.count()

    def enter(self, line: str) -> str:
        """Run a command of the manual, which must succeed, and return its output."""
        match shlex.split(line.replace("$PWD", str(self._own.directory)), comments=True):
            case ["docker", "run", *arguments]:
                self._start([parse_run(arguments)])
            case ["docker", "stop", name]:
                self._stop(name)
            case ["docker", "exec", name, *command, ">", file]:
                (self._own.directory / file).write_text(output_of(self.containers[name].run(*command)))
            case ["docker", "exec", name, *command]:
                return output_of(self.containers[name].run(*command))
            case ["docker", "compose", "up", "--detach", "--wait"]:
                self._compose_up()
            case ["docker", "compose", "exec", service, *command]:
                (name,) = (each.name for each in compose_services()[1] if each.hostname == service)
                return output_of(self.containers[name].run(*command))
            case ["docker", "compose", "down"]:
                for each in compose_services()[1]:
                    self._stop(each.name)
                    del self.containers[each.name]
            case ["docker", *_]:
                raise AssertionError(f"unknown command: {line}")
            case _:
                return self._own.shell(line)
        return ""

    def _compose_up(self) -> None:
        jobs, servers = compose_services()
        for job in jobs:
            words = self._image.command_line(*self._mounts(job), job.command, job.hostname)
            subprocess.run(words, env=self._image.variables | dict(job.variables), check=True)
        self._start(servers)
        for each in servers:
            wait_until(self.containers[each.name].is_healthy, f"the health check of {each.name} passes")

    def _start(self, services: Sequence[Service]) -> None:
        """Start containers that find each other by their host names."""
        subnets = {each.name: f"172.17.{next(self._subnets)}" for each in services}
        hosts = self._own.directory / f"hosts-of-{services[0].name}"
        lines = [f"{subnets[each.name]}.2 {each.hostname}\n" for each in services]
        hosts.write_text("".join(["127.0.0.1 localhost\n", *lines]))
        for each in services:
            assert each.name not in self.containers, f"the name {each.name} is in use"
            volume, read_only = self._mounts(each)
            read_only["/etc/hosts"] = hosts
            running = self._image.running(volume, read_only, hostname=each.hostname, variables=each.variables)
            self.containers[each.name] = self._cleanup.enter_context(running)
            self._connect(each, subnets[each.name])

    def _mounts(self, service: Service) -> tuple[Path, dict[str, Path]]:
        """The directory for /data, and the read-only ones by their paths in the container."""
        mounts = {}
        for mount in service.volumes:
            source, target, *options = mount.split(":")
            assert options == ([] if target == "/data" else ["ro"]), f"unknown kind of volume: {mount}"
            mounts[target] = self._own.directory / "volumes" / source  # an absolute source stays as it is
            mounts[target].mkdir(parents=True, exist_ok=True)
        return mounts.pop("/data"), mounts

    def _connect(self, service: Service, subnet: str) -> None:
        """Link a container to the host, and publish its ports."""
        first = self.containers[service.name].first
        wait_until(lambda: first.name() == "ringhold", "the container runs the image's command")
        inside = Machine(first.pid, self._own.directory)
        connect(self._own, f"{subnet}.1", inside, f"{subnet}.2")
        inside.shell(f"ip route add default via {subnet}.1")
        proxies = self._proxies[service.name] = self._cleanup.enter_context(ExitStack())
        for ports in service.ports:
            proxies.enter_context(self._published(f"{subnet}.2", *ports.split(":")))

    def _stop(self, name: str) -> None:
        assert self.containers[name].stop() == 0
        self._proxies.pop(name).close()

    @contextmanager
    def _published(self, container: str, *parts: str) -> Iterator[None]:
        """Forward a port to a container's address. The parts are those of `-p [ADDRESS:]OUTER:INNER`."""
        address, outer, inner = parts if len(parts) == 3 else ("0.0.0.0", *parts)

        def is_listening() -> bool:
            return bool(self._own.shell(f"ss --no-header --listening --tcp sport {outer}"))

        assert not is_listening(), f"the port {outer} is in use"
        proxy = ["socat", f"TCP4-LISTEN:{outer},bind={address},reuseaddr,fork", f"TCP4:{container}:{inner}"]
        # The end of a PID namespace also ends the processes that socat has forked.
        with background(self._own.command("unshare", "--pid", "--kill-child", *proxy)):
            wait_until(is_listening, "the proxy listens")
            yield
        wait_until(lambda: not is_listening(), "the proxy has ended")


@contextmanager
def docker_host(image: Image, directory: Path) -> Iterator[DockerHost]:
    """Both machines work in `directory`, as if the client had been given its files."""
    with ExitStack() as cleanup:
        own = cleanup.enter_context(machine(directory))
        remote = cleanup.enter_context(machine(directory))
        connect(own, HOST, remote, REMOTE)
        own.shell("echo 1 >/proc/sys/net/ipv4/ip_forward")  # between containers; this namespace has its own setting
        yield DockerHost(image, own, remote, cleanup)


def parse_run(arguments: Sequence[str]) -> Service:
    parser = argparse.ArgumentParser("docker run")
    parser.add_argument("--detach", action="store_true", required=True)  # or no command could follow it
    parser.add_argument("--name", required=True)
    parser.add_argument("-p", dest="ports", action="append", default=[])
    parser.add_argument("-v", dest="volumes", action="append", default=[])
    parser.add_argument("-e", dest="variables", action="append", default=[])
    parser.add_argument("image", choices=[f"ringhold:{version('ringhold')}"])
    options = parser.parse_args(arguments)
    variables = dict(variable.split("=", 1) for variable in options.variables)
    return Service(options.name, "container", options.ports, options.volumes, variables)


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
