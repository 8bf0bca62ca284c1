"""Overlays that change names, namespaces and labels still produce working clusters."""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TypeAlias

import kubernetes_validate
import pytest
from support.kustomize import BUILD_TIMEOUT_S, MANIFESTS, Resource, render, write_overlay
from support.pods import Pod, names_in_dns, namespace_of, of_kind, pods_of, sets_that_may_be_read
from support.serve_settings import node_config

from ringhold.node.base.shutdown.policy import parse_pod_name as set_and_ordinal

pytestmark = [pytest.mark.long, pytest.mark.timeout(BUILD_TIMEOUT_S)]

BASE, LOADBALANCER = MANIFESTS / "base", MANIFESTS / "overlays" / "loadbalancer"
OPEN = MANIFESTS / "overlays" / "open"
RED = [{"pairs": {"team": "red"}, "includeSelectors": True}]

Overlay: TypeAlias = Callable[[Path], Path]


def one(base: Path, **fields: object) -> Overlay:
    return lambda folder: write_overlay(folder / "one", base, **fields)


def two_in_one_namespace(folder: Path) -> Path:
    """Two clusters in one kustomization."""
    first = write_overlay(folder / "a", LOADBALANCER, namePrefix="a-")
    second = write_overlay(folder / "b", LOADBALANCER, namePrefix="b-")
    return write_overlay(folder / "both", first, second, namespace="store")


OVERLAYS: Mapping[str, Overlay] = {
    "base": lambda _: BASE,
    "loadbalancer": lambda _: LOADBALANCER,
    "tls": lambda _: MANIFESTS / "overlays" / "tls",
    "open": lambda _: OPEN,
    "namespace": one(BASE, namespace="store"),
    "prefix": one(BASE, namePrefix="a-"),
    "all": one(LOADBALANCER, namePrefix="a-", nameSuffix="-z", namespace="store", labels=RED),
    "two": two_in_one_namespace,
}


@pytest.fixture(scope="module", params=OVERLAYS)
def resources(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Sequence[Resource]:
    """The objects that `kubectl apply -k` would create."""
    return render(OVERLAYS[request.param](tmp_path_factory.mktemp("overlay")))


@pytest.fixture(autouse=True)
def in_a_pod(monkeypatch: pytest.MonkeyPatch) -> None:
    """Set the variable that the kubelet sets in every pod."""
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.96.0.1")


def clusters(resources: Sequence[Resource]) -> list[list[Pod]]:
    found = [pods_of(stateful_set) for stateful_set in of_kind(resources, "StatefulSet")]
    assert found
    return found


@pytest.mark.ci_variants("base", "tls", "all")
def test_rendered_manifests_are_valid(resources: Sequence[Resource]) -> None:
    """The rendered manifests match the Kubernetes schemas, and object names are unique."""
    for resource in resources:
        kubernetes_validate.validate(resource, kubernetes_validate.latest_version(), strict=True)
    named = [(each["kind"], namespace_of(each), each["metadata"]["name"]) for each in resources]
    assert len(named) == len(set(named))


@pytest.mark.ci_variants("base", "all", "two")
def test_pods_find_each_other(resources: Sequence[Resource]) -> None:
    """The seeds are the advertised addresses of the cluster's own pods, and DNS resolves each address to its pod."""
    names = names_in_dns(resources, [pod for pods in clusters(resources) for pod in pods])
    for pods in clusters(resources):
        configs = [node_config(pod.arguments) for pod in pods]
        assert {config.seeds for config in configs} == {tuple(config.http_address for config in configs)}
        assert {config.bootstrap_expect for config in configs} == {len(pods)}
        for pod, config in zip(pods, configs, strict=True):
            for address in (config.grpc_address, config.http_address):
                assert [found.name for name, found in names if name == address.rpartition(":")[0]] == [pod.name]


def test_clusters_are_separate(resources: Sequence[Resource]) -> None:
    """Each selector matches all pods of exactly one cluster, and cluster names are unique."""
    groups = clusters(resources)
    all_pods = [pod for pods in groups for pod in pods]
    assert len({node_config(pods[0].arguments).cluster for pods in groups}) == len(groups)
    selectors = [each["spec"]["selector"] for each in of_kind(resources, "Service")]
    for kind in ("StatefulSet", "PodDisruptionBudget"):
        selectors += [each["spec"]["selector"]["matchLabels"] for each in of_kind(resources, kind)]
    selectors += [each["spec"]["podSelector"]["matchLabels"] for each in of_kind(resources, "NetworkPolicy")]
    for selector in selectors:
        found = {pod.name for pod in all_pods if selector.items() <= pod.labels.items()}
        assert found in [{pod.name for pod in pods} for pods in groups]


@pytest.mark.ci_variants("base", "all")
def test_pods_may_read_their_own_stateful_set(resources: Sequence[Resource]) -> None:
    """The StatefulSet that a pod requests when it is stopped is the only one that its service account may read."""
    for stateful_set, pods in zip(of_kind(resources, "StatefulSet"), clusters(resources), strict=True):
        name = stateful_set["metadata"]["name"]
        for ordinal, pod in enumerate(pods):
            assert set_and_ordinal(node_config(pod.arguments).name or "") == (name, ordinal)
            assert sets_that_may_be_read(resources, pod) == {name}


def test_the_open_overlay_closes_nothing() -> None:
    """It creates no user, and no policy selects its pods, not even one that is left from the base."""
    opened = render(OPEN)
    (pod, *_), policies = clusters(opened)[0], of_kind(render(LOADBALANCER), "NetworkPolicy")
    assert (pod.variables["RINGHOLD_TRUST"], "RINGHOLD_FIRST_USERS_DIR" in pod.variables) == ("everyone", False)
    assert of_kind(opened, "NetworkPolicy") == []
    assert [each["spec"]["podSelector"]["matchLabels"].items() <= pod.labels.items() for each in policies] == [
        False
    ] * 2


def test_a_container_mounts_only_its_own_key() -> None:
    """Each file of the node's TLS is a mount of one entry of the Secret."""
    (stateful_set,) = of_kind(render(MANIFESTS / "overlays" / "tls"), "StatefulSet")
    (container,) = stateful_set["spec"]["template"]["spec"]["containers"]
    mounts = [each for each in container["volumeMounts"] if each["name"] == "tls"]
    entries = {each["mountPath"]: each.get("subPath") or each["subPathExpr"] for each in mounts}
    files = [pods_of(stateful_set)[0].variables[f"RINGHOLD_TLS_{kind}_FILE"] for kind in ("CA", "CERT", "KEY")]
    assert entries == dict(zip(files, ["ca.crt", "$(POD_NAME).crt", "$(POD_NAME).key"], strict=True))


def test_load_balancer_accepts_private_addresses_only() -> None:
    """The load balancer forwards the gRPC port to ready pods and accepts only private source addresses."""
    (service,) = [
        each for each in of_kind(render(LOADBALANCER), "Service") if each["spec"].get("type") == "LoadBalancer"
    ]
    assert [port["targetPort"] for port in service["spec"]["ports"]] == ["grpc"]
    assert "publishNotReadyAddresses" not in service["spec"]
    assert service["spec"]["loadBalancerSourceRanges"] == ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"]
