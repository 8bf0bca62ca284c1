"""The container image and the Kubernetes manifests match each other and this version of the command."""

import configparser
import json
import os
import re
import shlex
from pathlib import Path

import kubernetes_validate
import pytest
import yaml
from support.kustomize import Resource
from support.pods import pod_of
from support.serve_settings import node_config

from ringhold.api.errors import AccessDenied
from ringhold.api.views.errors import CommandFailed
from ringhold.node.base.shutdown.policy import StatefulSet, StopAction, decide_stop_action, parse_pod_name
from ringhold.node.config import NodeConfig
from ringhold.node.process.environment import node_settings
from ringhold.node.server.rest.browsers import BrowserPolicy
from ringhold.node.state.datadir.directory import Identity

pytestmark = pytest.mark.long

ROOT = Path(__file__).resolve().parents[3]
BASE = ROOT / "manifests" / "base"
KUBERNETES_VERSIONS = ("1.29", "1.31", "1.33", "1.35", kubernetes_validate.latest_version())
LEAVING_PODS = 4
"""Pods that may leave in one step, for example from seven to three."""


@pytest.fixture(autouse=True)
def in_a_pod(monkeypatch: pytest.MonkeyPatch) -> None:
    """Set the variables that the kubelet sets in every pod."""
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.96.0.1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", "443")


def resources() -> list[Resource]:
    kustomization = yaml.safe_load((BASE / "kustomization.yaml").read_text())
    texts = [(BASE / name).read_text() for name in kustomization["resources"]]
    return [resource for text in texts for resource in yaml.safe_load_all(text)]


def resource(kind: str, name: str = "ringhold") -> Resource:
    (found,) = [each for each in resources() if each["kind"] == kind and each["metadata"]["name"] == name]
    return found


def container() -> Resource:
    (only,) = resource("StatefulSet")["spec"]["template"]["spec"]["containers"]
    assert isinstance(only, dict)
    return only


def arguments(ordinal: int) -> list[str]:
    """The arguments of a pod, with variables expanded as the kubelet does."""
    return list(pod_of(resource("StatefulSet"), ordinal).arguments)


@pytest.mark.ci_variants("1.29", "1.37.0")
@pytest.mark.parametrize("version", KUBERNETES_VERSIONS)
def test_manifests_are_valid(version: str) -> None:
    """Each manifest matches the schema of the Kubernetes version, without unknown fields."""
    for manifest in resources():
        kubernetes_validate.validate(manifest, version, strict=True)


def test_every_manifest_is_applied() -> None:
    """kustomization.yaml lists every other file in its folder."""
    kustomization = yaml.safe_load((BASE / "kustomization.yaml").read_text())
    assert sorted(kustomization["resources"] + kustomization["configurations"]) == sorted(
        path.name for path in BASE.glob("*.yaml") if path.name != "kustomization.yaml"
    )


def test_image_is_that_of_this_version() -> None:
    """The manifests, the chart and compose.yaml use the image that `make image` builds."""
    setup = configparser.ConfigParser()
    setup.read(ROOT / "setup.cfg")
    (image,) = yaml.safe_load((BASE / "kustomization.yaml").read_text())["images"]
    assert (image["name"], image["newTag"]) == (container()["image"], setup["metadata"]["version"])
    chart = yaml.safe_load((BASE.parent / "chart" / "Chart.yaml").read_text())
    assert chart["version"] == chart["appVersion"] == image["newTag"]
    services = yaml.safe_load((ROOT / "compose.yaml").read_text())["services"].values()
    assert {service["image"] for service in services} == {f"ringhold:{image['newTag']}"}


def test_pods_have_valid_arguments() -> None:
    """`ringhold serve` accepts the arguments of each pod."""
    for ordinal in range(3):
        config = node_config(arguments(ordinal))
        assert (config.name, config.host, config.bootstrap_expect) == (f"ringhold-{ordinal}", f"machine-{ordinal}", 3)
        assert config.data_dir == Path("/data")


