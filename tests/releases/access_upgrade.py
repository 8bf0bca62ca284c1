"""Upgrades three hosts from 0.12.0 while an application on a fourth calls them. Run it in private namespaces."""

import os
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest
from chaos.network import Network
from support.nodes import NodeProcess, running_nodes, wait_until
from support.operator_guides import blocks_of
from support.releases import RELEASE_0_12, Release

from ringhold import AccessDenied, Client, ClientConfig

CALLS_BETWEEN = 20


class Application:
    """Increments a counter over direct connections and over gRPC. It ends with the first call that fails."""

    def __init__(self, nodes: Sequence[NodeProcess], token: str | None) -> None:
        endpoints = [node.grpc for node in nodes]
        self.clients = [
            Client(endpoints, token=token, timeout=30, config=ClientConfig(direct=direct)) for direct in (True, False)
        ]
        self.calls = 0
        self.stopped = threading.Event()

    def run(self) -> None:
        key = f"counter of {id(self)}"
        self.clients[0].delete(key)
        try:
            while not self.stopped.wait(0.02):
                self.clients[self.calls % 2].increment(key)
                assert int(self.clients[0].get(key).value) == self.calls + 1
                self.calls += 1
        finally:
            self.stopped.set()

    def wait_for_calls(self) -> None:
        goal = self.calls + CALLS_BETWEEN
        wait_until(lambda: self.calls >= goal or self.stopped.is_set(), "the application makes progress")
        assert self.calls >= goal

    def restart(self, node: NodeProcess, release: Release | None, **variables: str) -> None:
        if node.is_running:
            assert node.terminate() == 0
        self.wait_for_calls()
        node.release, node.environment = release, variables
        node.start()
        node.wait_until_ready()
        wait_until(lambda: node.http_status("/health/caught-up") == 200, "the node has caught up")
        self.wait_for_calls()


@contextmanager
def running_application(nodes: Sequence[NodeProcess], token: str | None) -> Iterator[Application]:
    application = Application(nodes, token)
    with application.clients[0], application.clients[1], ThreadPoolExecutor(1) as thread:
        running = thread.submit(application.run)
        try:
            application.wait_for_calls()
            yield application
            application.wait_for_calls()
        finally:
            application.stopped.set()
            running.result()


def run_on(node: NodeProcess, script: str) -> None:
    environment = os.environ | {"RINGHOLD_ENDPOINTS": node.grpc}
    ringhold = f'ringhold() {{ {sys.executable} -P -m ringhold "$@" --timeout 60; }}\n'
    command = [*node.command_prefix, "sh", "-ec", ringhold + script]
    subprocess.run(command, cwd=node.data_dir.parent, env=environment, check=True)


def upgrade_with_users(nodes: Sequence[NodeProcess], folder: Path) -> None:
    run_on(nodes[0], "ringhold user create root --role admin -o plain > root.token")
    with running_application(nodes, (folder / "root.token").read_text().strip()) as application:
        for node, release in zip([nodes[0], nodes[0], *nodes], [None, RELEASE_0_12, None, None, None], strict=True):
            application.restart(node, release)


def upgrade_without_users(nodes: Sequence[NodeProcess], folder: Path) -> None:
    with running_application(nodes, None) as application:
        application.restart(nodes[0], None, RINGHOLD_TRUST="everyone")
        application.restart(nodes[0], RELEASE_0_12, RINGHOLD_TRUST="everyone")
        for node in nodes:
            application.restart(node, None, RINGHOLD_TRUST="everyone")

    create_token, register_token = blocks_of("security.md", "Close an open cluster")
    run_on(nodes[0], create_token)
    with running_application(nodes, (folder / "app.token").read_text().strip()) as application:
        run_on(nodes[0], register_token)
        for node in nodes:
            with Client(node.grpc) as stranger, pytest.raises(AccessDenied):
                stranger.get("key")
        application.restart(nodes[0], None)
        assert application.clients[0].whoami().user == "app"


def main(folder: Path, scenario: str) -> None:
    network = Network()
    hosts = [network.add_host(f"node-{number}") for number in (1, 2, 3)]
    seeds = ",".join(f"{host.address}:50052" for host in hosts)
    arguments = ["--seeds", seeds, "--bootstrap-expect", "3", "--partitions", "4", "--insecure"]
    nodes = [
        NodeProcess(
            host.name,
            f"{host.address}:50051",
            f"{host.address}:50052",
            folder / host.name,
            [*arguments, "--host", host.name],
            {"RINGHOLD_TRUST": "everyone"} if scenario == "open" else {},
            command_prefix=host.command_prefix,
            release=RELEASE_0_12,
        )
        for host in hosts
    ]
    with running_nodes(nodes):
        {"users": upgrade_with_users, "open": upgrade_without_users}[scenario](nodes, folder)


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2])
