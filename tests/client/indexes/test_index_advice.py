"""If an error or a warning advises an index or a rebuild, following the advice removes it."""

import json
import random
import re
import shlex
import warnings
from collections import Counter
from contextlib import nullcontext
from dataclasses import dataclass, make_dataclass, replace
from datetime import UTC, datetime
from decimal import Decimal
from functools import partial
from typing import ClassVar

import pytest
from model.cluster import client_of, replaced
from support.earlier_indexes import gaps_are_not_tracked
from support.planner_cases import Cases
from support.virtual_time import virtual_time

from ringhold import AsyncClient, ClientConfig, Index, InvalidRequest, ModelMismatch, RingholdError, Set
from ringhold.core.language.indexes.time_zones import TimeZone
from ringhold.core.wire.declared_indexes import outdated_text
from ringhold.node.control.admin.health_advice import HEALTH_ADVICE
from ringhold.node.requests.query.execution import sort_warnings

pytestmark = pytest.mark.long

FOR_ONE_BRANCH = "Each branch of $or needs an index"
NEEDS_CONDITION = "so the filter must leave these out"


async def refusal_of(query):
    """Returns the error's message, or the advice of an in-memory sort, which fails with enough records."""
    try:
        explained = await query.explain()
    except InvalidRequest as error:
        return error.message
    return explained.advice if explained.sorted_by else ""


async def drop_indexes(client):
    for each in await client.list_indexes():
        await client.drop_index(each.name)


async def follow_advice(client, query):
    """Runs the commands in the query's errors, and returns how that ends."""
    message = await refusal_of(query)
    created = []
    while command := message.partition("To create an index: ringhold index create ")[2]:
        if NEEDS_CONDITION in message:
            return "needs a condition"
        name, _, prefix, *options = shlex.split(command)
        assert options not in created, message
        await client.create_index(name, prefix=prefix, fields=options[1::2])
        created.append(options)
        advised, message = message, await refusal_of(query)
        assert not message or FOR_ONE_BRANCH in advised, (advised, message)
    assert not (created and message), (created, message)
    return "served" if created else "no advice"


async def check_seeds(seeds):
    seen = Counter()
    async with client_of() as client:
        for seed in seeds:
            cases = Cases(seed)
            dice = cases.dice
            definition = cases.definition("by_a")
            wanted = json.loads(cases.filter_for(definition))
            if dice.random() < 0.2:
                wanted = {"$or": [wanted, json.loads(cases.filter_for(cases.definition("other")))]}
            fields = dice.sample(definition.fields, min(len(definition.fields), dice.choice((0, 0, 1, 1, 2))))
            order = [dice.choice("+-") + dice.choice((each.path, str(each))) for each in fields]
            if dice.random() < 0.5:
                await client.create_index(
                    definition.name,
                    prefix=dice.choice(("r/", "r/", "s/")),
                    fields=list(map(str, definition.fields)),
                    filter=definition.filter_text or None,
                )
            query = client.query(wanted, prefix="r/", order_by=order or None)
            seen[await follow_advice(client, query)] += 1
            await drop_indexes(client)
    return seen


@pytest.mark.parametrize("seeds", [range(35), pytest.param(range(35, 330), marks=pytest.mark.exhaustive)])
@virtual_time
async def test_the_advised_command_makes_a_query_work(seeds):
    assert (await check_seeds(seeds))["served"] > len(seeds) / 3


async def complaints_of(call):
    """Returns the messages of a call's warnings and of its error."""
    with warnings.catch_warnings(record=True) as warned:
        warnings.simplefilter("always")
        try:
            await call()
        except RingholdError as error:
            return [*(str(each.message) for each in warned), error.message]
    return [str(each.message) for each in warned]


async def listed(query):
    return [each async for each in query]


FILTERS = ({}, {}, {"a": {"$ne": None}}, {"a": {"$ne": None}}, {"b": {"$ne": None}, "c": 0}, {"c": 0}, {"a": None})
ORDERS = ((), (), ("a",), ("-a",), ("-a",), ("-c",), ("-a", "b"), ("-a", "-b"), ("a", "b"), ("-c", "a"))
GAPS = ({}, {}, {"a": []}, {"b": [None]}, {"text": "x" * 70_000})
CALLS = {
    "list": lambda view, query: listed(query(view)),
    "first": lambda view, query: query(view).first(),
    "count": lambda view, query: query(view).count(),
    "aggregate": lambda view, query: query(view, order_by=None).aggregate({"total": "sum:c"}),
    "transaction": lambda view, query: view.transaction(lambda txn: listed(query(txn))),
}


