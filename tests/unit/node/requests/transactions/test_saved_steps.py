"""Work that transactions and writes under a unique index leave out, and why their results stay the same (P16)."""

import asyncio
from typing import Any

import pytest
from support.small_cluster import PARTITIONS, REPLY_LOST, REQUEST_LOST, SmallCluster, small_cluster
from support.transacting import declare, lose, settled, states, transact, transfer, value
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.errors import DuplicateValue, RingholdError
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.requests.transactions.parts import AttemptParts
from ringhold.node.requests.transactions.plans import group_of_key
from ringhold.node.state.statemachine.parts import KEPT_ROW_BYTES_MAX
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.statemachine.transactions import Transactions
from ringhold.ring.topology import partition_of_group


def count_calls(monkeypatch: pytest.MonkeyPatch, owner: type, name: str) -> list[Any]:
    """The first argument of each call of a method from now on."""
    calls, original = [], getattr(owner, name)

    def counted(self: Any, first: Any, *others: Any) -> Any:
        calls.append(first)
        return original(self, first, *others)

    monkeypatch.setattr(owner, name, counted)
    return calls


async def accounts(cluster: SmallCluster) -> tuple[bytes, bytes]:
    keys = cluster.key_at("b"), cluster.key_at("c")
    await cluster.store(*(kv_pb2.SetRequest(key=key, value=b"10") for key in keys))
    return keys


@pytest.mark.parametrize(("has_patch", "trials"), [(False, 1), (True, 3)])
@virtual_time
async def test_only_the_leader_tries_a_part(monkeypatch, has_patch: bool, trials: int) -> None:
    """Unless it has a patch: one with another base must fail on all replicas."""
    async with small_cluster(replication_factor=3) as cluster:
        one, other = await accounts(cluster)
        tried = count_calls(monkeypatch, Transactions, "_try_branches")
        patch = {"patch": {"key": other, "merge": b"{}", "upsert": True}}
        then = [{"delete": {"key": one}}, {"delete": {"key": other}}]
        await transact(cluster, then=[*then, patch] if has_patch else then)
        await eventually(cluster.is_in_sync)
        assert len(tried) == trials


@pytest.mark.parametrize("size", [1, KEPT_ROW_BYTES_MAX])
@virtual_time
async def test_a_part_that_is_stored_with_its_report_is_finished(size: int, monkeypatch) -> None:
    """Level 2 stored parts so. A repeated prepare gets the stored report. The larger part is not kept in memory."""
    without_report = AttemptParts._command

    def with_report(*arguments):
        command = without_report(*arguments)
        command.step.prepare.stores_no_report = False
        return command

    monkeypatch.setattr(AttemptParts, "_command", with_report)
    async with small_cluster() as cluster:
        one, other = await accounts(cluster)
        lose(cluster, "prepare", REPLY_LOST, times=1)
        then = [{"delete": {"key": one}}, {"set": {"key": other, "value": b"x" * size}}]
        running = asyncio.create_task(transact(cluster, then=then))
        await eventually(lambda: any(state.prepared_parts for state in states(cluster)))
        await running
        assert [await value(cluster, key) for key in (one, other)] == [None, b"x" * size]
        assert cluster.nodes["a"].gateway.coordinator.repeated == 0


@virtual_time
async def test_a_repeated_prepare_reports_what_the_first_has_found() -> None:
    """A failed comparison and a refusal reach the decision, although the first report is lost and was not stored."""
    async with small_cluster() as cluster:
        one, other = await accounts(cluster)
        request = transfer(one, other) | {"when": [{"key": other, "value": b"11"}]}
        lose(cluster, "prepare", REPLY_LOST, times=1)
        assert not (await transact(cluster, **request)).succeeded
        lose(cluster, "prepare", REPLY_LOST, times=1)
        with pytest.raises(RingholdError) as caught:
            await transact(cluster, **transfer(one, other, 2**63 - 1) | {"when": []})
        assert caught.value.reason == "NUMBER_OUT_OF_RANGE"
        assert [await value(cluster, key) for key in (one, other)] == [b"10", b"10"]
        assert cluster.nodes["a"].gateway.coordinator.repeated == 0


@pytest.mark.long
@virtual_time
async def test_a_repeated_prepare_under_another_catalog_ends_the_attempt() -> None:
    """The next attempt derives the entry in the new unique index, and claims it."""
    async with small_cluster() as cluster:
        one, other = await accounts(cluster)
        lose(cluster, "prepare", REPLY_LOST, times=1)
        then = [{"delete": {"key": one}}, {"set": {"key": other, "value": b'{"e":"x"}'}}]
        running = asyncio.create_task(transact(cluster, then=then))
        await eventually(lambda: any(state.prepared_parts for state in states(cluster)))
        await declare(cluster)
        await running
        await settled(cluster)
        assert cluster.nodes["a"].gateway.coordinator.repeated == 1
        assert sum(state.claims for state in states(cluster)) == 1


@virtual_time
async def test_a_write_that_needs_a_claim_is_not_logged_in_vain(monkeypatch) -> None:
    """Its retry gets the stored outcome without an attempt, also after another record has taken the value."""
    async with small_cluster() as cluster:
        await declare(cluster)
        gateway, key, other = cluster.nodes["a"].gateway, cluster.key_at("b"), cluster.key_at("c")
        request = kv_pb2.SetRequest(key=key, value=b'{"e":"x"}', request_id=b"r", anchor=1)
        commands = count_calls(monkeypatch, RecordStateMachine, "_check_and_execute")
        first = await gateway.mutate(request, cluster.deadline)
        assert [each.step_kind for each in commands] == ["prepare", "decide"]
        with pytest.raises(DuplicateValue):
            await gateway.mutate(kv_pb2.SetRequest(key=other, value=request.value), cluster.deadline)
        await cluster.store(kv_pb2.SetRequest(key=key, value=b"{}"))
        await cluster.store(kv_pb2.SetRequest(key=other, value=request.value))
        decided = gateway.coordinator.decided
        assert (await gateway.mutate(request, cluster.deadline)).version == first.version
        assert gateway.coordinator.decided == decided


@pytest.mark.long
@virtual_time
async def test_the_next_leader_reports_a_locked_record_whose_ttl_has_passed() -> None:
    """It has only taken the locks of the part. Its report must describe the record that the finish will change."""
    async with small_cluster(replication_factor=3) as cluster:
        one, other = await accounts(cluster)
        await cluster.store(kv_pb2.SetRequest(key=other, value=b"10", ttl_ms=20))
        lose(cluster, "prepare", REPLY_LOST, times=1)
        request = transfer(one, other) | {"when": [{"key": other, "value": b"10"}]}
        request["then"].append({"get": {"key": other}})
        running = asyncio.create_task(transact(cluster, **request))
        group = group_of_key(other, PARTITIONS)
        await eventually(lambda: cluster.nodes["a"].groups.state_machine(group).state.prepared_parts)
        await pass_time(0.02)
        neighbour = cluster.key_in(partition_of_group(group), 1)
        await cluster.store(kv_pb2.SetRequest(key=neighbour))  # log time passes only with entries
        cluster.hang("c", REQUEST_LOST)
        response = await running
        assert response.succeeded
        assert (response.results[2].get.value, response.results[2].get.ttl_ms) == (b"11", 1)
        assert cluster.nodes["a"].gateway.coordinator.repeated == 0
