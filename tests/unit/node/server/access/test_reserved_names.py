"""A user takes no index name of another, and keeps the names that its records have."""

from contextlib import asynccontextmanager, nullcontext
from hashlib import sha256

import pytest
from support.call_server import dispatcher_of, plain_caller
from support.client_core import set_request
from support.small_cluster import small_cluster
from support.virtual_time import pass_time, virtual_time

from ringhold.api.errors import AccessDenied, InvalidRequest, KeyNotFound, Overloaded, Reason
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire.commands import DRAWN_BYTES, DRAWN_MARK, MUTATIONS_PER_COMMAND_MAX, command_id
from ringhold.node.requests.query.leader.local_query import LocalQueries
from ringhold.node.server.access import reserved_names
from ringhold.node.server.distributed_storage_engine import SimpleService
from ringhold.node.server.methods import KV, METHODS, SIMPLE
from ringhold.ring.access import AccessRules, Grant, Right, Role, Token, User

ROLES = {
    "shop": "write:log/ write:orders/new/ query:city query:",
    "application": "write:log/ write:orders/",
    "names": "index:team_ index:city_",
    "keys": "write:orders/",
    "reports": "index:report_ read:",
    "any": "index: write:any/",
}
RULES = AccessRules().changed(
    [
        User("root", ("admin",)),
        *(
            Role(name, tuple(Grant(Right(word.split(":")[0]), word.split(":")[1].encode()) for word in words.split()))
            for name, words in ROLES.items()
        ),
        User("team", ("keys", "names")),
        *(User(name, (name,)) for name in ("shop", "application", "reports", "any")),
        *(Token(sha256(name.encode()).digest(), name) for name in ("shop", "application")),
    ]
)


@asynccontextmanager
async def calls_to_a_node():
    """The cluster, a function that makes a call as a user, and the names that the node has queried."""
    async with small_cluster("a") as cluster:
        gateway, queried = cluster.nodes["a"].gateway, []

        async def find(query, deadline, user):
            queried.append(query.index)
            return await gateway.get_by_index(query, deadline, user)

        handlers = {
            f"{KV}/Set": gateway.mutate,
            f"{KV}/Batch": gateway.batch,
            f"{KV}/Transact": gateway.transact,
            f"{KV}/GetByIndex": find,
            f"{SIMPLE}/Set": SimpleService(gateway).set,
        }
        by_method = {METHODS[name]: handler for name, handler in handlers.items()}
        dispatcher = dispatcher_of(by_method, rules=lambda: RULES, clock=gateway.router.clock)

        async def call(method, request, user="shop"):
            return await dispatcher.call(METHODS[method], request, plain_caller(user), 10)

        yield cluster, call, queried


def refused():
    return pytest.raises(AccessDenied, match="belongs to another user")


@pytest.mark.parametrize(
    ("user", "name", "key", "is_allowed"),
    [
        ("shop", "team_email", b"log/1", False),  # although it may query all names
        ("shop", "team_email", b"orders/new/1", True),  # the team can remove it
        ("application", "team_email", b"log/1", True),  # it may write all keys of the team
        ("shop", "city_team", b"log/1", True),  # it may query a prefix of the name
        ("shop", "report_day", b"log/1", True),  # a reader can't declare it
        ("shop", "other", b"log/1", True),  # the right for all names reserves none
    ],
)
@virtual_time
async def test_an_explicit_entry_does_not_take_the_index_name_of_another_user(user, name, key, is_allowed):
    written = set_request(key, "", {"first": "x", name: "x"})
    async with calls_to_a_node() as (_, call, _):
        for method, request in (
            (f"{KV}/Set", written),
            (f"{KV}/Transact", kv_pb2.TransactRequest(otherwise=[{"set": written}])),
            (f"{SIMPLE}/Set", METHODS[f"{SIMPLE}/Set"].request_type(key=key, index=name)),
        ):
            with nullcontext() if is_allowed else refused():
                await call(method, request, user)


@virtual_time
async def test_a_user_keeps_a_name_for_as_long_as_its_own_records_have_it():
    """Release 0.2.0 has accepted such records. The entries of the name's holder do not count."""
    async with calls_to_a_node() as (cluster, call, queried):
        await cluster.store(set_request("log/old", "", {"team_a": "x"}), set_request("orders/1", "", {"team_b": "x"}))
        names = ["team_b", "team_a", "team_b", "team_a"]
        sets = [set_request(f"log/{number}", "", {name: "x"}) for number, name in enumerate(names)]
        operations = [{"set": each} for each in (set_request("foreign", "", {}), *sets)]
        results = (await call(f"{KV}/Batch", kv_pb2.BatchRequest(operations=operations))).results
        assert [each.error.reason for each in results] == ["PERMISSION_DENIED"] * 2 + ["", "PERMISSION_DENIED", ""]
        await call(f"{KV}/Set", sets[1])
        assert queried == ["team_b", "team_a"]
        await cluster.store(*(set_request(key, "", {}) for key in ("log/old", "log/1", "log/3")))
        await pass_time(reserved_names.KEPT_S + 1)
        with refused():
            await call(f"{KV}/Set", sets[1])


