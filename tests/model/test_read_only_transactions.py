"""A function without writes is validated by reading again, wherever that is safe."""

import pytest
from model.cluster import client_of
from simulation.workloads.transaction_scenario import before_steps
from support.rivals import as_rival
from support.virtual_time import virtual_time

from ringhold import Set


@virtual_time
async def test_records_and_one_missing_key_or_one_shard_need_no_locks():
    async with client_of(1) as client:
        await client.batch([Set(key, "{}") for key in "abcd"])
        steps = []

        async def note(sent):
            steps.extend(sent)

        async def query_and_read(txn):
            return await txn.query(hash_tag="t").count(), await txn.get_many([*"abcd", "{t}1", "{t}2"])

        with before_steps(note):
            await client.transaction(lambda txn: txn.get_many([*"abcd", "missing"]))
            await client.transaction(query_and_read)
            assert not steps
            await client.transaction(lambda txn: txn.get_many([*"wxyz"]))
            assert steps


@pytest.mark.long
@virtual_time
async def test_a_lease_that_expires_is_not_seen_together_with_its_successor():
    async with client_of(1) as client:
        await client.set("old", "", ttl=0.05)

        async def holders(txn):
            if old := await txn.exists("old"):
                while await client.exists("old"):
                    pass  # each read advances the virtual time
                with as_rival():
                    await client.set("new", "")
            return old, await txn.exists("new")

        assert await client.transaction(holders) == (False, True)
