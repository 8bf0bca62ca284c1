"""Values, patches, orders and index names that would give a wrong result are refused, and the way out works."""

import json
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import pydantic
import pytest
from model.cluster import client_of
from support.virtual_time import virtual_time

from ringhold import InvalidRequest, Patch
from ringhold.core.language.documents.json_values import encode_json
from ringhold.core.language.documents.untyped_json import encode_untyped

NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)
NAIVE, IN_LONDON = NOON.replace(tzinfo=None), NOON.astimezone(ZoneInfo("Europe/London"))


@dataclass
class Box:
    it: Any


class Model(pydantic.BaseModel):
    it: Any


WRAPPERS = (lambda it: it, lambda it: {"a": [it]}, Box, lambda it: [Model(it=(it,))], lambda it: Box(Model(it=it)))


@pytest.mark.parametrize(
    ("value", "error", "advice"),
    [
        (Decimal("9.50"), TypeError, ":number"),
        ({Decimal(1)}, TypeError, ":number"),
        (NAIVE, ValueError, "tzinfo=UTC"),
        (IN_LONDON, ValueError, ":datetime"),
        (NOON.astimezone(timezone(timedelta(hours=2))), ValueError, ":datetime"),
        (timedelta(seconds=9), TypeError, "total_seconds"),
        (pydantic.SecretStr("a"), TypeError, "get_secret_value"),
        *(({"a": 1, key: 2}, TypeError, r"str\(key\)") for key in (7, 1.5, True, UUID(int=1))),
    ],
)
def test_the_codec_refuses_what_it_could_not_read_back(value, error, advice):
    for wrap in WRAPPERS:
        with pytest.raises(error, match=advice):
            encode_untyped(wrap(value))


def test_all_other_values_keep_their_spelling():
    times = NOON, NOON + timedelta(milliseconds=5), NOON.astimezone(ZoneInfo("UTC"))
    for value in *times, date(2026, 1, 1), UUID(int=1), {"7": 1e16, "é": None}, 2**70, {1}:
        for wrap in WRAPPERS:
            assert encode_untyped(wrap(value)) == encode_json(wrap(value))
    assert encode_untyped(NOON) == b'"2026-01-01T12:00:00Z"'


def test_the_error_names_the_field_and_a_cycle():
    with pytest.raises(TypeError, match=r"in the field 'items\.0\.it', a Decimal"):
        encode_untyped({"items": [Box(Decimal(1))]})
    (cycle := []).append(cycle)
    with pytest.raises(ValueError, match="Circular"):
        encode_untyped(cycle)


@virtual_time
async def test_a_patch_stores_only_times_in_utc_and_names_that_are_meant():
    async with client_of() as client:
        view = client.with_codec("json")
        await view.set("a", {"at": [NAIVE.isoformat()]})
        for time in NAIVE, IN_LONDON:
            for edits in {"merge": {"t": [time]}}, {"append": {"at": [time]}}, {"maximum": {"t": time}}:
                with pytest.raises((ValueError, InvalidRequest), match="a datetime"):
                    await view.patch("a", **edits)
        for value, advice in (Decimal("1.50"), r"str\(value\)"), (timedelta(), "total_seconds"), ({7: 1}, "the key 7"):
            for edits in {"merge": {"t": value}}, {"append": {"at": [value]}}, {"add_missing": {"at": [value]}}:
                with pytest.raises(TypeError, match=advice):
                    await view.patch("a", **edits)
        await view.patch(
            "a", {"price": "1.25"}, add={"price": Decimal("0.25")}, remove={"at": [NAIVE]}, maximum={"t": NOON}
        )
        for write in (
            lambda **how: view.patch("a", {"b.c": 1}, **how),
            lambda **how: view.batch([Patch("a", '{"\\u0024set": 1}', **how)]),
            lambda **how: view.transaction(lambda txn: txn.patch("a", {"n": {"$inc": 1}}, **how)),
            lambda **how: view.query({}, allow_scan=True).patch({"d.e": 1}, **how),
            lambda **how: view.query({}, allow_scan=True).patch_first({"d.e": None}, **how),
        ):
            with pytest.raises(InvalidRequest, match="pass literal_names"):
                await write()
            await write(literal_names=True)
        await view.patch("a", {"$set": None})
        stored = (await view.get("a")).value
        assert stored.pop("t").startswith("2026-01-01T12:00:00")
        assert stored == {"at": [], "price": "1.50", "b.c": 1, "n": {"$inc": 1}}


