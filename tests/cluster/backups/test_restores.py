"""A restore that reports success has brought back every record and index (P20), with all of its options."""

import json
from contextlib import suppress
from dataclasses import replace
from itertools import count
from urllib.request import Request, urlopen

import msgspec
import pytest
from support.backups import archived, handmade_backup
from support.command_line import runner_for
from support.nodes import node_processes, running_nodes, wait_until

from ringhold import Client, Conflict, DuplicateValue, Set
from ringhold.api import backup
from ringhold.api.backup import restoring, retrier, selection, workers
from ringhold.api.backup.contents import ArchivedIndex, ArchivedRecord
from ringhold.api.client._blocking.backups import BackupCalls
from ringhold.api.errors import Reason, error_for
from ringhold.core.wire.restore_positions import position_key
from ringhold.ring.topology import QUOTAS_MAX

pytestmark = pytest.mark.long

RECORDS = {b"r/%02d" % number: b'{"n": %d}' % number for number in range(40)}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """Its own, because the tests restore all keys, and change the health."""
    flags = ["--partitions", "4", "--replication-factor", "1"]
    with running_nodes(node_processes(tmp_path_factory.mktemp("restores"), 1, flags)) as (node,):
        yield node


@pytest.fixture
def client(node):
    with Client(node.grpc, timeout=60) as client:
        client.delete_range(whole_cluster=True)
        for index in client.list_indexes():
            client.drop_index(index.name, wait=True)
        client.batch([Set(key, value) for key, value in RECORDS.items()])
        yield client


@pytest.fixture
def run(node, monkeypatch, capsysbinary):
    return runner_for([node.grpc], monkeypatch, capsysbinary)


@pytest.fixture
def destination(tmp_path):
    return backup.BackupDestination(tmp_path)


@pytest.fixture
def restore(run, tmp_path):
    """Runs the command, and checks its exit code and a text in its messages. Returns its summary, if it has one."""

    def restore(*flags, code=0, says=""):
        ended = run("backup", "restore", str(tmp_path), *flags, "--yes", "--timeout", "60", "-o", "json")
        assert (ended.code, says in ended.err) == (code, True), ended.err
        return json.loads(ended.out or "null")

    return restore


@pytest.fixture
def before_batch(monkeypatch):
    """Lets something happen before the batch with a number. Batches have five records, and are written in turn."""
    monkeypatch.setattr(selection, "BATCH_RECORDS", 5)
    monkeypatch.setattr(workers, "SEGMENTS_IN_FLIGHT", 1)
    original = restoring.BackupRestorer._write_batch

    def arrange(number, action):
        numbers = count()

        def write_batch(*arguments):
            if next(numbers) == number:
                action()
            original(*arguments)

        monkeypatch.setattr(restoring.BackupRestorer, "_write_batch", write_batch)

    return arrange


def interrupt(*_arguments, **_options):
    raise KeyboardInterrupt


def values(client, prefix=""):
    return {each.key: each.value for each in client.scan(prefix=prefix)}


def states(client):
    return {each.name: each.state for each in client.list_indexes()}


def declare_unique(client, prefix="r/"):
    client.create_index("n", prefix=prefix, fields=["n"], unique=True)


def test_a_resumed_restore_brings_back_what_was_deleted_behind_its_position(client, destination, restore, before_batch):
    """These records get higher versions than they had before their deletion. The others keep those of the backup."""
    version = 10**9
    records = [ArchivedRecord(key, value, version, 1) for key, value in RECORDS.items()]
    handmade_backup(destination, [records], records=40, revision=version)
    before_batch(3, interrupt)
    restore("--prefix", "r/", "--overwrite", code=130)
    assert client.delete_range(prefix="r/") == 15
    restore("--prefix", "r/", code=1, says="--resume")
    assert restore("--prefix", "r/", "--resume")["records"] == 40
    assert values(client) == RECORDS
    assert [each.version > version for each in client.scan()] == [True] * 15 + [False] * 25


