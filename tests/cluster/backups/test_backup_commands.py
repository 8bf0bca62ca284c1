"""`ringhold backup` and `export --consistent`, with real nodes. tests/external/backup has the kills, and S3."""

import json
import shutil
from contextlib import ExitStack, nullcontext
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest
from support.backups import (
    TTL_S,
    archived,
    assert_no_hole,
    assert_same_records,
    entries_in_hex,
    fill,
    handmade_backup,
    index_contents,
    ordered_writer,
    records_in,
)
from support.command_line import runner_for
from support.nodes import node_processes, running_nodes
from support.transcripts import check_transcript

from ringhold import AccessDenied, Client, DeleteUser, Grant, Right, Role
from ringhold.api import backup
from ringhold.api.backup import creating, restoring, selection, workers
from ringhold.api.backup.stores import DirectoryStore
from ringhold.api.bulk import ExportInterrupted, export_file, exporting

pytestmark = pytest.mark.long

ROOT = Path(__file__).resolve().parents[3]
FIXTURE = ROOT / "tests" / "releases" / "fixtures" / "backup-format-1"
RECORDS = 1_000


@pytest.fixture
def client(shared_one):
    with Client(shared_one.grpc, timeout=60) as client:
        for index in client.list_indexes():
            if index.name != "by_age":
                client.drop_index(index.name, wait=True)
        client.delete_range(whole_cluster=True)
        fill(client, RECORDS)
        yield client


@pytest.fixture
def run(shared_one, monkeypatch, capsysbinary):
    return runner_for([shared_one.grpc], monkeypatch, capsysbinary)


@pytest.fixture
def target(tmp_path):
    """An empty cluster with another engine and number of partitions."""
    with running_nodes(node_processes(tmp_path / "target", 1, ["--partitions", "2", "--engine", "rocksdb"])) as (node,):
        yield node


def as_json(run, *arguments):
    timeout = ("--timeout", "60") if arguments[0] in ("create", "restore") else ()
    ended = run("backup", *map(str, arguments), *timeout, "-o", "json")
    assert ended.code == 0, ended.err
    return json.loads(ended.out)


def test_a_chain_is_restored_into_another_kind_of_cluster(client, run, target, tmp_path):
    """With all records, versions, TTLs and indexes. The increment has 1 % of changes, and at most 5 % of the bytes."""
    place, key = tmp_path / "backups", ("--key-file", FIXTURE / "backup.key")
    full = as_json(run, "create", place, "--incremental", *key)
    client.touch("user/000001", 5 * TTL_S)
    client.touch("user/000004", None)
    client.set("user/000005", client.get("user/000005").value, indexes={"tag": "other"})
    client.patch("user/000007", {"age": 99})
    client.delete_range(start="user/000020", end="user/000025")
    client.set("last", "")
    last_version = client.delete("last")
    increment = as_json(run, "create", place, "--incremental", *key)
    assert (full["parent"], increment["parent"], increment["records"]) == (None, full["id"], RECORDS - 3)
    assert increment["bytes"] <= 0.05 * full["bytes"]
    assert as_json(run, "verify", place, *key)["chain"] == [increment["id"], full["id"]]
    assert client.admin.status().last_backup.name == increment["id"]

    assert "--no-encryption" in run("backup", "create", str(place)).err
    restored = as_json(run, "restore", place, *key, "--endpoints", target.grpc)
    assert (restored["records"], restored["renumbered"], restored["indexes"]) == (RECORDS - 3, 0, 1)
    with Client(target.grpc, timeout=60) as other:
        assert_same_records(list(client.scan()), other)
        assert index_contents(other) == index_contents(client)
        assert other.set("last", "") > last_version
    again = as_json(run, "create", place, "--incremental", "--new-cluster", *key, "--endpoints", target.grpc)
    assert again["parent"] is None
    assert as_json(run, "prune", place, "--keep", 1, "--all-clusters", "--yes")["removed"] == [
        increment["id"],
        full["id"],
    ]
    assert [each["id"] for each in as_json(run, "list", place)["backups"]] == [again["id"]]


