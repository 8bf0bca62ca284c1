"""Writes under a unique index: which are refused, and when a value is free again (P16)."""

import asyncio
from contextlib import AsyncExitStack
from typing import Any

import pytest
from support.small_cluster import PARTITIONS, REQUEST_LOST, SmallCluster, small_cluster
from support.transacting import abandon, declare, lose, settled, states, steps_in, transact, value
from support.virtual_time import virtual_time

from ringhold.api.errors import DuplicateValue, RingholdError
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.requests.transactions import attempts
from ringhold.node.requests.transactions.claiming_writes import LARGE_COMMANDS_MAX, SMALL_COMMAND_CLAIMS_MAX
from ringhold.node.state.statemachine.operations import parse_command
from ringhold.node.state.storage.keyspace import PREFIX_BYTES, Kind, kind_range
from ringhold.ring.access import Permissions, Right
from ringhold.ring.topology import group_of_partition


def record(key: bytes, text: str, **others: Any) -> dict[str, Any]:
    return {"key": key, "value": b'{"e":"%b"}' % text.encode(), **others}


async def put(cluster: SmallCluster, key: bytes, text: str, through: str = "a", user: Any = None, **others: Any) -> Any:
    request = kv_pb2.SetRequest(**record(key, text, **others))
    return await cluster.nodes[through].gateway.mutate(request, cluster.deadline, user)


@pytest.mark.parametrize("partition", [0, 1])
@virtual_time
async def test_a_duplicate_is_refused_in_every_kind_of_write(partition: int) -> None:
    """The other key is named only to a user who may read it. Rewriting the holder is one command."""
    async with small_cluster() as cluster:
        await declare(cluster)
        gateway, holder, key = cluster.nodes["a"].gateway, cluster.key_in(0), cluster.key_in(partition, 1)
        await put(cluster, holder, "x")
        writes = [
            put(cluster, key, "x"),
            put(cluster, key, "x", return_previous=True),
            gateway.mutate(kv_pb2.PatchRequest(key=key, merge=b'{"e":"x"}', upsert=True), cluster.deadline),
            transact(cluster, then=[{"set": record(cluster.key_in(5), "y")}, {"set": record(key, "x")}]),
        ]
        for write in writes:
            with pytest.raises(DuplicateValue) as caught:
                await write
            assert (caught.value.index, caught.value.other_key) == ("by_e", holder)
        with pytest.raises(DuplicateValue, match="another record") as caught:
            await put(cluster, key, "x", user=Permissions("u", {Right.READ: (b"own/",)}))
        assert "other_key" not in caught.value.details
        decided = gateway.coordinator.decided
        await put(cluster, holder, "x")
        assert (await value(cluster, key), gateway.coordinator.decided) == (None, decided)
        await settled(cluster)
        assert sum(state.claims for state in states(cluster)) == 1


@pytest.mark.parametrize("partition", [0, 1])
@pytest.mark.parametrize("how", ["delete", "patch", "expiry"])
@virtual_time
async def test_a_value_is_free_again(how: str, partition: int) -> None:
    """After its record has lost it, another one can take it, and the first is then refused."""
    async with small_cluster() as cluster:
        await declare(cluster)
        gateway, holder, key = cluster.nodes["a"].gateway, cluster.key_in(0), cluster.key_in(partition, 1)
        await put(cluster, holder, "x", ttl_ms=5_000)
        if how == "expiry":
            await cluster.clock.sleep(5)
        else:
            freeing = {
                "delete": kv_pb2.DeleteRequest(key=holder),
                "patch": kv_pb2.PatchRequest(key=holder, merge=b'{"e":null}'),
            }
            await gateway.mutate(freeing[how], cluster.deadline)
        await put(cluster, key, "x")
        with pytest.raises(DuplicateValue):
            await put(cluster, holder, "x")


@pytest.mark.parametrize("partition", [0, 1])
@virtual_time
async def test_a_transaction_is_judged_by_its_end(partition: int) -> None:
    """Two records swap their values, but can't both take a new one."""
    async with small_cluster() as cluster:
        await declare(cluster)
        one, other = cluster.key_in(0), cluster.key_in(partition, 1)
        await put(cluster, one, "x")
        await put(cluster, other, "y")
        await transact(cluster, then=[{"set": record(one, "y")}, {"set": record(other, "x")}])
        with pytest.raises(DuplicateValue) as caught:
            await transact(cluster, then=[{"set": record(one, "z")}, {"set": record(other, "z")}])
        assert (caught.value.other_key, caught.value.details["operation"]) == (one, "1")
        for text, holder in (("x", other), ("y", one)):
            with pytest.raises(DuplicateValue) as caught:
                await put(cluster, b"third", text)
            assert caught.value.other_key == holder


