"""One cluster from the Helm chart, whose pods are stopped while another one is down.

It runs under a user and groups like those that OpenShift assigns, which the image does not know.
"""

import json

import pytest
from external.kubernetes.manual import GUIDE, blocks
from external.kubernetes.places import ZONE_LABEL

from ringhold.node.base.shutdown.shutdown import OUTAGE_S_MAX

pytestmark = pytest.mark.in_order

VALUES = {
    "minReadySeconds": 0,
    "settings": {"partitions": 4},
    "podSecurityContext": {"runAsUser": 1000680000, "runAsGroup": 0, "fsGroup": 1000680000},
}
FAR_BELOW_THE_BOUND_S = 60
"""A pod that waited for a quorum in vain would stay for ten minutes."""


def install(store):
    (store.folder / "values.json").write_text(json.dumps(VALUES))
    store.shell("helm install ringhold manifests/chart --values values.json")
    store.log_in()
    store.wait_for_nodes(3)
    return store


@pytest.fixture(scope="module")
def store(new_namespace):
    store = install(new_namespace("quorums"))
    yield store
    store.shell(f"kubectl uncordon --selector {ZONE_LABEL}")


def is_pending(store, name):
    pod = store.pods().get(name)
    return pod is not None and "nodeName" not in pod["spec"]


def strand(store, name):
    """Kills a pod. Its successor can't be scheduled, because no machine in the zone of its volume accepts pods."""
    store.shell(f"kubectl cordon --selector {ZONE_LABEL}={store.zones()[name]}")
    store.shell(f"kubectl delete pod {name} --force --grace-period=0")
    store.plane.wait_until(lambda: is_pending(store, name), f"{name} is pending")


def wait_until_it_holds_on(store, writer, name, uid):
    """Until the pod says that it waits for ringhold-0, and many writes later still runs."""

    def has_decided():
        return store.uids().get(name) != uid or "stop_waits_for_quorum" in store.log(name)

    store.plane.wait_until(has_decided, f"{name} waits or is gone")
    goal = len(writer.acknowledged) + 100
    store.plane.wait_until(lambda: writer.failures or len(writer.acknowledged) >= goal, "the client writes")
    assert store.uids().get(name) == uid
    assert "missing=ringhold-0" in store.log(name)


def test_rollout_beside_a_dead_pod(store):
    """The controller stops ringhold-2 although ringhold-0 is down. It serves until that is back."""
    before = store.uids()
    with store.writing() as writer:
        strand(store, "ringhold-0")
        store.shell("kubectl rollout restart statefulset/ringhold")
        wait_until_it_holds_on(store, writer, "ringhold-2", before["ringhold-2"])
        store.shell(f"kubectl uncordon --selector {ZONE_LABEL}")
        store.wait_for_nodes(3)
    assert not set(before.values()) & set(store.uids().values())


def test_rollback_of_a_stuck_rollout(store):
    """The new revision can't run in the zone of ringhold-0, the last pod. The rollback begins with ringhold-2."""
    elsewhere = {"key": ZONE_LABEL, "operator": "NotIn", "values": [store.zones()["ringhold-0"]]}
    required = {"nodeSelectorTerms": [{"matchExpressions": [elsewhere]}]}
    affinity = json.dumps({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}})
    with store.writing() as writer:
        store.shell(f"helm upgrade ringhold manifests/chart --reuse-values --set-json 'affinity={affinity}'")
        store.plane.wait_until(lambda: is_pending(store, "ringhold-0"), "the rollout is stuck")
        uid = store.uids()["ringhold-2"]
        store.shell("helm rollback ringhold")
        wait_until_it_holds_on(store, writer, "ringhold-2", uid)
        store.shell("kubectl delete pod ringhold-0")
        store.wait_for_nodes(3)
    assert not any("affinity" in pod["spec"] for pod in store.pods().values())


def test_two_pods_are_deleted_together(store):
    """One of them serves until the other is back."""
    before = store.uids()
    with store.writing():
        store.shell("kubectl delete pod ringhold-1 ringhold-2")
        store.wait_for_nodes(3)
    assert set(before.values()) & set(store.uids().values()) == {before["ringhold-0"]}


