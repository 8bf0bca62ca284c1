"""One cluster from the Helm chart, with TLS and users, and a second one that is restored from its backup."""

import json
import re

import pytest
from external.kubernetes.backup_jobs import backup_folder, backups_on_the_volume, run_job, start_job
from external.kubernetes.manual import RUNBOOKS, commands
from external.kubernetes.places import LOGS, REPOSITORY

from ringhold import Client, Reason, RingholdError
from ringhold.api.backup.contents import CHUNK_SUFFIX

pytestmark = pytest.mark.in_order

UPGRADE = "helm upgrade ringhold manifests/chart --reset-then-reuse-values"
BACKUPS = "s3://backups/shop"
TO_THE_VOLUME = "backup.enabled=true,backup.s3.url=,backup.keySecret=backup-key,backup.incremental=false"
VALUES = """
priorityClassName: databases
podLabels: {team: shop}
extraEnv: [{name: GREETING, value: "from $(POD_NAME)"}]
backup: {schedule: "@yearly", verifySchedule: "@yearly"} # the scenarios start the Jobs
"""


def cluster_id(namespace):
    with namespace.client() as client:
        return client.admin.topology().cluster_id


def run_backup_job(store, name):
    """Returns the keys that the backup must have."""
    with store.writing() as writer:
        keys = [*store.acknowledged, *writer.acknowledged]
        run_job(store, "backup", name)
    return keys


@pytest.fixture(scope="module")
def store(new_namespace):
    store = new_namespace("chart")
    store.shell("kubectl create priorityclass databases --value=1000")
    store.shell('helm install ringhold manifests/chart --values - <<<"$VALUES"', VALUES=VALUES)
    store.log_in()
    store.wait_for_nodes(3)
    return store


@pytest.fixture
def drill(new_namespace):
    drill = new_namespace("drill")
    yield drill
    drill.delete()


def test_helm_test(store):
    """The chart's own test passes."""
    assert "Succeeded" in store.shell("helm test ringhold --logs")


def test_priority_labels_and_variables(store):
    """The values reach the running pods."""
    found = [(pod["spec"]["priority"], pod["metadata"]["labels"]["team"]) for pod in store.pods().values()]
    assert found == [(1000, "shop")] * 3
    assert store.shell("kubectl exec ringhold-1 -- printenv GREETING") == "from ringhold-1\n"


def test_tls_and_users_by_default(store):
    """At ringhold.NAMESPACE, gRPC and REST work with the chart's CA and a token, and not without a token."""
    with store.client() as client:
        client.set("user/1", "Ada")
    curl = f"curl -sS --cacert ca.crt https://ringhold.{store.name}:50052/v1/kv/user/1"
    assert store.shell(f'{curl} -H "Authorization: Bearer $TOKEN"', TOKEN=store.client_options["token"]) == "Ada"
    assert json.loads(store.shell(curl))["status"] == 401
    with Client(f"ringhold.{store.name}:50051", tls=store.client_options["tls"]) as stranger:
        with pytest.raises(RingholdError) as refusal:
            stranger.get("user/1")
        assert refusal.value.reason == Reason.UNAUTHENTICATED


def test_a_pod_has_only_its_own_key(store):
    """Each node can read one private key, which no other has; so none has that of the CA."""
    keys = [store.private_keys(name) for name in store.pods()]
    assert [len(each) for each in keys] == [1, 1, 1]
    assert len(set.union(*keys)) == 3


def test_scaling(store):
    """An upgrade keeps the number that `kubectl scale` has set, and the value `replicas` changes it."""
    with store.writing():
        store.scale(5)
        store.shell(f"{UPGRADE} --set minReadySeconds=0")
        store.wait_for_nodes(5)
        store.shell(f"{UPGRADE} --set replicas=3 --force-conflicts")  # Helm 4 needs it after `kubectl scale`
        store.wait_for_nodes(3)


def test_backup_to_a_volume(store):
    """A Job from the CronJob leaves a backup that can be verified, and only with the key."""
    store.shell(f"""
        openssl rand -hex 32 >key
        kubectl create secret generic backup-key --from-file=key
        {UPGRADE} --set {TO_THE_VOLUME}""")
    run_backup_job(store, "to-volume")
    store.shell(f"ringhold backup verify {backup_folder(store)} --key-file key")
    assert "encrypted" in store.shell(f"! ringhold backup verify {backup_folder(store)} 2>&1")


