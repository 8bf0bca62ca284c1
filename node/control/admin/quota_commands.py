"""Sets, removes and lists quotas. They are a part of the topology, so the leader of the system group commits them."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from ringhold.api.proto.ringhold.internal.v1 import peer_pb2
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Author, Reply, Request
from ringhold.api.proto.ringhold.v1 import usage_pb2
from ringhold.core.wire.changes import change_invalid
from ringhold.gossip.core.member import Member, MemberState
from ringhold.ring import changes
from ringhold.ring.access import Permissions, Right
from ringhold.ring.topology import QUOTA_BYTES_MAX, SYSTEM_GROUP, InvalidTopology, Quota, Topology

from ...cluster.membership.topology_follower import wait_until_adopted
from ...context import NodeContext
from ...requests.router.router import Router
from ..rebalance.authors import check_author
from ..rebalance.topology_changes import TopologyChanges, errors_for_clients
from .quota_sums import QuotaSums


class QuotaCommands:
    """Serves ChangeQuota and ListQuotas. `members` are the other nodes that gossip knows, and this one."""

    def __init__(
        self,
        *,
        context: NodeContext,
        topology_changes: TopologyChanges,
        router: Router,
        members: Callable[[], Sequence[Member]],
        sums: QuotaSums,
    ) -> None:
        self._store = context.topology_store
        self._clock = context.clock
        self._topology_changes = topology_changes
        self._router = router
        self._members = members
        self._sums = sums

    async def change(
        self, request: usage_pb2.ChangeQuotaRequest, deadline: float, author: Author | None = None
    ) -> usage_pb2.ChangeQuotaResponse:
        """Commit a change, and wait until the live nodes know it. Raises as `serve`, and InvalidRequest."""
        if not request.HasField("bytes_max") and not request.remove:
            raise change_invalid("a change of a quota has either `bytes_max` or `remove`")
        try:
            Quota(request.prefix, request.bytes_max)  # only to validate them
        except InvalidTopology as error:
            raise change_invalid(str(error)) from error
        bytes_max = None if request.remove else request.bytes_max
        change = peer_pb2.ChangeQuotaRequest(prefix=request.prefix, bytes_max=bytes_max, author=author)
        _, reply = await self._router.call_leader(SYSTEM_GROUP, Request(change_quota=change), deadline)
        epoch = reply.change_quota
        await wait_until_adopted(partial(self._nodes_without, epoch), self._clock, deadline)
        return usage_pb2.ChangeQuotaResponse(epoch=epoch)

    async def list_quotas(
        self, _request: usage_pb2.ListQuotasRequest, deadline: float, user: Permissions | None = None
    ) -> usage_pb2.ListQuotasResponse:
        """The quotas that the user may see, with their usage. A slow node's figures are older, as `age_ms` shows."""
        if self._store.topology.quotas:
            with suppress(TimeoutError):
                async with asyncio.timeout((deadline - self._clock.now()) / 2):
                    await self._sums.refresh()
        response = usage_pb2.ListQuotasResponse()
        for quota, used_bytes, age_s in self._sums.uses():
            if user is None or user.allows(Right.READ, quota.prefix) or user.allows(Right.QUOTA, quota.prefix):
                response.quotas.add(
                    prefix=quota.prefix,
                    bytes_max=quota.bytes_max,
                    used_bytes=min(used_bytes, QUOTA_BYTES_MAX),
                    age_ms=None if age_s is None else int(age_s * 1000),
                )
        return response

    def _nodes_without(self, epoch: int) -> list[str]:
        topology = self._store.topology
        alive = [each for each in self._members() if each.state is MemberState.ALIVE and topology.node(each.node.id)]
        return [each.node.name for each in alive if each.topology_epoch < epoch]

    async def serve(self, sent: Request) -> Reply:
        """Commit a change as the leader. Raises NotLeader, AccessDenied, ChangeRefused and Unavailable."""
        request = sent.change_quota
        author = request.author if request.HasField("author") else None
        bytes_max = request.bytes_max if request.HasField("bytes_max") else None

        def change(before: Topology) -> Topology:
            check_author(author, Right.QUOTA, before.access, request.prefix)
            return changes.with_quota(before, request.prefix, bytes_max)

        with errors_for_clients():
            _, committed = await self._topology_changes.commit(change)
        return Reply(change_quota=committed.epoch)
