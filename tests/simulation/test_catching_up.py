"""When a node reports that another one may stop, and that one failure does not make all nodes deny it."""

import re
from math import inf

import pytest
from simulation.world.fault_free import FaultFreeCluster, run_without_faults
from simulation.world.machines import Machine
from simulation.world.network import Channel
from simulation.world.scripted import GROUP, ScriptedCluster, run_script
from support.virtual_time import pass_time

from ringhold.api.proto.ringhold.v1.cluster_pb2 import ClusterOperation
from ringhold.node.control.admin.catching_up import PATIENCE_S
from ringhold.node.control.admin.cluster_health import HEALTHY
from ringhold.node.control.admin.replica_survey import survey_replicas
from ringhold.node.state.raft.standing import LAG_S_MAX
from ringhold.ring.topology import SYSTEM_GROUP, NodeState

pytestmark = pytest.mark.long


def reason(machine: Machine) -> str:
    return machine.node.reason_not_caught_up()


async def all_catch_up(cluster: FaultFreeCluster) -> None:
    await cluster.wait_until(lambda: not any(reason(each) for each in cluster.machines if each.is_up))


def test_a_restarted_node_serves_before_it_has_caught_up() -> None:
    """Its peers stay caught up through the elections. Once it has caught up, the next node can stop."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        first, second, late = cluster.machines
        await all_catch_up(cluster)
        late.crash(0, silently=True)
        for _ in range(40):
            await pass_time(0.1)
            assert (reason(first), reason(second)) == ("", "")
        await cluster.write_records(10)
        for other in (first, second):
            cluster.simulator.network.block(other.name, late.name, Channel.RAFT)
        late.boot()
        await cluster.wait_until(lambda: late.is_ready)
        assert "replicas have not caught up" in reason(late)
        cluster.simulator.network.heal_all()
        await all_catch_up(cluster)
        await second.stop()
        await cluster.check_records(10, through=late.name)

    run_without_faults(scenario)


async def problems(cluster: FaultFreeCluster, gateway: Machine) -> dict[str, str]:
    status = await cluster.run_on(gateway.name, lambda node: node.administration.status.status(inf))
    assert (status.health == HEALTHY) == (not status.problems)
    return {each.reason: each.message for each in status.problems}


@pytest.mark.ci_variants("restart")
@pytest.mark.parametrize("absence", ["restart", "isolation", "blocked log"])
def test_the_cluster_is_degraded_until_a_returned_node_has_caught_up(absence: str) -> None:
    """Through every gateway, and also if nobody has asked the node while it was away."""

    async def script(cluster: ScriptedCluster) -> None:
        first, second, late = cluster.machines
        await all_catch_up(cluster)
        assert await problems(cluster, first) == {}
        if absence == "restart":
            late.crash(0, silently=False)
        elif absence == "isolation":
            cluster.isolate(late)
        else:
            cluster.isolate(late, Channel.RAFT)
        await pass_time(5)
        await cluster.client(first).set(b"missed")
        cluster.simulator.network.heal_all()
        cluster.block_to(late, Channel.RAFT)
        if absence == "restart":
            late.boot()
        await cluster.wait_until(lambda: late.is_ready)
        await pass_time(5)
        for gateway in (first, second, late):
            found = await problems(cluster, gateway)
            assert re.fullmatch(rf"1 node is catching up: {late.name} \(\d+ log entr\w+ behind\)", found["CATCHING_UP"])
            assert "2 of 3 replicas" in found["UNDER_REPLICATED"]
        assert (reason(first), reason(second)) == ("", "")
        assert reason(late)
        survey = await survey_replicas(cluster.topology, late.node.replication, late.node_id, late.clock)
        assert survey.under_replicated == cluster.topology.partitions
        await cluster.heal()
        await pass_time(5)
        assert await problems(cluster, first) == {}

    assert run_script(script).violations == []


def test_lag_on_all_nodes_makes_only_one_unready() -> None:
    """That pauses a rollout, and leaves the other nodes to the clients."""

    async def script(cluster: ScriptedCluster) -> None:
        await all_catch_up(cluster)
        for machine in cluster.machines:
            cluster.isolate(machine, Channel.RAFT)
        await cluster.leave_entry_uncommitted(cluster.leader_first()[0])
        await pass_time(10)
        reasons = [reason(each) for each in cluster.machines]
        assert all("fallen behind" in each for each in reasons), reasons
        await pass_time(1)  # less than the two failed probes that make a pod unready
        assert sum(bool(reason(each)) for each in cluster.machines) == 1
        await cluster.heal()
        await all_catch_up(cluster)

    assert run_script(script).violations == []


def test_a_node_that_is_cut_off_or_damaged_starts_over() -> None:
    """Neither concerns the other nodes."""

    async def script(cluster: ScriptedCluster) -> None:
        *others, follower = cluster.leader_first(GROUP)
        await all_catch_up(cluster)
        cluster.give_up_rows(follower)
        assert reason(follower) == "1 replica has not caught up"
        await all_catch_up(cluster)
        cluster.isolate(follower)
        await cluster.wait_until(lambda: reason(follower) == "it has no connection to other nodes")
        assert [reason(each) for each in others] == ["", ""]
        await cluster.heal()
        await all_catch_up(cluster)

    assert run_script(script).violations == []


@pytest.mark.exhaustive
def test_an_empty_node_waits_until_all_lost_replicas_are_rebuilt() -> None:
    """Also those that are rebuilt on other nodes, which stay caught up meanwhile."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.join()
        lost = await cluster.join()
        await cluster.wait_until_settled()
        await all_catch_up(cluster)
        lost.crash(0, silently=False)
        cluster.machines.remove(lost)
        others = list(cluster.machines)
        empty = await cluster.join(cluster.topology.node(lost.node_id).name)

        def has_caught_up() -> bool:
            assert not any(map(reason, others))
            return not reason(empty)

        await cluster.wait_until(has_caught_up)
        assert cluster.topology.node(lost.node_id).state is NodeState.REMOVED
        for group in cluster.topology.groups:
            leaders = [each.node.replication.replica_set.replicas.get(group) for each in cluster.machines]
            voters = [set(each.configuration.voting_nodes) for each in leaders if each and each.is_leader]
            assert all(len(each - {lost.node_id}) >= 3 for each in voters)

    run_without_faults(scenario)


