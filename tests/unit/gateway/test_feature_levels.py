"""A gateway refuses operations above the feature level of its cluster, on every path."""

from dataclasses import replace

import pytest
from support.small_cluster import small_cluster
from support.transacting import transact, transfer, value
from support.virtual_time import virtual_time

from ringhold.api._internal.documents.edits import EditKind
from ringhold.api._internal.filters import parsing
from ringhold.api._internal.filters.parsing import OPERATOR_LEVELS
from ringhold.api.errors import InvalidRequest, KeyNotFound, Unsupported
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2
from ringhold.node.indexes.requested import new_definition
from ringhold.ring.topology import FEATURE_LEVEL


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


def test_a_new_operator_needs_a_level_that_no_release_has():
    """Nodes of every release up to level 8 know only these operators, and would refuse another."""
    released = dict.fromkeys(
        ["$eq", "$gt", "$gte", "$lt", "$lte", "$ne", "$in", "$nin", "$exists", "$all", "$elemMatch", "$prefix", "$not"],
        3,
    )
    released |= dict.fromkeys(["$size", "$type", "$regex", "$options", "$regularExpression"], 4)
    assert {name: level for name, level in OPERATOR_LEVELS.items() if level <= 8} == released
    assert max(OPERATOR_LEVELS.values()) <= FEATURE_LEVEL


@pytest.mark.parametrize(
    ("operator", "condition"),
    [("$size", '{"$size": 1}'), ("$nin", '{"$nin": [1]}'), ("$lt", '{"$type": "int", "$not": {"$lt": 1}}')],
)
@virtual_time
async def test_an_operator_needs_the_level_that_it_names(operator, condition, monkeypatch):
    """In a filter, an edit and a partial index. The highest level of their operators counts."""
    monkeypatch.setitem(OPERATOR_LEVELS, operator, FEATURE_LEVEL)
    monkeypatch.setattr(parsing, "_parse_small", parsing._parse)  # the cache must not keep these levels
    wanted = f'{{"a": {condition}}}'
    edit = {"kind": EditKind.REMOVE_WHERE, "path": "a", "operand": wanted.encode()}
    patch = kv_pb2.PatchRequest(key=b"k", upsert=True, edits={"fields": [edit]})
    index = indexes_pb2.IndexDefinition(name="a", fields=["a"], filter=wanted)
    async with small_cluster("a") as cluster:
        gateway, deadline = cluster.nodes["a"].gateway, cluster.clock.now() + 10

        async def declare():
            new_definition(index, cluster.topology.feature_level)

        for call in (
            lambda: gateway.scan(kv_pb2.ScanRequest(prefix=b"", filter=wanted), deadline),
            lambda: gateway.mutate(patch, deadline),
            declare,
        ):
            cluster.topology = replace(cluster.topology, feature_level=FEATURE_LEVEL - 1)
            with pytest.raises(Unsupported, match=f"needs feature level {FEATURE_LEVEL}"):
                await call()
            cluster.topology = replace(cluster.topology, feature_level=FEATURE_LEVEL)
            await call()
