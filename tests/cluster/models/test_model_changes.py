"""Records that another model has written: checks, migrations, and what the indexes find. On a real node."""

import json
import math
import pickle
from dataclasses import dataclass, make_dataclass
from datetime import datetime, timedelta
from time import time_ns
from typing import Annotated, Any, Literal

import pytest
from pydantic import AliasChoices, BaseModel, Field, HttpUrl, PlainSerializer, create_model

from ringhold import AsyncClient, Between, ChangeRefused, Client, Conflict, Index, MigrationFailed, ModelMismatch, Set

pytestmark = pytest.mark.long

PREFIX = "changed/"


@dataclass
class Song:
    __indexes__ = (Index("changed", "title", unique=True),)

    title: str
    plays: int = 0


class Card(BaseModel):
    kind: Literal["card"] = "card"


class Cash(BaseModel):
    kind: Literal["cash"] = "cash"


@pytest.fixture(scope="module")
def shared_client(shared_one):
    with Client(shared_one.grpc, timeout=60) as connected:
        yield connected


@pytest.fixture
def client(shared_client):
    yield shared_client
    shared_client.delete_range(prefix=PREFIX)
    shared_client.drop_index("changed", wait=True)


def holding(annotation: Any, default: Any = ...) -> Any:
    return create_model("Holder", it=(annotation, default))


def indexed(client, model, *paths):
    model.__indexes__ = (Index("changed", *paths),)
    return client.collection(model, prefix=PREFIX)


def store(client, **documents):
    client.batch([Set(PREFIX + key, json.dumps(each)) for key, each in documents.items()])


def stored(client):
    return {each.key.decode(): each.value for each in client.namespace(PREFIX).with_codec("json").scan()}


def found(records, value):
    return [each.key for each in records.find("changed", value)]


@pytest.mark.parametrize(
    ("model", "paths", "old", "shown"),
    [
        (holding(bool, False), ["it"], {}, False),
        (holding(int, Field(validation_alias=AliasChoices("it", "was"))), ["it"], {"was": 1}, 1),
        (holding(list[int]), ["it"], {"it": [2, "1"]}, 1),
        (create_model("Two", a=str, it=(Card, Card())), ["a", "it.kind"], {"a": "x"}, ("x", "card")),
    ],
    ids=["default", "earlier name", "text", "second field"],
)
def test_an_index_finds_what_get_shows(client, model, paths, old, shown):
    """An index that misreads a record is refused until it is rebuilt. No record is rewritten."""
    records = indexed(client, model, *paths)
    store(client, old=old, unfit=[])
    client.create_index("changed", prefix=PREFIX, fields=paths, rules=1)
    with pytest.raises(Conflict, match=r"does not find 'changed/old'.*rebuild_indexes\(\)"):
        records.ensure_indexes()
    assert [(each.key, each.index) for each in records.check()] == [(b"old", "changed"), (b"unfit", None)]
    assert len(records.check(limit=1)) == 1
    with pytest.raises(Conflict, match="would miss records"):
        found(records, shown)
    assert [len(records.rebuild_indexes()) for _ in range(2)] == [1, 0]
    records.ensure_indexes()
    assert (found(records, shown), stored(client)["old"]) == ([b"old"], old)


def test_a_changed_default_is_only_slow_while_no_record_lacks_the_field_and_another_index_is_refused(client):
    """A collection does not rebuild the index of another prefix."""
    indexed(client, holding(int, 1), "it").ensure_indexes()
    changed = indexed(client, holding(int, 2), "it")
    with pytest.warns(UserWarning, match="default=1.*needs.*default=2"):
        changed.ensure_indexes()
    with pytest.raises(ChangeRefused, match="rebuild_indexes"):
        indexed(client, holding(str), "it").ensure_indexes()
    with pytest.raises(ChangeRefused, match="index_prefix"):
        client.collection(changed.model, prefix="elsewhere/").rebuild_indexes()


def test_a_time_without_a_zone_has_that_of_the_index(client):
    """Also in a query, whose bounds may be dates."""
    model = holding(datetime)
    model.__indexes__ = (Index("changed", "it", zone="-05:00"),)
    records = client.collection(model, prefix=PREFIX)
    late = datetime.fromisoformat("2026-01-31T23:00")
    records.set("1", model(it=late))
    records.ensure_indexes()
    for selection in (late, "2026-02-01T04:00Z", Between(late, late.date(), include_end=True)):
        assert found(records, selection) == [b"1"]
    assert found(records, Between("2026-02-01")) == []


def test_a_build_examines_all_records(client):
    """A start without a build reads only the first ones. No index can have a default that is computed."""
    records = indexed(client, holding(int, Field(default_factory=time_ns)), "it")
    store(client, **{f"a{number}": {"it": 1} for number in range(200)}, z={})
    for _ in range(2):
        with pytest.raises(Conflict, match=r"'changed/z'.*Call migrate\(\)"):
            records.ensure_indexes()
    records.ensure_indexes(check_records=False)
    records.ensure_indexes()
    assert (records.migrate().rewritten, records.check()) == (1, [])
    assert found(records, records.get("z").value.it) == [b"z"]


def test_a_query_finds_what_a_serializer_has_written(client):
    """`find` would look up the value as the object has it."""
    records = indexed(client, holding(Annotated[int, PlainSerializer(str)]), "it")
    records.set("1", records.model(it=1))
    records.ensure_indexes()
    assert [each.key for each in records.query({"it": 1})] == [b"1"]
    with pytest.raises(ModelMismatch, match=r"use query\(\)"):
        found(records, 1)


