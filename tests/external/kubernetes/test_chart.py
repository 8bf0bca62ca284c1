"""One cluster from the Helm chart, with TLS and users, and its backups on a volume."""

import json
import re

import pytest
from external.kubernetes.backup_jobs import backup_folder, backups_on_the_volume, run_job, start_job
from external.kubernetes.places import LOGS

from ringhold import Client, Reason, RingholdError
from ringhold.api.backup.contents import CHUNK_SUFFIX

pytestmark = pytest.mark.in_order

UPGRADE = "helm upgrade ringhold manifests/chart --reset-then-reuse-values"
TO_THE_VOLUME = "backup.enabled=true,backup.s3.url=,backup.keySecret=backup-key,backup.incremental=false"
VALUES = """
priorityClassName: databases
podLabels: {team: shop}
extraEnv: [{name: GREETING, value: "from $(POD_NAME)"}]
backup: {schedule: "@yearly", verifySchedule: "@yearly"} # the scenarios start the Jobs
"""


@pytest.fixture(scope="module")
def store(new_namespace):
    store = new_namespace("chart")
    store.shell("kubectl create priorityclass databases --value=1000")
    store.shell('helm install ringhold manifests/chart --values - <<<"$VALUES"', VALUES=VALUES)
    store.log_in()
    store.wait_for_nodes(3)
    return store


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
    with store.writing():
        run_job(store, "backup", "to-volume")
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


def test_a_failed_backup_prunes_and_fails(store):
    """Its Job adds no backup. It still prunes, and keeps the newest."""
    store.shell(f"{UPGRADE} --set backup.keep=1")
    _, newest = backups_on_the_volume(store)
    assert "--no-such-flag" in run_job(store, "backup", "refused", "Failed", CREATE_FLAGS="--no-such-flag")
    assert backups_on_the_volume(store) == [newest]


def test_the_notes_close_an_open_cluster(new_namespace):
    """With TLS but without users, a stranger can write until the command in the notes has run."""
    store = new_namespace("open")
    values = "users.enabled=false,settings.trust=everyone,minReadySeconds=0"
    notes = store.shell(f"helm install ringhold manifests/chart --wait --set {values}")
    store.shell("kubectl get configmap ringhold-ca -o 'jsonpath={.data.ca\\.crt}' >ca.crt")
    put = "curl -sS -o /dev/null -w '%{http_code}' --cacert ca.crt -X PUT -d Ada https://ringhold.open:50052/v1/kv/k"
    assert store.shell(put) == "200"
    (command,) = re.findall(r"^ +(helm .*)", notes.partition("WARNING")[2], re.MULTILINE)
    assert "WARNING" not in store.shell(command)
    store.log_in()
    store.wait_for_nodes(3)
    assert store.shell(put) == "401"
