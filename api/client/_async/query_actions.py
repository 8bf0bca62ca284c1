"""What a query does with its matches besides returning them. Each action uses the method that takes a filter."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Protocol

from ...proto.ringhold.v1.queries_pb2 import Criteria, DeleteByCriteriaRequest

if TYPE_CHECKING:
    from ..._internal.aggregates.notation import Measures
    from ..._internal.aggregates.results import Aggregate
    from .client import AsyncClient


class AsyncActions(Protocol):
    """The query has checked the names of the `options`, and refused what an action would ignore."""

    @property
    def has_filter(self) -> bool:
        """Whether the program has given one."""

    async def delete(self) -> int:
        """See `AsyncQuery.delete`."""

    async def patch(self, changes: Any, options: Mapping[str, Any]) -> int:
        """See `AsyncQuery.patch`."""

    async def aggregate(self, measures: "Measures", options: Mapping[str, Any]) -> "Aggregate":
        """See `AsyncQuery.aggregate`."""


class AsyncStoredActions:
    """For a query of a client or a view. Keys are reported without `key_prefix`, which is that of the view."""

    key_prefix = b""

    def __init__(self, client: "AsyncClient", criteria: Criteria, timeout_s: float) -> None:
        self._client = client
        self._criteria = criteria
        self._timeout_s = timeout_s

    @property
    def has_filter(self) -> bool:
        return bool(self._criteria.filter)

    async def delete(self) -> int:
        return await self._client._delete_pages(DeleteByCriteriaRequest(criteria=self._criteria), self._timeout_s)

    async def patch(self, changes: Any, options: Mapping[str, Any]) -> int:
        given = self._with_selection(options)
        given["prefix"] = self._criteria.prefix.removeprefix(self.key_prefix)
        return await self._client._patch_matches(self._criteria.filter, changes, given, self.key_prefix)

    async def aggregate(self, measures: "Measures", options: Mapping[str, Any]) -> "Aggregate":
        wanted = self._criteria.filter or None
        return await self._client.aggregate(measures, filter=wanted, **self._with_selection(options))

    def _with_selection(self, options: Mapping[str, Any]) -> Any:
        criteria = self._criteria
        selection = {
            "prefix": criteria.prefix,
            "hash_tag": criteria.hash_tag or None,
            "allow_scan": criteria.allow_scan,
        }
        return {**options, **selection, "timeout": timeout_in(options, self._timeout_s)}


def timeout_in(options: Mapping[str, Any], of_query: Any) -> Any:
    return of_query if options.get("timeout") is None else options["timeout"]
