"""Which requests of clients are allowed, and what the audit log says."""

from collections.abc import Callable
from contextlib import suppress
from hashlib import sha256
from typing import Any

import pytest
from google.protobuf.message import Message
from support.call_server import plain_caller

from ringhold.api.errors import AccessDenied, InvalidRequest, RingholdError, Unavailable, error_for
from ringhold.api.proto.ringhold.v1 import auth_pb2, cluster_pb2, kv_pb2, turns_pb2
from ringhold.gossip.cluster_secrets import ClusterSecrets
from ringhold.node.base.runtime.clock import BootClock
from ringhold.node.server.access.access_control import AccessControl
from ringhold.node.server.access.authentication import Authentication
from ringhold.node.server.access.caller import Caller
from ringhold.node.server.access.reserved_names import ReservedNames
from ringhold.node.server.access.token_cipher import with_encrypted_tokens
from ringhold.node.server.access.trust import Trust
from ringhold.node.server.methods import METHODS, METRICS, Method
from ringhold.ring.access import AccessRules, Grant, Permissions, Right, Role, Token, User

SECRETS = {"root": "of root", "shop": "of the shop"}
RULES = AccessRules().changed(
    [
        User("root", ("admin",)),
        Role(
            "shop",
            (
                Grant(Right.READ, b"orders/"),
                Grant(Right.WRITE, b"orders/new/"),
                Grant(Right.WRITE, b"log/"),
                Grant(Right.QUERY, b"city"),
                Grant(Right.WATCH, b"orders/new/"),
            ),
        ),
        User("shop", ("shop",)),
        *(Token(sha256(secret.encode()).digest(), user) for user, secret in SECRETS.items()),
    ]
)
SHOP = RULES.permissions()["shop"]
READ, WRITE = kv_pb2.Operation(get={"key": b"orders/1"}), kv_pb2.Operation(set={"key": b"log/1"})


READABLE_SCANS = (
    kv_pb2.ScanRequest(prefix=b"orders/"),
    kv_pb2.ScanRequest(prefix=b"orders/7", count_only=True),
    kv_pb2.ScanRequest(range=kv_pb2.Range(start=b"orders/", end=b"orders0")),
)
UNREADABLE_SCANS = (
    kv_pb2.ScanRequest(prefix=b"users/"),
    kv_pb2.ScanRequest(prefix=b"", segment=kv_pb2.Segment(total=1)),
    kv_pb2.ScanRequest(prefix=b"orders"),
    kv_pb2.ScanRequest(prefix=b"orders", count_only=True),
    kv_pb2.ScanRequest(range=kv_pb2.Range()),
    kv_pb2.ScanRequest(range=kv_pb2.Range(start=b"orders/1")),
    kv_pb2.ScanRequest(range=kv_pb2.Range(end=b"orders/1")),
    kv_pb2.ScanRequest(range=kv_pb2.Range(start=b"orders/1", end=b"orders0\x00")),
)
"""For the role `shop`, which may read `orders/`."""


POLICIES = {**METHODS, "/metrics": METRICS}


def authorize(access: AccessControl, method: str, request: Message | None, caller: Caller) -> Permissions | None:
    access.identify(POLICIES[method], caller)
    access.authorize(POLICIES[method], request, caller)
    return caller.permissions


async def run_batch(request: kv_pb2.BatchRequest, run: Any, access: AccessControl | None = None) -> Any:
    """As the user shop."""
    access, caller = access or access_control(RULES), plain_caller(SECRETS["shop"])
    authorize(access, "ringhold.v1.KV/Batch", request, caller)
    return await access.run_batch(
        METHODS["ringhold.v1.KV/Batch"], request, caller, 0, run, ReservedNames(find=pytest.fail, clock=None)
    )


def ignore(_event: str, /, **_figures: object) -> None:
    """An audit log that nobody reads."""


def access_control(
    rules: AccessRules,
    audit: Callable[..., None] = ignore,
    are_rules_current: bool = True,
) -> AccessControl:
    return AccessControl(
        rules=lambda: rules,
        are_rules_current=lambda: are_rules_current,
        authentication=Authentication(cluster="c"),
        audit=audit,
        trust=Trust(level="everyone"),
        clock=BootClock(),
    )


