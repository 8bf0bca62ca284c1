"""The validation of arguments in the client: errors name the argument, and nothing is sent."""

import copy
import inspect
import pickle
from collections.abc import Callable, Iterator, Mapping
from dataclasses import fields
from datetime import timedelta
from typing import Any

import pytest
from support.fake_server import FakeCluster, fake_cluster

from ringhold import (
    Admin,
    AsyncAdmin,
    AsyncClient,
    Client,
    ClientConfig,
    Compare,
    CordonNode,
    Delete,
    DeleteUser,
    Get,
    Increment,
    InvalidRequest,
    Set,
)
from ringhold.api.client.operations import MatchOptions, PatchMatchesOptions

WRONG: Any = {"age": None}
INDEX_VALUE = "bytes, str, a number, a bool, a date, a datetime or a UUID"
CLIENTS: list[Callable[..., Any]] = [Client, AsyncClient]
VALID_ARGUMENTS: Mapping[str, Mapping[str, Any]] = {
    "get": {"key": "k"},
    "exists": {"key": "k"},
    "get_many": {"keys": ["k"]},
    "set": {"key": "k", "value": "v"},
    "set_many": {"values": {"k": "v"}},
    "delete": {"key": "k"},
    "increment": {"key": "k"},
    "update": {"key": "k", "function": bytes.upper},
    "touch": {"key": "k", "ttl": 1},
    "patch": {"key": "k", "merge": {"a": 1}},
    "patch_matches": {"filter": {}, "merge": {"a": 1}},
    "transact": {},
    "transaction": {"function": print},
    "resolve": {"request_id": b"id", "anchor": 1, "key": "k"},
    "batch": {"operations": [Get("k")]},
    "find": {"name": "i"},
    "scan": {},
    "query": {},
    "aggregate": {"measures": {"n": {"$count": {}}}},
    "count": {},
    "count_matches": {"name": "i"},
    "create_index": {"name": "i", "fields": ["a"]},
    "rebuild_index": {"name": "i"},
    "cancel_rebuild": {"name": "i"},
    "drop_index": {"name": "i"},
    "list_indexes": {},
    "count_by_value": {"name": "i"},
    "explain_query": {"name": "i"},
    "delete_matches": {"name": "i", "value": "v"},
    "index_sizes": {},
    "delete_range": {},
    "watch": {},
    "namespace": {"prefix": "p/"},
    "with_codec": {"codec": "json"},
    "collection": {"model": Get, "prefix": "p/"},
    "lock": {"name": "n"},
    "election": {"name": "n"},
    "counter": {"name": "n"},
    "rate_limiter": {"name": "n", "limit": 1, "per": 1},
    "topology": {},
    "status": {},
    "activity": {},
    "change": {},
    "plan": {"add": 1},
    "plan_purge": {},
    "purge": {},
    "decommission": {"node": "a"},
    "recommission": {"node": "a"},
    "remove_node": {"node": "a"},
    "cordon": {"node": "a"},
    "uncordon": {"node": "a"},
    "set_heal_after": {"duration": 600},
    "set_history": {"duration": 600, "bytes_max": 2**20},
    "set_maintenance": {"node": "a", "on": True},
    "set_replication_factor": {"number": 3},
    "explain": {"key": "k"},
    "usage": {},
    "set_quota": {"prefix": "p", "bytes_max": 1},
    "remove_quota": {"prefix": "p"},
    "quotas": {},
    "whoami": {},
    "list_access": {},
    "change_access": {},
    "create_user": {"name": "u"},
    "create_token": {"user": "u"},
}
"""Valid arguments for each method."""

OPERATIONS: Mapping[str, list[Any]] = {"change": [CordonNode("a")], "change_access": [DeleteUser("u")]}
"""Positional arguments of methods that take any number of them."""

USE_A_CODEC = ': to store other objects, use client.with_codec("json"), or client.collection() for a model'


@pytest.fixture(scope="module")
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster(1) as cluster:
        yield cluster


def methods() -> dict[str, Any]:
    """Those of Client, except `mapping`, which AsyncClient can't have. Then those of Admin."""
    own = {name: each for name, each in vars(Client).items() if name != "mapping"}
    return {name: each for name, each in (own | vars(Admin)).items() if name[0] != "_" and inspect.isfunction(each)}