def test_a_half_restored_cluster_does_not_pass_for_a_whole_one(node, client, destination, restore, run, before_batch):
    def page(path):
        with urlopen(Request(f"http://{node.http}{path}", headers={"Accept": "text/html"})) as answer:
            return answer.read().decode()

    whole = backup.create_backup(client, destination)
    before_batch(3, interrupt)
    restore("--prefix", "r/", "--overwrite", code=130)
    health = run("health")
    assert (health.code, f"{whole.id} with --prefix 'r/'".encode() in health.out) == (1, True)
    assert b"--resume" in run("doctor", "cluster").out
    assert "\nringhold_unfinished_restores 1" in page("/metrics")
    assert "but a restore is unfinished" in page("/")
    for _ in range(5):  # more often than the cluster has room for instants
        with pytest.raises(backup.RestoreUnfinished):
            backup.create_backup(client, destination)
    assert len(destination.backups()) == 1
    assert run("backup", "create", str(destination), "--during-restore", "--timeout", "60").code == 0
    restore("--overwrite", code=1, says="this backup may lack records")
    restore("--overwrite", "--id", destination.finished().id, says="this backup may lack records")
    assert client.admin.status().problems == ()


def test_the_position_of_the_earlier_release_is_resumed(client, destination, restore):
    made = backup.create_backup(client, destination)
    client.delete_range(prefix="r/1")
    old = {"backup_id": made.id, "new_indexes": [], "indexes_last": True, "next_segment": 2, "last_keys": {1: b"r/2"}}
    client.set(position_key(b"r/"), msgspec.msgpack.encode(old))
    assert restore("--prefix", "r/", "--resume")["records"] == 40
    assert values(client) == RECORDS


def test_an_interrupted_deletion_goes_on_only_with_overwrite(client, destination, restore, monkeypatch):
    backup.create_backup(client, destination)
    client.set("r/00", "later")
    with monkeypatch.context() as patch:
        patch.setattr(restoring, "delete_records", interrupt)
        restore("--overwrite", code=130)
    restore(code=1, says="unfinished")
    restore("--resume", code=1, says="add --overwrite")
    restore("--resume", "--overwrite")
    assert values(client) == RECORDS


@pytest.mark.parametrize("deleted", ["r/", ""])
def test_a_deletion_during_a_restore_is_no_success(client, destination, restore, before_batch, deleted):
    backup.create_backup(client, destination)
    before_batch(3, lambda: client.delete_range(prefix=deleted, whole_cluster=not deleted))
    summary = restore("--overwrite", code=1, says="" if deleted else "position of this restore was deleted")
    if deleted:
        assert summary["vanished"] == 40 - client.count() > 0
    restore("--only-missing")
    assert values(client) == RECORDS


def test_a_restore_stops_if_another_one_takes_over(client, destination, restore, before_batch):
    def begin_another():
        plan = backup.plan_restore(client, destination, backup.RestoreOptions(overwrite=True))
        before_batch(0, interrupt)
        with pytest.raises(backup.BackupInterrupted):
            backup.run_restore(client, plan)

    backup.create_backup(client, destination)
    before_batch(3, begin_another)
    restore("--overwrite", code=1, says="has taken over")
    restore("--resume")
    assert values(client) == RECORDS


def test_a_value_that_a_client_takes_meanwhile_stays_unique(client, destination, restore, before_batch):
    declare_unique(client)
    backup.create_backup(client, destination)
    client.drop_index("n", wait=True)
    before_batch(0, lambda: client.set("r/new", RECORDS[b"r/07"]))
    summary = restore("--overwrite", code=1, says="'r/07' was not restored")
    assert (summary["records"], summary["rejected"], states(client)) == (39, 1, {"n": "READY"})


