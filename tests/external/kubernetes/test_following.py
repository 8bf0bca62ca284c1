"""The chart's continuous backup, with TLS, users and a key. The tests share one cluster, in this order."""

import re

import pytest
from external.kubernetes.backup_jobs import backup_folder, backups_on_the_volume, last_point_ms, run_job, wait_for_point
from external.kubernetes.manual import GUIDE, RUNBOOKS, commands
from external.kubernetes.places import LOGS

pytestmark = pytest.mark.in_order

INSTALL = 'helm install ringhold manifests/chart --values - <<<"$VALUES"'
UPGRADE = "helm upgrade ringhold manifests/chart --reuse-values"
FOLLOWER = "-l ringhold/task=follow"
VALUES = """
settings: {partitions: 4}
backup: {enabled: true, keySecret: backup-key, schedule: "@yearly", verifySchedule: "@yearly", follow: {every: 1s}}
"""


@pytest.fixture(scope="module")
def store(new_namespace):
    store = new_namespace("following")
    store.shell("openssl rand -hex 32 >key; kubectl create secret generic backup-key --from-file=key")
    store.shell(INSTALL, VALUES=VALUES)
    store.log_in()
    store.wait_for_nodes(3)
    store.shell(commands(GUIDE, "Continuous backup"))
    wait_for_point(store)
    return store


def test_a_deleted_follower_is_continued(store):
    """It ends at SIGTERM, and its successor needs no new backup."""
    (base,) = backups_on_the_volume(store)
    with store.writing():
        store.shell(f"kubectl delete pod {FOLLOWER}")
    wait_for_point(store)
    assert re.findall(r"ringhold-follow-.*'exitCode': (\d+)", (LOGS / "kubelet.log").read_text()) == ["0"]
    assert backups_on_the_volume(store) == [base]
    assert "gap" not in store.shell(f"ringhold backup list {backup_folder(store)}")


def test_jobs_run_on_the_machine_of_the_follower(store):
    """`verify` reads the points, although its root file system and the volume are read-only."""
    assert "points up to" in run_job(store, "verify", "with-points")
    run_job(store, "backup", "beside")
    machines = store.shell("kubectl get pods -l ringhold/opens-backups -o jsonpath='{..nodeName}'").split()
    assert machines == [machines[0]] * 3


def test_following_to_s3(store, s3_variables):
    """An upgrade that changes the destination replaces the follower."""
    (store.folder / "s3.env").write_text(s3_variables)
    store.shell(f"""
        kubectl create secret generic s3 --from-env-file=s3.env
        {UPGRADE} --set backup.s3.url=s3://backups/followed,backup.s3.existingSecret=s3
        kubectl rollout status deployment/ringhold-follow""")
    wait_for_point(store)
    assert "points up to" in run_job(store, "verify", "in-s3")


def test_a_replaced_cluster_is_followed_after_its_first_backup(store):
    """Until then, the points of the empty cluster do not displace the real ones."""
    store.shell("""
        helm uninstall ringhold --cascade=foreground --wait
        kubectl delete pvc data-ringhold-{0,1,2}""")
    to_s3 = "backup.follow.enabled=true,backup.s3.url=s3://backups/followed,backup.s3.existingSecret=s3"
    store.shell(f"{INSTALL} --set {to_s3}", VALUES=VALUES)
    store.wait_for_nodes(3)
    store.plane.wait_until(lambda: "--new-cluster" in store.shell(f"kubectl logs {FOLLOWER}"), "the follower refuses")
    assert last_point_ms(store) == 0
    store.shell(commands(RUNBOOKS, "Make the first backup"))
    wait_for_point(store)
