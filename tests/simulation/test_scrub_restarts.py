"""A scrub keeps its position, its age and its duplicates when the node restarts."""

import pytest
from simulation.test_claim_audit import DUPLICATES, problems_of, store_without_claims
from simulation.test_index_builds import damage_on
from simulation.test_unique_builds import built, numbered, store
from simulation.world import machines
from support.damage import flip_bit
from support.scrubbing import steps_of
from support.simulated_cluster import cluster
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.node.cluster.scrub import group_checks, node_checks, scrubber
from ringhold.node.cluster.scrub.progress import SCRUB_KEY, ScrubRecord, Stage
from ringhold.node.cluster.scrub.sweep import Sweep
from ringhold.node.control.indexes import claim_audit
from ringhold.node.state.storage.keyspace import Kind

pytestmark = pytest.mark.long


async def restarted(made, down_s=0.0):
    (machine,) = made.machines
    machine.crash(0.0, silently=True)
    await pass_time(down_s)
    machine.boot()
    await eventually(lambda: machine.is_ready)
    return machine.node


def tagged(count):
    return {b"{p}" + key: value for key, value in numbered(count).items()}


@virtual_time
async def test_a_node_that_crashes_in_every_stage_is_verified(monkeypatch):
    """No process lives long enough for a single range, and half a range is not mistaken for missing rows."""
    monkeypatch.setattr(scrubber, "FIRST_PASS_DELAY_S", 0)
    monkeypatch.setattr(scrubber, "SAVE_INTERVAL_S", 0)
    monkeypatch.setattr(node_checks, "CHECKED_ROW_WORK", 4_096)
    monkeypatch.setattr(group_checks, "PORTION_ROWS_MAX", 8)
    monkeypatch.setattr(claim_audit, "ENTRIES_MAX", 8)
    monkeypatch.setattr(machines, "SCRUB_BYTES_PER_S", 0)
    async with cluster(1) as made:
        await built(made.node(0))
        await store(made.node(0), tagged(120))
        await store_without_claims(made.node(0), {b"{p}unclaimed": "z"})
        monkeypatch.setattr(machines, "SCRUB_BYTES_PER_S", 100_000)
        stages = set()

        def stored_stages():
            stored = made.machines[0].engine.get(SCRUB_KEY)
            running = stored and ScrubRecord.decode(stored).background
            return {running.position.stage} if running else set()

        for _ in range(60):
            node = await restarted(made)
            for _ in range(160):  # a short stage would otherwise be met only by chance
                await pass_time(0.005)
                if stored_stages() - stages:
                    break
            assert node.scrubber.damage_found == 0
            if node.scrubber.last_pass_age_s is not None:
                break
            stages |= stored_stages()
        assert node.scrubber.last_pass_age_s is not None
        assert stages == set(Stage)
        assert await damage_on(node) == [], "the missing claim was skipped"


@virtual_time
async def test_a_check_continues_after_any_slice_with_exactly_the_other_rows():
    async with cluster(1) as made:
        await built(node := made.node(0))
        await store(node, numbered(24))

        def slices(sweep):
            for step in steps_of(group_checks.check_group, made.machines[0].engine, sweep, 2):
                assert not step.findings
                yield step.records, Sweep.decode(sweep.encode())

        kinds = set()
        for group in node.groups.group_ids:
            whole = list(slices(Sweep(group)))
            for done, (_, sweep) in enumerate(whole, 1):
                kinds.update(sweep.kinds[:1])
                left = sum(records for records, _ in whole[done:])
                assert sum(records for records, _ in slices(sweep)) == left + 1  # the state is read again
        assert kinds >= {Kind.ROW, Kind.INDEX, Kind.CATALOG, Kind.CLAIM}


@pytest.mark.parametrize("bytes_per_s", [0, 100_000])
@virtual_time
async def test_the_age_runs_on_through_restarts(monkeypatch, bytes_per_s):
    """The alert needs that most for a node that has never completed a scrub."""
    monkeypatch.setattr(machines, "SCRUB_BYTES_PER_S", bytes_per_s)
    async with cluster(1) as made:
        for days in (1, 2):
            await pass_time(1)
            node = await restarted(made, 86_400)
            assert node.scrubber.unscrubbed_s == pytest.approx(days * 86_400, abs=30)
            assert node.scrubber.last_pass_age_s is None
        await damage_on(node)
        node = await restarted(made, 1_000)
        assert node.scrubber.last_pass_age_s == pytest.approx(1_000, abs=30)


def test_a_wall_clock_that_is_set_back_makes_no_scrub_younger():
    record = ScrubRecord(saved_at_ms=50_000, age_ms=7_000)
    assert [record.age_s(now_ms) for now_ms in (0, 50_000, 51_000)] == [7, 7, 8]


@virtual_time
async def test_a_damaged_record_of_the_scrub_is_reported_and_replaced():
    """By a scrub, or by the next start."""
    async with cluster(1) as made:
        await damage_on(node := made.node(0))
        flip_bit(made.machines[0].engine, SCRUB_KEY)
        assert [each.partition(":")[0] for each in await damage_on(node)] == ["the node's record scrub"]
        assert await damage_on(node) == []
        flip_bit(made.machines[0].engine, SCRUB_KEY)
        await made.machines[0].engine.sync()
        node = await restarted(made)
        assert (node.scrubber.damage_found, node.scrubber.last_pass_age_s) == (1, None)
        assert await damage_on(node) == []


@pytest.mark.exhaustive
@virtual_time
async def test_duplicates_stay_reported_until_they_are_corrected():
    """The scrub may not return to them for days."""
    async with cluster(1) as made:
        await built(node := made.node(0))
        await store_without_claims(node, {b"{p}one": "same", b"{p}two": "same"})
        await eventually(lambda: made.node(0).scrubber.last_pass_age_s, 2 * scrubber.FIRST_PASS_DELAY_S)
        await pass_time(1)
        for _ in range(2):
            node = await restarted(made)
            await pass_time(2 * claim_audit.RECHECK_S)
            assert DUPLICATES[0] in await problems_of(node)
        await store(node, {b"{p}two": None})
        await pass_time(2 * claim_audit.RECHECK_S)
        assert DUPLICATES[0] not in await problems_of(node)