@pytest.mark.parametrize(
    ("method", "request_", "is_allowed"),
    [
        ("ringhold.v1.KV/Get", kv_pb2.GetRequest(key=b"orders/1"), True),
        ("ringhold.v1.KV/Get", kv_pb2.GetRequest(key=b"users/1"), False),
        ("ringhold.v1.KV/Set", kv_pb2.SetRequest(key=b"orders/new/1"), True),
        ("ringhold.v1.KV/Set", kv_pb2.SetRequest(key=b"orders/1"), False),
        ("ringhold.v1.KV/Delete", kv_pb2.DeleteRequest(key=b"orders/1"), False),
        ("ringhold.v1.KV/Increment", kv_pb2.IncrementRequest(key=b"orders/new/1"), True),
        ("ringhold.v1.KV/Increment", kv_pb2.IncrementRequest(key=b"orders/1"), False),
        ("ringhold.v1.KV/Increment", kv_pb2.IncrementRequest(key=b"log/1"), False),
        ("ringhold.v1.KV/Patch", kv_pb2.PatchRequest(key=b"orders/new/1"), True),
        ("ringhold.v1.KV/Patch", kv_pb2.PatchRequest(key=b"orders/1"), False),
        ("ringhold.v1.KV/Patch", kv_pb2.PatchRequest(key=b"log/1"), False),
        ("ringhold.v1.KV/Transact", kv_pb2.TransactRequest(otherwise=[{"patch": {"key": b"log/1"}}]), False),
        ("ringhold.v1.KV/Touch", kv_pb2.TouchRequest(key=b"log/1"), True),
        ("ringhold.v1.KV/Touch", kv_pb2.TouchRequest(key=b"orders/1"), False),
        ("ringhold.v1.KV/Transact", kv_pb2.TransactRequest(when=[{"key": b"orders/1"}], then=[READ, WRITE]), True),
        ("ringhold.v1.KV/Transact", kv_pb2.TransactRequest(when=[{"key": b"log/1"}], then=[WRITE]), False),
        ("ringhold.v1.KV/Transact", kv_pb2.TransactRequest(then=[WRITE], otherwise=[{"get": {"key": b"x"}}]), False),
        ("ringhold.v1.KV/Transact", kv_pb2.TransactRequest(then=[READ]), True),
        ("ringhold.v1.Turns/TakeTurn", turns_pb2.TakeTurnRequest(read_keys=[b"orders/1"]), True),
        ("ringhold.v1.Turns/TakeTurn", turns_pb2.TakeTurnRequest(read_keys=[b"log/1"]), False),
        ("ringhold.v1.Turns/TakeTurn", turns_pb2.TakeTurnRequest(written_keys=[b"log/1"]), True),
        ("ringhold.v1.KV/Resolve", kv_pb2.ResolveRequest(key=b"orders/1"), False),
        ("ringhold.v1.KV/GetByIndex", kv_pb2.GetByIndexRequest(index="city"), True),
        ("ringhold.v1.KV/GetByIndex", kv_pb2.GetByIndexRequest(index="age"), False),
        *(("ringhold.v1.KV/Scan", scan, True) for scan in READABLE_SCANS),
        *(("ringhold.v1.KV/Scan", scan, False) for scan in UNREADABLE_SCANS),
        ("ringhold.v1.KV/Set", kv_pb2.SetRequest(key=b"log/1", return_previous=True), False),
        ("ringhold.v1.KV/Delete", kv_pb2.DeleteRequest(key=b"log/1", return_previous=True), False),
        ("ringhold.v1.KV/Set", kv_pb2.SetRequest(key=b"orders/new/1", return_previous=True), True),
        ("ringhold.v1.KV/GetByIndex", kv_pb2.GetByIndexRequest(index="city", where=[{"index": "age"}]), False),
        ("ringhold.v1.KV/GetByIndex", kv_pb2.GetByIndexRequest(index="city", count_only=True), False),
        ("ringhold.v1.KV/DeleteRange", kv_pb2.DeleteRangeRequest(prefix=b"orders/new/"), True),
        ("ringhold.v1.KV/DeleteRange", kv_pb2.DeleteRangeRequest(prefix=b"orders/"), False),
        ("ringhold.v1.KV/DeleteRange", kv_pb2.DeleteRangeRequest(prefix=b"log/"), False),
        ("ringhold.v1.KV/DeleteRange", kv_pb2.DeleteRangeRequest(range={"start": b"orders/new/"}), False),
        ("ringhold.v1.KV/ListIndexes", kv_pb2.ListIndexesRequest(), False),
        ("ringhold.v1.KV/Watch", kv_pb2.WatchRequest(key=b"orders/new/1"), True),
        ("ringhold.v1.KV/Watch", kv_pb2.WatchRequest(prefix=b"orders/"), False),
        ("ringhold.v1.KV/Watch", kv_pb2.WatchRequest(index={"name": "city"}), True),
        ("ringhold.v1.KV/Watch", kv_pb2.WatchRequest(index={"name": "age"}), False),
        ("ringhold.v1.KV/Watch", kv_pb2.WatchRequest(prefix=b""), False),
        ("ringhold.v1.Cluster/Topology", cluster_pb2.TopologyRequest(), True),
        ("ringhold.v1.Cluster/Status", cluster_pb2.StatusRequest(), False),
        ("ringhold.v1.Cluster/Change", cluster_pb2.ChangeRequest(), False),
        ("ringhold.v1.Auth/ListAccess", auth_pb2.ListAccessRequest(), False),
        ("ringhold.v1.Auth/ChangeAccess", auth_pb2.ChangeAccessRequest(), False),
    ],
)
def test_a_user_needs_the_right_of_each_method(method: str, request_: Message, is_allowed: bool) -> None:
    """The key or index of the request decides. The administrator may do everything, a stranger nothing."""
    access = access_control(RULES)
    assert authorize(access, method, request_, plain_caller(SECRETS["root"])) is not None
    with pytest.raises(AccessDenied) as stranger:
        authorize(access, method, request_, plain_caller())
    assert stranger.value.reason == "UNAUTHENTICATED"
    if is_allowed:
        assert authorize(access, method, request_, plain_caller(SECRETS["shop"])) == SHOP
    else:
        with pytest.raises(AccessDenied, match="user shop does not have the permission") as refused:
            authorize(access, method, request_, plain_caller(SECRETS["shop"]))
        assert refused.value.reason == "PERMISSION_DENIED"


