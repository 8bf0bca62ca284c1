"""Follows the changes of watched groups, once for all watchers of this gateway, like the watch cache of Kubernetes.

While a group is watched, the feed keeps its last changes in memory, and one request to its leader waits for more.
"""

import asyncio
import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from ...api.limits import MIB
from ...api.proto.ringhold.internal.v1.peer_pb2 import GroupHistory, HistoryReply, HistoryRequest, Request
from ..runtime.clock import Clock
from ..runtime.event_loop import next_slice
from ..runtime.supervisor import Supervisor
from ..statemachine.history import StoredChange, decode_change
from .index_query import incomplete_error
from .local_history import WAIT_S, LocalHistory
from .router import ATTEMPT_ERRORS, Router

ROUND_INTERVAL_S = 0.05
"""The pause between two requests for a group. Lowering it shortens the delay of changes, and costs throughput."""

REQUEST_TIMEOUT_S = 3 * WAIT_S
UNUSED_S_MAX = 5.0
"""How long a group is followed after its last watcher."""

CACHED_BYTES_MAX = 8 * MIB
"""For all groups together. A watcher that is further behind reads from the leaders itself."""

LISTENERS_PER_SLICE = 256


class GroupChanges(NamedTuple):
    """What a leader has answered; see GroupHistory in peer.proto."""

    revision: int
    compacted: int
    changes: Sequence[StoredChange]


class NewChanges(NamedTuple):
    """What the revisions of a group after `after`, up to `revision`, have changed. `keys` are sorted."""

    group: int
    after: int
    revision: int
    keys: Sequence[bytes]
    entries: frozenset[tuple[str, bytes]]


@dataclass(slots=True)
class Tail:
    """The last changes of a group, up to `revision`, without gaps. `answered_at` is the time of the last answer."""

    revision: int
    answered_at: float
    used_at: float
    changes: list[StoredChange] = field(default_factory=list)
    size: int = 0
    is_requested: bool = False
    listeners: dict[Callable[[NewChanges], None], None] = field(default_factory=dict)

    def changes_after(self, revision: int) -> Sequence[StoredChange] | None:
        """None if the first one is not in memory."""
        start = len(self.changes) - (self.revision - revision)
        return None if start < 0 else self.changes[start:]

    def extend(self, changes: Sequence[StoredChange], bytes_max: int) -> None:
        self.changes += changes
        self.revision += len(changes)
        self.size += sum([change.size for change in changes])
        dropped = 0
        while self.size > bytes_max:
            self.size -= self.changes[dropped].size
            dropped += 1
        del self.changes[:dropped]


