"""Whole simulated nodes die and return, and the cluster heals or says why it does not. See docs/operate/scale.md."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

import pytest
from simulation.workloads.workload import WorkloadSettings
from simulation.world.healing_cluster import HEAL_AFTER_S, LONG_ENOUGH_S, HealingCluster, run
from simulation.world.machines import DISK_RESERVE_BYTES
from simulation.world.simulator import Simulator, run_scenario
from support.virtual_time import pass_time

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2
from ringhold.ring.topology import FEATURE_LEVEL, NodeState

pytestmark = pytest.mark.long


def test_of_five_nodes_one_dies_the_cluster_heals_and_a_second_one_dies() -> None:
    """No request fails. Both have led the system group, which would have lost its majority without healing."""

    async def scenario(simulator: Simulator) -> None:
        cluster = HealingCluster(simulator)
        await cluster.start()
        first, second = (
            next(m for m in cluster.machines if m.node_id == each) for each in cluster.topology.system_voters[:2]
        )
        for client in simulator.clients:
            client.endpoints = tuple(each.grpc_address for each in cluster.machines if each not in (first, second))
        is_over = False
        settings = WorkloadSettings(0.3, 10.0, may_fail=False)
        working = asyncio.gather(*(client.run(settings, lambda: is_over) for client in simulator.clients[:3]))
        await pass_time(2)
        for machine in (first, second):
            machine.crash(1.0, silently=True)
            await cluster.wait_until_healed(machine.name)
            status = await cluster.status()
            assert (status.health, status.effective_replication_factor) == (cluster_pb2.CLUSTER_HEALTH_HEALTHY, 3)
            assert [problem.reason for problem in status.problems] == ["NODE_VACATED"]
        first.boot()
        second.boot()
        await simulator.wait_until_healthy()
        assert all(len(machine.node.groups.group_ids) >= 4 for machine in cluster.machines)
        is_over = True
        await working
        await simulator.read_all()

    result = run_scenario(scenario, 1, founders=5)
    assert not result.violations, result.describe()
    assert result.operations > 200


@pytest.mark.exhaustive
def test_a_flapping_node_causes_no_endless_moves() -> None:
    """It is down for long enough to be vacated, and then up for twice `heal_after_s`, again and again."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start()
        epochs = []
        for _ in range(5):
            cluster.kill("n4")
            await pass_time(LONG_ENOUGH_S)
            cluster.machine("n4").boot()
            await pass_time(3 * HEAL_AFTER_S)
            epochs.append(cluster.topology.epoch)
        assert len(set(epochs[1:])) == 1
        assert cluster.topology.healing.times_vacated == ((cluster.machine("n4").node_id, 2),)
        assert await cluster.waits() == {"RETURNING": ["n4"]}
        await cluster.change(recommission="n4")
        await cluster.simulator.wait_until_healthy()

    run(scenario, 4)


@pytest.mark.exhaustive
def test_time_is_neither_lost_with_the_system_leader_nor_gained_by_a_suspension() -> None:
    """All clocks jump by an hour, and the leader restarts twice within `heal_after_s`."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=20)
        dead = next(each for each in cluster.machines if each.node_id not in cluster.topology.system_voters)
        await dead.stop()
        began = asyncio.get_running_loop().time()
        await pass_time(3)
        for machine in cluster.machines:
            machine.clock.suspend(3_600)
        await pass_time(3)
        assert await cluster.waits() == {"NOT_DUE": [dead.name]}
        leader = cluster.system_leader
        for _ in range(2):
            await leader.stop()
            leader.boot()
            await pass_time(4)
        await cluster.wait_until(lambda: cluster.state(dead.name) is NodeState.VACATED)
        assert 17 < asyncio.get_running_loop().time() - began < 26

    run(scenario, 5)


@pytest.mark.exhaustive
def test_an_outage_of_the_network_does_not_count() -> None:
    """All nodes have missed each other for longer than `heal_after_s`, and one is found later than the others."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=20)
        network, names = cluster.simulator.network, [machine.name for machine in cluster.machines]
        ways = [(one, other) for one in names for other in names if one != other]
        for way in ways:
            network.block(*way)
        await pass_time(40)
        for way in ways:
            if "n4" not in way:
                network.heal(*way)
        await pass_time(15)
        assert await cluster.waits() == {"NOT_DUE": ["n4"]}
        await cluster.wait_until_healed("n4")
        network.heal_all()
        await cluster.simulator.wait_until_healthy()

    run(scenario, 4)


