"""`txn.patch` with `upsert` does what `patch` does outside a transaction."""

from dataclasses import dataclass

import pytest
from model.cluster import client_of
from support.virtual_time import virtual_time

from ringhold import KeyNotFound, ModelMismatch

pytestmark = pytest.mark.long


@dataclass
class Total:
    device: str
    readings: int = 10


@virtual_time
async def test_an_upsert_in_a_transaction_equals_one_outside():
    """Its `ttl` is for a new record, unless `keep_ttl` is false."""
    async with client_of() as client:
        spaces = client.namespace("v/").with_codec("json"), client.collection(Total, prefix="c/")
        for space in spaces:
            for options in ({"ttl": 3_600}, {"ttl": 7_200}, {"ttl": 10_800, "keep_ttl": False}, {"keep_ttl": False}):
                arguments = {"add": {"readings": 1}, "upsert": True, **options}
                await space.patch("out", {"device": "d"}, **arguments)
                await space.transaction(lambda txn, given=arguments: txn.patch("in", {"device": "d"}, **given))
                inside, outside = await space.get_many(["in", "out"])
                assert inside.value == outside.value
                assert inside.ttl_s == (outside.ttl_s and pytest.approx(outside.ttl_s, abs=60))


@virtual_time
async def test_an_upsert_sees_the_writes_of_its_transaction_and_follows_the_model():
    async with client_of() as client:
        shard = client.collection(Total, prefix="c/", shard_key="device").shard("d")
        await shard.set("1", Total("d", 50), ttl=600)

        async def start_again(txn):
            txn.delete("1")
            for _ in range(2):
                await txn.patch("1", {"device": "d"}, add={"readings": 1}, upsert=True)

        await shard.transaction(start_again)
        record = await shard.get("1")
        assert (record.value, record.ttl_s) == (Total("d", 12), None)
        for changes in ({"readings": 1}, {"device": "another"}):
            with pytest.raises(ModelMismatch):
                await shard.transaction(lambda txn, given=changes: txn.patch("2", given, upsert=True))
        with pytest.raises(KeyNotFound):
            await shard.transaction(lambda txn: txn.patch("2", {"device": "d"}))