def test_the_manual_ends_a_wait(store):
    """Its command sends the second signal."""
    uid = store.uids()["ringhold-2"]
    with store.writing() as writer:
        strand(store, "ringhold-0")
        store.shell("kubectl delete pod ringhold-2 --wait=false")
        wait_until_it_holds_on(store, writer, "ringhold-2", uid)
    store.shell(*blocks(GUIDE, "Pod termination", "sh"))
    store.plane.wait_until(lambda: store.uids().get("ringhold-2") != uid, "it is gone", FAR_BELOW_THE_BOUND_S)
    store.shell(f"kubectl uncordon --selector {ZONE_LABEL}")
    store.wait_for_nodes(3)


def test_scaling_to_zero_beside_a_dead_pod(store):
    """No pod waits, not even one that has begun to."""
    strand(store, "ringhold-0")
    store.shell("kubectl delete pod ringhold-2 --wait=false")
    store.plane.wait_until(lambda: "stop_waits_for_quorum" in store.log("ringhold-2"), "ringhold-2 waits")
    store.shell("kubectl scale statefulset ringhold --replicas=0")
    store.plane.wait_until(lambda: not store.pods(), "all pods are gone", FAR_BELOW_THE_BOUND_S)
    store.shell(f"kubectl uncordon --selector {ZONE_LABEL}")
    store.scale(3)
    store.assert_has(store.acknowledged)


def test_a_pod_that_cannot_reach_the_api_server_is_replaced(store):
    """As under a policy that denies all egress. The grace period is a day."""
    uid = store.uids()["ringhold-2"]
    with store.writing():
        with store.cut_off_from_the_api():
            store.shell("kubectl delete pod ringhold-2 --wait=false")
            store.plane.wait_until(lambda: store.uids().get("ringhold-2") != uid, "it is gone", 2 * OUTAGE_S_MAX)
        store.wait_for_nodes(3)


def begin_to_leave_beside_a_dead_pod(store):
    """Returns the ID of ringhold-3, whose decommission can't end because a replica must move to the dead pod."""
    store.scale(4)
    with store.client() as client:
        holders = next(each.replicas for each in client.admin.topology().partitions if "ringhold-3" in each.replicas)
    (target,) = store.pods().keys() - set(holders)
    strand(store, target)
    store.shell("kubectl scale statefulset ringhold --replicas=3")
    store.plane.wait_until(lambda: "node_decommissioning" in store.log("ringhold-3"), "ringhold-3 leaves")
    return store.uids()["ringhold-3"]


def test_uninstalling_beside_a_dead_and_a_leaving_pod(store):
    """No pod waits. But the leaving one outlasts a deletion of the StatefulSet that keeps the pods."""
    uid = begin_to_leave_beside_a_dead_pod(store)
    store.shell("kubectl delete statefulset ringhold --cascade=orphan")
    with store.writing() as writer:  # for long enough that the pod asks for its StatefulSet several times
        store.plane.wait_until(lambda: len(writer.acknowledged) >= 200, "the client writes")
    store.shell("helm upgrade ringhold manifests/chart --reuse-values")
    assert store.uids().get("ringhold-3") == uid
    store.shell("helm uninstall ringhold")
    store.plane.wait_until(lambda: not store.pods(), "all pods are gone", FAR_BELOW_THE_BOUND_S)
    store.shell(f"kubectl uncordon --selector {ZONE_LABEL}")


def test_deleting_the_namespace_beside_a_dead_and_a_leaving_pod(new_namespace):
    """Kubernetes deletes the pods before their StatefulSet. They see that the namespace ends, and do not wait."""
    store = install(new_namespace("deleted"))
    begin_to_leave_beside_a_dead_pod(store)
    store.shell("kubectl delete namespace deleted --wait=false")
    store.plane.wait_until(lambda: not store.pods(), "all pods are gone", FAR_BELOW_THE_BOUND_S)
    store.shell(f"kubectl uncordon --selector {ZONE_LABEL}")