@virtual_time
async def test_many_names_cost_few_queries_and_little_memory(monkeypatch):
    monkeypatch.setattr(reserved_names, "KEPT_MAX", 2)
    async with calls_to_a_node() as (_, call, queried):
        operations = [{"set": set_request("log/1", "", {f"team_{number}": "x"})} for number in range(100)]
        results = (await call(f"{KV}/Batch", kv_pb2.BatchRequest(operations=operations))).results
        assert {each.error.reason for each in results} == {"PERMISSION_DENIED"}
        assert len(queried) == reserved_names.UNUSED_PER_REQUEST_MAX
        with refused():
            await call(f"{KV}/Set", set_request("log/1", "", {"team_0": "x"}))
        assert queried.count("team_0") == 2
        with pytest.raises(InvalidRequest):
            await call(f"{KV}/Set", kv_pb2.SetRequest(key=b"log/1", indexes=[{"name": "team_" + "x" * 1_000}]))


async def batch_of_two_commands(call):
    """A write under the name team_a, and as many others in its partition as fill a command."""
    anchor = (await call(f"{KV}/Set", set_request("log/{p}", "", {}))).header.log_time_ms
    sets = [{"key": b"log/{p}/%d" % number, "anchor": anchor} for number in range(1 + MUTATIONS_PER_COMMAND_MAX)]
    sets[0]["indexes"] = [{"name": "team_a", "value": b"x"}]
    generated = bytes(DRAWN_BYTES) + DRAWN_MARK  # so the commands run independently
    return kv_pb2.BatchRequest(operations=[{"set": each} for each in sets], request_id=generated)


@virtual_time
async def test_a_batch_can_be_repeated_after_the_query_for_a_name_has_failed(monkeypatch):
    """If the other writes ran, the retry would have other commands under their ids, and apply the last write again."""

    async def overloaded(*_):
        raise Overloaded(Reason.OVERLOADED, "too many queries wait on this node")

    async with calls_to_a_node() as (cluster, call, _):
        await cluster.store(set_request("log/old", "", {"team_a": "x"}))
        batch = await batch_of_two_commands(call)
        with monkeypatch.context() as patch:
            patch.setattr(LocalQueries, "query", overloaded)
            with pytest.raises(Overloaded):
                await call(f"{KV}/Batch", batch)
        assert all(each.HasField("set") for each in (await call(f"{KV}/Batch", batch)).results)


@virtual_time
async def test_no_write_is_applied_twice_if_a_name_is_refused_in_only_one_attempt_of_a_batch():
    async with calls_to_a_node() as (cluster, call, _):
        batch = await batch_of_two_commands(call)
        first = (await call(f"{KV}/Batch", batch)).results
        assert [each.error.reason for each in first] == ["PERMISSION_DENIED"] + [""] * MUTATIONS_PER_COMMAND_MAX
        with pytest.raises(KeyNotFound):
            await cluster.nodes["a"].gateway.get(kv_pb2.GetRequest(key=b"log/{p}/0"), cluster.deadline)
        await cluster.store(set_request("log/old", "", {"team_a": "x"}))
        await pass_time(reserved_names.KEPT_S + 1)
        second = (await call(f"{KV}/Batch", batch)).results
        assert second[-1].set.version == first[-1].set.version


@virtual_time
async def test_a_denied_write_keeps_its_place_in_the_commands_of_a_batch():
    """The client repeats or resolves the last write as the second command. A denied read has no place."""
    async with calls_to_a_node() as (_, call, _):
        batch = await batch_of_two_commands(call)
        batch.operations[0].delete.key = b"other/{p}"
        batch.operations.insert(0, kv_pb2.Operation(get={"key": b"other/{p}"}))
        results = (await call(f"{KV}/Batch", batch)).results
        assert [each.error.reason for each in results] == ["PERMISSION_DENIED"] * 2 + [""] * MUTATIONS_PER_COMMAND_MAX
        request_id = command_id(batch.request_id, MUTATIONS_PER_COMMAND_MAX)
        alone = kv_pb2.BatchRequest(operations=[batch.operations[-1]], request_id=request_id)
        assert (await call(f"{KV}/Batch", alone)).results[0].set.version == results[-1].set.version
