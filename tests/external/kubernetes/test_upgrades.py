"""Clusters from the manifests of earlier releases, under the runbook that upgrades them while they serve."""

import pytest
from external.kubernetes.images import build_release
from external.kubernetes.manual import RUNBOOKS, commands, upgrade_runbook
from external.kubernetes.places import REPOSITORY
from external.kubernetes.reader import SMALL_AND_QUICK, assert_refuses_strangers
from support.releases import RELEASE_0_9, RELEASE_0_11

from ringhold.ring.topology import FEATURE_LEVEL


def install(store, release):
    store.use_manifests_of(build_release(release.commit))
    store.shell(
        "helm install ringhold manifests/chart --set minReadySeconds=0,settings.partitions=4"
    )  # spares some minutes
    store.log_in()
    store.wait_for_nodes(3)
    store.use_manifests_of(REPOSITORY)
    return store


def check_upgrade(store, image):
    """The runbook takes the chart and the image to ours. The CA and the tokens stay valid."""
    with store.writing():
        store.shell(upgrade_runbook("Helm"))
        store.wait_for_nodes(3)
    assert store.versions_and_level() == ({image.partition(":")[2]}, FEATURE_LEVEL)
    store.delete()


def test_upgrade_from_the_last_release(new_namespace, image):
    store = install(new_namespace("last-release"), RELEASE_0_11)
    assert store.versions_and_level() == ({"0.11.0"}, 8)
    check_upgrade(store, image)


def install_open_with_kustomize(store):
    store.use_manifests_of(build_release(RELEASE_0_11.commit))
    store.create_cluster_secret()
    store.shell(f"{SMALL_AND_QUICK}\nkubectl apply -k manifests/base")
    store.wait_for_nodes(3)
    store.use_manifests_of(REPOSITORY)
    store.shell(SMALL_AND_QUICK)
    return store


def test_the_base_does_not_close_an_open_cluster(new_namespace):
    """Not even with the Secret of a new one. The rollout stops, the overlay completes it, and the base then closes."""
    store = install_open_with_kustomize(new_namespace("stays-open"))
    store.shell("kubectl create secret generic ringhold-users --from-literal=admin=$(openssl rand -hex 32)")
    with store.writing():
        store.shell("kubectl apply -k manifests/base")
        store.plane.wait_until(lambda: "RINGHOLD_TRUST=everyone" in store.log("ringhold-2"), "the first pod refuses")
        isolated = "kubectl get pods -l ringhold/closed -o name"
        assert store.shell(isolated).split() == ["pod/ringhold-2"]
        store.shell(commands(RUNBOOKS, "Roll back with Kustomize"), OVERLAY="manifests/overlays/open", POD="ringhold-2")
        store.wait_for_nodes(3)
        assert store.shell(isolated) == ""
    store.use_token()
    with store.writing():
        store.shell(upgrade_runbook("Kustomize"), OVERLAY="manifests/base")
        store.wait_for_nodes(3)
    assert_refuses_strangers(store)
    store.delete()


def test_a_cluster_with_users_needs_no_new_secret(new_namespace):
    store = install_open_with_kustomize(new_namespace("has-users"))
    token = store.shell("kubectl exec ringhold-0 -- ringhold user create root --role admin -o plain").strip()
    store.client_options["token"] = token
    with store.writing():
        store.shell(commands(RUNBOOKS, "Replace the pods with Kustomize"), OVERLAY="manifests/base")
        store.wait_for_nodes(3)
    store.delete()


@pytest.mark.full_dose
def test_upgrade_from_the_oldest_release_that_rolls(new_namespace, image):
    store = install(new_namespace("skipping"), RELEASE_0_9)
    assert store.versions_and_level() == ({"0.9.0"}, 8)
    check_upgrade(store, image)
