"""Keeps this node's topology up to date: fetches it from members that gossip a higher epoch."""

import asyncio
import math
from collections.abc import Callable, Sequence

from ringhold.gossip.core.member import Member

from ...base.runtime.clock import Clock
from ...state.own_records.topology_store import TopologyStore
from .bootstrap import Bootstrap

RETRY_S = 0.2

ADOPTION_S_MAX = 2.0
"""How long a change waits until the nodes have its topology."""

ADOPTION_POLL_S = 0.02


class TopologyFollower:
    def __init__(
        self, *, store: TopologyStore, bootstrap: Bootstrap, members: Callable[[], Sequence[Member]], clock: Clock
    ) -> None:
        self._store = store
        self._bootstrap = bootstrap
        self._members = members
        self._clock = clock
        self._has_changed = asyncio.Event()

    def wake(self) -> None:
        """Check the members' epochs again. To be called when gossip has changed."""
        self._has_changed.set()

    async def run(self) -> None:
        while True:
            await self._has_changed.wait()
            self._has_changed.clear()
            current = self._store.current
            if current is None:
                continue
            ahead = [each for each in self._members() if each.is_reachable and each.topology_epoch > current.epoch]
            if ahead:
                await self._catch_up(ahead)
                self._has_changed.set()

    async def _catch_up(self, ahead: Sequence[Member]) -> None:
        """Adopt a newer topology from the first of these members that returns one. Pause if none does."""
        for member in ahead:
            if await self._bootstrap.adopt_newer_topology(member.node.http_address):
                return
        await self._clock.sleep(RETRY_S)


async def wait_until_adopted(
    late_nodes: Callable[[], list[str]], clock: Clock, deadline: float = math.inf
) -> list[str]:
    """Wait until no node lacks a new topology, for at most `ADOPTION_S_MAX`. Returns the nodes that still do."""
    deadline = min(deadline, clock.now() + ADOPTION_S_MAX)
    while (late := late_nodes()) and clock.now() < deadline:
        await clock.sleep(ADOPTION_POLL_S)
    return late
