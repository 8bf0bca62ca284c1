"""The shutdown of a node: what each signal causes, when a decommission is cancelled, and what is recorded."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field

import pytest
from support.shutdown_fakes import FakeDecommission, FakeGuard, FakePolicy
from support.virtual_time import pass_time, run_ready_tasks, virtual_time

from ringhold.api.errors import ChangeRefused
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.base.runtime.supervisor import Supervisor
from ringhold.node.base.shutdown.policy import StopAction
from ringhold.node.base.shutdown.shutdown import (
    OUTAGE_S_MAX,
    POLICY_CHECK_INTERVAL_S,
    FixedPolicy,
    SelfRemoved,
    Shutdown,
    ShutdownEvent,
    StopDecided,
    StopForced,
    StopPolicy,
    StopSignals,
)

LONG_S = 3_600.0
AFTER_CHECK_S = POLICY_CHECK_INTERVAL_S + 1


@dataclass
class FakeNode:
    """Everything that `Shutdown` uses of a node. `events` has the warnings, and what is published."""

    policy: StopPolicy
    decommission: FakeDecommission = field(default_factory=FakeDecommission)
    guard: FakeGuard = field(default_factory=FakeGuard)
    signals: StopSignals = field(default_factory=StopSignals)
    stopped: asyncio.Event = field(default_factory=asyncio.Event)
    events: list[str | ShutdownEvent] = field(default_factory=list)
    failures: list[BaseException] = field(default_factory=list)

    def start(self) -> None:
        self.supervisor = Supervisor(lambda _, error: self.failures.append(error))
        Shutdown(
            signals=self.signals,
            policy=self.policy,
            decommission=self.decommission,
            guard=self.guard,
            clock=LoopClock(),
            supervisor=self.supervisor,
            warn=lambda event, /, **_: self.events.append(event),
            publish=self.handle,
            outlasts_refusal=not isinstance(self.policy, FixedPolicy),
        ).start()

    def handle(self, event: ShutdownEvent) -> None:
        assert self.guard.is_announced or event == SelfRemoved()
        self.events.append(event)
        self.stopped.set()

    async def terminate(self) -> None:
        self.signals.terminate()
        await run_ready_tasks()

    async def end(self) -> None:
        await self.supervisor.stop()
        assert self.failures == []


async def started(policy: StopPolicy, *, is_member: bool = True) -> FakeNode:
    node = FakeNode(policy, FakeDecommission(is_member=is_member))
    node.start()
    await run_ready_tasks()
    assert not node.stopped.is_set()
    return node


@pytest.mark.parametrize("action", [StopAction.RESTART, StopAction.STOP, None])
@virtual_time
async def test_a_restart_keeps_the_node_a_member(action: StopAction | None) -> None:
    """The same holds if the whole cluster stops, and if the policy has no answer. None waits for a quorum."""
    node = await started(FakePolicy(action))
    node.guard.is_safe.clear()
    await node.terminate()
    assert node.stopped.is_set()
    assert node.decommission.calls == []
    stopping = StopDecided(action or StopAction.RESTART)
    assert node.events == ([stopping] if action else ["stop_action_unknown", stopping])
    await node.end()


@pytest.mark.parametrize("action", [StopAction.DECOMMISSION, StopAction.WAIT, None])
@virtual_time
async def test_a_node_serves_until_an_outage_of_its_policy_ends(action: StopAction | None) -> None:
    """Refusals right after the outage are no answer either. If they last, the node only restarts."""
    policy = FakePolicy(None, is_outage=True)
    node = await started(policy)
    await node.terminate()
    await pass_time(OUTAGE_S_MAX - 60)
    policy.is_outage = False
    await pass_time(10)
    assert node.events == ["stop_action_awaited"]
    policy.action = action
    await pass_time(30)
    is_leaving = action is StopAction.DECOMMISSION
    assert node.decommission.calls == ["decommission"] * is_leaving
    assert node.events[-1] == ("node_decommissioning" if is_leaving else StopDecided(StopAction.RESTART))
    await node.end()


@virtual_time
async def test_a_node_gives_up_on_a_policy_that_stays_out_of_reach() -> None:
    """A network policy may block the API server for good. The node remains a member, and still keeps the quorums."""
    node = await started(FakePolicy(None, is_outage=True))
    node.guard.is_safe.clear()
    await node.terminate()
    await pass_time(OUTAGE_S_MAX + 2)
    assert node.events == ["stop_action_awaited", "stop_action_unknown"]
    await pass_time(AFTER_CHECK_S)
    node.guard.is_safe.set()
    await pass_time(0.1)
    assert node.events[-1] == StopDecided(StopAction.RESTART)
    assert node.decommission.calls == []
    await node.end()


@pytest.mark.parametrize(
    ("action", "events"),
    [
        (StopAction.STOP, [StopDecided(StopAction.STOP)]),
        (None, ["stop_action_unknown", StopDecided(StopAction.RESTART)]),
        (StopAction.DECOMMISSION, ["node_decommissioning"]),
    ],
    ids=["scaled to zero", "deleted", "scaled down"],
)
@virtual_time
async def test_another_answer_of_the_policy_ends_the_wait(action: StopAction | None, events: list) -> None:
    """Until then the node serves for as long as its guard says."""
    policy = FakePolicy(StopAction.WAIT)
    node = await started(policy)
    node.guard.is_safe.clear()
    await node.terminate()
    await pass_time(60)
    assert (node.guard.is_waiting, node.events) == (True, [])
    policy.action = action
    await pass_time(AFTER_CHECK_S)
    assert (node.guard.is_waiting, node.events) == (False, events)
    await node.end()


@virtual_time
async def test_a_node_that_is_denied_access_keeps_the_quorums() -> None:
    """It warns once. An uninstall may begin with a denial, so the node keeps asking, and stops when that is evident."""
    policy = FakePolicy(None, is_denied=True)
    node = await started(policy)
    node.guard.is_safe.clear()
    await node.terminate()
    await pass_time(60)
    assert (node.guard.is_waiting, node.events) == (True, ["stop_action_unknown"])
    policy.is_denied = False
    await pass_time(AFTER_CHECK_S)
    assert node.events[-1] == StopDecided(StopAction.RESTART)
    await node.end()


@virtual_time
async def test_a_node_without_a_cluster_waits_for_no_outage() -> None:
    """No answer would make a difference."""
    node = await started(FakePolicy(None, is_outage=True), is_member=False)
    await node.terminate()
    assert node.stopped.is_set()
    await node.end()


@virtual_time
async def test_a_decommissioned_node_stops_after_its_removal() -> None:
    """It serves until then, however long that takes. Its folder is marked before it stops."""
    node = await started(FakePolicy(StopAction.DECOMMISSION))
    await node.terminate()
    await pass_time(LONG_S)
    node.decommission.may_decommission.set()
    await pass_time(LONG_S)
    assert not node.stopped.is_set()
    assert node.events == ["node_decommissioning"]
    node.decommission.removed.set()
    await run_ready_tasks()
    assert node.stopped.is_set()
    assert node.events == ["node_decommissioning", SelfRemoved()]
    assert set(node.decommission.calls) == {"decommission"}
    await node.end()


@virtual_time
async def test_a_fixed_policy_never_cancels_a_decommission() -> None:
    """`--on-sigterm leave` needs no API server."""
    node = await started(FixedPolicy(StopAction.DECOMMISSION))
    await node.terminate()
    await pass_time(LONG_S)
    assert node.decommission.calls == ["decommission"]
    node.decommission.removed.set()
    await run_ready_tasks()
    assert node.stopped.is_set()
    await node.end()


@pytest.mark.parametrize("is_leaving", [False, True], ids=["before LEAVING", "LEAVING"])
@virtual_time
async def test_a_decommission_is_cancelled_if_the_set_grows_again(is_leaving: bool) -> None:
    """The node only restarts, after the cluster has recommissioned it."""
    policy = FakePolicy(StopAction.DECOMMISSION)
    node = await started(policy)
    await node.terminate()
    if is_leaving:
        node.decommission.may_decommission.set()
    policy.action = StopAction.WAIT
    await pass_time(AFTER_CHECK_S)
    assert not node.stopped.is_set(), "the node must not stop before it is recommissioned"
    node.decommission.may_recommission.set()
    await run_ready_tasks()
    assert node.stopped.is_set()
    assert node.decommission.calls[-2:] == ["decommission" if is_leaving else "cancelled", "recommission"]
    assert node.events == ["node_decommissioning", "decommission_cancelled", StopDecided(StopAction.RESTART)]
    await node.end()


@virtual_time
async def test_the_policy_is_asked_again_after_a_recommission() -> None:
    """If the set has shrunk again meanwhile, the node is decommissioned after all."""
    policy = FakePolicy(StopAction.DECOMMISSION)
    node = await started(policy)
    await node.terminate()
    policy.action = StopAction.WAIT
    await pass_time(AFTER_CHECK_S)
    policy.action = StopAction.DECOMMISSION
    node.decommission.may_recommission.set()
    await run_ready_tasks()
    assert node.decommission.calls == ["decommission", "cancelled", "recommission", "decommission"]
    node.decommission.removed.set()
    await run_ready_tasks()
    assert node.stopped.is_set()
    assert SelfRemoved() in node.events
    await node.end()


@virtual_time
async def test_a_removal_wins_against_a_recommission() -> None:
    """If the node is removed before it is recommissioned, its folder is marked and the next start is a new node."""
    policy = FakePolicy(StopAction.DECOMMISSION)
    node = await started(policy)
    await node.terminate()
    policy.action = StopAction.WAIT
    await pass_time(AFTER_CHECK_S)
    node.decommission.removed.set()
    await run_ready_tasks()
    assert node.stopped.is_set()
    assert node.events == ["node_decommissioning", "decommission_cancelled", SelfRemoved()]
    await node.end()


@virtual_time
async def test_a_node_whose_decommission_is_refused_stops_with_its_data() -> None:
    """The cluster refuses if no other node could hold the data. The node does not wait forever."""
    node = await started(FixedPolicy(StopAction.DECOMMISSION))
    node.decommission.refusal = refused("no node would be left")
    node.signals.terminate()
    node.decommission.may_decommission.set()
    await pass_time(AFTER_CHECK_S)
    assert node.stopped.is_set()
    assert node.events == ["node_decommissioning", "decommission_refused", StopDecided(StopAction.STOP)]
    await node.end()


@pytest.mark.parametrize("is_scaled_up", [False, True])
@virtual_time
async def test_a_pod_whose_decommission_is_refused_serves_and_asks_again(is_scaled_up: bool) -> None:
    """It warns once, and goes on until the cluster accepts or the StatefulSet includes it again."""
    policy = FakePolicy(StopAction.DECOMMISSION)
    node = await started(policy)
    node.decommission.refusal = refused("the replication factor is 3")
    node.decommission.may_decommission.set()
    node.decommission.may_recommission.set()
    await node.terminate()
    await pass_time(10 * AFTER_CHECK_S)
    assert node.events == ["node_decommissioning", "decommission_refused"]
    node.decommission.refusal = None
    node.decommission.calls.clear()
    policy.action = StopAction.WAIT if is_scaled_up else StopAction.DECOMMISSION
    await pass_time(10 * AFTER_CHECK_S)
    assert node.stopped.is_set() == is_scaled_up
    assert node.decommission.calls[-1] == ("recommission" if is_scaled_up else "decommission")
    await node.end()


@virtual_time
async def test_a_node_whose_recommission_is_refused_restarts() -> None:
    """The decommission then continues without this node."""
    policy = FakePolicy(StopAction.DECOMMISSION)
    node = await started(policy)
    await node.terminate()
    policy.action = StopAction.WAIT
    node.decommission.refusal = refused("it has been removed")
    node.decommission.may_recommission.set()
    await pass_time(AFTER_CHECK_S)
    assert node.stopped.is_set()
    assert node.events == [
        "node_decommissioning",
        "decommission_cancelled",
        "recommission_refused",
        StopDecided(StopAction.RESTART),
    ]
    await node.end()


@virtual_time
async def test_a_pod_asks_again_if_the_cluster_has_cancelled_its_decommission() -> None:
    """Otherwise it would be killed at the end of its grace period, without a word."""
    node = await started(FakePolicy(StopAction.DECOMMISSION))
    node.decommission.may_decommission.set()
    await node.terminate()
    await pass_time(AFTER_CHECK_S)
    node.decommission.refusal = refused("too few nodes would be left")
    await pass_time(3 * AFTER_CHECK_S)
    assert node.events == ["node_decommissioning", "decommission_refused"]
    await node.end()


@virtual_time
async def test_a_node_whose_decommission_is_cancelled_stops_when_no_quorum_needs_it() -> None:
    """It does not ask again, because an operator may have recommissioned it."""
    node = await started(FixedPolicy(StopAction.DECOMMISSION))
    node.decommission.may_decommission.set()
    node.guard.is_safe.clear()
    await node.terminate()
    await pass_time(60)
    assert node.events == ["node_decommissioning"]
    node.decommission.cancelled.set()
    await pass_time(60)
    assert node.events == ["node_decommissioning", "decommission_cancelled"]
    node.guard.is_safe.set()
    await pass_time(AFTER_CHECK_S)
    assert (node.events[-1], node.decommission.calls) == (StopDecided(StopAction.STOP), ["decommission"])
    await node.end()


def refused(message: str) -> ChangeRefused:
    return ChangeRefused("CHANGE_REFUSED", message)


@virtual_time
async def test_a_stop_of_the_whole_cluster_interrupts_a_decommission() -> None:
    """No other node could complete it. The node stops with its data and is not recommissioned."""
    policy = FakePolicy(StopAction.DECOMMISSION)
    node = await started(policy)
    await node.terminate()
    policy.action = StopAction.STOP
    await pass_time(AFTER_CHECK_S)
    assert node.stopped.is_set()
    assert "recommission" not in node.decommission.calls
    assert node.events == ["node_decommissioning", StopDecided(StopAction.STOP)]
    await node.end()


@virtual_time
async def test_a_decommission_continues_while_the_policy_has_no_answer() -> None:
    """The last answer holds, and the policy is asked again and again."""
    policy = FakePolicy(StopAction.DECOMMISSION)
    node = await started(policy)
    await node.terminate()
    policy.action = None
    await pass_time(LONG_S)
    assert policy.calls > LONG_S / POLICY_CHECK_INTERVAL_S / 2
    assert not node.stopped.is_set()
    assert node.decommission.calls == ["decommission"]
    await node.end()


@pytest.mark.parametrize("second", [StopSignals.terminate, StopSignals.interrupt])
@virtual_time
async def test_a_second_signal_stops_a_node_during_its_decommission(second: Callable[[StopSignals], None]) -> None:
    """The other nodes complete the decommission."""
    node = await started(FakePolicy(StopAction.DECOMMISSION))
    await node.terminate()
    second(node.signals)
    await run_ready_tasks()
    assert node.stopped.is_set()
    assert node.events == ["node_decommissioning", StopForced()]
    await node.end()


@virtual_time
async def test_an_interrupt_never_decommissions() -> None:
    """SIGINT stops the node without asking the policy."""
    policy = FakePolicy(StopAction.DECOMMISSION)
    node = await started(policy)
    node.signals.interrupt()
    await run_ready_tasks()
    assert node.stopped.is_set()
    assert (policy.calls, node.decommission.calls) == (0, [])
    await node.end()


@virtual_time
async def test_a_node_without_a_cluster_stops_at_once() -> None:
    """There is nothing to decommission."""
    node = await started(FakePolicy(StopAction.DECOMMISSION), is_member=False)
    await node.terminate()
    assert node.stopped.is_set()
    assert node.decommission.calls == []
    await node.end()


@virtual_time
async def test_a_removed_node_stops_without_a_signal() -> None:
    """An operator may have decommissioned it, or removed it while it was down."""
    node = await started(FakePolicy(StopAction.RESTART))
    node.decommission.removed.set()
    await run_ready_tasks()
    assert node.stopped.is_set()
    assert node.events == [SelfRemoved()]
    await node.end()


@virtual_time
async def test_a_signal_during_the_start_is_not_lost() -> None:
    """The node stops as soon as `Shutdown` is started."""
    node = FakeNode(FakePolicy(StopAction.RESTART))
    node.signals.terminate()
    node.start()
    await run_ready_tasks()
    assert node.stopped.is_set()
    await node.end()
