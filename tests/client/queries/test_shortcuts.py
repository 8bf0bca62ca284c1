"""A leader's way to read a plan changes no result, no order and no page token (P19)."""

import random
from collections import Counter

import pytest
from model.cluster import client_of
from support.shortcuts import eager_shortcuts, forced_ways
from support.virtual_time import pass_time, virtual_time

from ringhold import InvalidRequest

pytestmark = pytest.mark.long

FIELDS = {
    "a": [1, 1, 1, 2, 3, "x", None, [1, 2], []],
    "b": ["p", "p", "q", "r", "", None, ["p", "r"], [["q"]]],
    "n": [*range(12), 2.5, "7", None, [3, 9], True],
    "s": [*range(8), None],
    "tags": [["x"], ["x", "y"], ["y", "z", "x"], [], "z", [None, "y"]],
    "o": [{"x": 1, "y": 1}, {"x": 2}, [{"x": 1, "y": 2}, {"x": 2, "y": 1}], {"y": 2}],
}
INDEXES = [
    *[[name] for name in ("n", "-n", "tags", "o.x", "b:caseless")],
    *[["a", "n"], ["a", "-s"], ["b", "s"], ["b", "a"], ["tags", "s"], ["o.x", "o.y"], ["s", "n"], ["a", "b", "s"]],
]
ORDERS = [None, None, None, "s", "-s", "-s", "-n", "n", ["-s", "n"], ["-n", "-s"], "-b"]
PREFIXES = ["t/", "t/", "t/", "t/{h}", "t/1"]


def condition(rng):
    name = rng.choice(["a", "a", "b", "b", "n", "s", "tags", "o"])
    if name == "o":
        x, y = rng.choice([1, 2]), rng.choice([1, 2])
        return rng.choice([{"o.x": x}, {"o.x": x, "o.y": y}, {"o": {"$elemMatch": {"x": x, "y": y}}}])
    values = ["x", "y", "z"] if name == "tags" else [it for it in FIELDS[name] if not isinstance(it, list)]
    one, other = rng.choice(values), rng.choice(values)
    low = rng.randrange(9)
    tests = [one, one, one, {"$in": [one, other]}, {"$ne": one}, {"$all": [one, other]}, {"$ne": None}]
    if name in ("n", "s"):
        tests += [{"$gte": low}, {"$lt": low}, {"$gt": low, "$lte": low + 3}, {"$gte": low, "$lte": low}]
    return {name: rng.choice(tests)}


def conjunction(rng, low, high):
    return {name: test for _ in range(rng.randint(low, high)) for name, test in condition(rng).items()}


def any_filter(rng):
    if rng.random() < 0.3:
        return conjunction(rng, 0, 2) | {"$or": [conjunction(rng, 1, 2) for _ in range(rng.randint(2, 3))]}
    if rng.random() < 0.3:
        return {"a": rng.choice([1, 1, 2]), "b": rng.choice("ppq")}
    return conjunction(rng, 1, 3)


async def fill(client, rng):
    """Indexes of all kinds, also on wider and narrower prefixes, and records of which some have just expired."""
    for name in ("a", "b", rng.choice(["s", "-s"])):
        await client.create_index(f"by_{name[-1]}", prefix=rng.choice(["t/", ""]), fields=[name])
    for number, fields in enumerate(rng.sample(INDEXES, 5)):
        partial = {"filter": condition(rng)} if rng.random() < 0.15 else {}
        await client.create_index(f"i{number}", prefix=rng.choice(["t/"] * 4 + ["", "t/1"]), fields=fields, **partial)
    fields = {
        name: values if rng.random() < 0.5 else [it for it in values if not isinstance(it, list)] or values
        for name, values in FIELDS.items()
    }
    keys = [f"{prefix}{number}" for prefix, count in (("t/", 50), ("t/{h}", 25), ("u/", 10)) for number in range(count)]
    records = {key: {name: rng.choice(it) for name, it in fields.items() if rng.random() < 0.9} for key in keys}
    everything = client.with_codec("json")
    await everything.set_many(records)
    expiring = rng.sample(keys, 5)
    await everything.set_many({key: records[key] for key in expiring}, ttl=0.05)
    while any([await everything.get(key, default=None) is not None for key in expiring]):
        await pass_time(0.01)


async def pages_of(view, wanted, **options):
    """The keys of all pages, then of the one before the last again, and the tokens that they were read with."""
    pages, tokens, token = [], [], None
    while True:
        page = view.query(wanted, page_token=token, **options)
        if not (keys := [each.key async for each in page]):  # a full page may not know that it is the last
            break
        pages.append(keys)
        tokens.append(token)
        previous = page.previous_page_token
        if not (token := page.next_page_token):
            break
    if len(pages) > 1:
        pages.append([each.key async for each in view.query(wanted, page_token=previous, **options)])
        tokens.append(previous)
    return pages, tokens


async def outcome_of(view, wanted, order, limit):
    try:
        matches = view.query(wanted, allow_scan=True)
        pages, tokens = await pages_of(view, wanted, order_by=order, limit=limit, allow_scan=True)
        totals = await matches.aggregate({"n": {"$count": {}}, "s": {"$sum": "s"}})
        return (pages, await matches.count(), totals.total), tokens
    except InvalidRequest as error:
        return error.reason, []


def seeds(count, *in_ci):
    return [pytest.param(seed, marks=() if seed in in_ci else pytest.mark.exhaustive) for seed in range(count)]


@pytest.mark.parametrize("seed", seeds(30, 6))
@virtual_time
async def test_generated_queries_give_the_same_in_every_way(seed):
    """Shortcuts are off, always on, different for each page and leader, and left to the real comparison.

    A page that ends early does so wherever its leader has got to. So with a low limit only the keys are compared.
    """
    rng = random.Random(seed)
    limits = {"page_examined_max": 7, "page_counted_max": 9} if seed % 3 else {}
    ways = Counter()
    async with client_of(1 + seed % 2 * 2, seed, **limits) as client:
        await fill(client, rng)
        for _ in range(25):
            view = client.namespace(rng.choice(PREFIXES), require_separator=False).with_codec("json")
            query = any_filter(rng), rng.choice(ORDERS), rng.choice([4, 9, 30])
            with forced_ways(rng, 0):
                expected, tokens = await outcome_of(view, *query)
            for mode in (forced_ways(rng, 1), forced_ways(rng, 0.5), eager_shortcuts()):
                with mode as answered:
                    found, own_tokens = await outcome_of(view, *query)
                assert found == expected, query
                assert limits or own_tokens == tokens, query
                ways.update(answered or {})
    assert ways.keys() >= ({"planned", "listed", "followed", "in order"} if seed in (5, 6) else {"listed"})


@pytest.mark.parametrize("seed", seeds(10, 0))
@virtual_time
async def test_patches_and_deletes_change_the_same_records_in_every_way(seed):
    rng = random.Random(seed)
    async with client_of(1 + seed % 2 * 2, seed, page_examined_max=20) as client:
        await fill(client, rng)
        view = client.namespace("t/").with_codec("json")
        for number in range(20):
            matches = view.query(wanted := any_filter(rng), allow_scan=True)
            with forced_ways(rng, 0):
                expected = {each.key: each.value async for each in view.query(wanted, allow_scan=True)}
            with forced_ways(rng, 0.8):
                await matches.patch({"mark": number})
                marked = {each.key async for each in view.query({"mark": number}, allow_scan=True)}
                assert (marked, await matches.delete()) == (expected.keys(), len(expected)), wanted
            await view.set_many(expected)