@pytest.mark.exhaustive
@pytest.mark.parametrize(("odd", "unique"), [(b'{"n": 1}', True), (b'{"n": {}}', False)])
def test_a_backup_with_a_failed_index_loses_no_record(client, destination, restore, odd, unique):
    """Whether or not the cluster has that index. Only if it is ready there, the restore is refused."""
    client.set("r/odd", odd)
    with suppress(Conflict):
        client.create_index("n", prefix="r/", fields=["n"], unique=unique)
    backup.create_backup(client, destination)
    for _ in ("with the index", "without it"):
        summary = restore("--overwrite", says="can't take 1 of the records")
        assert (summary["failed_indexes"], states(client)) == ([], {"n": "FAILED"})
        assert values(client) == RECORDS | {b"r/odd": odd}
        client.drop_index("n", wait=False)
    client.drop_index("n", wait=True)
    client.set("r/odd", "{}")
    client.create_index("n", prefix="r/", fields=["n"], unique=unique)
    restore("--overwrite", code=1, says="would reject")
    assert restore("--only-missing")["kept"] == 41


def test_an_index_whose_name_the_records_have_taken_does_not_keep_a_restore_from_its_end(client, destination, restore):
    record = ArchivedRecord(b"r/a", b"", 1, 1, entries=(("n", b"v"),))
    handmade_backup(destination, [[record]], records=1, indexes=[ArchivedIndex("n", b"r/", ("n",))])
    assert restore("--overwrite", says="has explicit entries")["failed_indexes"] == []
    assert values(client) == {b"r/a": b""}


def test_duplicates_fail_a_restore_unless_their_index_is_known_to_have_failed(destination, restore):
    records = [ArchivedRecord(key, b'{"n": 1}', 1, 1) for key in (b"r/a", b"r/b")]
    handmade_backup(destination, [records], records=2, indexes=[ArchivedIndex("n", b"r/", ("n",), unique=True)])
    assert restore("--overwrite", code=1, says="can't take 1")["failed_indexes"] == ["n"]


@pytest.mark.exhaustive
def test_a_record_with_more_unique_values_than_one_write_claims_is_restored(client, destination, restore):
    record = ArchivedRecord(b"r/a", json.dumps({"n": list(range(128))}).encode(), 1, 1)
    indexes = [ArchivedIndex(f"n{number}", b"r/", ("n",), unique=True) for number in range(9)]
    handmade_backup(destination, [[record]], records=1, indexes=indexes)
    restore("--overwrite")
    assert [client.count_matches(each.name) for each in indexes] == [128] * 9


def test_an_index_keeps_its_rules(client, destination, restore):
    for rules in (1, 2):
        client.create_index(f"n{rules}", prefix="r/", fields=["n"], rules=rules)
    backup.create_backup(client, destination)
    for name in states(client):
        client.drop_index(name, wait=False)
    restore("--overwrite")
    assert {each.name: each.rules for each in client.list_indexes()} == {"n1": 1, "n2": 2}


def test_nothing_is_deleted_if_the_name_of_an_index_is_taken(client, destination, restore):
    declare_unique(client)
    backup.create_backup(client, destination)
    client.drop_index("n", wait=True)
    client.set("other", "", indexes={"n": "explicit"})
    before = list(client.scan())
    restore("--prefix", "r/", "--overwrite", code=1, says="'other' of the cluster has an explicit entry")
    assert list(client.scan()) == before
    restore("--overwrite")
    assert states(client) == {"n": "READY"}


@pytest.mark.parametrize("fields", [["n"], ["day:date"], ["n", "day:date", "absent"]])
def test_nothing_is_deleted_if_a_record_outside_of_the_prefix_has_a_unique_value(client, destination, restore, fields):
    document = json.dumps({"n": list(range(100, 200)), "day": "2026-01-01"})
    client.set("r/a", document)
    backup.create_backup(client, destination)
    client.batch([Set("r/a", "{}"), Set("r/b", document)])
    client.create_index("n", prefix="r/", fields=fields, unique=True)
    restore("--prefix", "r/a", "--overwrite", code=1, says="the record 'r/b' has its value")
    assert client.get("r/a").value == b"{}"


