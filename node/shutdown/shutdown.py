"""Stops a node, either for a restart or after a decommission.

`StopPolicy` decides what a SIGTERM means. The cluster carries out the decommission: if this node is killed meanwhile,
the other nodes complete it. See docs/operate/scale.md, "Stop and restart nodes".
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from math import inf
from typing import Protocol, TypeAlias

from ...api.errors import RingholdError
from ..runtime.clock import Clock
from ..runtime.events import EventLog
from ..runtime.supervisor import Supervisor
from .policy import StopAction, StopActionUnknown

POLICY_CHECK_INTERVAL_S = 5.0
"""How often a node that is being decommissioned asks its policy again. A lower value loads the API server more."""

POLICY_RETRY_S = 1.0
REFUSALS_AFTER_OUTAGE_S = 30.0
"""An API server that has just started refuses requests until it has read accounts and roles."""


class SelfDecommission(Protocol):
    """Decommissions this node, or cancels that. Each call may be cancelled and repeated. See node/rebalance/."""

    @property
    def is_member(self) -> bool:
        """Whether this node belongs to a cluster."""

    async def decommission_self(self) -> None:
        """Return once this node is LEAVING or REMOVED in the topology. Retries until then.

        Raises RingholdError if the cluster refuses, for example because no other node would be left.
        """

    async def recommission_self(self) -> None:
        """Retry until this node is no longer LEAVING, or is REMOVED. Raises RingholdError if the cluster refuses."""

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
    clock: Clock
    supervisor: Supervisor
    warn: EventLog
    publish: Callable[[ShutdownEvent], None]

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
        self.publish(StopForced())

    async def _stop_gracefully(self) -> None:
        await self.signals.graceful.wait()
        action = await self._ask_policy()
        while action is StopAction.DECOMMISSION and self.decommission.is_member:
            action = await self._decommission_until_cancelled()
            if action is StopAction.RESTART:
                action = await self._recommission()
        self.publish(StopDecided(action))

    async def _ask_policy(self) -> StopAction:
        """Ask what the stop means. Without an answer the node only restarts, because a decommission gives up its data.

        During an outage of the API server, the node serves and asks again until it is killed. That loses nothing: no
        pod can replace this one before the API server is back, and a kill costs no more than a failover.
        """
        outage_at = -inf  # when the API server was last found away
        while True:
            try:
                return await self.policy.stop_action()
            except StopActionUnknown as unknown:
                if unknown.is_outage and self.decommission.is_member:
                    if outage_at == -inf:
                        self.warn("stop_action_awaited", reason=str(unknown))
                    outage_at = self.clock.now()
                elif self.clock.now() - outage_at > REFUSALS_AFTER_OUTAGE_S:
                    self.warn("stop_action_unknown", reason=str(unknown), action=StopAction.RESTART.value)
                    return StopAction.RESTART
            await self.clock.sleep(POLICY_RETRY_S)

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
        task = self.supervisor.spawn("decommission", self._decommission(refused))
        try:
            return await self._wait_for_other_action(refused)
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)  # the supervisor reports exceptions

    async def _decommission(self, refused: asyncio.Event) -> None:
        try:
            await self.decommission.decommission_self()
        except RingholdError as refusal:
            self.warn("decommission_refused", reason=refusal.message)
            refused.set()

    async def _wait_for_other_action(self, refused: asyncio.Event) -> StopAction:
        """Return once the policy's answer is no longer to decommission. While it has no answer, the last one holds.

        If the cluster has refused the decommission, the node stops and keeps its data.
        """
        while True:
            await self.clock.sleep(POLICY_CHECK_INTERVAL_S)
            if refused.is_set():
                return StopAction.STOP
            with suppress(StopActionUnknown):
                action = await self.policy.stop_action()
                if action is not StopAction.DECOMMISSION:
                    return action
