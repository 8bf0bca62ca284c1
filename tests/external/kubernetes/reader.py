"""A reader of the manual, who runs all its commands in one namespace: what each step needs, and what it must achieve.

A step without an entry in `SCENES` runs while a client writes, and must leave a healthy cluster. So a new block in the
manual is tested without a change here. A scene sets the variables and creates the situation that the text describes,
such as a stuck rollout, and checks the result.
"""

import json
import re
from collections.abc import Callable
from contextlib import contextmanager
from dataclasses import dataclass, field
from hashlib import sha256

import pytest
from external.kubernetes.backup_jobs import last_point_ms, run_job, wait_for_point
from external.kubernetes.images import push
from external.kubernetes.manual import GUIDE, RUNBOOKS, Step, blocks, commands
from external.kubernetes.namespace import Namespace, is_ready
from external.kubernetes.places import REPOSITORY

from ringhold import Client, Reason, RingholdError, Tls
from ringhold.api.backup import BackupDestination, list_backups
from ringhold.api.backup.contents import SERIES_PREFIX
from ringhold.node.state.datadir.directory import IDENTITY_FILE, parse_identity

REGISTRY = "registry.example.com"
BACKUPS = "s3://backups/ringhold"
NEXT_RELEASE = "98.0.0"
UNPUBLISHED_RELEASE = "99.0.0"
CURL_UNTRUSTED = "60"

SMALL_AND_QUICK = r"""
    sed -i 's/minReadySeconds: 30/minReadySeconds: 0/' manifests/chart/values.yaml manifests/base/stateful-set.yaml
    sed -i 's/^settings: {}/settings: {partitions: 4}/' manifests/chart/values.yaml
    sed -i 's/^\( *\)- --bootstrap-expect=3/&\n\1- --partitions=4/' manifests/base/stateful-set.yaml
"""
"""Spares each rollout its pauses, and the machine some load. test_disruptions.py runs with the defaults."""


@dataclass
class Reader:
    store: Namespace
    image: str
    s3_variables: str
    new_namespace: Callable[[str], Namespace]
    pods: int = 3
    """How many the cluster has between two steps."""
    variables: dict[str, str] = field(default_factory=dict)
    """Those that the reader keeps from one step to the next."""

    def follow(self, step: Step) -> None:
        SCENES.get(step.heading, run_while_writing)(self, step)

    def run(self, script: str, **variables: str) -> str:
        return self.store.shell(script, **self.variables, **variables)

    def settle(self) -> None:
        self.store.wait_for_nodes(self.pods)

    def scale(self, pods: int) -> None:
        self.pods = pods
        self.store.scale(pods)

    def check_out(self, version: str) -> None:
        """Another release, which differs only in the tag of its image."""
        self.run(f"""
            sed -i 's/^appVersion:.*/appVersion: {version}/' manifests/chart/Chart.yaml
            sed -i 's/newTag:.*/newTag: {version}/' manifests/base/kustomization.yaml""")


SCENES: dict[str, Callable[[Reader, Step], None]] = {}


def scene(*headings: str):
    """Registers a function for the steps with these headings."""

    def register(function):
        SCENES.update(dict.fromkeys(headings, function))
        return function

    return register


def run_while_writing(reader, step, **variables):
    with reader.store.writing():
        output = reader.run(step.script, **variables)
        reader.settle()
    return output


def without(script, *beginnings):
    """Leaves out the commands that need what the tests do not have."""
    for beginning in beginnings:
        script, found = re.subn(rf"^{beginning}\b.*\n", "", script, flags=re.MULTILINE)
        assert found, f"the manual no longer has `{beginning}` here"
    return script


def assert_refuses_strangers(store):
    with Client(f"ringhold.{store.name}:50051", tls=store.client_options.get("tls", False)) as stranger:
        with pytest.raises(RingholdError) as refusal:
            stranger.get("orders/1")
        assert refusal.value.reason == Reason.UNAUTHENTICATED