def named_arguments() -> list[tuple[str, str]]:
    found = [(name, parameter) for name, method in methods().items() for parameter in parameters_of(method)]
    for name in [name for name, parameter in found if parameter == "options"]:
        found.remove((name, "options"))
        options = PatchMatchesOptions if name == "patch_matches" else MatchOptions
        found += [(name, option) for option in sorted(options.__optional_keys__)]
    found.remove(("get", "default"))  # can be any object
    found.remove(("update", "default"))
    assert len(found) > 50
    return found


def parameters_of(method: Any) -> list[str]:
    parameters = list(inspect.signature(method).parameters.values())[1:]
    return [each.name for each in parameters if each.kind is not inspect.Parameter.VAR_POSITIONAL]


def test_both_clients_have_the_same_methods() -> None:
    """Each method of Client exists in AsyncClient, with the same arguments."""
    assert set(VALID_ARGUMENTS) == set(methods()) - {"close"}
    for name, method in methods().items():
        owner = AsyncAdmin if hasattr(Admin, name) else AsyncClient
        assert parameters_of(getattr(owner, name)) == parameters_of(method)


async def outcome(method: Any, *arguments: Any, **named: Any) -> Any:
    answer = method(*arguments, **named)
    return await answer if inspect.isawaitable(answer) else answer


@pytest.mark.parametrize("make", CLIENTS)
async def test_an_argument_of_the_wrong_type_is_named(cluster: FakeCluster, make: Callable[..., Any]) -> None:
    """For every argument of every method there is one sentence, and nothing is sent."""
    for method, argument in named_arguments():
        operations = OPERATIONS.get(method, [])
        client = make(cluster.endpoints)
        owner = client.admin if hasattr(Admin, method) else client
        others = {"prefix": "p"} if (method, argument) == ("delete_range", "filter") else VALID_ARGUMENTS[method]
        with pytest.raises(TypeError) as caught:
            await outcome(getattr(owner, method), *operations, **{**others, argument: object()})
        text = {"number": "replication_factor"}.get(argument, argument)
        assert text in str(caught.value)
        assert str(caught.value).removesuffix(USE_A_CODEC).endswith("not object")
        assert cluster.calls == []


@pytest.mark.parametrize(
    ("call", "sentence"),
    [
        (lambda c: c.get("k", timeout="5"), "timeout must be a number of seconds, not str"),
        (lambda c: c.get("k", timeout=True), "timeout must be a number of seconds, not bool"),
        (lambda c: c.get_many("k"), "keys must be a list of keys, not str"),
        (lambda c: c.get_many(["k", None]), "a key must be bytes or str, not NoneType"),
        (
            lambda c: c.set("k", "v", {"age": None}),
            f"indexes['age'] must be {INDEX_VALUE}, or a list of them, not NoneType",
        ),
        (lambda c: c.set("k", "v", {"age": [None]}), f"indexes['age'] must be {INDEX_VALUE}, not NoneType"),
        (lambda c: c.set("k", "v", {"age": [[5]]}), f"indexes['age'] must be {INDEX_VALUE}, not list"),
        (
            lambda c: c.set("k", "v", {"age": {"a": "b"}}),
            f"indexes['age'] must be {INDEX_VALUE}, or a list of them, not dict",
        ),
        (
            lambda c: c.set("k", "v", {"a": bytearray(b"x")}),
            f"indexes['a'] must be {INDEX_VALUE}, or a list of them, not bytearray",
        ),
        (lambda c: c.find("age", 5j), f"value must be {INDEX_VALUE}, not complex"),
        (lambda c: c.find("age", end=[5]), f"end must be {INDEX_VALUE}, not list"),
        (lambda c: c.find("age", prefix=5), "prefix must be bytes or str, not int"),
        (lambda c: c.set("k", "v", {5: "x"}), "the name of an index must be a str, not int"),
        (lambda c: c.set("k", "v", [("a", "b")]), 'indexes must be a mapping like {"city": "Paris"}, not list'),
        (lambda c: c.set("k", "v", request_id="id"), "request_id must be bytes, not str"),
        (lambda c: c.set("k", "v", anchor="7"), "anchor must be an int, not str"),
        (lambda c: c.set("k", {}), f"value must be bytes or str, not dict{USE_A_CODEC}"),
        (lambda c: c.namespace("n/").set("k", {}), f"value must be bytes or str, not dict{USE_A_CODEC}"),
        (lambda c: c.set("k", 5), f"value must be bytes or str, not int{USE_A_CODEC}"),
        (
            lambda c: c.batch([Set("k", "v", WRONG)]),
            f"indexes['age'] must be {INDEX_VALUE}, or a list of them, not NoneType",
        ),
        (lambda c: c.batch([Delete("k", request_id=WRONG)]), "request_id must be bytes, not dict"),
        (lambda c: c.batch(["k"]), "an operation is a Get, Set, Delete, Increment, Touch or Patch, not str"),
        (
            lambda c: c.batch(Get("k")),
            "operations must be a list of Get, Set, Delete, Increment, Touch and Patch, not Get",
        ),
        (lambda c: c.set("k", "v", if_absent=1), "if_absent must be True or False, not int"),
        (lambda c: c.delete("k", if_present="yes"), "if_present must be True or False, not str"),
        (lambda c: c.delete("k", if_version=True), "if_version must be an int, not bool"),
        (lambda c: c.batch([Set("k", "v", if_version=WRONG)]), "if_version must be an int, not dict"),
        (lambda c: c.increment("k", 1.5), "by must be an int, not float"),
        (lambda c: c.batch([Increment("k", WRONG)]), "by must be an int, not dict"),
        (lambda c: c.get("k", consistency=["stale"]), 'consistency must be "linearizable" or "stale", not list'),
    ],
)
def test_a_type_error_names_the_expected_and_the_actual_type(
    cluster: FakeCluster, call: Callable[[Any], Any], sentence: str
) -> None:
    """For example: anchor must be an int, not str."""
    with pytest.raises(TypeError) as caught:
        call(Client(cluster.endpoints))
    assert str(caught.value) == sentence


