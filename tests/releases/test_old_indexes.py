"""The indexes of releases below the minimum level keep their meaning after a full stop, and in backups (P14, P15)."""

import json
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, date, datetime
from pathlib import Path

import pytest
from pydantic import BaseModel
from releases import values_program
from support.command_line import runner_for
from support.console import PlainBrowser
from support.nodes import metrics_of, node_processes, run_ringhold, running_nodes, wait_until
from support.releases import RELEASE_0_2, RELEASE_0_3, RELEASE_0_4, RELEASE_0_5

from ringhold import AccessDenied, Client, Conflict, DuplicateValue, Index, InvalidRequest
from ringhold.api import backup

pytestmark = pytest.mark.exhaustive

CONNECT = """
import json, sys
from ringhold import *

client = Client([sys.argv[1]], timeout=60)

def back_up():
    from ringhold.api import backup
    backup.create_backup(client, backup.BackupDestination("backups"))
"""


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@contextmanager
def upgraded(release, program):
    """Runs the program and a node with the release. Yields that node with this release, and what was printed."""
    (node,) = nodes = node_processes(Path.cwd(), 1, ["--partitions", "4", "--replication-factor", "1"])
    node.release = release
    with running_nodes(nodes):
        ended = release.python("-P", "-c", CONNECT + program, node.grpc)
        assert ended.returncode == 0, ended.stderr
    node.release = None
    with running_nodes(nodes):
        yield node, ended.stdout


def command(node, *words):
    return run_ringhold(*words, "--endpoints", node.grpc, "--timeout", "60")


def restore(client):
    options = backup.RestoreOptions(overwrite=True)
    plan = backup.plan_restore(client, backup.BackupDestination("backups"), options)
    assert backup.run_restore(client, plan).is_complete


def keys(results):
    return [each.key.decode() for each in results]


def test_a_field_named_with_a_minus_does_not_become_descending():
    program = """
client.set("r/1", '{"-x": 1, "x": 2}')
client.create_index("old", prefix="r/", fields=["-x"])
back_up()
"""
    with upgraded(RELEASE_0_4, program) as (node, _), Client(node.grpc, timeout=60) as client:
        client.set("r/2", '{"-x": 2, "x": 1}')
        assert keys(client.find("old", 2)) == ["r/2"]
        assert client.create_index("old", prefix="r/", fields=["-x"]).rules == 2
        client.rebuild_index("old")
        assert keys(client.find("old", 1)) == ["r/1"]
        client.drop_index("old", wait=True)
        restore(client)
        assert keys(client.find("old", 1)) == ["r/1"]

        client.drop_index("old", wait=True)
        client.create_index("old", prefix="r/", fields=["-x"])
        with pytest.raises(backup.RestoreRefused, match="another index old"):
            restore(client)


def test_users_keep_the_indexes_and_names_that_they_could_no_longer_get():
    """A reader has created a unique index, and a writer has explicit entries under a name of another user."""
    program = """
root = Client([sys.argv[1]], token=client.create_user("root", roles=["admin"]), timeout=60)
grants = dict(analyst="read: index:an_ query:an_", owner="read:b/ write:b/ index:b_", writer="write:w/ query:")
tokens = []
for name, words in grants.items():
    pairs = (word.split(":") for word in words.split())
    root.change_access(Role(name, tuple(Grant(Right(right), of.encode()) for right, of in pairs)))
    tokens.append(root.create_user(name, roles=[name]))
analyst, owner, writer = (Client([sys.argv[1]], token=token, timeout=60) for token in tokens)
analyst.create_index("an_email", prefix="b/", fields=["email"], unique=True)
owner.set("b/1", '{"email": "x", "day": {}}')
try:
    analyst.create_index("an_day", prefix="b/", fields=["day"])
except Conflict:
    print(*tokens)
writer.set("w/1", "", {"b_old": "x"})
"""
    with upgraded(RELEASE_0_2, program) as (node, printed):
        analyst, owner, writer = (Client(node.grpc, token=token, timeout=60) for token in printed.split())
        with analyst, owner, writer:
            with pytest.raises(DuplicateValue):
                owner.set("b/2", '{"email": "x"}')
            assert keys(analyst.find("an_email", "x")) == ["b/1"]
            writer.set("w/2", "", {"b_old": "x"})
            with pytest.raises(AccessDenied, match="permission write"):
                analyst.create_index("an_new", prefix="b/", fields=["a"])
            with pytest.raises(AccessDenied, match="belongs to another user"):
                writer.set("w/1", "", {"b_new": "x"})
            states = [(each.name, each.state.value) for each in owner.list_indexes()]
            assert states == [("an_day", "FAILED"), ("an_email", "READY")]
            assert analyst.drop_index("an_day", wait=True)
            assert owner.drop_index("an_email", wait=True)