def assert_may_use_only_orders(store, **options):
    with Client(f"ringhold.{store.name}:50051", **options) as shop:
        shop.set("orders/1", "tea")
        with pytest.raises(RingholdError) as refusal:
            shop.get("user:1")
        assert refusal.value.reason == Reason.PERMISSION_DENIED


def assert_doctor_blames_nothing(reader):
    """`doctor node` is for a node that does not start. In a healthy pod, it only refers to `doctor cluster`."""
    report = json.loads(reader.run("kubectl exec ringhold-0 -- ringhold doctor node -o json || true"))
    (finding,) = (each for each in report["findings"] if each["level"] != "ok")
    assert "already running" in finding["message"]
    assert "doctor cluster" in finding["advice"]


def tags(store):
    return {pod["spec"]["containers"][0]["image"].rpartition(":")[2] for pod in store.pods().values()}


# The guide


@scene("Install with Helm")
def install_with_helm(reader, step):
    push(reader.image, f"{REGISTRY}/{reader.image}")
    reader.run(SMALL_AND_QUICK)
    assert "WARNING" not in reader.run(step.script)
    reader.store.log_in()
    reader.settle()
    assert_refuses_strangers(reader.store)
    assert_doctor_blames_nothing(reader)


@scene("Install with Kustomize")
def install_with_kustomize(reader, step):
    reader.run(SMALL_AND_QUICK)
    reader.run(without(step.script, "make image", "kind load"))
    reader.variables["OVERLAY"] = "manifests/base"
    reader.store.use_token()
    reader.settle()
    assert_refuses_strangers(reader.store)


@scene("Connect an application")
def connect_an_application(reader, step):
    run_while_writing(reader, step)
    folder = reader.store.folder
    token = (folder / "shop-token").read_text().strip()
    assert_may_use_only_orders(reader.store, tls=Tls(ca_file=folder / "ca.crt"), token=token)


@scene("Scheduled backups")
def schedule_backups(reader, step):
    # The stand-in's image has all extras, so it would not miss this one.
    assert re.search(r"\.whl\)\[[\w,]*\bs3\b", (REPOSITORY / "Dockerfile").read_text())
    (values,) = blocks(GUIDE, step.heading, "yaml")
    (reader.store.folder / "backup.yaml").write_text(values)
    (reader.store.folder / "s3.env").write_text(reader.s3_variables)
    run_while_writing(reader, step)


@scene("Continuous backup")
def start_the_archiver(reader, step):
    run_while_writing(reader, step)
    wait_for_point(reader.store)


def without_forwarding(reader, step):
    """The stand-in forwards no ports, so the commands go to the Service."""
    return without(step.script, "kubectl port-forward").replace("127.0.0.1:", f"ringhold.{reader.store.name}:")


@scene("Load test a release", "Load test with ghz")
def load_test(reader, step):
    output = reader.run(without_forwarding(reader, step))
    assert re.findall(r"^ +\[(\w+)\] +(\d+) responses", output, re.MULTILINE) == [("OK", "2000")]
    with reader.store.client() as client:
        assert client.delete_range(prefix="load/") == 2000


@scene("Connect from inside or outside Kubernetes")
def connect(reader, step):
    output = reader.run(without_forwarding(reader, step))
    assert "Ada" in output
    assert "LoadBalancer" in output


