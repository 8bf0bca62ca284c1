"""If an error advises an index, the query works once that index exists."""

import json
import random
import re
import shlex
from collections import Counter
from dataclasses import make_dataclass
from datetime import UTC, datetime
from decimal import Decimal

import pytest
from model.cluster import client_of
from support.planner_cases import Cases
from support.virtual_time import virtual_time

from ringhold import Index, InvalidRequest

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


FIELDS = {"name": str, "note": str | None, "tags": list[str], "total": Decimal, "seen": datetime}
CONDITIONS = {
    "name": ("a", {"$caseless": "a"}, {"$prefix": "a"}, {"$gt": {"$caseless": "a"}}, {"$ne": "a"}),
    "note": ("a", None, {"$in": ["a", None]}, {"$in": ["a", "b"]}),
    "tags": ("a", [], ["a"]),
    "total": (Decimal(1), {"$gte": Decimal(1)}),
    "seen": ({"$lt": datetime(2026, 1, 1, tzinfo=UTC)},),
}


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
