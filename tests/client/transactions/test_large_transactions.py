"""A transaction takes 1,000 reads and 250 writes, within one partition and across partitions."""

from dataclasses import dataclass

import pytest
from model.cluster import client_of
from support.virtual_time import virtual_time

from ringhold import (
    Compare,
    CompareField,
    ConditionNotMet,
    Delete,
    DuplicateValue,
    Get,
    Index,
    InvalidRequest,
    Patch,
    Set,
)

READS, WRITES = 1_000, 250
in_one_and_all_partitions = pytest.mark.parametrize(
    "prefix", [pytest.param("s/{one}/", marks=pytest.mark.exhaustive), "s/"]
)


@dataclass
class Seat:
    __indexes__ = (Index("seats_by_number", "number", unique=True),)

    number: int


@pytest.mark.long
@in_one_and_all_partitions
@virtual_time
async def test_the_largest_function_moves_unique_values_and_is_watched(prefix):
    async with client_of(1) as client:
        seats = client.collection(Seat, prefix=prefix)
        await seats.ensure_indexes()
        await seats.batch([Set(key, Seat(key)) for key in range(WRITES)])

        async def renumber(txn):
            await txn.get_many(range(READS - 1))
            for key in range(WRITES):
                await txn.patch(key, add={"number": 1})
            return await txn.query({"number": {"$gt": 0}}, hash_tag="one").count()

        async def duplicate(txn):
            for key in range(WRITES):
                txn.set(key, Seat(-min(key, WRITES - 2)))

        async with await client.watch(prefix=prefix) as watch:
            assert await seats.transaction(renumber) == (WRITES if "{" in prefix else 0)
            assert len({(await anext(watch)).key for _ in range(WRITES)}) == WRITES
        with pytest.raises(DuplicateValue, match=r"then\[249\]"):
            await seats.transaction(duplicate)
        found = await seats.get_many(range(READS), atomic=True)
        assert [each.value.number for each in found if each] == list(range(1, WRITES + 1))


@pytest.mark.exhaustive
@in_one_and_all_partitions
@virtual_time
async def test_results_and_errors_keep_their_positions_in_the_longest_branch(prefix):
    async with client_of(1) as client:
        keys = [f"{prefix}{number}" for number in range(WRITES)]
        sets = [Set(key, f'{{"n": {number}}}') for number, key in enumerate(keys)]
        gets = [Get(key) for key in keys * 4]
        for missing in (keys[0], keys[-1]):  # in the home, and elsewhere
            refused = client.transact().then(Delete(keys[0]), *gets, Delete(missing, if_present=True))
            with pytest.raises(ConditionNotMet, match=r"then\[1001\]"):
                await refused.commit()
        done = await client.transact().then(*sets, *gets).commit()
        assert [each.value.decode() for each in done.results[WRITES:]] == [each.value for each in sets] * 4
        patching = client.transact().when(*(CompareField(key, "n", ">=", 0) for key in keys * 4))
        assert (await patching.then(*(Patch(key, add={"n": 1}) for key in keys)).commit()).succeeded


@virtual_time
async def test_one_more_is_refused_and_writes_nothing():
    async with client_of(1) as client:
        for reads, writes, message in [(READS + 1, 1, "1,000 reads"), (0, WRITES + 1, "250 writes")]:
            transaction = client.transact().when(*[Compare("k", exists=False)] * reads).then(*[Set("k", "")] * writes)
            with pytest.raises(InvalidRequest, match=f"at most {message}"):
                await transaction.commit()
        assert not await client.exists("k")