@scene("Encrypt connections")
def encrypt_connections(reader, step):
    """The records stay, alice can use her certificate, and no node can read the private key of another."""
    store, certs = reader.store, reader.store.folder / "certs"
    reader.run(step.script, NAMESPACE=store.name)
    reader.variables["OVERLAY"] = "manifests/overlays/tls"
    reader.run("ringhold certs create-user admin")

    def tls_of(user):
        return Tls(ca_file=certs / "ca.crt", cert_file=certs / f"{user}.crt", key_file=certs / f"{user}.key")

    store.client_options = {"tls": tls_of("admin")}
    reader.settle()
    with store.client() as client:
        assert client.get("user:1").value == b"Ada"
    assert_may_use_only_orders(store, tls=tls_of("alice"))
    curl = "curl -sS --fail-with-body --cacert certs/ca.crt --cert certs/alice.crt --key certs/alice.key"
    assert reader.run(f"{curl} https://ringhold.{store.name}:50052/v1/kv/orders/1") == "tea"
    for name in store.pods():
        assert store.private_keys(name) == {sha256((certs / f"{name}.key").read_bytes()).hexdigest()}


@scene("Pod termination")
def signal_a_pod(reader, step):
    """As the first signal, this restarts the container. test_quorums.py sends it to a pod that waits."""

    def restarts():
        return reader.store.pods()["ringhold-2"]["status"]["containerStatuses"][0]["restartCount"]

    before = restarts()
    with reader.store.writing():
        reader.run(step.script)
        reader.store.plane.wait_until(lambda: restarts() > before, "ringhold-2 has restarted")
        reader.settle()


@scene("Uninstall with Helm", "Uninstall with Kustomize")
def uninstall(reader, step):
    """Nothing is left that runs or that would lead to the pods of the next installation."""
    reader.run(step.script)
    reader.store.plane.wait_until(lambda: not reader.store.pods(), "all pods are gone", 60)
    left = reader.store.objects() - {"pod/ringhold-test"}
    assert {each.partition("/")[0] for each in left} == {"persistentvolumeclaim", "secret"}, left


@scene("Delete the data")
def delete_the_data(reader, step):
    reader.run(step.script)
    assert reader.store.objects() == set()


# The runbooks


@scene("Replace the pods with Helm", "Replace the pods with Kustomize")
def upgrade(reader, step):
    """test_upgrades.py and test_disruptions.py begin with real releases."""
    for repository in ("ringhold", f"{REGISTRY}/ringhold"):
        push(reader.image, f"{repository}:{NEXT_RELEASE}")
    reader.check_out(NEXT_RELEASE)
    run_while_writing(reader, step)
    assert tags(reader.store) == {NEXT_RELEASE}


def roll_back(reader, step, tool, **variables):
    """The rollout is stuck at its first pod, whose image does not exist. The other pods are never stopped."""
    store, stuck = reader.store, f"ringhold-{reader.pods - 1}"
    others = {name: uid for name, uid in store.uids().items() if name != stuck}
    with store.writing():
        reader.check_out(UNPUBLISHED_RELEASE)
        reader.run(without(commands(RUNBOOKS, f"Replace the pods with {tool}"), "kubectl rollout status"))
        store.plane.wait_until(lambda: UNPUBLISHED_RELEASE in tags(store), "the rollout is stuck")
        reader.check_out(NEXT_RELEASE)
        reader.run(step.script, POD=stuck, **variables)
        reader.settle()
    assert tags(store) == {NEXT_RELEASE}
    assert others.items() <= store.uids().items()


@scene("Roll back with Kustomize")
def roll_back_with_kustomize(reader, step):
    roll_back(reader, step, "Kustomize")


@scene("Roll back with Helm")
def roll_back_with_helm(reader, step):
    """The revision has three pods, but `kubectl scale` has added one since."""
    revision = json.loads(reader.run("helm history ringhold -o json"))[-1]["revision"]
    values = json.loads(reader.run("helm get values ringhold -o json"))
    reader.scale(4)
    roll_back(reader, step, "Helm", REVISION=str(revision))
    assert json.loads(reader.run("helm get values ringhold -o json")).items() >= values.items()
    reader.scale(3)


@scene("Drain a machine")
def drain(reader, step):
    machine = reader.store.pods()["ringhold-0"]["spec"]["nodeName"]
    uid = reader.store.uids()["ringhold-0"]
    run_while_writing(reader, step, MACHINE=machine)
    assert reader.store.uids()["ringhold-0"] != uid


