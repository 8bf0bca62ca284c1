"""Flow control for the entries that all groups of a node read from storage for one peer.

A node that returns is behind in all its groups at once. With only a limit for each group, their messages overflow the
queue of the session, which ends it before any arrives. So the groups share one *window* for each peer, and wait in a
*line* for room in it. While writers are delayed, a member is also *paced*: it gets entries only `PACED_SPEED` times as
fast as its log grows. See docs/internals/consensus.md, "Log compaction".
"""

from itertools import islice
from math import inf
from typing import NamedTuple

from .progress import BYTES_PER_MESSAGE_MAX, ENTRIES_PER_MESSAGE_MAX, Progress

WINDOW_MESSAGES = 16
"""Full messages in flight, which are a quarter of the smallest queue of a session. More cost the peer memory."""

MESSAGE_SHARE_MIN = 1 / 8
"""The least that a message counts in the window, so that the list of messages in flight stays short."""

UNANSWERED_S_MAX = 10.0
"""How long an unanswered message counts as in flight. A replica that was lost or removed never answers."""

PLACE_KEPT_S = 1.0
"""A group that has not asked for this long loses its place in the line. One that waits asks at each tick."""

DELAY_S_MAX = 0.15
"""Catching up is paced once a commit or a tick is this late. It may share a CPU, a disk or a link with the
writers, and gateways begin to refuse them at twice this delay."""

PACED_S = 2.0
"""How long the pacing lasts. The peer needs about as long to work off a full window."""

PACED_SPEED = 1.5
"""A paced member's speed relative to new writes. It costs little more than a follower, and needs twice its absence."""

EXTRA_INTERVAL_S = 2.0
"""A paced peer gets one extra message in this time, so that groups without writes catch up too."""


class SentMessage(NamedTuple):
    """A message of entries read from storage. `share` is its size relative to a full message."""

    group: int
    progress: Progress
    last_index: int
    share: float
    sent_at: float

    def is_in_flight(self, now: float) -> bool:
        is_awaited = self.progress.match < self.last_index and not self.progress.is_probing
        return is_awaited and now - self.sent_at < UNANSWERED_S_MAX


class CatchUpWindow:
    """The messages in flight to one peer. Groups take turns, so that a long log does not hold up a short one."""

    def __init__(self) -> None:
        self._sent: list[SentMessage] = []
        self._waiting: dict[int, float] = {}
        """The groups that wait, in their order, and when each has last asked."""
        self._extra_at = -inf

    def is_due(self, progress: Progress, appended_bytes: int, now: float) -> bool:
        """Whether a paced member may get a message. `appended_bytes` is the counter of its group's log."""
        return appended_bytes > progress.paced_until_bytes or now >= self._extra_at

    def charge(self, progress: Progress, size: int, appended_bytes: int, now: float) -> None:
        """Counts a message against the new writes of its group, or else as the extra one."""
        if appended_bytes > progress.paced_until_bytes:
            earliest = appended_bytes - max(size, BYTES_PER_MESSAGE_MAX)  # unused credit must not pile up
            progress.paced_until_bytes = max(progress.paced_until_bytes, earliest) + size / PACED_SPEED
        else:
            self._extra_at = now + EXTRA_INTERVAL_S

    def take_turn(self, group: int, now: float) -> bool:
        """Whether the group may send a message, which leaves room for all ahead of it. If not, it is in the line."""
        line = self._waiting
        line[group] = now
        while now - line[first := next(iter(line))] >= PLACE_KEPT_S:
            del line[first]
        front = list(islice(line, WINDOW_MESSAGES))
        if group not in front:
            return False
        self._sent = [each for each in self._sent if each.is_in_flight(now)]
        if sum(each.share for each in self._sent) + front.index(group) >= WINDOW_MESSAGES:
            return False
        del line[group]
        return True

    def record(self, group: int, progress: Progress, last_index: int, size: int, now: float) -> None:
        """Counts the message with the entries from `progress.next` on, until it is acknowledged."""
        entries = last_index + 1 - progress.next
        share = max(size / BYTES_PER_MESSAGE_MAX, entries / ENTRIES_PER_MESSAGE_MAX, MESSAGE_SHARE_MIN)
        self._sent.append(SentMessage(group, progress, last_index, share, now))

    def forget(self, group: int) -> None:
        """Drops the messages of a group that this node no longer leads, whose acknowledgements will not be noted."""
        self._waiting.pop(group, None)
        self._sent = [each for each in self._sent if each.group != group]
