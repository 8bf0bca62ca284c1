"""Clusters from the manifests of earlier releases, under the runbook that upgrades them while they serve."""

from external.kubernetes.images import build_release
from external.kubernetes.manual import upgrade_runbook
from external.kubernetes.places import REPOSITORY
from external.kubernetes.reader import SMALL_AND_QUICK, assert_refuses_strangers
from support.releases import RELEASE_0_12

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
    store = install(new_namespace("last-release"), RELEASE_0_12)
    assert store.versions_and_level() == ({"0.12.0"}, 9)
    check_upgrade(store, image)


def test_an_open_cluster_is_closed_by_the_base(new_namespace):
    store = new_namespace("was-open")
    store.use_manifests_of(build_release(RELEASE_0_12.commit))
    store.create_cluster_secret()
    store.shell(f"{SMALL_AND_QUICK}\nkubectl apply -k manifests/overlays/open")
    store.wait_for_nodes(3)
    store.use_manifests_of(REPOSITORY)
    store.shell(SMALL_AND_QUICK)
    store.shell("kubectl create secret generic ringhold-users --from-literal=admin=$(openssl rand -hex 32)")
    store.use_token()
    with store.writing():
        store.shell(upgrade_runbook("Kustomize"), OVERLAY="manifests/base")
        store.wait_for_nodes(3)
    assert_refuses_strangers(store)
    store.delete()
