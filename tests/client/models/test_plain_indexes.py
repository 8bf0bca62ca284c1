"""A view of a model uses an index that lacks the model's defaults, names or conversions only where that is right."""

import json
import re
import warnings
from ast import literal_eval
from datetime import UTC, date, datetime
from decimal import Decimal
from functools import partial
from uuid import UUID

import pytest
from model.cluster import client_of
from pydantic import AliasChoices, BaseModel, Field
from support.virtual_time import virtual_time

from ringhold import AnyOf, Between, Codec, Incomplete, InvalidRequest, PartlyPatched, RingholdWarning
from ringhold.api.client._collections._async import view_indexes
from ringhold.api.client._collections._async.view_indexes import AsyncViewIndexes

GUEST = UUID("abcdef12-0000-0000-0000-00000000000a")


class Visit(BaseModel):
    hotel: str = "h"
    state: str = "open"
    nights: int
    is_paid: bool = Field(validation_alias=AliasChoices("paid", "isPaid"), serialization_alias="isPaid")
    guest: UUID
    day: date
    at: datetime
    price: Decimal


NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)
VISIT = Visit(nights=7, isPaid=True, guest=GUEST, day=NOON.date(), at=NOON, price=Decimal("9.50"))
STORED = json.loads(Codec.json(Visit).encode(VISIT))

OLD = {
    "state": ({}, "the default of Visit.state", True),
    "isPaid": ({"is_paid": True}, "the names of Visit.is_paid", True),
    "nights": ({"nights": "7"}, ":number of Visit.nights", False),
    "guest": ({"guest": str(GUEST).upper()}, ":uuid of Visit.guest", False),
    "at": ({"at": "2026-01-01T13:00:00+01:00"}, ":datetime of Visit.at", False),
    "price": ({"price": "9.5"}, ":number of Visit.price", True),
}
"""For each field: another way to store its value, what a plain index lacks for that, and whether a probe scans."""


def without(name):
    return {each: value for each, value in STORED.items() if each != name}


async def keys_of(results):
    return b"".join(sorted([each.key async for each in results]))


async def visits_of(client, fields, **options):
    await client.set("v/1", json.dumps(STORED))
    await client.create_index("it", prefix="v/", fields=fields, **options)
    return client.namespace("v/").with_codec(Codec.json(Visit))


def lookups(visits, value):
    """Calls that each return the number of records with a value."""

    async def find():
        return len(await keys_of(visits.find("it", value)))

    async def count_by_value():
        ((_, count),) = await visits.count_by_value("it", value[:-1] or Between())
        return count

    count, delete = (partial(each, "it", value) for each in (visits.count_matches, visits.delete_matches))
    return find, count, count_by_value, partial(delete, dry_run=True)


async def follow_advice(visits, error):
    name, fields, rest = re.search(
        r'rebuild_index\("(\w+)", fields=(\[.*?\])(?:, filter=(.*))?\)$', str(error)
    ).groups()
    await visits.rebuild_index(name, fields=json.loads(fields), filter=rest and literal_eval(rest))


@pytest.mark.long
@pytest.mark.parametrize("leading", [[], ["hotel"]], ids=["first", "later"])
@pytest.mark.parametrize("name", OLD)
@virtual_time
async def test_a_plain_index_serves_until_it_misreads_a_record_and_then_says_how_to_complete_it(name, leading):
    spelling, lack, is_slow = OLD[name]
    async with client_of(1) as client:
        visits = await visits_of(client, fields := [*(f'{each}:default="h"' for each in leading), name])
        assert (await visits.create_index("it", fields=fields)).fields == tuple(fields)
        wanted = {each: STORED[each] for each in (*leading, name)}
        value = tuple(wanted.values())
        with warnings.catch_warnings(record=True) as hints:
            warnings.simplefilter("always")
            for call in lookups(visits, value):
                assert await call() == 1
            assert await keys_of(visits.query(wanted)) == b"1"
            assert await visits.transaction(lambda txn: keys_of(txn.query(wanted))) == b"1"
            assert (await visits.query(wanted).explain()).index == "it"
            assert leading or bool(hints) == is_slow, hints
            await client.set("v/2", json.dumps(without(name) | spelling))
            assert await keys_of(visits.query(wanted, page_size=1)) == b"12"
            assert (
                await visits.query(wanted).count()
                == await visits.patch_matches(wanted, {"hotel": "h"}, dry_run=True)
                == 2
            )
        assert all(lack in str(each.message) for each in hints)
        find, count, count_by_value, delete = lookups(visits, value)
        merges = name in ("guest", "at", "price")  # it counts all spellings of a value together
        assert not merges or await count_by_value() == 2
        for call in (find, count, delete, partial(visits.watch, index=("it", value)), *[count_by_value][merges:]):
            with pytest.raises(InvalidRequest, match=f"{lack}, and so misreads the record .*v/2") as refusal:
                await call()
        await follow_advice(visits, refusal.value)
        await visits.create_index("it", fields=fields)
        for call in lookups(visits, value):
            assert await call() == 2
        assert await visits.query(wanted).delete() == 2


