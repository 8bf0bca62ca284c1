"""Fakes for tests of the shutdown: the cluster's part in a decommission, the guard of the quorums, and the policy."""

import asyncio
from dataclasses import dataclass, field

from ringhold.api.errors import RingholdError
from ringhold.node.base.shutdown.policy import StopAction, StopActionUnknown


@dataclass
class FakeDecommission:
    """Completes each request when the test allows it. `calls` records them."""

    is_member: bool = True
    calls: list[str] = field(default_factory=list)
    may_decommission: asyncio.Event = field(default_factory=asyncio.Event)
    may_recommission: asyncio.Event = field(default_factory=asyncio.Event)
    cancelled: asyncio.Event = field(default_factory=asyncio.Event)
    removed: asyncio.Event = field(default_factory=asyncio.Event)
    refusal: RingholdError | None = None
    """If set, requests raise this error."""

    async def decommission_self(self) -> None:
        self.calls.append("decommission")
        try:
            await self.may_decommission.wait()
        except asyncio.CancelledError:
            self.calls.append("cancelled")
            raise
        self._refuse()

    async def recommission_self(self) -> None:
        self.calls.append("recommission")
        await self.may_recommission.wait()
        self._refuse()

    def _refuse(self) -> None:
        if self.refusal is not None:
            raise self.refusal

    async def wait_until_cancelled(self) -> None:
        await self.cancelled.wait()

    async def wait_until_removed(self) -> None:
        await self.removed.wait()


@dataclass
class FakeGuard:
    """Lets the node go while `is_safe` is set, as it is at first."""

    is_safe: asyncio.Event = field(default_factory=asyncio.Event)
    is_waiting: bool = False
    is_announced: bool = False

    def __post_init__(self) -> None:
        self.is_safe.set()

    async def wait_until_safe(self) -> None:
        self.is_waiting = True
        try:
            await self.is_safe.wait()
        finally:
            self.is_waiting = False

    async def announce_stop(self) -> None:
        self.is_announced = True


@dataclass
class FakePolicy:
    """Returns `action`. If it is None, raises StopActionUnknown: by default as for a deleted StatefulSet."""

    action: StopAction | None
    calls: int = 0
    is_outage: bool = False
    is_denied: bool = False

    async def stop_action(self) -> StopAction:
        self.calls += 1
        if self.action is None:
            unknown = StopActionUnknown("the policy has no answer")
            unknown.is_outage = self.is_outage
            unknown.is_deletion = not (self.is_outage or self.is_denied)
            raise unknown
        return self.action