def test_the_first_format_is_restored_with_its_users(run, target, tmp_path):
    """Into a cluster with its own administrator, who keeps all rights. Nobody can be locked out.

    Later releases must read this backup (P14), so it is never written again.
    """
    expected = json.loads((FIXTURE / "expected.json").read_text())
    restore = (
        "restore",
        str(FIXTURE / "backups"),
        "--key-file",
        str(FIXTURE / "backup.key"),
        "--ttl",
        "remaining",
        "--endpoints",
        target.grpc,
    )
    assert "would lock you out" in run("backup", *restore).err
    with Client(target.grpc, timeout=60) as anybody:
        (tmp_path / "token").write_text(token := anybody.admin.create_user("root", roles=["admin"]))
    restore += ("--token-file", str(tmp_path / "token"))
    with Client(target.grpc, token=token, timeout=60) as root:
        root.admin.create_user("shop", roles=["admin"])
        assert "user shop has different permissions" in run("backup", *restore).err
        assert root.count() == 0
        root.admin.change_access(DeleteUser("shop"))

        assert b"would add user shop (users)" in run("backup", *restore, "--dry-run").out
        before = root.admin.list_access().tokens
        summary = as_json(run, *restore)
        added = [{"id": each.id, "user": each.user} for each in root.admin.list_access().tokens if each not in before]
        assert (summary["users"], summary["added"]) == (1, {"roles": ["users"], "users": ["shop"], "tokens": added})
        found = [
            [each.key.hex(), each.value.hex(), each.version, each.create_version, entries_in_hex(each)]
            for each in root.scan()
        ]
        assert found == expected["records"]
        assert [each.key.decode() for each in root.scan() if each.ttl_s] == expected["expiring"]
        assert [each.key for each in root.find("by_age", 99)] == [b"user/000002"]
        assert root.admin.list_access().roles == (Role("users", (Grant(Right.READ, b"user/"),), 1_000),)
    for user, token in expected["tokens"].items():
        with Client(target.grpc, token=token, timeout=60) as restored:
            assert restored.whoami().user == user
            assert restored.exists("user/000002")
            if user == "shop":
                with pytest.raises(AccessDenied):
                    restored.get("empty")


def test_nothing_is_overwritten_unless_confirmed(client, run, tmp_path):
    """Then a prefix becomes that of the backup, other keys stay, and no version goes back."""
    place = str(tmp_path / "backups")
    made = as_json(run, "create", place)
    before = client.get("user/000011").value
    version = client.set("user/000011", "{}")
    client.set("user/00001x", "{}")
    client.set("other", "stays")
    changed = list(client.scan())
    shutil.copytree(place, tmp_path / "cut")
    max((tmp_path / "cut" / made["id"]).glob("*.chunk")).write_bytes(b"RHBACKUP")
    prefix = ("--prefix", "user/00001")
    for arguments, code, message in [
        ((place,), 1, "is not empty"),
        ((place, *prefix, "--resume"), 1, "has records under this prefix"),
        ((place, *prefix, "--overwrite"), 1, "delete 11 records"),
        ((place, "--prefix", "other", "--overwrite", "--yes"), 1, "no record under this prefix"),
        ((place, "--overwrite", "--dry-run"), 0, ""),
        ((place, "--prefix", "", "--overwrite", "--yes"), 2, "--prefix is empty"),
        ((place, "--id", "nonsense"), 3, "no backup nonsense"),
        ((place, "--key-file", place), 2, "key file"),
        ((str(tmp_path / "cut"), "--overwrite", "--yes"), 1, "is truncated"),
    ]:
        ended = run("backup", "restore", *arguments)
        assert (ended.code, message in ended.err) == (code, True), ended.err
    assert_same_records(changed, client)

    assert as_json(run, "restore", place, *prefix, "--overwrite", "--yes")["records"] == 10
    assert (client.get("user/000011").value, client.get("user/000011").version > version) == (before, True)
    assert (client.exists("user/00001x"), client.exists("other"), client.count()) == (False, True, RECORDS + 3)