async def declare_some_index(view, dice):
    """It may be from an earlier release, or partial."""
    fields = dice.choice((["a"], ["a"], ["-a"], ["b"], ["a", "b"], ["c", "b"]))
    options = dice.choice(({}, {}, {}, {"filter": {"c": 1}}, {"rules": 1} if fields[0] != "-a" else {}))
    with dice.choice((nullcontext, nullcontext, gaps_are_not_tracked))():
        await view.client.create_index("old", prefix="r/", fields=fields, **options)


async def follow(message, view, wanted):
    """Does what a message says, to the indexes and to the filter. Returns the kind of its advice, or None."""
    if "if no record without an entry has an array or NaN there or exceeds 64 KiB" in message:
        await view.delete("gap")
        for each in await view.client.list_indexes():
            await view.client.rebuild_index(each.name)
        return "gaps"
    if "ringhold index rebuild" in message and "To create an index" not in message:
        await view.client.rebuild_index("old")
        return "rules"
    if field := re.search(r"must leave these out: give (\w) a value or a range", message):
        wanted[field[1]] = {"$gte": 0}
    if command := message.partition("To create an index: ringhold index create ")[2]:
        name, _, prefix, *options = shlex.split(command)
        await view.client.create_index(name, prefix=prefix, fields=options[1::2])
    return "index" if command else field and "range"


@pytest.mark.exhaustive
@pytest.mark.parametrize("seeds", [range(25), pytest.param(range(25, 250), marks=pytest.mark.exhaustive)])
@virtual_time
async def test_advice_works_on_records_that_exceed_the_limits(seeds, monkeypatch):
    """The records have many ties and nulls, and sometimes a value that an index misses."""
    monkeypatch.setattr(sort_warnings, "QUIET_SCAN_RECORDS_MAX", 1)
    seen = Counter()
    async with client_of(sort_examined_max=12) as client:
        view = client.namespace("r/").with_codec("json")
        await view.batch([Set(str(n), {"a": n if n < 2 else None, "b": n, "c": n % 2}) for n in range(30)])
        for seed, dice in zip(seeds, map(random.Random, seeds), strict=True):
            await view.set("gap", dice.choice(GAPS))
            if dice.random() < 0.8:
                await declare_some_index(view, dice)
            wanted = dict(dice.choice(FILTERS))
            options = {"filter": wanted, "order_by": dice.choice(ORDERS) or None, "allow_scan": dice.random() < 0.3}

            def query(source, options=options, **changed):
                return source.query(**options | changed)

            call = partial(CALLS[dice.choice(list(CALLS))], view, query)
            followed = {}
            while (messages := await complaints_of(call)) and (kind := await follow(messages[-1], view, wanted)):
                # Only an index that exists can show that it has gaps.
                assert not followed or (kind == "gaps" and kind not in followed), (seed, options, followed, messages)
                followed[kind] = messages[-1]
            assert not (followed and messages), (seed, options, followed, messages)
            seen.update(followed.keys())
            await drop_indexes(client)
    assert seen["index"] > len(seeds) / 4
    assert seen["gaps"]


