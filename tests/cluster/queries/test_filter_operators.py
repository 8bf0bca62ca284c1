"""`$regex`, `$size`, `$type` and numbers in each interface and through a collection, on real nodes."""

import json
import re
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest
from support.command_line import runner_for

from ringhold import Client, Index, InvalidRequest, ModelMismatch

pytestmark = pytest.mark.long

NAMES = ("Ann", "anna", "José", "Joe", "İz", "Bob\n", "")


@dataclass
class User:
    name: str
    tags: list[str] = field(default_factory=list)
    nick: str | None = None
    score: float = 0.5
    seen: datetime | None = None
    extra: Any = None

    __indexes__ = (Index("by_name", "name"), Index("by_nick", "nick", filter={"nick": {"$type": "string"}}))


@pytest.fixture
def client(shared_three):
    with Client([each.grpc for each in shared_three], timeout=60) as connected:
        yield connected
        connected.delete_range(whole_cluster=True)


@pytest.fixture
def users(client):
    users = client.collection(User, prefix="user/")
    users.ensure_indexes()
    for number, name in enumerate(NAMES):
        users.set(str(number), User(name, ["x"] * number, nick=name[:1] or None, extra=number % 2 or "a"))
    return users


def names(users, wanted):
    found = sorted(each.value.name for each in users.query(wanted, allow_scan=True))
    assert users.query(wanted, allow_scan=True).count() == len(found)
    return found


def test_an_index_serves_an_anchored_pattern_in_each_interface(client, users, shared_three, monkeypatch, capsysbinary):
    wanted = {"name": {"$regex": "^Jo.$"}, "tags": {"$size": 3}, "extra": {"$type": "int"}}
    assert [each.key for each in client.query(wanted, prefix="user/")] == [b"user/3"]
    assert client.query(wanted, prefix="user/").explain().examined == 2
    assert [each.value.name for each in users.query(wanted)] == ["Joe"]
    assert [each.value.name for each in users.query({"name": re.compile("^Jo[a-e]")})] == ["Joe"]
    assert [each.value.name for each in users.query({"nick": {"$eq": "B", "$type": "string"}})] == ["Bob\n"]
    parameters = urlencode({"filter": json.dumps(wanted), "prefix": "user/"})
    with urlopen(f"http://{shared_three[0].http}/v1/query?{parameters}") as sent:
        assert [each["key"] for each in json.load(sent)["records"]] == ["user/3"]
    run = runner_for([shared_three[0].grpc], monkeypatch, capsysbinary)
    assert run("query", json.dumps(wanted), "--prefix", "user/", "--count", "-o", "plain").out == b"1\n"


def test_each_interface_reads_a_number_as_the_index_does(client, shared_three, monkeypatch, capsysbinary):
    client.with_codec("json").set_many({"offer/1": {"price": "9.50"}, "offer/2": {"price": "19.90"}})
    client.create_index("offers_by_price", prefix="offer/", fields=["price:number"])
    wanted = json.dumps({"price": {"$gt": 10}})
    with urlopen(f"http://{shared_three[0].http}/v1/query?{urlencode({'filter': wanted, 'prefix': 'offer/'})}") as sent:
        assert [each["key"] for each in json.load(sent)["records"]] == ["offer/2"]
    run = runner_for([shared_three[1].grpc], monkeypatch, capsysbinary)
    assert run("query", wanted, "--prefix", "offer/", "--count", "-o", "plain").out == b"1\n"
    client.drop_index("offers_by_price", wait=True)


@pytest.mark.parametrize("text", [r"^Jo\w+$", "(?i)^i", "(?i)İ", r"b\Z", r"\B\w", r"s\b", "(?i)^an", "b$"])
def test_a_compiled_pattern_finds_what_python_finds(client, users, text):
    pattern = re.compile(text)
    expected = sorted(filter(pattern.search, NAMES))
    assert names(users, {"name": pattern}) == names(users, {"name": {"$in": ["none", pattern]}}) == expected
    plain = client.query({"name": pattern}, prefix="user/", allow_scan=True)
    assert sorted(json.loads(each.value)["name"] for each in plain) == expected
    assert names(users, {"name": {"$not": pattern}}) == sorted(set(NAMES) - set(expected))
    assert users.query({"name": {"$regex": pattern}}, allow_scan=True).delete() == len(expected)
    assert names(users, {}) == sorted(set(NAMES) - set(expected))


def test_through_a_collection_size_and_type_test_the_loaded_value(client, users):
    client.set("user/old", b'{"name": "Old", "score": 1}')
    assert names(users, {"tags": {"$size": 0}}) == ["Ann", "Old"]
    assert names(users, {"tags": {"$regex": "X", "$options": "i"}, "extra": {"$type": "string"}}) == ["", "José", "İz"]
    assert names(users, {"nick": {"$type": "null"}}) == ["", "Old"]
    assert names(users, {"score": {"$type": "int"}}) == []
    users.set("new", User("New", seen=datetime.now(UTC)))
    for wrong in ({"seen": {"$type": "string"}}, {"name": {"$size": 3}}, {"score": {"$regex": "1"}}):
        with pytest.raises(ModelMismatch):
            names(users, wrong)


def test_a_delete_spares_the_long_strings_that_python_finds(client):
    for key, ending in (("kept", "é"), ("deleted", "!")):
        client.set(f"page/{key}", json.dumps({"text": "x" * 100_000 + ending}))
    assert client.query({"text": {"$not": re.compile(r"^\w+$")}}, prefix="page/", allow_scan=True).delete() == 1
    assert [each.key for each in client.scan(prefix="page/")] == [b"page/kept"]


def test_an_index_and_an_edit_take_no_pattern(client):
    with pytest.raises(InvalidRequest, match=r"takes no \$regex"):
        client.create_index("some", prefix="a/", fields=["a"], filter={"a": {"$regex": "^a"}})
    client.set("a", b'{"a": [1, "x", [2]]}')
    with pytest.raises(InvalidRequest, match=r"takes no \$regex"):
        client.patch("a", remove_where={"a": {"$regex": "x"}})
    client.patch("a", remove_where={"a": {"$type": "string"}})
    assert json.loads(client.get("a").value) == {"a": [1, [2]]}
