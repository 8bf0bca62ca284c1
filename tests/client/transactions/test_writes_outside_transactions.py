"""A transaction function that writes without `txn` is refused, and so is one that could lose an update."""

import asyncio
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass

import pytest
from model.cluster import client_of
from support.rivals import as_rival
from support.virtual_time import virtual_time

from ringhold import (
    AsyncClient,
    ClientConfig,
    Compare,
    ConditionNotMet,
    Delete,
    Get,
    InvalidRequest,
    Patch,
    Touch,
)

REFUSAL = "write is not part of the transaction"
PAY = {"coins": -70}


@dataclass
class Wallet:
    coins: int


@asynccontextmanager
async def bank():
    async with client_of(1) as client:
        wallets = client.collection(Wallet, prefix="w/")
        await wallets.set("ann", Wallet(1000))
        await wallets.set("bob", Wallet(0))
        yield wallets


async def coins(wallets):
    return [each and each.value.coins for each in await wallets.get_many(["ann", "bob"])]


WRITES = [
    lambda it: it.patch("ann", add=PAY),
    lambda it: it.set("ann", Wallet(930)),
    lambda it: it.set_many({"ann": Wallet(930)}),
    lambda it: it.update("ann", lambda wallet: Wallet(wallet.coins - 70)),
    lambda it: it.delete("ann"),
    lambda it: it.client.patch("w/ann", add=PAY, return_record=True),
    lambda it: it.client.batch([Get("w/bob"), Patch("w/ann", add=PAY)]),
    lambda it: it.client.transact().then(Delete("w/ann")).commit(),
    lambda it: it.transaction(lambda inner: inner.patch("ann", add=PAY)),
    lambda it: it.transaction(lambda _: it.patch("ann", add=PAY)),
    lambda it: it.query({"coins": {"$gt": 0}}, allow_scan=True).patch(add=PAY),
    lambda it: it.patch_matches({"coins": {"$gt": 0}}, add=PAY, allow_scan=True),
    lambda it: it.client.delete_range(start="w/a", end="w/b"),
    lambda it: it.touch("ann", 1),
    lambda it: it.client.counter("w/n").add(),
    lambda it: it.client.lock("w/lock").acquire(),
    lambda it: it.client.batch([Touch("w/ann", 1)], raise_on_error=False),
]
READS = [
    lambda it: it.get("ann"),
    lambda it: it.exists("ann"),
    lambda it: it.get_many(["cat", "ann"]),
    lambda it: it.get_many(["ann"], atomic=True),
    lambda it: it.batch([Get("ann")]),
    lambda it: it.client.transact().then(Get("w/ann")).commit(),
    lambda it: it.transaction(lambda inner: inner.get("ann")),
]


@virtual_time
async def test_a_direct_write_is_refused_and_nothing_changes():
    async with bank() as wallets:
        before = [each async for each in wallets.client.scan()]
        for write in WRITES:

            async def pay(txn, write=write):
                await txn.patch("bob", add={"coins": 70})
                await write(wallets)

            with pytest.raises(InvalidRequest, match=REFUSAL):
                await wallets.transaction(pay)
        assert [each async for each in wallets.client.scan()] == before


@virtual_time
async def test_a_key_that_was_read_only_directly_is_not_written():
    async with bank() as wallets:
        compare = wallets.client.transact().when(Compare("w/ann", exists=True))
        cases = [(read, "ann") for read in (*READS, lambda _: compare.commit())]
        for read, key in (*cases, (lambda it: it.exists("new"), "new"), (lambda it: it.get_many(["new"]), "new")):

            async def pay(txn, read=read, key=key):
                await read(wallets)
                txn.set(key, Wallet(930))

            with pytest.raises(InvalidRequest, match=f"writes 'w/{key}', but has read it through the client"):
                await wallets.transaction(pay)
        assert await coins(wallets) == [1000, 0]


@virtual_time
async def test_direct_reads_of_other_keys_and_of_keys_that_txn_reads_too_are_allowed():
    async with bank() as wallets:
        for read in READS:

            async def pay_bob(txn, read=read):
                await read(wallets)
                txn.set("bob", Wallet(70))

            async def charge_ann(txn, read=read):
                await read(wallets)
                await txn.patch("ann", add=PAY)

            await wallets.transaction(pay_bob)
            await wallets.transaction(charge_ann)
        assert await coins(wallets) == [1000 - 70 * len(READS), 70]