@pytest.mark.parametrize("is_finished", [True, False])
def test_no_version_goes_back_from_one_restored_backup_to_another(shared_one, tmp_path, monkeypatch, is_finished):
    """Both have the same highest revision, as when only a quiet partition has changed between them."""
    destination = backup.BackupDestination(tmp_path)

    def restore(version, *, overwrite):
        handmade_backup(destination, [[archived(b"again", version)]], records=1, revision=revision)
        options = backup.RestoreOptions(prefix="again", overwrite=overwrite)
        backup.run_restore(client, backup.plan_restore(client, destination, options))

    with Client(shared_one.grpc, timeout=60) as client:
        revision = client.set("again", "") + 1_000_000
        if not is_finished:
            interrupt_after(monkeypatch, restoring.BackupRestorer, "_wait_for_indexes", 0)
        with nullcontext() if is_finished else pytest.raises(backup.BackupInterrupted):
            restore(revision - 1, overwrite=True)
        assert client.get("again").version == revision - 1
        if is_finished:
            client.delete("again")
        restore(revision - 2, overwrite=not is_finished)
        assert client.get("again").version > revision - 1


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"key": b"unfit/" + bytes(4_096)}, "the key has"),
        ({"value": bytes(2**20 + 1)}, "the value has"),
        ({"entries": tuple(("i", b"%d" % number) for number in range(33))}, "at most 32 index entries"),
        ({"entries": (("é" * 65, b""),)}, "an index name has"),
        ({"entries": (("i", bytes(1_025)),)}, "an index value has"),
        ({"entries": (("by_age", b""),)}, "takes no explicit entries"),
    ],
    ids=["key", "value", "entries", "name", "entry", "declared"],
)
def test_nothing_is_deleted_for_a_backup_that_does_not_fit(shared_one, run, tmp_path, fields, message):
    """As one of a cluster with higher limits. Its largest record fits."""
    unfit = msgspec.structs.replace(archived(b"unfit/"), **fields)
    large = msgspec.structs.replace(archived(b"unfit/z"), value=bytes(2**20), entries=(("i", bytes(100)),))
    handmade_backup(backup.BackupDestination(tmp_path), [[unfit, large]])
    with Client(shared_one.grpc, timeout=60) as client:
        client.create_index("by_age", prefix="user/", fields=["age"])
        version = client.set("unfit/stays", "")
        ended = run("backup", "restore", str(tmp_path), "--prefix", "unfit/", "--overwrite", "--yes")
        assert (ended.code, "would reject" in ended.err, message in ended.err) == (1, True, True), ended.err
        assert [(each.key, each.version) for each in client.scan(prefix="unfit/")] == [(b"unfit/stays", version)]


def test_records_with_many_derived_entries_are_all_restored(client, tmp_path):
    """Together they have more than one command takes."""
    client.create_index("wide", prefix="{wide}", fields=["tags"])
    value = json.dumps({"tags": [f"{number:0900}" for number in range(17)]}).encode()
    records = [msgspec.structs.replace(archived(b"{wide}%02d" % number), value=value) for number in range(40)]
    handmade_backup(destination := backup.BackupDestination(tmp_path), [records], records=40)
    counts = backup.run_restore(
        client, backup.plan_restore(client, destination, backup.RestoreOptions(prefix="{wide}"))
    )
    assert (counts.records, counts.rejected, client.count(prefix="{wide}")) == (40, 0, 40)


@pytest.mark.ci_variants("manifest")
@pytest.mark.parametrize("damaged", ["manifest", "00003-000000.chunk"])
def test_no_increment_builds_on_damage(client, run, tmp_path, damaged):
    """The command says so, and makes a full backup."""
    (tmp_path / as_json(run, "create", tmp_path)["id"] / damaged).write_bytes(b"")
    ended = run("backup", "create", str(tmp_path), "--incremental", "--resume", "--timeout", "60")
    assert (ended.code, f"{damaged} is truncated" in ended.err) == (0, True)
    assert [each["state"] for each in as_json(run, "list", tmp_path)["backups"]] == ["damaged", "complete"]
    assert as_json(run, "verify", tmp_path)["parent"] is None


def interrupt_after(monkeypatch, owner, name, calls):
    """Ctrl-C arrives instead of one call. Returns the arguments of all others."""
    original, seen = getattr(owner, name), []
    numbers = iter(range(1_000_000))

    def counted(*arguments):
        if next(numbers) == calls:
            raise KeyboardInterrupt
        seen.append(arguments)
        return original(*arguments)

    monkeypatch.setattr(owner, name, counted)
    return seen


