"""An object keeps its unknown fields and its digits wherever an edit moves it, or the write is refused."""

import copy
import json
from dataclasses import dataclass, field, replace
from datetime import datetime
from itertools import permutations

import pytest
from model.cluster import client_of
from pydantic import BaseModel
from support.virtual_time import virtual_time

from ringhold import Codec, ModelMismatch


@dataclass
class File:
    name: str
    id: int | None = None


@dataclass
class Ticket:
    files: list[File] = field(default_factory=list)


@dataclass
class Archive:
    kept: File


LOG = {"name": "log", "id": 1, "size": 7}
MAP = {"name": "map", "id": 1, "size": 8}
BARE = {"name": "log", "id": 1}
STORED = {"a": {"files": [LOG], "tag": "a"}, "b": {"files": [MAP], "tag": "b"}, "c": {"files": []}}


async def outcome(function, *, as_view=False, on_loss="refuse", stored=STORED):
    """The records that a transaction changes. `function` gets the loaded tickets, and returns the new values."""
    async with client_of() as client:
        documents = client.namespace("t/").with_codec("json")
        tickets = client.collection(Ticket, prefix="t/", on_loss=on_loss)
        tickets = documents.with_codec(Codec.json(Ticket, on_loss=on_loss)) if as_view else tickets
        archive = client.collection(Archive, prefix="t/")
        await documents.set_many(stored)

        async def write(txn):
            for key, value in function(*(each.value for each in await txn.get_many(["a", "b", "c"]))):
                if value is None:
                    txn.delete(key)
                elif isinstance(value, dict):
                    await txn.patch(key, value, upsert=True)
                else:
                    txn.of(archive if isinstance(value, Archive) else tickets).set(key, value)

        await tickets.transaction(write)
        found = {each.key.decode(): each.value async for each in documents.scan()}
        return {key: found.get(key) for key in found | stored if found.get(key) != stored.get(key)}


EMPTIED = {"files": [], "tag": "a"}
KEPT = {
    "to a record that was read": (
        lambda a, b, c: [("a", Ticket()), ("c", Ticket(a.files))],
        {"a": EMPTIED, "c": {"files": [LOG]}},
    ),
    "to a new record": (
        lambda a, b, c: [("a", Ticket()), ("n", Ticket([*a.files]))],
        {"a": EMPTIED, "n": {"files": [LOG]}},
    ),
    "to another model": (lambda a, b, c: [("a", None), ("n", Archive(a.files[0]))], {"a": None, "n": {"kept": LOG}}),
    "in exchange for one with its ID": (
        lambda a, b, c: [("a", Ticket([*b.files])), ("b", Ticket([*a.files]))],
        {"a": {"files": [MAP], "tag": "a"}, "b": {"files": [LOG], "tag": "b"}},
    ),
    "with its whole record": (lambda a, b, c: [("a", None), ("n", a)], {"a": None, "n": STORED["a"]}),
    "when two records are swapped": (lambda a, b, c: [("a", b), ("b", a)], {"a": STORED["b"], "b": STORED["a"]}),
    "beside a new object elsewhere": (
        lambda a, b, c: [("a", Ticket()), ("c", Ticket([*a.files])), ("n", Ticket([File("new")]))],
        {"a": EMPTIED, "c": {"files": [LOG]}, "n": {"files": [{"name": "new", "id": None}]}},
    ),
    "or is dropped for one with another ID": (
        lambda a, b, c: [("a", Ticket()), ("c", Ticket([File("log", 2)]))],
        {"a": EMPTIED, "c": {"files": [BARE | {"id": 2}]}},
    ),
    "or stays, and gives nothing to a copy": (lambda a, b, c: [("c", copy.deepcopy(a))], {"c": {"files": [BARE]}}),
}


@pytest.mark.parametrize("name", KEPT)
@virtual_time
async def test_an_object_moves_with_its_unknown_fields_in_any_order_of_the_writes(name):
    function, expected = KEPT[name]
    steps = range(len(function(*[Ticket([File("")])] * 3)))
    for as_view, order in enumerate([steps, steps[::-1]]):
        found = await outcome(lambda *all, order=order: [function(*all)[at] for at in order], as_view=as_view)
        assert found == expected


COPIED = {
    "to a record that was read": lambda a, b, c: [("a", Ticket()), ("c", copy.deepcopy(a))],
    "to a new record": lambda a, b, c: [("a", Ticket()), ("n", Ticket([File("renamed")]))],
    "from a deleted record": lambda a, b, c: [("a", None), ("c", copy.deepcopy(a))],
    "of a whole record": lambda a, b, c: [("a", None), ("n", replace(a))],
    "by patches": lambda a, b, c: [("a", {"files": []}), ("c", {"files": a.files})],
    "by an upsert": lambda a, b, c: [("a", Ticket()), ("n", {"files": a.files})],
}


@pytest.mark.parametrize("name", COPIED)
@virtual_time
async def test_a_copy_in_another_record_is_refused_only_if_unknown_fields_would_be_lost(name):
    function = COPIED[name]
    for ordered in function, lambda *all: function(*all)[::-1]:
        with pytest.raises(ModelMismatch, match=r"t/a.* the model lacks \('(size|tag)'\), and another record"):
            await outcome(ordered)
    assert await outcome(function, on_loss="allow")
    assert await outcome(function, stored=STORED | {"a": {"files": [BARE]}})


