"""One cluster from the Helm chart, with TLS and users, and a second one that is restored from its backup."""

import json
import re
import secrets
import socket

import pytest
from kubernetes.manual import RUNBOOKS, commands
from kubernetes.places import REPOSITORY, S3_ADDRESS, STATE, volume_folder

from ringhold import Client, Reason, RingholdError

UPGRADE = "helm upgrade ringhold manifests/chart --reset-then-reuse-values"
BACKUPS = "s3://backups/shop"


def cluster_id(namespace):
    with namespace.client() as client:
        return client.admin.topology().cluster_id


def run_backup_job(store, name):
    """Returns the keys that the backup must have."""
    with store.writing() as writer:
        keys = [*store.acknowledged, *writer.acknowledged]
        store.shell(f"""
            kubectl create job {name} --from=cronjob/ringhold-backup
            kubectl wait job/{name} --for=condition=Complete --timeout=3m""")
    return keys


@pytest.fixture(scope="module")
def store(new_namespace):
    store = new_namespace("chart")
    store.shell("helm install ringhold manifests/chart")
    store.log_in()
    store.wait_for_nodes(3)
    return store


@pytest.fixture
def drill(new_namespace):
    drill = new_namespace("drill")
    yield drill
    drill.delete()


@pytest.fixture(scope="module")
def s3_variables(plane):
    """Starts MinIO with the bucket `backups`. Returns the text of a file with the variables of its clients."""
    user, password = secrets.token_hex(8), secrets.token_hex(16)
    (STATE / "s3" / "backups").mkdir(parents=True)
    settings = {"MINIO_ROOT_USER": user, "MINIO_ROOT_PASSWORD": password, "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
    plane.run("minio", "server", "s3", f"--address={S3_ADDRESS}", **settings)

    def listens():
        host, port = S3_ADDRESS.split(":")
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) == 0

    plane.wait_until(listens, "MinIO listens")
    return (
        f"AWS_ACCESS_KEY_ID={user}\nAWS_SECRET_ACCESS_KEY={password}\n"
        f"AWS_ENDPOINT_URL=http://{S3_ADDRESS}\nAWS_EC2_METADATA_DISABLED=true\n"
    )


def test_helm_test(store):
    """The chart's own test passes with the default values."""
    assert "Succeeded" in store.shell("helm test ringhold --logs")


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
    """A Job from the CronJob leaves a backup that can be verified."""
    store.shell(f"{UPGRADE} --set backup.enabled=true")
    run_backup_job(store, "to-volume")
    claim = store.plane.get(f"/api/v1/namespaces/{store.name}/persistentvolumeclaims/ringhold-backup")
    store.shell(f"ringhold backup verify {volume_folder(claim['spec']['volumeName'])}/ringhold")


def test_restore_drill(store, drill, s3_variables):
    """The runbook restores the CronJob's backup from S3 in another namespace, and the original goes on undisturbed."""
    # The stand-in's image has all extras, so it would not miss this one.
    assert re.search(r"\.whl\)\[[\w,]*\bs3\b", (REPOSITORY / "Dockerfile").read_text())
    for namespace in (store, drill):
        (namespace.folder / "s3.env").write_text(s3_variables)
    store.shell(f"""
        kubectl create secret generic s3 --from-env-file=s3.env
        {UPGRADE} --set backup.enabled=true,backup.s3.url={BACKUPS},backup.s3.existingSecret=s3""")
    drill.acknowledged = run_backup_job(store, "to-s3")
    original = store.uids(), cluster_id(store)
    with store.writing():
        drill.shell(commands(RUNBOOKS, "Restore a backup"), BACKUPS=BACKUPS)
    store.wait_for_nodes(3)
    assert (store.uids(), cluster_id(store)) == original

    drill.log_in()
    assert cluster_id(drill) != cluster_id(store)
    drill.client_options["token"] = store.client_options["token"]  # programs keep their tokens
    drill.assert_has(drill.acknowledged)
    with drill.client() as client:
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
