"""The commands against MinIO, a real server with the API of S3. `make backup-test` runs this file."""

import json
import os
import subprocess
import urllib.request
from contextlib import closing, suppress
from uuid import uuid4

import boto3
import pytest
from support.backups import assert_same_records, fill, index_contents
from support.command_line import runner_for
from support.nodes import node_processes, running_nodes, wait_until
from support.ports import free_ports

from ringhold import Client
from ringhold.api.backup.destination import open_store

USER, PASSWORD = "ringhold-test", "not-a-secret"


@pytest.fixture(scope="module")
def minio(tmp_path_factory):
    """The URL of a server on loopback."""
    folder, (port,) = tmp_path_factory.mktemp("minio"), free_ports(1)
    settings = {"MINIO_ROOT_USER": USER, "MINIO_ROOT_PASSWORD": PASSWORD, "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
    command = ["minio", "server", "--quiet", "--address", f"127.0.0.1:{port}", str(folder / "objects")]
    opener, url = urllib.request.build_opener(urllib.request.ProxyHandler({})), f"http://127.0.0.1:{port}"

    def is_ready():
        assert server.poll() is None
        with suppress(OSError), opener.open(f"{url}/minio/health/cluster", timeout=2):
            return True
        return False

    with subprocess.Popen(command, env={"PATH": os.environ["PATH"], "HOME": str(folder), **settings}) as server:
        try:
            wait_until(is_ready, "MinIO is ready")
            yield url
        finally:
            server.kill()


@pytest.fixture
def bucket(minio, monkeypatch):
    """A new bucket. Nothing of the user's own account is read, and nothing is sent to another address."""
    for name in [name for name in os.environ if name.startswith("AWS_") or name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    for name, value in {
        "AWS_ENDPOINT_URL": minio,
        "AWS_ACCESS_KEY_ID": USER,
        "AWS_SECRET_ACCESS_KEY": PASSWORD,
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "AWS_MAX_ATTEMPTS": "1",
    }.items():
        monkeypatch.setenv(name, value)
    name = uuid4().hex
    with closing(boto3.session.Session().client("s3", endpoint_url=minio)) as s3:
        s3.create_bucket(Bucket=name)
    return f"s3://{name}"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_nodes(node_processes(tmp_path_factory.mktemp("node"), 1, ["--partitions", "4"])) as (node,):
        with Client(node.grpc, timeout=60) as client:
            fill(client, 2_000)
        yield node


@pytest.fixture
def run(node, monkeypatch, capsysbinary):
    return runner_for([node.grpc], monkeypatch, capsysbinary)


@pytest.mark.parametrize("prefix", ["", "/shop/eu 1/"])
def test_every_command(bucket, node, run, tmp_path, monkeypatch, prefix):
    """An encrypted chain is made, verified, restored and pruned."""

    def as_json(command, *options):
        ended = run("backup", command, bucket + prefix, *options, "-o", "json")
        assert ended.code == 0, ended.err
        return json.loads(ended.out)

    (tmp_path / "key").write_text("ab" * 32)
    monkeypatch.setenv("RINGHOLD_BACKUP_KEY_FILE", str(tmp_path / "key"))
    with Client(node.grpc, timeout=60) as client, running_nodes(node_processes(tmp_path, 1)) as (empty,):
        full = as_json("create")
        client.increment("runs")
        increment = as_json("create", "--incremental")
        assert as_json("verify")["chain"] == [increment["id"], full["id"]]
        as_json("restore", "--endpoints", empty.grpc)
        with Client(empty.grpc, timeout=60) as other:
            assert_same_records(list(client.scan()), other)
            assert index_contents(other) == index_contents(client)
    assert as_json("prune", "--keep", "1", "--yes")["removed"] == []
    newest = as_json("create")
    assert as_json("prune", "--keep", "1", "--yes")["removed"] == [increment["id"], full["id"]]
    assert [(each["id"], each["state"]) for each in as_json("list")["backups"]] == [(newest["id"], "complete")]

    store, chunk = open_store(bucket + prefix), f"{newest['id']}/00000-000000.chunk"
    store.write(chunk, store.read(chunk, 100))
    assert f"{chunk} is cut" in run("backup", "verify", bucket + prefix).err


def test_a_listing_has_more_than_one_page(bucket):
    """S3 lists 1,000 objects at a time."""
    store = open_store(bucket)
    for number in range(1_001):
        store.write(f"folder/{number}", b"")
    assert len(list(store.files("folder"))) == 1_001


def test_failures_of_the_server_are_one_line(bucket, run, monkeypatch):
    """A missing bucket, a wrong secret, and a server that is down."""
    failures = [(run("backup", "create", f"{bucket}-missing"), "NoSuchBucket")]
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "a-wrong-one")
    failures.append((run("backup", "list", bucket), "SignatureDoesNotMatch"))
    monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{free_ports(1)[0]}")
    failures.append((run("backup", "verify", bucket), "Could not connect"))
    for ended, cause in failures:
        assert (ended.code, ended.err.count("\n"), cause in ended.err) == (1, 1, True), ended.err
