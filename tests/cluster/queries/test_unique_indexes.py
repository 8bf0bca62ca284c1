"""Unique indexes in the clients, the commands, REST, imports and restores, on a real node."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import count
from threading import Event
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from support.command_line import runner_for
from support.nodes import node_processes, running_nodes, wait_until

from ringhold import AsyncClient, ChangeRefused, Client, Conflict, DuplicateValue, Index, Patch, Set
from ringhold.api import backup

pytestmark = pytest.mark.long


@pytest.fixture
def run(shared_one, monkeypatch, capsysbinary):
    return runner_for([shared_one.grpc], monkeypatch, capsysbinary)


@pytest.fixture
def client(shared_one):
    """A client for the keys under u/ and the index u, which end with the test."""
    with Client(shared_one.grpc, timeout=60) as client:
        yield client
        client.drop_index("u", wait=True)
        client.delete_range(prefix="u/")


@dataclass
class Member:
    __indexes__ = (Index("u", "e", unique=True),)
    e: str


def declare(client):
    return client.create_index("u", prefix="u/", fields=["e"], unique=True)


def value(e):
    return json.dumps({"e": e})


def values_in(client):
    return {each.key.decode(): json.loads(each.value)["e"] for each in client.scan(prefix="u/")}


def test_what_counts_as_a_duplicate(client):
    """Each case of the guide, as a second record after a first one."""
    client.create_index("u", prefix="u/", fields=["a", "b"], unique=True)
    cases = [
        ({"a": 1, "b": 1}, {"a": 1, "b": 2}, False),
        ({"b": 1}, {"a": None, "b": 1}, False),
        ({"a": 2}, {"a": 2, "b": None}, True),
        ({"a": [3, 3, 4]}, {"a": [4, 5]}, True),
        ({"a": "Ann"}, {"a": "ann"}, False),
        ({"a": 6}, {"a": "6"}, False),
        ({"a": 7}, {"a": 7.0}, True),
    ]
    for number, (first, second, is_duplicate) in enumerate(cases):
        client.set(f"u/{number}", json.dumps(first))
        (result,) = client.batch([Set(f"u/{number}/second", json.dumps(second))], raise_on_error=False)
        assert isinstance(result, DuplicateValue) is is_duplicate, second


def test_deleting_many_records_frees_their_values(client):
    """By a range, and by a query."""
    declare(client)
    client.batch([Set("u/1", value("x")), Set("u/2", value("y"))])
    client.delete_range(prefix="u/1")
    client.delete_matches("u", "y")
    client.batch([Set("u/3", value("x")), Set("u/4", value("y"))])
    assert values_in(client) == {"u/3": "x", "u/4": "y"}


async def test_a_model_declares_a_unique_index(shared_one, client):
    """The same index without uniqueness is another definition."""

    async with AsyncClient(shared_one.grpc, timeout=60) as other:
        members = other.collection(Member, prefix="u/")
        client.create_index("u", prefix="u/", fields=["e"])
        with pytest.raises(ChangeRefused, match="needs unique"):
            await members.ensure_indexes()
        client.drop_index("u", wait=True)
        assert [each.unique for each in await members.ensure_indexes()] == [True]
        await members.set("1", Member("x"))
        with pytest.raises(DuplicateValue) as caught:
            await members.set("2", Member("x"))
        assert (caught.value.index, caught.value.other_key) == ("u", b"u/1")


def test_the_commands_name_duplicates(client, run):
    """A build lists both keys, and a write has the exit code 6."""
    create = ("index", "create", "u", "--prefix", "u/", "--field", "e", "--unique")
    client.batch([Set("u/1", value("x")), Set("u/2", value("x"))])
    failed = run(*create, "-o", "json")
    (failure,) = json.loads(failed.out)["failures"]
    assert (failed.code, {failure["key"], failure["other_key"]}) == (1, {"u/1", "u/2"})
    assert [{*dict(each.other_keys).popitem()} for each in client.namespace("u/").list_indexes()] == [{b"1", b"2"}]
    client.delete("u/2")
    assert run(*create, "-o", "plain").out.endswith(b"\tunique\n")
    assert b"e (unique)" in run("index", "list").out
    assert run("set", "u/2", value("x")).code == 6
    assert run("txn", stdin=f"\nset u/3 1\nset u/2 '{value('x')}'\n".encode()).code == 6
    assert values_in(client) == {"u/1": "x"}


def test_an_import_skips_duplicates_like_other_bad_lines(client, run, tmp_path):
    """Its exit code is 6 if there are no others, also when it stops for them."""
    declare(client)
    client.set("u/old", value("x"))
    (file := tmp_path / "rows.csv").write_text("id,e\n1,x\n2,y\n3,x\n")
    command = ("import", str(file), "--key", "id", "--prefix", "u/")
    ended = run(*command)
    assert (ended.code, "line 4: the record 'u/old' has this value" in ended.err) == (6, True), ended.err
    assert values_in(client) == {"u/2": "y", "u/old": "x"}
    stopped = run(*command, "--bad-lines-max", "1")
    assert (stopped.code, "stopped after" in stopped.err) == (6, True)
    file.write_text("id,e\n1,x\n,z\n")
    assert run(*command).code == 1


def test_a_rebuild_waits_if_it_makes_a_unique_index(client, run):
    client.batch([Set("u/1", value("x")), Set("u/2", value("x"))])
    client.create_index("u", prefix="u/", fields=["e"])
    assert run("index", "rebuild", "u", "--unique").code == 1
    assert run("index", "rebuild", "u", "--unique", "--no-wait").code == 0


def test_a_collection_writes_only_once_its_unique_index_is_ready(client):
    """The index of an earlier call does not count after it has been dropped."""
    members = client.collection(Member, prefix="u/")
    (index,) = members.ensure_indexes()
    members.set("1", Member("x"))
    client.drop_index(index.name, wait=True)
    client.set("u/2", value("x"))
    members.ensure_indexes(wait=False, check_records=False)
    for each in members, client.collection(Member, prefix="u/"):
        with pytest.raises(Conflict, match="could store a duplicate"):
            each.set("3", Member("y"))
    client.delete("u/2")
    wait_until(lambda: client.list_indexes()[0].state != "BUILDING", "the build has ended")
    members.ensure_indexes()
    members.set("3", Member("y"))


def test_a_duplicate_in_rest(shared_one, client):
    """It has the status 409, and the other key in its metadata. One that fails a build also fails the request."""

    def put(path, body, method="PUT"):
        try:
            headers = {"Ringhold-Timeout": "1m"}
            with urlopen(
                Request(f"http://{shared_one.http}/v1/{path}", body.encode(), headers, method=method)
            ) as answer:
                return json.load(answer)
        except HTTPError as error:
            with error:
                return json.load(error)

    definition = '{"prefix": "u/", "fields": ["e"], "unique": true}'
    client.batch(
        [
            Set("u/1", value("x")),
            Set("u/2", value("x")),
            Set("u/3", json.dumps({"e": "y", "f": 1})),
            Set("u/4", '{"f": 1}'),
        ]
    )
    assert put("definitions/u?wait=false", definition)["unique"]
    assert "can't take 1 of the records" in put("definitions/u", definition)["detail"]
    client.delete("u/2")
    assert put("definitions/u", definition)["state"] == "READY"
    assert "the old index stays" in put("rebuilds/u", '{"fields": ["f"]}', "POST")["detail"]
    client.cancel_rebuild("u")
    assert put("rebuilds/u", "{}", "POST")["successor"] is None
    problem = put("kv/u/2", value("x"))
    assert (problem["status"], problem["reason"]) == (409, "DUPLICATE_VALUE")
    assert bytes.fromhex(problem["metadata"]["other_key"]) == b"u/1"


def restore(client, destination, prefix="u/"):
    plan, notes = backup.plan_restore(client, destination, backup.RestoreOptions(prefix=prefix, overwrite=True)), []
    return backup.run_restore(client, plan, backup.BackupEvents(note=notes.append)).rejected, notes


def test_a_restore_brings_back_swapped_values_and_the_index(client, run, tmp_path):
    """A record whose value is now taken outside of the prefix is named, and an index that is not unique is refused."""
    declare(client)
    client.batch([Set("u/1", value("x")), Set("u/2", value("y"))])
    assert run("backup", "create", str(tmp_path), "--timeout", "60").code == 0
    destination = backup.BackupDestination(tmp_path)
    client.transact().then(Set("u/1", value("y")), Set("u/2", value("x"))).commit()
    with pytest.raises(backup.RestoreRefused, match="would reject 'u/1': the record 'u/2' has its value"):
        restore(client, destination, "u/1")
    assert values_in(client) == {"u/1": "y", "u/2": "x"}
    assert (restore(client, destination), values_in(client)) == ((0, []), {"u/1": "x", "u/2": "y"})
    client.drop_index("u", wait=True)
    client.create_index("u", prefix="u/", fields=["e"])
    with pytest.raises(backup.RestoreRefused, match="another index u"):
        restore(client, destination)
    client.drop_index("u", wait=True)
    restore(client, destination)
    with pytest.raises(DuplicateValue):
        client.set("u/3", value("x"))


def test_a_backup_taken_during_swaps_is_unique_in_another_cluster(client, tmp_path):
    """That has other partitions, and thus other claims. Each value is taken there until its record is deleted."""
    keys, destination, stop, swaps = (
        [f"u/{at}" for at in range(8)],
        backup.BackupDestination(tmp_path / "b"),
        Event(),
        [],
    )
    declare(client)
    client.batch([Set(key, value(key)) for key in keys])

    def rotate():
        for turn in count(1):
            values = [keys[(at + turn) % len(keys)] for at in range(len(keys))]
            client.transact().then(*(Patch(key, {"e": e}) for key, e in zip(keys, values, strict=True))).commit()
            swaps.append(turn)
            if stop.is_set():
                return

    with ThreadPoolExecutor(1) as thread:
        rotating = thread.submit(rotate)
        try:
            wait_until(lambda: swaps or rotating.done(), "the first swap")
            backup.create_backup(client, destination)
        finally:
            stop.set()
        rotating.result()

    with (
        running_nodes(node_processes(tmp_path / "target", 1, ["--partitions", "8"])) as (node,),
        Client(node.grpc, timeout=60) as other,
    ):
        assert backup.run_restore(other, backup.plan_restore(other, destination)).rejected == 0
        assert [(each.name, each.state, each.unique) for each in other.list_indexes()] == [("u", "READY", True)]
        restored = values_in(other)
        assert sorted(restored.values()) == keys
        for key, e in restored.items():
            with pytest.raises(DuplicateValue) as caught:
                other.set(key + "/heir", value(e))
            assert caught.value.other_key == key.encode()
            other.delete(key)
            other.set(key + "/heir", value(e))
            assert [each.key.decode() for each in other.find("u", e)] == [key + "/heir"]


async def test_each_interface_looks_up_a_value_through_its_claim_and_says_so(client, run, shared_one):
    """Both clients, REST and the command line. The metric counts the pages (P19)."""

    def fetched(path):
        with urlopen(f"http://{shared_one.http}/{path}") as answer:
            return answer.read().decode()

    def lookups():
        return float(re.search(r'ringhold_queries_total\{route="claim"\} (\S+)', fetched("metrics"))[1])

    declare(client)
    client.set("u/{t}1", value("x"))
    wait_until(lambda: client.explain_query("u", "x").route == "CLAIM", "the claim is unlocked")
    before = lookups()
    assert [match.record.value for match in client.find("u", "x")] == [value("x").encode()]
    assert (client.count_matches("u", "x"), client.count_matches("u", "y")) == (1, 0)
    async with AsyncClient(shared_one.grpc, timeout=60) as other:
        assert (await other.explain_query("u", "x")).route == "CLAIM"
    page = json.loads(fetched("v1/index/u?eq=x&explain=true"))
    assert (page["explanation"]["route"], [match["key"] for match in page["matches"]]) == ("CLAIM", ["u/{t}1"])
    assert b"route\tclaim\n" in run("find", "u", "x", "--explain", "-o", "plain").out
    assert client.explain_query("u", "x", hash_tag="t").route == "ONE_PARTITION"
    assert client.explain_query("u", prefix="x").route == "ALL_PARTITIONS"
    assert lookups() - before == 6