@pytest.mark.parametrize("method", sorted(POLICIES))
def test_a_node_with_outdated_rules_serves_only_diagnostics(method: str) -> None:
    """An unknown token gets the same error, because it may be new, and the client then tries another node."""
    access = access_control(RULES, are_rules_current=False)
    if method in ("ringhold.v1.Cluster/Status", "ringhold.v1.Cluster/Topology", "/metrics"):
        assert authorize(access, method, None, plain_caller(SECRETS["root"])) is not None
        with pytest.raises(AccessDenied):
            authorize(access, method, None, plain_caller("new"))
        return
    for token in (SECRETS["root"], "new"):
        with pytest.raises(Unavailable) as refused:
            authorize(access, method, kv_pb2.GetRequest(), plain_caller(token))
        assert refused.value.reason == "RULES_OUTDATED"


@pytest.mark.parametrize("token", ["new", SECRETS["shop"]])
@pytest.mark.parametrize(("are_current", "details"), [(True, None), (False, "true")])
def test_a_denial_by_outdated_rules_says_so(token: str, are_current: bool, details: str | None) -> None:
    """The token may be new, or its role may have got the permission meanwhile."""
    access = access_control(RULES, are_rules_current=are_current)
    with pytest.raises(AccessDenied) as refused:
        authorize(access, "ringhold.v1.Cluster/Status", None, plain_caller(token))
    assert refused.value.details.get("rules_outdated") == details


def test_a_certificate_names_the_user() -> None:
    """If there is no token. It must have been issued for a known user of this cluster."""
    access, request = access_control(RULES), kv_pb2.GetRequest(key=b"orders/1")
    caller = plain_caller(certificate="ringhold://c/user/shop")
    assert authorize(access, "ringhold.v1.KV/Get", request, caller) == SHOP
    caller = plain_caller(SECRETS["root"], certificate="ringhold://c/user/shop")
    assert authorize(access, "ringhold.v1.KV/Get", request, caller) != SHOP
    for uri in ("ringhold://c/user/bob", "ringhold://other/user/shop", "ringhold://c/node/shop"):
        with pytest.raises(AccessDenied) as refused:
            authorize(access, "ringhold.v1.KV/Get", request, plain_caller(certificate=uri))
        assert refused.value.reason == "UNAUTHENTICATED"
    with pytest.raises(AccessDenied, match="user shop does not have the permission metrics"):
        authorize(access, "/metrics", None, plain_caller(certificate="ringhold://c/user/shop"))


