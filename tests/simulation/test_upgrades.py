"""The feature level holds in clusters with two releases, and the checks of such runs detect what would break it."""

import asyncio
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

from ringhold.api.errors import Unsupported
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Author
from ringhold.api.proto.ringhold.v1.auth_pb2 import ChangeAccessRequest
from ringhold.node.gateway import gateway
from ringhold.node.membership.feature_levels import FeatureLevels
from ringhold.node.rebalance import cluster_upgrade
from ringhold.node.rebalance.node_admission import NodeAdmission
from ringhold.node.rebalance.rebalancer import CollectedPlacements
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


async def new_operation_with_an_old_node(simulator, releases):
    await start(simulator, releases)
    reason = await releases.use_new_operation()
    if not simulator.history.violations:
        assert (releases.level, reason) == (OLD_LEVEL, "FEATURE_NOT_ENABLED")
        assert not await simulator.membership.change_topology(RAISE)
        assert [machine.pinned_level for machine in simulator.machines] == [OLD_LEVEL] * 3


async def requests_with_an_old_node(simulator, releases):
    await start(simulator, releases)
    await simulator.run_workload(WorkloadSettings(0.12, 10.0, may_fail=False), 1)


async def limits_wait_for_the_level(simulator, releases):
    async def put_role():
        machine = simulator.machines[1]
        request = ChangeAccessRequest(operations=[{"put_role": {"name": "slow", "requests_per_s_max": 5}}])
        change = machine.node.administration.access_commands.change_access(request, machine.clock.now() + 10)
        await machine.process.run(asyncio.ensure_future, change)

    await start(simulator, releases)
    with pytest.raises(Unsupported, match="ringhold cluster upgrade"):
        await put_role()
    sign_out = ChangeAccessRequest(operations=[{"end_session": {"token_id": "t", "id": bytes(16)}}])
    access = simulator.machines[1].node.administration.access_commands
    with pytest.raises(Unsupported, match="feature level 3"):
        await access.change_access(sign_out, 0, Author(user="u", token_id="t"))
    await upgrade_first_node(simulator, releases)
    assert await simulator.membership.change_topology(RAISE)
    await put_role()
    assert [machine.node.access_rules.roles[0].requests_per_s_max for machine in simulator.machines] == [5] * 3


def test_roles_get_limits_only_when_all_nodes_can_read_them():
    """Before, the error names the command that raises the level."""
    result = run_upgrade(0, limits_wait_for_the_level)
    assert not result.violations, result.describe()


async def transactions_wait_for_the_level(simulator, releases):
    await start(simulator, releases)
    assert await releases.transact_over_partitions() == "CROSS_PARTITION"
    await upgrade_first_node(simulator, releases)
    assert await releases.transact_over_partitions() == "CROSS_PARTITION"
    assert await simulator.membership.change_topology(RAISE)
    await simulator.wait_until_healthy()
    assert await holds_within(5, lambda: all(knows_the_level(each) for each in simulator.machines))
    assert await releases.transact_over_partitions() == "CONDITION_NOT_MET"
    assert await holds_within(5, lambda: not any(map(has_parts, simulator.machines)))  # aborted after the answer
    await simulator._wait_until_applied()


def has_parts(machine):
    machines = machine.node.replication.replica_set.state_machines.values()
    return any(each.state.prepared_parts for each in machines)


def knows_the_level(machine):
    return machine.node.topology_store.topology.feature_level == FEATURE_LEVEL


def test_transactions_over_partitions_begin_with_the_level():
    """No step reaches a node of the earlier release. Afterwards the partitions evaluate the transaction."""
    result = run_upgrade(0, transactions_wait_for_the_level)
    assert not result.violations, result.describe()


def has_surveyed(machine):
    groups = machine.node.groups
    states = [groups.state_machine(group).state for group in groups.group_ids]
    return all(state.survey == state.SURVEY_DONE for state in states if state.catalog_stamp)


async def upgrade_from_level_3(run):
    releases = PreviousLevel(run, level=3)
    await run.start()
    await run.work_before_faults()
    assert not any(map(knows_the_level, run.simulator.machines))
    assert not any(map(has_surveyed, run.simulator.machines))
    await releases.upgrade()
    await run.work_under_faults()
    await run.work_after_faults()
    assert await holds_within(30, lambda: all(map(knows_the_level, run.simulator.machines)))
    assert await holds_within(30, lambda: all(map(has_surveyed, run.simulator.machines)))
    await releases.stop()
    await run.finish()


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.exhaustive)])
def test_the_features_of_level_3_work_while_the_level_is_raised(seed):
    features = "documents", "patches", "batches", "transactions", "unique_indexes", "filters", "planned_queries"
    result = run_mixed(Draw.only(seed, *features, faults_s=4), upgrade_from_level_3)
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
    assert await releases.use_new_operation() == "CONDITION_NOT_MET"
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


def gateway_ignores_the_level():
    return patched(used_by(gateway, gateway.check_enabled), lambda _: lambda operations, level: None)


def owners_ignore_the_level():
    return patched(used_by(gateway, gateway.owner_at), lambda owner_at: lambda _, user: owner_at(FEATURE_LEVEL, user))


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
    "new_operation_with_an_old_node-gateway_ignores_the_level--product",
    "new_operation_with_an_old_node-gateway_ignores_the_level--planted",
    "requests_with_an_old_node-owners_ignore_the_level--product",
)
@pytest.mark.parametrize("is_planted", [False, True], ids=["product", "planted"])
@pytest.mark.parametrize(
    ("script", "bug", "violation"),
    [
        (new_operation_with_an_old_node, gateway_ignores_the_level, "is sent a command that its release lacks"),
        (requests_with_an_old_node, owners_ignore_the_level, "is sent a command that its release lacks"),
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
