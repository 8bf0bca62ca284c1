"""Stops a node: at once, when no quorum needs it any more, or after a decommission.

`StopPolicy` decides what a SIGTERM means. The cluster carries out the decommission: if this node is killed meanwhile,
the other nodes complete it. See docs/operate/scale.md, "Stop and restart nodes".
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from math import inf
from typing import Protocol, TypeAlias

from ringhold.api.errors import RingholdError

from ..runtime.clock import Clock
from ..runtime.events import EventLog
from ..runtime.supervisor import Supervisor
from .policy import StopAction, StopActionUnknown

POLICY_CHECK_INTERVAL_S = 5.0
"""How often a node that waits or is being decommissioned asks its policy again. Lower: more load on the API server."""

POLICY_RETRY_S = 1.0
REFUSALS_AFTER_OUTAGE_S = 30.0
"""An API server that has just started refuses requests until it has read accounts and roles."""

OUTAGE_S_MAX = 180.0
"""How long a node waits for the API server. Lower: a pod that was scaled away during an outage stays a member, and must
be scaled away again. Higher: each pod of a rollout takes longer if a network policy blocks the API server."""


class QuorumGuard(Protocol):
    """Finds out whether groups would lose their quorum without this node. See node/control/admin/stop_guard.py."""

    async def wait_until_safe(self) -> None:
        """Return once no group needs this node, or after a bound. Unless this is cancelled, the node must then stop."""

    async def announce_stop(self) -> None:
        """Tell the other nodes not to count on this one, and warn if that costs a quorum. Waits for no missing node."""


class SelfDecommission(Protocol):
    """Decommissions this node, or cancels that. Each call may be cancelled and repeated. See control/rebalance/."""

    @property
    def is_member(self) -> bool:
        """Whether this node belongs to a cluster."""

    async def decommission_self(self) -> None:
        """Return once this node is LEAVING or REMOVED in the topology. Retries until then.

        Raises RingholdError if the cluster refuses, for example because too few nodes would be left.
        """

    async def recommission_self(self) -> None:
        """Retry until this node is no longer LEAVING, or is REMOVED. Raises RingholdError if the cluster refuses."""

    async def wait_until_cancelled(self) -> None:
        """Return once this node has received a topology in which it is neither LEAVING nor REMOVED."""

    async def wait_until_removed(self) -> None:
        """Return once this node has received a topology in which it is REMOVED."""


class StopPolicy(Protocol):
    """Decides what a SIGTERM means."""

    async def stop_action(self) -> StopAction:
        """What a stop means now, which may change. Raises StopActionUnknown after a few seconds at most."""


@dataclass(frozen=True, slots=True)
class FixedPolicy:
    action: StopAction

    async def stop_action(self) -> StopAction:
        return self.action


@dataclass(slots=True)
class StopSignals:
    """The signals received so far. The first SIGTERM sets `graceful`; SIGINT and any further one set `immediate`."""

    graceful: asyncio.Event = field(default_factory=asyncio.Event)
    immediate: asyncio.Event = field(default_factory=asyncio.Event)

    def terminate(self) -> None:
        (self.immediate if self.graceful.is_set() else self.graceful).set()

    def interrupt(self) -> None:
        self.immediate.set()


@dataclass(frozen=True, slots=True)
class StopDecided:
    """After a SIGTERM, the node must drain and stop. `action` is what the SIGTERM meant in the end."""

    action: StopAction


@dataclass(frozen=True, slots=True)
class StopForced:
    """After a SIGINT or a second SIGTERM, the node must drain and stop, even during a decommission."""


@dataclass(frozen=True, slots=True)
class SelfRemoved:
    """The cluster has removed this node. It must record that, so that it never starts again, and stop."""


ShutdownEvent: TypeAlias = StopDecided | StopForced | SelfRemoved


@dataclass(frozen=True, slots=True)
class Shutdown:
    """Waits for signals and for the removal of this node, and publishes when the node must stop."""

    signals: StopSignals
    policy: StopPolicy
    decommission: SelfDecommission
    guard: QuorumGuard
    clock: Clock
    supervisor: Supervisor
    warn: EventLog
    publish: Callable[[ShutdownEvent], None]
    outlasts_refusal: bool
    """Whether the node serves and asks again if its decommission is refused. A pod does, because nothing would start
    it again, and the pods that remain may need it for a quorum."""

    def start(self) -> None:
        """Start the tasks that wait. They end with the supervisor."""
        self.supervisor.spawn("shutdown_on_removal", self._stop_when_removed())
        self.supervisor.spawn("shutdown_on_sigterm", self._stop_gracefully())
        self.supervisor.spawn("shutdown_on_second_signal", self._stop_immediately())

    async def _stop_when_removed(self) -> None:
        """Stop after this node's decommission or its removal by an operator, even if it was down at the time."""
        await self.decommission.wait_until_removed()
        self.publish(SelfRemoved())

    async def _stop_immediately(self) -> None:
        await self.signals.immediate.wait()
        await self.guard.announce_stop()
        self.publish(StopForced())

    async def _stop_gracefully(self) -> None:
        await self.signals.graceful.wait()
        action = await self._ask_policy()
        while action is StopAction.WAIT or (action is StopAction.DECOMMISSION and self.decommission.is_member):
            if action is StopAction.WAIT:
                action = await self._wait_for_quorums()
            else:
                action = await self._decommission_until_cancelled()
                if action is StopAction.WAIT:
                    action = await self._recommission()
        await self.guard.announce_stop()
        self.publish(StopDecided(action))

    async def _ask_policy(self, present: StopAction | None = None) -> StopAction:
        """Ask what the stop means. Without an answer the node only restarts, because a decommission gives up its data.

        While the API server can't be reached, the node serves and asks again, for up to OUTAGE_S_MAX: the cause may be
        a network policy, which does not pass. The node waits for quorums unless its StatefulSet or account is gone.
        `present` is what the node does already, which needs no further warning.
        """
        give_up_at = self.clock.now() + OUTAGE_S_MAX
        outage_at = -inf  # when the API server was last found away
        while True:
            try:
                return await self.policy.stop_action()
            except StopActionUnknown as unknown:
                if unknown.is_outage and self.decommission.is_member:
                    if self.clock.now() >= give_up_at:
                        return self._assume(unknown, present)
                    if outage_at == -inf:
                        self.warn("stop_action_awaited", reason=str(unknown), wait_s_max=OUTAGE_S_MAX)
                    outage_at = self.clock.now()
                elif self.clock.now() - outage_at > REFUSALS_AFTER_OUTAGE_S:
                    return self._assume(unknown, present)
            await self.clock.sleep(POLICY_RETRY_S)

    def _assume(self, unknown: StopActionUnknown, present: StopAction | None) -> StopAction:
        action = StopAction.RESTART if unknown.is_deletion else StopAction.WAIT
        if action is not present:
            self.warn("stop_action_unknown", reason=str(unknown), action=action.value)
        return action

    async def _wait_for_quorums(self) -> StopAction:
        """Return RESTART once the guard lets this node go, or the policy's new answer if that comes first."""
        action, ended = StopAction.WAIT, asyncio.Event()

        async def wait_until_safe() -> None:
            nonlocal action
            await self.guard.wait_until_safe()
            action = StopAction.RESTART  # even if the policy has just changed: the other nodes have been told
            ended.set()

        async def follow_policy() -> None:
            nonlocal action
            while not ended.is_set():
                await self.clock.sleep(POLICY_CHECK_INTERVAL_S)
                answer = await self._ask_policy(present=StopAction.WAIT)
                if answer is not StopAction.WAIT and not ended.is_set():
                    action = answer
                    ended.set()

        spawn = self.supervisor.spawn
        tasks = (spawn("wait_for_quorums", wait_until_safe()), spawn("follow_stop_policy", follow_policy()))
        try:
            await ended.wait()
            return action
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)  # the supervisor reports exceptions

    async def _recommission(self) -> StopAction:
        """Cancel the decommission, then ask the policy again, because its answer may have changed meanwhile."""
        self.warn("decommission_cancelled", reason="the node is needed again")
        try:
            await self.decommission.recommission_self()
        except RingholdError as refusal:
            self.warn("recommission_refused", reason=refusal.message)
            return StopAction.RESTART
        return await self._ask_policy()

    async def _decommission_until_cancelled(self) -> StopAction:
        """Return the action that replaces the decommission. If it completes, `_stop_when_removed` stops the node."""
        self.warn("node_decommissioning", reason="the node serves until its last replica has moved")
        refused = asyncio.Event()
        requests = self._keep_requesting() if self.outlasts_refusal else self._request_once(refused)
        task = self.supervisor.spawn("decommission", requests)
        try:
            return await self._wait_for_other_action(refused)
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)  # the supervisor reports exceptions

    async def _keep_requesting(self) -> None:
        """A pod repeats its request even after a success, because the cluster may cancel the decommission."""
        last_reason = ""
        while True:
            reason = await self._request_decommission()
            if reason and reason != last_reason:
                self.warn("decommission_refused", reason=reason)
            last_reason = reason
            await self.clock.sleep(POLICY_CHECK_INTERVAL_S)

    async def _request_once(self, refused: asyncio.Event) -> None:
        """Set `refused` if the cluster keeps this node. A second request would undo an operator's recommission."""
        if reason := await self._request_decommission():
            self.warn("decommission_refused", reason=reason)
        else:
            await self.decommission.wait_until_cancelled()
            self.warn("decommission_cancelled", reason="the node remains a member, and stops when no quorum needs it")
            await self.guard.wait_until_safe()  # the usual cause is a removed node, whose groups have no spare replica
        refused.set()

    async def _request_decommission(self) -> str:
        """Why the cluster refuses; empty if it has accepted."""
        try:
            await self.decommission.decommission_self()
        except RingholdError as refusal:
            return refusal.message
        return ""

    async def _wait_for_other_action(self, refused: asyncio.Event) -> StopAction:
        """Return once the policy's answer is no longer to decommission. While it has no answer, the last one holds.

        Once `refused` is set, the node stops and keeps its data.
        """
        while True:
            await self.clock.sleep(POLICY_CHECK_INTERVAL_S)
            if refused.is_set():
                return StopAction.STOP
            with suppress(StopActionUnknown):
                action = await self.policy.stop_action()
                if action is not StopAction.DECOMMISSION:
                    return action