def test_a_method_without_a_rule_is_refused() -> None:
    """Forgetting the rule of a new method opens nothing, even for the administrator."""
    with pytest.raises(TypeError, match="check"):
        Method("ringhold.v1.KV/New", kv_pb2.GetRequest, lambda node: node.gateway.get)


@pytest.mark.parametrize("header", ["Basic x", "Bearer", "Bearer ", "Bearer wrong", "Bearer \u00e4"])
def test_a_wrong_token_is_refused(header: str) -> None:
    """The error does not repeat it."""
    caller = plain_caller()
    caller.headers = [("authorization", header.encode())]
    with pytest.raises(AccessDenied) as refused:
        Authentication(cluster="c").identify(caller, RULES)
    assert refused.value.reason == "UNAUTHENTICATED"
    assert "wrong" not in str(refused.value)


def test_a_token_expires() -> None:
    """At the millisecond that it names."""
    rules = RULES.changed([Token(sha256(b"short").digest(), "shop", expires_at_ms=1_000)])
    now_ms = 999
    authentication, caller = Authentication(cluster="c", now_ms=lambda: now_ms), plain_caller()
    caller.headers = [("authorization", "bearer short")]
    authentication.identify(caller, rules)
    assert (caller.permissions, authentication.has_expired(caller)) == (SHOP, False)
    now_ms = 1_000
    assert authentication.has_expired(caller)
    with pytest.raises(AccessDenied, match="the token of user shop has expired"):
        authentication.identify(caller, rules)


@pytest.mark.parametrize(
    ("reason", "outcome"), [(None, "made"), ("CHANGE_REFUSED", "refused"), ("NO_QUORUM", "unknown")]
)
async def test_the_audit_log_has_whole_changes_and_their_outcomes(reason: str | None, outcome: str) -> None:
    """It has no tokens and no hashes of them. The handler gets the user and the id of the token."""
    events: list[tuple[str, dict[str, Any]]] = []
    access = access_control(RULES, lambda event, /, **figures: events.append((event, figures)))
    roles = [{"put_role": {"name": f"role-{number}"}} for number in range(50)]
    change = auth_pb2.ChangeAccessRequest(operations=[*roles, {"put_token": {"user": "shop", "sha256": b"x" * 32}}])

    async def run(_request, _deadline, author):
        assert (author.user, author.token_id) == ("root", sha256(SECRETS["root"].encode()).hexdigest()[:12])
        if reason:
            raise error_for(reason, "no")
        return auth_pb2.ChangeAccessResponse(epoch=3)

    method, caller = "ringhold.v1.Auth/ChangeAccess", plain_caller(SECRETS["root"])
    authorize(access, method, change, caller)
    with suppress(RingholdError):
        await access.run_change(METHODS[method], change, caller, 0, run)
    allowed, ended = (dict(events)[name] for name in ("request_allowed", "change_ended"))
    assert len(events) == 2
    assert 'put_token { user: "shop" }' in allowed["operation"]
    assert (ended["user"], ended["number"], ended["outcome"]) == ("root", allowed["number"], outcome)
    assert change.operations[-1].put_token.sha256 == b"x" * 32


async def test_the_settings_of_the_history_need_the_right_to_change_the_cluster() -> None:
    """A user who may only watch is refused. The audit log names the one who sets them, and the values."""
    events: list[tuple[str, dict[str, Any]]] = []
    access = access_control(RULES, lambda event, /, **figures: events.append((event, figures)))
    change = cluster_pb2.ChangeRequest(operations=[{"history_s": 86_400}, {"history_bytes": 2**30}])
    method, root = "ringhold.v1.Cluster/Change", plain_caller(SECRETS["root"])

    async def run(_request, _deadline, _author):
        return cluster_pb2.ChangeResponse(epoch=3)

    with pytest.raises(AccessDenied, match=r"cluster\.change"):
        authorize(access, method, change, plain_caller(SECRETS["shop"]))
    authorize(access, method, change, root)
    await access.run_change(METHODS[method], change, root, 0, run)
    users = [(event, figures["user"]) for event, figures in events]
    assert users == [("request_refused", "shop"), ("request_allowed", "root"), ("change_ended", "root")]
    assert "history_s: 86400" in events[1][1]["operation"]
    assert "history_bytes: 1073741824" in events[1][1]["operation"]


