"""Which unfinished writes of another transaction conflict with an index query (P16)."""

import asyncio
import json
from contextlib import asynccontextmanager

import pytest
from model.cluster import client_of, replaced
from simulation.workloads.transaction_scenario import before_steps
from support.virtual_time import virtual_time

from ringhold import Compare, Delete, Get, Patch, Set, Touch

pytestmark = pytest.mark.long

SHARD = "b/{ritz}/"
FIRST, SECOND, OUTSIDE, NEW = (SHARD + name for name in ("1", "2", "outside", "0"))


def day(value):
    return json.dumps({"day": value})


CASES = [
    ([Patch(OUTSIDE, {"paid": 1})], False),
    ([Delete(OUTSIDE)], False),
    ([Touch(OUTSIDE, 60)], False),
    ([Set(NEW, day(4))], False),  # between two ranges
    ([Set(NEW, '{"night": 3}')], False),  # in another index
    ([Get(FIRST)], False),
    ([Delete(SECOND)], False),  # after the limit
    ([Set(NEW, day(3))], True),
    ([Set(NEW, day(5))], True),
    ([Set(NEW, day([1, 3]))], True),
    ([Patch(OUTSIDE, add={"day": 1}), Patch(OUTSIDE, add={"day": 1})], True),
    ([Patch(FIRST, {"day": 9})], True),
    ([Delete(FIRST)], True),
]


@asynccontextmanager
async def hotel():
    async with client_of(1) as client:
        for field in ("day", "night"):
            await client.create_index(field, prefix="b/", fields=[field])
        yield client


async def conflicts(client, writer, wanted=None, order_by=None):
    """Whether a query fails to commit while the writer is decided and not finished."""
    await client.batch([Set(FIRST, day(5)), Set(SECOND, day(5)), Set(OUTSIDE, day(1)), Delete(NEW)])
    is_decided, may_finish = asyncio.Event(), asyncio.Event()

    async def hold_finishes(steps):
        if steps[0][1].step.HasField("finish"):
            is_decided.set()
            await may_finish.wait()

    runs = 0

    async def query(txn):
        nonlocal runs
        runs += 1
        if runs > 1:
            may_finish.set()
        await txn.query(
            {"day": {"$in": [3, 5]}} if wanted is None else wanted, order_by=order_by, prefix=SHARD
        ).exists()

    with before_steps(hold_finishes):
        writing = asyncio.ensure_future(writer.commit())
        await is_decided.wait()
        await client.transaction(query)
        may_finish.set()
        await writing
    return runs > 1


@virtual_time
async def test_a_write_conflicts_only_if_its_record_is_in_the_ranges_before_or_after_it():
    async with hotel() as client:
        for writes, expected in CASES:
            then = client.transact().then(Set("wallet", ""), *writes)
            otherwise = client.transact().when(Compare("wallet", exists=False)).otherwise(Set("wallet", ""), *writes)
            assert [await conflicts(client, each) for each in (then, otherwise)] == [expected] * 2, writes


@pytest.mark.parametrize(("constant", "value"), [("compares_ranges", lambda _: False), ("PREPARED_ENTRIES_MAX", 1)])
@virtual_time
async def test_any_write_to_the_shard_conflicts_by_the_first_rule_and_beyond_the_work_limit(constant, value):
    """Old logs have comparisons of ranges to which the leader has not added PRECISE_CONFLICTS."""
    with replaced(constant, value):
        async with hotel() as client:
            assert await conflicts(client, client.transact().then(Set("wallet", ""), Set(NEW, day(4))))


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("indexes", "wanted", "order_by", "first"),
    [
        ([["-day"]], {"day": {"$in": [3, 5, 7]}}, "-day", {"day": 7}),
        ([["-day"]], {"day": {"$in": [3, 5, 7]}}, "day", {"day": 3}),
        ([["day"]], {"day": {"$in": [3, 5, 7]}}, "-day", {"day": 7}),
        ([["day"]], {}, "-day", {"day": 7}),
        ([["day"]], {"day": {"$ne": None}}, "-day", {"day": 7}),
        ([["day"]], {"night": 1}, "-day", {"night": 1}),
        ([["day"], ["night"]], {"$or": [{"day": 3}, {"night": 3}]}, None, {"night": 3}),
        ([["day", "night"]], {"night": 3}, None, {"day": 4, "night": 3}),
        ([["day", "night"]], {"day": {"$gt": 0}, "night": 3}, None, {"day": 4, "night": 3}),
        ([["-day", "night"]], {"day": {"$in": [3, 4]}}, "night", {"day": 3, "night": 3}),
    ],
)
@virtual_time
async def test_a_new_first_result_conflicts_under_every_plan(indexes, wanted, order_by, first):
    async with client_of(1) as client:
        for number, fields in enumerate(indexes):
            await client.create_index(f"index{number}", prefix="b/", fields=fields)
        writer = client.transact().then(Set("wallet", ""), Set(NEW, json.dumps(first)))
        assert await conflicts(client, writer, wanted, order_by)