@pytest.mark.long
@pytest.mark.parametrize("index", [None, ["at"], ["g", "-at"]], ids=str)
@virtual_time
async def test_times_that_are_out_of_order_as_text_are_refused(index):
    async with client_of() as client:
        view = client.namespace("{t}/").with_codec("json")
        if index:
            await view.create_index("by_time", fields=index)
        await view.set_many({str(n): {"g": 1, "at": NOON + timedelta(seconds=n * 1.5)} for n in range(3)})

        async def keys(**options):
            return b"".join([each.key async for each in view.query({"g": 1}, allow_scan=True, **options)])

        async def in_transaction(txn):
            return [each async for each in txn.query({"g": 1}, order_by="at")]

        assert await keys(order_by="at") == b"012"
        await view.set("3", {"g": 1, "at": NOON + timedelta(seconds=3.5)})
        for options in {}, {"page_size": 1}, {"fields": ["g"]}:
            for order in "at", "-at", ["g", "-at"]:
                with pytest.raises(InvalidRequest, match="sort by at:datetime"):
                    await keys(order_by=order, **options)
        with pytest.raises(InvalidRequest, match="sort by at:datetime"):
            await view.transaction(in_transaction)
        assert await keys(order_by="at:datetime") == b"0123"
        assert len(await keys(order_by="g")) == 4


@pytest.mark.long
@virtual_time
async def test_a_missing_index_is_an_error_and_an_empty_one_is_not():
    async with client_of() as client:
        view = client.namespace("user/").with_codec("json")

        async def find(*arguments, **options):
            return [each async for each in view.find(*arguments, **options)]

        lookups = find, view.count_matches, client.count_matches, view.count_by_value, view.delete_matches
        await view.create_index("by_mail", fields=["mail"])
        await view.set("1", {}, {"tag": "new"})
        for lookup in lookups:
            assert not await lookup("by_mail", "a", where={"tag": "old"})
            assert not await lookup("tag", "old")
            assert not await lookup("by_mial", "a", missing_ok=True)
            for name, where in ("by_mial", None), ("tag", {"by_mial": "a"}):
                with pytest.raises(InvalidRequest, match=r"'by_mial' is not declared .* did you mean 'by_mail'"):
                    await lookup(name, "new", where=where)
        (await client.watch(index=("by_mails", "a"))).close()
        await view.drop_index("by_mail", wait=True)
        for lookup in lookups:
            with pytest.raises(InvalidRequest) as raised:
                await lookup("by_mail", "a")
            assert raised.value.reason == "INDEX_NOT_FOUND"


@pytest.mark.long
@virtual_time
async def test_a_view_refuses_an_index_that_covers_none_of_its_keys():
    """An index on a wider prefix, or on a part of the view, gives an empty result."""
    async with client_of() as client:
        first, second = (client.namespace(each).with_codec("json") for each in ("t/1/", "t/2/"))

        async def find(*arguments, **options):
            return [each async for each in second.find(*arguments, **options)]

        await first.create_index("foreign", fields=["mail"])
        await second.create_index("part", prefix="user/", fields=["mail"])
        await client.create_index("wider", prefix="t/", fields=["mail"])
        for view in first, second:
            await view.set("1", {"mail": "a"})
        for lookup in find, second.count_matches, second.count_by_value, second.delete_matches:
            assert not await first.count_matches("wider", "b", where={"foreign": "b"})
            assert not await lookup("part", "a", where={"wider": "a"})
            assert not await lookup("wider", "b", where={"part": "b"})
            assert not await lookup("foreign", "b", missing_ok=True)
            for name, value, where in ("foreign", "a", None), ("foreign", "b", None), ("wider", "a", {"foreign": "a"}):
                with pytest.raises(InvalidRequest, match="'foreign' is on 't/1/', so it has no record of 't/2/'"):
                    await lookup(name, start=value, where=where)
        with pytest.raises(InvalidRequest, match="'foreign' is on 't/1/'"):
            await second.watch(index=("foreign", "a"))
        for name in "part", "wider", "explicit":
            (await second.watch(index=(name, "a"))).close()


@pytest.mark.long
@virtual_time
async def test_a_deletion_of_the_last_explicit_entries_can_be_repeated():
    """The client itself repeats it if the response is lost."""
    async with client_of() as client:
        await client.set("a", "", {"tag": "old"})
        assert [await client.delete_matches("tag", "old") for _ in range(2)] == [1, 0]


@pytest.mark.long
@virtual_time
async def test_a_projection_cannot_exclude_a_field():
    async with client_of() as client:
        await client.set("a", '{"name": "ann", "password": "secret"}')
        for fields in {"password": 0}, {"name": 1, "password": False}, {"_id": 0}, ["-password"]:
            with pytest.raises(InvalidRequest, match="cannot exclude"):
                client.query(fields=fields)
        assert json.loads((await client.query(fields={"name": 1, "_id": 0}).first()).value) == {"name": "ann"}