@pytest.mark.exhaustive
@pytest.mark.parametrize("seeds", [range(15), pytest.param(range(15, 150), marks=pytest.mark.exhaustive)])
@virtual_time
async def test_the_advice_for_a_collection_works_on_records_that_exceed_the_limits(seeds):
    def collection(indexes):
        model = make_dataclass("Item", [("a", int | None), ("b", int), ("c", int)], namespace={"__indexes__": indexes})
        return client.collection(model, prefix="r/")

    served = 0
    async with client_of(sort_examined_max=12) as client:
        view = client.namespace("r/").with_codec("json")
        await view.batch([Set(str(n), {"a": n if n < 2 else None, "b": n, "c": n % 2}) for n in range(30)])
        for dice in map(random.Random, seeds):
            indexes = dice.choice(((), (), (Index("old", "a"),), (Index("old", "c", "b"),)))
            await collection(indexes).ensure_indexes()
            wanted = dict(dice.choice(FILTERS))
            options = {"filter": wanted, "order_by": dice.choice(ORDERS) or None, "allow_scan": dice.random() < 0.3}
            call = partial(CALLS[dice.choice(("list", "count"))], query=lambda it, options=options: it.query(**options))
            message = "".join(await complaints_of(partial(call, collection(indexes))))
            if advised := re.search(r"add Index\((.*?)\) to", message):
                indexes = (*indexes, Index(*json.loads(f"[{advised[1]}]")))
                await collection(indexes).ensure_indexes()
            if not_none := re.search(r'the filter needs {"(\w)"', message):
                wanted[not_none[1]] = {"$ne": None}
            if ranged := re.search(r"give (\w) a value or a range", message):
                wanted[ranged[1]] = {"$gte": 0}
            if advised or not_none or ranged:
                assert not await complaints_of(partial(call, collection(indexes))), (options, message)
                served += 1
            await drop_indexes(client)
    assert served > len(seeds) / 4


@dataclass
class Member:
    __indexes__: ClassVar = (Index("by_login", "login", unique=True), Index("by_city", "city"))

    login: str
    city: str = "Rome"


WITH_BASIC_OFFSET = '{"at": "2026-01-01T00:00:00+0100"}'


def members(client):
    return client.collection(Member, prefix="m/")


async def follow_in_python(message, client):
    """Makes the first call that a message names."""
    named = re.search(r"call (ensure_indexes|rebuild_indexes)\(\)|[Rr]ebuild", message)
    if named[1]:
        await getattr(members(client), named[1])()
    else:
        await client.rebuild_index("by_city")


@pytest.mark.parametrize(
    ("existing", "call", "cause"),
    [
        (None, lambda it: listed(members(it).find("by_city", "Rome")), "does not exist"),
        (None, lambda it: listed(members(it).query({"city": "Rome"})), "no index serves"),
        (None, lambda it: members(it).set("1", Member("ann")), "does not exist"),
        ({"name": "by_login", "fields": ["login"]}, lambda it: members(it).set("1", Member("ann")), "another def"),
        ({"fields": ["login"]}, lambda it: members(it).ensure_indexes(), "another definition"),
        ({"fields": ["city"]}, lambda it: members(it).ensure_indexes(), "reads all records"),
        ({"fields": ["city"], "rules": 1}, lambda it: listed(members(it).query({"city": "Bonn"})), "version 0.2.0"),
        ({"fields": ["city"], "rules": 1}, lambda it: it.query({"city": "Bonn"}, prefix="m/").count(), "version 0.2.0"),
        ({"fields": ["city.0"], "rules": 2}, lambda it: it.query({"city.0": 1}, prefix="m/").count(), "no position"),
        ({"fields": ["at:datetime"], "rules": 1}, lambda it: it.set("m/1", WITH_BASIC_OFFSET), "under its rules"),
    ],
)
@virtual_time
async def test_the_advised_call_repairs_a_missing_or_outdated_index(existing, call, cause):
    async with client_of() as client:
        if existing:
            await client.create_index(**{"name": "by_city", "prefix": "m/"} | existing)
        (message,) = await complaints_of(partial(call, client))
        assert cause in message
        await follow_in_python(message, client)
        async with restarted(client) as after:
            assert not await complaints_of(partial(call, after))


def restarted(client):
    """A client gives some warnings only once."""
    return AsyncClient(client._sender.core.endpoints, config=ClientConfig(direct=False, diagnostics=True))


async def check_remedy(client, call, advice, remedy):
    async with restarted(client) as before:
        messages = await complaints_of(partial(call, before))
    assert any(advice in each for each in messages), messages
    await remedy()
    async with restarted(client) as after:
        assert not await complaints_of(partial(call, after))


ZONE = "Europe/Moscow"
ZONED = f"at:datetime:zone={ZONE}"


def in_outdated_zone():
    """The field `ZONED`, as a machine with an older database declares it."""
    history = TimeZone.parse(ZONE).history
    earlier = replace(history, moments_s=(*history.moments_s[:-1], history.moments_s[-1] + 60))
    return f"{ZONED}~{earlier.encode()}"


