"""Keeps the lease under which this node may act on the access rules in its copy of the topology.

A node that is paused or half connected misses a revocation and can't notice that. So it holds its rules under a lease
(Gray and Cheriton, 1989), which only the leader of the system group renews. A node without users needs no lease, until
a heartbeat says that it has missed the first user's creation. See docs/operate/security.md.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat
from ringhold.ring.topology import Topology

from ...base.runtime.clock import Clock

LEASE_S = 5.0
"""How long rules count as current after the node has asked for them. Higher: a revoked token works for longer on a
node that has missed the revocation. Lower: users are refused while the system group elects a leader."""

RENEW_S = 0.5
RETRY_S = 0.05
ANSWER_S_MAX = 1.0


class TopologyContact:
    """Renews the lease while the cluster has users, or a peer says so. Otherwise it sends nothing.

    `committed_epoch(deadline)` asks the leader of the system group. It raises RingholdError if none answers.
    """

    def __init__(self, *, committed_epoch: Callable[[float], Awaitable[int]], clock: Clock) -> None:
        self._committed_epoch = committed_epoch
        self._clock = clock
        self._adopted: Topology | None = None
        self._has_users = asyncio.Event()  # set while a lease is required, also if only a peer says so
        self._reported_epoch = 0
        """The highest epoch that has users according to a peer, while this node has none."""
        self._current_until = -math.inf  # the end of the lease
        self._offer = (0, -math.inf)
        """The last epoch that the leader has named, and the end of the lease once this node has adopted it."""

    def are_rules_current(self) -> bool:
        """Whether there are no users, or this node has every change that was committed more than `LEASE_S` ago."""
        return self._clock.now() < self._current_until or not self._has_users.is_set()

    def adopt(self, topology: Topology) -> None:
        """Take over a topology. Call it with each topology that this node uses, in the order of epochs."""
        if topology.access.users:
            self._has_users.set()
            if self._adopted is not None and not self._adopted.access.users:  # any rules allow less than none
                self._current_until = self._clock.now() + LEASE_S
        elif topology.epoch >= self._reported_epoch:
            self._has_users.clear()
        self._adopted = topology
        self._accept_offer()

    def complete_heartbeat(self, heartbeat: Heartbeat) -> None:
        """Tell a peer an epoch with users. A node that missed it does so too, since it may relay others' requests."""
        if self._adopted is not None and self._adopted.access.users:
            heartbeat.epoch_with_users = self._adopted.epoch
        elif not self.are_rules_current():
            heartbeat.epoch_with_users = self._reported_epoch

    def receive_heartbeat(self, _peer_id: str, heartbeat: Heartbeat) -> None:
        """Require the lease if a peer knows a newer epoch with users. If the peer is wrong, the leader grants it."""
        epoch, adopted = heartbeat.epoch_with_users, self._adopted
        if adopted is not None and epoch > adopted.epoch and not adopted.access.users:
            self._reported_epoch = max(self._reported_epoch, epoch)
            self._has_users.set()

    async def run(self) -> None:
        while True:
            await self._has_users.wait()
            asked_at = self._clock.now()  # not the time of the answer, which may have waited during a pause
            try:
                self._offer = (await self._committed_epoch(asked_at + ANSWER_S_MAX), asked_at + LEASE_S)
            except RingholdError:  # the lease runs out, and the audit log shows the refused requests
                await self._clock.sleep(RETRY_S)
            else:
                self._accept_offer()
                await self._clock.sleep(RENEW_S)

    async def watch_lease(self, check: Callable[[], None]) -> None:
        """Call `check` whenever `are_rules_current` may have changed, at most `RETRY_S` later. Runs until cancelled.

        A lease ends without any event, so this wakes at its end, and then frequently until there is a new one.
        """
        while True:
            await self._has_users.wait()
            await self._clock.sleep(max(self._current_until - self._clock.now(), RETRY_S))
            check()

    def _accept_offer(self) -> None:
        epoch, until = self._offer
        if self._adopted is not None and self._adopted.epoch >= epoch:
            self._current_until = max(self._current_until, until)
