"""What a gateway requires of a query with a read token, and of a transaction that compares one."""

import json

import pytest
from simulation.test_index_builds import settled, soon
from support.simulated_cluster import cluster
from support.virtual_time import virtual_time

from ringhold.api.errors import AccessDenied, InvalidRequest
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2, queries_pb2
from ringhold.core.wire.read_tokens import decode_read_token, encode_read_token
from ringhold.node.requests.transactions import observers
from ringhold.node.server.methods import KV, METHODS
from ringhold.node.state.statemachine import range_checks
from ringhold.ring.access import Permissions, Right

PREFIX = b"t/{ann}/"


def query(prefix=PREFIX, **options):
    criteria = {"filter": json.dumps({"n": {"$gt": 0}}), "prefix": prefix}
    return queries_pb2.QueryRequest(**{"criteria": criteria, "with_read_token": True, **options})


def comparing(*tokens):
    return kv_pb2.TransactRequest(when=[{"read_token": each} for each in tokens])


def altered(token, **fields):
    read = decode_read_token(token)
    for name in fields:
        read.ClearField(name)
    read.MergeFrom(kv_pb2.ReadRanges(**fields))
    return encode_read_token(read)


async def node_with_records(made, count=3):
    node = made.node(0)
    definition = {"name": "n", "prefix": b"t/", "fields": ["n"]}
    await node.indexes.create(indexes_pb2.CreateIndexRequest(definition=definition), soon(node), None)
    await settled(node)
    for number in range(count):
        request = kv_pb2.SetRequest(key=PREFIX + b"%d" % number, value=b'{"n": %d, "m": 1}' % number)
        await node.gateway.mutate(request, soon(node))
    return node


@pytest.mark.parametrize("prefix", [PREFIX, b"t/{an"], ids=["one shard", "across shards"])
@virtual_time
async def test_a_token_tells_a_user_nothing_of_the_keys_of_others(prefix):
    """Neither one that the user is given, nor one that the user makes."""
    check = METHODS[f"{KV}/Transact"].check
    ann = Permissions("ann", {Right.READ: (prefix,), Right.QUERY: (b"n",)})
    async with cluster(1) as made:
        node = await node_with_records(made)
        await node.gateway.mutate(kv_pb2.SetRequest(key=b"t/hidden", value=b'{"n": 1}'), soon(node))
        page = await node.gateway.query(query(prefix), soon(node), ann)
        assert b"hidden" not in page.SerializeToString()
        own = page.read_token
        by_index = (await node.gateway.query(query(prefix), soon(node))).read_token
        assert [decode_read_token(each).index for each in (own, by_index)] == ["", "n"]
        for denied in (by_index, altered(own, prefix=b"t/"), altered(by_index, index="other", index_prefix=prefix)):
            with pytest.raises(AccessDenied):
                check(ann, comparing(denied))
        allowed = {own: True, altered(own, edges=[b"t/", b""]): False, altered(by_index, index_prefix=prefix): False}
        for token, holds in allowed.items():
            check(ann, comparing(token))
            assert (await node.gateway.transact(comparing(token), soon(node), ann)).succeeded == holds


@pytest.mark.parametrize(("prefix", "module"), [(PREFIX, range_checks), (b"t/", observers)])
@virtual_time
async def test_nodes_compare_no_more_than_their_limit_whatever_a_token_says(prefix, module, monkeypatch):
    async with cluster(1) as made:
        node = await node_with_records(made, 8)
        token = altered((await node.gateway.query(query(prefix), soon(node))).read_token, examined=1)
        assert (await node.gateway.transact(comparing(token), soon(node))).succeeded
        monkeypatch.setattr(module, "PASSED_MAX", 5)
        assert not (await node.gateway.transact(comparing(token), soon(node))).succeeded


@virtual_time
async def test_invalid_queries_and_tokens_are_refused():
    async with cluster(1) as made:
        node = await node_with_records(made)
        page = await node.gateway.query(query(fields=["m"], order_by=["-n"], limit=1), soon(node))
        assert [(each.key, each.value) for each in page.records] == [(PREFIX + b"2", b'{"m":1}')]
        for request in (
            query(page_token=b"x"),
            query(offset=1),
            query(consistency=kv_pb2.CONSISTENCY_STALE),
            query(count_only=True, order_by=["n"]),
            query(own_writes=[{"key": b"k"}] * 251),
            query(own_writes=[{"key": b"k"}], with_read_token=False),
        ):
            with pytest.raises(InvalidRequest) as refused:
                await node.gateway.query(request, soon(node))
            assert refused.value.reason == "QUERY_INVALID"
        token = page.read_token
        for request, reason in (
            (comparing(b""), "CONDITION_INVALID"),
            (comparing(token[:-1]), "CONDITION_INVALID"),
            (kv_pb2.TransactRequest(when=[{"key": b"k", "read_token": token}]), "CONDITION_INVALID"),
            (comparing(token, altered(token, examined=5_000)), "TRANSACTION_INVALID"),
        ):
            with pytest.raises(InvalidRequest) as refused:
                await node.gateway.transact(request, soon(node))
            assert refused.value.reason == reason
