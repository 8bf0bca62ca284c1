"""An operation that rewrites a record alters no value that it was not asked to change."""

import asyncio
import json
from collections import Counter
from dataclasses import dataclass
from datetime import datetime, time
from decimal import Decimal
from enum import Enum
from typing import Annotated

import pytest
from model.cluster import client_of
from pydantic import AfterValidator, BaseModel, Field, OnErrorOmit, create_model, model_validator
from support.virtual_time import virtual_time

from ringhold import Codec, Index, MigrationFailed

LONG = "0.12345678901234567890123"
STORED = f"""{{"count": 0, "ratio": {LONG}, "price": 12345678901234567.890, "at": "2026-01-31T23:59:59.999999999Z",
    "opens": "09:00:00.123456789", "samples": [1.50, {LONG}], "points": [[{LONG}, 1e2]], "unknown": {LONG}}}"""


@dataclass
class Reading:
    count: int
    ratio: float
    price: Decimal
    at: datetime
    opens: time
    samples: list[float]
    points: list[list[float]]


PydanticReading = create_model("PydanticReading", **Reading.__annotations__)


def digits(text):
    return json.loads(text, parse_float=str)


def edited(value):
    fields = value if isinstance(value, dict) else vars(value)
    fields["count"] = 1
    fields["samples"] = [*fields["samples"][1:], 2.5]
    return value


async def edit_in_transaction(txn):
    txn.set("r/1", edited((await txn.get("r/1")).value))


@virtual_time
async def test_untouched_numbers_and_times_keep_their_digits():
    """That includes the remaining elements of an edited list."""
    async with client_of() as client:

        async def check(rewrite, samples=(LONG, "2.5")):
            await client.set("x/r/1", STORED)
            await rewrite
            assert digits((await client.get("x/r/1")).value) == digits(STORED) | {"count": 1, "samples": [*samples]}

        collections = [client.collection(model, prefix="x/") for model in (Reading, PydanticReading)]
        codecs = "json", Codec.json(Reading), Codec.json(PydanticReading)
        for records in *collections, *map(client.namespace("x/").with_codec, codecs):
            await check(records.update("r/1", edited))
            await check(records.transaction(edit_in_transaction))
        for records in collections:
            patch = records.patch("r/1", {"count": 1}, append={"samples": [2.5]}, return_record=True)
            await check(patch, ["1.50", LONG, "2.5"])
            await check(records.migrate(edited))
            assert str((await records.get("r/1")).value.price) == "12345678901234567.890"
            assert (await records.migrate()).rewritten == 0


@virtual_time
async def test_a_migration_converts_types_and_rounds_only_on_request():
    """A record whose exact number violates a constraint is reported and left alone."""

    class Item(BaseModel):
        __indexes__ = (Index("by_ratio", "ratio"),)
        count: int = 0
        ratio: float = 0.5
        price: Decimal = Field(max_digits=20)

    async with client_of() as client:
        items = client.collection(Item, prefix="i/")
        await client.set("i/1", f'{{"count": "5", "ratio": "{LONG}", "price": 19.90}}')
        await items.migrate()
        assert (await client.get("i/1")).value.decode() == f'{{"count":5,"ratio":{LONG},"price":"19.90"}}'
        await items.migrate(lambda item: item | {"ratio": float(item["ratio"])})
        assert digits((await client.get("i/1")).value)["ratio"] == str(float(LONG))
        assert await items.check() == []
        version = await client.set("i/2", f'{{"price": {LONG}}}')
        with pytest.raises(MigrationFailed, match="20 digits"):
            await items.migrate()
        assert (await client.get("i/2")).version == version


@virtual_time
async def test_an_update_keeps_what_the_model_reads_with_a_loss():
    """But a record that a validator upgrades is written in the new form, because a mix would be misread."""

    class State(Enum):
        OTHER = "other"

        @classmethod
        def _missing_(cls, value):
            return cls.OTHER

    class Order(BaseModel):
        state: State = State.OTHER
        unit: str
        price: int

        @model_validator(mode="before")
        @classmethod
        def in_cents(cls, order):
            return order | {"unit": "cent", "price": order["price"] * 100} if order["unit"] == "euro" else order

    async with client_of() as client:
        orders, stored = client.collection(Order, prefix="o/"), client.with_codec("json")
        for state, unit in ("newer", "cent"), ("other", "euro"):
            await stored.set("o/1", {"state": state, "unit": unit, "price": 5})
            await orders.update("1", lambda order: order.model_copy(update={"price": 7}))
            assert (await stored.get("o/1")).value == {"state": state, "unit": "cent", "price": 7}


