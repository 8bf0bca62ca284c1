"""`txn.query` without a shard: its results, its conflicts, and progress under contention (P16)."""

import asyncio
import random
from contextlib import asynccontextmanager
from dataclasses import dataclass
from itertools import count
from typing import ClassVar

import pytest
from model.cluster import client_of, replaced
from simulation.world import seams
from simulation.world.patches import patched
from support.rivals import as_rival
from support.virtual_time import pass_time, virtual_time

from ringhold import DuplicateValue, Index, InvalidRequest, Patch, Set, TransactionConflict
from ringhold.api.client._core.query_pages import criteria_of
from ringhold.api.client.operations import CompareRead
from ringhold.api.proto.ringhold.v1.queries_pb2 import QueryRequest
from ringhold.node.requests.transactions.observers import OBSERVER_S_MAX

pytestmark = pytest.mark.long

ANN = {"owner": "ann"}


@dataclass
class Account:
    __indexes__: ClassVar = (Index("by_owner", "owner", "number"), Index("by_email", "email", unique=True))

    owner: str
    number: int = 0
    balance: int = 100
    email: str | None = None


@asynccontextmanager
async def six_accounts(nodes=1):
    async with client_of(nodes) as client:
        accounts = client.collection(Account, prefix="a/")
        await accounts.ensure_indexes()
        await accounts.batch([Set(str(number), Account("ann", number)) for number in range(6)])
        yield accounts


async def total(txn):
    return sum([each.value.balance async for each in txn.query(ANN)])


@virtual_time
async def test_queries_see_the_writes_of_their_function_as_if_they_were_stored():
    async def results(source):
        found = []
        for wanted, order_by in [
            (ANN, "-number"),
            (ANN, ["-balance", "number"]),
            ({"owner": {"$in": ["ann", "bob"]}}, "number"),
            ({"owner": {"$in": []}}, None),
            ({"email": "bob@example.com"}, None),
            (None, None),
        ]:
            for limit in (None, 2):
                matches = source.query(wanted, order_by=order_by, limit=limit)
                found.append([(each.key, each.value) async for each in matches])
            found.append(await source.query(wanted).count())
        return found

    async def function(txn):
        txn.delete("5")
        txn.set("new", Account("bob", -1, email="bob@example.com"))
        await txn.patch("1", {"number": 9, "balance": 500})
        return await results(txn)

    async with six_accounts(nodes=3) as accounts:
        assert await accounts.transaction(function) == await results(accounts)


@virtual_time
async def test_only_changes_in_the_examined_ranges_are_conflicts():
    async def runs_with(meanwhile):
        results = []

        async def function(txn):
            results.append([each.value.number async for each in txn.query(ANN, order_by="-number", limit=2)])
            await txn.exists("missing")
            if len(results) == 1:
                with as_rival():
                    await meanwhile

        await accounts.transaction(function)
        return results

    async with six_accounts() as accounts:
        assert await runs_with(accounts.set("bob", Account("bob", 9))) == [[5, 4]]
        assert await runs_with(accounts.delete("0")) == [[5, 4]]
        assert await runs_with(accounts.touch("5", 3600)) == [[5, 4]]
        assert await runs_with(accounts.set("missing", Account("bob"))) == [[5, 4], [5, 4]]
        assert await runs_with(accounts.patch("bob", ANN)) == [[5, 4], [9, 5]]
        await accounts.touch("bob", 0.5)
        assert await runs_with(pass_time(1)) == [[9, 5], [5, 4]]
        assert await runs_with(accounts.client.delete_range(prefix="a/5")) == [[5, 4], [4, 3]]


@virtual_time
async def test_a_function_that_only_reads_logs_nothing():
    async def report(txn):
        shards = [await txn.query(hash_tag=tag).count() for tag in "st"]
        return await total(txn), shards, [*map(bool, await txn.get_many(["x", "y", "z", "{s}"]))]

    async with six_accounts() as accounts:
        await accounts.set("{s}", Account("bob"))
        with patched(seams.ROUTER_PROPOSE, lambda _: None), patched(seams.ROUTER_PROPOSE_MANY, lambda _: None):
            assert await accounts.transaction(report) == (600, [1, 0], [False, False, False, True])


