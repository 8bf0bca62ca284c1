"""Keeps the view of a count for its next page, so that a large partition is counted quickly even under writes.

Without its view, a count starts the partition over. See docs/internals/query-execution.md.
"""

import asyncio
from typing import NamedTuple

from ringhold.node.state.storage.engine import EngineView

from .readable_groups import ViewedGroups

KEPT_VIEWS_MAX = 16
"""The views that are kept between two pages of a count. With those of running queries, an engine allows them all."""

KEPT_S_MAX = 3.0
"""How long a view is kept. Higher serves slower callers, but an abandoned count keeps old rows alive for longer."""

VIEW_AGE_S_MAX = 300.0
"""An older view is not kept again. Else a caller that repeats a page would keep RocksDB from ever freeing its files."""


class KeptView(NamedTuple):
    """A view that the pages of one count read, with the state of its groups, and the time at which it was opened."""

    view: EngineView
    viewed: ViewedGroups
    opened_at: float


class KeptViews:
    """The views that wait for the next page of their count.

    A view is found by its group and the count's *mark*, which names the revision that it reads (continued_counts.py).
    Several counts may keep a view for the same group and mark.
    """

    def __init__(self) -> None:
        self._kept: dict[EngineView, tuple[int, bytes, KeptView, asyncio.TimerHandle]] = {}

    def keep(self, group: int, mark: bytes, kept: KeptView) -> bool:
        """Take over a view for KEPT_S_MAX. Returns False if it is too old, or there is no room.

        No other view is evicted, because many concurrent counts would then all lose theirs.
        """
        loop = asyncio.get_running_loop()
        if len(self._kept) >= KEPT_VIEWS_MAX or loop.time() >= kept.opened_at + VIEW_AGE_S_MAX:
            return False
        self._kept[kept.view] = group, mark, kept, loop.call_later(KEPT_S_MAX, self._drop, kept.view)
        return True

    def take(self, group: int, mark: bytes) -> KeptView | None:
        """Hand out a kept view, which the caller must close or keep again. The engine may have closed it already."""
        for kept_group, kept_mark, kept, timer in self._kept.values():
            if (kept_group, kept_mark) == (group, mark):
                timer.cancel()
                del self._kept[kept.view]
                return kept
        return None

    def _drop(self, view: EngineView) -> None:
        del self._kept[view]
        view.close()
