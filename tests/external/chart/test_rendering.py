"""The Helm chart and compose.yaml, as their own tools read them. `make chart-test` installs these and runs this."""

import base64
import json
import re
import shutil
import subprocess
from pathlib import Path

import kubernetes_validate
import pytest
import yaml
from support.container_access import CLIENTS, check_who_gets_in, container_in
from support.kustomize import MANIFESTS, ROOT, Resource, render
from support.node_certificates import files_of
from support.pods import expand, of_kind, pod_of
from support.releases import (
    RELEASE_0_2,
    RELEASE_0_3,
    RELEASE_0_4,
    RELEASE_0_5,
    RELEASE_0_6,
    RELEASE_0_7,
    RELEASE_0_8,
    RELEASE_0_9,
    RELEASE_0_10,
)
from support.serve_settings import node_config

from ringhold.core.text.addresses import parse_address
from ringhold.node.base.memory_budget import CGROUP_RATIO
from ringhold.node.base.tls.credentials import is_valid_for
from ringhold.node.base.tls.node_tls import NodeTls
from ringhold.node.cli.app import main
from ringhold.node.config import PARTITIONS_DEFAULT, NodeConfig
from ringhold.node.process.division import DivisionRefused, count_processes, process_config
from ringhold.node.process.first_users import read_first_users
from ringhold.ring.placement import partition_shortage

CHART = MANIFESTS / "chart"
GUIDE = ROOT / "docs" / "operate" / "kubernetes.md"
PLAIN = ("tls.enabled=false", "users.enabled=false", "networkPolicy.enabled=false")
ONCE = "--set=renderedOnce=true"
FOLLOW = "backup.follow.enabled=true"
EVERYTHING = (
    FOLLOW,
    *("backup.enabled=true", "backup.keySecret=key", "storage.className=fast", "replicas=5", "nodeSelector.disk=ssd"),
    *("processes=3", "monitoring.serviceMonitor.enabled=true", "monitoring.prometheusRule.enabled=true"),
    *("networkPolicy.monitoring[0].namespaceSelector.matchLabels.team=ops", "tls.extraHosts={db.example,10.0.0.1}"),
)
EXISTING = (
    FOLLOW,
    *("clusterSecret.existingSecret=s", "users.existingSecret=u", "tls.existingSecret=t", "tls.keyEntry=tls.key"),
    *("backup.enabled=true", "backup.s3.url=s3://b/p", "backup.s3.existingSecret=aws", "backup.s3.region=r"),
)
ADDITIONS = (
    *("backup.enabled=true", FOLLOW, "priorityClassName=high", "podLabels.team=shop: #1"),
    *("extraEnv[0].name=OWN", "extraEnv[0].value=of $(POD_NAME)"),
    *("backup.extraEnv[0].name=PROXY", "backup.extraEnv[0].valueFrom.secretKeyRef.key=url"),
)


def helm(*values: str, release: str = "ringhold") -> "subprocess.CompletedProcess[str]":
    command = ["helm", "template", release, CHART, "--namespace=default", ONCE, *(f"--set={each}" for each in values)]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def chart(*values: str, release: str = "ringhold") -> list[Resource]:
    done = helm(*values, release=release)
    assert done.returncode == 0, done.stderr
    return [each for each in yaml.safe_load_all(done.stdout) if each]


def notes(*values: str) -> str:
    command = ["helm", "install", "ringhold", CHART, "--dry-run=client", ONCE, "-o", "json"]
    output = subprocess.check_output([*command, *(f"--set={each}" for each in values)])
    return " ".join(json.loads(output)["info"]["notes"].split())


def pods(resources: list[Resource]) -> list[Resource]:
    return [
        *(each["spec"]["template"] for each in of_kind(resources, "StatefulSet")),
        *(each["spec"]["jobTemplate"]["spec"]["template"] for each in of_kind(resources, "CronJob")),
        *(each["spec"]["template"] for each in of_kind(resources, "Deployment")),
        *of_kind(resources, "Pod"),
    ]


def pod_specs(resources: list[Resource]) -> list[Resource]:
    return [each["spec"] for each in pods(resources)]


