"""A collection refuses a write that its indexes or its shard key would not cover, and checks that only once."""

from dataclasses import dataclass

import pytest
from model.cluster import client_of
from model.remote_cluster import remote_cluster
from pydantic import BaseModel, field_validator
from support.virtual_time import pass_time, virtual_time

from ringhold import ChangeRefused, Conflict, DuplicateValue, Index, ModelMismatch, Set
from ringhold.api.client._async.sender import sender_of

pytestmark = pytest.mark.long


@dataclass
class User:
    __indexes__ = (Index("by_mail", "mail", unique=True),)

    mail: str


@dataclass
class Note:
    customer: str


@dataclass
class Invoice(Note):
    __indexes__ = (Index("by_customer", "customer"),)


def writes_of(records, key, value):
    async def in_transaction(txn):
        txn.set(key, value)

    return (
        lambda: records.set(key, value),
        lambda: records.set_many({key: value}),
        lambda: records.batch([Set(key, value)]),
        lambda: records.update(key, lambda _: value, default=None),
        lambda: records.patch(key, vars(value), upsert=True),
        lambda: records.transaction(in_transaction),
    )


@virtual_time
async def test_every_write_is_refused_until_the_unique_index_exists():
    async with client_of() as client:
        users = client.collection(User, prefix="user/")
        await client.set("user/0", '{"mail": "bob"}')
        everybody = users.query({}, allow_scan=True)
        patches = (lambda: everybody.patch({"mail": "ann"}), lambda: everybody.patch_first({"mail": "ann"}))
        for write in (*writes_of(users, "1", User("ann")), *patches):
            with pytest.raises(Conflict, match=r"'by_mail' of User does not exist: call ensure_indexes\(\)"):
                await write()
        assert [each.value async for each in users.scan()] == [User("bob")]
        await client.create_index("by_mail", prefix="user/", fields=["mail"])
        with pytest.raises(ChangeRefused, match="rebuild_indexes"):
            await users.set("1", User("ann"))
        await users.rebuild_indexes()
        for write in writes_of(users, "1", User("ann")):
            await write()
        with pytest.raises(DuplicateValue):
            await users.set("2", User("ann"))


@virtual_time
async def test_duplicates_from_before_the_index_can_be_repaired():
    async with client_of() as client:
        users = client.collection(User, prefix="user/")
        await client.set_many({"user/1": '{"mail": "ann"}', "user/2": '{"mail": "ann"}'})
        with pytest.raises(Conflict, match="can't take 1"):
            await users.ensure_indexes()
        with pytest.raises(Conflict, match="has failed: delete"):
            await users.set("3", User("ann"))
        await users.delete("2")
        await users.ensure_indexes()
        await users.set("3", User("bob"))


@virtual_time
async def test_a_first_write_waits_for_partitions_in_which_the_unique_index_may_be_incomplete():
    """Their records may have no claims yet, so another partition would accept a duplicate."""
    async with remote_cluster() as cluster, cluster.new_client([cluster.machines[0].grpc_address]) as client:
        await client.admin.set_replication_factor(1)
        await client.create_index("by_mail", prefix="user/", fields=["mail"], unique=True)
        await pass_time(30)
        silent = cluster.machines[2]
        cluster.cut_off(silent)
        users = client.collection(User, prefix="user/")
        with pytest.raises(Conflict, match="may be incomplete in partitions that do not answer"):
            await users.set("1", User("ann"))


@virtual_time
async def test_a_first_write_outlasts_the_death_of_a_leader():
    async with remote_cluster() as cluster, cluster.new_client([cluster.machines[0].grpc_address]) as client:
        await client.create_index("by_mail", prefix="user/", fields=["mail"], unique=True)
        cluster.freeze(cluster.machines[1])
        assert await client.collection(User, prefix="user/").set("1", User("ann"))


@pytest.mark.parametrize("model", [User, Invoice, Note])
@virtual_time
async def test_later_writes_send_only_themselves(model, monkeypatch):
    """Also through a new collection object."""
    async with client_of() as client:
        await client.create_index("by_mail", prefix="r/", fields=["mail"], unique=True)
        await client.collection(model, prefix="r/").set("1", model("a"))
        sender, calls = sender_of(client), []
        run = sender.run
        monkeypatch.setattr(sender, "run", lambda call: calls.append(call) or run(call))
        await client.set("r/0", "{}")
        plain = len(calls)
        await client.collection(model, prefix="r/").set("2", model("b"))
        assert len(calls) == 2 * plain


@pytest.mark.parametrize(("model", "error"), [(Invoice, ChangeRefused), (Note, ModelMismatch)])
@virtual_time
async def test_a_writer_that_forgets_the_shard_key_is_refused(model, error):
    """The indexes show that, and otherwise the stored records."""
    async with client_of() as client:
        sharded = client.collection(model, prefix="r/", shard_key="customer")
        await sharded.ensure_indexes()
        await sharded.shard("ann").set("1", model("ann"))
        for write in writes_of(client.collection(model, prefix="r/"), "2", model("ann")):
            with pytest.raises(error, match="shard_key"):
                await write()
        assert await client.count(prefix="r/") == 1


@pytest.mark.parametrize(
    "keys", [["{ann}/1", "{ann}/2", "{other}/3", "4"], ["1", "{ann}/2", "3"], ["{team}/1", "2"]], ids=" ".join
)
@virtual_time
async def test_an_application_may_choose_its_own_hash_tags(keys):
    async with client_of() as client:
        for key in keys:
            await client.collection(Note, prefix="r/").set(key, Note("ann"))
        assert await client.count(prefix="r/") == len(keys)


@virtual_time
async def test_an_index_that_would_miss_a_validated_value_is_refused_until_the_migration():
    class Lowered(BaseModel):
        __indexes__ = User.__indexes__

        mail: str

        @field_validator("mail")
        @classmethod
        def lowered(cls, mail):
            return mail.lower()

    async with client_of() as client:
        await client.set("user/1", '{"mail": "Ann"}')
        users = client.collection(Lowered, prefix="user/")
        with pytest.raises(Conflict, match=r"does not find 'user/1'.*migrate\(\)"):
            await users.ensure_indexes()
        assert await client.list_indexes() == []
        await users.migrate()
        await users.ensure_indexes()
        with pytest.raises(DuplicateValue):
            await users.set("2", Lowered(mail="ANN"))