@scene("Recover from a dead machine")
def recover_from_a_dead_machine(reader, step):
    """The pod first returns with its volume. Then the optional step replaces that."""
    store = reader.store
    release_pods, *rest = step.scripts
    machine, volume = store.pods()["ringhold-1"]["spec"]["nodeName"], store.volume("ringhold-1")
    with store.writing(), store.plane.machine_off(machine):
        store.plane.wait_until(lambda: not is_ready(store.pods()["ringhold-1"]), "ringhold-1 is down")
        reader.run(release_pods, MACHINE=machine, POD="ringhold-1")
        reader.settle()
        assert store.pods()["ringhold-1"]["spec"]["nodeName"] != machine
        assert store.volume("ringhold-1") == volume
        reader.run("".join(rest), MACHINE=machine, POD="ringhold-1")
        reader.settle()
    assert store.volume("ringhold-1") != volume


def volume_gib(store):
    """The size of the file system that each node sees."""
    sizes = [store.shell(f"kubectl exec {name} -- df --block-size=1G --output=size /data") for name in store.pods()]
    return [int(size.split()[-1]) for size in sizes]


@scene("Enlarge the volumes")
def enlarge_the_volumes(reader, step):
    """No pod stops, not even one that `kubectl scale` has added, and later volumes get the new size too."""
    store = reader.store
    reader.scale(4)
    before = store.uids()
    assert volume_gib(store) == [10] * 4
    run_while_writing(reader, step, SIZE="20Gi")
    assert store.uids() == before
    assert volume_gib(store) == [20] * 4
    size = "{.spec.volumeClaimTemplates[0].spec.resources.requests.storage}"
    assert reader.run(f"kubectl get statefulset ringhold -o 'jsonpath={size}'") == "20Gi"
    reader.scale(3)  # the next `helm upgrade` would conflict with this if the runbook had left `replicas` set


@scene("Rotate the certificate authority")
def rotate_the_ca(reader, step):
    """A program that follows the ConfigMap goes on, and in the end nothing trusts the old CA or is signed by it."""
    store = reader.store
    with store.serving("reads", "watch"):
        for script in step.scripts:
            reader.run(script)
            store.log_in()
        reader.settle()
    new = (store.folder / "new-ca" / "ca.crt").read_text()
    assert (store.folder / "ca.crt").read_text() == new
    for name, pod in store.pods().items():
        assert reader.run(f"kubectl exec {name} -- cat /run/secrets/ringhold-ca/ca.crt") == new
        curl = f"curl -fsS --resolve ringhold:50052:{pod['status']['podIP']} https://ringhold:50052/health/live"
        reader.run(f"{curl} --cacert ca.crt")
        assert reader.run(f"{curl} --cacert old-ca.crt || echo $?").strip() == CURL_UNTRUSTED


def engines(store):
    return [parse_identity((store.volume(name) / IDENTITY_FILE).read_bytes()).engine for name in store.pods()]


@scene("Change the engine")
def change_the_engine(reader, step):
    """Each node gets a new volume. A second run deletes none, which would vanish only at the next stop of its pod."""
    store = reader.store
    assert engines(store) == ["rocksdb"] * 3
    with store.serving("reads", "watch", "REST"):
        reader.run(step.script, ENGINE="sqlite")
        reader.settle()
    assert engines(store) == ["sqlite"] * 3
    assert volume_gib(store) == [20] * 3
    before = store.uids()
    reader.run(step.script, ENGINE="sqlite")
    assert store.uids() == before
    assert reader.run("kubectl get pvc -o jsonpath='{..deletionTimestamp}'") == ""


