"""Reads and changes the users, roles and tokens of the cluster. The leader of the system group commits the changes."""

from collections.abc import Callable, Sequence
from functools import partial

from google.protobuf.message import DecodeError

from ...api.access import operations_of, rules_message
from ...api.errors import RingholdError
from ...api.proto.ringhold.internal.v1.peer_pb2 import ChangeAccessReply, ChangeAccessRequest, Reply, Request
from ...api.proto.ringhold.v1 import auth_pb2
from ...gossip.core.member import Member
from ...ring import changes
from ...ring.access import AccessOperation, AccessRules
from ...ring.topology import SYSTEM_GROUP
from ..gateway.router import Router, to_failure
from ..membership.topology_follower import wait_until_adopted
from ..peers.exchange import Respond
from ..rebalance.topology_changes import TopologyChanges, errors_for_clients
from ..replication.pending import NotLeader
from ..runtime.clock import Clock


class AccessCommands:
    """Serves the changes of access rules. `members` are the other nodes that gossip knows, and this one."""

    def __init__(
        self,
        *,
        topology_changes: TopologyChanges,
        rules: Callable[[], AccessRules],
        router: Router,
        members: Callable[[], Sequence[Member]],
        clock: Clock,
    ) -> None:
        self._topology_changes = topology_changes
        self._rules = rules
        self._router = router
        self._members = members
        self._clock = clock

    async def list_access(self, _request: auth_pb2.ListAccessRequest, _deadline: float) -> auth_pb2.ListAccessResponse:
        """All rules that this node knows, without the hashes of tokens."""
        return rules_message(self._rules())

    async def change_access(
        self, request: auth_pb2.ChangeAccessRequest, deadline: float
    ) -> auth_pb2.ChangeAccessResponse:
        """Commit a change, and wait until the reachable nodes use it.

        Raises InvalidRequest, ChangeRefused and Unavailable.
        """
        operations = operations_of(request)

        async def forward(leader: str, timeout_s: float) -> int:
            forwarded = Request(change_access=ChangeAccessRequest(change=request.SerializeToString()))
            return (await self._router.request(leader, SYSTEM_GROUP, forwarded, timeout_s)).change_access.epoch

        epoch = await self._router.call_leader(SYSTEM_GROUP, deadline, partial(self._commit, operations), forward)
        unconfirmed = await wait_until_adopted(epoch, self._members, self._clock, deadline)
        return auth_pb2.ChangeAccessResponse(epoch=epoch, unconfirmed_nodes=unconfirmed)

    async def serve_forwarded(self, request: Request, respond: Respond) -> None:
        """Commit a change that another node forwarded to the leader, and answer it."""
        try:
            change = auth_pb2.ChangeAccessRequest.FromString(request.change_access.change)
            epoch = await self._commit(operations_of(change))
            respond(Reply(change_access=ChangeAccessReply(epoch=epoch)))
        except DecodeError:
            respond(Reply(failure=to_failure(RingholdError("UNKNOWN_REQUEST", "the change can't be decoded"))))
        except (NotLeader, RingholdError) as error:
            respond(Reply(failure=to_failure(error)))

    async def _commit(self, operations: Sequence[AccessOperation]) -> int:
        """Return the epoch that has the change. Raises NotLeader, ChangeRefused and Unavailable."""
        with errors_for_clients():
            _, after = await self._topology_changes.commit(partial(changes.change_access, operations=operations))
        return after.epoch
