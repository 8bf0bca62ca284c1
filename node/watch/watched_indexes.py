"""Binds the watches of an index to its definition, and finds those whose index was dropped, rebuilt or declared since.

A running watch learns of that a little late, and may get tokens until then. They are bound to the id of the index,
which is never used again, so none of them continues a watch that has missed a change.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress

from ...api._internal.indexes.index_definitions import IndexDefinition
from ...api.errors import TRANSIENT_ERRORS, Conflict, InvalidRequest, Reason, RingholdError, error_for, format_key
from ...api.limits import Limits
from ...ring.topology import Topology
from ..query.planning.planner import Planner
from ..query.planning.selection_ranges import equal_values
from .change_feed import ChangeFeed
from .selections import Watcher, fits_token, foreign_token

LOOKUP_S_MAX = 1.0
"""How long the partitions are asked for a definition. The other watchers of the stream wait in the meantime."""


class WatchedIndexes:
    """For one stream. `end` takes each watcher that can't begin or continue, with the reason."""

    def __init__(
        self,
        *,
        feed: ChangeFeed,
        planner: Planner,
        topology: Callable[[], Topology],
        limits: Limits,
        end: Callable[[Watcher, RingholdError], None],
    ) -> None:
        self._feed = feed
        self._planner = planner
        self._topology = topology
        self._limits = limits
        self._end = end
        self._checked_changes = 0
        """The `catalog_changes` of the feed up to which the running watchers were checked."""

    async def resolve(self, starting: Iterable[Watcher]) -> None:
        """Complete the selections of watchers, after the feed has asked their leaders. Raises as an index query."""
        for name, watchers in by_index(each for each in starting if each.unresolved is not None).items():
            try:
                declared = await self._declaration(name) if self._may_be_declared(watchers) else None
            except Conflict as not_ready:
                for watcher in watchers:
                    self._end(watcher, not_ready)
                continue
            for watcher in watchers:
                try:
                    self._bind(watcher, declared)
                except InvalidRequest as error:
                    self._end(watcher, error)

    async def check(self, watchers: Iterable[Watcher]) -> None:
        """End the watchers whose index is no longer what it was. This costs nothing while no catalog changes."""
        changes = self._feed.catalog_changes
        if changes == self._checked_changes:
            return
        with suppress(*TRANSIENT_ERRORS):  # the next call tries again
            for name, of_index in by_index(each for each in watchers if each.unresolved is None).items():
                try:
                    declared = await self._declaration(name)
                    index_id = declared[0] if declared else 0
                except Conflict:
                    index_id = None
                for watcher in of_index:
                    if watcher.selection.index_id != index_id:
                        self._end(watcher, index_changed(watcher))
            self._checked_changes = changes

    async def _declaration(self, name: str) -> tuple[int, IndexDefinition] | None:
        return await self._planner.declaration(name, self._topology(), self._feed.router.clock.now() + LOOKUP_S_MAX)

    def _may_be_declared(self, watchers: Sequence[Watcher]) -> bool:
        """False if leaders have answered and none has a catalog, unless a token suggests that this is outdated."""
        feed, now = self._feed, self._feed.router.clock.now()
        has_answer = any(feed.positions.is_current(group, now) for group in watchers[0].groups)
        return feed.catalog_changes > 0 or not has_answer or not all(map(self._fits_token, watchers))

    def _fits_token(self, watcher: Watcher) -> bool:
        return watcher.unresolved is None or fits_token(watcher.selection, watcher.unresolved.token, self._topology())

    def _bind(self, watcher: Watcher, declared: tuple[int, IndexDefinition] | None) -> None:
        assert watcher.unresolved is not None, "a watcher is bound once"
        if declared is not None:
            (index_id, definition), selection = declared, watcher.selection
            given = watcher.unresolved
            stored = tuple(
                equal_values(selection.value, definition, self._limits, infers=given.infer_types, floats=given.floats)
            )
            watcher.selection = selection._replace(index_id=index_id, stored=stored, stored_name=definition.stored_name)
        if not self._fits_token(watcher):
            raise foreign_token()
        watcher.unresolved = None


def by_index(watchers: Iterable[Watcher]) -> dict[str, list[Watcher]]:
    named: dict[str, list[Watcher]] = {}
    for watcher in watchers:
        if watcher.selection.match == "index":
            named.setdefault(watcher.selection.index_name, []).append(watcher)
    return named


def index_changed(watcher: Watcher) -> RingholdError:
    name = watcher.selection.index_name
    change = "was dropped or rebuilt" if watcher.selection.index_id else "was declared"
    message = f"the watch has ended, because index {format_key(name.encode())} {change}"
    return error_for(Reason.INDEX_NOT_READY, message, {"index": name})
