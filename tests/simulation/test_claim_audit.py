"""The scrub compares the entries of unique indexes with their claims, and `health` reports duplicates (P16)."""

import asyncio
from contextlib import contextmanager, suppress
from random import Random

import pytest
from simulation.test_index_builds import damage_on, settled, soon
from simulation.test_unique_builds import built, holder_of, numbered, store
from support.simulated_cluster import cluster
from support.virtual_time import pass_time, virtual_time

from ringhold.api.errors import DuplicateValue
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Claim
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.proto.ringhold.v1.indexes_pb2 import INDEX_STATE_FAILED, DropIndexRequest
from ringhold.node.control.indexes import claim_audit
from ringhold.node.state.statemachine.claims import StoredClaims
from ringhold.node.state.statemachine.steps import CANDIDATES_MAX

pytestmark = pytest.mark.long


@contextmanager
def claims_are_lost():
    """Leaves on all replicas what version 0.2.0 could leave: entries without their claims."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(StoredClaims, "store", lambda self, claim, staged: None)
        yield


async def store_without_claims(node, values):
    await pass_time(0.5)  # earlier writes store their claims after their responses
    with claims_are_lost():
        for key, value in values.items():
            await store(node, {key: value})
            await pass_time(0.5)  # until all replicas have finished the parts


async def problems_of(node):
    status = await node.administration.status.status(soon(node))
    return [(each.reason, each.message) for each in status.problems]


DUPLICATES = [("INDEX_HAS_DUPLICATES", "1 unique index has a value in more than one record: i")]


@virtual_time
async def test_a_missing_claim_is_restored():
    """Afterwards the value is protected again, and no second scrub finds anything."""
    async with cluster() as made:
        await built(node := made.node(0))
        await store(node, numbered(20))
        await store_without_claims(node, {b"unclaimed": "x"})
        assert await damage_on(node) == ["the record of b'unclaimed' has a value in unique index i without its claim"]
        assert await holder_of(node, "x") == b"unclaimed"
        assert (await damage_on(made.node(1)), await problems_of(node), node.scrubber.damage_found) == ([], [], 0)


@virtual_time
async def test_duplicates_are_reported_until_the_last_one_is_corrected(monkeypatch):
    """They are on different pages of one partition, and any node shows the report."""
    monkeypatch.setattr(claim_audit, "ENTRIES_MAX", 2)
    async with cluster() as made:
        await built(node := made.node(0))
        await store(node, {b"{p}%d" % number: f"v{number}" for number in range(6)})
        await store(node, {b"{p}first": "a", b"{p}last": "z"})
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(StoredClaims, "read", lambda self, entry, staged: Claim())
            await store_without_claims(node, {b"{p}first twin": "a", b"{p}last twin": "z"})
        assert sorted(await damage_on(node)) == [
            "the record of b'{p}first twin' has the same value in unique index i as b'{p}first'",
            "the record of b'{p}last twin' has the same value in unique index i as b'{p}last'",
        ]
        assert await problems_of(made.node(2)) == DUPLICATES
        await store(node, {b"{p}first": None})
        await pass_time(2 * claim_audit.RECHECK_S)
        assert (await problems_of(node), await holder_of(node, "a")) == (DUPLICATES, b"{p}first twin")
        await store(node, {b"{p}last twin": "other"})
        await pass_time(2 * claim_audit.RECHECK_S)
        assert (await problems_of(node), await damage_on(node)) == ([], [])


@virtual_time
async def test_more_duplicates_than_a_claim_can_name_are_found_and_a_drop_ends_the_report():
    """Nothing is deleted, and the value is refused to further records."""
    async with cluster(1) as made:
        await built(node := made.node(0))
        keys = [b"k%d" % number for number in range(CANDIDATES_MAX + 3)]
        await store_without_claims(node, dict.fromkeys(keys, "same"))
        await damage_on(node)
        assert len([each for each in await damage_on(node) if "has the same value" in each]) == len(keys)
        assert await holder_of(node, "same") in keys
        assert DUPLICATES[0] in await problems_of(node)
        await node.indexes.drop(DropIndexRequest(name="i"), soon(node))
        await pass_time(2 * claim_audit.RECHECK_S)
        assert DUPLICATES[0] not in await problems_of(node)


@pytest.mark.exhaustive
@virtual_time
async def test_values_that_move_during_a_scrub_are_no_finding():
    """A claim changes a moment after its record, and a follower is behind."""
    async with cluster() as made:
        await built(node := made.node(0))

        async def move_the_value():
            for number in range(30):
                await store(node, {b"k%d" % (number % 5): "x"})
                await store(node, {b"k%d" % (number % 5): None})

        moving = asyncio.ensure_future(move_the_value())
        while not moving.done():
            assert await damage_on(made.node(1)) == []
            await pass_time(0.003)
        moving.result()


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.exhaustive) for seed in range(1, 12))])
@virtual_time
async def test_indexes_that_fail_and_are_dropped_and_created_again_are_no_finding(monkeypatch, seed):
    """Records get the same values whenever no index refuses that, and some expire, while a node scrubs."""
    monkeypatch.setattr(claim_audit, "ENTRIES_MAX", 2)
    rng, keys = Random(seed), [b"k%d" % number for number in range(8)]
    async with cluster() as made:
        node = made.node(0)

        async def write():
            while True:
                value = b'{"a": "v%d"}' % rng.randrange(6)
                request = kv_pb2.SetRequest(key=rng.choice(keys), value=value, ttl_ms=rng.choice([0, 1_000]))
                with suppress(DuplicateValue):
                    await node.gateway.mutate(request, soon(node))
                await pass_time(0.1 * rng.random())

        async def change_the_index():
            for unique in (True, False, True):
                await store(node, {b"bad": {}})
                assert (await built(node, unique)).state == INDEX_STATE_FAILED
                await pass_time(rng.random())
                await built(node, unique)
                await store(node, dict.fromkeys([b"bad", *keys]))
                await built(node, unique)
                await pass_time(1 + rng.random())
                await node.indexes.drop(DropIndexRequest(name="i"), soon(node))
                await settled(node)

        writing, changing = asyncio.ensure_future(write()), asyncio.ensure_future(change_the_index())
        while not changing.done():
            scrubbed = made.node(rng.randrange(3))
            assert (await damage_on(scrubbed), scrubbed.scrubber.claims.indexes_with_duplicates) == ([], [])
            await pass_time(0.1 * rng.random())
        changing.result()
        assert writing.cancel()


@pytest.mark.exhaustive
@virtual_time
async def test_a_scrub_says_which_groups_it_could_not_compare():
    """Other nodes do not know the request, like those of version 0.2.0. With four nodes, some claims are remote."""
    async with cluster(4) as made:
        await built(node := made.node(0))
        await store(node, numbered(20))
        for number in (1, 2, 3):
            del made.node(number).peer_service.handlers["claims"]
        *_, last = [each async for each in node.scrubber.scrub(0)]
        assert (last.is_done, last.damage_found, last.groups_uncompared > 0) == (True, 0, True)