def test_the_chart_is_the_base_with_more() -> None:
    """Without its additions, each object is that of the overlay `open`, except for its labels and the pull policy."""

    def comparable(resources: list[Resource]) -> dict[tuple[str, str], Resource]:
        for spec in pod_specs(resources):
            spec["containers"][0].pop("imagePullPolicy", None)
            spec["containers"][0]["env"].sort(key=lambda each: each["name"] == "RINGHOLD_TRUST")
        kept = [each for each in resources if each["kind"] not in ("Secret", "Pod")]
        return {(each["kind"], each.pop("metadata")["name"]): each for each in kept}

    assert comparable(chart(*PLAIN, "settings.trust=everyone")) == comparable(render(MANIFESTS / "overlays" / "open"))


@pytest.mark.parametrize(
    ("values", "missing"),
    [
        ((), "clusterSecret.existingSecret, tls.existingSecret, users.existingSecret"),
        (PLAIN, "clusterSecret.existingSecret"),
        ((*EXISTING, "tls.existingSecret="), "tls.existingSecret"),
        ((*EXISTING, "users.existingSecret="), "users.existingSecret"),
    ],
)
def test_a_tool_that_only_renders_gets_no_new_secrets(values: tuple[str, ...], missing: str) -> None:
    """It is refused until it names its own, and then gets the same objects every time."""
    assert f"Supply your own with {missing}:" in helm(*values, "renderedOnce=false").stderr
    supplied = (*values, "renderedOnce=false", *(f"{name}=own" for name in missing.split(", ")))
    assert chart(*supplied) == chart(*supplied)


@pytest.mark.parametrize("values", [PLAIN, EVERYTHING, EXISTING], ids=["plain", "everything", "existing"])
def test_objects_are_valid_and_pods_restricted(values: tuple[str, ...]) -> None:
    """Each mount has a volume, only one init container sees the key of the CA, and existing Secrets replace ours."""
    resources = chart(*values, release="orders")
    for each in resources:
        if not each["apiVersion"].startswith("monitoring."):
            kubernetes_validate.validate(each, kubernetes_validate.latest_version(), strict=True)
    assert len(of_kind(resources, "Secret")) == {PLAIN: 1, EVERYTHING: 3, EXISTING: 0}[values]
    for spec in pod_specs(resources):
        assert spec["securityContext"]["runAsNonRoot"] is True
        volumes = {each["name"]: each for each in spec["volumes"]}
        if "ca" in volumes:
            assert [item["path"] for item in volumes["ca"]["secret"]["items"]] == ["ca.crt"]
        for container in (*spec.get("initContainers", ()), *spec["containers"]):
            assert container["securityContext"]["capabilities"] == {"drop": ["ALL"]}
            mounted = {each["name"] for each in container["volumeMounts"]}
            assert mounted <= {*volumes, "data"}
            assert ("signer" in mounted) == (container["name"] == "certificate")


def test_a_pod_gets_its_certificate_and_users(tmp_path: Path) -> None:
    """Any pod, from the generated Secrets, and for each name of both Services."""
    resources = chart(*EVERYTHING)
    secrets = {each["metadata"]["name"]: each["data"] for each in of_kind(resources, "Secret")}
    for secret, folder in (("ringhold-ca", "ringhold-signer"), ("ringhold-users", "users")):
        (tmp_path / folder).mkdir()
        for name, content in secrets[secret].items():
            (tmp_path / folder / name).write_bytes(base64.b64decode(content))
    (signer,) = pod_specs(resources)[0]["initContainers"]
    words = [expand(each, {"POD_NAME": "ringhold-7"}).replace("/run/secrets", str(tmp_path)) for each in signer["args"]]
    assert (main(words), main(words)) == (0, 0)  # an init container may run again
    (tmp_path / "ringhold-tls" / "ca.crt").write_text(of_kind(resources, "ConfigMap")[0]["data"]["ca.crt"])
    tls = NodeTls(files=files_of(tmp_path / "ringhold-tls", "ringhold-7"), cluster="ringhold", client_auth=False)
    for host in ("ringhold", "ringhold.default", "ringhold-7.ringhold-peers.default.svc.cluster.local", "10.0.0.1"):
        assert is_valid_for(tls.credentials, host)
    for service in of_kind(resources, "Service"):  # only `ringhold-peers` leads to pods that are not ready
        for domain in ("", ".default", ".default.svc", ".default.svc.cluster.local"):
            assert is_valid_for(tls.credentials, service["metadata"]["name"] + domain)
    assert not is_valid_for(tls.credentials, "ringhold-0.ringhold-peers.default.svc.cluster.local")
    created = read_first_users(tmp_path / "users").operations
    assert [each.put_user.name for each in created if each.HasField("put_user")] == ["admin", "backup", "metrics"]