@scene("Restore a backup")
def restore_a_backup(reader, step):
    """As a rehearsal in another namespace, which does not disturb the original."""
    store, drill = reader.store, reader.new_namespace("drill")
    drill.shell(f"{SMALL_AND_QUICK}\ncp {store.folder}/s3.env {store.folder}/backup-key .")
    with store.client() as client:
        client.set("session", "Ada", ttl=3600)
    drill.acknowledged = list(store.acknowledged)
    with store.writing():
        run_job(store, "backup", "to-restore")
    run_job(store, "verify", "to-verify")
    original = store.uids(), store.cluster_id()
    with store.writing():
        drill.shell(step.script, BACKUPS=BACKUPS)
    reader.settle()
    assert (store.uids(), store.cluster_id()) == original

    drill.log_in()
    assert drill.cluster_id() != store.cluster_id()
    drill.client_options["token"] = store.client_options["token"]  # programs keep their tokens
    drill.assert_has(drill.acknowledged)
    with store.client() as client:
        left_s = client.get("session").ttl_s
    with drill.client() as client:
        assert client.get("session").ttl_s < left_s + 10  # the backup is older than a start of three pods
        assert client.get(store.acknowledged[-1], default=None) is None
    drill.delete()
    reader.run("kubectl delete job to-restore to-verify")


@scene("Undo a mistake")
def undo_a_mistake(reader, step):
    """It brings back a value that is only in a restore point, and leaves other keys alone."""
    store = reader.store
    with store.client() as client:
        client.set("price/tea", "4")
        before = wait_for_point(store)
        client.set("price/tea", "400")
        wait_for_point(store)
        run_while_writing(reader, step, PREFIX="price/", TIME=before)
        assert client.get("price/tea").value == b"4"


@scene("Stop the continuous backup")
def stop_the_archiver(reader, step):
    """Afterwards the cluster has no last point, whose age would fire the alert."""
    run_while_writing(reader, step)
    assert last_point_ms(reader.store) == 0


@scene("Recover from a lost quorum")
def recover_from_a_lost_quorum(reader, step):
    """The last volume becomes a new cluster of three. No write is in flight, so that volume has them all."""
    store = reader.store
    before = store.cluster_id()
    store.lose_volume("ringhold-0")
    store.lose_volume("ringhold-1")
    reader.run(step.script, SURVIVORS="2", LOST="0 1")
    reader.settle()
    assert store.cluster_id() != before
    store.assert_has(store.acknowledged)


@contextmanager
def opened_backups(reader):
    with pytest.MonkeyPatch.context() as patch:
        for line in reader.s3_variables.splitlines():
            patch.setenv(*line.split("=", 1))
        yield BackupDestination(BACKUPS)


def clusters_with_backups(reader):
    with opened_backups(reader) as destination:
        return {each.manifest.origin.cluster_id for each in list_backups(destination)}


def delete_restore_points(reader):
    with opened_backups(reader) as destination:
        for folder in destination.store.directories():
            if folder.startswith(SERIES_PREFIX):
                destination.store.remove(folder, [file.name for file in destination.store.files(folder)])


@scene("Make the first backup")
def make_the_first_backup(reader, step):
    """The usual Job fails before it and works after it, but does not prune the backups of the earlier cluster."""
    store = reader.store
    (earlier,) = clusters_with_backups(reader)
    reader.run("helm upgrade ringhold manifests/chart --reuse-values --set backup.keep=1")
    assert "--new-cluster" in run_job(store, "backup", "refused", "Failed")
    run_while_writing(reader, step)
    run_job(store, "backup", "as-usual")
    assert clusters_with_backups(reader) == {earlier, store.cluster_id()}
    reader.run("kubectl delete job refused as-usual")


@scene("Prune the old cluster's backups")
def prune_the_old_backups(reader, step):
    """The last restore point would keep them for an hour, which the test does not wait for."""
    delete_restore_points(reader)
    run_while_writing(reader, step)
    assert clusters_with_backups(reader) == {reader.store.cluster_id()}
