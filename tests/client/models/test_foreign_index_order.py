"""An index that was created without the model gives a collection or a view the order of the objects, or none."""

import json
from dataclasses import dataclass, make_dataclass
from datetime import date, datetime
from decimal import Decimal
from functools import partial
from typing import Any
from uuid import UUID

import pytest
from model.cluster import client_of
from pydantic import AliasChoices, BaseModel, Field, NaiveDatetime, create_model
from support.virtual_time import virtual_time

from ringhold import Codec, Index, InvalidRequest, ModelMismatch
from ringhold.api.client._async.sender import sender_of
from ringhold.api.client._collections._async.collection_indexes import AsyncCollectionIndexes
from ringhold.api.client._collections.indexes.misplaced_records import misplacements
from ringhold.api.client._collections.queries.orders import ModelOrder
from ringhold.core.language.indexes.index_fields import OrderReading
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


@dataclass
class Zoned:
    g: str
    s: datetime
    __indexes__ = (Index("own", "s", zone="UTC"),)


def with_field(kind):
    return make_dataclass("Door", [("g", str), ("s", kind)])


def having(*values):
    return [{"s": each} for each in values]


NUMBERS = ("10", "11", "9")  # these three ascend as text, but not when they are converted
TIMES = ("2026-01-01T01:00:00Z", "2026-01-01T02:00:00Z", "2026-01-01T03:00:00+09:00")
UUIDS = tuple(f"{each}0000000-0000-0000-0000-000000000000" for each in "BCa")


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
        (with_field(str), "s:number", having(*NUMBERS)),
        (with_field(str), "s:datetime", having(*TIMES)),
        (with_field(Any), "s:number", having(*NUMBERS)),
        (Optional, "s:number:default=null", having(*NUMBERS)),
        (Zoned, "s:datetime:zone=Asia/Tokyo", having(*TIMES[:2], "2026-01-01T03:00:00")),
    ],
    ids=[
        *("default", "other default", "no default", "alias", "number as text"),
        *("text as number", "text as time", "untyped as number", "same default", "other zone"),
    ],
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


@pytest.mark.long
@pytest.mark.parametrize(("field", "values"), [("s:number", NUMBERS), ("s:datetime", TIMES), ("s:uuid", UUIDS)])
@virtual_time
async def test_the_first_field_of_an_index_does_not_convert_the_text_of_a_model(field, values):
    """That holds whether the index gives the order, or only supplies the records of a sort."""
    async with client_of(1) as client:
        doors = collection(client, with_field(str))
        await store(client, *having(*values))
        await client.create_index("converting", prefix="d/", fields=[field])
        for wanted in (None, {"s": {"$in": values}}, {"s": {"$gte": values[0]}}):
            query = partial(doors.query, wanted, allow_scan=True)
            assert await keys_of(query(order_by="s", offset=1, limit=1)) == b"2"
            assert await keys_of(query(order_by="-s", limit=2, page_size=1)) == b"32"
            assert await query(order_by="s").count() == 3
            extremes = await query().aggregate({"low": {"$min": "s"}, "high": {"$max": "s"}})
            assert extremes.total.values == {"low": values[0], "high": values[2]}


@pytest.mark.long
@pytest.mark.parametrize("path", ["s", "s.0"])
@virtual_time
async def test_an_index_does_not_convert_the_text_in_a_list(path):
    async with client_of(1) as client:
        await store(client, *having(*([each] for each in NUMBERS)))
        await client.create_index("numeric", prefix="d/", fields=["g", f"{path}:number"])
        found = collection(client, with_field(list[str])).query({"g": "g"}, order_by=path, limit=2)
        assert await keys_of(found) == b"12"


