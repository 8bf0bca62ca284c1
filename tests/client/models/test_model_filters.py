"""A filter of a collection selects the records whose loaded objects match it, with or without indexes (P19)."""

import json
import random
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import ClassVar
from uuid import UUID

import msgspec
import pytest
from model import filters
from model.cluster import client_of
from pydantic import AliasChoices, AnyUrl, BaseModel, ConfigDict, Field, field_serializer
from support.virtual_time import virtual_time

from ringhold import Index, InvalidRequest, ModelMismatch
from ringhold.api.client._collections.queries.conditions import ObjectTests
from ringhold.api.client._collections.queries.filters import stored_filter
from ringhold.api.client._collections.queries.selections import PlannedSelection
from ringhold.api.client._collections.schema.shards import keys_of
from ringhold.core.language.filters.parsing import parse_filter

NAIVE = datetime.fromisoformat("2026-01-01T00:00")


class Status(Enum):
    NEW = "new"
    PAID = "paid"


class Address(BaseModel):
    city: str
    country: str = Field("a", validation_alias=AliasChoices("country", "land"))


class Line(BaseModel):
    size: int = Field(1, validation_alias=AliasChoices("size", "count"))
    name: str | None = None


class Settings(BaseModel):
    level: int = 2


class Order(BaseModel):
    __indexes__: ClassVar = (
        Index("by_customer", "customer", "created"),
        Index("by_status", "status"),
        Index("by_total", "total"),
        Index("by_place", "address.country", "address.city"),
        Index("by_note", "note"),
    )

    customer: str = Field("b", serialization_alias="customerId", validation_alias=AliasChoices("customerId", "client"))
    status: Status = Status.NEW
    total: Decimal = Decimal(0)
    created: datetime | None = None
    token: UUID | None = None
    note: str | None = None
    tags: list[str] = Field(default_factory=list)
    address: Address | None = None
    lines: list[Line] = [Line(size=2)]
    settings: Settings = Field(default_factory=Settings)


def draw_record(dice):
    def some(**choices):
        return {name: dice.choice(values) for name, values in choices.items() if dice.random() < 0.55}

    def line():
        return some(size=(1, 2, "2"), count=(1, 3), name=("a", None))

    return some(
        customerId=("a", "b"),
        client=("a", "ab"),
        tags=([], ["a"], ["a", "b"]),
        note=("a", None),
        address=(None, *({"city": dice.choice("ab"), **some(country="ab", land="ab")} for _ in range(3))),
        lines=([], [line()], [line(), line()]),
        settings=({}, {"level": 1}, {"level": "2"}),
    )


TEXTS = filters.Vocabulary(bounds=("a", "ab", "b"), others=(None,))
NUMBERS = filters.Vocabulary(bounds=(1, 2, 3), others=(None,))
WORDS = {
    **dict.fromkeys(("customer", "tags", "note", "address.city", "address.country", "lines.name"), TEXTS),
    **dict.fromkeys(("lines.size", "lines.0.size", "settings.level"), NUMBERS),
}


def draw_operators(dice, words):
    """`$exists` asks what is stored, so its answer can't be read from the object."""
    drawn = filters.draw_operators(dice, words, 0)
    drawn = {name: each for name, each in drawn.items() if name != "$exists" and (name != "$prefix" or words is TEXTS)}
    return ({"$not": drawn} if dice.random() < 0.15 else drawn) if drawn else {"$eq": words.bounds[0]}


def draw_filter(dice, depth=1):
    if depth and dice.random() < 0.3:
        return {dice.choice(("$and", "$or", "$nor")): [draw_filter(dice, 0), draw_filter(dice, 0)]}
    if dice.random() < 0.1:
        return {"lines": {"$elemMatch": {"size": draw_operators(dice, NUMBERS), "name": draw_operators(dice, TEXTS)}}}
    path = dice.choice(list(WORDS))
    operators = draw_operators(dice, WORDS[path])
    # To MongoDB a position is also a name that the objects of the array lack, and so is null.
    return draw_filter(dice, depth) if ".0." in path and "null" in json.dumps(operators) else {path: operators}