async def commit_what_the_home_refuses_at_first(cluster: SmallCluster, key: bytes, text: str) -> None:
    """The patches of both branches are too much work together, and the home computes only one when it decides."""
    documents = [cluster.key_in(0, number) for number in range(1, 5)]
    for each in documents:
        await cluster.store(kv_pb2.SetRequest(key=each, value=b'{"text":"%b"}' % (b"x" * 900_000)))
    patches = [{"patch": {"key": each, "merge": b'{"seen":true}'}} for each in documents]
    await transact(
        cluster,
        when=[{"key": each, "condition": {"present": True}} for each in (documents[0], key)],
        then=patches[:3],
        otherwise=[patches[3], {"set": record(key, text)}],
    )


@pytest.mark.long
@virtual_time
async def test_a_branch_that_the_home_has_refused_stays_refused() -> None:
    """The gateway has taken no claims for it, so the value that it writes in another partition may be a duplicate."""
    async with small_cluster() as cluster:
        await declare(cluster)
        await put(cluster, cluster.key_in(2), "x")
        key = cluster.key_in(1)
        with pytest.raises(RingholdError) as caught:
            await commit_what_the_home_refuses_at_first(cluster, key, "x")
        assert caught.value.reason == "PATCHES_TOO_LARGE"
        assert await value(cluster, key) is None
        await settled(cluster)


@virtual_time
async def test_a_decision_lists_what_its_parts_gain() -> None:
    """The home rejects a decision unless each unique entry in that list has a grant."""
    async with small_cluster() as cluster:
        await declare(cluster)
        listed = []

        def note(_source: str, _target: str, request: Any) -> None:
            if "decide" in steps_in(request):
                listed.append(len(parse_command(request.propose.commands[0]).step.decide.then.gained))

        cluster.request_faults = note
        await transact(
            cluster, then=[{"delete": {"key": cluster.key_at("b")}}, {"set": record(cluster.key_at("c"), "x")}]
        )
        assert listed == [1]


@pytest.mark.long
@virtual_time
async def test_the_home_rejects_an_entry_of_a_part_that_has_no_grant(monkeypatch: pytest.MonkeyPatch) -> None:
    """The check does not rely on the gateway, which here takes no claims at all."""
    monkeypatch.setattr(attempts, "unique_changes", lambda *_, **__: ([], set()))
    async with small_cluster() as cluster:
        await declare(cluster)
        await put(cluster, cluster.key_in(2), "x")
        home, key = cluster.key_in(0), cluster.key_in(1)
        with pytest.raises(RingholdError, match="nothing was applied"):
            await transact(cluster, within_s=1, then=[{"set": {"key": home, "value": b"1"}}, {"set": record(key, "x")}])
        assert [await value(cluster, each) for each in (home, key)] == [None, None]
        await settled(cluster)


@virtual_time
async def test_the_operations_of_a_batch_fail_one_by_one() -> None:
    """One whose condition fails takes no value from the next, and a delete frees one for it."""
    async with small_cluster() as cluster:
        await declare(cluster)
        keys = [cluster.key_in(0, number) for number in range(6)]
        await put(cluster, keys[0], "old")
        await put(cluster, far := cluster.key_in(1), "far")
        operations = [
            {"set": record(keys[1], "new", condition={"present": True})},
            {"set": record(keys[2], "new")},
            {"set": record(keys[3], "new")},
            {"delete": {"key": keys[0]}},
            {"set": record(keys[4], "old")},
            {"set": record(keys[5], "far")},
        ]
        response = await cluster.nodes["a"].gateway.batch(kv_pb2.BatchRequest(operations=operations), cluster.deadline)
        reasons = [each.error.reason for each in response.results]
        assert reasons == ["CONDITION_NOT_MET", "", "DUPLICATE_VALUE", "", "", "DUPLICATE_VALUE"]
        for text, holder in (("new", keys[2]), ("old", keys[4]), ("far", far)):
            with pytest.raises(DuplicateValue) as caught:
                await put(cluster, b"third", text)
            assert caught.value.other_key == holder


@pytest.mark.parametrize("holder_at", ["elsewhere", "home", "batch"])
@pytest.mark.parametrize("kind", ["set", "patch"])
@virtual_time
async def test_a_patch_after_a_duplicate_changes_the_old_record(kind: str, holder_at: str) -> None:
    """The leader foresees the refusal, wherever the record is that has the value."""
    async with small_cluster() as cluster:
        await declare(cluster)
        key, holder = cluster.key_in(0), cluster.key_in(1 if holder_at == "elsewhere" else 0, 1)
        await put(cluster, key, "own")
        if holder_at != "batch":
            await put(cluster, holder, "x")
        duplicate = {"set": record(key, "x")} if kind == "set" else {"patch": {"key": key, "merge": b'{"e":"x"}'}}
        first = {"set": record(holder, "x")} if holder_at == "batch" else {"delete": {"key": cluster.key_in(0, 2)}}
        request = kv_pb2.BatchRequest(operations=[first, duplicate, {"patch": {"key": key, "merge": b'{"n":1}'}}])
        response = await cluster.nodes["a"].gateway.batch(request, cluster.deadline)
        assert [each.error.reason for each in response.results] == ["", "DUPLICATE_VALUE", ""]
        assert await value(cluster, key) == b'{"e":"own","n":1}'


