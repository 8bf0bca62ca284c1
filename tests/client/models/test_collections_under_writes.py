"""Where the client tests or adds up the objects of a collection, a call keeps the guarantees that the nodes give it."""

from contextlib import asynccontextmanager
from dataclasses import dataclass
from itertools import count, product
from typing import ClassVar

import pytest
from model.cluster import client_of, replaced
from pydantic import BaseModel
from support.virtual_time import virtual_time

from ringhold import Between, Incomplete, Index, Set

pytestmark = pytest.mark.long

ACCOUNTS = 24


@dataclass
class Account:
    __indexes__: ClassVar = (Index("by_rank", "rank"),)

    rank: int
    coins: int = 1

    def __post_init__(self):
        assert self.coins >= 0


@asynccontextmanager
async def ranked_accounts(**limits):
    """Their index has several pages."""
    async with client_of(**limits or {"page_examined_max": 4, "page_bytes_max": 400}) as client:
        accounts = client.collection(Account, prefix="a/")
        await accounts.ensure_indexes()
        await accounts.batch([Set(str(rank), Account(rank)) for rank in range(ACCOUNTS)])
        yield accounts


def between_requests(client, write):
    """Runs `write` after each request of the client."""
    run = client._sender.run

    async def run_and_write(call):
        result = await run(call)
        client._sender.run = run
        await write()
        client._sender.run = run_and_write
        return result

    client._sender.run = run_and_write


@virtual_time
async def test_an_aggregate_counts_a_record_once_that_moves_in_the_index():
    async with ranked_accounts() as accounts:
        ranks = count(ACCOUNTS)

        async def move_first_to_the_end():
            rank = next(ranks)
            await accounts.set(str(rank % ACCOUNTS), Account(rank))

        between_requests(accounts.client, move_first_to_the_end)
        result = await accounts.aggregate({"coins": {"$sum": "coins"}}, filter={"rank": {"$gte": 0}})
        assert result.total["coins"] == ACCOUNTS
        assert await accounts.query({"rank": {"$gte": 0}}).count() == ACCOUNTS
        assert await accounts.query({"rank": {"$gte": 0}}, consistency="stale").count() == ACCOUNTS


@virtual_time
async def test_a_delete_removes_the_records_that_move_within_its_selection():
    """One moves behind the position, and one after it was found. A third leaves the selection, and stays."""
    async with ranked_accounts() as accounts:
        client = accounts.client
        await accounts.batch([Set(str(rank), Account(rank, coins=0)) for rank in range(5, 20)])

        async def after_moves(operations, **options):
            del client.batch
            await accounts.batch([Set("23", Account(-1)), Set("0", Account(-2)), Set("1", Account(100))])
            return await client.batch(operations, **options)

        client.batch = after_moves
        assert await accounts.delete_matches("by_rank", Between(-9, 50), filter={"coins": 1}) == 8
        assert [each.key async for each in accounts.scan(filter={"coins": 1})] == [b"1"]


@virtual_time
async def test_a_delete_that_other_writes_always_precede_is_incomplete():
    async with ranked_accounts() as accounts:
        between_requests(accounts.client, lambda: accounts.set("0", Account(0)))
        with replaced("DELETE_ROUNDS_MAX", 3), pytest.raises(Incomplete, match="at least 2 records"):
            await accounts.delete_range(prefix="", filter={"rank": {"$lt": 3}})


@pytest.mark.parametrize("examined_max", [ACCOUNTS - 4, 2], ids=["whole partitions", "partitions in parts"])
@virtual_time
async def test_the_counts_of_an_index_have_each_record_once(examined_max):
    async with ranked_accounts(page_examined_max=examined_max, page_bytes_max=400) as accounts:
        ranks = count(ACCOUNTS)

        async def move_first_to_the_end():
            rank = next(ranks)
            await accounts.set(str(rank % ACCOUNTS), Account(rank))

        between_requests(accounts.client, move_first_to_the_end)
        selection = {"name": "by_rank", "value": Between(0), "filter": {"coins": 1}}
        assert await accounts.count_matches(**selection) == ACCOUNTS
        by_value = await accounts.count_by_value(**selection)
        assert sorted((rank % ACCOUNTS, found) for rank, found in by_value) == [(each, 1) for each in range(ACCOUNTS)]
        assert await accounts.delete_matches(**selection, dry_run=True) == ACCOUNTS


class Task(BaseModel):
    __indexes__: ClassVar = (Index("by_list", "list"),)

    list: str
    done: bool


@pytest.mark.ci_variants("spellings0")
@pytest.mark.parametrize("spellings", [("true", '"yes"'), ("false", '"no"')])
@virtual_time
async def test_a_record_counts_as_it_loads_however_it_is_spelled_in_each_pass(spellings):
    done = {"done": True}
    async with client_of() as client:
        tasks = client.collection(Task, prefix="t/")
        await tasks.ensure_indexes()
        await tasks.set("other", Task(list="a", done=True))
        waiting = []

        async def respell():
            if waiting:
                await client.set("t/1", f'{{"list": "a", "done": {waiting.pop()}}}')

        calls = (
            (lambda: tasks.count(filter=done), int),
            (lambda: tasks.query(done, allow_scan=True).count(), int),
            (lambda: tasks.query({"list": "a", **done}).count(), int),
            (lambda: tasks.count_matches("by_list", "a", filter=done), int),
            (lambda: tasks.count_by_value("by_list", filter=done), lambda it: it[0].matches),
            (lambda: tasks.aggregate({}, filter=done, allow_scan=True), lambda it: it.total.count),
        )
        between_requests(client, respell)
        for (call, number_in), sequence in product(calls, product(spellings, repeat=3)):
            waiting[:] = sequence
            await client.count()
            assert number_in(await call()) == 1 + ("true" in spellings), sequence