@pytest.mark.exhaustive
@pytest.mark.parametrize("transfers_query", [False, True])
@virtual_time
async def test_slow_sums_and_counts_finish_beside_a_transfer_loop(transfers_query):
    rng, is_done, runs = random.Random(0), False, count()

    async def transfer(txn):
        for key, amount in zip(rng.sample("012345", 2), (-1, 1), strict=True):
            if transfers_query:  # then it does not read the key, and sees no ticket there
                await txn.query(ANN | {"number": int(key)}).first()
            await txn.patch(key, add={"balance": amount})

    async def keep_transferring():
        while not is_done:
            await accounts.transaction(transfer)

    async def slowly(reading):
        next(runs)
        result = await reading
        await pass_time(0.05)
        return result

    async with six_accounts(nodes=3) as accounts:
        transfers = asyncio.ensure_future(keep_transferring())
        for _ in range(2):
            assert await accounts.transaction(lambda txn: slowly(total(txn))) == 600
            assert await accounts.transaction(lambda txn: slowly(txn.query(ANN).count())) == 6
        is_done = True
        await transfers
    assert 4 < next(runs) <= 4 * 4


@pytest.mark.ci_variants("overlapping")
@pytest.mark.parametrize(
    ("filter_of", "owner_of", "runs_max"),
    [
        pytest.param(lambda _: {"owner": "bob"}, lambda _: "bob", 3, id="same filter"),
        pytest.param(lambda n: {"owner": "bob", "number": {"$gte": -n}}, lambda _: "bob", 4, id="overlapping"),
        pytest.param(lambda n: {"owner": str(n)}, str, 1, id="disjoint"),
    ],
)
@virtual_time
async def test_sixteen_callers_that_check_and_insert_all_finish(filter_of, owner_of, runs_max):
    runs = count()

    async def open_account(caller):
        async def function(txn):
            next(runs)
            account = Account(owner_of(caller), await txn.query(filter_of(caller)).count())
            txn.set(f"new{caller}", account)
            return account.owner, account.number

        return await accounts.transaction(function)

    async with six_accounts(nodes=3) as accounts:
        assert len(set(await asyncio.gather(*map(open_account, range(16))))) == 16
    assert next(runs) <= 16 * runs_max


@virtual_time
async def test_a_transaction_commits_although_its_locks_take_longer_than_an_observer_lasts():
    def delayed(prepare):
        async def slowly(*arguments):
            await pass_time(OBSERVER_S_MAX + 0.5)
            return await prepare(*arguments)

        return slowly

    async def function(txn):
        txn.set("sum", Account("bob", balance=await total(txn)))

    async with six_accounts() as accounts:
        with patched(seams.ATTEMPTS_PREPARE_AND_CONFIRM, delayed):
            await accounts.transaction(function, timeout=10)
        assert (await accounts.get("sum")).value.balance == 600


@virtual_time
async def test_errors_name_their_cause_and_write_nothing():
    async def write_and_count(txn, wanted, **options):
        txn.set("new", Account("bob"))
        return await txn.query(wanted, **options).count()

    async def outrun(txn):
        await write_and_count(txn, ANN)
        with as_rival():
            await accounts.patch("0", add={"number": 1})

    async with six_accounts() as accounts:
        union = {"$or": [ANN, {"email": "x"}]}
        for wanted in ({"balance": 100}, union):
            with pytest.raises(InvalidRequest, match="allow_scan"):
                await accounts.transaction(lambda txn, wanted=wanted: write_and_count(txn, wanted))
        with replaced("EXAMINED_MAX", 5), pytest.raises(InvalidRequest, match="examine at most 5 "):
            await accounts.transaction(lambda txn: write_and_count(txn, ANN))
        with pytest.raises(TransactionConflict, match=r"the query .*ann.* under .?a/"):
            await accounts.transaction(outrun, timeout=0.3)
        assert not await accounts.exists("new")
        assert await accounts.transaction(lambda txn: write_and_count(txn, union, allow_scan=True)) == 6


@virtual_time
async def test_a_conditional_transaction_has_both_branches_and_takes_effect_once():
    async with six_accounts() as accounts:
        client, request = accounts.client, QueryRequest(criteria=criteria_of(ANN, "a/"))
        page = await client._sender.run(client._sender.core.guarded_query(request, None))
        transaction = client.transact().when(CompareRead(page.read_token)).then(Patch("a/0", {"email": "then"}))
        first = await transaction.commit(request_id=b"mine")
        assert first.succeeded
        assert await transaction.commit(request_id=b"mine") == first
        assert not (await transaction.otherwise(Patch("a/1", {"email": "otherwise"})).commit()).succeeded
        for email in ("then", "otherwise"):
            with pytest.raises(DuplicateValue):
                await accounts.set("new", Account("bob", email=email))
