"""Finds out whether the claims of unique values name the records that have them, without taking a lock.

The answers are hints: a claim changes a moment after its record. See docs/internals/transactions.md.
"""

from collections.abc import Callable, Sequence

from ...api.errors import Reason, RingholdError, error_for
from ...api.proto.ringhold.internal.v1.peer_pb2 import ClaimsReply, ClaimsRequest, Reply, Request
from ...api.proto.ringhold.storage.v1.records_pb2 import Claim
from ..context import NodeContext
from ..peers.exchange import RequestLost
from ..router.router import Router
from ..router.scatter import Question, Refusals, ask_leaders
from ..storage.checksums import Damaged, decode_message
from ..storage.keyspace import Kind, prefix
from ..transactions.claims import group_of_claim

ENTRIES_MAX = 64
"""The entries in one request, each of which costs one read of the engine."""

HeldEntry = tuple[bytes, bytes]
"""An entry of a unique index, and the key of the record that has it."""


class ClaimLookup:
    """Both ends of the request."""

    def __init__(self, *, context: NodeContext, router: Router) -> None:
        self._context = context
        self._router = router

    async def doubtful(self, held: Sequence[HeldEntry], deadline: float) -> list[HeldEntry]:
        """Those entries whose claims do not name exactly their records. Raises Unavailable."""
        partitions = self._context.topology_store.topology.partitions
        by_group = self._unconfirmed_here(held, [group_of_claim(entry, partitions) for entry, _ in held])
        if not by_group:
            return []
        question = _ClaimsQuestion(router=self._router, by_group=by_group, serve=self.serve)
        if await ask_leaders(question, sorted(by_group), deadline=deadline, retry_until=deadline):
            raise error_for(Reason.NO_QUORUM, "a partition with claims has not answered")
        return sorted(question.doubtful)

    def _unconfirmed_here(self, held: Sequence[HeldEntry], groups: Sequence[int]) -> dict[int, list[HeldEntry]]:
        """The entries that a leader must be asked about, by group. Any healthy local replica can confirm a claim."""
        prefixes = {group: prefix(Kind.CLAIM, group) for group in set(groups) if self._router.groups.is_healthy(group)}
        placed = list(zip(groups, held, strict=True))
        local_keys = [prefixes[group] + entry for group, (entry, _) in placed if group in prefixes]
        local_claims = iter(self._context.engine.get_many(local_keys))
        by_group: dict[int, list[HeldEntry]] = {}
        for group, (entry, key) in placed:
            if group not in prefixes or not names_only(next(local_claims), key):
                by_group.setdefault(group, []).append((entry, key))
        return by_group

    def serve(self, request: Request) -> Reply:
        """Answer for the groups that this node leads. Raises RingholdError if the request is invalid."""
        entries, keys = request.claims.entries, request.claims.keys
        if not len(entries) == len(keys) <= ENTRIES_MAX:
            raise RingholdError("UNKNOWN_REQUEST", "the request for claims is invalid")
        groups, reply = self._router.groups, ClaimsReply()
        topology = self._context.topology_store.current
        if topology is None:
            raise error_for(Reason.NOT_READY, "this node has not joined a cluster yet")
        for position, (entry, key) in enumerate(zip(entries, keys, strict=True)):
            group = group_of_claim(entry, topology.partitions)
            if not groups.is_leader(group):
                reply.leader_hints[group] = groups.leader_hint(group)[0] or ""
            elif not names_only(self._context.engine.get(prefix(Kind.CLAIM, group) + entry), key):
                reply.doubtful.append(position)
        return Reply(claims=reply)


def names_only(stored_claim: bytes | None, key: bytes) -> bool:
    try:
        return stored_claim is not None and decode_message(Claim, stored_claim).keys[:] == [key]
    except Damaged:
        return False  # the attempt that follows reads it again, and has the replica rebuilt


class _ClaimsQuestion(Question):
    def __init__(
        self, *, router: Router, by_group: dict[int, list[HeldEntry]], serve: Callable[[Request], Reply]
    ) -> None:
        super().__init__(router)
        self.doubtful: set[HeldEntry] = set()
        self._by_group = by_group
        self._serve = serve

    def _held_in(self, groups: Sequence[int]) -> list[HeldEntry]:
        return [each for group in groups for each in self._by_group[group]]

    async def ask_here(self, groups: Sequence[int]) -> Refusals:
        return self.take(self.router.node_id, groups, self._serve(self.request(groups)))

    def request(self, groups: Sequence[int]) -> Request:
        held = self._held_in(groups)
        return Request(claims=ClaimsRequest(entries=[entry for entry, _ in held], keys=[key for _, key in held]))

    def take(self, _node: str, groups: Sequence[int], reply: Reply, /) -> Refusals:
        if not reply.HasField("claims"):
            raise RequestLost("the reply has no claims")
        positions = set(reply.claims.doubtful)
        self.doubtful.update(each for position, each in enumerate(self._held_in(groups)) if position in positions)
        hints = reply.claims.leader_hints
        return {group: hints[group] or None for group in groups if group in hints}