@pytest.mark.exhaustive
def test_a_node_that_returns_does_not_serve_its_old_replicas() -> None:
    """Not even to a stale read, in the seconds before it deletes them."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start()
        await cluster.write_records(16)
        await cluster.machine("n4").stop()
        await cluster.wait_until_healed("n4")
        await cluster.change(maintenance={"node": "n4", "on": True})
        clock = cluster.machine("n1").clock
        for number in range(16):
            request = kv_pb2.SetRequest(key=b"key:%d" % number, value=b"new")
            await cluster.run_on("n1", lambda node, r=request: node.gateway.mutate(r, clock.now() + 5))
        await pass_time(1)  # a stale read may go to a follower, which applies a write after the next heartbeat
        returned = cluster.machine("n4")
        returned.boot()
        await cluster.wait_until(lambda: returned.node.topology_store.topology.epoch == cluster.topology.epoch)
        await cluster.wait_until(lambda: returned.node.gateway.router.is_reachable(cluster.machine("n1").node_id))
        for number in range(16):
            get = kv_pb2.GetRequest(key=b"key:%d" % number, consistency=kv_pb2.CONSISTENCY_STALE)
            answer = await cluster.run_on("n4", lambda node, r=get: node.gateway.get(r, returned.clock.now() + 5))
            assert answer.value == b"new"
        assert returned.node.groups.group_ids, "the reads came too late to show anything"
        await cluster.wait_until(lambda: not returned.node.groups.group_ids)

    run(scenario, 4)


@pytest.mark.exhaustive
def test_a_node_returns_while_its_replicas_are_being_rebuilt() -> None:
    """It keeps those that have not moved, and gets the others back."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start()
        clock = cluster.machine("n1").clock
        for number in range(40):
            request = kv_pb2.SetRequest(key=b"large:%d" % number, value=b"." * 8_000)
            await cluster.run_on("n1", lambda node, r=request: node.gateway.mutate(r, clock.now() + 5))
        await cluster.write_records(16)
        cluster.kill("n4")
        await cluster.wait_until(lambda: cluster.state("n4") is NodeState.VACATED)
        cluster.machine("n4").boot()
        await cluster.wait_until(lambda: cluster.state("n4") is not NodeState.VACATED)
        assert any("n4" in cluster.nodes_holding(group) for group in cluster.topology.groups)
        await cluster.simulator.wait_until_healthy()
        assert cluster.state("n4") is NodeState.NORMAL
        await cluster.check_records(16, "n4")

    run(scenario, 4)


@pytest.mark.exhaustive
def test_the_processes_of_a_host_are_vacated_together_when_there_is_another_host() -> None:
    """With three hosts the cluster waits, and heals when a fourth one joins."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(["a", "b", "b", "c", "c"])
        cluster.kill("n4", "n5")
        await cluster.assert_waits("TOO_FEW_HOSTS", "n4", "n5")
        assert "HEALING_BLOCKED" in await cluster.problems()
        await cluster.join()
        await cluster.wait_until_healed("n4", "n5")
        assert cluster.simulator.trace.counts["node vacated"] == 1

    run(scenario, 5)


@pytest.mark.ci_variants("places0-dead0-TOO_FEW_NODES")
@pytest.mark.parametrize(
    ("places", "dead", "reason"),
    [
        (["a", "b", "c"], ["n3"], "TOO_FEW_NODES"),
        (["a:x", "b:y", "c:y", "d:z", "e:z"], ["n4", "n5"], "ZONE_SILENT"),
        (["a:x", "b:x", "c:y", "d:y", "e:z"], ["n5"], "ZONE_SILENT"),
    ],
)
def test_the_cluster_does_not_give_up_its_spread(places: list[str], dead: list[str], reason: str) -> None:
    """The status says why, and the cluster is healthy again when the nodes return."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(places)
        cluster.kill(*dead)
        await cluster.assert_waits(reason, *dead)
        for name in dead:
            cluster.machine(name).boot()
        await cluster.simulator.wait_until_healthy()
        await pass_time(2)
        assert not await cluster.waits()

    run(scenario, len(places))


