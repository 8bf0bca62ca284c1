"""A collection takes numbers and UUIDs as keys, and returns keys in its `key_type`."""

from dataclasses import dataclass, replace
from enum import IntEnum
from uuid import UUID

import pytest
from model.cluster import client_of
from support.virtual_time import virtual_time

from ringhold import Delete, DuplicateValue, Get, Index, InvalidRequest, ModelMismatch, Set, Touch

IDS = [UUID(int=0), UUID(int=10), UUID(int=2**127)]


@dataclass
class User:
    __indexes__ = (Index("by_name", "name", unique=True),)

    name: str
    team: str = "red"


async def keys_of(results):
    return [each.key async for each in results]


@pytest.mark.long
@pytest.mark.parametrize("keys", [[0, -10, 2**70], IDS, ["", "é", "007"]], ids=["int", "UUID", "str"])
@virtual_time
async def test_each_call_takes_and_returns_keys_of_the_type(keys):
    first, second, third = keys
    async with client_of() as client:
        users = client.namespace("app/").collection(User, prefix="u/", key_type=type(first))
        await users.ensure_indexes()
        async with await users.watch(first, with_previous=True) as watch:
            await users.set(first, User("ann"))
            assert (await users.patch(first, {"team": "blue"}, return_record=True)).key == first
            await users.delete(first)
            _, patched, deleted = [await anext(watch) for _ in range(3)]
        assert [patched.key, patched.record.key, patched.previous.key, deleted.key] == [first] * 4

        await users.batch([Set(first, User("ann")), Set(second, User("bob")), Set(third, User("cy"))])
        found, _, deleted = await users.batch([Get(first), Touch(second, 60), Delete(third)])
        assert found.key == first
        assert deleted
        assert not await users.exists(third)

        async def copy(txn):
            record = await txn.get(second)
            txn.set(third, replace(record.value, name="cy"))
            return record.key

        assert await users.transaction(copy) == second
        await users.update(third, lambda it: replace(it, team="green"))
        assert [each.key for each in await users.get_many(keys)] == keys
        assert (await users.get(str(second))).key == second
        assert await client.exists(f"app/u/{second}")
        assert await keys_of(users.find("by_name")) == keys
        assert await keys_of(users.query({"team": "green"}, allow_scan=True)) == [third]
        assert await keys_of(users.scan(prefix="")) == sorted(keys, key=str)
        assert [key async for key in users.scan(prefix="", keys_only=True)] == sorted(keys, key=str)
        with pytest.raises(DuplicateValue) as taken:
            await users.set(third, User("ann"))
        assert users.key_of(taken.value.other_key) == first


@virtual_time
async def test_without_a_key_type_a_number_stands_for_its_text():
    async with client_of() as client:
        users = client.collection(User, prefix="u/")
        assert users.key(IntEnum("Id", ["ONE"]).ONE) == users.key(1) == users.key("1") == b"u/1"
        for wrong in (True, 1.0, None):
            with pytest.raises(TypeError, match="key must be bytes, str, int or UUID"):
                await users.get(wrong)
        with pytest.raises(InvalidRequest, match="digits"):
            await users.get(10**5_000)
        with pytest.raises(ModelMismatch, match="not a key under"):
            users.key_of(b"other/1")
        for wrong in (bool, "int", float, []):
            with pytest.raises(TypeError, match="key_type must be"):
                client.collection(User, prefix="u/", key_type=wrong)


