"""Reads and changes the users, roles and tokens of the cluster. The leader of the system group commits the changes."""

from collections.abc import Callable, Sequence
from functools import partial

from google.protobuf.message import DecodeError

from ...api._internal.access_rules import AccessOperation, Right, Role
from ...api._internal.wire.access import operations_of, rules_message
from ...api.errors import RingholdError
from ...api.proto.ringhold.internal.v1.peer_pb2 import (
    Author,
    ChangeAccessReply,
    ChangeAccessRequest,
    DescribeRequest,
    EpochRequest,
    Reply,
    Request,
)
from ...api.proto.ringhold.v1 import auth_pb2
from ...gossip.core.member import Member
from ...ring import changes
from ...ring.topology import QUOTAS_LEVEL, ROLE_LIMITS_LEVEL, SYSTEM_GROUP, NodeState, Topology
from ..gateway.routing.router import Router
from ..membership.topology_follower import wait_until_adopted
from ..rebalance.authors import check_author
from ..rebalance.topology_changes import TopologyChanges, errors_for_clients
from ..replication.pending import NotLeader
from ..runtime.clock import Clock
from ..statemachine.levels import BACKUPS_LEVEL, INDEXES_LEVEL, not_enabled


class AccessCommands:
    """Serves the changes of access rules. `members` are the other nodes that gossip knows, and this one."""

    def __init__(
        self,
        *,
        topology_changes: TopologyChanges,
        topology: Callable[[], Topology],
        router: Router,
        members: Callable[[], Sequence[Member]],
        clock: Clock,
    ) -> None:
        self._topology_changes = topology_changes
        self._topology = topology
        self._router = router
        self._members = members
        self._clock = clock

    async def list_access(self, _request: auth_pb2.ListAccessRequest, _deadline: float) -> auth_pb2.ListAccessResponse:
        """All rules that this node knows, without the hashes of tokens."""
        return rules_message(self._topology().access)

    async def change_access(
        self, request: auth_pb2.ChangeAccessRequest, deadline: float, author: Author | None = None
    ) -> auth_pb2.ChangeAccessResponse:
        """Commit a change if its author still has the right, and wait until the nodes use it.

        Raises AccessDenied, InvalidRequest, ChangeRefused, Unsupported and Unavailable.
        """
        operations, level = operations_of(request), self._topology().feature_level
        if level < ROLE_LIMITS_LEVEL and any(isinstance(each, Role) and each.has_limits for each in operations):
            raise not_enabled(ROLE_LIMITS_LEVEL, level)  # here, because a leader of release 8549a2d may ignore them
        granted = {grant.right for each in operations if isinstance(each, Role) for grant in each.grants}
        if level < INDEXES_LEVEL and Right.INDEX in granted:
            raise not_enabled(INDEXES_LEVEL, level)  # that release could not read the topology
        if level < BACKUPS_LEVEL and Right.BACKUP in granted:
            raise not_enabled(BACKUPS_LEVEL, level)
        if level < QUOTAS_LEVEL and Right.QUOTA in granted:
            raise not_enabled(QUOTAS_LEVEL, level)

        async def forward(leader: str, timeout_s: float) -> int:
            forwarded = Request(change_access=ChangeAccessRequest(change=request.SerializeToString(), author=author))
            return (await self._router.request(leader, SYSTEM_GROUP, forwarded, timeout_s)).change_access.epoch

        commit = partial(self._commit, operations, author)
        epoch = await self._router.call_leader(SYSTEM_GROUP, deadline, commit, forward)
        unconfirmed = await wait_until_adopted(partial(self._nodes_without, epoch), self._clock, deadline)
        return auth_pb2.ChangeAccessResponse(epoch=epoch, unconfirmed_nodes=unconfirmed)

    def _nodes_without(self, epoch: int) -> list[str]:
        """The names of the nodes that have not reported this epoch. One that gossip can't reach may still serve."""
        confirmed = {each.node.id for each in self._members() if each.topology_epoch >= epoch}
        nodes = self._topology().nodes
        return sorted(each.name for each in nodes if each.state is not NodeState.REMOVED and each.id not in confirmed)

    async def committed_epoch(self, deadline: float) -> int:
        """Ask the leader of the system group for the epoch of the newest rules. Raises RingholdError."""

        async def read() -> int:
            return self._topology_changes.committed_epoch()

        async def ask(leader: str, timeout_s: float) -> int:
            send = partial(self._router.request, leader, SYSTEM_GROUP, timeout_s=timeout_s)
            try:
                return (await send(Request(epoch=EpochRequest()))).epoch.epoch
            except RingholdError as error:
                if error.reason != "UNKNOWN_REQUEST":
                    raise
            described = (await send(Request(describe=DescribeRequest()))).describe  # of release 8549a2d
            if all(led.group != SYSTEM_GROUP for led in described.led_groups):
                raise NotLeader(SYSTEM_GROUP, None, 0)
            return described.topology_epoch

        return await self._router.call_leader(SYSTEM_GROUP, deadline, read, ask)

    async def serve_forwarded(self, request: Request) -> Reply:
        """Commit a change that another node forwarded to the leader. Raises what `_commit` raises."""
        try:
            change = auth_pb2.ChangeAccessRequest.FromString(request.change_access.change)
        except DecodeError as error:
            raise RingholdError("UNKNOWN_REQUEST", "the change can't be decoded") from error
        author = request.change_access.author if request.change_access.HasField("author") else None
        return Reply(change_access=ChangeAccessReply(epoch=await self._commit(operations_of(change), author)))

    async def _commit(self, operations: Sequence[AccessOperation], author: Author | None) -> int:
        """Return the epoch that has the change. Raises NotLeader, AccessDenied, ChangeRefused and Unavailable."""

        def change(before: Topology) -> Topology:
            after = changes.change_access(before, operations)
            if after is not before:  # else it may be the retry of a change that has taken its own author's right
                check_author(author, Right.ADMIN, before.access)
            return after

        with errors_for_clients():
            _, committed = await self._topology_changes.commit(change)
        return committed.epoch
