"""A stock client that retries as the guide says takes effect once, with and without request IDs (P2, P3, P6)."""

import asyncio

import pytest
from simulation.bugs.retry_bugs import write_retried_without_id
from simulation.workloads.mixed_run import MixedRun, run_mixed
from simulation.workloads.plain_workload import KEYS
from simulation.workloads.swarm import Draw
from simulation.workloads.workload import WorkloadSettings
from simulation.world.health import leader_of
from simulation.world.loop import wait_until
from simulation.world.machines import PARTITIONS
from support.virtual_time import pass_time

from ringhold.node.state.statemachine import anchor_notes
from ringhold.node.state.statemachine.dedupe import MINUTE_MS
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

pytestmark = pytest.mark.long

WITHOUT_IDS = ("plain_service", "retry_policy")
WITH_IDS = (*WITHOUT_IDS, "request_ids")


def overtaken_write(fault, may_fail):
    """A Set is applied, but its gateway hears nothing of it. Its value is read and replaced before the call ends."""

    async def script(run: MixedRun) -> None:
        await run.start()
        await run.simulator.wait_until_healthy()
        client, key = run.activities["plain_service"].clients[0], KEYS[0]
        leader = leader_of(group_of_partition(partition_of(key, PARTITIONS)), run.simulator.machines)
        gateway, third = (each for each in run.simulator.machines if each.node_id != leader.node_id)
        address = next(each.grpc_address for each in run.simulator.machines if each.node_id == leader.node_id)
        await client._get_value(gateway.grpc_address, 0.0, key)

        client._settings = WorkloadSettings(0.0, 10.0, may_fail=may_fail)
        for other in run.simulator.machines:
            run.simulator.network.block(other.name, gateway.name)
        first = asyncio.ensure_future(client._set(gateway.grpc_address, 0.0, key, b"a"))
        await wait_until(lambda: any(changed == key for changed, _ in run.ledgers.documents.values.values()))
        await client._get_value(address, 0.0, key)
        await client._set(address, 0.0, key, b"5")
        assert not first.done()
        if fault == "killed":
            gateway.crash(0.0, silently=False)
        await first
        await client._get_value(third.grpc_address, 0.0, key)
        await run.simulator._nemesis.heal()
        await run.simulator.wait_until_healthy()
        await run.finish()

    return script


@pytest.mark.parametrize("fault", ["killed", "cut off"])
@pytest.mark.parametrize("features", [WITHOUT_IDS, WITH_IDS], ids=["without IDs", "with IDs"])
def test_a_retry_does_not_undo_a_later_write(features, fault):
    """With an ID the call also succeeds."""
    script = overtaken_write(fault, may_fail=features is WITHOUT_IDS)
    assert run_mixed(Draw.only(0, *features, faults_s=0), script).violations == []


@pytest.mark.parametrize(("fault", "is_undone"), [("killed", True), ("cut off", False)])
def test_the_service_config_of_0_7_is_not_linearizable(fault, is_undone):
    """gRPC reports a broken connection as UNAVAILABLE, which no node can prevent."""
    with write_retried_without_id():
        result = run_mixed(Draw.only(0, *WITHOUT_IDS, faults_s=0), overtaken_write(fault, may_fail=True))
    is_found_by_the_checker = any(each.startswith(f"key {KEYS[0]!r}: ") for each in result.violations)
    assert is_found_by_the_checker == is_undone, result.violations


@pytest.mark.parametrize(
    ("features", "seed"),
    [
        pytest.param(features, seed, marks=() if (features, seed) == (WITH_IDS, 0) else pytest.mark.exhaustive)
        for seed in range(8)
        for features in (WITHOUT_IDS, WITH_IDS)
    ],
)
def test_retries_under_faults_while_a_period_ends(features, seed, monkeypatch):
    """A period lasts only a minute here."""
    monkeypatch.setattr(anchor_notes, "DEDUPE_WINDOW_MS", MINUTE_MS)
    found, find = [], anchor_notes.note_keys
    monkeypatch.setattr(
        "ringhold.node.state.statemachine.records.note_keys", lambda *given: found.append(1) or find(*given)
    )

    async def script(run: MixedRun) -> None:
        await run.start()
        await run.simulator.wait_until_healthy()
        await pass_time(max(0, 52 - asyncio.get_running_loop().time()))
        await run.work_under_faults()
        await run.work_after_faults()
        await run.finish()

    result = run_mixed(Draw.only(seed, *features, faults_s=12), script)
    assert not result.violations, result.describe()
    assert bool(found) == (features is WITH_IDS)


def suspended_during(write):
    """Each first attempt is on its way when all machines are suspended, a little later each time."""

    async def script(run: MixedRun) -> None:
        await run.start()
        simulator = run.simulator
        for after_ms in range(0, 12, 2):
            await simulator.wait_until_healthy()
            await asyncio.gather(write(run), simulator._nemesis._suspend(after_ms / 1000))
            await pass_time(2)
        await simulator.wait_until_healthy()
        await run.finish()

    return script


async def stock_sets(run):
    client = run.activities["plain_service"].clients[0]
    client._settings = WorkloadSettings(0.0, 10.0, may_fail=True)
    await asyncio.gather(*(client._set(client.endpoints[0], 0.0, key, b"a") for key in KEYS))


async def batches_with_ids(run):
    client = run.activities["documents"].clients[0]
    client._settings = WorkloadSettings(0.0, 10.0, may_fail=True)
    await asyncio.gather(*(client._write_batch() for _ in range(6)))


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("features", "write"), [(WITH_IDS, stock_sets), (("documents", "batches", "batch_ids"), batches_with_ids)]
)
def test_a_first_attempt_may_expire_during_a_suspension(features, write):
    """With a new anchor it could be applied twice, so the node refuses it. It must then have no effect."""
    result = run_mixed(Draw.only(0, *features, faults_s=0), suspended_during(write))
    assert result.violations == []
    assert result.counts["attempt expired during a suspension"]


@pytest.mark.exhaustive
def test_a_write_without_an_id_does_not_expire_during_a_suspension():
    result = run_mixed(Draw.only(0, *WITHOUT_IDS, faults_s=0), suspended_during(stock_sets))
    assert result.violations == []
    assert not result.counts["attempt expired during a suspension"]