@pytest.mark.parametrize("tls", ["true", "false"])
@pytest.mark.parametrize(
    ("values", "trusted"),
    [
        ("users.enabled=true", set()),
        ("users.enabled=false", {"exec"}),
        ("users.enabled=false,settings.trust=everyone", CLIENTS),
    ],
    ids=["users", "no users", "open"],
)
def test_who_gets_in(tmp_path: Path, values: str, trusted: set[str], tls: str) -> None:
    """A real node with the settings of a pod serves strangers only if `trust` says so, with or without TLS."""
    pod = pod_of(of_kind(chart(values, f"tls.enabled={tls}"), "StatefulSet")[0], 0)
    check_who_gets_in(tmp_path, container_in(tmp_path, pod.arguments, pod.variables, has_token=not trusted), trusted)


def test_settings_reach_the_node(monkeypatch: pytest.MonkeyPatch) -> None:
    """Also large numbers, and those of a table."""
    resources = chart("settings.memory_bytes=536870912", "settings.engine=sqlite", r"settings.limits\.key_bytes_max=99")
    pod = pod_of(of_kind(resources, "StatefulSet")[0], 0)
    for name, value in {**pod.variables, "KUBERNETES_SERVICE_HOST": "10.96.0.1"}.items():
        monkeypatch.setenv(name, value)
    config = node_config(pod.arguments)
    assert (config.memory_bytes, config.engine, config.limits.key_bytes_max) == (2**29, "sqlite", 99)
    assert (config.is_exposed, config.is_open_without_users) == (False, False)


def test_each_process_has_its_ports(monkeypatch: pytest.MonkeyPatch) -> None:
    """The container, the Services, the NetworkPolicy and the monitor have the ports on which the processes listen."""
    resources = chart(*EVERYTHING)
    pod = pod_of(of_kind(resources, "StatefulSet")[0], 0)
    for name, value in {**pod.variables, "KUBERNETES_SERVICE_HOST": "10.96.0.1"}.items():
        monkeypatch.setenv(name, value)
    nodes = [process_config(node_config(pod.arguments), number, ()) for number in (1, 2, 3)]
    listening = [parse_address(address)[1] for node in nodes for address in (node.grpc, node.http)]
    ports = {each["name"]: each["containerPort"] for each in pod_specs(resources)[0]["containers"][0]["ports"]}
    assert list(ports.values()) == listening
    for service in of_kind(resources, "Service"):
        assert {each["targetPort"]: each["port"] for each in service["spec"]["ports"]} == ports
    rules = of_kind(resources, "NetworkPolicy")[0]["spec"]["ingress"]
    assert [[each["port"] for each in rule["ports"]] for rule in rules] == [listening, listening[1::2]]
    scraped = of_kind(resources, "ServiceMonitor")[0]["spec"]["endpoints"]
    assert [ports[each["port"]] for each in scraped] == listening[1::2]
    instances = [each["relabelings"][0].get("replacement", "${1}").replace("${1}", "ringhold-0") for each in scraped]
    assert instances == [node.name for node in nodes]


def test_all_pods_get_the_priority_and_the_labels() -> None:
    """Selectors and claims do not, because Kubernetes lets no upgrade change them."""
    resources = chart(*ADDITIONS)
    found = [(each["spec"]["priorityClassName"], each["metadata"]["labels"]["team"]) for each in pods(resources)]
    assert found == [("high", "shop: #1")] * 5
    assert json.dumps(resources).count('"team"') == 5


