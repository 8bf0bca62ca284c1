"""A namespace with one Ringhold cluster, as its operator and its clients see it."""

import base64
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from external.kubernetes.control_plane import KUBECONFIG, ControlPlane
from external.kubernetes.places import API_IP, REPOSITORY, STATE, ZONE_LABEL, pod_folder, volume_folder
from external.kubernetes.traffic import Caller, RestClient, read_newest, write_and_see
from external.kubernetes.writer import Writer, missing_keys

from ringhold import Client, RingholdError, Tls
from ringhold.ring.node import process_name

PATH = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
"""With the `ringhold` under test."""
WRITES_AROUND = 30
"""So many writes are acknowledged before each scenario, and after it."""


class Namespace:
    def __init__(self, plane: ControlPlane, name: str) -> None:
        self.plane, self.name = plane, name
        self.folder = STATE / "operators" / name
        """The working directory of commands. It has the manifests, like a checkout."""
        self.folder.mkdir(parents=True)
        self.use_manifests_of(REPOSITORY)
        config = json.loads(KUBECONFIG.read_text())
        config["contexts"][0]["context"]["namespace"] = name
        (self.folder / "kubeconfig").write_text(json.dumps(config))
        (self.folder / "kubeconfig").chmod(0o600)
        self.client_options: dict = {}
        self.acknowledged: list[str] = []

    def create(self) -> None:
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        body = {"metadata": {"name": self.name, "labels": labels}}
        assert self.plane.request("POST", "/api/v1/namespaces", body)[0] == 201

    def delete(self) -> None:
        self.plane.request("DELETE", f"/api/v1/namespaces/{self.name}")
        self.shell("kubectl delete statefulsets,deployments,pods --all --force --grace-period=0 --wait=false")

    def use_manifests_of(self, checkout: Path) -> None:
        shutil.rmtree(self.folder / "manifests", ignore_errors=True)
        shutil.copytree(checkout / "manifests", self.folder / "manifests")

    def shell(self, script: str, **variables: str) -> str:
        """Runs commands for which this is the current namespace. Returns their output; all must succeed."""
        print(f"{time.strftime('%X', time.gmtime())} $ {script.strip()}")
        done = subprocess.run(
            ["bash", "-euo", "pipefail", "-c", script],
            cwd=self.folder,
            env=os.environ | {"PATH": PATH, "KUBECONFIG": str(self.folder / "kubeconfig")} | variables,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=840,
            check=False,
        )
        print(done.stdout[-2000:], done.stderr[-2000:], sep="", end="")
        assert done.returncode == 0, done.stderr
        return done.stdout

    def create_cluster_secret(self) -> None:
        secret = "--from-literal=cluster-secret=$(openssl rand -hex 32)"
        self.shell(f"kubectl create secret generic ringhold-cluster-secret {secret}")

    def create_secrets(self) -> None:
        """Those of the guide for Kustomize. The clients get the administrator's token."""
        self.create_cluster_secret()
        self.shell("kubectl create secret generic ringhold-users --from-literal=admin=$(openssl rand -hex 32)")
        self.use_token()

    def use_token(self) -> None:
        self.client_options["token"] = self.secret("ringhold-users", "admin").decode()

    def secret(self, name: str, key: str) -> bytes:
        return base64.b64decode(self.plane.get(f"/api/v1/namespaces/{self.name}/secrets/{name}")["data"][key])

    def log_in(self) -> None:
        """Gives the clients what the chart has generated. Running ones get the CA as from a mounted ConfigMap."""
        published = self.plane.get(f"/api/v1/namespaces/{self.name}/configmaps/ringhold-ca")["data"]["ca.crt"]
        (self.folder / "ca.new").write_text(published)
        ca_file = (self.folder / "ca.new").replace(self.folder / "ca.crt")
        self.client_options = {"tls": Tls(ca_file=ca_file), "token": self.secret("ringhold-users", "admin").decode()}

    def private_keys(self, pod: str) -> set[str]:
        """The SHA-256 of each file with a private key that the node's container can read."""
        # The Python of the tests is mounted at its own path, maybe below /tmp, and its libraries have sample keys.
        files = f"find -L /run /etc /tmp /data -path {sys.prefix} -prune -o -path {sys.base_prefix} -prune -o -type f"
        search = f"{files} -exec grep -ls 'PRIVATE KEY' {{}} + | xargs -r sha256sum"
        return set(self.shell(f'kubectl exec {pod} -- sh -c "{search}"').split()[::2])

    def pods(self) -> dict[str, dict]:
        """Those of the StatefulSet, by name."""
        items = self.plane.get(f"/api/v1/namespaces/{self.name}/pods")["items"]
        label = "statefulset.kubernetes.io/pod-name"
        return {pod["metadata"]["name"]: pod for pod in items if label in pod["metadata"].get("labels", {})}

    def objects(self) -> set[str]:
        """Everything in the namespace but events and what Kubernetes puts into each."""
        kinds = self.shell("kubectl api-resources --namespaced --verbs=list -o name").split()
        found = self.shell(f"kubectl get {','.join(kind for kind in kinds if not kind.startswith('events'))} -o name")
        return set(found.split()) - {"serviceaccount/default", "configmap/kube-root-ca.crt"}

    def cluster_id(self) -> str:
        with self.client() as client:
            return client.admin.topology().cluster_id

    def log(self, pod: str) -> str:
        return self.plane.request("GET", f"/api/v1/namespaces/{self.name}/pods/{pod}/log")[1].decode()

    def uids(self) -> dict[str, str]:
        return {name: pod["metadata"]["uid"] for name, pod in self.pods().items()}

    def zones(self) -> dict[str, str]:
        """The zone of each pod's machine."""
        machines = self.plane.get("/api/v1/nodes")["items"]
        zones = {machine["metadata"]["name"]: machine["metadata"]["labels"][ZONE_LABEL] for machine in machines}
        return {name: zones[pod["spec"]["nodeName"]] for name, pod in self.pods().items()}

    def volume(self, pod: str) -> Path:
        claim = self.plane.get(f"/api/v1/namespaces/{self.name}/persistentvolumeclaims/data-{pod}")
        return volume_folder(claim["spec"]["volumeName"])

    def wait_for_pods(self, number: int, timeout_s: float = 240) -> None:
        """Until the StatefulSet has exactly so many pods, which are ready and up to date."""

        def is_rolled_out() -> bool:
            stateful_set = self.plane.get(f"/apis/apps/v1/namespaces/{self.name}/statefulsets/ringhold")
            status = stateful_set["status"]
            return (
                status.get("observedGeneration") == stateful_set["metadata"]["generation"]
                and status.get("updatedReplicas", 0) == number
                and [is_ready(pod) for pod in self.pods().values()] == [True] * number
            )

        self.plane.wait_until(is_rolled_out, f"{number} pods are ready", timeout_s)

    def wait_for_nodes(self, number: int, processes: int = 1) -> None:
        """Until so many pods are the only members of a healthy cluster in which nothing moves."""
        self.wait_for_pods(number)
        names = {process_name(f"ringhold-{pod}", each) for pod in range(number) for each in range(1, processes + 1)}
        seen = []

        def is_settled() -> bool:
            try:
                with self.client() as client:
                    status = client.admin.status(timeout=5)
            except RingholdError as error:
                seen.append(error)
                return False
            members = {each.node.name for each in status.nodes if each.node.state != "REMOVED"}
            seen.append((members, status.health, status.problems))
            return members == names and status.is_settled and status.health == "HEALTHY"

        try:
            self.plane.wait_until(is_settled, f"{number} nodes are healthy and settled")
        except AssertionError as error:
            error.add_note(f"last status: {seen[-1]}")
            raise

    def scale(self, number: int) -> None:
        self.shell(f"kubectl scale statefulset ringhold --replicas={number}")
        self.wait_for_nodes(number)

    def lose_volume(self, name: str) -> None:
        """Kills the pod. Returns when its successor exists, which has an empty volume."""
        uid = self.uids()[name]
        self.shell(f"kubectl delete pvc data-{name} --wait=false; kubectl delete pod {name} --force --grace-period=0")
        self.plane.wait_until(lambda: self.uids().get(name, uid) != uid, f"{name} is replaced")

    def evict(self, name: str) -> None:
        """As soon as the disruption budget allows it. Returns when the pod is gone, as `kubectl drain` does."""
        uid = self.uids()[name]
        path = f"/api/v1/namespaces/{self.name}/pods/{name}/eviction"
        body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        self.plane.wait_until(lambda: self.plane.request("POST", path, body)[0] == 201, f"{name} may be evicted")
        self.plane.wait_until(lambda: self.uids().get(name) != uid, "it is gone")

    @contextmanager
    def cut_off_from_the_api(self) -> Iterator[None]:
        """What the present pods send to the API server gets lost."""
        networks = [pod_folder(uid) / "net" for uid in self.uids().values()]

        def route(verb: str) -> None:
            for network in filter(Path.exists, networks):
                command = ["nsenter", f"--net={network}", "ip", "route", verb, API_IP, "via", "10.244.255.254"]
                subprocess.run(command, check=True)

        route("add")
        try:
            yield
        finally:
            route("delete")

    def client(self) -> Client:
        return Client(f"ringhold.{self.name}:50051", **self.client_options)

    def versions_and_level(self) -> tuple[set[str], int]:
        with self.client() as client:
            status = client.admin.status()
        return {node.version for node in status.nodes}, status.feature_level

    @contextmanager
    def writing(self) -> Iterator[Writer]:
        """Asserts that no write fails meanwhile, and that afterwards none is missing that was ever acknowledged."""
        with self.client() as client:
            writer = Writer(client)
            try:
                with writer.running():
                    self._wait_for_writes(writer)
                    yield writer
                    self._wait_for_writes(writer)
            finally:
                self.acknowledged += writer.acknowledged
                print(
                    f"{len(writer.acknowledged)} writes, the slowest in {writer.slowest_s:.1f} s",
                    *writer.failures,
                    sep="\n",
                )
        assert writer.failures == []
        self.assert_has(self.acknowledged)

    @contextmanager
    def serving(self, *kinds: str) -> Iterator[dict[str, Caller | Writer]]:
        """Like `writing`, with further kinds of calls, of which none may fail either. Yields the callers by kind."""
        with self.writing() as writer, self.client() as client, ExitStack() as stack:
            watch = stack.enter_context(client.watch(prefix="watched/"))
            rest = stack.enter_context(closing(RestClient(f"ringhold.{self.name}", **self.client_options)))
            calls = {
                "reads": lambda: read_newest(client, writer.acknowledged),
                "watch": lambda: write_and_see(client, watch),
                "REST": rest.write_and_read,
            }
            callers = {kind: Caller(calls[kind]) for kind in kinds}
            for caller in callers.values():
                stack.enter_context(caller.running())
            try:
                yield {"writes": writer, **callers}
            finally:
                for kind, caller in callers.items():
                    print(
                        f"{kind}: {caller.succeeded} calls, the slowest in {caller.slowest_s:.1f} s", *caller.failures
                    )
        for kind, caller in callers.items():
            assert caller.failures == [], kind
            assert caller.succeeded, kind

    def _wait_for_writes(self, writer: Writer) -> None:
        goal = len(writer.acknowledged) + WRITES_AROUND
        self.plane.wait_until(lambda: len(writer.acknowledged) >= goal, "the client writes", 60)

    def assert_has(self, keys: list[str]) -> None:
        assert keys
        with self.client() as client:
            assert missing_keys(client, keys) == []


def is_ready(pod: dict) -> bool:
    conditions = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]
