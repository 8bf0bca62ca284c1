"""A failed index refuses no write and is reported, and no index fails for an expired record."""

import pytest
from simulation.test_index_builds import create, damage_on, found, group_of, settled, soon
from simulation.test_unique_builds import built, holder_of, numbered, store
from support.simulated_cluster import cluster, put
from support.virtual_time import pass_time, virtual_time

from ringhold.api.errors import ChangeRefused, Conflict, InvalidRequest
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2
from ringhold.api.proto.ringhold.v1.indexes_pb2 import INDEX_STATE_BUILDING, INDEX_STATE_FAILED, INDEX_STATE_READY
from ringhold.node.cluster.replication.expiry import RecordExpiry
from ringhold.node.control.indexes import build_pace

pytestmark = pytest.mark.long

UNFIT = b'{"a": {}}'


async def problems_of(node):
    status = await node.administration.status.status(soon(node))
    assert status.health == cluster_pb2.CLUSTER_HEALTH_HEALTHY
    return [(each.reason, each.message.rpartition(": ")[2]) for each in status.problems]


@pytest.mark.ci_variants("False")
@pytest.mark.parametrize("unique", [False, True])
@virtual_time
async def test_a_failed_index_refuses_no_write_in_any_partition(unique):
    """Its next build finds all that was written meanwhile, also where the first one has succeeded."""
    async with cluster() as made:
        await store(node := made.node(0), values := numbered(20))
        await put(node, b"bad", UNFIT)
        assert (await built(node, unique)).state == INDEX_STATE_FAILED
        assert await problems_of(made.node(1)) == [("INDEX_FAILED", "'i'")]
        await store(node, dict.fromkeys(values, "same"))
        await store(node, {key: {"an": "object"} for key in values})
        for key in values:
            await node.gateway.mutate(kv_pb2.PatchRequest(key=key, merge=b'{"b": 1}'), soon(node))
        assert await damage_on(node) == []
        await store(node, {b"bad": None})
        assert (await built(node, unique)).records_failed == len(values)
        await store(node, {key: key.decode() for key in values})
        assert (await built(node, unique)).state == INDEX_STATE_READY
        assert [await found(node, key) for key in values] == [1] * len(values)
        assert (await problems_of(node), await damage_on(node)) == ([], [])
        with pytest.raises(InvalidRequest, match="is an object"):
            await put(node, b"bad", UNFIT)
        if unique:
            assert await holder_of(node, "k7") == b"k7"


@virtual_time
async def test_no_partition_answers_for_a_failed_index():
    """One in which the build has succeeded would miss the records that were written since."""
    async with cluster(1) as made:
        await put(node := made.node(0), b"bad", UNFIT)
        await built(node, unique=False)
        tag = next(key for key in numbered(20) if group_of(key) != group_of(b"bad"))
        query = kv_pb2.GetByIndexRequest(index="i", select={}, hash_tag=tag)
        with pytest.raises(Conflict, match="is FAILED"):
            await node.gateway.get_by_index(query, soon(node))


@virtual_time
async def test_a_program_that_polls_by_creating_the_index_again_sees_its_build_fail():
    """Each call starts the failed build again, so its report is never that of an earlier build."""
    async with cluster() as made:
        await store(node := made.node(0), numbered(20) | {b"bad": {}})
        await built(node, unique=False)
        await put(node, b"worse", UNFIT)
        index = await create(node)
        assert (index.state, [each.key for each in index.failures]) == (INDEX_STATE_FAILED, [b"bad", b"worse"])


@virtual_time
async def test_a_call_does_not_wait_for_a_long_build(monkeypatch):
    monkeypatch.setattr(build_pace, "STEP_RECORDS_MAX", 1)
    monkeypatch.setattr(build_pace, "PAUSE_S_MIN", build_pace.PAUSE_S_MAX)
    async with cluster(1) as made:
        await store(node := made.node(0), numbered(60) | {b"bad": {}})
        await built(node, unique=False)
        assert (await create(node)).state == INDEX_STATE_BUILDING


@pytest.fixture
def removal_is_behind(monkeypatch):
    monkeypatch.setattr(RecordExpiry, "has_work", lambda *_: False)


async def store_expired(node, count, **fields):
    sets = [{"set": {"key": b"{e}%d" % number, "ttl_ms": 1_000, **fields}} for number in range(count)]
    response = await node.gateway.batch(kv_pb2.BatchRequest(operations=sets), soon(node))
    assert not any(each.HasField("error") for each in response.results)
    await pass_time(2)


@pytest.mark.usefixtures("removal_is_behind")
@pytest.mark.parametrize("unique", [False, True])
@pytest.mark.parametrize(
    "fields",
    [{"value": UNFIT}, {"value": b'{"a": "x"}'}, {"indexes": [{"name": "i", "value": b"x"}]}],
    ids=["unfit", "duplicate", "explicit entry"],
)
@virtual_time
async def test_an_expired_record_fails_no_build(fields, unique):
    async with cluster(1) as made:
        await store(node := made.node(0), {b"live": "x"})
        await store_expired(node, 70, **fields)
        assert (await built(node, unique)).state == INDEX_STATE_READY
        assert (await found(node, b"x"), await damage_on(node)) == (1, [])


@pytest.mark.usefixtures("removal_is_behind")
@virtual_time
async def test_a_live_record_among_expired_ones_keeps_a_name_and_fails_a_build():
    async with cluster(1) as made:
        entries = [{"name": "i", "value": b"x"}]
        await store_expired(node := made.node(0), 40, value=UNFIT, indexes=entries)
        live = kv_pb2.SetRequest(key=b"{e}live", value=UNFIT, indexes=entries, ttl_ms=1_000_000)
        await node.gateway.mutate(live, soon(node))
        with pytest.raises(ChangeRefused, match=r"the record '\{e\}live'"):
            await create(node)
        await create(node, "other")
        assert [each.key for each in (await settled(node))[0].failures] == [b"{e}live"]
