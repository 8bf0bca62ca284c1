"""A request that is too large as a whole is refused before anything looks at its items, or at the user's rights."""

from hashlib import sha256

import grpc
import pytest
from support.rest import rest_node

from ringhold.api.limits import MIB, Limits
from ringhold.api.proto.ringhold.v1 import auth_pb2, cluster_pb2, kv_pb2
from ringhold.core.wire.status import from_rpc_error
from ringhold.node.process.servers import make_grpc_server
from ringhold.ring.access import AccessRules, Token, User

pytestmark = pytest.mark.long

RULES = AccessRules().changed([User("root", ("admin",)), User("nobody"), Token(sha256(b"t").digest(), "nobody")])
GET, LARGE_SET = {"get": {"key": b"k"}}, {"set": {"key": b"k", "value": bytes(MIB)}}

TOO_LARGE = [
    ("KV/Batch", kv_pb2.BatchRequest(operations=[GET] * 1_001), "BATCH_TOO_LARGE"),
    ("KV/Batch", kv_pb2.BatchRequest(operations=[LARGE_SET] * 3), "BATCH_TOO_LARGE"),
    ("KV/Transact", kv_pb2.TransactRequest(then=[GET] * 1_251), "TRANSACTION_INVALID"),
    ("KV/Transact", kv_pb2.TransactRequest(then=[LARGE_SET] * 3), "TRANSACTION_INVALID"),
    ("KV/GetByIndex", kv_pb2.GetByIndexRequest(index="i", where=[{"index": "j"}] * 9), "QUERY_INVALID"),
    ("KV/Get", kv_pb2.GetRequest(key=bytes(4 * MIB)), "MESSAGE_TOO_LARGE"),
    ("Cluster/Change", cluster_pb2.ChangeRequest(operations=[{"cordon": "a"}] * 1_001), "CHANGE_INVALID"),
    ("Cluster/Change", cluster_pb2.ChangeRequest(operations=[{"cordon": "a" * MIB}]), "CHANGE_INVALID"),
    *(
        ("Auth/ChangeAccess", auth_pb2.ChangeAccessRequest(operations=operations), "CHANGE_INVALID")
        for operations in (
            [{"delete_user": "a"}] * 1_001,
            [{"delete_user": "a" * MIB}],
            [{"put_role": {"grants": [{}] * 40_000}}],
            [{"put_user": {"roles": [""] * 400_000}}],
        )
    ),
]


async def reasons_for(requests, token):
    """The reason for which a node with users refuses each encoded request."""
    reasons = []
    async with rest_node(rules=RULES) as node:
        server = make_grpc_server(Limits())
        server.add_generic_rpc_handlers(node.services)
        port = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
            for method, encoded in requests:
                stub = channel.unary_unary(f"/ringhold.v1.{method}")
                with pytest.raises(grpc.aio.AioRpcError) as refusal:
                    await stub(encoded, metadata=[("authorization", f"Bearer {token}")], timeout=30)
                reasons.append(from_rpc_error(refusal.value).reason)
        await server.stop(0)
    return reasons


async def test_limits_come_before_rights():
    """A user without any right is told the limit, for each request with a list."""
    reasons = await reasons_for([(method, request.SerializeToString()) for method, request, _ in TOO_LARGE], "t")
    assert reasons == [reason for _, _, reason in TOO_LARGE]


async def test_a_large_message_of_a_stranger_is_not_parsed():
    """The message is malformed, which only parsing would show."""
    assert await reasons_for([("KV/Batch", b"\xff" * MIB)] * 20, "wrong") == ["UNAUTHENTICATED"] * 20


async def test_rest_has_the_same_order():
    """A batch whose operations are all denied is still refused for its size."""
    body = {"operations": [{"op": "set", "key": "k", "value": "v" * MIB}] * 3}
    async with rest_node(rules=RULES) as node:
        answer = await node.ask("POST /v1/batch", body, ["Authorization: Bearer t"])
    assert answer.problem == (413, "BATCH_TOO_LARGE")