class ChangeFeed:
    """The tails of all groups that are watched through this node. It runs no task while there are none."""

    def __init__(
        self,
        *,
        node_id: str,
        router: Router,
        local_history: LocalHistory,
        supervisor: Supervisor,
        clock: Clock,
        rng: random.Random,
    ) -> None:
        self._node_id = node_id
        self._router = router
        self._local_history = local_history
        self._supervisor = supervisor
        self._clock = clock
        self._rng = rng
        self._tails: dict[int, Tail] = {}

    async def tails(self, groups: Sequence[int], deadline: float) -> dict[int, Tail]:
        """Follow the groups. Raises Incomplete.

        A tail begins at the revision of its leader, never at that of a watcher, which others must not depend on.
        """
        while missing := [group for group in groups if group not in self._tails]:
            answers = await self.read(missing, {}, deadline)
            if not self._tails:
                self._supervisor.spawn("change_feed", self._run())
            now = self._clock.now()
            for group, answer in answers.items():
                self._tails.setdefault(group, Tail(answer.revision, now, now))
        tails, now = {group: self._tails[group] for group in groups}, self._clock.now()
        for tail in tails.values():
            tail.used_at = now
        return tails

    async def read(self, groups: Sequence[int], after: Mapping[int, int], deadline: float) -> dict[int, GroupChanges]:
        """Ask the leaders for the changes after revisions, or for none if `after` is empty. Raises Incomplete."""
        answers: dict[int, GroupChanges] = {}
        while True:
            timeout_s = max(0.001, min(REQUEST_TIMEOUT_S, deadline - self._clock.now()))
            requests = [
                self._ask(node, HistoryRequest(groups=some, after=[after[each] for each in some if after]), timeout_s)
                for node, some in self._by_leader(groups).items()
            ]
            for answered in await asyncio.gather(*requests):
                answers |= answered
            groups = [group for group in groups if group not in answers]
            if not groups:
                return answers
            if self._router.is_isolated or self._clock.now() + ROUND_INTERVAL_S >= deadline:
                raise incomplete_error(sorted(groups))
            await self._clock.sleep(ROUND_INTERVAL_S)

    def _by_leader(self, groups: Iterable[int]) -> dict[str, list[int]]:
        by_leader: dict[str, list[int]] = {}
        for group in groups:
            by_leader.setdefault(self._router.pick_target(group), []).append(group)
        return by_leader

    async def _ask(self, node: str, request: HistoryRequest, timeout_s: float) -> dict[int, GroupChanges]:
        """Return the answers for those groups that the node leads; none if its reply is lost or invalid."""
        asked, after = set(request.groups), dict(zip(request.groups, request.after, strict=False))
        try:
            if node == self._node_id:
                reply = await self._local_history.read(request)
            else:
                reply = (
                    await self._router.request(node, request.groups[0], Request(history=request), timeout_s)
                ).history
            answers = {
                each.group: GroupChanges(each.revision, each.compacted, list(map(decode_change, each.changes)))
                for each in reply.groups
                if each.group in asked and is_possible(each, after.get(each.group, each.revision))
            }
        except (*ATTEMPT_ERRORS, ValueError):
            reply, answers = HistoryReply(), {}
        refused = sorted(asked - answers.keys())
        self._router.record_refusals(node, {group: reply.leader_hints.get(group) or None for group in refused})
        return answers

    async def _run(self) -> None:
        """Keep a request open for each tail, until no tail is used."""
        while True:
            now, idle = self._clock.now(), []
            for group, tail in list(self._tails.items()):
                if tail.listeners:
                    tail.used_at = now
                if tail.is_requested:
                    continue
                if now - tail.used_at > UNUSED_S_MAX:
                    del self._tails[group]
                else:
                    tail.is_requested = True
                    idle.append(group)
            if not self._tails:
                return
            for node, groups in self._by_leader(idle).items():
                self._supervisor.spawn_request("changes of a leader", self._extend(node, groups), lambda: None)
            await self._clock.sleep(ROUND_INTERVAL_S)

    async def _extend(self, node: str, groups: list[int]) -> None:
        """Wait for the next changes of groups, and fetch more at once while the node has more."""
        tails = {group: self._tails[group] for group in groups}
        try:
            while True:
                self._rng.shuffle(groups)  # the first ones may fill the reply
                request = HistoryRequest(groups=groups, after=[tails[group].revision for group in groups], wait=True)
                answers = await self._ask(node, request, REQUEST_TIMEOUT_S)
                for group, answer in answers.items():
                    await self._accept(group, tails[group], answer)
                has_more = any(answer.revision > tails[group].revision for group, answer in answers.items())
                if not has_more or len(answers) < len(groups) or not any(each.changes for each in answers.values()):
                    return
                await next_slice()
        finally:
            for tail in tails.values():
                tail.is_requested = False

    async def _accept(self, group: int, tail: Tail, answer: GroupChanges) -> None:
        tail.answered_at, changes = self._clock.now(), answer.changes
        if answer.compacted > tail.revision:  # its watchers then ask the leader, and learn what they have missed
            tail.revision, tail.changes, tail.size, changes = answer.revision, [], 0, []
        elif not changes:
            return
        tail.extend(changes, CACHED_BYTES_MAX // len(self._tails))
        records = [record for change in changes for record in (change.record, change.previous) if record]
        entries = frozenset([entry for record in records for entry in record.indexes])
        news = NewChanges(
            group, tail.revision - len(changes), tail.revision, sorted([each.key for each in changes]), entries
        )
        for number, listener in enumerate(list(tail.listeners), 1):
            if listener in tail.listeners:
                listener(news)
            if number % LISTENERS_PER_SLICE == 0:
                await next_slice()


def is_possible(answer: GroupHistory, after: int) -> bool:
    """Whether the numbers of another node's answer agree with each other."""
    return answer.compacted <= answer.revision and len(answer.changes) <= max(0, answer.revision - after)