def test_an_evicted_backup_is_continued(store):
    """SIGTERM reaches the command through the Job's shell, and the next Job finishes the same backup."""
    start_job(store, "backup", "evicted", CREATE_FLAGS="--bytes-per-s-max=1000")
    store.plane.wait_until(lambda: backups_on_the_volume(store, "unfinished"), "the backup has begun")
    (begun,) = backups_on_the_volume(store, "unfinished")
    store.shell("kubectl delete pod -l job-name=evicted")
    assert re.findall(r" evicted-.*'exitCode': (\d+)", (LOGS / "kubelet.log").read_text()) == ["143"]  # not SIGKILL
    run_job(store, "backup", "continued")
    assert backups_on_the_volume(store)[-1] == begun


def test_verifying_on_a_schedule(store):
    """The CronJob starts a Job by itself, which passes. With one changed bit in a chunk, a Job fails and names it."""
    path = f"/apis/batch/v1/namespaces/{store.name}/cronjobs/ringhold-verify"
    store.shell(f"{UPGRADE} --set 'backup.verifySchedule=* * * * *'")
    store.plane.wait_until(lambda: "lastSuccessfulTime" in store.plane.get(path)["status"], "a Job has verified")
    store.shell(f"{UPGRADE} --set backup.verifySchedule=@yearly")
    chunk = next((backup_folder(store) / backups_on_the_volume(store)[-1]).rglob(f"*{CHUNK_SUFFIX}"))
    sound = chunk.read_bytes()
    chunk.write_bytes(sound[:-1] + bytes([sound[-1] ^ 1]))
    assert chunk.name in run_job(store, "verify", "rotten", "Failed")
    chunk.write_bytes(sound)


def test_restore_drill(store, drill, s3_variables):
    """The runbook restores the CronJob's backup from S3 in another namespace, and the original goes on undisturbed."""
    # The stand-in's image has all extras, so it would not miss this one.
    assert re.search(r"\.whl\)\[[\w,]*\bs3\b", (REPOSITORY / "Dockerfile").read_text())
    for namespace in (store, drill):
        (namespace.folder / "s3.env").write_text(s3_variables)
    store.shell(f"""
        kubectl create secret generic s3 --from-env-file=s3.env
        {UPGRADE} --set backup.keySecret=,backup.incremental=true,backup.s3.url={BACKUPS},backup.s3.existingSecret=s3
    """)
    with store.client() as client:
        client.set("session", "Ada", ttl=3600)
    drill.acknowledged = run_backup_job(store, "to-s3")
    run_job(store, "verify", "in-s3")
    original = store.uids(), cluster_id(store)
    with store.writing():
        drill.shell(commands(RUNBOOKS, "Restore a backup"), BACKUPS=BACKUPS)
    store.wait_for_nodes(3)
    assert (store.uids(), cluster_id(store)) == original

    drill.log_in()
    assert cluster_id(drill) != cluster_id(store)
    drill.client_options["token"] = store.client_options["token"]  # programs keep their tokens
    drill.assert_has(drill.acknowledged)
    with store.client() as client:
        left_s = client.get("session").ttl_s
    with drill.client() as client:
        assert client.get("session").ttl_s < left_s + 10  # the backup is older than a start of three pods
        assert client.get(store.acknowledged[-1], default=None) is None


def test_recover_from_two_lost_volumes(store):
    """The runbook makes the last volume a new cluster of three. No write is in flight, so that volume has them all."""
    before = cluster_id(store)
    store.lose_volume("ringhold-0")
    store.lose_volume("ringhold-1")
    store.shell(commands(RUNBOOKS, "Recover from a lost quorum"), SURVIVORS="2", LOST="0 1")
    store.wait_for_nodes(3)
    assert cluster_id(store) != before
    store.assert_has(store.acknowledged)


def test_a_failed_backup_prunes_and_fails(store):
    """The recovered cluster is another one, so its Job adds no backup. It still prunes, and keeps the newest."""
    store.shell(f"{UPGRADE} --set {TO_THE_VOLUME},backup.keep=1")
    _, newest = backups_on_the_volume(store)
    assert "--new-cluster" in run_job(store, "backup", "refused", "Failed")
    assert backups_on_the_volume(store) == [newest]


def test_continue_the_backups(store):
    """After the first backup the usual Job works, and the earlier cluster's backup stays until it is pruned."""
    (earlier,) = backups_on_the_volume(store)
    store.shell(commands(RUNBOOKS, "Make the first backup"))
    _, first = backups_on_the_volume(store)
    run_job(store, "backup", "as-usual")
    kept, second = backups_on_the_volume(store)
    assert kept == earlier
    assert second > first
    store.shell(commands(RUNBOOKS, "Prune the old cluster's backups"))
    (last,) = backups_on_the_volume(store)
    assert last > second
