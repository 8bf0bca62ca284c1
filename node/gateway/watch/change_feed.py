"""Follows the changes of watched groups, once for all watchers of this gateway, like the watch cache of Kubernetes.

While a group is watched, the feed keeps its last changes in memory, and one request to its leader waits for more.
"""

import asyncio
import random
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple

from ....api.limits import MIB
from ....api.proto.ringhold.internal.v1.peer_pb2 import GroupHistory, HistoryReply, HistoryRequest, Reply, Request
from ...runtime.event_loop import next_slice
from ...runtime.supervisor import Supervisor
from ...statemachine.history import StoredChange, decode_change
from ..leader.local_history import WAIT_S, LocalHistory
from ..routing.router import Router
from ..routing.scatter import Question, Refusals, ask_leaders, ask_node, by_leader
from .selections import Watcher, WatcherIndex

ROUND_INTERVAL_S = 0.05
"""The pause between two requests for a group. Lowering it shortens the delay of changes, and costs throughput."""

REQUEST_TIMEOUT_S = 2 * WAIT_S
READ_RETRIES_S_MAX = 0.25
"""How long the read of one watcher is retried. The other watchers of its stream wait in the meantime."""

UNANSWERED_S_MAX = 3.0
"""If the leader of a partition has not answered for longer, watchers get an error instead of silence (P5)."""

UNUSED_S_MAX = 5.0
"""How long a group is followed after its last watcher."""

CACHED_BYTES_MAX = 8 * MIB
"""For all groups together. A watcher that is further behind reads from the leaders itself."""

WATCHERS_PER_SLICE = 1_024


class GroupChanges(NamedTuple):
    """What a leader has answered; see GroupHistory in peer.proto."""

    revision: int
    compacted: int
    changes: Sequence[StoredChange]


@dataclass(slots=True)
class Tail:
    """The last changes of a group, up to `revision`, without gaps. `answered_at` is the time of the last answer."""

    revision: int
    answered_at: float
    used_at: float
    changes: list[StoredChange] = field(default_factory=list)
    size: int = 0
    is_requested: bool = False
    watchers: int = 0

    @property
    def start(self) -> int:
        """The revision before the first change in memory."""
        return self.revision - len(self.changes)

    def changes_after(self, revision: int) -> Sequence[StoredChange]:
        """Empty if the first one is not in memory."""
        return self.changes[revision - self.start :] if revision >= self.start else ()

    def extend(self, changes: Sequence[StoredChange], bytes_max: int) -> None:
        self.changes += changes
        self.revision += len(changes)
        self.size += sum([change.size for change in changes])
        dropped = 0
        while self.size > bytes_max:
            self.size -= self.changes[dropped].size
            dropped += 1
        del self.changes[:dropped]


class HistoryQuestion(Question):
    """Asks for the changes after revisions, or for none if `after` is empty. With `wait`, leaders wait for one."""

    def __init__(self, feed: "ChangeFeed", after: Mapping[int, int]) -> None:
        super().__init__(feed.router)
        self._feed = feed
        self._after = after
        self.wait = False
        self.answers: dict[int, GroupChanges] = {}

    def request(self, groups: Sequence[int]) -> Request:
        after = [self._after[group] for group in groups] if self._after else ()
        return Request(history=HistoryRequest(groups=groups, after=after, wait=self.wait))

    async def ask_here(self, groups: Sequence[int]) -> Refusals:
        return self._add(groups, await self._feed.local_history.read(self.request(groups).history))

    def take(self, _node: str, groups: Sequence[int], reply: Reply) -> Refusals:
        return self._add(groups, reply.history)

    def _add(self, groups: Sequence[int], reply: HistoryReply) -> Refusals:
        asked = set(groups)
        try:
            self.answers |= {
                each.group: changes_of(each, self._after.get(each.group, each.revision))
                for each in reply.groups
                if each.group in asked
            }
        except ValueError:  # nothing of such a reply is used
            self._feed.invalid_replies += 1
        return {group: reply.leader_hints.get(group) or None for group in groups if group not in self.answers}


