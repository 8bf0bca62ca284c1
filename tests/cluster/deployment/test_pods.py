"""Runs the rendered manifests of two clusters in one namespace. Each pod is a process on this machine.

A process gets the arguments and the environment of its pod, except for the data folder, the addresses and the ports. A
hosts file that only these processes see has the DNS names of the rendered Services. This needs root.
"""

import os
import re
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from support.fake_kubernetes import NAMESPACE, FakeKubernetes, fake_kubernetes
from support.hosts_file import WITH_HOSTS_FILE, skip_without_mounts, write_hosts
from support.kustomize import BUILD_TIMEOUT_S, MANIFESTS, Resource, render, write_overlay
from support.nodes import NodeProcess, running_nodes
from support.pods import Pod, names_in_dns, of_kind, pods_of, selected, sets_that_may_be_read
from support.ports import free_ports
from support.sample_records import KEYS

from ringhold import Client
from ringhold.node.state.datadir.cluster_secret import SECRET_FILE, create_cluster_secret

pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(BUILD_TIMEOUT_S)]


@dataclass
class PodProcess(NodeProcess):
    """A node that is started with the arguments of its pod."""

    rendered: Sequence[str] = field(default_factory=list)

    @property
    def command(self) -> list[str]:
        return list(self.rendered)


class Namespace:
    """All pods of a namespace. Each has its own address; the two ports are the same."""

    def __init__(self, folder: Path, resources: Sequence[Resource]) -> None:
        folder.mkdir()
        self.resources = resources
        self.sets = {each["metadata"]["name"]: pods_of(each) for each in of_kind(resources, "StatefulSet")}
        self.grpc_port, self.http_port = map(str, free_ports(2))
        pods = [pod for pods in self.sets.values() for pod in pods]
        addresses = {pod.name: f"127.0.0.{number}" for number, pod in enumerate(pods, 31)}
        # gRPC's resolver joins all lines of a hosts file that share a name or an address. So only clients, which may
        # use any node, see the names of Services.
        names = [(addresses[pod.name], name, pod) for name, pod in names_in_dns(resources, pods)]
        of_pods = [(address, name) for address, name, pod in names if name.startswith(f"{pod.name}.")]
        write_hosts(folder / "hosts-of-pods", of_pods)
        write_hosts(folder / "hosts-of-clients", [name[:2] for name in names])
        self.pod = [*WITH_HOSTS_FILE, str(folder / "hosts-of-pods")]
        self.client = [*WITH_HOSTS_FILE, str(folder / "hosts-of-clients")]
        self.nodes = {pod.name: self._node(pod, addresses[pod.name], folder) for pod in pods}

    def _node(self, pod: Pod, address: str, folder: Path) -> PodProcess:
        data = folder / pod.name
        create_cluster_secret(folder / SECRET_FILE)
        (folder / "users").mkdir(exist_ok=True)  # as without the Secret; test_who_gets_in.py has the token
        mounted = {
            "/run/secrets/ringhold-users": str(folder / "users"),
            "/run/secrets/ringhold-tls/node": str(folder / "tls" / pod.name),
            "/run/secrets/ringhold-tls": str(folder / "tls"),
            "/run/secrets/ringhold": str(folder),
            "/data": str(data),
        }
        own = {**mounted, "0.0.0.0": address, "50051": self.grpc_port, "50052": self.http_port}
        any_of_them = re.compile("|".join(map(re.escape, own)))

        def on_this_machine(text: str) -> str:
            return any_of_them.sub(lambda found: own[found[0]], text)

        return PodProcess(
            name=pod.name,
            grpc=f"{address}:{self.grpc_port}",
            http=f"{address}:{self.http_port}",
            data_dir=data,
            environment={name: on_this_machine(value) for name, value in pod.variables.items()},
            certificates=folder / "tls" if "RINGHOLD_TLS_CA_FILE" in pod.variables else None,
            command_prefix=self.pod,
            rendered=[on_this_machine(argument) for argument in pod.arguments],
        )

    def ask(self, fake: FakeKubernetes, stateful_set: str) -> None:
        """Let the pods of a set use this API server, with the permissions of the Roles."""
        pods = self.sets[stateful_set]
        fake.scale(len(pods), stateful_set)
        fake.endpoints[pods[0].service] = [{"nodeName": f"machine-{n}", "zone": f"zone-{n}"} for n in range(len(pods))]
        fake.permitted = set.intersection(*[sets_that_may_be_read(self.resources, pod) for pod in pods])
        for pod in pods:
            node = self.nodes[pod.name]
            node.environment = {**node.environment, **fake.variables}

    def behind_the_load_balancer(self, stateful_set: str) -> list[str]:
        """The gRPC addresses behind the load balancer of a cluster."""
        (service,) = [
            each for each in of_kind(self.resources, "Service") if each["metadata"]["name"] == f"{stateful_set}-clients"
        ]
        assert service["spec"]["type"] == "LoadBalancer"
        pods = [pod for pods in self.sets.values() for pod in pods]
        return [self.nodes[pod.name].grpc for pod in selected(service, pods)]


