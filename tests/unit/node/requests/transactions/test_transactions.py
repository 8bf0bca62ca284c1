"""Transactions through a gateway: branches, atomicity, retries and limits."""

from typing import Any

import pytest
from simulation.checkers.stored_state import check_group
from support.small_cluster import PARTITIONS, SmallCluster, small_cluster
from support.virtual_time import virtual_time

from ringhold.api.errors import InvalidRequest, RingholdError
from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.v1 import kv_pb2

A, B = b"{t}a", b"{t}b"
GET_A, GET_B = {"get": {"key": A}}, {"get": {"key": B}}
SET_A = {"set": {"key": A, "value": b"x"}}


async def transact(cluster: SmallCluster, through: str = "a", **fields: Any) -> kv_pb2.TransactResponse:
    return await cluster.nodes[through].gateway.transact(kv_pb2.TransactRequest(**fields), cluster.deadline)


@pytest.mark.parametrize(
    ("comparison", "holds"),
    [
        ({"key": A, "value": b"x"}, True),
        ({"key": A, "value": b""}, False),
        ({"key": B, "value": b""}, False),
        ({"key": A, "condition": {"version": 1}}, True),
        ({"key": A, "condition": {"version": 2}}, False),
        ({"key": B, "condition": {"absent": True}}, True),
        ({"key": B, "condition": {"present": True}}, False),
    ],
)
@virtual_time
async def test_the_comparisons_choose_the_branch(comparison: Any, holds: bool) -> None:
    """All must hold. Each operation observes those before it."""
    async with small_cluster() as cluster:
        await transact(cluster, then=[SET_A])
        then = [{"increment": {"key": B, "delta": 7}}, {"touch": {"key": B, "ttl_ms": 500}}, GET_B]
        when = [{"key": A, "condition": {"present": True}}, comparison]
        answer = await transact(cluster, "b", when=when, then=then, otherwise=[GET_A, {"delete": {"key": A}}, GET_A])
        first, second, third = answer.results
        assert answer.succeeded is holds
        if holds:
            assert (first.increment.number, second.touch.version, third.get.value, third.get.ttl_ms) == (
                7,
                2,
                b"7",
                500,
            )
        else:
            assert (first.get.value, second.delete.version, third.error.reason) == (b"x", 2, "KEY_NOT_FOUND")


@pytest.mark.parametrize(
    ("refused", "reason"),
    [
        ({"increment": {"key": A}}, "NOT_A_NUMBER"),
        ({"delete": {"key": B, "condition": {"absent": True}}}, "CONDITION_NOT_MET"),
        ({"touch": {"key": b"{t}c"}}, "KEY_NOT_FOUND"),
        (GET_B, "ANSWER_TOO_LARGE"),
    ],
)
@virtual_time
async def test_a_refused_operation_undoes_all_others(refused: Any, reason: str) -> None:
    """Their rows, index entries, expiry entries and versions. The error names the operation."""
    async with small_cluster("a") as cluster:
        await transact(cluster, then=[SET_A])
        large = {"set": {"key": B, "value": bytes(MIB), "ttl_ms": 5_000, "indexes": [{"name": "i"}]}}
        with pytest.raises(RingholdError, match=r"has changed nothing, because of then\[2\]") as caught:
            await transact(cluster, then=[large, GET_B, refused, SET_A])
        assert caught.value.reason == reason
        missing, stored = (await transact(cluster, then=[GET_B, SET_A])).results
        assert (missing.error.reason, stored.set.version) == ("KEY_NOT_FOUND", 2)
        assert not any(check_group(cluster.nodes["a"].engine, group + 1) for group in range(PARTITIONS))


@virtual_time
async def test_a_retry_returns_the_first_outcome() -> None:
    """With the same branch and the same records. Resolve names the branch, and shows no values."""
    async with small_cluster() as cluster:
        anchor = (await transact(cluster, then=[SET_A])).header.log_time_ms
        request = {"when": [{"key": A, "value": b"x"}], "then": [GET_A, {"delete": {"key": A}}], "anchor": anchor}
        for through in "abc":
            answer = await transact(cluster, through, request_id=b"id", **request)
            assert (answer.succeeded, answer.results[0].get.value, answer.results[1].delete.version) == (True, b"x", 2)
        resolve = kv_pb2.ResolveRequest(key=A, request_id=b"id", anchor=anchor)
        resolved = await cluster.nodes["a"].gateway.resolve(resolve, cluster.deadline)
        assert (resolved.succeeded, [each.version for each in resolved.results]) == (True, [0, 2])


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({}, "no comparison and no operation"),
        ({"then": [GET_A] * 500, "otherwise": [GET_A] * 501}, "this one has 1,001"),
        ({"then": [{"set": {"key": A, "value": bytes(MIB)}}] * 3}, "the transaction has 3,1"),
        ({"then": [{}]}, "is empty"),
        ({"then": [{"get": {}}]}, "the key is empty"),
        ({"when": [{"key": A}]}, "a condition is"),
        ({"then": [{"get": {"key": A, "consistency": 2}}]}, "no stale reads"),
        ({"otherwise": [{"delete": {"key": A, "request_id": b"id"}}]}, "only the whole transaction"),
        ({"when": [{"key": A, "relation": {"operand": "1"}}]}, "one of the operators"),
        ({"when": [{"key": A, "relation": {"operator": 1, "operand": '"a"'}}]}, "for text, name a field"),
        ({"when": [{"key": A, "relation": {"field": "a.", "operator": 1, "operand": "1"}}]}, "is not a path"),
        ({"when": [{"key": A, "relation": {"field": "a", "operator": 1, "operand": "null"}}]}, "have no order"),
        ({"when": [{"key": A, "relation": {"field": "a", "operator": 5, "operand": "[]"}}]}, "a JSON text, true"),
    ],
)
@virtual_time
async def test_an_invalid_transaction_is_refused(fields: Any, message: str) -> None:
    """Before anything is proposed."""
    async with small_cluster() as cluster:
        with pytest.raises(InvalidRequest, match=message):
            await transact(cluster, **fields)


@pytest.mark.parametrize("other", [B, b"elsewhere"], ids=["one partition", "two partitions"])
@virtual_time
async def test_resolve_does_not_call_a_refused_transaction_succeeded(other: bytes) -> None:
    async with small_cluster("a") as cluster:
        anchor = (await transact(cluster, then=[GET_A])).header.log_time_ms
        with pytest.raises(RingholdError, match="has changed nothing"):
            await transact(cluster, request_id=b"id", anchor=anchor, then=[SET_A, {"touch": {"key": other}}])
        resolve = kv_pb2.ResolveRequest(key=A, request_id=b"id", anchor=anchor)
        resolved = await cluster.nodes["a"].gateway.resolve(resolve, cluster.deadline)
        assert (resolved.outcome, resolved.HasField("succeeded")) == (kv_pb2.REQUEST_OUTCOME_APPLIED, True)
        assert (resolved.succeeded, resolved.results[-1].error.reason) == (False, "KEY_NOT_FOUND")
