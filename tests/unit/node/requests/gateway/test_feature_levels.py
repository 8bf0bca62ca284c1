"""A gateway refuses operations above the feature level of its cluster, on every path."""

from dataclasses import replace

import pytest
from support.small_cluster import small_cluster
from support.transacting import transact, transfer, value
from support.virtual_time import virtual_time

from ringhold.api.errors import Unsupported
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.filters.parsing import FIELD_OPERATORS
from ringhold.node.state.statemachine.operations import INCREMENT, OPCODES
from ringhold.ring.feature_levels import CONDITIONAL_PATCHES_LEVEL, JUDGMENTS_LEVEL
from ringhold.ring.topology import FEATURE_LEVEL, FEATURE_LEVEL_MIN


@virtual_time
async def test_an_operation_above_the_level_changes_nothing(monkeypatch):
    """The error names the command that enables it, and other operations of a batch are applied."""
    monkeypatch.setitem(OPCODES, INCREMENT, replace(OPCODES[INCREMENT], level=FEATURE_LEVEL))
    fields = {"key": b"k", "delta": 1}
    async with small_cluster("a") as cluster:
        gateway, deadline = cluster.nodes["a"].gateway, cluster.clock.now() + 10
        raised, cluster.topology = cluster.topology, replace(cluster.topology, feature_level=FEATURE_LEVEL - 1)
        for call, request in (
            (gateway.mutate, kv_pb2.IncrementRequest(**fields)),
            (gateway.mutate, kv_pb2.IncrementRequest(**fields, condition={"absent": True})),
            (gateway.mutate, kv_pb2.IncrementRequest(**fields, return_previous=True)),
            (gateway.transact, kv_pb2.TransactRequest(then=[{"increment": fields}])),
        ):
            with pytest.raises(Unsupported, match=rf"needs feature level {FEATURE_LEVEL}.*ringhold cluster upgrade"):
                await call(request, deadline)
        operations = [{"increment": fields}, {"set": {"key": b"other", "value": b"v"}}]
        refused, applied = (await gateway.batch(kv_pb2.BatchRequest(operations=operations), deadline)).results
        assert (refused.error.reason, applied.WhichOneof("kind")) == ("FEATURE_NOT_ENABLED", "set")
        assert await value(cluster, b"k") is None
        cluster.topology = raised
        await gateway.mutate(kv_pb2.IncrementRequest(**fields), deadline)
        assert await value(cluster, b"k") == b"1"


@pytest.mark.parametrize("stored_level", [1, FEATURE_LEVEL_MIN - 1])
@virtual_time
async def test_a_lower_stored_level_holds_nothing_back(stored_level):
    """An old cluster serves patches, filters and transactions over partitions before it has raised its level."""
    async with small_cluster() as cluster:
        cluster.topology = replace(cluster.topology, feature_level=stored_level)
        gateway, one, other = cluster.nodes["a"].gateway, cluster.key_at("b"), cluster.key_at("c")
        assert (await transact(cluster, then=transfer(one, other)["then"])).succeeded
        await gateway.mutate(kv_pb2.PatchRequest(key=b"k", merge=b'{"a":[1]}', upsert=True), cluster.deadline)
        found = await gateway.scan(kv_pb2.ScanRequest(prefix=b"", filter='{"a": {"$size": 1}}'), cluster.deadline)
        assert [each.key for each in found.records] == [b"k"]


def test_a_new_operator_needs_a_gate():
    """Nodes of the minimum level know only these. Add another here together with its test above that level."""
    comparisons = {"$eq", "$gt", "$gte", "$lt", "$lte", "$ne", "$in", "$nin", "$exists", "$prefix", "$type", "$not"}
    others = {"$all", "$elemMatch", "$size", "$regex", "$options", "$regularExpression"}
    assert set(FIELD_OPERATORS) == comparisons | others | {"$words"}  # client/queries/test_word_search.py


@virtual_time
async def test_a_patch_with_a_filter_waits_for_its_level():
    fields = {"key": b"k", "merge": b'{"a":1}', "condition": {"matches": "{}"}}
    async with small_cluster("a") as cluster:
        gateway, deadline = cluster.nodes["a"].gateway, cluster.clock.now() + 10
        cluster.topology = replace(cluster.topology, feature_level=CONDITIONAL_PATCHES_LEVEL - 1)
        for call, request in (
            (gateway.mutate, kv_pb2.PatchRequest(**fields)),
            (gateway.mutate, kv_pb2.PatchRequest(**fields, return_record=True)),
            (gateway.transact, kv_pb2.TransactRequest(then=[{"patch": fields}])),
            (gateway.transact, kv_pb2.TransactRequest(then=[{"patch": fields}, *transfer(b"x", b"y")["then"]])),
        ):
            with pytest.raises(Unsupported, match="ringhold cluster upgrade"):
                await call(request, deadline)
        (refused,) = (await gateway.batch(kv_pb2.BatchRequest(operations=[{"patch": fields}]), deadline)).results
        assert refused.error.reason == "FEATURE_NOT_ENABLED"


@virtual_time
async def test_a_judgment_waits_for_its_level():
    """Then it repeats the request that has the plain relation, as a client of an earlier release sends it."""
    relation = {"field": "a", "operator": "OPERATOR_EQUAL", "operand": "1"}
    judged = [{"key": b"k", "judgment": {"relation": relation, "holds": True, "if_condition": {"version": 7}}}]
    async with small_cluster("a") as cluster:
        raised, cluster.topology = cluster.topology, replace(cluster.topology, feature_level=JUDGMENTS_LEVEL - 1)
        rest = {"otherwise": [{"increment": {"key": b"n", "delta": 1}}], "request_id": b"once"}
        with pytest.raises(Unsupported, match="ringhold cluster upgrade"):
            await transact(cluster, when=judged, **rest)
        first = await transact(cluster, when=[{"key": b"k", "relation": relation}], **rest)
        cluster.topology = raised
        again = await transact(cluster, when=judged, **rest)
        assert (again.succeeded, again.results[0].increment.version) == (False, first.results[0].increment.version)
        assert await value(cluster, b"n") == b"1"
