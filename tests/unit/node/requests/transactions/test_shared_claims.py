"""The commands of a batch take their claims in one attempt, and end as they would alone (P16)."""

import asyncio
from collections import Counter
from collections.abc import Mapping
from typing import Any

import pytest
from support.small_cluster import PARTITIONS, REQUEST_LOST, SmallCluster, small_cluster
from support.transacting import declare, settled, states, steps_in, value
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.requests.transactions.claiming_writes import LARGE_COMMANDS_MAX
from ringhold.node.requests.transactions.claims import group_of_claim
from ringhold.node.requests.transactions.coordinator import STEP_S_MAX
from ringhold.node.requests.transactions.plans import CommitPlan, group_of_key
from ringhold.node.requests.transactions.shared_claims import SharedClaims, sharing_sets
from ringhold.node.state.statemachine.operations import Command, parse_command
from ringhold.node.state.statemachine.steps import GRANTS_MAX
from ringhold.node.state.storage.keyspace import escape

pytestmark = pytest.mark.long


def numbered(prefix: bytes, count: int = 40) -> dict[bytes, str]:
    return {b"%b%d" % (prefix, number): f"v{number}" for number in range(count)}


async def refused(cluster: SmallCluster, texts: Mapping[bytes, str], through: str = "a") -> dict[bytes, str]:
    """Write a batch. Returns the reason for each key that has failed."""
    sets = [{"set": {"key": key, "value": b'{"e":"%b"}' % text.encode()}} for key, text in texts.items()]
    response = await cluster.nodes[through].gateway.batch(kv_pb2.BatchRequest(operations=sets), cluster.deadline)
    return {key: each.error.reason for key, each in zip(texts, response.results, strict=True) if each.error.reason}


@virtual_time
async def test_a_partition_gets_one_part_with_the_claims_of_a_whole_batch() -> None:
    """Each of its values is taken afterwards."""
    async with small_cluster() as cluster:
        await declare(cluster)
        parts: Counter[int] = Counter()

        def note(_source: str, _target: str, request: Any) -> None:
            for group, encoded in zip(request.propose.groups, request.propose.commands, strict=True):
                if (step := parse_command(encoded).step) and step.prepare.claims:
                    parts[group] += 1

        cluster.request_faults = note
        assert await refused(cluster, numbered(b"k")) == {}
        assert set(parts.values()) == {1}
        assert await refused(cluster, numbered(b"late")) == dict.fromkeys(numbered(b"late"), "DUPLICATE_VALUE")
        await settled(cluster)
        assert sum(state.claims for state in states(cluster)) == len(numbered(b"k"))


@virtual_time
async def test_only_the_duplicates_of_a_batch_fail() -> None:
    """Their holder is in another partition, in their own, or in another command of the batch."""
    async with small_cluster() as cluster:
        await declare(cluster)
        key = cluster.key_in
        await refused(cluster, {key(0): "far", key(2): "near", key(3): "void"})
        await refused(cluster, {key(3): "other"})
        duplicates = {key(1, 1): "far", key(2, 1): "near"}
        twins = {key(4, 1): "twin", key(5, 1): "twin"}
        found = await refused(cluster, numbered(b"k") | duplicates | twins | {key(6, 1): "void"})
        (loser,) = found.keys() & twins.keys()
        assert found == dict.fromkeys([*duplicates, loser], "DUPLICATE_VALUE")
        late = {text.encode(): text for text in ("far", "near", "twin", "void")}
        assert await refused(cluster, late) == dict.fromkeys(late, "DUPLICATE_VALUE")
        await settled(cluster)


@virtual_time
async def test_a_command_of_a_batch_can_free_a_value_and_take_it() -> None:
    """The probe of the holder meets the lock of the batch itself."""
    async with small_cluster() as cluster:
        await declare(cluster)
        holder, heir = cluster.key_in(3), cluster.key_in(3, 1)
        await refused(cluster, {holder: "x"})
        assert await refused(cluster, numbered(b"k") | {holder: "y", heir: "x"}) == {}
        await settled(cluster)


