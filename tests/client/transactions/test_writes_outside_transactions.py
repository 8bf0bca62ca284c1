"""A transaction function that writes without `txn` gets a warning, and is not rerun because of its own write."""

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
    RingholdWarning,
    Touch,
)

WARNING = "writes outside of the transaction"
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


@pytest.mark.parametrize(
    ("write", "left"),
    [
        (lambda it: it.patch("ann", add=PAY), 930),
        (lambda it: it.set("ann", Wallet(930)), 930),
        (lambda it: it.set_many({"ann": Wallet(930)}), 930),
        (lambda it: it.update("ann", lambda wallet: Wallet(wallet.coins - 70)), 930),
        (lambda it: it.delete("ann"), None),
        (lambda it: it.client.patch("w/ann", add=PAY, return_record=True), 930),
        (lambda it: it.client.batch([Get("w/bob"), Patch("w/ann", add=PAY)]), 930),
        (lambda it: it.client.transact().then(Delete("w/ann")).commit(), None),
        (lambda it: it.transaction(lambda inner: inner.patch("ann", add=PAY)), 930),
        (lambda it: it.transaction(lambda _: it.patch("ann", add=PAY)), 930),
        (lambda it: it.query({"coins": {"$gt": 0}}, allow_scan=True).patch(add=PAY), 930),
        (lambda it: it.patch_matches({"coins": {"$gt": 0}}, add=PAY, allow_scan=True), 930),
        (lambda it: it.client.delete_range(start="w/a", end="w/b"), None),
    ],
)
@virtual_time
async def test_a_write_to_a_key_that_was_read_happens_once(write, left):
    async with bank() as wallets:

        async def pay(txn):
            await txn.get("ann")
            await write(wallets)
            await txn.patch("bob", add={"coins": 70})

        with pytest.warns(RingholdWarning, match=WARNING) as warned, pytest.raises(InvalidRequest, match=r"w/.*repeat"):
            await wallets.transaction(pay)
        assert {each.filename for each in warned} == {__file__}
        assert await coins(wallets) == [left, 0]


@virtual_time
async def test_a_write_before_the_read_is_not_repeated_after_a_conflict():
    async with bank() as wallets:

        async def pay(txn):
            await wallets.patch("ann", add=PAY)
            await txn.get("ann")
            await txn.patch("bob", add={"coins": 70})
            with as_rival():
                await wallets.set("bob", Wallet(5))

        with pytest.warns(RingholdWarning, match=WARNING), pytest.raises(InvalidRequest, match="w/ann"):
            await wallets.transaction(pay)
        assert await coins(wallets) == [930, 5]


@pytest.mark.parametrize("if_absent", [False, True])
@virtual_time
async def test_an_insert_into_a_queried_shard_happens_once(if_absent):
    async with client_of(1) as client:

        async def book(txn):
            count = await txn.query(prefix="b/{attic}/").count()
            await client.set(f"b/{{attic}}/{count}", "{}", if_absent=if_absent)

        with pytest.warns(RingholdWarning, match=WARNING), pytest.raises(InvalidRequest, match="attic"):
            await client.transaction(book)
        assert await client.count(prefix="b/") == 1


@virtual_time
async def test_harmless_writes_only_warn_and_the_function_is_rerun():
    async with bank() as wallets:

        async def pay(txn):
            await wallets.client.delete_range(start="a", end="b")
            with suppress(ConditionNotMet):
                await wallets.set("ann", Wallet(0), if_absent=True)
            await txn.patch("ann", add=PAY)
            if await wallets.client.increment("runs") == 1:
                with as_rival():
                    await wallets.set("ann", Wallet(500))

        with pytest.warns(RingholdWarning, match=WARNING):
            await wallets.transaction(pay)
        assert await coins(wallets) == [430, 0]


@virtual_time
async def test_writes_whose_conditions_fail_only_warn():
    async with bank() as wallets:
        client = wallets.client

        async def pay(txn):
            await txn.patch("ann", add=PAY)
            with pytest.raises(ConditionNotMet):
                await wallets.delete("ann", if_version=999)
            await client.batch([Delete("w/ann", if_version=999), Delete("other")])
            await client.transact().when(Compare("w/ann", exists=False)).then(Delete("w/ann")).commit()
            if await client.increment("runs") == 1:
                with as_rival():
                    await wallets.set("ann", Wallet(500))

        with pytest.warns(RingholdWarning, match=WARNING):
            await wallets.transaction(pay)
        assert await coins(wallets) == [430, 0]


@virtual_time
async def test_reads_by_key_get_no_warning():
    async with bank() as wallets:

        async def read(_txn):
            await wallets.client.transact().then(Get("w/ann")).commit()
            return await coins(wallets)

        assert await wallets.transaction(read) == [1000, 0]


@virtual_time
async def test_a_task_that_writes_during_the_commit_is_not_repeated():
    async with bank() as wallets:
        tasks = []

        async def pay(txn):
            await txn.get("ann")
            await txn.patch("bob", add={"coins": 70})
            with as_rival():
                await wallets.patch("bob", add={"coins": 1})
            tasks.append(asyncio.create_task(wallets.patch("ann", add=PAY)))

        with pytest.warns(RingholdWarning, match=WARNING), pytest.raises(InvalidRequest, match="without txn"):
            await wallets.transaction(pay)
        await asyncio.gather(*tasks)
        assert await coins(wallets) == [930, 1]


@virtual_time
async def test_a_touch_never_stops_a_rerun():
    async with bank() as wallets:
        client = wallets.client

        async def pay(txn):
            await txn.patch("ann", add=PAY)
            await client.touch("w/ann", 600)
            await client.batch([Touch("w/ann", 600)])
            await client.transact().then(Touch("w/ann", 600)).commit()
            if await client.increment("runs") <= 2:
                with as_rival():
                    await wallets.set("ann", Wallet(500))

        with pytest.warns(RingholdWarning, match=WARNING):
            await wallets.transaction(pay)
        assert await coins(wallets) == [430, 0]


@virtual_time
async def test_a_second_client_gets_no_warning_and_may_cause_one_conflict():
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