@pytest.mark.exhaustive
def test_the_cluster_waits_while_many_nodes_are_silent_or_a_group_has_no_majority() -> None:
    """Two nodes of five are many. Two of one host are not, but some partition has needed them both."""

    def scenario_for(places: Sequence[str], reason: str) -> Callable[[HealingCluster], Awaitable[None]]:
        async def scenario(cluster: HealingCluster) -> None:
            await cluster.start(places)
            topology = cluster.topology
            pairs = [[a, b] for a in cluster.machines for b in cluster.machines if a.name < b.name]
            dead = next(
                [each.name for each in pair]
                for pair in pairs
                if not {each.node_id for each in pair} <= set(topology.system_voters)
                and any({each.node_id for each in pair} <= set(targets) for targets in topology.targets)
            )
            cluster.kill(*dead)
            await cluster.assert_waits(reason, *dead)
            cluster.machine(dead[0]).boot()
            await cluster.wait_until_healed(dead[1])

        return scenario

    run(scenario_for("abcde", "MANY_NODES_SILENT"), 5)
    run(scenario_for("aaaaa", "NO_LEADER"), 5)


@pytest.mark.exhaustive
def test_one_obstacle_after_the_other_keeps_a_node_from_being_vacated() -> None:
    """Healing is off, then the host is in maintenance, an upgrade is under way, and a disk is nearly full."""

    async def restart_n1(cluster: HealingCluster, level: int) -> None:
        machine = cluster.machine("n1")
        machine.environment.releases.choose = lambda _: level
        await machine.stop()
        machine.boot()
        await cluster.wait_until(lambda: machine.is_ready)

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        await cluster.write_records(40)
        cluster.kill("n4")
        await cluster.assert_waits("OFF", "n4")
        await cluster.change(maintenance={"host": "n4", "on": True})
        await cluster.change(heal_after_s=HEAL_AFTER_S)
        await cluster.assert_waits("MAINTENANCE", "n4")
        assert "HEALING_BLOCKED" not in await cluster.problems()
        await restart_n1(cluster, FEATURE_LEVEL + 1)
        await cluster.change(maintenance={"node": "n4", "on": False})
        await cluster.assert_waits("UPGRADE", "n4")
        device = cluster.machine("n2").device
        device.free_bytes = DISK_RESERVE_BYTES + 10
        await restart_n1(cluster, FEATURE_LEVEL)
        await cluster.assert_waits("NO_ROOM", "n4")
        device.free_bytes = device.total_bytes
        await cluster.wait_until_healed("n4")
        await cluster.check_records(40, "n2")

    run(scenario, 4)


@pytest.mark.exhaustive
def test_a_scale_down_waits_for_a_vacated_node_that_it_needs() -> None:
    """Of three remaining nodes one wants to leave, as a pod does. It serves until the dead one is replaced."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start()
        await cluster.write_records(16)
        cluster.kill("n2")
        await cluster.wait_until_healed("n2")
        with pytest.raises(RingholdError, match="node n2 is dead"):
            await cluster.change(recommission="n2")
        await cluster.run_on("n4", lambda node: node.rebalancing.decommission.decommission_self())
        await cluster.assert_waits("TOO_FEW_NODES", "n2")
        assert all(cluster.nodes_holding(group) == {"n1", "n3", "n4"} for group in cluster.topology.groups)
        await cluster.join("n2")
        await cluster.wait_until_settled()
        assert (cluster.state("n2"), cluster.state("n4")) == (NodeState.REMOVED, NodeState.REMOVED)
        await cluster.check_records(16, "n1")

    run(scenario, 4)