@virtual_time
async def test_a_patch_after_a_freed_value_changes_the_new_record() -> None:
    """The leader expects no refusal if an earlier operation of the batch has removed the value from its holder."""
    async with small_cluster() as cluster:
        await declare(cluster)
        key, holder = cluster.key_in(0), cluster.key_in(0, 1)
        await put(cluster, holder, "x")
        taking = {"set": record(key, "x")}
        operations = [taking, {"delete": {"key": holder}}, taking, {"patch": {"key": key, "merge": b'{"n":1}'}}]
        response = await cluster.nodes["a"].gateway.batch(kv_pb2.BatchRequest(operations=operations), cluster.deadline)
        assert [each.error.reason for each in response.results] == ["DUPLICATE_VALUE", "", "", ""]
        assert await value(cluster, key) == b'{"e":"x","n":1}'


@virtual_time
async def test_batches_with_many_claims_take_turns() -> None:
    """One that gets no turn in time is refused without any effect, and a single write needs none."""
    async with small_cluster() as cluster:
        await declare(cluster)
        gateway = cluster.nodes["a"].gateway
        keys = [cluster.key_in(0, number) for number in range(SMALL_COMMAND_CLAIMS_MAX + 1)]
        request = kv_pb2.BatchRequest(operations=[{"set": record(key, str(at))} for at, key in enumerate(keys)])
        async with AsyncExitStack() as turns:
            for _ in range(LARGE_COMMANDS_MAX):
                await cluster.nodes["a"].requests.claiming_writes._large_commands.acquire(b"other")
                turns.callback(cluster.nodes["a"].requests.claiming_writes._large_commands.release, b"other")
            await put(cluster, cluster.key_in(1), "single")
            refused = await gateway.batch(request, cluster.deadline)
        assert {each.error.reason for each in refused.results} == {"OVERLOADED"}
        assert [await value(cluster, key) for key in keys] == [None] * len(keys)
        assert {each.error.reason for each in (await gateway.batch(request, cluster.deadline)).results} == {""}
        await settled(cluster)


@pytest.mark.long
@virtual_time
async def test_one_of_many_concurrent_writers_gets_a_value() -> None:
    """All others are refused, and none runs into its deadline."""
    async with small_cluster() as cluster:
        await declare(cluster)
        writes = [put(cluster, b"user/%d" % number, "x", "abc"[number % 3]) for number in range(16)]
        outcomes = await asyncio.gather(*writes, return_exceptions=True)
        assert sorted(type(each).__name__ for each in outcomes) == ["DuplicateValue"] * 15 + ["SetResponse"]
        await settled(cluster)


@virtual_time
async def test_the_value_of_a_dead_gateways_write_can_be_taken() -> None:
    """The lock of its claim ends like any other."""
    async with small_cluster() as cluster:
        await declare(cluster)
        lose(cluster, "decide", REQUEST_LOST)
        await abandon(cluster, asyncio.create_task(put(cluster, cluster.key_at("b"), "x")), "prepared_parts")
        await put(cluster, cluster.key_at("c"), "x", "c")


@pytest.mark.long
@virtual_time
async def test_only_void_claims_are_collected() -> None:
    """The value of the record that is left stays taken."""
    async with small_cluster() as cluster:
        await declare(cluster)
        for number in range(10):
            await put(cluster, b"user/%d" % number, str(number))
        for number in range(1, 10):
            await cluster.nodes["a"].gateway.mutate(kv_pb2.DeleteRequest(key=b"user/%d" % number), cluster.deadline)
        await settled(cluster)
        for partition in range(PARTITIONS):
            node, group = cluster.nodes[cluster.topology.targets[partition][0]], group_of_partition(partition)
            if rows := node.engine.scan(*kind_range(Kind.CLAIM, group), limit=100):
                entries = [key[PREFIX_BYTES:] for key, _ in rows]
                await node.requests.claiming_writes.collect_claims(group, entries, cluster.deadline)
        assert sum(state.claims for state in states(cluster)) == 1
        with pytest.raises(DuplicateValue):
            await put(cluster, b"other", "0")