def test_pods_are_the_seeds() -> None:
    """The seeds are the advertised HTTP addresses of the first pods, in order. The first pod forms the cluster."""
    configs = [node_config(arguments(ordinal)) for ordinal in range(3)]
    assert [config.http_address for config in configs] == list(configs[0].seeds)
    assert {config.seeds for config in configs} == {configs[0].seeds}
    assert configs[0].bootstrap_expect == len(configs[0].seeds) == resource("StatefulSet")["spec"]["replicas"]


def test_variables_of_the_arguments_are_set() -> None:
    """Each $(NAME) in the arguments is an environment variable of the pod. The others are settings of Ringhold."""
    used = set(re.findall(r"\$\((\w+)\)", " ".join(container()["args"])))
    names = {variable["name"] for variable in container()["env"]}
    assert names - used == {
        "RINGHOLD_PEERS_SERVICE",
        "RINGHOLD_HTTP_HOST_NAMES",
        "RINGHOLD_FIRST_USERS_DIR",
        "RINGHOLD_TOKEN",
    }
    assert used == {name for name in names if not name.startswith("RINGHOLD_")}
    assert resource("StatefulSet")["spec"]["template"]["spec"]["enableServiceLinks"] is False


def test_pods_know_their_services(monkeypatch: pytest.MonkeyPatch) -> None:
    """They ask that of the peers for their zone, and answer REST requests under each name of that of the clients."""
    for name, value in pod_of(resource("StatefulSet"), 0).variables.items():
        monkeypatch.setenv(name, value)
    config = node_config(arguments(0))
    assert config.peers_service == resource("StatefulSet")["spec"]["serviceName"]
    browsers = BrowserPolicy(origins=(), host_names=config.http_host_names, is_open=lambda: True)
    for host in ("ringhold", "ringhold.default", "ringhold.default.svc", "ringhold.default.svc.cluster.local"):
        browsers.check_host(f"{host}:50052")
    with pytest.raises(AccessDenied):
        browsers.check_host("ringhold.example")


def test_ports_agree() -> None:
    """Arguments, container ports, Services and the image's EXPOSE use the same two ports."""
    config = node_config(arguments(0))
    ports = {port["name"]: port["containerPort"] for port in container()["ports"]}
    assert ports == {"grpc": int(config.grpc.rpartition(":")[2]), "http": int(config.http.rpartition(":")[2])}
    for name in ("ringhold", "ringhold-peers"):
        assert {port["targetPort"]: port["port"] for port in resource("Service", name)["spec"]["ports"]} == ports
    assert sorted(ports.values()) == sorted(int(port) for port in instruction("EXPOSE").split())


def test_peers_resolve_before_they_are_ready() -> None:
    """The peers' Service provides the pods' DNS names. It is headless and includes pods that are not ready."""
    service = resource("Service", "ringhold-peers")["spec"]
    assert resource("StatefulSet")["spec"]["serviceName"] == "ringhold-peers"
    assert service["clusterIP"] == "None"
    assert service["publishNotReadyAddresses"] is True
    assert "publishNotReadyAddresses" not in resource("Service")["spec"]


def test_selectors_find_the_pods() -> None:
    """The selectors of Services, StatefulSet and disruption budget match the labels of the pods."""
    template = resource("StatefulSet")["spec"]["template"]
    selectors = [
        resource("StatefulSet")["spec"]["selector"]["matchLabels"],
        resource("PodDisruptionBudget")["spec"]["selector"]["matchLabels"],
        *[resource("Service", name)["spec"]["selector"] for name in ("ringhold", "ringhold-peers")],
    ]
    assert all(selector.items() <= template["metadata"]["labels"].items() for selector in selectors)


def test_pods_are_unprivileged() -> None:
    """Pods run as a numeric non-root user with a read-only root filesystem and can't gain privileges."""
    template = resource("StatefulSet")["spec"]["template"]["spec"]
    security = container()["securityContext"]
    assert template["securityContext"]["runAsNonRoot"] is True
    assert (security["readOnlyRootFilesystem"], security["allowPrivilegeEscalation"]) == (True, False)
    assert instruction("USER") == "{runAsUser}:{runAsGroup}".format_map(template["securityContext"])