@pytest.fixture
def namespace(tmp_path: Path) -> Iterator[Namespace]:
    """Two clusters with different name prefixes, ready."""
    base = MANIFESTS / "overlays" / "loadbalancer"
    folders = [write_overlay(tmp_path / name, base, namePrefix=f"{name}-", namespace=NAMESPACE) for name in "ab"]
    namespace = Namespace(tmp_path / "pods", [resource for folder in folders for resource in render(folder)])
    skip_without_mounts(namespace.pod)
    with ExitStack() as stack:
        for name in namespace.sets:
            namespace.ask(stack.enter_context(fake_kubernetes(tmp_path / f"account-{name}")), name)
        stack.enter_context(running_nodes(list(namespace.nodes.values())))
        yield namespace


def test_two_clusters_in_one_namespace(namespace: Namespace) -> None:
    """Each cluster has its own pods, clients reach the right cluster, and pods may read their StatefulSet."""
    assert list(namespace.sets) == ["a-ringhold", "b-ringhold"]
    for name, pods in namespace.sets.items():
        endpoints = namespace.behind_the_load_balancer(name)
        assert len(endpoints) == len(pods)
        with Client(endpoints[:1]) as client:  # outside of the namespace, where pod names can't be resolved
            assert {node.name for node in client.admin.topology().nodes} == {pod.name for pod in pods}
            assert {node.zone for node in client.admin.topology().nodes} == {"zone-0", "zone-1", "zone-2"}
            for key in KEYS:
                client.set(key, name)
    for name in namespace.sets:
        service = f"{name}.{NAMESPACE}.svc.cluster.local:{namespace.grpc_port}"
        command = [sys.executable, "-m", "ringhold", "get", KEYS[0].decode(), "-o", "plain", "--endpoints", service]
        assert subprocess.run([*namespace.client, *command], capture_output=True, check=True).stdout == name.encode()
        last = namespace.nodes[f"{name}-2"]
        assert last.terminate() == 0
        assert "action=restart" in last.output
        assert "stop_action_unknown" not in last.output


KUBECTL = """#!/bin/sh
for word; do case $word in --from-file=*) cp "${word#--from-file=}" "$SECRET" ;; esac; done
"""
"""Stores the files of a Secret in a folder."""


def test_pods_with_tls(tmp_path: Path) -> None:
    """The overlay with TLS works with the certificates that the commands of the guide create."""
    (tmp_path / "secret").mkdir()
    for name, program in (("kubectl", KUBECTL), ("ringhold", f'#!/bin/sh\nexec {sys.executable} -m ringhold "$@"\n')):
        (tmp_path / name).write_text(program)
        (tmp_path / name).chmod(0o755)
    guide = (MANIFESTS.parent / "docs" / "operate" / "kubernetes.md").read_text()
    (commands,) = re.findall(r"^```sh\n(ringhold certs .*?)^```", guide, re.DOTALL | re.MULTILINE)
    variables = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "SECRET": str(tmp_path / "secret")}
    subprocess.run(
        ["sh", "-euc", f"NAMESPACE={NAMESPACE}\n{commands}ringhold certs create-user alice"],
        cwd=tmp_path,
        env={**os.environ, **variables},
        check=True,
    )
    overlay = write_overlay(tmp_path / "overlay", MANIFESTS / "overlays" / "tls", namespace=NAMESPACE)
    namespace = Namespace(tmp_path / "pods", render(overlay))
    (tmp_path / "secret").rename(tmp_path / "pods" / "tls")
    skip_without_mounts(namespace.pod)
    with fake_kubernetes(tmp_path / "account") as fake:
        namespace.ask(fake, "ringhold")
        with running_nodes(list(namespace.nodes.values())):
            service = f"ringhold.{NAMESPACE}.svc.cluster.local:{namespace.grpc_port}"
            options = ["--tls-ca-file=ca.crt", "--tls-cert-file=alice.crt", "--tls-key-file=alice.key"]
            command = [sys.executable, "-m", "ringhold", "health", "--wait=60", "--endpoints", service, *options]
            subprocess.run([*namespace.client, *command], cwd=tmp_path / "certs", check=True)