@pytest.mark.parametrize(
    ("model", "path", "given", "wanted"),
    [
        (holding(dict[str, Any]), "it.colour", {"colour": "red"}, "red"),
        (holding(Card | Cash), "it.kind", Card(), "card"),
        (holding(float), "it", 5.972e24, 5.972e24),
        (holding(HttpUrl), "it", "https://example.com", HttpUrl("https://example.com")),
        (holding(timedelta), "it", timedelta(hours=1), timedelta(hours=1)),
        (
            create_model("Hex", it=bytes, __config__={"ser_json_bytes": "hex", "val_json_bytes": "hex"}),
            "it",
            b"a",
            b"a",
        ),
        (make_dataclass("File", [("it", bytes)]), "it", b"abc", b"abc"),
    ],
)
def test_a_record_is_found_by_its_own_value(client, model, path, given, wanted):
    """Also if JSON has no such type."""
    records = indexed(client, model, path)
    records.set("1", model(it=given))
    records.ensure_indexes()
    assert found(records, wanted) == [b"1"]


def test_a_record_that_does_not_fit_need_not_fail_a_page(client):
    """The token continues behind it."""
    songs, errors = client.collection(Song, prefix=PREFIX), []
    store(client, a={"title": "a"}, b={"title": "b", "plays": "many"}, c={"title": "c"})
    songs.ensure_indexes()
    with pytest.raises(ModelMismatch):
        list(songs.find("changed"))
    first = songs.find("changed", limit=2, on_mismatch=errors.append)
    assert [each.key for each in first] == [b"a"]
    assert [each.key for each in songs.find("changed", page_token=first.next_page_token)] == [b"c"]
    assert [each.key for each in songs.find("changed", on_mismatch=errors.append)] == [b"a", b"c"]
    assert [(each.key, each.field) for each in errors] == [(b"changed/b", "plays")] * 2


def test_a_migration_loses_nothing(client):
    """It keeps digits, entries and TTLs, and the changes that others make between its read and its write."""
    songs, seen = client.collection(Song, prefix=PREFIX), []
    songs.ensure_indexes()
    client.set(PREFIX + "a", '{"name": "a", "pi": 3.14159265358979323846}', {"changed.tag": "t"}, ttl=3_600)
    store(client, b={"name": "b", "plays": 1}, c={"name": "c"})

    def rename(document):
        document["title"] = document.pop("name")
        seen.append(document["title"])
        if seen == ["a"]:
            client.patch(PREFIX + "b", add={"plays": 1})
            client.delete(PREFIX + "c")

    assert (songs.migrate(rename).rewritten, seen) == (2, ["a", "b", "c", "b"])
    record = client.get(PREFIX + "a")
    assert record.value == b'{"title":"a","plays":0,"pi":3.14159265358979323846}'
    assert (record.indexes, record.ttl_s is None) == ({"changed.tag": [b"t"]}, False)
    assert (stored(client)["b"], "c" in stored(client)) == ({"title": "b", "plays": 2}, False)


def test_a_migration_lists_the_records_that_it_leaves(client):
    """They stay as they are, and the others are migrated. A dry run changes none."""
    songs = client.collection(Song, prefix=PREFIX)
    songs.ensure_indexes()
    results = {1: {"title": "taken"}, 2: {"title": 5}, 3: {"title": "x", "n": math.inf}, 4: Song("new")}
    store(client, a={"title": "taken", "plays": 0}, b={"n": 1}, c={"n": 2}, d={"n": 3}, e={"n": 4}, f=[])
    before = stored(client)
    rehearsed = songs.migrate(lambda document: results.get(document.pop("n", None)), dry_run=True)
    assert (rehearsed.rewritten, rehearsed.failed, stored(client)) == (2, 3, before)
    with pytest.raises(MigrationFailed, match="4 of 6 records were not migrated, and 1 were rewritten") as failure:
        songs.migrate(lambda document: results.get(document.pop("n", None)), page_size=1)
    done = pickle.loads(pickle.dumps(failure.value)).progress
    with pytest.raises(MigrationFailed, match="4 of 5 records"):  # the token has stayed before the first failure
        songs.migrate(lambda document: results.get(document.pop("n", None)), resume_token=done.resume_token)
    assert sorted(each.key for each in done.problems) == [b"b", b"c", b"d", b"f"]
    assert stored(client) == before | {"e": {"title": "new", "plays": 0}}


async def test_a_migration_is_resumed(client, shared_one):
    """An exception of the function names the record, and the last token continues with its page."""
    store(client, **{key: {"title": key} for key in "abcde"})
    reports = []
    async with AsyncClient(shared_one.grpc, timeout=60) as other:
        songs = other.collection(Song, prefix=PREFIX)
        await songs.ensure_indexes()
        with pytest.raises(KeyError, match="in the migration of 'changed/d'"):
            await songs.migrate(lambda it: dict.fromkeys("abc")[it["title"]], page_size=2, on_progress=reports.append)
        assert [(each.examined, each.rewritten) for each in reports] == [(2, 2)]
        done = await songs.migrate(resume_token=reports[-1].resume_token)
    assert (done.examined, done.rewritten, done.resume_token) == (3, 3, None)
    assert stored(client) == {key: {"title": key, "plays": 0} for key in "abcde"}