@virtual_time
async def test_a_change_between_a_direct_read_and_that_of_txn_is_a_conflict():
    """`txn.patch` reads the key too, but later, so its comparison alone would lose the deposit."""
    async with bank() as wallets:

        async def pay(txn):
            if (seen := (await wallets.get("ann")).value.coins) == 1000:
                with as_rival():
                    await wallets.patch("ann", add={"coins": 50})
            await txn.patch("ann", {"coins": seen - 70})

        await wallets.transaction(pay)
        assert await coins(wallets) == [980, 0]


@virtual_time
async def test_a_task_of_the_function_may_write_once_the_transaction_has_ended():
    async with bank() as wallets:
        has_ended = asyncio.Event()

        async def later():
            await has_ended.wait()
            await wallets.patch("ann", add=PAY)

        async def start(_txn):
            return [asyncio.create_task(later())]

        tasks = await wallets.transaction(start)
        has_ended.set()
        await asyncio.gather(*tasks)
        assert await coins(wallets) == [930, 0]


@virtual_time
async def test_harmless_writes_of_a_second_client_never_stop_a_rerun():
    async with bank() as wallets:
        async with AsyncClient(wallets.client._sender.core.endpoints, config=ClientConfig(direct=False)) as second:

            async def pay(txn):
                await txn.patch("ann", add=PAY)
                await second.touch("w/ann", 600)
                with suppress(ConditionNotMet):
                    await second.set("w/ann", "{}", if_absent=True)
                await second.batch([Touch("w/ann", 600), Delete("w/ann", if_version=999)], raise_on_error=False)
                await second.transact().when(Compare("w/ann", exists=False)).then(Delete("w/ann")).commit()
                if await second.increment("runs") <= 3:
                    with as_rival():
                        await wallets.set("ann", Wallet(500))

            await wallets.transaction(pay)
        assert await coins(wallets) == [430, 0]


@virtual_time
async def test_a_second_client_may_cause_one_conflict():
    async with bank() as wallets:
        endpoints = wallets.client._sender.core.endpoints
        async with AsyncClient(endpoints, config=ClientConfig(direct=False)) as second:

            async def conflict_once(txn):
                await txn.patch("ann", add=PAY)
                assert await second.count(prefix="w/") == 2
                if await second.increment("runs") == 1:
                    await second.patch("w/ann", {"coins": 500})

            async def conflict_always(txn):
                await txn.patch("ann", add=PAY)
                await second.query({}, prefix="w/ann", allow_scan=True).patch(add={"coins": 1})

            await wallets.transaction(conflict_once)
            assert await coins(wallets) == [430, 0]
            with pytest.raises(InvalidRequest, match="w/ann"):
                await wallets.transaction(conflict_always)
            assert await coins(wallets) == [432, 0]


@asynccontextmanager
async def hotel_and_second_client(prefix):
    async with client_of(1) as client:
        await client.create_index("by_room", prefix="h/", fields=["room", "night"])
        await client.set(f"{prefix}first", '{"room": "attic", "night": 0}')
        async with AsyncClient(client._sender.core.endpoints, config=ClientConfig(direct=False)) as second:
            yield client.namespace(prefix).with_codec("json"), second.namespace(prefix).with_codec("json")


@pytest.mark.long
@pytest.mark.parametrize("prefix", ["h/", "h/{inn}/"])
@virtual_time
async def test_unrelated_writes_of_a_second_client_do_not_stop_reruns(prefix):
    """Rivals win three runs, in the first of which the second client also causes its one conflict."""
    async with hotel_and_second_client(prefix) as (hotel, second):

        async def book(txn):
            await txn.query({"room": "attic"}, order_by="night").first()
            await txn.query(prefix="f").count()
            run = await second.client.increment(f"{prefix}runs")
            await second.set(f"other-room-{run}", {"room": "cellar"})
            await second.set(f"past-the-limit-{run}", {"room": "attic", "night": 9})
            await second.delete_range(prefix="log/")
            if run == 1:
                await second.set("match", {"room": "attic", "night": -1.5})
            if run <= 3:
                with as_rival():
                    await hotel.set(f"rival-{run}", {"room": "attic", "night": -run})
            return run

        assert await hotel.transaction(book) == 4


@pytest.mark.long
@pytest.mark.parametrize(
    ("wanted", "key", "runs"), [({"room": "attic"}, "first", 2), ({"room": "attic"}, "new-{}", 3), ({}, "new-{}", 2)]
)
@virtual_time
async def test_a_second_client_that_always_changes_a_query_is_stopped(wanted, key, runs):
    async with hotel_and_second_client("h/") as (hotel, second):

        async def book(txn):
            await txn.query(wanted).count()
            await second.set(key.format(await second.client.increment("runs")), {"room": "attic"})

        with pytest.raises(InvalidRequest, match=f"h/{key.format(2)}"):
            await hotel.transaction(book)
        assert await second.client.increment("runs", 0) == runs