def test_an_interrupted_increment_is_resumed_at_its_instant(client, tmp_path, monkeypatch):
    """It writes no chunk twice, and has nothing that was written after its start."""
    monkeypatch.setattr(creating, "CHUNK_BYTES", 200)
    destination = backup.BackupDestination(tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr(creating, "CHUNK_BYTES", 5_000)
        backup.create_backup(client, destination)
    client.delete_range(prefix="user/0001")
    fill(client, 20)
    expected = [(each.key, each.version) for each in client.scan()]
    monkeypatch.setattr(workers, "SEGMENTS_IN_FLIGHT", 1)
    written = interrupt_after(monkeypatch, DirectoryStore, "write", 5)
    with pytest.raises(backup.BackupInterrupted, match="--resume"):
        backup.create_backup(client, destination, backup.BackupOptions(incremental=True))
    client.delete_range(prefix="user/")
    backup.create_backup(client, destination, backup.BackupOptions(resume=True))
    assert [(each.key, each.version) for each in records_in(destination)] == expected
    assert len(backup.verify_backup(destination)) == 2
    chunks = [name for _, name, _ in written if name.endswith(".chunk")]
    assert len(chunks) == len(set(chunks))


def test_an_interrupted_restore_is_resumed(client, tmp_path, monkeypatch):
    """From the same backup, even if there is a newer one by then, and with the batches that it has written last."""
    destination, expected = backup.BackupDestination(tmp_path), list(client.scan())
    backup.create_backup(client, destination)
    monkeypatch.setattr(selection, "BATCH_RECORDS", 100)
    monkeypatch.setattr(workers, "SEGMENTS_IN_FLIGHT", 1)
    batches = interrupt_after(monkeypatch, restoring.BackupRestorer, "_write_batch", 4)
    with pytest.raises(backup.BackupInterrupted, match="--resume"):
        backup.run_restore(client, backup.plan_restore(client, destination, backup.RestoreOptions(overwrite=True)))
    backup.create_backup(client, destination, backup.BackupOptions(during_restore=True))
    with pytest.raises(backup.RestoreRefused, match="unfinished"):
        backup.plan_restore(client, destination)
    counts = backup.run_restore(client, backup.plan_restore(client, destination, backup.RestoreOptions(resume=True)))
    assert_same_records(expected, client, with_versions=False)
    assert counts.records == len(expected) == sum(len(batch) for *_, batch in batches[4:])
    assert batches[-1][-1] == batches[3][-1]


def test_a_consistent_export_has_one_instant(client, run, tmp_path, monkeypatch):
    """Also after it was resumed, and it has the same records as any other export."""

    def lines(text):
        return sorted(
            (each["key"], each["value"], each.get("indexes"), "ttl_s" in each)
            for each in map(json.loads, text.splitlines())
        )

    for keys in (("--prefix", "user/00001"), ("--from", "user/000500", "--to", "user/000507")):
        assert lines(run("export", "-", "--no-consistent", *keys).out) == lines(run("export", "-", *keys).out) != []
    expected, file = lines(run("export", "-", "--prefix", "user/").out), tmp_path / "all.jsonl"
    monkeypatch.setattr(exporting, "CHECKPOINT_INTERVAL_BYTES", 1)
    interrupt_after(monkeypatch, exporting, "json_lines", 1)
    with pytest.raises(ExportInterrupted):
        export_file(client, file, prefix="user/")
    client.delete_range(whole_cluster=True)
    assert run("export", str(file), "--prefix", "user/", "--resume", "--no-consistent").code == 2
    export_file(client, file, prefix="user/", resume=True)
    assert lines(file.read_text()) == expected


@pytest.mark.exhaustive
def test_the_runbook(target, tmp_path):
    """Each command of the restore prints what the page says."""
    shutil.copytree(FIXTURE, tmp_path, dirs_exist_ok=True)
    page = ROOT / "docs" / "operate" / "backup.md"
    check_transcript(page, target, tmp_path, "Restore a cluster", "Recover deleted or overwritten records")


@pytest.mark.exhaustive
def test_no_hole_while_a_node_dies_and_another_joins(tmp_path):
    """A writer sets key 1, then key 2, and so on. Each backup has the first of these, up to its start at least."""
    nodes = node_processes(tmp_path / "cluster", 3, ["--partitions", "8"])
    (joiner,) = node_processes(tmp_path / "cluster", 1, ["--seeds", nodes[1].http])
    joiner = replace(joiner, name="node-4", data_dir=tmp_path / "cluster" / "node-4")
    endpoints, destination = [node.grpc for node in nodes], backup.BackupDestination(tmp_path / "backups")

    def check_backup():
        at_least = len(written)
        backup.create_backup(client, destination, backup.BackupOptions(incremental=True))
        assert_no_hole([each.key for each in records_in(destination)], at_least)

    with ExitStack() as stack:
        stack.enter_context(running_nodes(nodes))
        client = stack.enter_context(Client(endpoints, timeout=60))
        stack.callback(lambda: joiner.is_running and joiner.kill())
        written = stack.enter_context(ordered_writer(endpoints))
        check_backup()
        joiner.start()
        joiner.wait_until_ready()
        check_backup()
        nodes[0].kill()
        for _ in range(3):
            check_backup()
    backup.verify_backup(destination)