@pytest.mark.parametrize(
    ("good", "others"),
    [
        (7, [b"007", b"+7", b" 7", b"-0", b"7_0", b"ann", "\N{ARABIC-INDIC DIGIT SEVEN}".encode()]),
        (IDS[1], [str(IDS[1]).upper().encode(), IDS[1].hex.encode(), b"7", b"\xff"]),
        ("7", [b"\xff"]),
    ],
    ids=["int", "UUID", "str"],
)
@virtual_time
async def test_another_spelling_of_a_key_is_neither_taken_for_it_nor_skipped(good, others):
    async with client_of() as client:
        users = client.collection(User, prefix="u/", key_type=type(good))
        await client.batch([Set(key, '{"name": "ann"}') for key in (users.key(good), *(b"u/" + it for it in others))])
        for other in others:
            with pytest.raises(ModelMismatch, match="key_type"):
                await users.get(other)
        for keys_only in (False, True):
            with pytest.raises(ModelMismatch, match="no key_type"):
                [each async for each in users.scan(prefix="", keys_only=keys_only)]
            errors = []
            found = [each async for each in users.scan(prefix="", keys_only=keys_only, on_mismatch=errors.append)]
            assert len(found) == 1
            assert [each.key for each in errors] == [b"u/" + each for each in sorted(others)]
        assert [each.key for each in await users.check()] == sorted(others)
        async with await users.watch() as watch:
            await client.delete(b"u/" + others[0])
            with pytest.raises(ModelMismatch):
                await anext(watch)


@pytest.mark.parametrize("other", ["u/7/settings", "u/next"])
@pytest.mark.parametrize(
    "call",
    [
        lambda users: users.count(),
        lambda users: users.delete_range(prefix=""),
        lambda users: users.query({"team": "red"}, allow_scan=True).delete(),
    ],
)
@virtual_time
async def test_a_call_that_sees_no_keys_refuses_those_of_another_type(call, other):
    async with client_of() as client:
        await client.batch([Set(key, '{"name": "ann"}') for key in ("u/7", "u/8", other)])
        with pytest.raises(ModelMismatch, match=f"{other}.* is not a valid int"):
            await call(client.collection(User, prefix="u/", key_type=int))
        await client.delete(other)
        assert await call(client.collection(User, prefix="u/", key_type=int)) == 2


@virtual_time
async def test_the_order_of_texts_does_not_pass_for_that_of_numbers():
    async with client_of() as client:
        users = client.collection(User, prefix="u/", key_type=int)
        await client.batch([Set(users.key(key), '{"name": "ann"}') for key in (9, 10, 100)])
        for options in ({"descending": True}, {"limit": 1}):
            with pytest.raises(ModelMismatch, match="10 comes before 9"):
                users.scan(**options)
        assert await keys_of(users.scan()) == await keys_of(users.scan(prefix="", limit=3)) == [10, 100, 9]
        with pytest.raises(TypeError, match="after can't be an int"):
            users.scan(after=9)
        for call in (users.count, users.delete_range):
            with pytest.raises(TypeError, match="end can't be an int"):
                await call(end=20)
        assert await keys_of(users.scan(after="10")) == [100, 9]


@virtual_time
async def test_uuids_are_bounds_in_the_order_of_their_values():
    async with client_of() as client:
        users = client.collection(User, prefix="u/", key_type=UUID)
        await client.batch([Set(users.key(key), '{"name": "ann"}') for key in IDS])
        assert await keys_of(users.scan()) == IDS
        assert await keys_of(users.scan(after=IDS[0])) == IDS[1:]
        assert await users.count(start=IDS[0], end=IDS[2]) == 2
        assert await users.delete_range(start=IDS[1]) == 2


@pytest.mark.long
@virtual_time
async def test_the_key_type_is_that_of_the_keys_within_a_shard():
    async with client_of() as client:
        users = client.collection(User, prefix="u/", shard_key="team", key_type=int)
        await users.ensure_indexes()
        await users.shard("red").set(1, User("ann"))
        await users.set(users.key_for("blue", 1), User("bob", "blue"))
        assert await keys_of(users.shard("blue").find("by_name")) == [1]
        assert await keys_of(users.find("by_name")) == [b"{red}/1", b"{blue}/1"]
        with pytest.raises(ModelMismatch, match="lacks the value of the shard key"):
            await users.get(1)
        with pytest.raises(ModelMismatch, match="key_type"):
            await users.get("{red}/01")
        await client.set("u/{red}/01", '{"name": "cy"}')
        assert [each.key for each in await users.check()] == [b"{red}/01"]
