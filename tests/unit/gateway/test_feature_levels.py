"""A gateway refuses operations above the feature level of its cluster, on every path."""

from dataclasses import replace

import pytest
from support.small_cluster import small_cluster
from support.transacting import transact, transfer, value
from support.virtual_time import virtual_time

from ringhold.api._internal.documents.edits import EditKind
from ringhold.api.errors import InvalidRequest, KeyNotFound, Unsupported
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2
from ringhold.node.indexes.requested import new_definition


@pytest.mark.parametrize(
    ("kind", "request_type", "option"),
    [("set", kv_pb2.SetRequest, {"keep_ttl": True}), ("increment", kv_pb2.IncrementRequest, {"ttl_ms": 9_000})],
)
@virtual_time
async def test_an_operation_above_the_level_changes_nothing(kind, request_type, option):
    """The error names the command that enables it, and other operations of a batch are applied."""
    fields = {"key": b"k", "condition": {"wrapped": {}}, **option}
    async with small_cluster("a") as cluster:
        gateway, deadline = cluster.nodes["a"].gateway, cluster.clock.now() + 10
        mutate = gateway.mutate
        raised, cluster.topology = cluster.topology, replace(cluster.topology, feature_level=1)
        for call, request in (
            (mutate, request_type(**fields)),
            (mutate, request_type(**fields | {"condition": {"wrapped": {"absent": True}}})),
            (mutate, request_type(**fields, return_previous=True)),
            (gateway.transact, kv_pb2.TransactRequest(then=[{kind: fields}])),
        ):
            with pytest.raises(Unsupported, match=r"needs feature level 2.*ringhold cluster upgrade"):
                await call(request, deadline)
        operations = [{kind: fields}, {"set": {"key": b"other", "value": b"v"}}]
        refused, applied = (await gateway.batch(kv_pb2.BatchRequest(operations=operations), deadline)).results
        assert (refused.error.reason, applied.WhichOneof("kind")) == ("FEATURE_NOT_ENABLED", "set")
        with pytest.raises(KeyNotFound):
            await gateway.get(kv_pb2.GetRequest(key=b"k"), deadline)
        cluster.topology = raised
        version = (await mutate(request_type(**fields), deadline)).version
        assert (await gateway.get(kv_pb2.GetRequest(key=b"k"), deadline)).version == version


@virtual_time
async def test_a_transaction_at_level_1_has_one_partition_and_no_relations():
    """Both errors name the command that enables it."""
    async with small_cluster() as cluster:
        cluster.topology = replace(cluster.topology, feature_level=1)
        one, other = cluster.key_at("b"), cluster.key_at("c")
        with pytest.raises(InvalidRequest, match="ringhold cluster upgrade") as caught:
            await transact(cluster, then=transfer(one, other)["then"])
        assert caught.value.reason == "CROSS_PARTITION"
        for field in ("", "a"):
            when = [{"key": one, "relation": {"field": field, "operator": "OPERATOR_LESS", "operand": "1"}}]
            with pytest.raises(Unsupported, match="ringhold cluster upgrade"):
                await transact(cluster, when=when, otherwise=[{"increment": {"key": one, "delta": 1}}])
        assert [await value(cluster, key) for key in (one, other)] == [None, None]


@virtual_time
async def test_the_later_operators_of_filters_need_level_4():
    """A leader of version 0.3.0 refuses them, so a change by filter would reach only some partitions."""
    async with small_cluster("a") as cluster:
        cluster.topology = replace(cluster.topology, feature_level=3)
        gateway, deadline = cluster.nodes["a"].gateway, cluster.clock.now() + 10
        for condition in ('{"$size": 1}', '{"$type": "int"}', '{"$not": {"$regex": "^a"}}'):
            with pytest.raises(Unsupported, match="needs feature level 4"):
                await gateway.scan(kv_pb2.ScanRequest(prefix=b"", filter=f'{{"a": {condition}}}'), deadline)
        edit = {"kind": EditKind.REMOVE_WHERE, "path": "a", "operand": b'{"$size": 1}'}
        with pytest.raises(Unsupported, match="needs feature level 4"):
            await gateway.mutate(kv_pb2.PatchRequest(key=b"k", edits={"fields": [edit]}), deadline)
        with pytest.raises(Unsupported, match="needs feature level 4"):
            new_definition(indexes_pb2.IndexDefinition(name="a", fields=["a"], filter='{"a": {"$size": 1}}'), 3)
