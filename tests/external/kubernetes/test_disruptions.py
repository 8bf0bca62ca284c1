"""One cluster from the manifests, which begins as release 0.12.0, under rollouts and evictions."""

import os
from contextlib import closing
from http.client import HTTPConnection

import pytest
from external.kubernetes.images import build_release
from external.kubernetes.manual import upgrade_runbook
from external.kubernetes.namespace import is_ready
from external.kubernetes.places import REPOSITORY
from support.releases import RELEASE_0_12

from ringhold.ring.topology import FEATURE_LEVEL

pytestmark = pytest.mark.in_order

SLOW_SNAPSHOTS = "RINGHOLD_SNAPSHOT_BYTES_PER_S_MAX=100000"
BALLAST_BYTES = 2_000_000
"""With slow snapshots, a new replica takes as long to fill as one of some GiB does by default."""
ROLLOUT_CALL_S_MAX = 3
"""A pod that is stopped hands its work over, so no call should come near its deadline of 10 s."""


@pytest.fixture(scope="module")
def store(new_namespace):
    store = new_namespace("disruptions")
    store.use_manifests_of(build_release(RELEASE_0_12.commit))
    store.create_cluster_secret()
    store.shell("kubectl apply -k manifests/overlays/open")
    store.wait_for_nodes(3)
    store.use_manifests_of(REPOSITORY)
    return store


def slow_calls(callers):
    return {kind: caller.slowest_s for kind, caller in callers.items() if caller.slowest_s > ROLLOUT_CALL_S_MAX}


def test_upgrade_from_an_earlier_release(store, image):
    """The runbook takes the image and the manifests of 0.12.0 to ours, and raises the feature level."""
    assert store.versions_and_level()[0] == {"0.12.0"}
    with store.writing():
        store.shell(upgrade_runbook("Kustomize"), OVERLAY="manifests/overlays/open")
        store.wait_for_nodes(3)
    assert store.versions_and_level() == ({image.partition(":")[2]}, FEATURE_LEVEL)


def test_rest_by_the_name_of_the_service(store):
    """REST answers at ringhold.NAMESPACE."""
    with closing(HTTPConnection(f"ringhold.{store.name}", 50052, timeout=10)) as http:
        http.request("PUT", "/v1/kv/user/1", b"Ada")
        response = http.getresponse()
        assert response.status < 300, response.read()
    with store.client() as client:
        assert client.get("user/1").value == b"Ada"


def test_rollout(store):
    """While all pods are replaced, no write, read, change of a watch or REST request fails or waits for long."""
    before = store.uids()
    with store.serving("reads", "watch", "REST") as callers:
        store.shell("kubectl rollout restart statefulset/ringhold")
        store.wait_for_nodes(3)
    assert not set(before.values()) & set(store.uids().values())
    assert slow_calls(callers) == {}


def test_rollout_without_pauses(store):
    """Readiness alone paces a rollout, although DNS still has the old addresses of the replaced pods."""
    before = store.uids()
    with store.serving("reads", "watch"):  # REST depends on DNS, and so needs the pauses
        store.shell("""kubectl patch statefulset ringhold -p '{"spec": {"minReadySeconds": 0}}'""")
        store.shell(f"kubectl set env statefulset/ringhold {SLOW_SNAPSHOTS}")
        store.wait_for_nodes(3)
    assert not set(before.values()) & set(store.uids().values())


def test_evictions(store):
    """Each pod is evicted as soon as the disruption budget allows it, as in an upgrade of the machines."""
    with store.writing():
        for name in store.pods():
            store.evict(name)
        store.wait_for_nodes(3)


def test_eviction_after_a_lost_volume(store):
    """The budget allows no eviction until the empty pod has its replicas, and the other pods stay ready meanwhile."""
    with store.client() as client:
        for number in range(200):
            client.set(f"ballast/{number}", os.urandom(BALLAST_BYTES // 200))

    def is_replaced():
        ready = {name for name, pod in store.pods().items() if is_ready(pod)}
        assert ready >= {"ringhold-1", "ringhold-2"}
        return "ringhold-0" in ready

    with store.writing():
        store.lose_volume("ringhold-0")
        store.plane.wait_until(is_replaced, "ringhold-0 is ready", 300)
        store.evict("ringhold-1")
        store.wait_for_nodes(3)
