"""One cluster from the manifests, which goes from three pods to five and back in several ways, and then to one."""

import time

import pytest
from external.kubernetes.manual import GUIDE, blocks

pytestmark = pytest.mark.in_order

API_AWAY_S = 120
LEAVING = ("ringhold-3", "ringhold-4")


@pytest.fixture(scope="module")
def store(new_namespace):
    store = new_namespace("scaling")
    store.create_secrets()
    store.shell("kubectl apply -k manifests/base")
    store.wait_for_nodes(3)
    return store


def test_scale_to_five(store):
    """Two more pods join and get replicas."""
    with store.writing():
        store.scale(5)
    with store.client() as client:
        assert all(node.replicas for node in client.admin.status().nodes)


def test_replicas_are_in_different_zones(store):
    """Nodes know the zones of their machines, and no partition has two replicas in one of them."""
    zones = store.zones()
    assert (len(zones), len(set(zones.values()))) == (5, 3)
    with store.client() as client:
        topology = client.admin.topology()
    assert {node.name: node.zone for node in topology.nodes} == zones
    assert {len({zones[name] for name in partition.replicas}) for partition in topology.partitions} == {3}


def test_apply_again_at_five(store):
    """The manifests say three, so two pods move their replicas and leave."""
    with store.writing():
        store.shell("kubectl apply -k manifests/base")
        store.wait_for_nodes(3)


def test_scale_down_while_the_api_server_is_away(store):
    """Pods that can't learn why they are stopped keep serving, and leave properly when the API server is back."""

    def are_signalled():
        return all("signal_received" in store.log(name) for name in LEAVING)

    with store.writing():
        store.scale(5)
        with store.cut_off_from_the_api():
            store.shell("kubectl scale statefulset ringhold --replicas=3")
            store.plane.wait_until(are_signalled, "two nodes have got SIGTERM")
            with store.plane.api_server_frozen():
                time.sleep(API_AWAY_S)
                with store.client() as client:
                    assert {each.node.name for each in client.admin.status().nodes if each.reachable} >= set(LEAVING)
        store.wait_for_nodes(3)


def test_old_engines_do_not_pile_up(store):
    """A pod that joins on the volume of a node that has left deletes that node's engine when it has caught up."""
    with store.writing():
        store.scale(5)
    for name in LEAVING:
        assert "old_engine=/data/engine.left-" in store.log(name)
    volumes = [store.volume(name) for name in LEAVING]
    store.plane.wait_until(lambda: not any(any(each.glob("engine.left-*")) for each in volumes), "they are deleted", 60)


def test_delete_and_apply_at_five(store):
    """The manifests start three pods, which lack a majority of some partitions and so bring back the other two."""
    store.shell("kubectl delete -k manifests/base")
    store.plane.wait_until(lambda: not store.pods(), "all pods are gone")
    store.shell("kubectl apply -k manifests/base")
    store.wait_for_nodes(5)
    store.assert_has(store.acknowledged)


def test_scale_to_three(store):
    """Two pods move their replicas and leave."""
    with store.writing():
        store.scale(3)


def test_scale_to_one(store):
    """The pods serve until the replication factor lets them go. The last one restarts although no seed answers."""
    with store.writing():
        store.shell("kubectl scale statefulset ringhold --replicas=1")
        store.plane.wait_until(lambda: "ringhold cluster set rf=" in store.log("ringhold-2"), "a pod is refused")
        with store.client() as client:
            assert "DECOMMISSION_REFUSED" in {problem.reason for problem in client.admin.status().problems}
        store.shell("kubectl exec ringhold-0 -- ringhold cluster set rf=1")
        store.wait_for_pods(1)
    store.shell("kubectl delete pod ringhold-0")
    store.wait_for_nodes(1)
    store.shell("kubectl exec ringhold-0 -- ringhold cluster set rf=3")


def test_the_autoscaler_of_the_manual_restores_three_pods(store):
    """The controller enforces the minimum. There is no metrics server here, so it does not scale by CPU."""
    assert list(store.pods()) == ["ringhold-0"]
    (autoscaler,) = blocks(GUIDE, "Minimum size and autoscaling", "yaml")
    (store.folder / "autoscaler.yaml").write_text(autoscaler)
    with store.writing():
        store.shell("kubectl apply --validate=strict --warnings-as-errors -f autoscaler.yaml")
        store.wait_for_nodes(3)
    assert "New size: 3" in store.shell("kubectl events --for horizontalpodautoscaler/ringhold")
    store.shell("kubectl exec ringhold-0 -- ringhold health")
    with store.client() as client:
        assert {len(partition.replicas) for partition in client.admin.topology().partitions} == {3}
