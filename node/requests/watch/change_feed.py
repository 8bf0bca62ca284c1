"""Follows the changes of watched groups, once for all watchers of this gateway, like the watch cache of Kubernetes.

While a group is watched, the feed keeps its last changes in memory, and one request to its leader waits for more.
"""

import asyncio
import random
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain
from math import inf

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import GroupHistory, HistoryRequest, Reply, Request

from ...base.runtime.event_loop import next_slice
from ...base.runtime.slices import Slice
from ...base.runtime.supervisor import Supervisor
from ...state.statemachine.history import decode_change
from ..router.router import Router
from ..router.scatter import Question, Refusals, ask_leaders, ask_node, by_leader
from .local_history import REPLY_BYTES_MAX, WAIT_S
from .positions import PAGE_BYTES_MAX, GroupChanges, Positions
from .selections import Watcher

ROUND_INTERVAL_S = 0.05
"""The pause between two requests for a group. Lowering it shortens the delay of changes, and costs throughput."""

REQUEST_TIMEOUT_S = 2 * WAIT_S
READ_RETRIES_S_MAX = 0.25
"""How long the read of one watcher is retried. The other watchers of its stream wait in the meantime."""

LEADERS_PER_PAGE = PAGE_BYTES_MAX // REPLY_BYTES_MAX
"""This many full replies fill the page of a watcher."""

WATCHER_WORK = 32
"""The work of telling a watcher that it has changes."""


class HistoryQuestion(Question):
    """Asks for the changes after revisions, or for none if `after` is empty. With `wait`, leaders wait for one."""

    def __init__(self, feed: "ChangeFeed", after: Mapping[int, int]) -> None:
        super().__init__(feed.router)
        self._feed = feed
        self._after = after
        self.wait = False
        self.answers: dict[int, GroupChanges] = {}
        self.asked: list[int] = []
        """The groups in the order of the requests that they answered or last got, whichever reply arrives first."""

    def assign(self, groups: Sequence[int]) -> Mapping[str, Sequence[int]]:
        assigned = super().assign(groups)
        self.asked = [*filter(self.answers.__contains__, self.asked), *chain(*assigned.values())]
        return assigned

    def request(self, groups: Sequence[int]) -> Request:
        after = [self._after[group] for group in groups] if self._after else ()
        return Request(history=HistoryRequest(groups=groups, after=after, wait=self.wait))

    def take(self, _node: str, groups: Sequence[int], reply: Reply) -> Refusals:
        asked, history = set(groups), reply.history
        try:
            self.answers |= {
                each.group: changes_of(each, self._after.get(each.group, each.revision))
                for each in history.groups
                if each.group in asked
            }
        except ValueError:  # nothing of such a reply is used
            self._feed.invalid_replies += 1
        else:
            for each in history.groups:
                if each.catalogs_adopted and each.group in asked:
                    self._feed.note_catalog(each.group, each.catalogs_adopted)
        return {group: history.leader_hints.get(group) or None for group in groups if group not in self.answers}