def test_a_value_that_a_message_cant_hold_raises_invalid_request(cluster: FakeCluster) -> None:
    """It is not an error of protobuf."""
    calls: list[Callable[[Any], Any]] = [
        lambda c: c.get("\ud800"),
        lambda c: c.set("k", "v", {"\ud800": "x"}),
        lambda c: c.get("k", timeout=float("nan")),
        lambda c: c.set("k", "v", anchor=-1),
        lambda c: c.set("k", "v", anchor=2**64),
        lambda c: c.batch([Set("k", "v", anchor=-1)]),
        lambda c: c.find("i", page_size=2**32),
        lambda c: c.set("k", "v", if_version=0),
        lambda c: c.set("k", "v", if_version=2**64),
        lambda c: c.increment("k", 2**63),
        lambda c: c.increment("k", -(2**63) - 1),
        lambda c: c.set("k", "v", {"age": float("nan")}),
        lambda c: c.find("age", start=5, end="x"),
    ]
    for call in calls:
        with pytest.raises(InvalidRequest):
            call(Client(cluster.endpoints))


def test_a_mutation_has_one_condition(cluster: FakeCluster) -> None:
    """Two of them are refused, even if both could be met."""
    calls: list[Callable[[Any], Any]] = [
        lambda c: c.set("k", "v", if_absent=True, if_present=True),
        lambda c: c.delete("k", if_present=True, if_version=3),
        lambda c: c.batch([Increment("k", if_absent=True, if_version=3)]),
    ]
    for call in calls:
        with pytest.raises(InvalidRequest, match="only one of if_absent, if_present and if_version") as caught:
            call(Client(cluster.endpoints))
        assert caught.value.reason == "CONDITION_INVALID"