@virtual_time
async def test_a_value_that_cannot_be_the_default_needs_no_scan():
    async with client_of(1) as client:
        visits = await visits_of(client, ["state"])
        await client.set_many({"v/2": json.dumps(without("state")), "v/3": json.dumps(STORED | {"state": "paid"})})
        for value in ("paid", AnyOf("paid", b"gone"), Between("p")):
            assert await keys_of(visits.find("it", value)) == b"3"
        assert await visits.count_matches("it", prefix="p") == await visits.query({"state": "paid"}).count() == 1
        await client.create_index("by_day", prefix="v/", fields=["day"])
        assert await keys_of(visits.query({"state": "open", "day": NOON.date()})) == b"12"
        for options in ({}, {"prefix": "o"}, {"end": "p"}):
            with pytest.raises(InvalidRequest, match=r"the default of Visit\.state"):
                await visits.count_matches("it", **options)
        with pytest.raises(InvalidRequest, match=r"the default of Visit\.state"):
            await visits.delete_matches("by_day", "2026-01-01", where={"it": "open"})
        with pytest.raises(InvalidRequest, match="no index serves"):
            await keys_of(visits.query({"state": {"$ne": "paid"}}))


@pytest.mark.long
@pytest.mark.parametrize(
    ("fields", "filter", "value"),
    [
        (["day"], {"state": "open"}, "2026-01-01"),
        (['state:default="new"'], None, "new"),
        (["state:caseless"], None, "OPEN"),
    ],
    ids=["partial", "other default", "caseless"],
)
@virtual_time
async def test_a_default_also_matters_to_other_definitions(fields, filter, value):
    async with client_of(1) as client:
        visits = await visits_of(client, fields, filter=filter)
        with warnings.catch_warnings(action="ignore", category=RingholdWarning):
            before = await visits.count_matches("it", value)
        await client.set("v/2", json.dumps(without("state")))
        with pytest.raises(InvalidRequest, match="misreads") as refusal:
            await visits.count_matches("it", value)
        if filter:
            with pytest.warns(RingholdWarning, match="slow"):
                assert await keys_of(visits.query(filter | {"day": value})) == b"12"
        await follow_advice(visits, refusal.value)
        assert await visits.count_matches("it", value) == 2 * before


@virtual_time
async def test_a_date_that_is_stored_as_a_time_and_a_decimal_among_strings_are_not_missed():
    async with client_of(1) as client:
        visits = await visits_of(client, ["day"])
        await client.set("v/2", json.dumps(STORED | {"day": "2026-01-01T00:00:00"}))
        with pytest.raises(InvalidRequest, match=r":date of Visit\.day"):
            await visits.count_matches("it", "2026-01-01")
        await client.create_index("price", prefix="v/", fields=["price"])
        with pytest.raises(InvalidRequest, match="has only strings"):
            await visits.count_matches("price", VISIT.price)


@pytest.mark.parametrize("spell", [str.upper, lambda it: it[:9] + it[9:].upper(), lambda it: it.replace("-", "")])
@virtual_time
async def test_a_range_of_uuids_finds_other_spellings_without_a_scan(spell):
    async with client_of(1) as client:
        visits = await visits_of(client, ["guest"])
        around = Between(str(GUEST), str(UUID(int=GUEST.int + 1)))
        assert await visits.count_matches("it", around) == 1
        await client.set("v/2", json.dumps(STORED | {"guest": spell(str(GUEST))}))
        with pytest.raises(InvalidRequest, match="misreads the record 'v/2'"):
            await visits.count_matches("it", around)