class ChangeFeed:
    """Extends the *tails* (recent changes) of all groups watched through this node. It has no task without any."""

    def __init__(self, *, router: Router, supervisor: Supervisor, rng: random.Random) -> None:
        self.router = router
        self._supervisor = supervisor
        self._clock = router.clock
        self._rng = rng
        self._has_idle_tail = asyncio.Event()
        self.positions = Positions()
        self.invalid_replies = 0
        self._catalogs_adopted: dict[int, int] = {}
        self.catalog_changes = 0
        """How often a leader has shown a new catalog of indexes. It stays 0 in a cluster that has never had one."""

    def note_catalog(self, group: int, adopted: int) -> None:
        self.catalog_changes += self._catalogs_adopted.get(group) != adopted
        self._catalogs_adopted[group] = adopted

    def is_cut_off(self, watchers: Iterable[Watcher]) -> bool:
        """Whether this node is isolated, and one of the watchers needs another node."""
        router = self.router
        return router.is_isolated and any(router.is_hopeless(group) for each in watchers for group in each.groups)

    async def follow(self, groups: Sequence[int]) -> dict[int, int]:
        """Follow those of the groups whose leaders answer, and return their revisions."""
        revisions = {group: answer.revision for group, answer in (await self.read(groups, {})).items()}
        if revisions and not self.positions.tails:
            self._supervisor.spawn("change_feed", self._run())
        self.positions.follow(revisions, self._clock.now())
        if not all(self.positions.tails[group].is_requested for group in revisions):
            self._has_idle_tail.set()
        return revisions

    async def read(self, groups: Sequence[int], after: Mapping[int, int]) -> dict[int, GroupChanges]:
        """Ask the leaders for the changes after revisions, or for none if `after` is empty. Some may not answer."""
        question = HistoryQuestion(self, after)
        await ask_leaders(question, groups, deadline=inf, retry_until=self._clock.now() + READ_RETRIES_S_MAX)
        return {group: question.answers[group] for group in question.asked if group in question.answers}

    async def read_page(self, groups: Sequence[int], after: Mapping[int, int]) -> dict[int, GroupChanges]:
        """Like `read`, for one page of a watcher that is behind. It asks all leaders only if the first have little.

        What does not fit into the page is discarded and read again, which would be most of it in a large cluster.
        """
        led = list(by_leader(self.router, groups).values())
        answers = await self.read([*chain(*led[:LEADERS_PER_PAGE])], after)
        if led[LEADERS_PER_PAGE:] and size_of(answers) < REPLY_BYTES_MAX:
            answers |= await self.read([*chain(*led[LEADERS_PER_PAGE:])], after)
        return answers

    async def _run(self) -> None:
        """Keep a request open for each tail, until no tail is used."""
        while True:
            self._has_idle_tail.clear()
            idle = self.positions.take_idle(self._clock.now())
            if not self.positions.tails:
                return
            if self.router.is_isolated:
                # These streams end now, not at the next report of progress, so that their clients go to another node.
                for watcher in self.positions.watchers:
                    if self.is_cut_off([watcher]):
                        watcher.enqueue(watcher)
            for node, groups in by_leader(self.router, idle).items():
                self._supervisor.spawn_request("changes of a leader", self._extend(node, groups), lambda: None)
            await self._has_idle_tail.wait()
            await self._clock.sleep(ROUND_INTERVAL_S)

    async def _extend(self, node: str, groups: Sequence[int]) -> None:
        """Wait for the next changes of groups, and fetch more at once while the node has more."""
        tails = {group: self.positions.tails[group] for group in groups}
        try:
            while True:
                groups = self._rng.sample(groups, len(groups))  # the first ones may fill the reply
                question = HistoryQuestion(self, {group: tail.revision for group, tail in tails.items()})
                # After a failed request this one does not wait, so that watchers soon know that the leader answers.
                question.wait = all(self._clock.now() - tail.answered_at < WAIT_S for tail in tails.values())
                purges = self.positions.purges
                await ask_node(question, node, groups, REQUEST_TIMEOUT_S)
                answers, slice_ = question.answers, Slice()
                for group, answer in answers.items():
                    if self.positions.purges != purges:  # the answer may have values that are erased by now
                        return
                    behind = self.positions.accept(group, answer, self._clock.now())
                    for watcher in behind:
                        watcher.enqueue(watcher)
                    if behind and slice_.spend(len(behind) * WATCHER_WORK):
                        await slice_.pause()
                has_more = any(answer.revision > tails[group].revision for group, answer in answers.items())
                if not has_more or len(answers) < len(groups) or not any(each.changes for each in answers.values()):
                    return
                await next_slice()
        finally:
            self.positions.release(groups)
            self._has_idle_tail.set()


def size_of(answers: Mapping[int, GroupChanges]) -> int:
    return sum([change.size for answer in answers.values() for change in answer.changes])


def changes_of(answer: GroupHistory, after: int) -> GroupChanges:
    """Decode a leader's answer. Raises ValueError if it can't be read, or its numbers contradict each other."""
    if answer.compacted > answer.revision or len(answer.changes) > max(0, answer.revision - after):
        raise ValueError("the changes do not fit the revisions")
    changes = list(map(decode_change, answer.changes))
    return GroupChanges(answer.revision, answer.compacted, changes, answer.end, answer.log_time_ms)
