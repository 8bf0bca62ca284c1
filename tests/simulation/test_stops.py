"""Nodes that get SIGTERM keep the quorums if they are set to wait, and otherwise warn."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

import pytest
from simulation.world import seams
from simulation.world.healing_cluster import HealingCluster, run
from simulation.world.loop import holds_within
from simulation.world.machines import Machine
from simulation.world.network import Channel
from simulation.world.patches import patched
from support.virtual_time import pass_time

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import STOP_PHASE_UNSPECIFIED
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.base.shutdown.policy import StopAction
from ringhold.node.base.shutdown.shutdown import FixedPolicy, Shutdown, StopSignals
from ringhold.node.control.admin import stop_guard

pytestmark = pytest.mark.long

AT_ONCE_S = 2.0
"""Enough for a check and a drain."""


@dataclass
class Stop:
    """A SIGTERM to a machine's node, with the warnings about it and the nodes that each of them names."""

    machine: Machine
    action: StopAction = StopAction.WAIT
    signals: StopSignals = field(default_factory=StopSignals)
    warnings: list[tuple[str, str]] = field(default_factory=list)

    def __post_init__(self) -> None:
        machine, node = self.machine, self.machine.node
        self._process = machine.process
        self._decided = asyncio.Event()
        self._exit = asyncio.ensure_future(self._exit_when_decided())
        machine.on_warning = self._note
        shutdown = Shutdown(
            signals=self.signals,
            policy=FixedPolicy(self.action),
            decommission=node.rebalancing.decommission,
            guard=node.stop_guard,
            clock=machine.clock,
            supervisor=node.supervisor,
            warn=lambda event, /, **figures: self._note(event, figures),
            publish=lambda _: self._decided.set(),
            outlasts_refusal=False,
        )
        self._process.run(shutdown.start)
        self._process.run(self.signals.terminate)

    @property
    def has_ended(self) -> bool:
        return self._exit.done()

    async def _exit_when_decided(self) -> None:
        await self._decided.wait()
        await self.machine.stop()

    def _note(self, event: str, figures: dict) -> None:
        if event.startswith("stop_"):
            self.warnings.append((event, figures["missing"]))


async def assert_end_at_once(*stops: Stop) -> None:
    assert await holds_within(AT_ONCE_S, lambda: all(stop.has_ended for stop in stops))


async def assert_serves(cluster: HealingCluster, gateway: Machine) -> None:
    """For longer than a drain takes, and in all partitions."""
    for number in range(30):
        await cluster.call_through(gateway, kv_pb2.SetRequest(key=b"key:%d" % number, value=b"v"))
        await pass_time(0.1)