def test_a_rebuild_adds_the_records_that_the_first_rules_have_missed(monkeypatch, capsysbinary):
    """One of them is a duplicate, which the first rebuild names."""
    program = """
client.create_index("by_mail", fields=["mail"], unique=True)
for name in "abc":
    client.set(name, '{"mail": "%s"}' % name)
client.set("missed", '{"mail": "m", "score": NaN}')
client.set("twin", '{"mail": "a", "score": NaN}')
"""

    def is_called_outdated():
        run = runner_for([node.grpc], monkeypatch, capsysbinary)
        texts = [run(*words).out.decode() for words in (["index", "list"], ["doctor", "cluster", "-o", "json"])]
        return ["rules of an earlier release" in text for text in (*texts, PlainBrowser(node.http).get("indexes").text)]

    with upgraded(RELEASE_0_2, program) as (node, _), Client(node.grpc, timeout=60) as client:
        assert is_called_outdated() == [True] * 3
        with pytest.raises(Conflict, match="'twin'"):
            client.rebuild_index("by_mail")
        assert keys(client.find("by_mail")) == ["a", "b", "c"]
        client.delete("twin")
        client.rebuild_index("by_mail")
        assert (keys(client.find("by_mail")), is_called_outdated()) == (["a", "b", "c", "missed"], [False] * 3)
        with pytest.raises(DuplicateValue):
            client.set("late", '{"mail": "m"}')


class Song(BaseModel):
    __indexes__ = (Index("by_genre", "genre"),)
    genre: int = 1


def test_the_index_of_a_model_keeps_its_rules_until_it_is_rebuilt():
    """Also in a backup of this release."""
    program = """
from pydantic import BaseModel

class Song(BaseModel):
    __indexes__ = (Index("by_genre", "genre"),)
    genre: int = 1

client.create_index("odd", prefix="song/", fields=["$.a"])
songs = client.collection(Song, prefix="song/")
songs.ensure_indexes()
songs.put("new", Song())
for key, value in {"lacking": "{}", "text": '{"genre": "1"}', "nan": '{"genre": 1, "x": NaN}', "cut": "{"}.items():
    client.set("song/" + key, value)
"""
    with upgraded(RELEASE_0_2, program) as (node, _), Client(node.grpc, timeout=60) as client:
        assert command(node, "scrub").returncode == 0
        client.create_index("other", prefix="other/", fields=["a:default=1"])
        backup.create_backup(client, backup.BackupDestination("backups"))
        client.delete_range(whole_cluster=True)
        for each in client.list_indexes():
            client.drop_index(each.name, wait=True)
        restore(client)
        restored = [(*each.fields, each.rules) for each in client.list_indexes()]
        assert restored == [("genre", 1), ("$.a", 1), ("a:default=1", 2)]
        assert keys(client.find("by_genre", 1)) == ["song/new"]

        songs = client.collection(Song, prefix="song/")
        with pytest.raises(Conflict, match="would miss records"):
            songs.ensure_indexes()
        client.delete("song/cut")
        assert [(*each.fields, each.rules) for each in songs.rebuild_indexes()] == [("genre:number:default=1", 2)]
        songs.ensure_indexes()
        assert keys(songs.find("by_genre", 1)) == ["lacking", "nan", "new", "text"]


def test_a_partial_index_keeps_its_filter():
    program = """
client.create_index("i", fields=["name:caseless"], unique=True, filter={"active": True})
client.set("1", '{"name": "Ann", "active": true}')
client.set("2", '{"name": "Ann"}')
back_up()
"""
    with upgraded(RELEASE_0_3, program) as (node, _), Client(node.grpc, timeout=60) as client:
        for _ in range(2):
            client.set("3", '{"name": "ANN", "active": false}')
            with pytest.raises(DuplicateValue):
                client.set("3", '{"name": "ANN", "active": true}')
            assert keys(client.find("i", "ann")) == ["1"]
            client.drop_index("i", wait=True)
            restore(client)


def test_an_index_ignores_array_positions_until_it_is_rebuilt():
    program = """
client.set("list", '{"laps": [5]}')
client.set("object", '{"laps": {"0": 7}}')
client.create_index("lap", fields=["laps.0"], unique=True)
"""
    with upgraded(RELEASE_0_3, program) as (node, _), Client(node.grpc, timeout=60) as client:
        assert client.create_index("lap", fields=["laps.0"], unique=True).rules == 2
        assert keys(client.find("lap")) == ["object"]
        with pytest.raises(InvalidRequest, match="rebuild it"):
            list(client.query({"laps.0": 5}))
        assert client.rebuild_index("lap").rules == 3
        assert keys(client.query({"laps.0": {"$gt": 0}}, order_by="laps.0")) == ["list", "object"]
        with pytest.raises(DuplicateValue):
            client.set("again", '{"laps": [5, 6]}')


def test_the_decimals_and_times_of_a_model_are_found_in_its_old_indexes():
    program = f"import runpy; runpy.run_path({values_program.__file__!r})['fill'](client)"
    with upgraded(RELEASE_0_3, program) as (node, _), Client(node.grpc, timeout=60) as client:
        rides = client.collection(values_program.Ride, prefix="ride/")
        rides.ensure_indexes()
        assert keys(rides.query({"line": "a"}, order_by="-total")) == ["3", "2", "1"]
        assert keys(rides.query({"at": {"$gte": datetime(2026, 1, 2, tzinfo=UTC)}}, order_by="at")) == ["2", "3"]
        assert keys(client.find("rides_fee", "2.00")) == ["ride/2"]


