"""Clusters from the Helm charts of earlier releases, under the runbook that upgrades them while they serve."""

import pytest
from external.kubernetes.images import build_image, check_out
from external.kubernetes.manual import upgrade_runbook
from external.kubernetes.places import REPOSITORY
from support.releases import RELEASE_0_2, RELEASE_0_8, RELEASE_0_10

from ringhold.ring.topology import FEATURE_LEVEL


def install(store, release):
    checkout = check_out(release.commit)
    build_image(checkout)
    store.use_manifests_of(checkout)
    store.shell("helm install ringhold manifests/chart --set minReadySeconds=0")  # spares some minutes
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
    store = install(new_namespace("last-release"), RELEASE_0_10)
    assert store.versions_and_level() == ({"0.10.0"}, 8)
    check_upgrade(store, image)


@pytest.mark.full_dose
def test_upgrade_from_the_last_feature_level(new_namespace, image):
    store = install(new_namespace("last-level"), RELEASE_0_8)
    assert store.versions_and_level() == ({"0.8.0"}, 7)
    check_upgrade(store, image)


def test_upgrade_that_skips_a_release(new_namespace, image):
    store = install(new_namespace("skipping"), RELEASE_0_2)
    assert store.versions_and_level() == ({"0.2.0"}, 2)
    check_upgrade(store, image)