def test_nothing_is_deleted_for_a_plan_that_an_index_has_outdated(client, destination):
    backup.create_backup(client, destination)
    plan = backup.plan_restore(client, destination, backup.RestoreOptions(overwrite=True))
    before = list(client.scan())
    declare_unique(client)
    with pytest.raises(backup.RestoreRefused, match="was declared while"):
        backup.run_restore(client, plan)
    with pytest.raises(backup.InvalidBackupOptions):
        backup.plan_restore(client, destination, backup.RestoreOptions(overwrite=True, bytes_per_s_max=0))
    assert list(client.scan()) == before


def test_nothing_is_deleted_during_a_rebuild(client, destination, restore, monkeypatch):
    """A real one of so few records ends too soon, so the list is made to show one."""
    declare_unique(client)
    backup.create_backup(client, destination)
    before = list(client.scan())
    (index,) = client.list_indexes()
    with monkeypatch.context() as patch:
        rebuilding = replace(index, successor=replace(index, state="BUILDING"))
        patch.setattr(Client, "list_indexes", lambda _, **_options: [rebuilding])
        restore("--overwrite", code=1, says="is being rebuilt")
    assert list(client.scan()) == before
    client.rebuild_index("n", fields=["n", "m"])
    client.delete("r/00")
    assert restore("--only-missing", says="keeps its own")["records"] == 1


def test_only_missing_keeps_every_present_record_also_when_it_is_resumed(client, destination, restore, before_batch):
    backup.create_backup(client, destination)
    client.delete_range(prefix="r/1")
    client.batch([Set("r/00", "changed"), Set("r/new", "new")])
    present = list(client.scan())
    planned = restore("--only-missing", "--dry-run")
    assert (planned["records"], planned["kept"], planned["deleted"]) == (10, 30, 0)
    before_batch(3, interrupt)
    restore("--only-missing", code=130)
    restore("--resume", "--overwrite", code=1, says="--only-missing) is unfinished")
    restore("--resume")
    assert client.get_many([each.key for each in present]) == present
    assert values(client) == RECORDS | {b"r/00": b"changed", b"r/new": b"new"}


@pytest.mark.parametrize("is_dropped", [False, True])
def test_only_missing_leaves_a_unique_value_with_the_present_record(client, destination, restore, is_dropped):
    declare_unique(client)
    backup.create_backup(client, destination)
    client.delete_range(prefix="r/1")
    client.set("r/00", RECORDS[b"r/10"])
    if is_dropped:
        client.drop_index("n", wait=True)
    summary = restore("--prefix", "r/", "--only-missing", code=1, says="'r/10' was not restored")
    assert (summary["records"], summary["kept"], summary["rejected"]) == (9, 30, 1)
    assert [each.key for each in client.find("n", 10)] == [b"r/00"]
    with pytest.raises(DuplicateValue):
        client.set("r/new", RECORDS[b"r/11"])


@pytest.mark.exhaustive
@pytest.mark.parametrize(("to_prefix", "says"), [("old/", "'tag' becomes 'old/tag'"), ("{old}/", "changes hash tags")])
def test_copies_change_no_original_and_no_query(client, destination, restore, before_batch, to_prefix, says):
    """Also if they replace earlier copies, and are resumed."""
    declare_unique(client)
    client.set("r/{ann}", "tagged", indexes={"tag": "a"})
    backup.create_backup(client, destination)
    originals = list(client.scan())
    version = client.set(to_prefix + "00", "an earlier copy")
    flags = ("--prefix", "r/", "--to-prefix", to_prefix)
    restore(*flags, code=1, says="has records under this prefix")
    before_batch(3, interrupt)
    restore(*flags, "--overwrite", code=130, says=says)
    assert client.admin.status().health == "HEALTHY"
    backup.create_backup(client, destination)
    restore("--prefix", "r/1", "--to-prefix", to_prefix, "--resume", code=1, says="unfinished")
    assert restore(*flags, "--resume")["records"] == 41
    assert values(client, to_prefix) == {to_prefix.encode() + each.key[2:]: each.value for each in originals}
    assert client.get(to_prefix + "00").version > version
    assert list(client.scan(prefix="r/")) == originals
    assert [client.count_matches(name) for name in ("n", "tag", to_prefix + "tag")] == [40, 1, 1]
    client.delete(to_prefix + "01")
    assert restore(*flags, "--only-missing")["records"] == 1