def sales(client, *indexes):
    model = make_dataclass("Sale", [("shop", str), ("at", datetime)], namespace={"__indexes__": indexes})
    return client.collection(model, prefix="s/")


@pytest.mark.parametrize(
    ("existing", "cause"),
    [
        ({"fields": ["shop:caseless", ZONED]}, "more :caseless fields"),
        ({"fields": ["shop", ZONED], "filter": {"shop": "a"}}, "another filter"),
        ({"fields": ['shop:default="a"', ZONED]}, "default or former names"),
        ({"fields": ["shop", in_outdated_zone()]}, "other transitions"),
    ],
)
@virtual_time
async def test_the_advised_rebuild_lets_a_collection_delete(existing, cause):
    """Another program has rebuilt the index since the collection has checked it."""
    async with client_of() as client:
        items = sales(client, Index("by_shop", "shop", "at", zone=ZONE))
        await items.ensure_indexes()
        await client.rebuild_index("by_shop", **existing)
        (message,) = await complaints_of(partial(items.delete_matches, "by_shop", "a"))
        assert cause in message
        assert "First call rebuild_indexes()" in message
        await items.rebuild_indexes()
        assert not await complaints_of(partial(items.delete_matches, "by_shop", "a"))


@virtual_time
async def test_the_advised_rebuild_updates_a_zone():
    def items(client):
        return sales(client, Index("by_time", "at", zone=ZONE))

    async with client_of() as client:
        await client.create_index("by_time", prefix="s/", fields=[in_outdated_zone()])
        await check_remedy(client, lambda it: items(it).ensure_indexes(), "rebuild_", items(client).rebuild_indexes)
        await client.rebuild_index("by_time", fields=[in_outdated_zone()])
        await check_remedy(
            client,
            lambda it: it.create_index("by_time", prefix="s/", fields=[ZONED]),
            "rebuild it, and give its fields",
            partial(client.rebuild_index, "by_time", fields=[ZONED]),
        )


@pytest.mark.parametrize(
    ("existing", "again"),
    [
        ({"fields": ["a"], "rules": 1}, {}),
        ({"fields": ["a.0"], "rules": 2}, {}),
        ({"fields": [in_outdated_zone()]}, {"fields": [ZONED]}),
    ],
)
@virtual_time
async def test_the_advised_rebuild_ends_the_notes_of_doctor_and_index_list(existing, again):
    async with client_of() as client:
        await complaints_of(partial(client.create_index, "i", **existing))
        (index,) = await client.list_indexes()
        assert outdated_text(index)
        assert ("give its fields" in outdated_text(index)) == bool(again)
        assert bool(outdated_text(await client.rebuild_index("i"))) == bool(again)
        assert not outdated_text(await client.rebuild_index("i", **again))


@virtual_time
async def test_the_advised_index_orders_times():
    async with client_of() as client:
        await client.set("s/1", '{"shop": "a", "at": "2026-01-01T08:00:00Z"}')
        await client.set("s/2", '{"shop": "a", "at": "2026-01-01T09:00:00"}')
        with pytest.raises(ModelMismatch, match="give the model an Index with `zone`"):
            await listed(sales(client).query(order_by="at"))
        zoned = sales(client, Index("by_time", "at", zone=ZONE))
        await zoned.ensure_indexes()
        assert not await complaints_of(partial(listed, zoned.query(order_by="at")))


@pytest.mark.parametrize(
    ("call", "advice", "created"),
    [
        (lambda it: listed(it.find("by_x", 1)), "A lookup names an index", {"name": "by_x", "fields": ["x"]}),
        (
            lambda it: listed(it.find("i", 1, where={"y": 2})),
            "A condition names an index",
            {"name": "y", "fields": ["y"]},
        ),
    ],
)
@virtual_time
async def test_declaring_a_missing_index_ends_the_refusal(call, advice, created):
    async with client_of() as client:
        await client.set("1", '{"x": 1, "y": 2, "z": 1}')
        await client.create_index("i", fields=["z"])
        await check_remedy(client, call, advice, partial(client.create_index, **created))