@pytest.mark.parametrize(
    ("endpoints", "text"),
    [
        ("host", "'host' is not an address: write host:port or [v6]:port, such as 'host:50051'"),
        ("10.0.0.1", "such as '10.0.0.1:50051'"),
        ("http://host:50052/", "use the node's gRPC port rather than its HTTP port, such as 'host:50051'"),
        ("HTTPS://host:1234/path", "such as 'host:50051'"),
        ("http://[::1]:50052", "such as '[::1]:50051'"),
        ("grpc://host:1234", "such as 'host:1234'"),
        ("https://host", "such as 'host:50051'"),
        ("dns:///host:1", "such as 'host:1'"),
        ("::1", "such as '[::1]:50051'"),
        ("[::1]", "such as '[::1]:50051'"),
        ("fe80::1:50051", "such as '[fe80::1]:50051'"),
        ("[::g]:1", "'[::g]:1' is not an address"),
        ("a b:1", "is not an address"),
        ("a:1 b:1", "is not an address"),
        ("a:1/path", "the port of"),
        (":1", "is not an address"),
        ("10.0.0.256:1", "is not an address"),
        ("a:0", "from 1 to 65535"),
        ("a:65536", "from 1 to 65535"),
        ("a:", "from 1 to 65535"),
        ("a:b", "from 1 to 65535"),
        ("a:١", "from 1 to 65535"),  # noqa: RUF001 (an Arabic digit)
        ("", "'' is not an address"),
        ("a:1,", "'' is not an address"),
        ([], "one or more nodes"),
        (["a:1", " "], "'' is not an address"),
    ],
)
def test_an_invalid_address_is_refused(endpoints: Any, text: str) -> None:
    """The error is raised when the client is created, and suggests a valid address."""
    for make in CLIENTS:
        with pytest.raises(InvalidRequest) as caught:
            make(endpoints)
        assert text in str(caught.value)


@pytest.mark.parametrize(
    ("endpoints", "text"),
    [
        ([("h", 1)], 'an endpoint must be a str like "10.0.0.1:50051", not tuple'),
        (("h", 1), "'h' is not an address"),
        (b"h:1", "not bytes"),
        ([b"h:1"], "not bytes"),
        (50051, "not int"),
    ],
)
def test_endpoints_of_the_wrong_type_are_refused(endpoints: Any, text: str) -> None:
    """The error shows the right form."""
    for make in CLIENTS:
        with pytest.raises((TypeError, InvalidRequest)) as caught:
            make(endpoints)
        assert text in str(caught.value)


def test_addresses_may_have_spaces_around_them() -> None:
    """Spaces are stripped. Names, IPv4 and IPv6 addresses are valid."""
    for make in CLIENTS:
        client = make(" ring_1.db.svc:1, 10.0.0.1:65535 ,[::1]:50051,[fe80::1%eth0]:1\n")
        assert repr(client) == (
            f"<{make.__name__} of ring_1.db.svc:1, 10.0.0.1:65535, [::1]:50051, [fe80::1%eth0]:1: open>"
        )


def test_options_of_a_client_are_checked() -> None:
    """They are checked when the client is created."""
    for name, value in (("timeout", "5"), ("config", {})):
        for make in CLIENTS:
            with pytest.raises(TypeError, match=f"^{name} must be"):
                make("a:1", **{name: value})


def test_each_field_of_the_configuration_is_checked() -> None:
    """The error names a field that has the wrong type or is negative."""
    for name in [each.name for each in fields(ClientConfig)]:
        with pytest.raises(TypeError, match=f"^{name} must be"):
            ClientConfig(**{name: "1"})  # type: ignore[arg-type]
        if not isinstance(getattr(ClientConfig(), name), bool | None):
            with pytest.raises(InvalidRequest, match=f"^{name} is -1, it must not be negative"):
                ClientConfig(**{name: -1})  # type: ignore[arg-type]


def test_invalid_ttls_and_transactions_are_not_sent(cluster: FakeCluster) -> None:
    """A TTL of 0 would mean that the record never expires."""
    with Client(cluster.endpoints) as client:
        for ttl in (0, -1, float("inf"), timedelta(0), timedelta.max):
            with pytest.raises(InvalidRequest, match="it must be above 0 and at most 100 years"):
                client.set("k", "v", ttl=ttl)
        for compare in (Compare("k"), Compare("k", exists=False, value="")):
            with pytest.raises(InvalidRequest, match="exactly one of"):
                client.transact().when(compare)
        with pytest.raises(TypeError, match="a comparison must be a Compare, CompareNumber or CompareField, not dict"):
            client.transact().when(WRONG)
        with pytest.raises(InvalidRequest, match="no comparison and no operation"):
            client.transact().commit()


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_pickling_a_client_says_what_to_do(kind):
    """A shallow copy shares the connections, so it is allowed."""
    client = kind("127.0.0.1:1")  # it never connects
    for each in client, client.with_codec("text"):
        with pytest.raises(TypeError, match="create a client in each process"):
            pickle.dumps(each)
    assert repr(copy.copy(client)) == repr(client)