@pytest.mark.exhaustive
def test_groups_without_a_majority_keep_no_node_waiting_forever() -> None:
    """After a restart without two of five nodes, the other groups must get clients again."""

    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.join()
        await cluster.join()
        await cluster.wait_until_settled()
        kept, *gone = cluster.topology.targets[0]
        (survivor,) = [each for each in cluster.machines if each.node_id == kept]
        for machine in cluster.machines:
            if machine is survivor or machine.node_id in gone:
                machine.crash(0, silently=False)
        survivor.boot()
        await cluster.wait_until(lambda: survivor.is_ready)
        assert "not caught up" in reason(survivor)
        await pass_time(PATIENCE_S / 2)
        assert "not caught up" in reason(survivor)
        await cluster.wait_until(lambda: not reason(survivor))

    run_without_faults(scenario)


@pytest.mark.ci_variants("step-system group")
@pytest.mark.parametrize("group", [pytest.param(GROUP, id="partition"), pytest.param(SYSTEM_GROUP, id="system group")])
@pytest.mark.parametrize("stuck_in", ["step", "take_committed"])
def test_a_voter_that_is_stuck_on_a_healthy_node_shows_in_status_and_metrics(group: int, stuck_in: str) -> None:
    """The voter ignores its leader, or it acknowledges entries and never applies them."""

    async def under_replicated(cluster: ScriptedCluster) -> tuple[int, bool]:
        """The maximum over all nodes, as in the alert."""
        surveys = [
            await survey_replicas(cluster.topology, each.node.replication, each.node_id, each.clock)
            for each in cluster.machines
        ]
        partitions = max(each.under_replicated for each in surveys)
        return partitions, any(each.is_system_group_under_replicated for each in surveys)

    async def write_to_both_groups(cluster: ScriptedCluster, gateway: Machine, number: int) -> None:
        await cluster.client(gateway).set(b"missed")
        await cluster.change_topology(ClusterOperation(heal_after_s=3_600 + number), through=gateway.name)

    async def script(cluster: ScriptedCluster) -> None:
        await all_catch_up(cluster)
        assert await under_replicated(cluster) == (0, False)
        leader, stuck, _ = cluster.leader_first(group)
        replica = stuck.node.replication.replica_set.replicas[group]
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(replica, stuck_in, lambda *_: None if stuck_in == "step" else [])
            await write_to_both_groups(cluster, leader, 1)
            await pass_time(LAG_S_MAX + 2)
            for gateway in (leader, stuck):
                assert stuck.name in (await problems(cluster, gateway))["CATCHING_UP"]
            assert await under_replicated(cluster) == ((0, True) if group == SYSTEM_GROUP else (1, False))
        await write_to_both_groups(cluster, leader, 2)
        await pass_time(LAG_S_MAX)
        assert await problems(cluster, leader) == {}
        assert await under_replicated(cluster) == (0, False)

    assert run_script(script).violations == []
