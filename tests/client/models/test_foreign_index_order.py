"""An index that was created without the model gives a collection or a view the order of the objects, or none."""

import json
from dataclasses import dataclass

import pytest
from model.cluster import client_of
from pydantic import AliasChoices, BaseModel, Field
from support.virtual_time import virtual_time

from ringhold import Codec, Index, InvalidRequest, ModelMismatch
from ringhold.api.client._async.sender import sender_of
from ringhold.api.client._collections._async.collection_indexes import AsyncCollectionIndexes
from ringhold.api.client._collections.indexes.misplaced_records import misplacements
from ringhold.api.client._collections.queries.orders import ModelOrder
from ringhold.node.requests.query.planning.criteria_planning import QueryPlan


@dataclass
class Door:
    g: str
    s: str = "m"


class Renamed(BaseModel):
    g: str
    s: str = Field(validation_alias=AliasChoices("s", "old"))


class Counted(BaseModel):
    g: str
    s: int


@dataclass
class Optional:
    g: str
    s: str | None = None


def collection(client, model):
    return client.collection(model, prefix="d/", key_type=bytes)


def view(client, model):
    return client.namespace("d/").with_codec(Codec.json(model))


async def store(client, *records):
    await client.set_many({f"d/{key}": json.dumps({"g": "g", **each}) for key, each in enumerate(records, 1)})


async def keys_of(results):
    return b"".join([each.key async for each in results])


@pytest.mark.long
@pytest.mark.parametrize("opened", [collection, view])
@pytest.mark.parametrize(
    ("model", "field", "records"),
    [
        (Door, "s", [{"s": "a"}, {}, {"s": "z"}]),
        (Door, 's:default="zz"', [{"s": "a"}, {}, {"s": "z"}]),
        (Optional, 's:default="zz"', [{}, {"s": "a"}, {"s": "z"}]),
        (Renamed, "s", [{"s": "a"}, {"old": "m"}, {"s": "z"}]),
        (Counted, "s", [{"s": 1}, {"s": "5"}, {"s": 9}]),
    ],
    ids=["default", "other default", "no default", "alias", "number as text"],
)
@virtual_time
async def test_each_way_of_reading_has_the_order_of_the_objects(opened, model, field, records):
    async with client_of(1) as client:
        doors = opened(client, model)
        await store(client, *records)
        await client.create_index("plain", prefix="d/", fields=["g", field])
        for order, expected in (("s", b"123"), ("-s", b"321")):
            first = doors.query({"g": "g"}, order_by=order, limit=2, page_size=1)
            assert await keys_of(first) == expected[:2]
            rest = doors.query({"g": "g"}, order_by=order, limit=2, page_token=first.next_page_token)
            assert await keys_of(rest) == expected[2:]
            back = doors.query({"g": "g"}, order_by=order, limit=2, page_token=rest.previous_page_token)
            assert await keys_of(back) == expected[:2]
            assert (await doors.query({"g": "g"}, order_by=order).first()).key == expected[:1]

            async def read(txn, order=order):
                return await keys_of(txn.query({"g": "g"}, order_by=order, limit=2))

            assert await doors.transaction(read) == expected[:2]
        taken = [await doors.query({"g": "g"}, order_by="s").patch_first({"g": "h"}) for _ in records]
        assert b"".join(each.key for each in taken) == b"123"


@pytest.mark.long
@pytest.mark.parametrize("reports_readings", [True, False], ids=["this gateway", "gateway of 0.12.0"])
@virtual_time
async def test_an_index_that_is_newer_than_the_listing_is_noticed(reports_readings, monkeypatch):
    if not reports_readings:
        monkeypatch.setattr(QueryPlan, "readings_of", lambda *_: [])
        monkeypatch.setattr(AsyncCollectionIndexes, "may_have_earlier_clients", lambda _: True)
    async with client_of(1) as client:
        await store(client, {"s": "a"}, {})
        await client.create_index("plain", prefix="d/", fields=["g", "s"])
        recent = sender_of(client).recent_indexes
        recent.indexes, recent.due_at_s = (), float("inf")
        assert await keys_of(collection(client, Door).query({"g": "g"}, order_by="s", limit=1)) == b"1"


@pytest.mark.long
@virtual_time
async def test_the_index_serves_more_records_than_a_sort_unless_it_misplaces_one():
    """A record that lacks the field has its right place if no value is below the default."""
    async with client_of(1, sort_examined_max=1) as client:
        doors = collection(client, Door)
        await client.create_index("plain", prefix="d/", fields=["g", "s"])
        for records in ([{"s": "a"}, {"s": "b"}, {"s": "z"}], [{}, {"s": "n"}, {"s": "z"}]):
            await store(client, *records)
            assert await keys_of(doors.query({"g": "g"}, order_by="s", limit=2)) == b"12"
        await store(client, {"s": "a"}, {})
        with pytest.raises(InvalidRequest, match="Index"):
            await keys_of(doors.query({"g": "g"}, order_by="s", limit=1))


@dataclass
class Declared(Door):
    __indexes__ = (Index("own", "s"),)


@virtual_time
async def test_an_order_of_a_declared_index_takes_no_listing_or_probe_during_an_upgrade(monkeypatch):
    monkeypatch.setattr(QueryPlan, "readings_of", lambda *_: [])
    monkeypatch.setattr(AsyncCollectionIndexes, "may_have_earlier_clients", lambda _: True)
    async with client_of(1) as client:
        doors = collection(client, Declared)
        await store(client, {"s": "a"}, {})
        await client.create_index("plain", prefix="d/", fields=["g", "s"])
        await doors.ensure_indexes()
        recent, probes = sender_of(client).recent_indexes, []

        async def note_probe(_self, _request, condition, timeout):
            probes.append(condition)

        monkeypatch.setattr(AsyncCollectionIndexes, "has_match", note_probe)
        assert await keys_of(doors.query(order_by="s", limit=1)) == b"1"
        assert recent.indexes == ()
        recent.indexes = tuple(await client.list_indexes())
        assert await keys_of(doors.query(order_by="s", limit=1)) == b"1"
        assert probes == []


class Generated(BaseModel):
    g: str
    s: str = Field(default_factory="M".lower)


@virtual_time
async def test_a_match_that_relies_on_a_default_factory_is_refused_as_in_a_sort():
    async with client_of(1) as client:
        doors = collection(client, Generated)
        await client.create_index("plain", prefix="d/", fields=["g", "s"])
        await store(client, {"s": "a"}, {"g": "h"})
        assert await keys_of(doors.query({"g": "g"}, order_by="s", limit=1)) == b"1"
        await store(client, {"s": "a"}, {})
        with pytest.raises(ModelMismatch, match="can't sort 'd/2'"):
            await keys_of(doors.query({"g": "g"}, order_by="s", limit=1))


class Folded(Generated):
    __indexes__ = (Index("own", "g", "s:caseless"),)


def test_a_default_factory_takes_no_probe_in_a_declared_caseless_index():
    def probes_of(model):
        return misplacements(model, ModelOrder(model=model, order_by="s:caseless"), ["s:caseless"])

    assert probes_of(Generated)
    assert not probes_of(Folded)