@pytest.mark.long
def test_a_translated_filter_matches_the_records_whose_objects_match():
    dice = random.Random(1)
    stored = [json.dumps(draw_record(dice)).encode() for _ in range(40)]
    loaded = [Order.model_validate_json(each).model_dump_json().encode() for each in stored]
    for _ in range(300):
        wanted = draw_filter(dice)
        translated = parse_filter(stored_filter(Order, wanted))
        for record, shown in zip(stored, loaded, strict=True):
            assert translated.matches(record) == filters.matches(wanted, shown), (wanted, record, translated.text)


@dataclass
class Event:
    __indexes__: ClassVar = (Index("by_time", "at", zone="+02:00"),)

    at: datetime
    day: date
    count: int
    score: float = 0.0
    extra: dict[str, int] = field(default_factory=dict)


class Stamped(BaseModel):
    at: datetime
    hidden: str = Field("", exclude=True)

    @field_serializer("at")
    def as_seconds(self, at: datetime) -> int:
        return int(at.timestamp())


class Rate(Enum):
    LOW = Decimal("1.5")


class Visit(BaseModel):
    model_config = ConfigDict(ser_json_temporal="seconds")
    __indexes__: ClassVar = (Index("by_time", "at"),)

    at: datetime


class Page(BaseModel):
    url: AnyUrl
    wait: timedelta
    rate: Rate
    labels: set[str]
    prices: dict[str, Decimal]


class Cat(msgspec.Struct, tag=True, omit_defaults=True):
    lives: int = 9


class Dog(msgspec.Struct, tag=True, omit_defaults=True):
    lives: int = 1


class Home(msgspec.Struct):
    pet: Cat | Dog
    walk: timedelta


def test_an_order_by_a_time_that_is_stored_as_a_number_has_all_records():
    criteria = PlannedSelection(keys=keys_of(Visit, b"", None), given=None, order_by="at").criteria()
    assert parse_filter(criteria["filter"]).matches(Visit(at=NAIVE).model_dump_json().encode())


@pytest.mark.parametrize(
    ("model", "wanted", "expected"),
    [
        (Order, {"status": Status.PAID}, {"status": {"$eq": "paid"}}),
        (Order, {"total": 9.5}, {"total": {"$eq": {"$numberDecimal": "9.5"}}}),
        (Order, '{"total": "9.50"}', {"total": {"$eq": {"$numberDecimal": "9.50"}}}),
        (Order, {"token": "f" * 32}, {"token": {"$eq": {"$uuid": str(UUID("f" * 32))}}}),
        (Order, {"created": "2026-01-31"}, {"created": {"$eq": {"$date": "2026-01-31"}}}),
        (Event, {"count": {"$gt": Decimal(2)}}, {"count": {"$gt": 2}, "count.0": {"$exists": False}}),
        (Event, {"at": NAIVE}, {"at": {"$eq": {"$date": "2026-01-01T00:00:00", "$zone": "+02:00"}}}),
        (Event, {"extra.0": 1}, {"extra.0": {"$eq": 1}}),
        (Stamped, {"at": 5}, {"at": {"$eq": 5}}),
        (Page, {"url": "http://example.com"}, {"url": {"$eq": "http://example.com/"}}),
        (Page, {"wait": {"$ne": 10}}, {"wait": {"$ne": "PT10S"}}),
        (Page, {"rate": Rate.LOW}, {"rate": {"$eq": {"$numberDecimal": "1.5"}}}),
        (Page, {"prices": {}, "labels": []}, {"prices": {"$eq": {}}, "labels": {"$eq": []}}),
        (Home, {"walk": "PT1M"}, {"walk": {"$eq": "PT60S"}}),
        (Order, {"address": None}, {"address": {"$eq": None}}),
    ],
)
def test_operands_get_the_form_in_which_the_model_stores_them(model, wanted, expected):
    assert json.loads(stored_filter(model, wanted)) == expected