@pytest.mark.long
@virtual_time
async def test_an_index_that_keeps_the_order_of_the_type_needs_no_sort():
    cases = [
        (with_field(int), "s:number", (9, 10, 11)),
        (with_field(Decimal), "s:number", ("9", "10", "11")),
        (with_field(Any), "s:number", (9, 10, 11)),
        (with_field(datetime), "s:datetime:zone=Asia/Tokyo", (TIMES[2], *TIMES[:2])),
        (with_field(UUID), "s:uuid", sorted(map(str.lower, UUIDS))),
        (with_field(date), "s:date", ("2026-01-09", "2026-01-10", "2026-02-01")),
        (with_field(str), "s:date", ("2026-01-09", "2026-01-10", "2026-02-01")),
        (Zoned, "s:datetime:zone=UTC", (*TIMES[:2], "2026-01-01T03:00:00")),
        (
            create_model("Local", g=str, s=NaiveDatetime),
            "s:datetime:zone=+09:00",
            [f"2026-01-01T0{hour}:00:00" for hour in "123"],
        ),
    ]
    async with client_of(1, sort_examined_max=1) as client:
        for model, field, values in cases:
            await store(client, *having(*values))
            await client.create_index("converting", prefix="d/", fields=["g", field])
            for opened in (collection, view):
                assert await keys_of(opened(client, model).query({"g": "g"}, order_by="s", limit=2)) == b"12", field
            await client.drop_index("converting")


@pytest.mark.long
@virtual_time
async def test_an_order_that_names_the_conversion_and_zone_of_an_index_takes_no_probe_and_no_sort(monkeypatch):
    monkeypatch.setattr(AsyncCollectionIndexes, "has_match", lambda *_, **__: pytest.fail("a probe was sent"))
    cases = [
        (with_field(str), "s:datetime", TIMES),
        (with_field(str), "s:uuid", UUIDS),
        (with_field(Any), "s:number", (10, 11, 9)),
        (Zoned, "s:datetime:zone=Asia/Tokyo", TIMES),
    ]
    async with client_of(1, sort_examined_max=1) as client:
        for model, field, values in cases:
            await store(client, *having(*values))
            await client.create_index("converting", prefix="d/", fields=["g", field])
            for opened in (collection, view):
                assert await keys_of(opened(client, model).query({"g": "g"}, order_by=field, limit=2)) == b"31", field
            await client.drop_index("converting")


@dataclass
class Coded:
    g: str
    s: str
    __indexes__ = (Index("own", "g", "s"),)


@pytest.mark.long
@virtual_time
async def test_a_sort_beyond_the_limit_names_the_index_that_is_in_the_way():
    """The index still serves an order that names its conversion, and the model's own serves once it is dropped."""
    async with client_of(1, sort_examined_max=1) as client:
        doors = collection(client, Coded)
        await store(client, *having(*NUMBERS))
        await client.create_index("numeric", prefix="d/", fields=["g", "s:number"])
        refusal = "index 'numeric' orders s differently than Coded, so drop it .* order by s for this filter"
        with pytest.raises(InvalidRequest, match=refusal):
            await doors.query({"g": "g"}, order_by="s").first()
        await doors.ensure_indexes()
        with pytest.raises(InvalidRequest, match=refusal):
            await doors.query({"g": "g"}, order_by="s").first()
        assert await keys_of(doors.query({"g": "g"}, order_by="s:number", limit=2)) == b"31"
        await client.drop_index("numeric")
        assert await keys_of(doors.query({"g": "g"}, order_by="s", limit=2)) == b"12"


@pytest.mark.long
@pytest.mark.parametrize("fields", [["s:number"], ["g", "s:number"]], ids=["first", "second"])
@virtual_time
async def test_the_listing_shows_a_conversion_that_a_gateway_of_0_12_does_not_report(fields, monkeypatch):
    monkeypatch.setattr(QueryPlan, "readings_of", lambda *_: [])
    monkeypatch.setattr(AsyncCollectionIndexes, "may_have_earlier_clients", lambda _: True)
    async with client_of(1) as client:
        await store(client, *having(*NUMBERS))
        await client.create_index("numeric", prefix="d/", fields=fields)
        found = collection(client, with_field(str)).query({"g": "g", "s": {"$in": NUMBERS}}, order_by="s", limit=1)
        assert await keys_of(found) == b"1"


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
    reading = OrderReading("s:caseless", "", may_lack_value=True)

    def probes_of(model):
        return misplacements(model, ModelOrder(model=model, order_by="s:caseless"), [reading])

    assert probes_of(Generated)
    assert not probes_of(Folded)
