"""Conditional mutations and increments through a gateway: responses, errors, retries and batches."""

import pytest
from support.small_cluster import SmallCluster, small_cluster
from support.virtual_time import virtual_time

from ringhold.api.errors import ConditionNotMet, Conflict, InvalidRequest, RingholdError
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.requests.leader_service import parse_proposed
from ringhold.node.state.statemachine.operations import Command, Condition, ConditionKind, encode_set

ABSENT = kv_pb2.Condition(absent=True)


def set_of(key: bytes, value: bytes, condition: kv_pb2.Condition | None = None, anchor: int = 0) -> kv_pb2.SetRequest:
    """With an anchor, the request has an id, so that it can be repeated."""
    return kv_pb2.SetRequest(
        key=key, value=value, condition=condition, anchor=anchor, request_id=b"id" if anchor else b""
    )


@pytest.mark.parametrize("owner", ["a", "b"])
@virtual_time
async def test_conditions_and_increments_on_any_node(owner: str) -> None:
    """Whether the gateway leads the partition or forwards the command."""
    async with small_cluster() as cluster:
        gateway, key, deadline = cluster.nodes["a"].gateway, cluster.key_at(owner), cluster.deadline
        assert (await gateway.mutate(set_of(key, b"1", ABSENT), deadline)).version == 1
        with pytest.raises(ConditionNotMet, match="the condition is not met: the key has version 1") as caught:
            await gateway.mutate(set_of(key, b"2", ABSENT), deadline)
        assert caught.value.current_version == 1
        assert int(caught.value.details["log_time_ms"]) > 0
        present = kv_pb2.Condition(version=1)
        number = await gateway.mutate(kv_pb2.IncrementRequest(key=key, delta=-3, condition=present), deadline)
        assert (number.number, number.version, number.header.topology_epoch) == (-2, 2, 1)
        with pytest.raises(ConditionNotMet):
            await gateway.mutate(kv_pb2.DeleteRequest(key=key, condition=present), deadline)
        assert (await gateway.get(kv_pb2.GetRequest(key=key), deadline)).value == b"-2"
        removed = await gateway.mutate(
            kv_pb2.DeleteRequest(key=key, condition=kv_pb2.Condition(present=True)), deadline
        )
        assert (removed.version, removed.existed) == (3, True)
        with pytest.raises(ConditionNotMet, match="there is no record under this key") as caught:
            await gateway.mutate(set_of(key, b"", present), deadline)
        assert caught.value.current_version == 0


@virtual_time
async def test_an_increment_of_text_is_refused() -> None:
    """The error names the reason. The record stays as it is."""
    async with small_cluster() as cluster:
        gateway, key = cluster.nodes["a"].gateway, cluster.key_at("b")
        for value, reason in ((b"x", "NOT_A_NUMBER"), (b"%d" % (2**63 - 1), "NUMBER_OUT_OF_RANGE")):
            await gateway.mutate(set_of(key, value), cluster.deadline)
            with pytest.raises(Conflict) as caught:
                await gateway.mutate(kv_pb2.IncrementRequest(key=key, delta=1), cluster.deadline)
            assert caught.value.reason == reason
            assert (await gateway.get(kv_pb2.GetRequest(key=key), cluster.deadline)).value == value


@pytest.mark.parametrize(
    "condition",
    [kv_pb2.Condition(), kv_pb2.Condition(absent=False), kv_pb2.Condition(present=False), kv_pb2.Condition(version=0)],
)
@virtual_time
async def test_a_condition_that_requires_nothing_is_invalid(condition: kv_pb2.Condition) -> None:
    """It may be one of a newer version, so it is not ignored. In a batch only its operation fails."""
    async with small_cluster() as cluster:
        gateway, key = cluster.nodes["a"].gateway, cluster.key_at("a")
        with pytest.raises(InvalidRequest) as caught:
            await gateway.mutate(set_of(key, b"v", condition), cluster.deadline)
        assert caught.value.reason == "CONDITION_INVALID"
        operations = [kv_pb2.Operation(set=set_of(key, b"v", each)) for each in (condition, None)]
        results = (await gateway.batch(kv_pb2.BatchRequest(operations=operations), cluster.deadline)).results
        assert (results[0].error.reason, results[1].set.version) == ("CONDITION_INVALID", 1)


