"""Keeps the view of a count for its next page, so that a large partition is counted the quick way under writes too.

Nothing depends on it: without its view a count begins the partition again (reading/continued_counts.py).
"""

import asyncio
from typing import Generic, TypeVar

from ...storage.engine import EngineView

Checked = TypeVar("Checked")

KEPT_VIEWS_MAX = 16
"""With those of running queries, they stay below the number of views that an engine allows."""

KEPT_S_MAX = 3.0
"""Raising it serves slower callers, and lets an abandoned count keep old rows alive for longer."""

VIEW_AGE_S_MAX = 300.0
"""An older view is not kept again. Else a caller that repeats a page would keep RocksDB from ever freeing its files."""


class KeptViews(Generic[Checked]):
    """Each has what was checked when it was opened. Several counts may keep one for the same group and mark."""

    def __init__(self) -> None:
        self._kept: dict[EngineView, tuple[int, bytes, Checked, float, asyncio.TimerHandle]] = {}

    def keep(self, group: int, mark: bytes, view: EngineView, checked: Checked, opened_at: float) -> bool:
        """Take over the view, unless there is no room. If the oldest gave way, many counts would all lose theirs."""
        loop = asyncio.get_running_loop()
        if len(self._kept) >= KEPT_VIEWS_MAX or loop.time() >= opened_at + VIEW_AGE_S_MAX:
            return False
        self._kept[view] = group, mark, checked, opened_at, loop.call_later(KEPT_S_MAX, self._drop, view)
        return True

    def take(self, group: int, mark: bytes) -> tuple[EngineView, Checked, float] | None:
        """The caller must close the view, or keep it again. The engine may have closed it already."""
        for view, (kept_group, kept_mark, checked, opened_at, timer) in self._kept.items():
            if (kept_group, kept_mark) == (group, mark):
                timer.cancel()
                del self._kept[view]
                return view, checked, opened_at
        return None

    def _drop(self, view: EngineView) -> None:
        del self._kept[view]
        view.close()