def test_pods_have_four_permissions() -> None:
    """They read and scale one StatefulSet, list endpoints and read their namespace, through their service account."""
    read, scale, zones, namespace = resource("Role")["rules"]
    name = resource("StatefulSet")["metadata"]["name"]
    assert read == {"apiGroups": ["apps"], "resources": ["statefulsets"], "resourceNames": [name], "verbs": ["get"]}
    assert scale == {**read, "resources": ["statefulsets/scale"], "verbs": ["patch"]}
    assert zones == {"apiGroups": ["discovery.k8s.io"], "resources": ["endpointslices"], "verbs": ["list"]}
    assert namespace == {"apiGroups": [""], "resources": ["namespaces"], "verbs": ["get"]}
    binding = resource("RoleBinding")
    account = resource("ServiceAccount")
    assert binding["roleRef"] == {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "ringhold"}
    assert binding["subjects"] == [{"kind": "ServiceAccount", "name": account["metadata"]["name"]}]
    template = resource("StatefulSet")["spec"]["template"]["spec"]
    assert template["serviceAccountName"] == account["metadata"]["name"]
    assert (account["automountServiceAccountToken"], template["automountServiceAccountToken"]) == (False, True)


def test_pods_request_their_own_stateful_set() -> None:
    """The StatefulSet that a node requests on SIGTERM follows from the name of its pod."""
    config = node_config(arguments(2))
    assert (config.on_sigterm, config.kubernetes_api) == ("kubernetes", "https://10.96.0.1:443")
    name = resource("StatefulSet")["metadata"]["name"]
    assert parse_pod_name(config.name or "") == (name, 2)
    assert config.stateful_set in ("", name)


def test_desired_pods_restart() -> None:
    """With the manifests as they are, no pod leaves the cluster on SIGTERM, and no volume is deleted."""
    spec = resource("StatefulSet")["spec"]
    wanted = StatefulSet(spec["replicas"], spec.get("ordinals", {}).get("start", 0))
    assert {decide_stop_action(ordinal, wanted) for ordinal in range(3)} == {StopAction.WAIT}
    assert spec["persistentVolumeClaimRetentionPolicy"] == {"whenScaled": "Retain", "whenDeleted": "Retain"}


def test_there_is_no_pre_stop_hook() -> None:
    """The process handles SIGTERM itself. A preStop hook would only use up its grace period."""
    assert "lifecycle" not in container()


def test_probes() -> None:
    """The readiness probe checks whether the node has caught up, the other probes whether its event loop runs."""
    paths = {kind: container()[kind]["httpGet"]["path"] for kind in ("startupProbe", "livenessProbe", "readinessProbe")}
    assert paths == {
        "startupProbe": "/health/live",
        "livenessProbe": "/health/live",
        "readinessProbe": "/health/caught-up",
    }


def test_pods_have_time_to_leave() -> None:
    """The grace period is long enough to copy several full volumes at the slowest pace under load, plus 30 minutes."""
    spec = resource("StatefulSet")["spec"]
    (claim,) = spec["volumeClaimTemplates"]
    gibibytes = int(claim["spec"]["resources"]["requests"]["storage"].removesuffix("Gi"))
    copying_s = gibibytes * 1024**3 / (node_config(arguments(0)).snapshot_bytes_per_s_max / 16)
    assert spec["template"]["spec"]["terminationGracePeriodSeconds"] >= LEAVING_PODS * copying_s + 1_800


def test_a_pod_that_hangs_is_killed_soon() -> None:
    """A pod that fails its probes has a short grace period, which still allows it to drain."""
    for probe in ("startupProbe", "livenessProbe"):
        grace_s = container()[probe]["terminationGracePeriodSeconds"]
        assert 2 * NodeConfig(data_dir=Path("/data")).drain_timeout_s < grace_s <= 60
    assert "terminationGracePeriodSeconds" not in container()["readinessProbe"]


def test_disruptions_take_one_pod_at_a_time() -> None:
    """The disruption budget allows one unavailable pod, whatever the number of replicas."""
    assert resource("PodDisruptionBudget")["spec"]["maxUnavailable"] == 1


