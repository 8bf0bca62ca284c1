"""The commands against MinIO, a real server with the API of S3. `make backup-test` runs this file."""

import json
import os
import re
import subprocess
import sys
import time
import urllib.request
from collections import defaultdict
from contextlib import ExitStack, closing, contextmanager, suppress
from datetime import timedelta
from functools import partial
from itertools import count
from pathlib import Path
from urllib.error import HTTPError
from uuid import uuid4

import boto3
import pytest
from external.backup.faulty_proxy import BREAK_OFF, CHUNKED, HANG_UP, faulty_proxy
from support.backups import assert_same_records, fill, flip_bit, index_contents
from support.command_line import runner_for
from support.nodes import node_processes, running_nodes, wait_until
from support.ports import free_ports

from ringhold import Client, ReadOnly
from ringhold.api import backup
from ringhold.api.backup import BackupDamaged
from ringhold.api.backup import s3 as s3_store
from ringhold.api.backup.continuous.moments import time_text
from ringhold.api.backup.destination import open_store

PAGE = Path(__file__).parents[3] / "docs" / "operate" / "backup.md"
USER, PASSWORD = "ringhold-test", "not-a-secret"


@pytest.fixture(scope="module")
def minio_folder(tmp_path_factory):
    return tmp_path_factory.mktemp("minio")