def test_further_variables() -> None:
    """Nodes and Jobs have their own, which can refer to those of the chart."""
    resources = chart(*ADDITIONS)
    variables = pod_of(of_kind(resources, "StatefulSet")[0], 1).variables
    assert variables["OWN"] == "of ringhold-1"
    assert "PROXY" not in variables
    last = [spec["containers"][0]["env"][-1] for spec in pod_specs(of_kind(resources, "CronJob"))]
    assert last == [{"name": "PROXY", "valueFrom": {"secretKeyRef": {"key": "url"}}}] * 2


@pytest.mark.parametrize(
    ("value", "message"),
    [
        (r"podLabels.app\.kubernetes\.io/name=x", "podLabels can't set app.kubernetes.io/name"),
        ("extraEnv[0].name=POD_NAME", "extraEnv can't set POD_NAME"),
        ("extraEnv[1].name=OWN,extraEnv[1].value=x", "extraEnv can't set OWN"),
        ("backup.extraEnv[0].name=BACKUPS", "extraEnv can't set BACKUPS"),
    ],
)
def test_additions_replace_nothing(value: str, message: str) -> None:
    """A label or a variable that exists already is refused by its name."""
    assert message in helm(*ADDITIONS, value).stderr


def test_verifying_only_reads_the_backups() -> None:
    """Its Job has the key, but no token, and an empty schedule leaves it out."""
    _, verify = pod_specs(of_kind(chart(*EVERYTHING), "CronJob"))
    mounts = {each["name"]: each.get("readOnly", False) for each in verify["containers"][0]["volumeMounts"]}
    assert mounts == {"scratch": False, "backups": True, "key": True}
    left = of_kind(chart(*EVERYTHING, "backup.verifySchedule="), "CronJob")
    assert [each["metadata"]["name"] for each in left] == ["ringhold-backup"]


def selected(selector: Resource, resources: list[Resource]) -> list[str]:
    """The name of the container of each pod that has the labels."""
    labels = selector["matchLabels"].items()
    matching = [pod for pod in pods(resources) if labels <= pod["metadata"]["labels"].items()]
    return [pod["spec"]["containers"][0]["name"] for pod in matching]


@pytest.mark.parametrize("values", [EVERYTHING, EXISTING, ADDITIONS], ids=["volume", "s3", "additions"])
def test_the_follower_is_a_backup_job_with_another_command(values: tuple[str, ...]) -> None:
    """There is never a second one, and the NetworkPolicy admits it whatever `clients` is."""
    resources = chart(*values, "backup.follow.every=2s", "backup.follow.extraArgs={--lag-max=30m}")
    (deployment,) = (each["spec"] for each in of_kind(resources, "Deployment"))
    assert (deployment["replicas"], deployment["strategy"]) == (1, {"type": "Recreate"})
    assert selected(deployment["selector"], resources) == ["follow"]
    _, own_clients, _ = of_kind(resources, "NetworkPolicy")[0]["spec"]["ingress"][0]["from"]
    assert "follow" in selected(own_clients["podSelector"], resources)

    job, _ = pod_specs(of_kind(resources, "CronJob"))
    (container,) = job["containers"]
    del container["command"]
    container.update(name="follow", args=["backup", "follow", "$(BACKUPS)", "--every=2s", "--lag-max=30m"])
    assert deployment["template"]["spec"] == job | {"restartPolicy": "Always"}