@virtual_time
async def test_a_queue_of_jobs_with_ids_deletes_one_and_creates_the_next():
    async def advance(txn):
        job = (await txn.get("1")).value
        txn.delete("1")
        txn.set("2", replace(job, id=2))

    async with client_of() as client:
        await client.set("job/1", json.dumps(LOG))
        await client.collection(File, prefix="job/").transaction(advance)
        assert [each.key async for each in client.scan(prefix="job/")] == [b"job/2"]


@virtual_time
async def test_records_that_are_deleted_first_are_replaced():
    def replace_both(a, b, c):
        return [("a", None), ("b", None), ("a", a), ("b", Ticket([File("log", 1)]))]

    assert await outcome(replace_both) == {"a": {"files": [BARE]}, "b": {"files": [BARE]}}


@virtual_time
async def test_an_object_that_has_moved_is_known_by_its_id_in_its_new_record():
    def move_and_edit(a, b, c):
        return [("n", Ticket([*a.files])), ("n", Ticket([File("renamed", 1)])), ("a", Ticket())]

    assert await outcome(move_and_edit) == {"a": EMPTIED, "n": {"files": [LOG | {"name": "renamed"}]}}


# The first three are the same float.
AMOUNTS = {"a": "1.000000000000000001", "b": "1.000000000000000002", "c": "1.0", "d": "2.234567890123456789"}


def purse(names, more=""):
    return '{"coins":[' + ",".join(f'{{"name":"{it}","amount":{AMOUNTS[it]}{more}}}' for it in names) + "]}"


@dataclass
class Coin:
    name: str
    amount: float
    seen: bool = False


class Purse(BaseModel):
    coins: list[Coin]


@virtual_time
async def test_copies_keep_the_digits_of_their_numbers_in_any_order():
    async with client_of() as client:
        documents, purses = client.namespace("p/").with_codec("json"), client.collection(Purse, prefix="p/")
        for order in [*permutations(range(3)), (3, 1), (1, 1)]:
            for records, change in (
                (
                    documents,
                    lambda it, to=order: {"coins": [copy.deepcopy(it)["coins"][at] | {"seen": True} for at in to]},
                ),
                (purses, lambda it, to=order: Purse(coins=[replace(it.coins[at], seen=True) for at in to])),
            ):
                await client.set("p/1", purse("abcd"))
                await records.update("1", change)
                assert (await client.get("p/1")).value.decode() == purse(["abcd"[at] for at in order], ',"seen":true')


LONG = AMOUNTS["d"]


@pytest.mark.parametrize(
    ("stored", "change", "expected"),
    [
        (f'{{"a":{{"x":{LONG}}}}}', lambda it: {"b": it["a"]}, f'{{"b":{{"x":{LONG}}}}}'),
        (f'{{"a":{LONG},"b":1.50}}', lambda it: {"a": it["b"], "b": it["a"]}, f'{{"a":1.50,"b":{LONG}}}'),
        (f'{{"a":{LONG}}}', lambda it: {"a": it["a"] + 1}, f'{{"a":{float(LONG) + 1}}}'),
        (f'{{"a":{LONG}}}', lambda it: json.loads(json.dumps(it | {"b": 1})), f'{{"a":{LONG},"b":1}}'),
        (purse("a"), lambda it: {"coins": [*it["coins"], {"name": "c", "amount": 1.0}]}, purse("ac")),
        (purse("ac"), lambda it: json.loads(json.dumps({"coins": it["coins"][1:]})), purse("c")),
    ],
)
@virtual_time
async def test_only_a_number_that_has_not_changed_has_stored_digits(stored, change, expected):
    async with client_of() as client:
        await client.set("k", stored)
        await client.with_codec("json").update("k", change)
        assert (await client.get("k")).value.decode() == expected


@pytest.mark.parametrize("names", ["ad", "ab"])
@virtual_time
async def test_a_rebuilt_number_whose_digits_are_in_doubt_is_refused(names):
    def rebuild(document):
        return {"coins": [each | {"seen": True} for each in json.loads(json.dumps(document["coins"][::-1]))]}

    async with client_of() as client:
        await client.set("k", purse(names))
        with pytest.raises(ModelMismatch, match="more digits than Python reads"):
            await client.with_codec("json").update("k", rebuild)
        assert (await client.get("k")).value.decode() == purse(names)


@virtual_time
async def test_digits_follow_a_copy_through_the_writes_and_records_of_a_transaction():
    async def move(txn):
        first, second = (await txn.get("1")).value["coins"]
        txn.set("1", {"coins": []})
        txn.set("1", {"coins": [dict(second)]})
        txn.set("2", {"coins": [dict(first)]})

    async with client_of() as client:
        await client.set("1", purse("ad"))
        await client.with_codec("json").transaction(move)
        assert [each.value.decode() for each in await client.get_many(["1", "2"])] == [purse("d"), purse("a")]


@virtual_time
async def test_reordered_copies_keep_their_nanoseconds():
    @dataclass
    class Event:
        at: datetime
        seen: bool

    text = '[{"at":"2027-01-01T10:00:00.00000000%dZ","seen":%s},{"at":"2027-01-01T10:00:00.00000000%dZ","seen":%s}]'
    async with client_of() as client:
        await client.set("k", text % (1, "false", 2, "false"))
        events = client.with_codec(Codec.json(list[Event]))
        await events.update("k", lambda it: [replace(each, seen=True) for each in reversed(it)])
        assert (await client.get("k")).value.decode() == text % (2, "true", 1, "true")