def test_one_key_is_restored_without_its_neighbours(client, destination, restore, before_batch):
    client.set("r/1", "backed up")
    backup.create_backup(client, destination)
    client.delete_range(prefix="r/1")
    client.set("r/11", "newer")
    restore("--prefix", "r/1", "--only-missing", code=1, says="9 more with longer keys would return too")
    assert restore("--key", "r/1")["records"] == 1
    client.set("r/1", "changed")
    restore("--key", "r/1", code=1, says="has records under this key")
    assert restore("--key", "r/1", "--only-missing")["kept"] == 1
    before_batch(0, interrupt)
    restore("--key", "r/1", "--overwrite", code=130)
    restore("--key", "r/1", code=1, says="with --key 'r/1'")
    assert restore("--key", "r/1", "--resume")["records"] == 1
    assert values(client, "r/1") == {b"r/1": b"backed up", b"r/11": b"newer"}
    assert restore("--prefix", "r/1", "--only-missing")["records"] == 9
    restore("--key", "r/", "--overwrite", code=1, says="has no record under this key")
    restore("--key", "", "--overwrite", code=2, says="is empty")
    restore("--key", "r/1", "--prefix", "r/", code=2, says="omit the prefixes")


def test_a_prefix_with_a_separator_is_restored_although_it_is_a_key(client, destination, restore):
    client.set("r/", "the folder")
    backup.create_backup(client, destination)
    client.delete_range(prefix="r/")
    assert restore("--prefix", "r/", "--only-missing")["records"] == len(RECORDS) + 1


def test_one_key_takes_no_unique_value_from_another_record(client, destination, restore):
    declare_unique(client)
    backup.create_backup(client, destination)
    client.set("r/10", '{"n": -1}')
    client.set("r/100", RECORDS[b"r/10"])
    before = values(client)
    restore("--key", "r/10", "--overwrite", code=1, says="the record 'r/100' has its value")
    assert values(client) == before


def test_options_that_would_do_harm_change_nothing(client, destination, restore):
    declare_unique(client)
    backup.create_backup(client, destination)
    before = list(client.scan())
    restore("--only-missing", "--overwrite", code=2, says="choose one")
    restore("--prefix", "r/", "--to-prefix", "r", "--overwrite", code=2, says="covers the original keys")
    restore("--to-prefix", "", "--overwrite", code=2, says="is empty")
    restore("--ttl", "1h", code=2)
    restore("--to-prefix", "x" * 4_094, code=1, says="the key has 4098 bytes")
    restore("--prefix", "r/", "--to-prefix", "r/old/", code=1, says="that the index does not cover")
    assert list(client.scan()) == before


def test_copies_are_kept_out_of_the_index_of_the_originals(client, destination, restore):
    """They may lie within its prefix if they would get no entry."""
    client.create_index("n", prefix="r/", fields=["n"], filter={"n": {"$lt": 10}})
    backup.create_backup(client, destination)
    restore("--prefix", "r/0", "--to-prefix", "r/old/", code=1, says="would find the copies")
    assert restore("--prefix", "r/1", "--to-prefix", "r/old/")["records"] == 10


def test_elapsed_time_counts_against_ttls_also_after_a_resume(client, destination, restore, run, before_batch):
    hour_ms = 3_600_000
    records = [
        archived(b"lasting"),
        ArchivedRecord(b"link", b"", 1, 1, hour_ms),
        ArchivedRecord(b"session", b"", 1, 1, 5 * hour_ms),
    ]
    handmade_backup(destination, [records], records=3, age_s=2 * 3_600)

    def hours():
        return {each.key: each.ttl_s and round(each.ttl_s / 3_600) for each in client.scan()}

    before_batch(0, interrupt)
    restore("--overwrite", "--ttl", "remaining", code=130)
    restore("--resume")
    assert hours() == {b"lasting": None, b"link": 1, b"session": 5}
    before_batch(0, interrupt)
    restore("--overwrite", code=130)
    restore("--resume", "--ttl", "remaining", code=1, says="(--ttl elapsed) is unfinished")
    summary = restore("--resume")
    assert (summary["records"], summary["with_ttl"], summary["expired"]) == (2, 1, 1)
    assert hours() == {b"lasting": None, b"session": 3}