def test_pods_that_share_the_volume_share_a_machine() -> None:
    """With S3, or without a follower, they run anywhere."""
    resources = chart(*EVERYTHING)
    for spec in pod_specs(of_kind(resources, "CronJob") + of_kind(resources, "Deployment")):
        (term,) = spec["affinity"]["podAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
        assert selected(term["labelSelector"], resources) == ["backup", "verify", "follow"]
    assert "podAffinity:" not in yaml.safe_dump(chart(*EXISTING) + chart("backup.enabled=true"))


def test_following_needs_the_schedule() -> None:
    """Only its Job prunes points."""
    assert "needs backup.enabled" in helm(FOLLOW).stderr


@pytest.mark.parametrize(
    "values", ["backup.enabled=true", f"backup.enabled=true,{FOLLOW}", "podSecurityContext.supplementalGroups={7}"]
)
@pytest.mark.parametrize(
    ("release", "lacked"),
    [
        (RELEASE_0_2, ["backup.verifySchedule="]),
        (RELEASE_0_3, []),
        (RELEASE_0_4, ["terminationGracePeriodSeconds=86400"]),
        (RELEASE_0_5, ["terminationGracePeriodSeconds=86400"]),
        (RELEASE_0_6, ["terminationGracePeriodSeconds=86400"]),
        (RELEASE_0_7, ["terminationGracePeriodSeconds=86400"]),
        (RELEASE_0_8, ["terminationGracePeriodSeconds=86400"]),
        (RELEASE_0_9, ["terminationGracePeriodSeconds=86400"]),
        (RELEASE_0_10, ["terminationGracePeriodSeconds=86400"]),
    ],
)
def test_the_values_of_earlier_releases_suffice(tmp_path, values, release, lacked) -> None:
    """`helm upgrade --reuse-values` renders the templates with the defaults of the installed chart."""
    copy = shutil.copytree(CHART, tmp_path / "chart")
    released = subprocess.check_output(["git", "-C", ROOT, "show", f"{release.commit}:manifests/chart/values.yaml"])
    (copy / "values.yaml").write_bytes(released)
    rendered = subprocess.check_output(["helm", "template", "ringhold", copy, ONCE, f"--set={values}"])
    resources = [each for each in yaml.safe_load_all(rendered) if each]
    assert pods(resources) == pods(chart(values, "terminationGracePeriodSeconds=3600", *lacked))


def test_the_rules_are_those_of_the_manual() -> None:
    """The chart has a link to their file."""
    (rule,) = of_kind(chart(*EVERYTHING), "PrometheusRule")
    assert rule["spec"] == yaml.safe_load((MANIFESTS / "monitoring" / "alerts.yaml").read_text())


@pytest.mark.parametrize(
    "value",
    [
        "replicas=2",
        "replica=3",
        "processes=0",
        "processes=auto",
        "settings.processes=2",
        "tls.enabled=yes",
        "backup.s3.url=b",
        "backup.follow.every=often",
        "backup.follow.replicas=2",
        "storage.size=1",
        "settings.engine=sql",
        "podLabels.tier=1",
        "extraEnv[0].name=A",
        "priorityClassName=High",
        "probes.startup.failureThreshold=0",
        "probes.startup.failures=9",
        "probes.readiness.failureThreshold=1",
        "probes.readiness.periodSeconds=30",
    ],
)
def test_wrong_values_are_refused(value: str) -> None:
    """By the schema, before anything is created."""
    assert "specifications of the schema" in helm(value).stderr


@pytest.mark.parametrize(
    ("processes", "limit", "limit_bytes"),
    [
        (3, "1Gi", 2**30),
        (4, "1Gi", 2**30),
        (16, "1Gi", 2**30),
        (3, "1G", 10**9),
        (4, "1.5Gi", 3 * 2**29),
        (5, "1.5Gi", 3 * 2**29),
        (16, "5461Mi", 5461 * 2**20),
        (16, "5462Mi", 5462 * 2**20),
        (3, "1073741823", 2**30 - 1),
        (3, "1073741824000m", 2**30),
        (3, "1e9", 10**9),
        (5, "2e9", 2 * 10**9),
    ],
)
def test_processes_must_fit_into_the_memory(tmp_path: Path, processes: int, limit: str, limit_bytes: int) -> None:
    """The chart refuses exactly what a pod would, and with the same figures."""
    done = helm(f"processes={processes}", f"resources.limits.memory={limit}")
    config = NodeConfig(data_dir=tmp_path, processes=processes, memory_bytes=int(limit_bytes * CGROUP_RATIO))
    try:
        count_processes(config)
    except DivisionRefused as refusal:
        figures = str(refusal).partition(". Raise")[0]
        assert f"{figures}. Raise resources.limits.memory to {processes}Gi" in done.stderr
    else:
        assert done.returncode == 0, done.stderr


def test_a_budget_that_does_not_come_from_the_limit() -> None:
    """The setting replaces it. One that the chart can't know is accepted."""
    assert "Raise settings.memory_bytes" in helm("processes=2", f"settings.memory_bytes={2**29 - 1}").stderr
    assert chart("processes=4", f"settings.memory_bytes={2**30}")
    assert chart("processes=1", "resources.limits.memory=300Mi")
    assert chart("processes=16", "resources.limits=null")
    assert chart("processes=16", "extraEnv[0].name=RINGHOLD_MEMORY_BYTES", "extraEnv[0].value=8_000_000_000")


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ("partitons=64", "settings.partitons is not a setting"),
        ("expect=3", "settings.expect is not a setting"),
        ("partitions=100", "settings.partitions must be a power of two, not 100"),
        ("replication_factor=0", "settings.replication_factor must be a whole number from 1 to 9, not 0"),
        ("replication_factor=10", "settings.replication_factor must be a whole number from 1 to 9, not 10"),
        ("memory_bytes=1Gi", "settings.memory_bytes must be a whole number from 268,435,456"),
        ("drain_timeout_s=1h1ms", "settings.drain_timeout_s must be a number from 0 to 3,600, not 1h1ms"),
        ("round_trip_ms_max=0.1s", "settings.round_trip_ms_max must be a whole number from 150 to 500"),
        ("scrub_bytes_per_s=5m", "settings.scrub_bytes_per_s must be a whole number"),
        ("log_format=yaml", "settings.log_format must be text or json, not yaml"),
        (r"limits\.key_bytes_max=0", "settings.limits.key_bytes_max must be a whole number"),
    ],
)
def test_settings_that_a_node_refuses_are_refused(value: str, message: str) -> None:
    assert message in helm(f"settings.{value}").stderr


