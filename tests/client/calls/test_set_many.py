"""`set_many` stores many records, and raises an error that names the keys of failed writes."""

import pickle
from dataclasses import dataclass
from datetime import timedelta

import pytest
from model.cluster import client_of
from support.virtual_time import pass_time, virtual_time

from ringhold import (
    BatchFailed,
    Conflict,
    DuplicateValue,
    Index,
    InvalidRequest,
    ModelMismatch,
    Set,
)
from ringhold.api.errors import Reason

QUOTA_LAG_S = 10
"""More virtual time than the nodes need to enforce a new quota."""


@dataclass
class User:
    email: str


def writers_of(client):
    """The client, a view and a collection, each with a function that makes its value for an address."""
    return [
        (client, lambda email: b'{"email":"%b"}' % email.encode()),
        (client.namespace("v/").with_codec("json"), lambda email: {"email": email}),
        (client.collection(User, prefix="c/"), User),
    ]


@virtual_time
async def test_it_takes_a_mapping_or_pairs_and_returns_the_versions():
    """The last value of a repeated key stays. Like `set`, it replaces the TTL."""
    async with client_of() as client:
        for records, value_of in writers_of(client):
            await records.set_many({"a": value_of("1"), b"b": value_of("2")}, ttl=timedelta(hours=1))
            assert [round(each.ttl_s) for each in await records.get_many(["a", "b"])] == [3600, 3600]

            first, *versions = await records.set_many(zip("aba", map(value_of, "345"), strict=True))
            stored = await records.get_many(["b", "a"])
            assert [(each.value, each.ttl_s) for each in stored] == [(value_of("4"), None), (value_of("5"), None)]
            assert [each.version for each in stored] == versions
            assert first < versions[-1]
            assert await records.set_many([]) == []


@virtual_time
async def test_a_failed_write_raises_after_the_others_were_stored():
    """The error names the keys, also after pickling, and the write succeeds once its cause is gone."""
    async with client_of() as client:
        await client.create_index("by_email", fields=["email"], unique=True)
        await client.set("owner", '{"email":"taken"}')
        for number, (records, value_of) in enumerate(writers_of(client)):
            values = {"a": value_of(f"free {number}"), "b": value_of("taken")}
            with pytest.raises(BatchFailed, match=r"1 of 2 writes failed \('(./)?b'\), the first with") as raised:
                await records.set_many(iter(values.items()))
            error = pickle.loads(pickle.dumps(raised.value))
            assert {key: type(each) for key, each in error.errors_by_key.items()} == {"b": DuplicateValue}
            assert [each and each.version for each in await records.get_many(["a", "b"])] == [error.results[0], None]
        await client.delete("owner")
        await records.set_many({key: values[key] for key in error.errors_by_key})


@virtual_time
async def test_a_value_over_the_limit_fails_by_itself_and_the_message_stays_short():
    async with client_of(value_bytes_max=100) as client:
        with pytest.raises(BatchFailed, match=r"12 of 13 writes failed \('0', .* '9' and 2 more\)") as raised:
            await client.set_many({str(number): bytes(101) for number in range(12)} | {"fits": bytes(100)})
        assert [each.reason for each in raised.value.errors_by_key.values()] == [Reason.VALUE_TOO_LARGE] * 12
        assert [each async for each in client.scan(keys_only=True)] == [b"fits"]


@pytest.mark.long
@virtual_time
async def test_an_input_larger_than_a_batch_reports_the_failures_of_every_chunk():
    """A key is repeated across chunks. The error has the keys in the type in which they were given."""
    async with client_of() as client:
        users = client.collection(User, prefix="user/", key_type=int)
        await client.create_index("by_email", prefix="user/", fields=["email"], unique=True)
        await users.set(-1, User("taken"))
        pairs = [(number, User("taken" if number % 1_000 == 7 else str(number))) for number in range(1_010)]
        with pytest.raises(BatchFailed) as raised:
            await users.set_many([*pairs, (0, User("last"))])
        assert list(raised.value.errors_by_key) == [7, 1_007]
        assert (await users.count(), (await users.get(0)).value) == (1_009, User("last"))

        await client.set_many((f"large/{number}", bytes(400_000)) for number in range(9))
        assert await client.count(prefix="large/") == 9


@pytest.mark.long
@virtual_time
async def test_an_exhausted_quota_fails_only_the_writes_under_its_prefix():
    async with client_of() as client:
        await client.set("full/1", bytes(1_000))
        await client.admin.set_quota("full/", bytes_max=100)
        await pass_time(QUOTA_LAG_S)
        with pytest.raises(BatchFailed) as raised:
            await client.set_many({"full/2": "x", "free/2": "x"})
        assert {key: each.reason for key, each in raised.value.errors_by_key.items()} == {"full/2": "QUOTA_EXCEEDED"}


@virtual_time
async def test_a_generator_may_yield_one_object_again():
    def edited(user):
        for email in "ab":
            user.email = email
            yield email, user

    async with client_of() as client:
        users = client.collection(User, prefix="user/")
        await users.set_many(edited(User("")))
        assert [each.value for each in await users.get_many(["a", "b"])] == [User("a"), User("b")]


@virtual_time
async def test_wrong_input_stores_nothing():
    """Two characters, or a row with two fields, are not taken for a pair. The error of a value names its key."""

    def failing():
        yield "a", "1"
        raise OSError("the file is gone")

    async with client_of() as client:
        for wrong in "ab", ["ab"], [{"id": "1", "name": "x"}], [("a", "1"), ("b", "2", "3")], [Set("a", "1")]:
            with pytest.raises(TypeError, match=r"\(key, value\) pair"):
                await client.set_many(wrong)
        with pytest.raises(OSError, match="is gone"):
            await client.set_many(failing())
        with pytest.raises(InvalidRequest, match="ttl is 0"):
            await client.set_many({}, ttl=0)
        for records, value_of in writers_of(client):
            with pytest.raises(TypeError, match=r"in the value of '(./)?b'"):
                await records.set_many({"a": value_of("1"), "b": object()})
        with pytest.raises(ModelMismatch, match=r"(?s)field 'email'.*in the value of 'c/b'"):
            await records.set_many({"a": User("1"), "b": User(None)})
        assert await client.count() == 0


@virtual_time
async def test_a_collection_checks_shards_and_unique_indexes_as_for_set():
    @dataclass
    class Account:
        __indexes__ = (Index("by_email", "email", unique=True),)

        email: str

    async with client_of(diagnostics=True) as client:
        with pytest.raises(Conflict, match="by_email"):
            await client.collection(Account, prefix="account/").set_many({"1": Account("a")})
        shard = client.collection(User, prefix="user/", shard_key="email").shard("a")
        with pytest.raises(ModelMismatch):
            await shard.set_many({"1": User("a"), "2": User("b")})
        await shard.set_many({"1": User("a")})
        assert [each async for each in client.scan(prefix="user/", keys_only=True)] == [b"user/{a}/1"]
