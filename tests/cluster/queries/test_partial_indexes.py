"""Caseless and partial indexes in each interface, and through a backup, on a real node."""

import json
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from pydantic import BaseModel, Field
from support.command_line import runner_for
from support.console import PlainBrowser

from ringhold import (
    AnyOf,
    Between,
    ChangeRefused,
    Client,
    DuplicateValue,
    Index,
    InvalidRequest,
    ModelMismatch,
    Set,
    StartsWith,
)

pytestmark = pytest.mark.long

OPEN = {"closed": {"$ne": True}}
OPEN_TEXT = '{"closed":{"$ne":true}}'


@pytest.fixture
def run(shared_one, monkeypatch, capsysbinary):
    return runner_for([shared_one.grpc], monkeypatch, capsysbinary)


@pytest.fixture
def client(shared_one):
    with Client([shared_one.grpc], timeout=60) as connected:
        yield connected
        for each in connected.list_indexes():
            connected.drop_index(each.name, wait=True)
        connected.delete_range(whole_cluster=True)


@pytest.fixture
def users(client):
    """Ann has an open account and two closed ones, of which one fits no index."""
    view = client.with_codec("json").namespace("user/")
    view.set("ann", {"email": "Ann@x"})
    view.set("old", {"email": "ann@x", "closed": True})
    view.set("odd", {"email": {}, "closed": True})
    view.create_index("email", fields=["email:caseless"], unique=True, filter=OPEN)
    return view


def keys(matches):
    return [each.key.decode() for each in matches]


def test_a_patch_that_crosses_the_filter_takes_or_frees_the_value(users, run):
    """A watch sees records enter and leave, and the scrub agrees with it all."""
    with users.watch(index=("email", "ANN@X")) as watch:
        with pytest.raises(DuplicateValue) as refused:
            users.patch("old", {"closed": False})
        assert refused.value.other_key == b"user/ann"
        with pytest.raises(InvalidRequest, match="is an object"):
            users.patch("odd", {"closed": None})
        users.patch("ann", {"closed": True})
        assert keys(users.find("email", "ann@x")) == []
        users.patch("old", {"closed": False})
        assert keys(users.find("email", "ANN@x")) == ["old"]
        assert sorted(keys(watch.poll(30) for _ in range(2))) == ["ann", "old"]
    reopen = Set("user/ann", '{"email": "ANN@X"}')
    close = Set("user/old", '{"email": "ann@x", "closed": true}')
    users.client.transact().then(reopen, close).commit()
    assert keys(users.find("email", "ann@x")) == ["ann"]
    assert users.delete_matches("email", "Ann@X") == 1
    assert keys(users.scan()) == ["odd", "old"]
    assert run("scrub").code == 0


def test_each_selection_of_a_caseless_field_is_folded(client, run):
    words = client.with_codec("json").namespace("word/")
    for key, word in {"z": "Zebra", "s": "Straße", "e": "E\u0301te\u0301", "a": "apple", "n": 7}.items():
        words.set(key, {"kind": 1, "word": word})
    words.create_index("word", fields=["word:caseless"])
    words.create_index("second", fields=["kind", "word:caseless"])
    for selection, expected in [
        ("STRASSE", "s"),
        (AnyOf("ÉTÉ", "APPLE", 7), "aen"),
        (StartsWith("STRAß"), "s"),
        (StartsWith("É"), "e"),
        (Between("a", "ZEBRA"), "aes"),
        (Between("b", "ZEBRA", include_end=True), "esz"),
        (Between("Straße", None), "sz"),
        (Between(1, None), "n"),
    ]:
        assert "".join(keys(words.find("word", selection))) == expected
        assert "".join(keys(words.find("second", (1, selection)))) == expected
        assert sorted(keys(words.find("second", 1, where={"word": selection}))) == sorted(expected)
    assert keys(words.find("word", start="a", end="F")) == ["a", "e"]
    assert run("find", "word", "7", "-o", "plain").out == b"word/n\n"
    assert keys(words.scan(filter={"word": {"$prefix": {"$caseless": "ZEB"}}})) == ["z"]
    for wrong in (Between("Z", "a"), b"\xc3"):
        with pytest.raises(InvalidRequest):
            list(words.find("word", wrong))


