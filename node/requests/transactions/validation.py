"""The gateway's side of the two rounds that validate a transaction's queries across shards (P16).

Each round sends one request per node. See "Queries across shards" in docs/internals/transactions.md.
"""

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

from ringhold.api.errors import Reason, error_for
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    CONFIRMATION_LOCKED,
    CONFIRMATION_LOST,
    CONFIRMATION_UNCHANGED,
    Confirmation,
    ConfirmRequest,
    ObserveReply,
    ObserveRequest,
    Reply,
    Request,
)
from ringhold.api.proto.ringhold.v1.kv_pb2 import ReadRanges
from ringhold.core.wire.read_tokens import encode_read_token

from ...state.statemachine.operations import Condition
from ...state.statemachine.range_checks import DIGEST_BYTES, combine_digests
from ..router.failures import PEER_ERRORS, UNANSWERED
from ..router.router import Router
from ..router.scatter import Question, Refusals, ask_leaders
from .observers import groups_of_read
from .plans import group_of_key

VALIDATIONS_MAX = 3
"""A lost observer or a renewed TTL changes no result, so the gateway validates again before it reports a conflict."""


class Observation(NamedTuple):
    """A node's answer in the first round, and the groups that it covers."""

    node: str
    groups: Sequence[int]
    reply: ObserveReply


class Validation(Question):
    """Validates the `reads` of one request, and `conditions` on keys that it does not lock.

    `has_failed` is set once the comparisons count as failed. Until then, both rounds may be repeated.
    """

    first_backoff = 1

    def __init__(
        self,
        *,
        router: Router,
        reads: Sequence[ReadRanges],
        conditions: Sequence[tuple[bytes, Condition]],
        partitions: int,
        deadline: float,
    ) -> None:
        super().__init__(router)
        self.has_failed = False
        self._reads = reads
        self._tokens = [encode_read_token(each) for each in reads]
        self._conditions = [(group_of_key(key, partitions), key, condition) for key, condition in conditions]
        shards = {each.hash_tag: groups_of_read(each, partitions) for each in reads}
        self._groups = sorted({group for group, _, _ in self._conditions}.union(*shards.values()))
        self._deadline = deadline
        self._observations: list[Observation] = []
        self._unconfirmed = 0
        self._is_slow = False

    async def holds(self) -> bool:
        """Runs both rounds for a transaction that takes no locks. Raises as `observe`."""
        while await self.observe():
            if await self.confirm(attempt=b""):
                return True
        return False

    async def observe(self) -> bool:
        """The first round. Returns whether all comparisons hold so far. Raises Unavailable and Overloaded."""
        if self.has_failed:
            return False
        self._observations = []
        if await ask_leaders(self, self._groups, deadline=self._deadline, retry_until=self._deadline):
            raise error_for(Reason.NO_QUORUM, "a queried partition did not answer in time; nothing was applied")
        self.has_failed = not self._is_as_read()
        return not self.has_failed

    async def confirm(self, attempt: bytes) -> bool:
        """The second round. The first must have succeeded, and the attempt must hold all of its locks."""
        assert self._observations, "nothing is being observed"
        answers = await asyncio.gather(*(self._confirm_at(each, attempt) for each in self._observations))
        if all(each == CONFIRMATION_UNCHANGED for each in answers):
            return True
        self._unconfirmed += 1
        self._is_slow |= CONFIRMATION_LOST in answers
        # Two transactions that have met each other's locks would meet them again. Their clients take turns instead.
        self.has_failed = CONFIRMATION_LOCKED in answers or self._unconfirmed >= VALIDATIONS_MAX
        return False

    async def _confirm_at(self, observation: Observation, attempt: bytes) -> "Confirmation":
        router, (node, groups, reply) = self.router, observation
        request = ConfirmRequest(observer=reply.observer, attempt=attempt)
        timeout_s = router.retry_policy.timeout_s(self._deadline, self._unconfirmed)
        try:
            answer = await router.request(
                node, groups[0], Request(confirm=request), timeout_s, self._deadline, led=groups
            )
        except PEER_ERRORS:  # no other node has this observer
            return CONFIRMATION_LOST
        return answer.confirm

    def _is_as_read(self) -> bool:
        replies = [each.reply for each in self._observations]
        if any(each.is_not_comparable for each in replies):
            return False
        for position, read in enumerate(self._reads):
            if combine_digests(each.digests[position] for each in replies) != read.digest:
                return False
        reply_of = {group: each.reply for each in self._observations for group in each.groups}
        return all(
            condition.is_met(reply_of[group].versions[position])
            for position, (group, _, condition) in enumerate(self._conditions)
        )

    # The first round as a `Question`

    def request(self, groups: Sequence[int]) -> Request:
        keys = [key for _, key, _ in self._conditions]
        observe = ObserveRequest(groups=groups, read_tokens=self._tokens, keys=keys, is_slow=self._is_slow)
        return Request(observe=observe)

    def take(self, node: str, groups: Sequence[int], reply: Reply) -> Refusals:
        sent = reply.observe
        has_digests = list(map(len, sent.digests)) == [DIGEST_BYTES] * len(self._reads)
        is_complete = sent.is_not_comparable or (has_digests and len(sent.versions) == len(self._conditions))
        leaders = dict(sent.refused)
        refusals = {group: leaders.get(group) or None for group in groups if group in leaders or not is_complete}
        if answered := [group for group in groups if group not in refusals]:
            self._observations.append(Observation(node, answered, sent))
        return refusals

    def fail(self, _node: str, groups: Sequence[int], error: Exception) -> Refusals:
        if not isinstance(error, UNANSWERED):  # such as Overloaded: further rounds would add to the load
            raise error
        return dict.fromkeys(groups)

    def gives_up(self, _missing: Sequence[int], _rounds: int) -> bool:
        return self.router.is_isolated