@dataclass
class Note:
    __indexes__ = (Index("day", "day"),)
    day: date | None = None


def test_counts_and_sorts_are_right_during_and_after_the_survey_of_old_indexes():
    """A nested array has an entry and does not match, and a record without a value has none and is sorted last."""
    program = """
client.create_index("a", prefix="array/", fields=["a"])
for number, value in enumerate([5, [5, 6], [[5]]]):
    client.set(f"array/{number}", json.dumps({"a": value}))

import dataclasses, datetime

@dataclasses.dataclass
class Note:
    __indexes__ = (Index("day", "day"),)
    day: datetime.date | None = None

notes = client.collection(Note, prefix="note/")
notes.ensure_indexes()
for day in range(4):
    notes.set(str(day), Note(datetime.date(2026, 1, day) if day else None))
"""
    with upgraded(RELEASE_0_4, program) as (node, _), Client(node.grpc, timeout=60) as client:
        notes = client.collection(Note, prefix="note/")
        notes.ensure_indexes()
        for _ in range(2):
            assert client.query({"a": 5}, prefix="array/").count() == 2
            assert keys(notes.query(order_by="-day", page_size=2)) == ["3", "2", "1", "0"]
            wait_until(lambda: "\nringhold_index_build_partitions 0" in metrics_of(node), "the surveys have ended")
        assert notes.query(order_by="-day", limit=1).explain().sorted_by == ()
        assert command(node, "scrub").returncode == 0


def test_an_index_whose_gaps_were_not_tracked_is_not_taken_for_complete():
    program = """
client.create_index("state", fields=["state"])
for number, state in enumerate(("done", [], None)):
    client.set(str(number), json.dumps({"state": state}))
"""
    with upgraded(RELEASE_0_5, program) as (node, _), Client(node.grpc, timeout=60) as client:
        query = client.query({"state": {"$ne": None}}, order_by="-state")
        with pytest.warns(UserWarning, match="scans all records"):
            assert (query.count(), len(list(query))) == (2, 2)


def test_an_index_with_a_reserved_ending_opens_and_is_restored():
    name = "n\x1f#7"
    program = f"""
client.create_index({name!r}, prefix="r/", fields=["n"], unique=True)
client.set("r/1", '{{"n": 1}}')
back_up()
"""
    with upgraded(RELEASE_0_2, program) as (node, _), Client(node.grpc, timeout=60) as client:
        for _ in range(2):
            assert keys(client.find(name, 1)) == ["r/1"]
            with pytest.raises(DuplicateValue):
                client.set("r/2", '{"n": 1}')
            client.drop_index(name, wait=True)
            restore(client)
        with pytest.raises(InvalidRequest, match="reserved"):
            client.rebuild_index(name)


def test_a_duplicate_that_0_2_has_committed_is_reported_until_it_is_corrected():
    """That release takes no claim for a branch that the first partition has refused. Its watch token continues."""
    program = """
client.create_index("by_email", prefix="user/", fields=["email"], unique=True)
client.set("user/ann", '{"email": "ann"}')
back_up()
documents = [f"doc/{{a}}/{number}" for number in range(4)]
for key in documents:
    client.set(key, json.dumps({"text": "x" * 900_000}))
home = client.explain(documents[0]).partition
twin = next(key for key in (f"user/{n}" for n in range(99)) if client.explain(key).partition != home)
transaction = client.transact().when(Compare(documents[0], exists=True), Compare(twin, exists=True))
transaction = transaction.then(*(Patch(key, {"seen": True}) for key in documents[:3]))
transaction.otherwise(Patch(documents[3], {"seen": True}), Set(twin, '{"email": "ann"}')).commit()
watch = client.watch(prefix="later")
client.set("later", "")
print(twin, watch.token.hex())
"""
    with upgraded(RELEASE_0_2, program) as (node, printed), Client(node.grpc, timeout=60) as client:
        twin, token = printed.split()
        assert next(client.watch(prefix="later", token=bytes.fromhex(token), timeout=60)).key == b"later"
        assert client.count_matches("by_email", "ann") == 2  # although the claim names only one of them (P19)

        scrubbed = command(node, "scrub", "-o", "json")
        (report,) = json.loads(scrubbed.stdout)["nodes"]
        assert scrubbed.returncode == 1
        damage = [each["what"] for each in report["damage"]]
        assert f"the record of b'{twin}' has the same value in unique index by_email as b'user/ann'" in damage
        assert "1 unique index has a value in more than one record: by_email" in command(node, "health").stdout
        client.delete(twin)
        wait_until(lambda: command(node, "health").returncode == 0, "the cluster is healthy")

        restore(client)
        assert keys(client.find("by_email")) == ["user/ann"]
        with pytest.raises(DuplicateValue):
            client.set("user/other", '{"email": "ann"}')