@pytest.fixture(scope="module")
def minio(minio_folder):
    """The URL of a server on loopback."""
    (port,) = free_ports(1)
    settings = {"MINIO_ROOT_USER": USER, "MINIO_ROOT_PASSWORD": PASSWORD, "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
    command = ["minio", "server", "--quiet", "--address", f"127.0.0.1:{port}", str(minio_folder / "objects")]
    opener, url = urllib.request.build_opener(urllib.request.ProxyHandler({})), f"http://127.0.0.1:{port}"

    def is_ready():
        assert server.poll() is None
        with suppress(OSError):
            try:
                with opener.open(f"{url}/minio/health/cluster", timeout=2):
                    return True
            except HTTPError as error:
                error.close()
        return False

    with subprocess.Popen(command, env={"PATH": os.environ["PATH"], "HOME": str(minio_folder), **settings}) as server:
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
    with root_client("s3", minio) as s3:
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
    assert f"{chunk} is truncated" in run("backup", "verify", bucket + prefix).err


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


@pytest.fixture
def succeed(run, bucket):
    """Runs a command on the bucket, and returns its JSON."""

    def as_json(command, *options):
        timeout = ("--timeout", "60") if command in ("create", "restore", "freeze", "promote") else ()
        ended = run("backup", command, bucket, *options, *timeout, "-o", "json")
        assert ended.code == 0, ended.err
        return json.loads(ended.out)

    return as_json


@pytest.fixture
def spoil(minio, bucket, monkeypatch):
    """Puts a `faulty_proxy` between the commands and MinIO."""
    with ExitStack() as stack:
        yield lambda faults: monkeypatch.setenv("AWS_ENDPOINT_URL", stack.enter_context(faulty_proxy(minio, faults)))


@pytest.fixture
def short_pauses(monkeypatch):
    monkeypatch.setattr(s3_store, "FIRST_PAUSE_S", 0.005)


@pytest.fixture
def little_patience(monkeypatch):
    """A busy machine may make only one attempt in this time."""
    monkeypatch.setattr(s3_store, "PATIENCE_S", 0.5)
    monkeypatch.setattr(s3_store, "LONE_FAILURES_MAX", 1)


def root_client(service, minio):
    credentials = {"aws_access_key_id": USER, "aws_secret_access_key": PASSWORD, "region_name": "us-east-1"}
    return closing(boto3.session.Session(**credentials).client(service, endpoint_url=minio))


@contextmanager
def documented_rights(command, minio, bucket):
    """Credentials of MinIO that allow only what the manual lists for a command."""
    (row,) = (line for line in PAGE.read_text().splitlines() if f"`{command}`" in line and "s3:ListBucket" in line)
    name = bucket.replace("s3://", "arn:aws:s3:::")
    statement = {"Effect": "Allow", "Action": re.findall(r"s3:\w+", row), "Resource": [name, f"{name}/*"]}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    with root_client("sts", minio) as sts:
        given = sts.assume_role(RoleArn="arn:minio:iam:::role/any", RoleSessionName="test", Policy=policy)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_ACCESS_KEY_ID", given["Credentials"]["AccessKeyId"])
        patch.setenv("AWS_SECRET_ACCESS_KEY", given["Credentials"]["SecretAccessKey"])
        patch.setenv("AWS_SESSION_TOKEN", given["Credentials"]["SessionToken"])
        yield


def test_the_documented_permissions_are_enough(minio, bucket, run, succeed):
    """`create` needs no permission to delete, not even to give an increment up. A lost manifest is still noticed."""
    store = open_store(bucket)
    with documented_rights("create", minio, bucket):
        succeed("create")
        first = succeed("create")
        store.write(f"{first['id']}/00000-000000.chunk", b"")
        full = succeed("create", "--incremental", "--resume")
        increment = succeed("create", "--incremental", "--resume")
        assert "AccessDenied" in run("backup", "prune", bucket, "--keep", "1", "--yes").err
    with documented_rights("verify", minio, bucket):
        assert succeed("verify")["chain"] == [increment["id"], full["id"]]
        succeed("restore", "--overwrite", "--dry-run")
    store.remove(increment["id"], ["manifest"])
    assert "manifest is missing" in run("backup", "verify", bucket).err
    succeed("create")
    with documented_rights("prune", minio, bucket):
        assert increment["id"] in succeed("prune", "--keep", "1", "--yes")["removed"]
    assert list(store.files(increment["id"])) == []


def test_a_bucket_with_versions_shows_no_pruned_backup(minio, bucket, run, succeed):
    """MinIO goes on listing its folder."""
    with root_client("s3", minio) as s3:
        s3.put_bucket_versioning(Bucket=bucket.removeprefix("s3://"), VersioningConfiguration={"Status": "Enabled"})
    old = succeed("create")["id"]
    new = succeed("create")["id"]
    assert [succeed("prune", "--keep", "1", "--yes")["removed"] for _ in range(2)] == [[old], []]
    assert [each["id"] for each in succeed("list")["backups"]] == [new]
    assert f"has no backup {old}" in run("backup", "verify", bucket, "--id", old).err


@pytest.mark.usefixtures("little_patience")
@pytest.mark.parametrize("position", [100, -100], ids=["first block", "last block"])
def test_a_chunk_that_rots_on_the_server_leads_to_a_full_backup(minio_folder, bucket, node, run, succeed, position):
    """Until then, the older backup is not pruned."""
    succeed("create")
    with Client(node.grpc, timeout=60) as client:
        for number in range(2):  # a chunk with two blocks of MinIO
            client.set(f"{{large}}{number}", os.urandom(800_000))
        rotten = succeed("create")["id"]
        client.delete_range(prefix="{large}")
    (part,) = (minio_folder / "objects" / bucket.removeprefix("s3://") / rotten).glob("*.chunk/*/part.1")
    flip_bit(part, position)
    verified = run("backup", "verify", bucket)
    assert (verified.code, f"{rotten}/{part.parents[1].name} is damaged" in verified.err) == (1, True), verified.err
    assert succeed("prune", "--keep", "1", "--yes")["removed"] == []
    assert succeed("create", "--incremental", "--resume")["parent"] is None
    assert rotten in succeed("prune", "--keep", "1", "--yes")["removed"]


def archiving(backup_ids, suffix):
    """Answers reads of these backups' files as S3 does after a lifecycle rule has moved them to Glacier."""

    def fault_for(request):
        *_, folder, name = request.path.split("/")
        is_archived = request.command == "GET" and folder in backup_ids and name.endswith(suffix)
        return (403, "InvalidObjectState") if is_archived else None

    return fault_for


def test_archived_chunks_lead_to_a_full_backup_and_are_no_damage(bucket, run, succeed, spoil):
    """By default, a lifecycle rule leaves small objects such as manifests where they are."""
    oldest, base, increment = (succeed("create", *options)["id"] for options in ((), (), ("--incremental",)))
    spoil(archiving([base], ".chunk"))
    for command in (["verify"], ["prune", "--keep", "1", "--yes"]):
        ended = run("backup", command[0], bucket, *command[1:])
        assert (ended.code, "lifecycle rule" in ended.err, "damaged" in ended.err) == (1, True, False), ended.err
    assert [each.state for each in backup.list_backups(backup.BackupDestination(bucket))] == ["complete"] * 3

    made = run("backup", "create", bucket, "--incremental", "--resume", "-o", "json")
    assert (made.code, "lifecycle rule" in made.err, "--resume" in made.err) == (0, True, False), made.err
    assert json.loads(made.out)["parent"] is None
    assert succeed("create", "--incremental")["parent"] == json.loads(made.out)["id"]
    assert succeed("prune", "--keep", "4", "--yes")["removed"] == [oldest]
    assert set(succeed("prune", "--keep", "1", "--yes")["removed"]) == {base, increment}


@pytest.mark.parametrize("options", [(), ("--incremental", "--resume")], ids=["full", "incremental"])
def test_backups_continue_when_all_files_are_archived(bucket, run, succeed, spoil, options):
    """`prune` does not know what an archived manifest depends on, so it removes nothing."""
    archived = [succeed("create")["id"], succeed("create", "--incremental")["id"]]
    spoil(archiving(archived, ""))
    made = succeed("create", *options)
    assert succeed("verify")["chain"] == [made["id"]]
    pruned = run("backup", "prune", bucket, "--keep", "1", "--yes")
    assert (pruned.code, "lifecycle rule" in pruned.err) == (1, True), pruned.err
    spoil(lambda _request: None)
    assert [each.state for each in backup.list_backups(backup.BackupDestination(bucket))] == ["complete"] * 3


def test_an_older_backup_does_not_stand_in_for_an_archived_one(bucket, run, succeed, spoil):
    """Restoring the time of an archived backup fails with the cause, even if an older backup can be read."""
    for _ in range(3):
        succeed("create")
    _, wanted, newest = backup.list_backups(backup.BackupDestination(bucket))
    spoil(archiving([wanted.id], ""))
    options = ("--overwrite", "--dry-run")
    ended = run("backup", "restore", bucket, "--at", time_text(wanted.manifest.created_ms), *options)
    assert (ended.code, "lifecycle rule" in ended.err) == (1, True), ended
    assert newest.id in json.dumps(succeed("restore", "--at", "latest", *options))


def test_a_reply_needs_no_length(bucket, succeed, spoil):
    made = succeed("create")
    spoil(lambda request: CHUNKED if request.command == "GET" else None)
    assert succeed("verify")["chain"] == [made["id"]]
    store = open_store(bucket)
    store.write("a/b", b"12345")
    assert [store.read("a/b", bytes_max) for bytes_max in (3, 5, 9)] == [b"123", b"12345", b"12345"]


def test_a_missing_object_counts_as_removed(bucket, spoil):
    """Google Cloud Storage answers 404 for it. A missing bucket is still an error."""
    spoil(lambda _request: (404, "NoSuchKey"))
    open_store(bucket).remove("a", ["b", "c"])
    spoil(lambda _request: (404, "NoSuchBucket"))
    with pytest.raises(backup.DestinationFailed, match="NoSuchBucket"):
        open_store(bucket).remove("a", ["b"])


@pytest.mark.usefixtures("short_pauses")
@pytest.mark.parametrize(
    "code", ["PriorRequestNotComplete", "RequestTimeout", "Throttling", "RequestLimitExceeded", "BadDigest"]
)
def test_what_botocore_calls_temporary_is_repeated(bucket, spoil, code):
    faults = iter([(400, code)] * 3)
    spoil(lambda _request: next(faults, None))
    open_store(bucket).write("a/b", b"content")
    assert open_store(bucket).read("a/b", 9) == b"content"


@pytest.mark.parametrize("problem", ["expired", "no program", "no token file"])
def test_bad_credentials_are_a_failure_of_the_destination(bucket, monkeypatch, tmp_path, problem):
    """boto3 raises built-in exceptions for these."""
    if problem == "expired":
        monkeypatch.setenv("AWS_CREDENTIAL_EXPIRATION", "2020-01-01T00:00:00Z")
    else:
        monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    if problem == "no program":
        (tmp_path / "config").write_text(f"[default]\ncredential_process = {tmp_path / 'missing'}\n")
        monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    if problem == "no token file":
        monkeypatch.setenv("AWS_ROLE_ARN", "arn:aws:iam::000000000000:role/any")
        monkeypatch.setenv("AWS_WEB_IDENTITY_TOKEN_FILE", str(tmp_path / "missing"))
    with pytest.raises(backup.DestinationFailed, match="check the AWS credentials"):
        open_store(bucket).directories()


def test_a_new_key_leads_to_a_full_backup(succeed, tmp_path):
    """The old one still opens the old backup."""
    made = {}
    for digit in "ab":
        (tmp_path / digit).write_text(digit * 64)
        made[digit] = succeed("create", "--incremental", "--resume", "--key-file", str(tmp_path / digit))["id"]
    for digit, backup_id in made.items():
        assert succeed("verify", "--id", backup_id, "--key-file", str(tmp_path / digit))["chain"] == [backup_id]


@pytest.mark.usefixtures("short_pauses")
@pytest.mark.parametrize("fault", [BREAK_OFF, HANG_UP, (503, "SlowDown")], ids=str)
def test_every_kind_of_request_is_repeated(node, succeed, spoil, fault):
    """Each second request for a path fails, except the one by which a command finds the server."""
    requests = defaultdict(count)
    spoil(lambda request: fault if next(requests[request.path]) % 2 and "prefix=&" not in request.path else None)
    with Client(node.grpc, timeout=60) as client:
        expected = list(client.scan())
        old = succeed("create")
        succeed("create")
        assert succeed("prune", "--keep", "1", "--yes")["removed"] == [old["id"]]
        succeed("restore", "--overwrite", "--yes")
        assert_same_records(expected, client, with_versions=False)


def store_with_faults(bucket, spoil, faults):
    """Each download of `backup/chunk` takes one of the faults, as long as there are any."""
    for name in ("backup/chunk", "backup/other"):
        open_store(bucket).write(name, b"content")
    spoil(lambda request: faults.pop() if faults and request.path.endswith("/chunk") else None)
    store = open_store(bucket)
    assert store.directories() == ["backup"]
    return store


@pytest.mark.parametrize("fault", [BREAK_OFF, (503, "SlowDownRead")], ids=str)
def test_many_failed_downloads_of_one_chunk_are_no_damage(bucket, spoil, monkeypatch, fault):
    monkeypatch.setattr(s3_store, "PAUSE_S_MAX", 0.005)
    faults = [fault] * 12
    assert (store_with_faults(bucket, spoil, faults).read("backup/chunk", 100), faults) == (b"content", [])


@pytest.mark.usefixtures("little_patience")
def test_a_damaged_object_is_waited_for_once(bucket, spoil):
    faults = [BREAK_OFF] * 100
    store = store_with_faults(bucket, spoil, faults)
    with pytest.raises(BackupDamaged):
        store.read("backup/chunk", 100)
    del faults[1:]
    with pytest.raises(BackupDamaged):
        store.read("backup/chunk", 100)


def test_a_minute_of_503_is_waited_out(succeed, spoil):
    """It is not taken for damage, although MinIO has the same code for both."""
    full = succeed("create")
    began = []

    def outage(request):
        if request.path.endswith(".chunk"):
            began.append(time.monotonic())
        return (503, "SlowDownRead") if began and time.monotonic() < began[0] + 60 else None

    spoil(outage)
    assert succeed("create", "--incremental")["parent"] == full["id"]
    assert began[-1] >= began[0] + 60


def test_a_lasting_outage_is_a_failure(bucket, run, succeed, spoil, monkeypatch):
    """The backup can be resumed."""
    monkeypatch.setattr(s3_store, "PATIENCE_S", 0.5)
    spoil(lambda request: (503, "SlowDown") if request.path.endswith(".chunk") else None)
    ended = run("backup", "create", bucket)
    assert (ended.code, "trying again" in ended.err, "--resume" in ended.err) == (1, True, True), ended.err
    spoil(lambda _: None)
    assert [succeed("create", "--resume")["id"]] == [each["id"] for each in succeed("list")["backups"]]


def test_the_setting_for_servers_that_reject_checksums(bucket, run, succeed, spoil, monkeypatch):
    """The error names it, and with it no request has a checksum."""
    spoil(lambda request: (501, "NotImplemented") if "checksum" in str(request.headers).lower() else None)
    assert "AWS_REQUEST_CHECKSUM_CALCULATION=when_required" in run("backup", "create", bucket).err
    monkeypatch.setenv("AWS_REQUEST_CHECKSUM_CALCULATION", "when_required")
    assert succeed("create")["id"] == succeed("verify")["id"]


@pytest.fixture
def start(minio, bucket, tmp_path, monkeypatch):
    """Starts a command as a process, with a key and only its documented rights. So none of them may delete."""
    (tmp_path / "key").write_text("ab" * 32)
    monkeypatch.setenv("RINGHOLD_BACKUP_KEY_FILE", str(tmp_path / "key"))

    def start_process(command, node, *options):
        words = [Path(sys.executable).with_name("ringhold"), "backup", command, bucket, *options]
        with documented_rights(command, minio, bucket):
            process = stack.enter_context(subprocess.Popen([*words, "--endpoints", node.grpc, "--timeout", "60"]))
        stack.callback(process.kill)
        return process

    with ExitStack() as stack:
        yield start_process


@pytest.fixture
def clusters(tmp_path):
    """A source with records and an empty target, each as its node and a client."""
    (old,) = node_processes(tmp_path / "old", 1, ["--partitions", "2"])
    (new,) = node_processes(tmp_path / "new", 1, ["--partitions", "4"])
    with running_nodes([old, new]), Client(old.grpc, timeout=60) as source, Client(new.grpc, timeout=60) as target:
        fill(source, 200)
        yield (old, source), (new, target)


def points_of(client):
    return client.admin.status().continuous_backup


def wait_for_point(client):
    """Returns the time of one that has all writes so far. The very next one may have been taken before them."""
    time_ms = time.time() * 1000
    for _ in range(2):
        wait_until(lambda after=time_ms: (now := points_of(client)) and now.last_point_ms > after, "a point is stored")
        time_ms = points_of(client).last_point_ms
    return time_ms


def kill(process):
    assert process.poll() is None
    process.kill()
    process.wait()


def test_an_archived_series_blocks_only_its_own_points(bucket, clusters, start, run, succeed, spoil):
    """A later full backup and its restore points are verified, restored and continued."""
    (old, source), (new, target) = clusters

    def follow_briefly():
        archiver = start("follow", old, "--every", "300ms")
        source.increment("rounds")
        moment = time_text(wait_for_point(source))
        kill(archiver)
        return moment

    early = follow_briefly()
    destination = backup.BackupDestination(bucket)
    archived = [each.id for each in (*backup.list_backups(destination), *backup.list_series(destination))]
    succeed("create", "--endpoints", old.grpc)
    follow_briefly()
    spoil(archiving(archived, ""))
    succeed("verify")
    follow_briefly()
    succeed("restore", "--at", "latest", "--endpoints", new.grpc)
    assert_same_records(list(source.scan()), target, with_versions=False)
    refused = run("backup", "restore", bucket, "--at", early, "--overwrite", "--dry-run", "--endpoints", new.grpc)
    assert (refused.code, "lifecycle rule" in refused.err) == (1, True), refused.err


def test_points_of_killed_archivers_are_restored_and_pruned(minio, bucket, clusters, start, run, succeed, monkeypatch):
    """No kill leaves a gap. Pruning takes the points before the backup that stays, and a cut file is named."""
    (old, source), (new, target) = clusters
    states = {}

    def change_and_follow():
        source.delete(f"user/{len(states):06}")
        archiver = start("follow", old, "--every", "300ms")
        source.increment("rounds")
        states[time_text(wait_for_point(source))] = list(source.scan())
        kill(archiver)

    def assert_restores(moment):
        with documented_rights("restore", minio, bucket):
            succeed("restore", "--at", moment, "--overwrite", "--yes", "--endpoints", new.grpc)
        assert_same_records(states[moment], target, with_versions=False)

    change_and_follow()
    change_and_follow()
    (base,) = succeed("list")["backups"]
    succeed("create", "--endpoints", old.grpc)
    change_and_follow()
    with documented_rights("verify", minio, bucket):
        assert run("backup", "list", bucket).out.count(b"points from") == 1
        assert b"points up to" in run("backup", "verify", bucket, "--id", base["id"]).out
    for moment in states:
        assert_restores(moment)

    destination = backup.BackupDestination(bucket)
    *_, last_series = backup.list_series(destination)
    monkeypatch.setattr(backup, "prunable_series", partial(backup.prunable_series, abandoned_after=timedelta(0)))
    with documented_rights("prune", minio, bucket):
        assert base["id"] in succeed("prune", "--keep", "1", "--yes")["removed"]
    (left,) = backup.list_series(destination)
    assert (left.id, left.size, left.restorable[0].points) == (last_series.id, last_series.size, last_series.points)
    assert run("backup", "restore", bucket, "--at", min(states), "--endpoints", new.grpc).code == 3
    assert_restores(max(states))

    changes = f"{last_series.id}/000000-000000.changes"
    destination.store.write(changes, destination.store.read(changes, 50))
    verified = run("backup", "verify", bucket)
    assert (verified.code, changes in verified.err) == (1, True), verified.err


def test_a_standby_that_only_reads_the_bucket_is_promoted(minio, bucket, clusters, start, succeed, spoil):
    """It is killed on the way, and the server refuses each fifth upload. No write is missing after the move."""
    (old, source), (new, target) = clusters
    uploads = count(1)
    spoil(lambda request: (503, "SlowDown") if request.command == "PUT" and next(uploads) % 5 == 0 else None)
    start("follow", old, "--every", "300ms")
    wait_for_point(source)
    standby = start("restore", new, "--follow")
    wait_until(lambda: (now := points_of(target)) and now.standby_point_ms, "the standby is filled")
    with pytest.raises(ReadOnly):
        target.set("own", "write")
    kill(standby)
    source.delete_range(prefix="user/00001")
    source.set("meanwhile", "written")
    standby = start("restore", new, "--follow")
    wait_until(lambda: target.exists("meanwhile"), "the standby has continued")

    source.set("last", "write")
    for command, node in (("freeze", old), ("promote", new)):
        with documented_rights(command, minio, bucket):
            succeed(command, "--endpoints", node.grpc)
    assert standby.wait(60) == 0
    assert_same_records(list(source.scan()), target)
    assert index_contents(target) == index_contents(source)
    target.set("own", "write")