@pytest.mark.parametrize(
    ("model", "wanted", "message"),
    [
        (Order, {"costumer": "a"}, "did you mean 'customer'"),
        (Order, {"$or": [{"customerId": "a"}]}, "did you mean 'customer'"),
        (Order, {"customer": 5}, "has the type str"),
        (Order, {"status": "payed"}, "can't be 'payed'"),
        (Order, {"total": {"$in": [1, "much"]}}, "can't be 'much'"),
        (Order, {"total": {"$prefix": "1"}}, "no prefix: select a range"),
        (Order, {"total": {"$date": "2026-01-31"}}, "is not a datetime"),
        (Order, {"created": {"$lt": NAIVE}}, "without a zone"),
        (Order, {"note": {"$elemMatch": {"$eq": "a"}}}, "is not a list"),
        (Order, {"lines": {"$elemMatch": {"size": "x"}}}, "Order.lines.size has the type int"),
        (Event, {"day": datetime(2026, 1, 1, tzinfo=UTC)}, "has the type date"),
        (Event, {"count": True}, "has the type int"),
        (Stamped, {"at": datetime(2026, 1, 1, tzinfo=UTC)}, "has a serializer"),
        (Stamped, {"hidden": "a"}, "is not stored"),
        (Order, {"address": {"$ne": Address(city="a")}}, "compare its fields"),
        (Order, {"address": {"$ne": "a"}}, "compare its fields"),
        (Order, {"lines": [{"size": 1}]}, "compare its fields"),
        (Page, {"prices": {"a": Decimal(1)}}, "compare its fields"),
        (Page, {"labels": ["a", "b"]}, "in any order"),
        (Page, {"wait": {"$lt": 500}}, "has no range"),
        (Page, {"wait": {"$gt": "P2D"}}, "has no range"),
        (Home, {"walk": {"$ne": 10}}, "has the type timedelta"),
        (Home, {"pet.lives": {"$ne": 9}}, "omit_defaults"),
        (Visit, {"at": {"$date": "2026-01-31"}}, "is stored as a number"),
        (Visit, {"at": date(2026, 1, 31)}, "has the type datetime"),
    ],
)
def test_names_and_types_are_checked(model, wanted, message):
    with pytest.raises(ModelMismatch, match=message):
        stored_filter(model, wanted)


@pytest.mark.parametrize(
    "wanted",
    [
        {"status": {"$gtee": "new"}},
        {"note": {"$in": "a"}},
        {"$or": {}},
        {"$and": []},
        {"$or": [5]},
        {"$where": "1"},
        {"customer": {"$not": "a"}},
        {"lines.size": {"$not": 1}},
        {"total": float("nan")},
        {"note": "\ud800"},
    ],
)
def test_what_is_no_filter_is_refused_as_without_a_model(wanted):
    with pytest.raises(InvalidRequest) as refused:
        stored_filter(Order, wanted)
    assert refused.value.reason == "FILTER_INVALID"


