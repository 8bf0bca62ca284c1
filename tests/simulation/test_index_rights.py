"""Users share the declared indexes of a cluster without blocking each other or learning of each other's records."""

import pytest
from simulation.test_index_builds import settled, soon
from simulation.test_unique_builds import store
from support.simulated_cluster import cluster
from support.virtual_time import virtual_time

from ringhold.api.errors import AccessDenied, ChangeRefused
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Author
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import CatalogEntry, GroupCatalog, LocalIndex
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2
from ringhold.api.proto.ringhold.v1.auth_pb2 import ChangeAccessRequest
from ringhold.core.wire.access import message_of
from ringhold.core.wire.declared_indexes import create_request
from ringhold.node.control.indexes import permissions
from ringhold.node.control.indexes.service import describe
from ringhold.node.server.access.permission_checks import check_index_creation
from ringhold.node.state.statemachine.catalog import BUILDING, FAILED, NAME_TAKEN, decode_copy
from ringhold.ring.access import Grant, Permissions, Right, Role, User

GRANTS = {
    "owner": "read:b/ write:b/ index:b_",
    "analyst": "read: index:an_",
    "neighbour": "read:c/ write:c/ index:c_",
}


async def with_users(made):
    """The node of a cluster that has root and the users of GRANTS."""
    node, operations = made.node(0), [User("root", ("admin",))]
    for name, words in GRANTS.items():
        pairs = (word.split(":") for word in words.split())
        operations += [Role(name, tuple(Grant(Right(right), prefix.encode()) for right, prefix in pairs))]
        operations += [User(name, (name,))]
    request = ChangeAccessRequest(operations=map(message_of, operations))
    await node.administration.access_commands.change_access(request, soon(node), None)
    return node


async def create(node, user, name, prefix, unique=False):
    definition = {"name": name, "prefix": prefix, "fields": ["a"], "unique": unique}
    request = indexes_pb2.CreateIndexRequest(definition=definition)
    return (await node.indexes.create(request, soon(node), Author(user=user))).index


async def drop(node, user, name):
    return (await node.indexes.drop(indexes_pb2.DropIndexRequest(name=name), soon(node), Author(user=user))).existed


async def seen_by(node, user):
    listed = await node.indexes.list_definitions(
        indexes_pb2.ListDefinitionsRequest(), soon(node), node.access_rules.permissions()[user]
    )
    return [each.definition.name for each in listed.indexes]


@pytest.mark.long
@virtual_time
async def test_a_reader_creates_no_index_but_keeps_the_one_that_it_has():
    """Root stands in for release 0.2.0, whose catalog does not say who has created an index."""
    async with cluster(1) as made:
        node = await with_users(made)
        for unique in (False, True):
            with pytest.raises(AccessDenied, match="needs the permission write 'b/'"):
                await create(node, "analyst", "an_a", b"b/", unique)
        await store(node, {b"b/1": {}})
        await create(node, "root", "an_a", b"b/")
        assert (await settled(node))[0].state == indexes_pb2.INDEX_STATE_FAILED
        await store(node, {b"b/1": "x"})
        await create(node, "analyst", "an_a", b"b/")
        await settled(node)
        assert (await create(node, "analyst", "an_a", b"b/")).state == indexes_pb2.INDEX_STATE_READY
        assert await drop(node, "analyst", "an_a")


@pytest.mark.long
@virtual_time
async def test_an_owner_sees_the_indexes_on_its_keys_and_drops_that_of_a_reader():
    """It drops none that covers the keys of others, and none that only an administrator can have declared."""
    async with cluster(1) as made:
        node = await with_users(made)
        for name, prefix in {"an_all": b"", "an_b": b"b/x", "an_c": b"c/", "rule": b"b/"}.items():
            await create(node, "root", name, prefix)
        assert await seen_by(node, "owner") == ["an_all", "an_b", "rule"]
        for name in ("an_all", "an_c", "rule", "missing"):
            with pytest.raises(AccessDenied, match=f"permission index '{name}'"):
                await drop(node, "owner", name)
        assert await drop(node, "owner", "an_b")
        assert [each.definition.name for each in await settled(node)] == ["an_all", "an_c", "rule"]


@virtual_time
async def test_a_partial_index_needs_the_rights_of_any_other():
    """Its definition stands in another field of the request."""
    async with cluster(1) as made:
        owner = (await with_users(made)).access_rules.permissions()["owner"]
        check_index_creation(owner, create_request("b_a", "b/", ["a"], filter={"a": 1}))
        for name, prefix in (("c_a", "b/"), ("b_a", "c/")):
            with pytest.raises(AccessDenied):
                check_index_creation(owner, create_request(name, prefix, ["a"], filter={"a": 1}))


@pytest.mark.long
@virtual_time
async def test_one_user_does_not_take_all_definitions(monkeypatch):
    monkeypatch.setattr(permissions, "DEFINITIONS_MAX", 32)
    async with cluster(1) as made:
        node = await with_users(made)
        for user, names, prefix, share in (("owner", "b_", b"b/", 24), ("neighbour", "c_", b"c/", 6)):
            for number in range(share):
                await create(node, user, f"{names}{number}", prefix)
            with pytest.raises(ChangeRefused, match="its share"):
                await create(node, user, f"{names}more", prefix)
            await create(node, user, f"{names}0", prefix)
        for number in range(2):
            await create(node, "root", f"r{number}", b"")
        with pytest.raises(ChangeRefused, match="at most"):
            await create(node, "root", "more", b"")


@virtual_time
async def test_the_record_that_has_taken_a_name_is_named_only_to_who_may_read_it():
    async with cluster(1) as made:
        node = await with_users(made)
        await node.gateway.mutate(kv_pb2.SetRequest(key=b"c/1", indexes=[{"name": "b_a", "value": b"x"}]), soon(node))
        for user, is_named in (("root", True), ("owner", False)):
            with pytest.raises(ChangeRefused, match="explicit entries") as caught:
                await create(node, user, "b_a", b"b/")
            assert ("c/1" in str(caught.value)) == is_named


@pytest.mark.parametrize(
    ("readable", "counts"), [(b"", (12, 1_005, 5)), (b"b/", (12, 0, 4)), (b"b/1", (0, 0, 1)), (b"c/", (0, 0, 1))]
)
def test_the_progress_of_a_build_counts_only_what_the_user_may_read(readable, counts):
    entry = CatalogEntry(id=1, name="i", prefix=b"b/", fields=["a"])
    parts = [
        LocalIndex(entry=entry, state=BUILDING, records_done=7, records_total=1_000),
        LocalIndex(entry=entry, state=FAILED, records_done=5, records_failed=4, failures=[{"key": b"b/1"}]),
        LocalIndex(entry=entry, state=NAME_TAKEN, records_failed=1, failures=[{"key": b"c/1"}]),
    ]
    copies = [decode_copy(GroupCatalog(indexes=[part]).SerializeToString()) for part in parts]
    index = describe(entry, copies, Permissions("u", {Right.READ: (readable,)}))
    assert (index.records_done, index.records_total, index.records_failed) == counts
