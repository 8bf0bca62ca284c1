"""Lets the queries that arrive in one iteration of the event loop share a check of leases and a view of the engine.

Such a set of queries is a *pass*. A query joins the pass that has not begun yet, and yields once. The first to continue
begins the pass for all. So the view, a snapshot, is never older than the arrival of a query that reads it (P4).

Permissions, admission, limits and errors stay separate for each query. The last query to leave closes the view, so a
cancelled one affects no other. A query opens its own view if it is large, a lease must be confirmed, index rows are
postponed, a row is damaged, or the engine has closed the shared view.
"""

import asyncio
from collections.abc import Callable, Hashable

from ringhold.node.state.storage.engine import EngineView


class QueryPass[Wanted: Hashable, Checked]:
    """A shared view, and what was checked for each kind of query when it was opened. Both are None until it begins."""

    def __init__(self) -> None:
        self.view: EngineView | None = None
        self.checked: dict[Wanted, Checked | None] = {}
        self.queries = 0

    def leave(self) -> None:
        """Leave the pass. The last query closes the view, so each can be cancelled without harm to the others."""
        self.queries -= 1
        if not self.queries:
            self.checked.clear()
            if self.view is not None:
                self.view.close()


class Passes[Wanted: Hashable, Checked]:
    """Forms the passes. `check` says what a view opened now may be read for, or None if the query must read alone."""

    def __init__(self, *, open_view: Callable[[], EngineView], check: Callable[[Wanted], Checked | None]) -> None:
        self._open_view = open_view
        self._check = check
        self._next: QueryPass[Wanted, Checked] = QueryPass()

    def is_wanted(self, wanted: Wanted) -> bool:
        """Whether such a query waits for the next pass."""
        return wanted in self._next.checked

    def join(self, wanted: Wanted) -> QueryPass[Wanted, Checked]:
        """Return the pass that begins next. The caller must `wait_for` it, and `leave` it whatever happens."""
        joined = self._next
        assert joined.view is None, "a query joins a pass that has begun"
        joined.queries += 1
        joined.checked[wanted] = None
        return joined

    async def wait_for(self, joined: QueryPass[Wanted, Checked]) -> None:
        """Let the other queries of this iteration join, and return when the pass has begun."""
        await asyncio.sleep(0)
        if joined is self._next:
            self._next = QueryPass()
            self._begin(joined)

    def _begin(self, joined: QueryPass[Wanted, Checked]) -> None:
        """Run the checks and open the view, with no await in between. If this raises, the other queries read alone."""
        checked = {wanted: self._check(wanted) for wanted in joined.checked}
        joined.view = self._open_view()
        joined.checked = checked