@virtual_time
async def test_a_default_in_a_later_field_is_checked_within_the_index():
    async with client_of(1) as client:
        visits = await visits_of(client, ['hotel:default="h"', "state"])
        await client.set("v/2", json.dumps(without("state") | {"hotel": "other"}))
        assert await visits.count_matches("it", ("h", "open")) == 1
        with pytest.raises(InvalidRequest, match="misreads the record 'v/2'"):
            await visits.count_matches("it", ("other", "open"))


@virtual_time
async def test_a_call_does_not_check_many_records_for_a_default(monkeypatch):
    monkeypatch.setattr(view_indexes, "PROBED_RECORDS_MAX", 2)
    async with client_of(1) as client:
        visits = await visits_of(client, ["state"])
        await client.set_many({f"v/{n}": json.dumps(STORED) for n in range(2, 5)})
        for results in (visits.query({"state": "open"}), visits.find("it", "open")):
            with pytest.raises(InvalidRequest, match="too many records") as refusal:
                await keys_of(results)
        await follow_advice(visits, refusal.value)
        assert await keys_of(visits.find("it", "open")) == b"1234"


@virtual_time
async def test_a_number_that_becomes_text_after_the_probe_is_not_missed(monkeypatch):
    """The object matches throughout, so a read has it, and a delete does not end well without it."""
    probe, writes = AsyncViewIndexes._first_key, []

    async def before_a_write(indexes, *arguments, **options):
        key = await probe(indexes, *arguments, **options)
        if writes:
            await client.set("v/1", writes.pop())
        return key

    async def raced(call):
        await client.set("v/1", json.dumps(STORED))
        writes.append(json.dumps(STORED | {"nights": "7"}))
        return await call(visits.query({"nights": 7}))

    monkeypatch.setattr(AsyncViewIndexes, "_first_key", before_a_write)
    async with client_of() as client:
        visits = await visits_of(client, ["nights"])
        with pytest.warns(RingholdWarning, match="reads all records"):
            assert [await raced(keys_of), await raced(lambda query: query.count())] == [b"1", 1]
        with pytest.raises(Incomplete, match="may have been left out"):
            await raced(lambda query: query.delete())
        with pytest.raises(PartlyPatched, match=r"may have been left out.*can't be resumed"):  # it invites no retry
            await raced(lambda query: query.patch(add={"nights": 1}))
        for call in lookups(visits, (7,)):
            with pytest.raises((InvalidRequest, Incomplete), match="misreads the record"):
                await raced(lambda _, call=call: call())


@pytest.mark.filterwarnings("ignore:.*checks all records")
@pytest.mark.parametrize(
    ("name", "wanted", "new"),
    [("at", {"$lte": STORED["at"]}, "2026-01-01T09:00:00-05:00"), ("price", {"$gte": "5"}, Decimal(100))],
)
@virtual_time
async def test_a_patch_does_not_take_what_it_has_written_for_a_record_that_it_missed(name, wanted, new):
    async with client_of() as client:
        visits = await visits_of(client, [name])
        assert await visits.patch_matches({name: wanted}, {name: new}, add={"nights": 1}) == 1
        assert (await visits.get("1")).value.nights == 8


@pytest.mark.filterwarnings("ignore:.*checks all records")
@pytest.mark.parametrize(
    ("name", "new"), [("at", datetime.fromisoformat("2026-01-01T09:00-05:00")), ("price", Decimal(100))]
)
@virtual_time
async def test_a_transaction_finds_its_own_write_that_a_plain_index_would_misread(name, new):
    async def write_and_query(txn):
        query = txn.query(wanted := {name: {"$gte": STORED[name]}})
        before = await query.count()
        txn.set("2", VISIT.model_copy(update={name: new}))
        txn.delete("3")
        return before, await query.count(), await keys_of(txn.query(wanted))

    async with client_of() as client:
        visits = await visits_of(client, [name])
        assert await visits.transaction(write_and_query) == (1, 2, b"12")