@virtual_time
async def test_a_transaction_can_move_a_record_to_another_shard_unchanged():
    """It follows docs/guide/shard-keys.md."""
    async with client_of() as client:
        readings = client.collection(Reading, prefix="r/", shard_key="count")
        source, target = readings.shard(0).key("a"), readings.shard(1).key("a")
        await client.set(source, STORED, {"tag": "t"}, ttl=600)

        async def move(txn):
            record = await txn.get(source)
            txn.set(target, record.value, record.indexes, ttl=record.ttl_s)
            await txn.of(readings.shard(1)).patch("a", {"count": 1})
            txn.delete(source)

        await client.transaction(move)
        moved = await client.get(target)
        assert digits(moved.value) == digits(STORED) | {"count": 1}
        assert (moved.indexes, moved.ttl_s) == ({"tag": [b"t"]}, pytest.approx(600, abs=10))


@virtual_time
async def test_an_update_hides_nothing_from_an_index_and_revives_no_excluded_field():
    class User(BaseModel):
        __indexes__ = (Index("by_email", "email"),)
        email: Annotated[str, AfterValidator(str.lower)]
        password: str = Field("", exclude=True)

    async with client_of() as client:
        users = client.collection(User, prefix="u/")
        await users.ensure_indexes()
        await client.set("u/1", '{"email": "Ann@example.com"}')
        await users.update("1", lambda _: User(email="ann@example.com"))
        assert await users.count_matches("by_email", "ann@example.com") == 1
        await client.set("v", '{"email": "a", "password": "old"}')
        await client.with_codec(Codec.json(User)).update("v", lambda _: User(email="a"))
        assert (await client.get("v")).value == b'{"email":"a"}'


@virtual_time
async def test_an_index_changes_the_stored_form_of_no_other_field():
    """Neither does an excluded field in a typed view."""

    class User(BaseModel):
        __indexes__ = (Index("by_email", "email"), Index("by_group", "groups"))
        email: Annotated[str, AfterValidator(str.lower)]
        age: int
        groups: list[OnErrorOmit[int]]
        password: str = Field("", exclude=True)

    async with client_of() as client:
        stored = {"email": "Ann", "age": "30", "groups": ["admins", 1], "password": "secret"}
        users = client.collection(User, prefix="u/", on_loss="allow")
        for records, email in (users, "ann"), (client.namespace("u/").with_codec(Codec.json(User)), "Ann"):
            await client.set("u/1", json.dumps(stored))
            await records.update("1", lambda user: user.model_copy(update={"groups": [1, 2]}))
            assert json.loads((await client.get("u/1")).value) == stored | {"email": email, "groups": ["admins", 1, 2]}


@virtual_time
async def test_an_index_is_no_reason_to_overwrite_a_newer_enum_member():
    class State(Enum):
        NEW = "new"
        OTHER = "other"

        @classmethod
        def _missing_(cls, value):
            return cls.OTHER

    class Order(BaseModel):
        __indexes__ = (Index("by_state", "state", "email"), Index("by_past", "past"))
        state: State
        past: list[State]
        email: Annotated[str, AfterValidator(str.lower)]
        count: int

    async def count_one(txn):
        txn.set("1", (await txn.get("1")).value.model_copy(update={"count": 1}))

    async with client_of() as client:
        orders = client.collection(Order, prefix="o/")
        stored = {"state": "refunded", "past": ["new", "paid"], "email": "Ann", "count": 0}
        for write in (
            lambda: orders.update("1", lambda order: order.model_copy(update={"count": 1})),
            lambda: orders.transaction(count_one),
        ):
            await client.set("o/1", json.dumps(stored))
            await write()
            assert json.loads((await client.get("o/1")).value) == stored | {"email": "ann", "count": 1}


@pytest.mark.long
@pytest.mark.parametrize("dry_run", [False, True])
@virtual_time
async def test_a_migration_lets_other_tasks_run_within_a_page(dry_run):
    @dataclass
    class Item:
        count: int = 0

    turns, records_by_turn = [], Counter()

    def count(_):
        if not records_by_turn[len(turns)]:
            asyncio.get_running_loop().call_soon(turns.append, None)
        records_by_turn[len(turns)] += 1

    async with client_of() as client:
        await client.set_many({f"i/{number}": "{}" for number in range(250)})
        assert (await client.collection(Item, prefix="i/").migrate(count, dry_run=dry_run)).rewritten == 250
    assert list(records_by_turn.values()) == [100, 100, 50]
