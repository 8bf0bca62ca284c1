"""A gateway refuses operations above the feature level of its cluster, on every path."""

from dataclasses import replace

import pytest
from simulation.patches import patched
from simulation.seams import constant
from support.small_cluster import small_cluster
from support.virtual_time import virtual_time

from ringhold.api.errors import KeyNotFound, Unsupported
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.statemachine import levels
from ringhold.node.statemachine.encoding import CONDITIONAL, INCREMENT, is_valid_operation
from ringhold.ring.topology import FEATURE_LEVEL

INCREMENTING = {"key": b"k", "delta": 1}


def test_every_operation_has_a_level():
    """A new kind of operation can't be added without deciding which releases may get it."""
    kinds = {kind for kind in range(CONDITIONAL) for size in range(17) if is_valid_operation(kind, bytes(size))}
    assert kinds == levels.OPERATION_LEVELS.keys()
    assert max(levels.OPERATION_LEVELS.values()) <= FEATURE_LEVEL


@virtual_time
async def test_an_operation_above_the_level_changes_nothing():
    """The error names the command that enables it, and other operations of a batch are applied."""
    with patched(constant(levels, "OPERATION_LEVELS"), lambda table: {**table, INCREMENT: FEATURE_LEVEL}):
        async with small_cluster("a") as cluster:
            gateway, deadline = cluster.nodes["a"].gateway, cluster.clock.now() + 10
            raised, cluster.topology = cluster.topology, replace(cluster.topology, feature_level=1)
            for call, request in (
                (gateway.increment, kv_pb2.IncrementRequest(**INCREMENTING)),
                (gateway.increment, kv_pb2.IncrementRequest(**INCREMENTING, condition={"absent": True})),
                (gateway.increment, kv_pb2.IncrementRequest(**INCREMENTING, return_previous=True)),
                (gateway.transact, kv_pb2.TransactRequest(then=[{"increment": INCREMENTING}])),
            ):
                with pytest.raises(Unsupported, match=r"needs feature level 2.*ringhold cluster upgrade"):
                    await call(request, deadline)
            operations = [{"increment": INCREMENTING}, {"set": {"key": b"other", "value": b"v"}}]
            refused, applied = (await gateway.batch(kv_pb2.BatchRequest(operations=operations), deadline)).results
            assert (refused.error.reason, applied.WhichOneof("kind")) == ("FEATURE_NOT_ENABLED", "set")
            with pytest.raises(KeyNotFound):
                await gateway.get(kv_pb2.GetRequest(key=b"k"), deadline)
            cluster.topology = raised
            assert (await gateway.increment(kv_pb2.IncrementRequest(**INCREMENTING), deadline)).number == 1