async def test_the_audit_log_has_refusals_also_in_batches() -> None:
    """Repeated refusals are counted, not logged."""
    events: list[tuple[str, dict[str, Any]]] = []
    access = access_control(RULES, lambda event, /, **figures: events.append((event, figures)))
    caller, batch = plain_caller(SECRETS["shop"]), kv_pb2.BatchRequest(operations=[{"get": {"key": b"users/1"}}] * 2)
    authorize(access, "ringhold.v1.KV/Get", kv_pb2.GetRequest(key=b"orders/1"), caller)
    for _ in range(3):
        with pytest.raises(AccessDenied):
            authorize(access, "ringhold.v1.Auth/ChangeAccess", auth_pb2.ChangeAccessRequest(), caller)
        await run_batch(batch, pytest.fail, access)
    assert [(event, figures["user"], figures.get("operations")) for event, figures in events] == [
        ("request_refused", "shop", None),
        ("request_refused", "shop", 2),
    ]
    assert "users/1" in events[1][1]["reason"]


async def test_operations_of_a_batch_are_refused_one_by_one() -> None:
    """Clients send the operations of several callers together. The others keep their order and the request_id."""
    sent: list[kv_pb2.BatchRequest] = []

    async def run(request: kv_pb2.BatchRequest, _deadline, _user) -> kv_pb2.BatchResponse:
        sent.append(request)
        results = [kv_pb2.OperationResult(get=kv_pb2.GetResponse(value=each.get.key)) for each in request.operations]
        return kv_pb2.BatchResponse(results=results)

    keys = [b"x", b"orders/1", b"y", b"z", b"orders/2"]
    request = kv_pb2.BatchRequest(
        operations=[kv_pb2.Operation(get=kv_pb2.GetRequest(key=key)) for key in keys], request_id=b"id"
    )
    answer: Any = await run_batch(request, run)
    assert [result.get.value or result.error.reason for result in answer.results] == [
        "PERMISSION_DENIED", b"orders/1", "PERMISSION_DENIED", "PERMISSION_DENIED", b"orders/2",
    ]  # fmt: skip
    assert sent[0].request_id == b"id"
    del request.operations[:]
    request.operations.add().set.key = b"orders/1"
    refused: Any = await run_batch(request, run)
    assert refused.results[0].error.message == "user shop does not have the permission write 'orders/1'"
    assert len(sent) == 1


async def test_an_increment_in_a_batch_needs_both_rights() -> None:
    """It returns the number, and changes it."""

    async def run(request: kv_pb2.BatchRequest, _deadline, _user) -> kv_pb2.BatchResponse:
        results = [kv_pb2.OperationResult(increment=kv_pb2.IncrementResponse(number=1)) for _ in request.operations]
        return kv_pb2.BatchResponse(results=results)

    keys = [b"orders/1", b"orders/new/1", b"log/1"]
    operations = [kv_pb2.Operation(increment=kv_pb2.IncrementRequest(key=key)) for key in keys]
    answer: Any = await run_batch(kv_pb2.BatchRequest(operations=operations), run)
    assert [result.error.message or result.increment.number for result in answer.results] == [
        "user shop does not have the permission write 'orders/1'",
        1,
        "user shop does not have the permission read 'log/1'",
    ]


async def test_a_page_token_does_not_show_its_key() -> None:
    """It may be one that the user may not read. Any node that accepts the cluster secret continues the query."""

    async def run(request: kv_pb2.GetByIndexRequest, _deadline, _user) -> kv_pb2.GetByIndexResponse:
        return kv_pb2.GetByIndexResponse(next_page_token={b"": b"users/1", b"users/1": b""}[request.page_token])

    async def next_token(token: bytes, *secrets: bytes) -> bytes:
        request = kv_pb2.GetByIndexRequest(index="city", page_token=token)
        answer: Any = await with_encrypted_tokens(run, ClusterSecrets(secrets))(request, 0, SHOP)
        assert request.page_token == token
        return bytes(answer.next_page_token)

    token = await next_token(b"", b"old")
    assert b"users" not in token
    assert await next_token(token, b"new", b"old") == b""
    for wrong, secret in ((token, b"new"), (token[:-1], b"old"), (b"users/1", b"old"), (bytes(16), b"old")):
        with pytest.raises(InvalidRequest, match="the page token is damaged"):
            await next_token(wrong, secret)