def test_a_backup_from_the_future_needs_a_choice_only_if_it_has_ttls(destination, restore, client):
    handmade_backup(destination, [[archived(b"lasting"), ArchivedRecord(b"link", b"", 1, 1, 10**7)]], age_s=-3_600)
    restore("--overwrite", code=1, says="--ttl remaining")
    assert restore("--prefix", "lasting")["records"] == 1
    assert restore("--overwrite", "--ttl", "remaining")["records"] == client.count() == 2


@pytest.mark.exhaustive
def test_a_refused_quota_is_no_success(client, destination, restore):
    client.admin.set_quota("r/", 10**9)
    backup.create_backup(client, destination)
    client.admin.remove_quota("r/")
    others = [f"other/{number}/" for number in range(QUOTAS_MAX)]
    for prefix in others:
        client.admin.set_quota(prefix, 1)
    summary = restore("--overwrite", code=1)
    for prefix in others:
        client.admin.remove_quota(prefix)
    assert (len(summary["failed_quotas"]), values(client)) == (1, RECORDS)


@pytest.mark.ci_variants("--overwrite")
@pytest.mark.parametrize("mode", ["--overwrite", "--only-missing"])
def test_overload_and_lost_answers_are_waited_out(client, destination, restore, monkeypatch, mode):
    """Every second answer of each kind is lost, and the cluster never has the time for more than three records."""
    declare_unique(client)
    backup.create_backup(client, destination)
    client.delete_range(**{"whole_cluster": True} if mode == "--only-missing" else {"prefix": "r/1"})

    def lose_answers(owner, name):
        original = getattr(owner, name)
        calls = count()

        def call(self, *arguments, **options):
            if name == "restore" and len(arguments[0]) > 3:
                raise error_for(Reason.OVERLOADED, "busy")
            result = original(self, *arguments, **options)
            if next(calls) % (3 if name == "delete_range" else 2) == 0:  # a deletion has two ranges
                raise error_for(Reason.IN_DOUBT, "no answer")
            return result

        monkeypatch.setattr(owner, name, call)

    monkeypatch.setattr(retrier, "PAUSE_S_MIN", 0.001)
    for name in ("restore", "prepare_restore"):
        lose_answers(BackupCalls, name)
    for name in ("whoami", "set", "delete", "delete_range", "count", "create_index", "list_indexes"):
        lose_answers(Client, name)
    summary = restore(mode, says="waiting for the cluster")
    assert (summary["records"], summary["kept"], values(client)) == (40, 0, RECORDS)


def test_a_restore_waits_for_a_node_that_restarts_but_not_forever(node, client, destination, before_batch):
    def start_node(note):
        if note.startswith("waiting") and not node.is_running:
            with pytest.raises(backup.BackupStopped):
                backup.run_restore(hasty, impatient)
            node.start()
            node.wait_until_ready()

    backup.create_backup(client, destination)
    with Client(node.grpc, timeout=1) as hasty:
        plan = backup.plan_restore(hasty, destination, backup.RestoreOptions(overwrite=True))
        impatient = backup.plan_restore(client, destination, backup.RestoreOptions(overwrite=True, retry_for_s=0.01))

        before_batch(3, node.kill)
        assert backup.run_restore(hasty, plan, backup.BackupEvents(note=start_node)).is_complete
    assert values(client) == RECORDS