@virtual_time
async def test_each_value_of_rival_batches_gets_one_record() -> None:
    """None runs into its deadline."""
    async with small_cluster() as cluster:
        await declare(cluster)
        batches = {node: numbered(node.encode(), 24) for node in "abc"}
        found = await asyncio.gather(*(refused(cluster, texts, node) for node, texts in batches.items()))
        assert Counter(reason for each in found for reason in each.values()) == {"DUPLICATE_VALUE": 48}
        stored = [text for texts in batches.values() for key, text in texts.items() if await value(cluster, key)]
        assert sorted(stored) == sorted(batches["a"].values())
        await settled(cluster)


@virtual_time
async def test_a_silent_node_fails_only_the_commands_that_need_it() -> None:
    """The others give up the shared attempt in time."""
    async with small_cluster() as cluster:
        await declare(cluster)
        silent = set(cluster.nodes["c"].groups.led_groups)
        by_need: dict[bool, list[str]] = {False: [], True: []}
        for text in map(str, range(200)):
            by_need[group_of_claim(escape(b"by_e") + escape(text.encode()), PARTITIONS) in silent].append(text)
        texts = {key: by_need[group_of_key(key, PARTITIONS) in silent].pop() for key in numbered(b"k")}
        cluster.request_faults = lambda _, target, request: (
            REQUEST_LOST if target == "c" and steps_in(request) else None
        )
        assert (await refused(cluster, texts)).keys() == {
            key for key in texts if group_of_key(key, PARTITIONS) in silent
        }


@virtual_time
async def test_slow_claims_stay_shared(monkeypatch: pytest.MonkeyPatch) -> None:
    """Running each command alone would multiply the work of nodes that are already slow."""
    prepare_claims = SharedClaims.prepare_claims

    async def prepare_slowly(*arguments: Any) -> Command:
        command = await prepare_claims(*arguments)
        await pass_time(2 * STEP_S_MAX)
        return command

    monkeypatch.setattr(SharedClaims, "prepare_claims", prepare_slowly)
    async with small_cluster() as cluster:
        await declare(cluster)
        gateway = cluster.nodes["a"].gateway
        sets = [{"set": {"key": key, "value": b'{"e":"%b"}' % key}} for key in numbered(b"k")]
        response = await gateway.batch(kv_pb2.BatchRequest(operations=sets), cluster.clock.now() + 10)
        assert not any(each.error.reason for each in response.results)
        assert gateway.coordinator.repeated == 0


@virtual_time
async def test_cancelled_batches_leave_no_locks_and_no_turns() -> None:
    """Their parts end before they are overdue."""
    async with small_cluster() as cluster:
        await declare(cluster)
        for _ in range(LARGE_COMMANDS_MAX):
            writing = asyncio.ensure_future(refused(cluster, numbered(b"k")))
            cluster.request_faults = lambda _, __, request, task=writing: (
                task.cancel() and None if "prepare" in steps_in(request) else None
            )
            await eventually(writing.cancelled)
            await cluster.clock.sleep(0.2)
            assert not any(state.prepared_parts for state in states(cluster))
        assert await refused(cluster, numbered(b"other")) == {}


@pytest.mark.parametrize(
    ("entries", "expected"),
    [
        ([range(1), range(1, 2)], [[0], [1]]),
        ([range(20), range(19, 40), range(40, 60)], [[0, 2], [1]]),
        ([range(at, at + GRANTS_MAX // 2) for at in range(0, 2 * GRANTS_MAX, GRANTS_MAX // 2)], [[0, 1], [2, 3]]),
        ([range(-20, 0), range(GRANTS_MAX + 1)], [[1], [0]]),
    ],
)
def test_commands_share_if_that_saves_steps_and_their_values_differ(entries: Any, expected: Any) -> None:
    """An attempt has at most as many claims as one command may."""
    wanted = [{b"%d" % number: [b"k"] for number in each} for each in entries]
    plans = [CommitPlan(home=1, command=Command(b"id"), keys=[b"k"], wanted_claims=each) for each in wanted]
    assert sharing_sets(plans, PARTITIONS) == expected
