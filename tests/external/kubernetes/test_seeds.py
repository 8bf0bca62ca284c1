"""One cluster that has more pods than seeds from its first start on."""

import pytest

pytestmark = pytest.mark.in_order

SEEDS = ("ringhold-0", "ringhold-1", "ringhold-2")


@pytest.fixture(scope="module")
def store(new_namespace):
    store = new_namespace("seeds")
    store.create_secrets()
    return store


def test_start_with_five_pods(store):
    """Three found the cluster, and two join it."""
    store.shell("kubectl kustomize manifests/base | sed 's/^  replicas: 3$/  replicas: 5/' | kubectl apply -f -")
    store.wait_for_nodes(5)


def test_seeds_without_their_volumes_create_no_second_cluster(store):
    """They find the cluster of the other two pods, which has no quorum to admit them."""
    before = store.uids()
    claims = " ".join(f"data-{name}" for name in SEEDS)
    store.shell(f"kubectl delete pvc {claims} --wait=false; kubectl delete pod {' '.join(SEEDS)} --force")

    def has_decided():
        log = store.log(SEEDS[0]) if store.uids().get(SEEDS[0], before[SEEDS[0]]) != before[SEEDS[0]] else ""
        assert "cluster_created" not in log
        return "has the name ringhold-0" in log

    store.plane.wait_until(has_decided, "the first seed waits to replace its predecessor")