@pytest.mark.parametrize(("mode", "ttl"), [("--overwrite", 3_600), ("--only-missing", None)])
def test_neither_ttls_nor_only_missing_hide_a_deletion(client, destination, restore, before_batch, mode, ttl):
    client.batch([Set(key, value, ttl=ttl) for key, value in RECORDS.items()])
    backup.create_backup(client, destination)
    client.delete_range(prefix="r/")
    before_batch(3, lambda: client.delete_range(prefix="r/"))
    assert restore(mode, code=1)["vanished"] == 40 - client.count() > 0


def test_records_that_expire_during_a_restore_were_not_deleted(client, destination, restore, before_batch):
    handmade_backup(destination, [[ArchivedRecord(key, b"", 1, 1, 1) for key in RECORDS]], records=40)
    before_batch(3, lambda: wait_until(lambda: not client.count(prefix="r/"), "the first records have expired"))
    assert restore("--overwrite", "--ttl", "remaining")["vanished"] == 0


@pytest.mark.exhaustive
def test_an_index_that_is_rebuilt_during_a_restore_has_not_failed(client, destination, restore, before_batch):
    """The backup of a rebuilt index comes back too."""
    client.create_index("n", prefix="r/", fields=["n"], unique=True, rules=1)
    backup.create_backup(client, destination)
    before_batch(3, lambda: client.rebuild_index("n"))
    restore("--overwrite")
    backup.create_backup(client, destination)
    client.drop_index("n", wait=True)
    restore("--overwrite")
    assert (client.count_matches("n"), client.list_indexes()[0].rules) == (40, 2)


def test_nothing_is_deleted_if_a_failed_index_was_mended_since_the_plan(client, destination):
    client.set("r/odd", RECORDS[b"r/01"])
    with suppress(Conflict):
        declare_unique(client)
    backup.create_backup(client, destination)
    plan = backup.plan_restore(client, destination, backup.RestoreOptions(overwrite=True))
    client.delete("r/odd")
    declare_unique(client)
    before = list(client.scan())
    with pytest.raises(backup.RestoreRefused, match="try again"):
        backup.run_restore(client, plan)
    assert list(client.scan()) == before


def test_a_program_that_only_unpacks_the_result_overlooks_no_loss(client, destination, before_batch):
    def restore():
        plan = backup.plan_restore(client, destination, backup.RestoreOptions(overwrite=True))
        _, records, _, kept, rejected, indexes, users = backup.run_restore(client, plan)
        return records, kept, rejected, indexes, users

    backup.create_backup(client, destination)
    assert restore() == (40, 0, 0, 0, 0)
    before_batch(3, lambda: client.delete_range(prefix="r/"))
    with pytest.raises(backup.RestoreIncomplete, match="somebody has deleted") as caught:
        restore()
    assert caught.value.counts.vanished == 40 - client.count()
    declare_unique(client)
    client.set("r/07", RECORDS[b"r/07"])
    before_batch(0, lambda: client.set("r/new", RECORDS[b"r/07"]))
    backup.create_backup(client, destination)
    with pytest.raises(backup.RestoreIncomplete, match="has rejected 1"):
        restore()
    client.drop_index("n", wait=True)
    twins = [ArchivedRecord(key, b'{"n": 1}', 1, 1) for key in (b"r/a", b"r/b")]
    handmade_backup(destination, [twins], indexes=[ArchivedIndex("n", b"r/", ("n",), unique=True)])
    with pytest.raises(backup.RestoreIncomplete, match="'n' has failed: correct its records"):
        restore()


@pytest.mark.exhaustive
def test_records_are_not_blamed_for_an_index_that_gets_other_fields(client, destination, restore, run, before_batch):
    """The advice that is given instead works."""
    declare_unique(client)
    backup.create_backup(client, destination)
    before_batch(3, lambda: client.rebuild_index("n", fields=["n", "m"]))
    ended = run("backup", "restore", str(destination), "--overwrite", "--yes", "--timeout", "60")
    assert (ended.code, b"correct its" in ended.out, b"got another definition" in ended.out) == (1, False, True)
    client.drop_index("n", wait=True)
    restore("--only-missing")
    assert (client.list_indexes()[0].fields, client.count_matches("n")) == (("n",), 40)