def test_each_interface_declares_shows_and_changes_a_filter(shared_one, client, users, run):
    def rest(method, path, body=None):
        with urlopen(Request(f"http://{shared_one.http}/v1/{path}", body, method=method)) as answer:
            return json.load(answer)

    def filters():
        return {each.name: each.filter for each in client.list_indexes()}

    users.create_index("email", fields=["email:caseless"], unique=True, filter='{ "closed": {"$ne": true} }')
    for other in (None, {"closed": False}):
        with pytest.raises(ChangeRefused, match="another definition"):
            users.create_index("email", fields=["email:caseless"], unique=True, filter=other)
    assert rest("PUT", "definitions/rest", b'{"fields": ["a"], "filter": {"n": 0.10}}')["filter"] == '{"n":0.10}'
    browser = PlainBrowser(shared_one.http)
    browser.get("indexes")
    assert browser.post("indexes", name="console", fields="a", filter='{"a": "<b>"}').status == 303
    assert b"&lt;b&gt;" in browser.get("indexes").body
    assert f"unique\tfilter={OPEN_TEXT}".encode() in run("index", "list", "-o", "plain").out
    assert filters() == {"console": '{"a":"<b>"}', "email": OPEN_TEXT, "rest": '{"n":0.10}'}

    assert client.rebuild_index("email", fields=["email"]).filter == OPEN_TEXT
    assert (
        json.loads(run("index", "rebuild", "console", "--filter", "{}", "--wait", "-o", "json").out)["filter"] is None
    )
    rebuilt = rest("POST", "rebuilds/rest", b'{"filter": {"n": 1}}')
    assert (rebuilt["successor"] or rebuilt)["filter"] == '{"n":1}'

    for wrong in ({"a": {"$regex": "x"}}, "", "[]", {"a": "x" * 1_024}):
        with pytest.raises(InvalidRequest, match="filter"):
            client.create_index("wrong", fields=["a"], filter=wrong)
    for body in (b'{"fields": ["a"], "filter": {"$x": 1}}', b'{"fields": ["a"], "filter": {"a": 1}, "rules": 1}'):
        with pytest.raises(HTTPError, match="422") as refused:
            rest("PUT", "definitions/wrong", body)
        refused.value.close()


def test_a_restore_keeps_the_filter_and_judges_records_by_it(client, users, run, tmp_path):
    """Copies under another prefix are refused only if they would be in the index."""
    backups = str(tmp_path / "backups")
    assert run("backup", "create", backups).code == 0
    refused = run("backup", "restore", backups, "--prefix", "user/ann", "--to-prefix", "user/copy")
    assert (refused.code != 0, "unique index 'email'" in refused.err) == (True, True)
    assert run("backup", "restore", backups, "--prefix", "user/o", "--to-prefix", "user/copy").code == 0

    client.delete_range(whole_cluster=True)
    client.rebuild_index("email", filter={})
    assert "another index email" in run("backup", "restore", backups).err
    client.drop_index("email", wait=True)
    assert run("backup", "restore", backups).code == 0
    assert [each.filter for each in client.list_indexes()] == [OPEN_TEXT]
    assert (keys(users.find("email")), users.count()) == (["ann"], 3)


class Member(BaseModel):
    __indexes__ = (Index("login", "login:caseless", unique=True, filter={"deleted": False}),)
    login: str
    deleted: bool = Field(default=False, alias="isDeleted")
    age: int = 0


class Anybody(Member):
    __indexes__ = (Index("login", "login:caseless"),)


def test_a_model_declares_its_filter_by_aliases_and_defaults(client):
    """A query uses the index only if its filter has the condition, and `check` misses no record outside of it."""
    members = client.collection(Member, prefix="member/")
    client.set("member/old", '{"login": "Änn"}')
    client.set("member/gone", '{"login": "änn", "isDeleted": true}')
    assert members.ensure_indexes() == members.ensure_indexes()
    # Another translation of the same model would make `ensure_indexes` refuse the indexes that users have.
    assert client.list_indexes()[0].filter == (
        '{"$or":[{"isDeleted":{"$eq":false}},{"deleted":{"$eq":false},"isDeleted":{"$exists":false}},'
        '{"deleted":{"$exists":false},"isDeleted":{"$exists":false}}]}'
    )
    members.set("bob", Member(login="bob"))
    assert (list(members.check()), members.rebuild_indexes()) == ([], [])
    assert keys(members.find("login", "ÄNN")) == keys(members.find("login", StartsWith("a"))) == ["old"]
    with pytest.raises(DuplicateValue):
        members.patch("gone", {"deleted": False})
    assert keys(members.query({"login": {"$caseless": "änn"}, "deleted": False})) == ["old"]
    assert keys(members.query({"deleted": False}, order_by="-login:caseless")) == ["bob", "old"]
    with pytest.raises(InvalidRequest, match="is partial"):
        list(members.query({"login": {"$caseless": "änn"}}))

    anybody = client.collection(Anybody, prefix="member/")
    with pytest.raises(ChangeRefused, match=r"where.*isDeleted.*rebuild_indexes"):
        anybody.ensure_indexes()
    assert [each.filter for each in anybody.rebuild_indexes()] == [None]
    assert keys(anybody.find("login", "ÄNN")) == ["gone", "old"]
    with pytest.raises(ChangeRefused, match="another filter"):
        members.delete_matches("login", "änn")


def test_a_caseless_shard_key_is_looked_for_in_all_shards(client):
    anybody = client.collection(Anybody, prefix="sharded/", shard_key="login")
    anybody.ensure_indexes()
    for login in ("ann", "ANN"):
        anybody.shard(login).set("1", Anybody(login=login))
    assert len(keys(anybody.find("login", "Ann"))) == len(keys(anybody.query({"login": {"$caseless": "Ann"}}))) == 2


@pytest.mark.parametrize(
    ("index", "problem"),
    [
        (Index("i", "age:caseless"), "is not a string"),
        (Index("i", "login", filter={"delted": False}), "mean 'deleted'"),
    ],
)
def test_a_model_checks_the_declaration(client, index, problem):
    class Wrong(Member):
        __indexes__ = (index,)

    with pytest.raises(ModelMismatch, match=problem):
        client.collection(Wrong, prefix="wrong/")
