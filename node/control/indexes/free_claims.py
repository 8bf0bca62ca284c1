"""Has the leader of a partition take the claims that nobody has, for the second pass of a build (bulk_claims.py).

That takes one command and no lock. It may be repeated, or apply late: a claim may name a record that lacks its value.
"""

import asyncio
from collections.abc import Sequence
from itertools import count

from ringhold.api.errors import Overloaded, Reason, RingholdError, error_for
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import FreeClaimsReply, FreeClaimsRequest, Reply, Request
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import FreeClaims, IndexCommand
from ringhold.ring.topology import SYSTEM_GROUP

from ...cluster.peers.exchange import RequestLost
from ...cluster.replication.pending import LeadershipLost
from ...cluster.replication.replicas import ReplicaSet
from ...requests.router.outcomes import applied_outcome
from ...requests.router.router import Router
from ...state.statemachine.catalog import are_valid_free_claims, encode_index_command
from .claim_audit import HeldEntry


class FreeClaimRequests:
    """It both asks and answers."""

    def __init__(self, *, router: Router, replica_set: ReplicaSet) -> None:
        self._router = router
        self._replica_set = replica_set

    async def take(self, group: int, held: Sequence[HeldEntry], deadline: float) -> list[HeldEntry]:
        """Claim entries whose claims belong to this group. Returns the doubtful ones. Raises RingholdError."""
        request = FreeClaimsRequest(group=group, entries=[entry for entry, _ in held], keys=[key for _, key in held])
        for failures in count():
            try:
                _, reply = await self._router.call_leader(group, Request(free_claims=request), deadline)
                break
            except Overloaded as error:  # a round has many commands, and would rarely get through without a retry
                if error.reason == Reason.DISK_FULL or not await self._router.retry_policy.pause(failures, deadline):
                    raise
        verdicts = reply.free_claims.is_doubtful
        if len(verdicts) != len(held):  # silence must not settle an entry
            raise error_for(Reason.UNKNOWN, "the reply does not mention every claim")
        return [each for each, is_doubtful in zip(held, verdicts, strict=True) if is_doubtful]

    async def serve(self, sent: Request) -> Reply:
        """Take the claims as the leader of their group."""
        request = sent.free_claims
        groups, group = self._router.groups, request.group
        claims = FreeClaims(entries=request.entries, keys=request.keys)
        if group == SYSTEM_GROUP or not are_valid_free_claims(claims):  # replicas would stop at such a command (P11)
            raise RingholdError("UNKNOWN_REQUEST", "the request for claims is invalid")
        if not groups.is_leader(group):
            raise self._replica_set.not_leader(group)
        command, now_ms = encode_index_command(IndexCommand(free_claims=claims)), groups.log_time_ms(group)
        try:
            async with asyncio.timeout(sent.timeout_ms / 1000):
                applied = await self._router.proposals.propose(
                    group, command, now_ms, len(claims.entries), stored_bytes=3 * len(command)
                )
        except (TimeoutError, LeadershipLost) as error:
            raise RequestLost("no majority has answered in time") from error
        return Reply(free_claims=FreeClaimsReply(is_doubtful=applied_outcome(applied, None).details))