@virtual_time
async def test_a_dropped_index_can_be_created_with_a_descending_field():
    async with client_of() as client:
        await client.set("1", '{"x": 1, "y": 2}')
        await client.create_index("i", fields=["x", "-y"], rules=2)
        drop = partial(client.drop_index, "i")
        await check_remedy(client, lambda it: it.create_index("i", fields=["x", "-y"]), "drop this one first", drop)


@pytest.mark.parametrize(("reason", "build"), [("INDEX_FAILED", "create"), ("INDEX_REBUILD_FAILED", "rebuild")])
@virtual_time
async def test_the_advice_for_a_failed_build_restores_health(reason, build):
    async def problems():
        return [each.reason for each in (await client.admin.status()).problems if "INDEX" in each.reason]

    async with client_of() as client:
        await client.set("bad", '{"a": {}, "b": 1}')
        if build == "rebuild":
            await client.create_index("i", fields=["b"])
        call = partial(getattr(client, f"{build}_index"), "i", fields=["a"])
        assert await complaints_of(call)
        assert await problems() == [reason]
        assert re.match(rf"Correct the records .* and {build} .*again", HEALTH_ADVICE[reason])
        await client.set("bad", '{"a": 1}')
        await call()
        assert await problems() == []


@pytest.mark.parametrize(
    ("wanted", "options", "fields"),
    [
        ({"b": 1}, {"allow_scan": True}, ["b"]),
        ({"c": 0, "b": 1}, {}, ["c", "b"]),
        ({"c": 0}, {"order_by": "b", "limit": 1}, ["c", "b"]),
        ({"b": {"$gte": 0}}, {"order_by": "-b", "limit": 1, "allow_scan": True}, ["b"]),
    ],
)
@virtual_time
async def test_the_advised_index_lets_a_transaction_examine_less(wanted, options, fields):
    async with client_of() as client:
        await client.with_codec("json").batch([Set(str(n), {"b": n, "c": 0}) for n in range(8)])
        await client.create_index("by_c", fields=["c"])
        with replaced("EXAMINED_MAX", 5):
            await check_remedy(
                client,
                lambda it: it.transaction(lambda txn: listed(txn.query(wanted, **options))),
                "provides the order" if "order_by" in options else "an index that narrows the filter",
                partial(client.create_index, "advised", fields=fields),
            )


FIELDS = {"name": str, "note": str | None, "tags": list[str], "total": Decimal, "seen": datetime}
CONDITIONS = {
    "name": ("a", {"$caseless": "a"}, {"$prefix": "a"}, {"$gt": {"$caseless": "a"}}, {"$ne": "a"}),
    "note": ("a", None, {"$in": ["a", None]}, {"$in": ["a", "b"]}),
    "tags": ("a", [], ["a"]),
    "total": (Decimal(1), {"$gte": Decimal(1)}),
    "seen": ({"$lt": datetime(2026, 1, 1, tzinfo=UTC)},),
}


@pytest.mark.exhaustive
@pytest.mark.parametrize("seeds", [range(20), pytest.param(range(20, 120), marks=pytest.mark.exhaustive)])
@virtual_time
async def test_the_advised_declaration_makes_the_query_of_a_collection_work(seeds):
    def collection(*indexes):
        model = make_dataclass("Item", FIELDS.items(), namespace={"__indexes__": indexes})
        return client.collection(model, prefix="r/")

    served = 0
    async with client_of() as client:
        for dice in map(random.Random, seeds):
            wanted = {name: dice.choice(CONDITIONS[name]) for name in dice.sample(list(FIELDS), dice.randint(1, 2))}
            order = dice.choice((None, None, None, "-seen", "total", ["seen", "-total"]))
            message = await refusal_of(collection().query(wanted, order_by=order))
            if advised := re.search(r"add Index\((.*)\) to", message):
                items = collection(Index(*json.loads(f"[{advised[1]}]")))
                await items.ensure_indexes()
                if "give total a value or a range" in message:  # a Decimal can be NaN
                    wanted["total"] = {"$gte": Decimal(0)}
                assert not await refusal_of(items.query(wanted, order_by=order)), (wanted, message)
                await drop_indexes(client)
                served += 1
    assert served > len(seeds) / 2
