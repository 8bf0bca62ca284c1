"""Sums the usage counters of all leaders for each quota, and tells this node's leaders which quotas are used up.

In each *round*, the node asks every node for the counters of the partitions that it leads. See node/requests/usage/.
"""

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import CountedUsage, Reply, Request, UsageCountersReply
from ringhold.ring.topology import SYSTEM_GROUP, NodeState, Quota, Topology

from ...cluster.replication.replication import Replication
from ...context import NodeContext
from ...requests.router.router import Router
from ...requests.router.scatter import ask_nodes
from ...state.statemachine.quotas import FullQuotas

BUSY_INTERVAL_S = 1.0
IDLE_INTERVAL_S = 3.0
"""The pause between two rounds: BUSY if the last round found a change, otherwise IDLE."""

NODES_PER_INTERVAL = 16
"""A round asks every node, so the pauses of a larger cluster grow with it."""

ANSWER_S_MAX = 1.0

FRESH_S = 0.25
"""A listing begins a round unless one has ended this recently."""


class QuotaUse(NamedTuple):
    """A quota's usage. `age_s` is the age of the oldest partition count; None until all partitions are counted."""

    quota: Quota
    used_bytes: int
    age_s: float | None


@dataclass(slots=True)
class PrefixCounts:
    """The usage of one prefix, by group. `counted_at` has only the groups whose counts were complete."""

    used_bytes: dict[int, int] = field(default_factory=dict)
    counted_at: dict[int, float] = field(default_factory=dict)

    def update(self, groups: list[int], counted: CountedUsage, asked_at: float) -> None:
        """Merge one node's counters. An incomplete count never lowers a figure, because the last leader knew more."""
        used = dict(zip(groups, counted.used_bytes, strict=True))
        for group in counted.uncounted_groups:
            if group in used:
                self.used_bytes[group] = max(used.pop(group), self.used_bytes.get(group, 0))
        self.used_bytes.update(used)
        self.counted_at.update(dict.fromkeys(used, asked_at))


class QuotaSums:
    """The use of each quota, as this node knows it. A partition without a leader keeps its last figure."""

    def __init__(self, *, context: NodeContext, replication: Replication, router: Router) -> None:
        self._store = context.topology_store
        self._clock = context.clock
        self._answer_s_max = ANSWER_S_MAX * context.settings.timeout_factor
        self._replication = replication
        self._router = router
        self.quotas: tuple[Quota, ...] = ()
        self._figures: dict[bytes, PrefixCounts] = {}
        self._have_changed = asyncio.Event()
        self._round = asyncio.Lock()
        self._round_ended_at: float | None = None

    def adopt(self, topology: Topology) -> None:
        """Adopt the quotas of a new topology. A changed limit applies at once, because the counts are kept."""
        if topology.quotas != self.quotas:
            self.quotas = topology.quotas
            self._figures = {each.prefix: self._figures.get(each.prefix) or PrefixCounts() for each in self.quotas}
            self._replication.usage_counters.set_prefixes(self._figures)
            self._round_ended_at = None
            self._have_changed.set()
            self._enforce()

    def uses(self) -> list[QuotaUse]:
        now = self._clock.now()
        uses = []
        for quota in self.quotas:
            figures = self._figures[quota.prefix]
            is_counted = len(figures.counted_at) == self._store.topology.partitions
            age_s = now - min(figures.counted_at.values()) if is_counted else None
            uses.append(QuotaUse(quota, sum(figures.used_bytes.values()), age_s))
        return uses

    def share_of(self, quota: Quota) -> float:
        """This node's part of the bytes that a quota of `quotas` has left. Not positive if it is used up."""
        return (quota.bytes_max - sum(self._figures[quota.prefix].used_bytes.values())) / len(self._node_ids())

    def serve(self, _request: Request) -> Reply:
        """The usage counters of the partitions that this node leads."""
        counters = self._replication.usage_counters
        counters.follow_replicas()
        hosted = self._replication.groups
        # A figure may lag, so it needs no lease.
        groups = [group for group in hosted.group_ids if group != SYSTEM_GROUP and hosted.is_leader(group)]
        reply = UsageCountersReply(groups=groups)
        for prefix in counters.prefixes:
            found = [counters.of(group, prefix) for group in groups]
            reply.tallies.add(
                prefix=prefix,
                used_bytes=[max(0, each.used_bytes) for each in found],  # a row may have been damaged since it was read
                uncounted_groups=[group for group, each in zip(groups, found, strict=True) if not each.is_complete],
            )
        return Reply(quota_tallies=reply)

    async def run(self) -> None:
        """Keep the figures current, until cancelled. Without quotas it only waits."""
        while True:
            self._have_changed.clear()
            pause_s = None
            if self.quotas:
                before = [each.used_bytes for each in self.uses()]
                await self.refresh()
                uses = self.uses()
                is_idle = before == [each.used_bytes for each in uses if each.age_s is not None]  # and fully counted
                pause_s = IDLE_INTERVAL_S if is_idle else BUSY_INTERVAL_S
                pause_s *= max(1.0, len(self._node_ids()) / NODES_PER_INTERVAL)
            with suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await self._have_changed.wait()

    async def refresh(self, age_s_max: float = FRESH_S) -> None:
        """Ask all nodes for their usage counters, unless that has just been done."""
        async with self._round:
            asked_at = self._clock.now()
            if self._round_ended_at is not None and asked_at - self._round_ended_at < age_s_max:
                return
            quotas = self.quotas
            request = Request(quota_tallies=True)
            replies = await ask_nodes(self._router, self._node_ids(), request, self._answer_s_max)
            for reply in replies.values():
                self._take(reply.quota_tallies, asked_at)
            self._enforce()
            if quotas is self.quotas:  # else `adopt` has changed them meanwhile, and the next round must not be skipped
                self._round_ended_at = self._clock.now()

    def _node_ids(self) -> list[str]:
        return [node.id for node in self._store.topology.nodes if node.state is not NodeState.REMOVED]

    def _take(self, reply: UsageCountersReply, asked_at: float) -> None:
        groups = list(reply.groups)
        if not all(SYSTEM_GROUP < group <= self._store.topology.partitions for group in groups):
            return  # no node sends that (P11)
        for counted in reply.tallies:
            if counted.prefix in self._figures and len(counted.used_bytes) == len(groups):
                self._figures[counted.prefix].update(groups, counted, asked_at)

    def _enforce(self) -> None:
        full = [each.quota for each in self.uses() if each.used_bytes >= each.quota.bytes_max]
        self._replication.proposals.preparer.full_quotas = FullQuotas(full) if full else None
