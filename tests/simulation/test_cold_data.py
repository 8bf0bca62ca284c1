"""Reads that miss the cache overlap, and do not hold the event loop (P8). See docs/internals/storage.md."""

import asyncio
from math import inf

import pytest
from simulation.world.fault_free import run_without_faults
from support.memory_engine import ColdDisk, MemoryEngine
from support.virtual_time import pass_time

from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.state.storage import cold_reads

pytestmark = pytest.mark.long

READ_S = 0.001
KEYS = [b"key:%03d" % number for number in range(160)]


async def sets(node, value=b"new"):
    requests = [kv_pb2.SetRequest(key=key, value=value, indexes=[{"name": "i", "value": value}]) for key in KEYS]
    await asyncio.gather(*(node.gateway.mutate(each, node._clock.now() + 10) for each in requests))


async def gets(node, keys=KEYS, **options):
    requests = [kv_pb2.GetRequest(key=key, **options) for key in keys]
    answers = await asyncio.gather(*(node.gateway.get(each, node._clock.now() + 10) for each in requests))
    assert {answer.value for answer in answers} == {b"{}"}


async def stale_gets(node):
    await gets(node, consistency=kv_pb2.CONSISTENCY_STALE)


async def page(node, **options):
    query = kv_pb2.GetByIndexRequest(index="i", equals=b"{}", limit=1_000, with_records=True, **options)
    assert len((await node.gateway.get_by_index(query, node._clock.now() + 10)).matches) == len(KEYS)


async def filtered_page(node):
    await page(node, filter=b'{"a": {"$exists": false}}')


async def with_cold_records(cluster):
    await cluster.run_on("n1", lambda node: sets(node, b"{}"))
    await pass_time(1)
    return [machine.empty_cache(10_000, READ_S) for machine in cluster.machines]


@pytest.fixture(autouse=True)
def whole_pages_and_no_scrub(monkeypatch):
    monkeypatch.setattr("simulation.world.simulator.Limits", lambda **_: Limits())
    monkeypatch.setattr("simulation.world.machines.SCRUB_BYTES_PER_S", 0)


def measured(work):
    """The virtual time of the work, and the reads for which the event loops have waited, also those of followers."""
    results = []

    async def scenario(cluster):
        disks, now = await with_cold_records(cluster), asyncio.get_running_loop().time
        began_at = now()
        await cluster.run_on("n1", work)
        results.append(now() - began_at)
        await pass_time(1)
        results.append(sum(disk.blocking_reads for disk in disks))

    run_without_faults(scenario)
    return results


@pytest.mark.ci_variants("gets-1", "filtered_page-1")
@pytest.mark.parametrize(
    ("work", "reads_per_key"), [(gets, 1), (stale_gets, 1), (page, 1), (filtered_page, 1), (sets, 3 * 4)]
)
def test_only_probes_hold_the_loop(work, reads_per_key, monkeypatch):
    """On each replica, a Set needs its outcome, its record, and two index rows."""
    took_s, blocking_reads = measured(work)
    monkeypatch.setattr(cold_reads, "SLOW_READ_S", inf)
    unwarmed_s, unwarmed_reads = measured(work)
    assert unwarmed_reads >= reads_per_key * len(KEYS)
    assert blocking_reads <= 30
    assert took_s < unwarmed_s / 3


def test_warming_ends_when_reads_are_fast_again():
    """A single slow read does not start it again."""

    async def scenario(cluster):
        disk, *_ = await with_cold_records(cluster)
        state = cluster.node("n1").gateway.router.groups.cold_gets

        async def get(keys):
            await pass_time(0.1)
            await cluster.run_on("n1", lambda node: gets(node, keys, consistency=kv_pb2.CONSISTENCY_STALE))

        await get(KEYS[1:])
        assert state.is_cold
        for _ in range(cold_reads.SCORE_MAX):
            await get(KEYS[-1:])
        assert not state.is_cold
        before = disk.blocking_reads
        await get(KEYS[:1])
        assert (state.is_cold, disk.blocking_reads) == (False, before + 1)

    run_without_faults(scenario)


def test_warming_ends_within_one_pause_of_the_threads():
    """While they are busy, a probe of a cached row waits for the interpreter lock, and so looks cold."""
    waits, engine = [], MemoryEngine()
    engine.disk = ColdDisk(read_s=READ_S, cached_keys=len(KEYS), block=waits.append)
    state = cold_reads.ColdReadDetector(engine=engine, now=lambda: sum(waits))
    assert state.cold_keys(KEYS)
    engine.get_many(KEYS)
    waits.append(cold_reads.PROBE_INTERVAL_S_MAX)
    assert state.cold_keys(KEYS), "one cached batch says little about the next"
    for key in KEYS[: cold_reads.SCORE_MAX]:
        state.cold_keys([key])
        state.cold_keys([])  # a Get asks again, when the row cache has the probed key
    assert not state.is_cold
