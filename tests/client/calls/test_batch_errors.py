"""A batch with a failed operation raises an exception that has all of its results."""

import pickle
from dataclasses import dataclass

import pytest
from model.cluster import client_of
from support.virtual_time import virtual_time

from ringhold import BatchFailed, ConditionNotMet, Get, InvalidRequest, KeyNotFound, Set, Touch


@dataclass
class Item:
    count: int


@virtual_time
async def test_a_failed_operation_raises_after_the_others_were_applied():
    """The results are those of the client, view or collection, and survive pickling."""
    async with client_of() as client:
        view, items = client.namespace("v/").with_codec("json"), client.collection(Item, prefix="i/")
        for records, value in (client, b"1"), (view, [1]), (items, Item(1)):
            assert await records.batch([Set("a", value)]) == [(await records.get("a")).version]
            operations = [Get("a"), Set("a", value, if_absent=True), Set("b", value), Get("c"), Touch("d", 9)]
            with pytest.raises(TypeError, match="raise_on_error"):
                await records.batch(operations, raise_on_error="no")
            assert not await records.exists("b")
            with pytest.raises(BatchFailed, match="2 of 5 operations") as raised:
                await records.batch(operations)
            error = pickle.loads(pickle.dumps(raised.value))
            assert {at: type(each) for at, each in error.errors.items()} == {1: ConditionNotMet, 4: KeyNotFound}
            assert error.results[:3:2] == [await records.get("a"), (await records.get("b")).version]
            returned = await records.batch(iter(operations), raise_on_error=False)
            assert list(map(type, returned)) == list(map(type, error.results))
            assert [type(each) for each in await records.batch(iter([Get("c"), Set("b", value)]))] == [KeyNotFound, int]

        await client.set("i/broken", "{}")
        with pytest.raises(BatchFailed) as raised:
            await items.batch([Get("broken")])
        assert isinstance(raised.value.__cause__, InvalidRequest)