@virtual_time
async def test_each_operation_of_a_batch_has_its_own_refusal() -> None:
    """The others take effect, in their order."""
    async with small_cluster() as cluster:
        partition = cluster.partitions_of("b")[0]
        one, other = (cluster.key_in(partition, number) for number in range(2))
        await cluster.nodes["a"].gateway.mutate(set_of(other, b"text"), cluster.deadline)
        operations = [
            kv_pb2.Operation(set=set_of(one, b"1", ABSENT)),
            kv_pb2.Operation(set=set_of(one, b"2", ABSENT)),
            kv_pb2.Operation(set=set_of(other, b"2", ABSENT)),
            kv_pb2.Operation(increment=kv_pb2.IncrementRequest(key=one, delta=4)),
            kv_pb2.Operation(increment=kv_pb2.IncrementRequest(key=other, delta=4)),
            kv_pb2.Operation(delete=kv_pb2.DeleteRequest(key=one, condition=kv_pb2.Condition(version=3))),
        ]
        answer = await cluster.nodes["a"].gateway.batch(kv_pb2.BatchRequest(operations=operations), cluster.deadline)
        found = [(each.error.reason, each.error.metadata.get("current_version", "")) for each in answer.results]
        assert found == [
            ("", ""),
            ("CONDITION_NOT_MET", "2"),
            ("CONDITION_NOT_MET", "1"),
            ("", ""),
            ("NOT_A_NUMBER", "1"),
            ("", ""),
        ]
        assert (answer.results[0].set.version, answer.results[5].delete.version) == (2, 4)
        increment = answer.results[3].increment
        assert (increment.number, increment.version, increment.header.partition) == (5, 3, partition)


async def results_of(cluster: SmallCluster, key: bytes, anchor: int) -> list[kv_pb2.MutationResult]:
    request = kv_pb2.ResolveRequest(request_id=b"id", anchor=anchor, key=key)
    answer = await cluster.nodes["a"].gateway.resolve(request, cluster.deadline)
    assert answer.outcome == kv_pb2.REQUEST_OUTCOME_APPLIED
    return list(answer.results)


@virtual_time
async def test_a_retry_through_another_gateway_returns_the_first_outcome() -> None:
    """A condition that was met is not checked again, nor is one that was not met. Resolve returns the same."""
    async with small_cluster() as cluster:
        gateways = [cluster.nodes[name].gateway for name in "ab"]
        met, refused, counted = (cluster.key_in(partition) for partition in cluster.partitions_of("b")[:3])
        first = await gateways[0].mutate(set_of(refused, b"v"), cluster.deadline)
        anchor = first.header.log_time_ms
        count = kv_pb2.IncrementRequest(key=counted, delta=7, request_id=b"id", anchor=anchor, condition=ABSENT)
        for gateway in gateways:
            assert (await gateway.mutate(set_of(met, b"v", ABSENT, anchor), cluster.deadline)).version == 1
            assert (await gateway.mutate(count, cluster.deadline)).number == 7
            with pytest.raises(ConditionNotMet) as caught:
                await gateway.mutate(set_of(refused, b"w", ABSENT, anchor), cluster.deadline)
            assert caught.value.current_version == 1
            for key in (met, refused, counted):
                await gateway.mutate(kv_pb2.DeleteRequest(key=key), cluster.deadline)
        assert await results_of(cluster, met, anchor) == [kv_pb2.MutationResult(version=1)]
        assert await results_of(cluster, counted, anchor) == [kv_pb2.MutationResult(version=1, number=7)]
        (result,) = await results_of(cluster, refused, anchor)
        assert (result.error.reason, result.error.metadata["current_version"]) == ("CONDITION_NOT_MET", "1")


def test_limits_hold_for_conditional_commands_of_other_nodes() -> None:
    """The condition does not hide the value and the index entries."""
    condition = Condition(ConditionKind.PRESENT)
    limits = Limits(value_bytes_max=3)
    parse_proposed(1, Command(b"id", 7, encode_set(b"k", b"123", condition=condition)).encode(), limits)
    too_large = [encode_set(b"k", b"1234", condition=condition), encode_set(b"k", b"", [("", b"x")], condition)]
    for operation in too_large:
        with pytest.raises(RingholdError):
            parse_proposed(1, Command(b"id", 7, operation).encode(), limits)