def run_started(scenario: Callable[[HealingCluster], Awaitable[None]], nodes: int = 3) -> None:
    async def started(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        await scenario(cluster)

    run(started, nodes)


async def stop_beside_a_dead_node(cluster: HealingCluster) -> None:
    staying, stopping, dead = cluster.machines
    cluster.kill(dead.name)
    stop = Stop(stopping)  # before any node has noticed the death
    await assert_serves(cluster, staying)
    assert (stop.has_ended, stop.warnings) == (False, [("stop_waits_for_quorum", dead.name)])
    dead.boot()
    assert await holds_within(10, lambda: stop.has_ended)
    await assert_serves(cluster, staying)
    assert stop.warnings == [("stop_waits_for_quorum", dead.name)]


async def stop_two_nodes_together(cluster: HealingCluster) -> None:
    staying, *others = cluster.machines
    stops = [Stop(each) for each in others]
    await assert_serves(cluster, staying)
    second, first = sorted(stops, key=lambda stop: stop.has_ended)
    assert (first.has_ended, first.warnings) == (True, [])
    assert (second.has_ended, second.warnings) == (False, [("stop_waits_for_quorum", first.machine.name)])
    first.machine.boot()
    assert await holds_within(10, lambda: second.has_ended)


def test_a_node_serves_until_a_dead_one_is_back() -> None:
    run_started(stop_beside_a_dead_node)


def test_of_two_nodes_that_are_signalled_together_one_waits() -> None:
    run_started(stop_two_nodes_together)


@pytest.mark.parametrize(
    ("scenario", "seam", "bug"),
    [
        (stop_beside_a_dead_node, seams.STOP_PEER_IS_WORKING, lambda peer, group: peer.can_vote(group)),
        (stop_two_nodes_together, seams.STOP_GUARD_PHASE, lambda guard: STOP_PHASE_UNSPECIFIED),
    ],
    ids=["a silent node counts as working", "a check is not announced"],
)
def test_a_planted_bug_costs_the_quorum(scenario, seam, bug) -> None:
    with patched(seam, lambda _: bug), pytest.raises(RingholdError, match="cut off"):
        run_started(scenario)


def test_a_rolling_restart_neither_waits_nor_warns() -> None:
    async def scenario(cluster: HealingCluster) -> None:
        for machine in cluster.machines:
            stop = Stop(machine)
            await assert_end_at_once(stop)
            assert stop.warnings == []
            machine.boot()
            await cluster.wait_until(lambda machine=machine: not machine.node.reason_not_caught_up())

    run_started(scenario)


def test_a_whole_cluster_stops_at_once() -> None:
    async def scenario(cluster: HealingCluster) -> None:
        stops = [Stop(machine) for machine in cluster.machines]
        await assert_end_at_once(*stops)
        assert [stop.warnings for stop in stops] == [[]] * 3

    run_started(scenario)


@pytest.mark.parametrize(("later_s", "do_wait"), [(1, False), (4, True)])
def test_a_node_that_left_long_ago_is_no_part_of_a_whole_stop(monkeypatch, later_s: int, do_wait: bool) -> None:
    """The pod of a stuck rollout has left like that."""
    monkeypatch.setattr(stop_guard, "TOGETHER_S_MAX", 3.0, raising=False)

    async def scenario(cluster: HealingCluster) -> None:
        *survivors, away = cluster.machines
        await assert_end_at_once(Stop(away))
        await pass_time(later_s)
        stops = [Stop(machine) for machine in survivors]
        await pass_time(AT_ONCE_S)
        assert [stop.has_ended for stop in stops] == [not do_wait] * 2
        assert [stop.warnings for stop in stops] == [[("stop_waits_for_quorum", away.name)] * do_wait] * 2

    run_started(scenario)


def test_without_the_wait_only_the_stop_that_costs_the_quorum_warns() -> None:
    """The nodes are stopped one by one. The last one has no quorum to lose."""

    async def scenario(cluster: HealingCluster) -> None:
        warnings = []
        for machine in cluster.machines:
            stop = Stop(machine, StopAction.RESTART)
            await assert_end_at_once(stop)
            warnings.append(stop.warnings)
        assert warnings == [[], [("stop_costs_quorum", "n1")], []]

    run_started(scenario)


@pytest.mark.parametrize("does_last_follow", [True, False])
def test_two_nodes_that_stop_together_warn_unless_the_last_follows(does_last_follow: bool) -> None:
    """A program that stops a whole cluster signals one node after another, as `ringhold dev` does."""

    async def scenario(cluster: HealingCluster) -> None:
        *first, last = cluster.machines
        stops = [Stop(machine, StopAction.RESTART) for machine in first]
        await pass_time(0.1)
        if does_last_follow:
            stops.append(Stop(last, StopAction.RESTART))
        await assert_end_at_once(*stops)
        events = {event for stop in stops for event, _ in stop.warnings}
        assert events == (set() if does_last_follow else {"stop_costs_quorum"})

    run_started(scenario)


def test_two_nodes_that_stop_together_beside_a_dead_one_warn() -> None:
    async def scenario(cluster: HealingCluster) -> None:
        *survivors, dead = cluster.machines
        gossips, dead_id = [each.node.membership.gossip for each in survivors], dead.node_id
        cluster.kill(dead.name)
        await cluster.wait_until(lambda: not any(each.is_reachable(dead_id) for each in gossips))
        stops = [Stop(machine, StopAction.RESTART) for machine in survivors]
        await assert_end_at_once(*stops)
        assert {event for stop in stops for event, _ in stop.warnings} == {"stop_costs_quorum"}

    run_started(scenario)


def test_a_node_that_only_gossip_reaches_keeps_no_quorum(monkeypatch: pytest.MonkeyPatch) -> None:
    """It never becomes ready, so it is the pod that a rollback must replace."""
    monkeypatch.setattr(stop_guard, "SILENCE_S_MAX", 3.0, raising=False)

    async def scenario(cluster: HealingCluster) -> None:
        *others, blocked = cluster.machines
        for other in others:
            for ends in ((other.name, blocked.name), (blocked.name, other.name)):
                cluster.simulator.network.block(*ends, Channel.REQUESTS, Channel.RAFT, Channel.HEARTBEATS)
        stop = Stop(blocked)
        await pass_time(2)
        assert not stop.has_ended
        assert await holds_within(10, lambda: stop.has_ended)
        await assert_serves(cluster, others[0])

    run_started(scenario)


def test_a_second_signal_and_the_bound_end_the_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stop_guard, "WAIT_S_MAX", 6.0)
    warnings = [("stop_waits_for_quorum", "n3"), ("stop_costs_quorum", "n3")]

    async def scenario(cluster: HealingCluster) -> None:
        _, stopping, dead = cluster.machines
        cluster.kill(dead.name)
        stop = Stop(stopping)
        await pass_time(2)
        stop.signals.terminate()
        await assert_end_at_once(stop)
        assert stop.warnings == warnings

        stopping.boot()
        await cluster.wait_until(lambda: stopping.is_ready)
        stop = Stop(stopping)
        await pass_time(5)
        assert not stop.has_ended
        assert await holds_within(5, lambda: stop.has_ended)
        assert stop.warnings == warnings

    run_started(scenario)
