"""Reads and changes the users, roles and tokens of the cluster. The leader of the system group commits the changes."""

from collections.abc import Callable, Sequence
from functools import partial
from math import ceil

from google.protobuf.message import DecodeError

from ringhold.api.errors import RateLimited, Reason, RingholdError, error_for
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    Author,
    ChangeAccessReply,
    ChangeAccessRequest,
    EpochRequest,
    Reply,
    Request,
)
from ringhold.api.proto.ringhold.v1 import auth_pb2
from ringhold.core.wire.access import operations_of, rules_message
from ringhold.gossip.core.member import Member
from ringhold.ring import changes
from ringhold.ring.access import LOCKOUT, AccessOperation, AccessRules, EndSession, Right, Token
from ringhold.ring.topology import SYSTEM_GROUP, NodeState, Topology

from ...base.runtime.clock import Clock, wall_clock_ms
from ...cluster.membership.topology_follower import wait_until_adopted
from ...requests.router.router import Router
from ...state.statemachine.levels import check_text_enabled
from ..rebalance.authors import check_author
from ..rebalance.topology_changes import TopologyChanges, errors_for_clients

SIGN_OUTS_AT_ONCE_MAX = 20
SIGN_OUT_INTERVAL_S = 3.0
"""The rate limit of sign-outs, per user and node. A sign-out needs no permission, and makes a new topology."""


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
        tls_client_auth: bool,
    ) -> None:
        self._topology_changes = topology_changes
        self._topology = topology
        self._router = router
        self._members = members
        self._clock = clock
        self._tls_client_auth = tls_client_auth
        self._sign_outs_paid_at: dict[str, float] = {}
        """A leaky bucket for each user: the time at which its earlier sign-outs stop counting."""

    async def list_access(self, _request: auth_pb2.ListAccessRequest, _deadline: float) -> auth_pb2.ListAccessResponse:
        """All rules that this node knows, without the hashes of tokens."""
        return rules_message(self._topology().access)

    async def change_access(
        self, request: auth_pb2.ChangeAccessRequest, deadline: float, author: Author | None = None
    ) -> auth_pb2.ChangeAccessResponse:
        """Commit a change if its author still has the permission, and wait until the nodes use it.

        Raises AccessDenied, InvalidRequest, ChangeRefused and Unavailable.
        """
        operations = operations_of(request)
        for token in (each for each in operations if isinstance(each, Token)):
            check_text_enabled(token.description, self._topology())
        if any(isinstance(each, EndSession) for each in operations):
            self._admit_sign_out(operations, author)

        change = ChangeAccessRequest(change=request.SerializeToString(), author=author)
        _, reply = await self._router.call_leader(SYSTEM_GROUP, Request(change_access=change), deadline)
        epoch = reply.change_access.epoch
        unconfirmed = await wait_until_adopted(partial(self._nodes_without, epoch), self._clock, deadline)
        return auth_pb2.ChangeAccessResponse(epoch=epoch, unconfirmed_nodes=unconfirmed)

    def _admit_sign_out(self, operations: Sequence[AccessOperation], author: Author | None) -> None:
        """Check the author and rate of a sign-out. Raises AccessDenied and RateLimited."""
        if author is None or not is_sign_out(operations, author):
            raise error_for(Reason.PERMISSION_DENIED, "a session is ended with its own token, and by itself")
        now = self._clock.now()
        paid_at = max(now, self._sign_outs_paid_at.get(author.user, now)) + SIGN_OUT_INTERVAL_S
        wait_s = paid_at - now - SIGN_OUTS_AT_ONCE_MAX * SIGN_OUT_INTERVAL_S
        if wait_s > 0:
            details = {"retry_after_ms": str(ceil(wait_s * 1000))}
            raise RateLimited(Reason.RATE_LIMITED, f"user {author.user} signs out too often", details)
        self._sign_outs_paid_at[author.user] = paid_at

    def _nodes_without(self, epoch: int) -> list[str]:
        """The names of the nodes that have not reported this epoch. One that gossip can't reach may still serve."""
        confirmed = {each.node.id for each in self._members() if each.topology_epoch >= epoch}
        nodes = self._topology().nodes
        return sorted(each.name for each in nodes if each.state is not NodeState.REMOVED and each.id not in confirmed)

    async def committed_epoch(self, deadline: float) -> int:
        """Ask the leader of the system group for the epoch of the newest rules. Raises RingholdError."""
        _, reply = await self._router.call_leader(SYSTEM_GROUP, Request(epoch=EpochRequest()), deadline)
        return reply.epoch.epoch

    async def serve(self, sent: Request) -> Reply:
        """Commit a change as the leader. Raises NotLeader, AccessDenied, ChangeRefused and Unavailable."""
        try:
            request = auth_pb2.ChangeAccessRequest.FromString(sent.change_access.change)
        except DecodeError as error:
            raise RingholdError("UNKNOWN_REQUEST", "the change can't be decoded") from error
        author = sent.change_access.author if sent.change_access.HasField("author") else None
        operations = operations_of(request)

        def change(before: Topology) -> Topology:
            after = changes.change_access(before, operations)
            # `after is before` if nothing differs. That may retry a change that revoked its author's permissions.
            if after is not before and author is not None and not is_sign_out(operations, author):
                check_author(author, Right.ADMIN, before.access)
                if not request.force:
                    self._check_no_lockout(after.access, author)
            return after

        with errors_for_clients():
            _, committed = await self._topology_changes.commit(change)
        return Reply(change_access=ChangeAccessReply(epoch=committed.epoch))

    def _check_no_lockout(self, rules: AccessRules, author: Author) -> None:
        """Raises ChangeRefused if no token could change these rules again. A cluster may rely on certificates instead.

        Only the leader can check that, because two changes that are harmless alone may lock everybody out together.
        """
        uses_certificate = not author.token_id if author.user else self._tls_client_auth
        if rules.users and not uses_certificate and not rules.has_admin_token(wall_clock_ms()):
            raise error_for(Reason.CHANGE_REFUSED, LOCKOUT)


def is_sign_out(operations: Sequence[AccessOperation], author: Author) -> bool:
    """Whether a change does nothing but end a session of its author's token."""
    match operations:
        case [EndSession(token_id)]:
            return token_id == author.token_id != ""
        case _:
            return False
