"""A long batch that is repeated under the caller's id applies each write once, despite unique indexes and crashes."""

import asyncio
import json
from functools import partial

import pytest
from model.cluster import client_of
from model.crashing_cluster import crashing_cluster
from simulation.world.loop import holds_within
from support.virtual_time import virtual_time

from ringhold import Get, Patch, RingholdError
from ringhold.node.requests.gateway import batches

pytestmark = pytest.mark.long

WRITES = [Patch(f"{{n}}{number}", {"u": number}, add={"applied": 1}, upsert=True) for number in range(98)]
READS = [Get("n")] * 903
OPERATIONS = [*WRITES[:97], *READS, WRITES[97]]
"""All are in one partition. The first chunk has two commands, and the second chunk has one."""


async def send(client, operations):
    """The version or the reason of failure of each write."""
    results = await client.batch(operations, request_id=b"id", raise_on_error=False)
    written = [result for each, result in zip(operations, results, strict=True) if isinstance(each, Patch)]
    return [getattr(each, "reason", each) for each in written]


async def check_other_lists_are_refused(client, versions):
    assert await send(client, WRITES) == ["REQUEST_ID_REUSED"] * 98
    with pytest.raises(RingholdError) as refused:
        await send(client, [*READS, *WRITES])
    assert refused.value.reason == "REQUEST_ID_REUSED"
    changed = Patch(WRITES[97].key, {"u": "changed"}, add={"applied": 1}, upsert=True)
    assert await send(client, [*OPERATIONS[:-1], changed]) == [*versions[:97], "REQUEST_ID_REUSED"]


async def check_applied_once(client, writes, versions):
    records = await client.get_many([each.key for each in writes])
    assert [json.loads(each.value) for each in records] == [{**each.merge, "applied": 1} for each in writes]
    assert [each.version for each in records] == versions


@virtual_time
async def test_repeats_keep_the_outcomes_that_a_unique_index_gave():
    """A write stays refused after its value has become free, and refused writes take no value."""
    async with client_of() as client:
        await client.create_index("u", fields=["u"], unique=True)
        await client.set("holder", '{"u": 0}')
        versions = await send(client, OPERATIONS)
        assert versions[0] == "DUPLICATE_VALUE"
        await client.delete("holder")
        await check_other_lists_are_refused(client, versions)
        assert await send(client, OPERATIONS) == versions
        await check_applied_once(client, WRITES[1:], versions[1:])
        await client.set("first", '{"u": 0}')
        await client.set("second", '{"u": "changed"}')
        assert await client.count_matches("u", 97) == 1


def crash_at_second_command(leader, monkeypatch):
    """The first command of the chunk is applied by then."""
    outcome_of_followers = batches.outcome_of_followers

    def before_followers(first):
        if leader.is_up:
            leader.process.on_countdown = partial(leader.crash, 1.0, silently=False)
            leader.process.countdown = 1
        return outcome_of_followers(first)

    monkeypatch.setattr(batches, "outcome_of_followers", before_followers)


@pytest.mark.ci_variants("first-leader-True")
@pytest.mark.parametrize(
    ("moment", "gateway", "is_unique"),
    [
        ("first", "leader", True),
        ("first", "follower", False),
        ("between", "leader", False),
        ("repeat", "follower", True),
    ],
)
@virtual_time
async def test_repeats_apply_nothing_twice_if_the_leader_crashes(moment, gateway, is_unique, monkeypatch):
    async with crashing_cluster() as cluster:
        leader, follower, _ = cluster.leader_first(b"n")
        if gateway == "follower":
            cluster.gateway = follower
        async with cluster.client() as client:
            await client.create_index("u", fields=["u"], unique=is_unique)
            if moment == "first":
                crash_at_second_command(leader, monkeypatch)
            versions = await send(client, OPERATIONS)
            assert leader.is_up == (moment != "first")
            if moment == "between":
                leader.crash(1.0, silently=False)
                await check_other_lists_are_refused(client, versions)
            if moment == "repeat":
                crash_at_second_command(leader, monkeypatch)
            assert await send(client, OPERATIONS) == versions
            assert not leader.is_up
            await check_other_lists_are_refused(client, versions)
            await check_applied_once(client, WRITES, versions)


@virtual_time
async def test_a_repeat_completes_a_batch_that_was_cancelled_after_a_crash(monkeypatch):
    async with crashing_cluster() as cluster, cluster.client() as client:
        await client.create_index("u", fields=["u"], unique=True)
        leader, *_ = cluster.leader_first(b"n")
        crash_at_second_command(leader, monkeypatch)
        first = asyncio.create_task(send(client, OPERATIONS))
        assert await holds_within(5, lambda: not leader.is_up)
        assert first.cancel()
        assert await send(client, WRITES) == ["REQUEST_ID_REUSED"] * 98
        assert await client.count() in (96, 97)
        await check_applied_once(client, WRITES, await send(client, OPERATIONS))
