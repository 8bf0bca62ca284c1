"""A view with `Codec.json(Model)` compares decimals and times by value, or refuses."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal

import pytest
from model.cluster import client_of
from pydantic import create_model
from support.virtual_time import virtual_time

from ringhold import Codec, ModelMismatch
from ringhold.api.client._collections.queries.typed_fields import converted_filter, converted_order

NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)
PRICES = [Decimal("9.50"), Decimal("19.90"), Decimal(100)]
TIMES = [(NOON - timedelta(hours=1)).astimezone(timezone(timedelta(hours=2))), NOON, NOON + timedelta(milliseconds=5)]
TEN = {"$numberDecimal": "10"}


@dataclass
class Sale:
    price: Decimal
    at: datetime
    took: timedelta = timedelta()
    name: str = ""


@dataclass
class Day:
    sales: list[Sale]


async def keys_of(results):
    return b"".join([each.key async for each in results])


@pytest.mark.long
@pytest.mark.parametrize("model", [Sale, create_model("Sale", price=Decimal, at=datetime)], ids=["plain", "pydantic"])
@virtual_time
async def test_orders_filters_and_extremes_follow_the_values(model):
    async with client_of() as client:
        sales = client.namespace("sale/").with_codec(Codec.json(model))
        await sales.set_many({str(n): model(price=PRICES[n], at=TIMES[n]) for n in range(3)})
        for field in ("price", "at"):
            assert await keys_of(sales.query(order_by=field)) == b"012"
            assert await keys_of(sales.query(order_by={field: -1})) == b"210"
        assert await sales.transaction(lambda txn: keys_of(txn.query(order_by="price", allow_scan=True))) == b"012"
        for wanted in ({"price": {"$gt": 10}}, '{"price": {"$gte": "19.9"}}', {"at": {"$gte": "2026-01-01T12:00:00Z"}}):
            assert await keys_of(sales.scan(filter=wanted)) == b"12"
            assert await sales.query(wanted, allow_scan=True).count() == 2
            assert await sales.patch_matches(wanted, {"name": "a"}, allow_scan=True) == 2
            assert (await sales.aggregate({}, filter=wanted, allow_scan=True)).total.count == 2
        for call in (
            lambda: sales.aggregate({"it": {"$max": "price"}}, allow_scan=True),
            lambda: sales.query(allow_scan=True).aggregate({}, group_by="price"),
            lambda: sales.create_index("by_price", fields=["price"]),
        ):
            with pytest.raises(ModelMismatch, match="write 'price:number'"):
                await call()
        by_day = await sales.aggregate({"it": {"$max": "price:number"}}, group_by="at:day", allow_scan=True)
        assert by_day["it"] == 100
        await sales.create_index("by_price", fields=["price:number"])
        assert await sales.query({"price": {"$not": {"$gt": 10}, "$gt": 0}}).delete() == 1


@pytest.mark.long
@virtual_time
async def test_a_string_with_an_offset_also_finds_stored_times_without_one():
    async with client_of() as client:
        sales = client.namespace("sale/").with_codec(Codec.json(Sale))
        await sales.set_many({str(n): Sale(PRICES[0], NOON.replace(hour=11 + n, tzinfo=None)) for n in range(3)})
        for offset in ("Z", ".000Z", "+02:00", "-0530", "+01"):
            later = {"$gte": f"2026-01-01T12:00:00{offset}"}
            assert await keys_of(sales.scan(filter={"at": later})) == b"12"
            assert await keys_of(sales.scan(filter={"at": {"$not": later}})) == b"0"
        assert await keys_of(sales.scan(filter={"at": {"$gte": "2026-01-01"}})) == b"012"
        await sales.set_many({str(n): Sale(PRICES[0], TIMES[n]) for n in range(3)})
        await sales.create_index("by_time", fields=["at:datetime"])
        assert await keys_of(sales.query({"at": {"$gte": "2026-01-01T14:00:00+02:00"}}, order_by="at")) == b"12"


@pytest.mark.parametrize(
    ("kind", "given", "expected"),
    [
        (Sale, {"$or": [{"price": {"$in": [10, None]}}]}, {"$or": [{"price": {"$in": [TEN, None]}}]}),
        (Day, {"sales": {"$elemMatch": {"price": 10}}}, {"sales": {"$elemMatch": {"price": TEN}}}),
        (Day, {"sales.0.price": {"$lt": "10"}}, {"sales.0.price": {"$lt": TEN}}),
        (dict[str, Decimal], {"any": 10}, {"any": TEN}),
        (Sale | None, {"price": 10}, {"price": TEN}),
        (Sale, {"name": {"$gt": "10"}, "unknown": 10, "price": {"$exists": True}}, None),
        (dict, {"price": {"$gt": 10}}, None),
        (list[int], {"price": 10}, None),
    ],
)
def test_a_filter_gets_conversions_only_where_the_type_implies_them(kind, given, expected):
    assert converted_filter(kind, given) == (expected or given)


def test_an_order_keeps_its_own_conversion_and_has_none_for_a_duration():
    given = ["-price", "at:datetime:zone=UTC", "name", "unknown"]
    assert converted_order(Sale, given) == ["-price:number", *given[1:]]
    with pytest.raises(ModelMismatch, match="order of its values"):
        converted_order(Sale, "took")
    with pytest.raises(ModelMismatch, match="order of its values"):
        converted_filter(Sale, {"took": {"$gt": "PT9S"}})
