"""The actions of a collection's query, in the terms of its model (P21). See docs/internals/models.md."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from .._core.model_selections import PlannedSelection
from .query_actions import timeout_in

if TYPE_CHECKING:
    from ..._internal.aggregates.notation import Measures
    from ..._internal.aggregates.results import Aggregate
    from .collection import AsyncCollection


class AsyncModelActions:
    """`selection` and `options` are those of the query, whose `filter` is as the program has given it."""

    def __init__(
        self,
        *,
        collection: "AsyncCollection[Any, Any, Any]",
        filter: Any,
        selection: PlannedSelection,
        options: Mapping[str, Any],
    ) -> None:
        self._collection = collection
        self._filter = filter
        self._selection = selection
        self._options = options

    @property
    def has_filter(self) -> bool:
        return self._filter is not None

    async def delete(self) -> int:
        return await self._collection._delete_planned(self._selection, self._options)

    async def patch(self, changes: Any, options: Mapping[str, Any]) -> int:
        return await self._collection.patch_matches(self._filter, changes, **self._with_selection(options))

    async def aggregate(self, measures: "Measures", options: Mapping[str, Any]) -> "Aggregate":
        return await self._collection.aggregate(measures, filter=self._filter, **self._with_selection(options))

    def _with_selection(self, options: Mapping[str, Any]) -> Any:
        timeout = timeout_in(options, self._options.get("timeout"))
        return {**options, "allow_scan": self._options.get("allow_scan", False), "timeout": timeout}


def snapshot_of(filter: Any) -> Any:
    """A copy of the containers. A program may change its dict for the next query before this one has acted."""
    if isinstance(filter, dict):
        return {name: snapshot_of(each) for name, each in filter.items()}
    return list(map(snapshot_of, filter)) if type(filter) is list else filter