@pytest.mark.parametrize(
    ("tag", "is_accepted"),
    [
        ("99.0.0", True),
        ("v99.1.0-arm64", True),
        ("0.100.0", True),
        ("0.10.0", False),
        ("0.9.0", False),
        ("0.1.0", False),
        ("2027.01.03", False),
    ],
)
def test_the_settings_of_a_newer_image_are_not_checked(tag: str, is_accepted: bool) -> None:
    """The chart knows only those of its own release."""
    done = helm(f"image.tag={tag}", "settings.of_a_later_release=1")
    assert (done.returncode == 0, "is not a setting" not in done.stderr) == (is_accepted, is_accepted)


def test_settings_that_a_node_accepts_are_accepted(monkeypatch: pytest.MonkeyPatch) -> None:
    """Also at the ends of their ranges, in unusual spellings, and empty."""
    values = (
        *("partitions=1", "replication_factor=9", "sync_wait_ms_max=0.5", "scrub_bytes_per_s=1_000", "log_level="),
        *("limits__key_bytes_max=99", "zone=$(NODE_NAME)", "console=true", "slow_request_ms=1e3"),
        *("drain_timeout_s=59m60s", "round_trip_ms_max=0.15s", "limits__deadline_default_s=1ms"),
    )
    pod = pod_of(of_kind(chart(*(f"settings.{each}" for each in values)), "StatefulSet")[0], 0)
    for name, value in {**pod.variables, "KUBERNETES_SERVICE_HOST": "10.96.0.1"}.items():
        monkeypatch.setenv(name, value)
    config = node_config(pod.arguments)
    assert (config.partitions, config.scrub_bytes_per_s, config.slow_request_ms) == (1, 1000, 1000)
    assert (config.drain_timeout_s, config.round_trip_ms_max, config.limits.deadline_default_s) == (3600, 150, 0.001)


def test_the_values_of_the_manual_render(tmp_path: Path) -> None:
    """Its blocks that are no Kubernetes objects or patches are values."""
    blocks = re.findall(r"^```yaml\n(.*?)^```$", GUIDE.read_text(), re.DOTALL | re.MULTILINE)
    examples = [each for each in blocks if "apiVersion" not in each]
    assert len(examples) >= 4
    for example in examples:
        (tmp_path / "values.yaml").write_text(example)
        subprocess.check_output(["helm", "template", "ringhold", CHART, ONCE, "--values", tmp_path / "values.yaml"])


