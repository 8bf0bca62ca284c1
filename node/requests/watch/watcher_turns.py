"""Decides what a stream of watches does next: report progress, start watchers, or give one of them its turn.

Changes are read only when the stream is asked for its next response, so a slow reader has no queue.
"""

from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from itertools import islice
from typing import NamedTuple, TypeAlias

from ringhold.api.proto.ringhold.v1 import kv_pb2

from ..router.records import incomplete_error
from .positions import UNANSWERED_S_MAX, GroupChanges, Positions
from .selections import ANY_SELECTION, Watcher

PROGRESS_INTERVAL_S = 0.9
"""Clients are promised a token in every second."""

STARTS_PER_TURN = 128
"""Watches of a stream that begin with one request to each leader."""

Hide: TypeAlias = Callable[[kv_pb2.WatchResponse], None]
"""Removes the changes that the reader of a stream may not see."""


class ReportProgress(NamedTuple):
    """Call `WatcherTurns.progress`."""


class StartWatchers(NamedTuple):
    """Ask the leaders for the revisions of `WatcherTurns.unknown_groups`, and call `WatcherTurns.start`."""

    watchers: Sequence[Watcher]


class ServeWatcher(NamedTuple):
    """Ask the leaders for the changes of `Positions.uncached`, and call `WatcherTurns.page`."""

    watcher: Watcher


class AwaitChanges(NamedTuple):
    """Wait until a watcher is added or woken, at most until this time."""

    until: float


class WatcherTurns:
    """The watchers of one stream. In a turn each one that is ready gets one response; then new watchers start."""

    def __init__(self, positions: Positions, now: float) -> None:
        self.watchers: dict[int, Watcher] = {}
        self._positions = positions
        self._starting: dict[Watcher, float] = {}
        """Watchers that wait for an answer of their leaders, and since when."""
        self._ready: dict[Watcher, None] = {}
        self._turn: deque[Watcher] = deque()
        self._reporting: set[Watcher] = set()
        """Their next response is sent even if it has no changes."""
        self._groups: Counter[int] = Counter()
        self._report_at = now + PROGRESS_INTERVAL_S

    def add(self, watcher: Watcher, now: float) -> None:
        """Add a watcher, whose first response says that it has begun. No other watcher may have its id."""
        self.watchers[watcher.watch_id] = watcher
        self._starting[watcher] = now
        self._reporting.add(watcher)

    def remove(self, watcher: Watcher) -> None:
        del self.watchers[watcher.watch_id]
        self._ready.pop(watcher, None)
        self._reporting.discard(watcher)
        if self._starting.pop(watcher, None) is None:
            self._positions.remove(watcher)
            self._groups.subtract(watcher.groups)

    def wake(self, watcher: Watcher) -> None:
        self._ready[watcher] = None

    def is_running(self, watcher: Watcher) -> bool:
        """Whether a watcher is still in the stream. It can be removed or replaced whenever the stream waits."""
        return self.watchers.get(watcher.watch_id) is watcher

    def next_step(self, now: float) -> ReportProgress | StartWatchers | ServeWatcher | AwaitChanges:
        if now >= self._report_at:
            return ReportProgress()
        if not self._turn:
            if self._starting:
                return StartWatchers(list(islice(self._starting, STARTS_PER_TURN)))
            self._turn, self._ready = deque(self._ready), {}
        return ServeWatcher(self._turn.popleft()) if self._turn else AwaitChanges(self._report_at)

    def progress(self, now: float, cluster_id: str, hide: Hide | None) -> kv_pb2.WatchResponse | None:
        """Report one token for all watchers at the end of their tails. Others get their own, as does a single watcher.

        Raises Incomplete if the leader of a watched group is silent.
        """
        self._report_at = now + PROGRESS_INTERVAL_S
        groups = [group for group, watchers in self._groups.items() if watchers]
        if silent := [group for group in groups if not self._positions.is_current(group, now)]:
            raise incomplete_error(sorted(silent))
        is_single = len(self.watchers) == 1
        excluded = [
            each
            for each in self.watchers.values()
            # Only a token of its own shows that a declared index was dropped while the watch was away.
            if each.positions or each in self._reporting or is_single or each.selection.index_id
        ]
        if hide is not None:  # all of them, whether or not a hidden change has left them behind
            indexed = [each for each in self.watchers.values() if each.selection.match == "index"]
            excluded = [each for each in excluded if each.selection.match != "index"] + indexed
            for watcher in indexed:
                self._ready.pop(watcher, None)
        for watcher in excluded:
            if watcher not in self._starting:
                self._reporting.add(watcher)
                self._ready[watcher] = None
        if is_single:
            return None
        token = self._positions.token(ANY_SELECTION.checksum(cluster_id), groups, {})
        progress = kv_pb2.WatchProgress(token=token, excluded_watch_ids=[each.watch_id for each in excluded])
        return kv_pb2.WatchResponse(progress=progress)

    def unknown_groups(self, watchers: Sequence[Watcher], now: float) -> list[int]:
        """The groups in which one of the watchers has no position, or that the gateway does not follow."""
        groups = {group for watcher in watchers for group in watcher.groups}
        unplaced = {group for watcher in watchers for group in watcher.groups if group not in watcher.positions}
        return sorted(group for group in groups if group in unplaced or not self._positions.is_current(group, now))

    def start(self, watchers: Sequence[Watcher], revisions: Mapping[int, int], now: float) -> None:
        """Start watchers. Those without a token begin at `revisions`, which the leaders named after the request came.

        Raises Incomplete if a watcher has waited too long for one of its leaders.
        """
        watchers = [each for each in watchers if each in self._starting]  # the others were removed meanwhile
        for watcher in watchers:
            self._positions.place(watcher, revisions)
        unknown = set(self.unknown_groups(watchers, now))
        for watcher in watchers:
            if unknown.isdisjoint(watcher.groups):
                del self._starting[watcher]
                self._positions.add(watcher)
                self._groups.update(watcher.groups)
                self._ready[watcher] = None
            elif now - self._starting[watcher] > UNANSWERED_S_MAX:
                raise incomplete_error(sorted(unknown))
            else:
                self._starting[watcher] = self._starting.pop(watcher)  # after the others
        self._turn, self._ready = deque(self._ready), {}  # now, so that a watcher that can't start blocks no other

    def page(
        self, watcher: Watcher, answers: Mapping[int, GroupChanges], cluster_id: str, hide: Hide | None, now: float
    ) -> kv_pb2.WatchResponse | None:
        """The next response of a watcher; None if it has nothing to report. See `Positions.advance`."""
        if not self.is_running(watcher):
            return None
        response = kv_pb2.WatchResponse(watch_id=watcher.watch_id)
        if self._positions.advance(watcher, answers, response, now):
            self._ready[watcher] = None
        if hide is not None and response.changes:
            hide(response)
        if not response.changes and watcher not in self._reporting:
            return None
        self._reporting.discard(watcher)
        response.token = self._positions.token(
            watcher.selection.checksum(cluster_id), watcher.groups, watcher.positions
        )
        return response