def instructions() -> list[tuple[str, str]]:
    """The name and the arguments of each instruction of the Dockerfile."""
    lines = [line for line in (ROOT / "Dockerfile").read_text().splitlines() if not line.startswith("#")]
    joined = "\n".join(lines).replace("\\\n", " ")
    found = [line.partition(" ") for line in joined.splitlines() if line.strip()]
    return [(name, rest.strip()) for name, _, rest in found]


def instruction(wanted: str) -> str:
    """The arguments of the last instruction with the name, which is the effective one."""
    return [rest for name, rest in instructions() if name == wanted][-1]


def copied() -> list[str]:
    """The paths of the repository that are copied into the builder."""
    sources = [shlex.split(rest)[:-1] for name, rest in instructions() if name == "COPY" and "--from" not in rest]
    return [source for group in sources for source in group]


def image_config(monkeypatch: pytest.MonkeyPatch, *arguments: str, **variables: str) -> NodeConfig:
    """The settings of a container's node, from the image's variables and config file, and from additional arguments."""
    for variable in shlex.split(instruction("ENV")):
        name, _, value = variable.partition("=")
        if name.startswith("RINGHOLD_"):
            monkeypatch.setenv(name, value)
    source, target = next(rest.split() for name, rest in instructions() if name == "COPY" and rest.endswith(".toml"))
    assert target == os.environ["RINGHOLD_CONFIG"]
    monkeypatch.setenv("RINGHOLD_CONFIG", str(ROOT / source))
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    return node_config([*json.loads(instruction("CMD")), *arguments])


def test_image_is_a_single_node_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without arguments, a container is a single-node cluster that clients can reach through published ports."""
    config = image_config(monkeypatch)
    assert json.loads(instruction("ENTRYPOINT"))[-1] == "ringhold"
    assert (str(config.data_dir), config.grpc, config.http) == ("/data", "0.0.0.0:50051", "0.0.0.0:50052")
    assert (config.grpc_address, config.http_address) == ("127.0.0.1:50051", "127.0.0.1:50052")
    assert node_settings(config, Identity("id", "a", "ringhold", "sqlite", 1)).bootstrap_expect == 1


def test_settings_of_the_image_can_be_overridden(monkeypatch: pytest.MonkeyPatch) -> None:
    """Variables and flags override the image's settings. A node of a larger cluster must set advertised addresses."""
    config = image_config(monkeypatch, "--advertise-http=b:50052", RINGHOLD_ADVERTISE_GRPC="b:50051")
    assert (config.grpc_address, config.http_address) == ("b:50051", "b:50052")
    with pytest.raises(CommandFailed, match=r"advertise_http: a can't reach 127.0.0.1:50052: set --advertise-http and"):
        image_config(monkeypatch, "--seeds=a:50052,b:50052", "--bootstrap-expect=2")


def test_image_contains_the_whole_package() -> None:
    """The builder copies every package. Each copied path exists and is allowed by .dockerignore."""
    setup = configparser.ConfigParser()
    setup.read(ROOT / "setup.cfg")
    tops = {name.split(".")[1] for name in setup["options"]["packages"].split() if "." in name}
    kept = {line[1:] for line in (ROOT / ".dockerignore").read_text().splitlines() if line.startswith("!")}
    assert [source for source in copied() if not (ROOT / source).exists()] == []
    assert set(copied()) == kept
    assert tops <= set(copied())


def test_base_image_and_health_check() -> None:
    """The base image is a slim image of a supported Python and can be replaced. The health check is in the image."""
    bases = [rest.split()[0] for name, rest in instructions() if name == "FROM"]
    assert (instruction("ARG"), bases) == ("BASE_IMAGE=python:3.14-slim", ["${BASE_IMAGE}", "${BASE_IMAGE}"])
    _, script = json.loads(instruction("HEALTHCHECK").partition(" CMD ")[2])
    assert ("COPY", f"manifests/health-check.sh {script}") in instructions()
    assert instruction("VOLUME") == "/data"