def test_openshift_can_assign_the_user_and_the_groups() -> None:
    """No pod names one, and all keep what the Pod Security Standard asks for."""
    unset = (f"podSecurityContext.{each}=null" for each in ("runAsUser", "runAsGroup", "fsGroup"))
    resources = chart(*EVERYTHING, *unset)
    left = {"runAsNonRoot": True, "fsGroupChangePolicy": "OnRootMismatch", "seccompProfile": {"type": "RuntimeDefault"}}
    assert [spec["securityContext"] for spec in pod_specs(resources)] == [left] * 5
    assert "65532" not in json.dumps(pods(resources))


def test_values_replace_single_fields_of_security_contexts_and_probes() -> None:
    """Also with false, and with a number that YAML could print with an exponent."""
    values = ("containerSecurityContext.readOnlyRootFilesystem=false", "podSecurityContext.fsGroup=1000680000")
    (before, *_), (after, *_) = pod_specs(chart()), pod_specs(chart(*values, "probes.startup.failureThreshold=900"))
    before["securityContext"]["fsGroup"] = 1000680000
    before["containers"][0]["startupProbe"]["failureThreshold"] = 900
    for container in (*before["initContainers"], *before["containers"]):
        container["securityContext"]["readOnlyRootFilesystem"] = False
    assert after == before


def test_compose_accepts_its_file() -> None:
    """It has three nodes, which publish their ports only on the loopback address."""
    command = ["docker-compose", "--file", ROOT / "compose.yaml", "config", "--format=json"]
    services = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)["services"]
    assert [port["host_ip"] for each in services.values() for port in each.get("ports", ())] == ["127.0.0.1"] * 6


@pytest.mark.parametrize(
    ("replicas", "processes", "partitions"),
    [
        (None, 1, None),
        (4, 8, None),
        (33, 1, None),
        (5, 8, None),
        (41, 1, None),
        (None, 16, None),
        (3, 16, 64),
        (5, 1, 4),
    ],
)
def test_the_notes_warn_of_too_few_partitions(replicas: int | None, processes: int, partitions: int | None) -> None:
    """They do so exactly when the nodes do, and with the same advice."""
    values = {"replicas": replicas, "processes": processes, "settings.partitions": partitions}
    values["resources.limits.memory"] = f"{processes}Gi"
    given = [f"{name}={value}" for name, value in values.items() if value]
    warning = notes(*given).partition("WARNING: ")[2].partition(" To create it again")[0]
    assert warning == partition_shortage((replicas or 3) * processes, partitions or PARTITIONS_DEFAULT)


@pytest.mark.parametrize(
    ("values", "is_open"),
    [
        ("users.enabled=true", False),
        ("tls.enabled=false", False),
        ("settings.trust=everyone", False),
        ("users.enabled=false", False),
        ("users.enabled=false,tls.enabled=false", False),
        ("users.enabled=false,settings.trust=host", False),
        ("users.enabled=false,settings.trust=gateway", True),
        ("users.enabled=false,settings.trust=everyone", True),
        ("users.enabled=false,settings.trust=everyone,settings.tls_client_auth=true", False),
        ("users.enabled=false,settings.trust=everyone,settings.tls_client_auth=false", True),
        ("users.enabled=false,extraEnv[0].name=RINGHOLD_TRUST,extraEnv[0].value=everyone", True),
    ],
)
def test_the_notes_warn_of_an_open_cluster(monkeypatch: pytest.MonkeyPatch, values: str, is_open: bool) -> None:
    """They do so exactly when a node asks for neither a token nor a certificate, and their command ends that."""
    pod = pod_of(of_kind(chart(values), "StatefulSet")[0], 0)
    for name, value in {**pod.variables, "KUBERNETES_SERVICE_HOST": "10.96.0.1"}.items():
        monkeypatch.setenv(name, value)
    config = node_config(pod.arguments)
    assert (config.is_open_without_users and config.first_users_dir is None) is is_open
    remedy = re.search(r"WARNING: .* full access.* upgrade ringhold .* --reuse-values --set (\S+)", notes(values))
    assert bool(remedy) is is_open
    if remedy:
        assert "WARNING" not in notes(values, remedy[1])
