"""The feature level holds in clusters with two releases, and the checks of such runs detect what would break it."""

from contextlib import nullcontext

import pytest
from simulation.workloads.activities import PreviousLevel
from simulation.workloads.mixed_run import run_mixed
from simulation.workloads.swarm import Draw
from simulation.workloads.workload import WorkloadSettings
from simulation.world.loop import holds_within
from simulation.world.patches import patched
from simulation.world.seams import method, used_by
from simulation.world.upgrades import OLD_LEVEL, RAISE, run_upgrade

from ringhold.node.cluster.membership.feature_levels import FeatureLevels
from ringhold.node.control.rebalance import cluster_upgrade
from ringhold.node.control.rebalance.node_admission import NodeAdmission
from ringhold.node.control.rebalance.rebalancer import CollectedPlacements
from ringhold.ring.topology import FEATURE_LEVEL

pytestmark = pytest.mark.long


async def start(simulator, releases, old=("n1",)):
    releases.choose = lambda machine: OLD_LEVEL if machine.name in old else FEATURE_LEVEL
    for machine in simulator.machines:
        machine.boot()
    await simulator.wait_until_healthy()


async def upgrade_first_node(simulator, releases):
    releases.choose = lambda machine: FEATURE_LEVEL
    await simulator.machines[0].stop()
    simulator.machines[0].boot()
    await simulator.wait_until_healthy()


async def requests_with_an_old_node(simulator, releases):
    await start(simulator, releases)
    await simulator.run_workload(WorkloadSettings(0.12, 10.0, may_fail=False), 1)
    assert not await simulator.membership.change_topology(RAISE)
    assert releases.level == OLD_LEVEL
    assert [machine.pinned_level for machine in simulator.machines] == [OLD_LEVEL] * 3


def test_one_old_node_keeps_the_level_down_and_all_nodes_free_to_go_back():
    result = run_upgrade(0, requests_with_an_old_node)
    assert not result.violations, result.describe()


def knows_the_level(machine):
    return machine.node.topology_store.topology.feature_level == FEATURE_LEVEL


async def upgrade_from_the_old_level(run):
    releases = PreviousLevel(run)
    await run.start()
    await run.work_before_faults()
    assert not any(map(knows_the_level, run.simulator.machines))
    await releases.upgrade()
    await run.work_under_faults()
    await run.work_after_faults()
    assert await holds_within(30, lambda: all(map(knows_the_level, run.simulator.machines)))
    await releases.stop()
    await run.finish()


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", [0, 1])
def test_the_features_of_the_old_level_work_while_the_level_is_raised(seed):
    features = "documents", "patches", "batches", "transactions", "unique_indexes", "filters", "planned_queries"
    result = run_mixed(Draw.only(seed, *features, "previous_level", faults_s=4), upgrade_from_the_old_level)
    assert not result.violations, result.describe()


async def node_goes_back_after_it_has_answered(simulator, releases):
    await start(simulator, releases)
    await upgrade_first_node(simulator, releases)
    releases.choose = lambda machine: OLD_LEVEL

    def going_back(pin):
        async def go_back_and_pin(self, nodes, level):
            machine = next(each for each in simulator.machines if each.node_id != self._node_id)
            machine.crash(0.0, silently=False)
            machine.boot()
            return await pin(self, nodes, level)

        return go_back_and_pin

    with patched(method(FeatureLevels.pin), going_back):
        await simulator.membership._try_change(RAISE)
    releases.check_members()
    assert simulator.history.violations or releases.level == OLD_LEVEL


async def old_node_joins_a_new_cluster(simulator, releases):
    await start(simulator, releases)
    await upgrade_first_node(simulator, releases)
    assert await simulator.membership.change_topology(RAISE)
    releases.choose = lambda machine: OLD_LEVEL
    await simulator.membership.join()
    joining = simulator.machines[-1]
    await holds_within(3, lambda: joining.is_ready)
    releases.check_members()
    if not simulator.history.violations:
        waiting_for = joining.node.membership.bootstrap.waiting_for
        assert f"feature level {FEATURE_LEVEL}: this node needs a newer release" in waiting_for
        assert any("node_admission_refused" in line for line in simulator.trace.lines)
        releases.upgrade_refused_nodes()
        await simulator.wait_until_healthy()


async def level_is_raised_while_a_node_is_admitted(simulator, releases):
    await start(simulator, releases)
    await upgrade_first_node(simulator, releases)
    releases.choose = lambda machine: OLD_LEVEL

    def raising(pin_new_members):
        async def pin_and_raise(self, topology, members):
            pinned = await pin_new_members(self, topology, members)
            if topology.feature_level == OLD_LEVEL:
                assert await simulator.membership.change_topology(RAISE)
            return pinned

        return pin_and_raise

    with patched(method(NodeAdmission._pin_new_members), raising):
        await simulator.membership.join()
        await holds_within(3, lambda: simulator.machines[-1].is_ready)
    releases.check_members()
    assert releases.level == FEATURE_LEVEL
    simulator.machines.pop().crash(0.0, silently=False)


def answers_are_trusted_without_a_pin():
    return patched(used_by(cluster_upgrade, cluster_upgrade.names_except), lambda _: lambda nodes, node_ids: "")


def admission_ignores_the_level():
    async def pin_nobody(self, topology, members):
        return members

    return patched(method(NodeAdmission._pin_new_members), lambda _: pin_nobody)


def admission_ignores_a_raised_level():
    def make(apply_members):
        return lambda self, members, _, topology: apply_members(self, members, CollectedPlacements(topology), topology)

    return patched(method(NodeAdmission._apply_members), make)


@pytest.mark.ci_variants(
    "node_goes_back_after_it_has_answered-answers_are_trusted_without_a_pin--product",
    "node_goes_back_after_it_has_answered-answers_are_trusted_without_a_pin--planted",
)
@pytest.mark.parametrize("is_planted", [False, True], ids=["product", "planted"])
@pytest.mark.parametrize(
    ("script", "bug", "violation"),
    [
        (node_goes_back_after_it_has_answered, answers_are_trusted_without_a_pin, "can run a release below"),
        (old_node_joins_a_new_cluster, admission_ignores_the_level, "can run a release below"),
        (level_is_raised_while_a_node_is_admitted, admission_ignores_a_raised_level, "can run a release below"),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_no_node_meets_a_level_that_it_lacks(script, bug, violation, is_planted):
    """Each script ends without a violation, and with one if the rule that it exercises is removed."""
    with bug() if is_planted else nullcontext():
        result = run_upgrade(0, script)
    if is_planted:
        assert any(violation in each for each in result.violations), result.violations
    else:
        assert not result.violations, result.describe()
