"""One cluster from the Helm chart, which begins as version 0.7.0, under the runbooks that change it while it serves."""

import json

import pytest
from external.kubernetes.images import build_image, check_out
from external.kubernetes.manual import RUNBOOKS, commands, upgrade_runbook
from external.kubernetes.places import REPOSITORY
from support.releases import FORMAT_3, RELEASE_0_7

from ringhold.node.datadir.directory import IDENTITY_FILE, parse_identity
from ringhold.ring.topology import FEATURE_LEVEL

pytestmark = pytest.mark.in_order

CURL_UNTRUSTED = "60"


def install(store, release):
    checkout = check_out(release.commit)
    build_image(checkout)
    store.use_manifests_of(checkout)
    store.shell("helm install ringhold manifests/chart --set minReadySeconds=0")  # spares some minutes
    store.log_in()
    store.wait_for_nodes(3)
    store.use_manifests_of(REPOSITORY)
    return store


@pytest.fixture(scope="module")
def store(new_namespace):
    return install(new_namespace("maintenance"), RELEASE_0_7)


def volume_gib(store):
    """The size of the file system that each node sees."""
    sizes = [store.shell(f"kubectl exec {name} -- df --block-size=1G --output=size /data") for name in store.pods()]
    return [int(size.split()[-1]) for size in sizes]


def engines(store):
    identities = [parse_identity((store.volume(name) / IDENTITY_FILE).read_bytes()) for name in store.pods()]
    return [identity.engine for identity in identities]


def check_upgrade(store, image):
    """The runbook takes the chart and the image to ours. The CA and the tokens stay valid."""
    with store.writing():
        store.shell(upgrade_runbook("Helm"))
        store.wait_for_nodes(3)
    assert store.versions_and_level() == ({image.partition(":")[2]}, FEATURE_LEVEL)


def test_upgrade_from_the_last_release(store, image):
    assert store.versions_and_level() == ({"0.7.0"}, 6)
    check_upgrade(store, image)


def test_larger_volumes(store):
    """No pod stops, not even one that `kubectl scale` has added, and later volumes get the new size too."""
    store.scale(4)
    before = store.uids()
    assert volume_gib(store) == [10] * 4
    with store.writing():
        store.shell(commands(RUNBOOKS, "Enlarge the volumes"), SIZE="20Gi")
        store.wait_for_nodes(4)
    assert store.uids() == before
    assert volume_gib(store) == [20] * 4
    assert json.loads(store.shell("helm get values ringhold -o json")).get("replicas") is None
    store.scale(3)


def test_a_new_ca(store):
    """A program that follows the ConfigMap goes on, and in the end nothing trusts the old CA or is signed by it."""
    with store.serving("reads", "watch"):
        for step in ("Trust both CAs", "Sign with the new CA", "Drop the old CA"):
            store.shell(commands(RUNBOOKS, step))
            store.log_in()
        store.wait_for_nodes(3)
    new = (store.folder / "new-ca" / "ca.crt").read_text()
    assert (store.folder / "ca.crt").read_text() == new
    for name, pod in store.pods().items():
        assert store.shell(f"kubectl exec {name} -- cat /run/secrets/ringhold-ca/ca.crt") == new
        curl = f"curl -fsS --resolve ringhold:50052:{pod['status']['podIP']} https://ringhold:50052/health/live"
        store.shell(f"{curl} --cacert ca.crt")
        assert store.shell(f"{curl} --cacert old-ca.crt || echo $?").strip() == CURL_UNTRUSTED


def test_another_engine(store):
    """Each node gets a new volume with the other engine, and all records."""
    assert engines(store) == ["rocksdb"] * 3
    with store.serving("reads", "watch", "REST"):
        store.shell(commands(RUNBOOKS, "Change the engine"), ENGINE="sqlite")
        store.wait_for_nodes(3)
    assert engines(store) == ["sqlite"] * 3
    assert volume_gib(store) == [20] * 3


def test_the_same_engine_again(store):
    """A repeated runbook deletes no volume, which would vanish only at the next stop of its pod."""
    before = store.uids()
    store.shell(commands(RUNBOOKS, "Change the engine"), ENGINE="sqlite")
    assert store.uids() == before
    assert store.shell("kubectl get pvc -o jsonpath='{..deletionTimestamp}'") == ""


def test_upgrade_that_skips_a_release(new_namespace, image):
    store = install(new_namespace("skipping"), FORMAT_3)
    assert store.versions_and_level() == ({"0.2.0"}, 2)
    check_upgrade(store, image)