@virtual_time
async def test_the_indexes_of_a_model_serve_its_defaults_ranges_and_orders():
    async with client_of(sort_examined_max=2) as client:
        orders = client.collection(Order, prefix="o/")
        with pytest.raises(InvalidRequest) as refused:
            await orders.query({"status": Status.PAID}).count()
        assert "call ensure_indexes() first" in refused.value.message
        await orders.ensure_indexes()
        with pytest.raises(InvalidRequest, match="To find None") as refused:
            await orders.query({"note": None}).count()
        assert "$or" not in refused.value.message
        await client.set("o/old", '{"client": "ann", "address": {"city": "Ulm"}}')
        for number in range(1, 10):
            created = datetime(2026, 1, number, tzinfo=UTC)
            await orders.set(str(number), Order(customerId="ann", status="paid", total=number * 5, created=created))

        async def served(wanted=None, **options):
            explained = await orders.query(wanted, **options).explain()
            keys = [each.key.decode() async for each in orders.query(wanted, **options)]
            return explained.index, explained.examined, keys

        assert await served({"status": Status.NEW}) == ("by_status", 1, ["old"])
        assert await served({"address.country": "a", "address.city": "Ulm"}) == ("by_place", 1, ["old"])
        assert await served({"total": {"$gt": 5, "$lte": Decimal(15)}}) == ("by_total", 2, ["2", "3"])
        days = {"$gte": date(2026, 1, 2), "$lte": date(2026, 1, 3)}
        assert await served({"customer": "ann", "created": days}, order_by="-created") == ("by_customer", 2, ["3", "2"])
        assert (await served({"customer": "ann"}, order_by="created", limit=2))[2] == ["old", "1"]
        assert (await served(order_by="total", limit=3))[2] == ["old", "1", "2"]
        with pytest.raises(InvalidRequest, match=r'the filter needs {"note": {"\$ne": None}}'):
            await served(order_by="note")
        with pytest.raises(InvalidRequest) as refused:
            await served({"status": "paid"}, order_by="-created")
        assert 'Index("by_status_created", "status", "created")' in refused.value.message
        assert (await anext(orders.query({"status": "new"}))).value.customer == "ann"
        view = client.namespace("o/").with_codec("json")
        for five in (5.0, Decimal(5)):
            assert [(each.key, each.value["total"]) async for each in view.query({"total": five})] == [(b"1", "5")]


@dataclass
class Ticket:
    __indexes__: ClassVar = (Index("by_rank", "rank"), Index("open_by_rank", "rank", filter={"is_open": True}))

    tenant: str
    rank: int
    is_open: bool = True


@pytest.mark.long
@virtual_time
async def test_one_value_of_the_shard_key_asks_one_partition():
    async with client_of() as client:
        tickets = client.collection(Ticket, prefix="t/", shard_key="tenant")
        await tickets.ensure_indexes()
        for tenant in "ab":
            for rank in range(3):
                await tickets.shard(tenant).set(str(rank), Ticket(tenant, rank, is_open=rank > 0))
        for query, route, keys in (
            (tickets.query({"tenant": "a", "is_open": True}), "ONE_PARTITION", [b"{a}/1", b"{a}/2"]),
            (tickets.shard("b").query(order_by="-rank"), "ONE_PARTITION", [b"2", b"1", b"0"]),
            (tickets.shard("b").query({"tenant": "a"}), "ONE_PARTITION", []),
            (tickets.query({"tenant": {"$in": ["a", "b"]}, "rank": 0}), "ALL_PARTITIONS", [b"{a}/0", b"{b}/0"]),
        ):
            assert ((await query.explain()).route, [each.key async for each in query]) == (route, keys)
            assert await query.count() == len(keys)
        for wanted, index in (({"rank": 1, "is_open": True}, "open_by_rank"), ({"rank": 1}, "by_rank")):
            explained = await tickets.query(wanted).explain()
            assert (explained.index, explained.matches) == (index, 2)


class Item(BaseModel):
    kind: str = "book"


class Basket(BaseModel):
    items: list[Item]


@pytest.mark.parametrize(
    "operators",
    [
        {"$all": ["book", "disc"]},
        {"$in": ["disc"], "$nin": ["book"]},
        {"$gt": "c", "$lt": "c"},
        {"$eq": "disc", "$regex": "^B", "$options": "i"},
    ],
)
def test_a_default_in_a_list_can_meet_one_part_of_a_condition(operators):
    """The evaluator of the nodes and the evaluator of objects agree."""
    for wanted in ({"items.kind": operators}, {"items.kind": {"$not": operators}}):
        translated = parse_filter(stored_filter(Basket, wanted))
        holds = ObjectTests(Basket).of_filter(wanted)
        for items in ([], [{}], [{"kind": "disc"}], [{}, {"kind": "disc"}]):
            stored = json.dumps({"items": items}).encode()
            assert translated.matches(stored) == holds(Basket(items=items)), (wanted, items)
