"""Pods with several processes, from the Helm chart with TLS and users."""

UPGRADE = "helm upgrade ringhold manifests/chart --reuse-values"


def test_a_pod_joins_and_leaves_with_all_its_processes(new_namespace):
    """The nodes of a pod have one host and one zone, and no write fails while a fourth pod comes and goes."""
    store = new_namespace("processes")
    store.shell("helm install ringhold manifests/chart --set processes=2,minReadySeconds=0,settings.partitions=4")
    store.log_in()
    store.wait_for_nodes(3, processes=2)
    with store.client() as client:
        zones = {node.name: node.zone for node in client.admin.topology().nodes}
    assert zones == {f"{pod}{end}": zone for pod, zone in store.zones().items() for end in ("", "~2")}
    with store.writing():
        store.shell(f"{UPGRADE} --set replicas=4")
        store.wait_for_nodes(4, processes=2)
        store.shell(f"{UPGRADE} --set replicas=3")
        store.wait_for_nodes(3, processes=2)