class ChangeFeed:
    """The tails of all groups that are watched through this node. It runs no task while there are none."""

    def __init__(
        self, *, router: Router, local_history: LocalHistory, supervisor: Supervisor, rng: random.Random
    ) -> None:
        self.router = router
        self.local_history = local_history
        self._supervisor = supervisor
        self._clock = router.clock
        self._rng = rng
        self._index = WatcherIndex()
        self._has_idle_tail = asyncio.Event()
        self.tails: dict[int, Tail] = {}
        self.invalid_replies = 0

    def is_current(self, group: int) -> bool:
        """Whether a group is followed, and its leader answers."""
        return group in self.tails and self._clock.now() - self.tails[group].answered_at <= UNANSWERED_S_MAX

    def is_cut_off(self, watchers: Iterable[Watcher]) -> bool:
        """Whether this node is isolated, and one of the watchers needs another node."""
        router = self.router
        return router.is_isolated and any(router.is_hopeless(group) for each in watchers for group in each.groups)

    async def follow(self, groups: Sequence[int]) -> dict[int, int]:
        """Follow those of the groups whose leaders answer, and return their revisions.

        A tail begins at the revision of its leader, never at that of a watcher, which others must not depend on.
        """
        answers, now = await self.read(groups, {}), self._clock.now()
        if answers and not self.tails:
            self._supervisor.spawn("change_feed", self._run())
        for group, answer in answers.items():
            tail = self.tails.setdefault(group, Tail(answer.revision, now, now))
            tail.answered_at = tail.used_at = now
            if not tail.is_requested:
                self._has_idle_tail.set()
        return {group: answer.revision for group, answer in answers.items()}

    def add(self, watcher: Watcher) -> None:
        """Notify a watcher from now on. Its groups must be followed, and are until it is removed."""
        self._index.add(watcher)
        for group in watcher.groups:
            self.tails[group].watchers += 1

    def remove(self, watcher: Watcher) -> None:
        self._index.remove(watcher)
        for group in watcher.groups:
            self.tails[group].watchers -= 1

    async def read(self, groups: Sequence[int], after: Mapping[int, int]) -> dict[int, GroupChanges]:
        """Ask the leaders for the changes after revisions, or for none if `after` is empty. Some may not answer."""
        question = HistoryQuestion(self, after)
        await ask_leaders(question, groups, deadline=inf, retry_until=self._clock.now() + READ_RETRIES_S_MAX)
        return question.answers

    async def _run(self) -> None:
        """Keep a request open for each tail, until no tail is used."""
        while True:
            self._has_idle_tail.clear()
            now, idle = self._clock.now(), []
            for group, tail in list(self.tails.items()):
                if tail.watchers:
                    tail.used_at = now
                if tail.is_requested:
                    continue
                if now - tail.used_at > UNUSED_S_MAX:
                    del self.tails[group]
                else:
                    tail.is_requested = True
                    idle.append(group)
            if not self.tails:
                return
            if self.router.is_isolated:
                self._wake_cut_off_watchers()
            for node, groups in by_leader(self.router, idle).items():
                self._supervisor.spawn_request("changes of a leader", self._extend(node, groups), lambda: None)
            await self._has_idle_tail.wait()
            await self._clock.sleep(ROUND_INTERVAL_S)

    def _wake_cut_off_watchers(self) -> None:
        """Their streams end now, not at the next report of progress, so that their clients go to another node."""
        for watcher in self._index:
            if self.is_cut_off([watcher]):
                watcher.enqueue(watcher)

    async def _extend(self, node: str, groups: list[int]) -> None:
        """Wait for the next changes of groups, and fetch more at once while the node has more.

        After a failed request the next one does not wait, so that watchers soon know that the leader answers.
        """
        tails = {group: self.tails[group] for group in groups}
        try:
            while True:
                self._rng.shuffle(groups)  # the first ones may fill the reply
                question = HistoryQuestion(self, {group: tail.revision for group, tail in tails.items()})
                question.wait = all(self._clock.now() - tail.answered_at < WAIT_S for tail in tails.values())
                await ask_node(question, node, groups, REQUEST_TIMEOUT_S)
                answers = question.answers
                for group, answer in answers.items():
                    await self._accept(group, tails[group], answer)
                has_more = any(answer.revision > tails[group].revision for group, answer in answers.items())
                if not has_more or len(answers) < len(groups) or not any(each.changes for each in answers.values()):
                    return
                await next_slice()
        finally:
            for tail in tails.values():
                tail.is_requested = False
            self._has_idle_tail.set()

    async def _accept(self, group: int, tail: Tail, answer: GroupChanges) -> None:
        """The tail moves in the same step in which watchers get their positions, so that none skips a change."""
        tail.answered_at, before = self._clock.now(), tail.revision
        if answer.compacted > before:  # its watchers then ask the leader, and learn what they have missed
            tail.revision, tail.changes, tail.size = answer.revision, [], 0
            for watcher in self._index:
                watcher.fall_behind(group, before)
        elif answer.changes:
            tail.extend(answer.changes, CACHED_BYTES_MAX // len(self.tails))
            if self._index.notify(group, before, answer.changes) > WATCHERS_PER_SLICE:
                await next_slice()


def changes_of(answer: GroupHistory, after: int) -> GroupChanges:
    """Raises ValueError if another node's answer can't be read, or its numbers contradict each other."""
    if answer.compacted > answer.revision or len(answer.changes) > max(0, answer.revision - after):
        raise ValueError("the changes do not fit the revisions")
    return GroupChanges(answer.revision, answer.compacted, list(map(decode_change, answer.changes)))
