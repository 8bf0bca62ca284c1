"""The header `ringhold-request-id` identifies a write, and only a write with an ID gets a code that clients retry."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace
from uuid import uuid4

import grpc
import pytest
from support.call_server import dispatcher_of, plain_caller, serving
from support.polling import poll_until
from support.small_cluster import REPLY_LOST, small_cluster
from support.virtual_time import pass_time, virtual_time

from ringhold.api.errors import Code, InDoubt, InvalidRequest, Overloaded, Reason, code_of, error_for, in_doubt
from ringhold.api.limits import Limits
from ringhold.api.proto.api import distributed_storage_engine_pb2 as simple
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.wire.status import from_rpc_error
from ringhold.node.process.servers import make_grpc_server
from ringhold.node.server.grpc.services import PUSHBACK_KEY, client_services, pushback_ms
from ringhold.node.server.methods import KV, METHODS, QUERIES, SIMPLE

HEADER = "ringhold-request-id"
REPEATED = ("grpc-previous-rpc-attempts", "1")
SET = {"key": b"k", "value": b"older"}
PATCH_FIRST = queries_pb2.PatchFirstRequest(
    criteria={"prefix": b"k", "filter": "{}", "allow_scan": True}, edits={"merge": b'{"n":2}'}
)


@asynccontextmanager
async def gateway_calls(*nodes):
    """A cluster, a function that makes a gRPC call at its node "a", and the warnings of that node."""
    async with small_cluster(*nodes or "a") as cluster:
        gateway, warnings = cluster.nodes["a"].gateway, []
        backends = SimpleNamespace(gateway=gateway)
        methods = [each for each in METHODS.values() if each.takes_request_id or each.name.endswith("/Get")]
        dispatcher = dispatcher_of(
            {method: method.handler(backends) for method in methods},
            clock=cluster.clock,
            warn=lambda event, **fields: warnings.append((event, fields)),
        )

        async def call(method, request, *headers):
            caller = plain_caller()
            caller.headers, caller.is_grpc = headers, True
            return await dispatcher.call(METHODS[method], request.SerializeToString(), caller, 10)

        async def value_of(key):
            return await gateway.get_value(key, cluster.deadline)

        yield SimpleNamespace(cluster=cluster, call=call, value_of=value_of, warnings=warnings, dispatcher=dispatcher)


def test_every_write_with_the_field_takes_the_header():
    """Resolve names another request, and the ID of a snapshot is required."""
    with_field = {name for name, each in METHODS.items() if "request_id" in each.request_type.DESCRIPTOR.fields_by_name}
    expected = with_field - {f"{KV}/Resolve", "ringhold.v1.Backups/BeginInstant"} | {
        f"{SIMPLE}/Set",
        f"{SIMPLE}/Delete",
    }
    assert {name for name, each in METHODS.items() if each.takes_request_id} == expected


@pytest.mark.parametrize(
    ("method", "request_"),
    [
        (f"{SIMPLE}/Set", simple.SetRequest(**SET)),
        (f"{SIMPLE}/Delete", simple.DeleteRequest(key=b"k")),
        (f"{KV}/Set", kv_pb2.SetRequest(**SET)),
        (f"{KV}/Set", kv_pb2.SetRequest(**SET, return_previous=True)),
        (f"{KV}/Delete", kv_pb2.DeleteRequest(key=b"k")),
        (f"{KV}/Increment", kv_pb2.IncrementRequest(key=b"n", delta=1)),
        (f"{KV}/Touch", kv_pb2.TouchRequest(key=b"k", ttl_ms=1_000)),
        (f"{KV}/Patch", kv_pb2.PatchRequest(key=b"k", edits={"merge": b'{"n":2}'})),
        (f"{KV}/Batch", kv_pb2.BatchRequest(operations=[{"set": SET}, {"set": {"key": b"other"}}])),
        (f"{KV}/Transact", kv_pb2.TransactRequest(then=[{"set": SET}])),
        (f"{KV}/Transact", kv_pb2.TransactRequest(then=[{"set": SET}, {"set": {"key": b"other"}}])),
        (
            f"{QUERIES}/PatchFirst",
            PATCH_FIRST,
        ),
    ],
)
@virtual_time
async def test_a_repeated_write_does_not_undo_a_later_one(method, request_):
    async with gateway_calls() as node:
        header = HEADER, str(uuid4())
        await node.call(f"{KV}/Set", kv_pb2.SetRequest(key=b"k", value=b'{"n":1}'))
        await node.call(method, request_, header)
        await node.call(f"{KV}/Set", kv_pb2.SetRequest(key=b"k", value=b'{"n":3}'))
        await node.call(f"{KV}/Set", kv_pb2.SetRequest(key=b"n", value=b"7"))
        await node.call(method, request_, header, REPEATED)
        await pass_time(2)
        assert [await node.value_of(key) for key in (b"k", b"n")] == [b'{"n":3}', b"7"]
        assert not node.warnings


@virtual_time
async def test_the_header_and_the_field_name_the_same_request_and_the_field_wins():
    async with gateway_calls() as node:
        await node.call(f"{KV}/Increment", kv_pb2.IncrementRequest(key=b"n", delta=1), (HEADER, "0A-ff"))
        for header in ("0aff", "0b", "not an ID"):
            request = kv_pb2.IncrementRequest(key=b"n", delta=1, request_id=b"\x0a\xff")
            await node.call(f"{KV}/Increment", request, (HEADER, header))
        assert await node.value_of(b"n") == b"1"


@virtual_time
async def test_an_id_cannot_be_reused_for_other_content():
    async with gateway_calls() as node:
        await node.call(f"{SIMPLE}/Set", simple.SetRequest(**SET), (HEADER, "0a"))
        with pytest.raises(InvalidRequest) as raised:
            await node.call(f"{SIMPLE}/Set", simple.SetRequest(key=b"k", value=b"other"), (HEADER, "0a"))
        assert raised.value.reason == Reason.REQUEST_ID_REUSED


@pytest.mark.parametrize("texts", [[""], ["a"], ["xy"], ["0a "], ["0a\n"], ["-0a"], ["0a" * 65], ["0a", "0b"]])
@virtual_time
async def test_only_a_write_refuses_a_malformed_header(texts):
    headers = [(HEADER, text) for text in texts]
    async with gateway_calls() as node:
        await node.call(f"{KV}/Set", kv_pb2.SetRequest(key=b"k", value=b"kept"), (HEADER, "0a" * 64))
        with pytest.raises(InvalidRequest, match=r"request.id"):
            await node.call(f"{SIMPLE}/Set", simple.SetRequest(**SET), *headers)
        await node.call(f"{SIMPLE}/Get", simple.GetRequest(key=b"k"), *headers)
        await node.call(f"{KV}/Batch", kv_pb2.BatchRequest(operations=[{"get": {"key": b"k"}}]), *headers)
        await node.call(f"{KV}/Transact", kv_pb2.TransactRequest(then=[{"get": {"key": b"k"}}]), *headers)
        assert await node.value_of(b"k") == b"kept"


@virtual_time
async def test_a_write_that_is_repeated_without_an_id_is_served_counted_and_logged():
    async with gateway_calls() as node:
        own_ids = kv_pb2.BatchRequest(operations=[{"set": {**SET, "request_id": b"a"}}, {"get": {"key": b"k"}}])
        await node.call(f"{KV}/Batch", own_ids, REPEATED)
        await node.call(f"{SIMPLE}/Get", simple.GetRequest(key=b"k"), REPEATED)
        assert (node.dispatcher.counters.repeated_without_id, node.warnings) == (0, [])

        for _ in range(2):
            await node.call(f"{KV}/Increment", kv_pb2.IncrementRequest(key=b"n", delta=1), REPEATED)
        assert await node.value_of(b"n") == b"2"
        assert node.dispatcher.counters.repeated_without_id == 2
        ((event, fields),) = node.warnings
        assert (event, fields["method"]) == ("write_repeated_without_id", f"{KV}/Increment")
        assert HEADER in fields["remedy"]


@pytest.mark.parametrize(
    ("headers", "own_id", "code"),
    [([], b"", Code.DEADLINE_EXCEEDED), ([(HEADER, "0a")], b"", Code.UNAVAILABLE), ([], b"a", Code.UNAVAILABLE)],
)
@pytest.mark.parametrize("in_batch", [False, True])
@virtual_time
async def test_a_node_that_is_cut_off_invites_a_retry_only_with_an_id(headers, own_id, code, in_batch, monkeypatch):
    async with gateway_calls("a", "b") as node:
        cluster = node.cluster
        write = kv_pb2.SetRequest(key=cluster.key_at("b"), request_id=own_id)
        write.anchor = cluster.nodes["b"].groups.log_time_ms(cluster.nodes["b"].groups.led_groups[-1])
        monkeypatch.setattr(cluster.nodes["a"].router, "is_hopeless", lambda _: True)
        cluster.request_faults = lambda *_: REPLY_LOST
        if in_batch:
            response = await node.call(f"{KV}/Batch", kv_pb2.BatchRequest(operations=[{"set": write}]), *headers)
            error = kv_pb2.BatchResponse.FromString(response).results[0].error
            assert (error.reason, error.code) == (Reason.IN_DOUBT, code)
        else:
            with pytest.raises(InDoubt) as raised:
                await node.call(f"{KV}/Set", write, *headers)
            assert code_of(raised.value) == code


@pytest.mark.parametrize("value", [b"", bytes(100_000)], ids=["one frame", "several frames"])
async def test_each_call_of_a_connection_has_its_own_id(value):
    received = []

    async def store(_request, _deadline, request_id=b""):
        received.append(request_id)
        if request_id in (b"", b"\xdd"):
            raise in_doubt("lost", b"", 1, b"k", cause=error_for(Reason.NO_PEERS, "", {"cut_off": "true"}))
        return simple.SetResponse()

    async with serving(dispatcher_of({METHODS[f"{SIMPLE}/Set"]: store}), Limits(), "nghttp2") as (channel, _):
        method, request = channel.unary_unary(f"/{SIMPLE}/Set"), simple.SetRequest(value=value).SerializeToString()
        calls = (["0a"], ["0b"], [], ["dd"], ["0a", "0b"], ["0b"], ["0a" * 200])
        codes = [await method(request, metadata=[(HEADER, text) for text in texts]).code() for texts in calls]
    assert received == [b"\x0a", b"\x0b", b"", b"\xdd", b"\x0b"]
    names = ["OK", "OK", "DEADLINE_EXCEEDED", "UNAVAILABLE", "INVALID_ARGUMENT", "OK", "INVALID_ARGUMENT"]
    assert [code.name for code in codes] == names


async def test_a_stop_invites_no_retry_of_a_running_write_without_an_id():
    async def hang(*_):
        await asyncio.Event().wait()

    dispatcher = dispatcher_of({METHODS[f"{KV}/{name}"]: hang for name in ("Get", "Set")})
    server = make_grpc_server(Limits())
    server.add_generic_rpc_handlers(client_services(dispatcher))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        write = channel.unary_unary(f"/{KV}/Set", kv_pb2.SetRequest.SerializeToString)
        calls = [
            write(kv_pb2.SetRequest()),
            write(kv_pb2.SetRequest(value=bytes(100_000))),
            write(kv_pb2.SetRequest(request_id=b"a")),
            write(kv_pb2.SetRequest(), metadata=[(HEADER, "0a")]),
            channel.unary_unary(f"/{KV}/Get")(b""),
        ]

        async def all_run():
            return dispatcher.counters.in_flight == len(calls)

        await poll_until(all_run)
        server.end_calls()
        assert [(await call.code()).name for call in calls] == ["DEADLINE_EXCEEDED"] * 2 + ["UNAVAILABLE"] * 3
    await server.stop(0)


@pytest.mark.parametrize(
    ("retry_after_ms", "attempts", "least_ms"), [(0, 0, 100), (0, 2, 400), (0, 14, 2_000), (700, 1, 700)]
)
def test_the_pause_after_a_refusal_grows_and_varies(retry_after_ms, attempts, least_ms):
    error = Overloaded(Reason.OVERLOADED, "busy", {"retry_after_ms": str(retry_after_ms)})
    pauses = {pushback_ms(error, attempts, None) for _ in range(50)}
    assert least_ms <= min(pauses) < max(pauses) <= 1.5 * least_ms
    assert pushback_ms(error, attempts, least_ms / 1000) == -1


async def test_a_refusal_tells_the_retry_policy_how_long_to_pause():
    async def refuse(*_):
        raise error_for(Reason.RATE_LIMITED, "too fast", {"retry_after_ms": "300"})

    async with serving(dispatcher_of({METHODS[f"{KV}/Get"]: refuse}), Limits(), "nghttp2") as (channel, _):
        with pytest.raises(grpc.aio.AioRpcError) as raised:
            await channel.unary_unary(f"/{KV}/Get")(b"", timeout=60)
    assert from_rpc_error(raised.value).reason == Reason.RATE_LIMITED
    assert 300 <= int(raised.value.trailing_metadata()[PUSHBACK_KEY]) <= 450


@pytest.mark.parametrize(
    ("method", "reason", "headers", "is_in_doubt"),
    [
        ("Set", Reason.NO_PEERS, [(HEADER, "0a"), REPEATED], True),
        ("Set", Reason.OVERLOADED, [(HEADER, "0a"), REPEATED], True),
        ("Set", Reason.DRAINING, [(HEADER, "0a"), REPEATED], True),
        ("Set", Reason.CONDITION_NOT_MET, [REPEATED], True),
        ("DeleteRange", Reason.NO_QUORUM, [REPEATED], True),
        ("Set", Reason.CONDITION_NOT_MET, [(HEADER, "0a"), REPEATED], False),
        ("Set", Reason.IN_DOUBT, [(HEADER, "0a"), REPEATED], False),
        ("Set", Reason.NO_PEERS, [(HEADER, "0a")], False),
        ("Get", Reason.NO_PEERS, [(HEADER, "0a"), REPEATED], False),
    ],
)
async def test_the_error_of_a_repeated_write_does_not_deny_an_earlier_attempt(method, reason, headers, is_in_doubt):
    """Its code, reason and details stay. Reads, first attempts and outcomes stored under the ID are left alone."""
    refusal = error_for(reason, "refused; nothing was applied", {"retry_after_ms": "5"})

    def check_ready():
        if reason == Reason.DRAINING:  # before the request is received
            raise refusal

    async def refuse(*_):
        raise refusal

    dispatcher = dispatcher_of({METHODS[f"{KV}/{method}"]: refuse}, check_ready=check_ready)
    options = [("grpc.enable_retries", 0)]  # otherwise gRPC removes the header of a repetition
    async with (
        serving(dispatcher, Limits(), "nghttp2") as (_, address),
        grpc.aio.insecure_channel(address, options) as channel,
    ):
        with pytest.raises(grpc.aio.AioRpcError) as raised:
            await channel.unary_unary(f"/{KV}/{method}")(b"", metadata=headers, timeout=60)
    error = from_rpc_error(raised.value)
    assert (raised.value.code().name, error.reason) == (code_of(refusal).name, reason)
    if is_in_doubt:
        assert error.message == f"in this attempt: {refusal.message}. An earlier attempt may have been applied"
        assert error.details == {**refusal.details, "earlier_attempt": "unknown"}
    else:
        assert (error.message, error.details) == (refusal.message, refusal.details)


@pytest.mark.parametrize(
    ("headers", "in_doubt_of"),
    [([(HEADER, "0a")], []), ([(HEADER, "0a"), REPEATED], ["unreachable"]), ([REPEATED], ["unreachable", "refused"])],
)
@virtual_time
async def test_the_writes_of_a_repeated_batch_do_not_deny_an_earlier_attempt(headers, in_doubt_of, monkeypatch):
    async with gateway_calls("a", "b") as node:
        near, far = node.cluster.key_at("a"), node.cluster.key_at("b")
        node.cluster.cut_off.add("b")
        monkeypatch.setattr(node.cluster.nodes["a"].router, "is_hopeless", lambda _: True)
        operations = {
            "unreachable": {"set": {"key": far}},
            "refused": {"set": {"key": near, "condition": {"present": True}}},
            "read": {"get": {"key": far}},
        }
        response = await node.call(f"{KV}/Batch", kv_pb2.BatchRequest(operations=operations.values()), *headers)
        errors = dict(
            zip(operations, (each.error for each in kv_pb2.BatchResponse.FromString(response).results), strict=True)
        )
        assert [each.reason for each in errors.values()] == ["NO_PEERS", "CONDITION_NOT_MET", "NO_PEERS"]
        assert [name for name, each in errors.items() if "earlier_attempt" in each.metadata] == in_doubt_of
        assert all(errors[name].message.startswith("in this attempt: ") for name in in_doubt_of)
