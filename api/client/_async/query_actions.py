"""What a query does with its matches besides returning them. Each action uses the method that takes a filter."""

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Protocol

from ..._internal.program_warnings import warn_after_write
from ...proto.ringhold.v1.queries_pb2 import Criteria, DeleteByCriteriaRequest, PatchFirstRequest
from ..operations import EDIT_NAMES, Patch
from ..results import Record
from .diagnostics import AsyncDiagnostics
from .paging import delete_pages
from .sender import sender_of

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

    async def patch_first(
        self, order_by: Sequence[str], changes: Any, options: Mapping[str, Any]
    ) -> Record[Any] | None:
        """See `AsyncQuery.patch_first`. `order_by` is that of the query's request."""

    async def aggregate(self, measures: "Measures", options: Mapping[str, Any]) -> "Aggregate":
        """See `AsyncQuery.aggregate`."""


class AsyncStoredActions:
    """For a query of a client or a view."""

    _key_prefix = b""
    _decoded: Callable[[Record], Record[Any]] | None = None

    def __init__(
        self, *, client: "AsyncClient", diagnostics: AsyncDiagnostics, criteria: Criteria, timeout_s: float
    ) -> None:
        self._diagnostics = diagnostics
        self._client = client
        self._criteria = criteria
        self._timeout_s = timeout_s

    def within(self, key_prefix: bytes, decoded: Callable[[Record], Record[Any]]) -> None:
        """From now on reports keys and records as a view does."""
        self._key_prefix = key_prefix
        self._decoded = decoded

    @property
    def has_filter(self) -> bool:
        return bool(self._criteria.filter)

    async def delete(self) -> int:
        await self._diagnostics.before_bulk_write()
        request = DeleteByCriteriaRequest(criteria=self._criteria)
        return await delete_pages(sender_of(self._client), request, self._timeout_s)

    async def patch(self, changes: Any, options: Mapping[str, Any]) -> int:
        from .match_patches import patch_matches

        given = self._with_selection(options)
        given["prefix"] = self._criteria.prefix.removeprefix(self._key_prefix)
        return await patch_matches(self._client, self._criteria.filter, changes, given, self._key_prefix)

    async def patch_first(
        self, order_by: Sequence[str], changes: Any, options: Mapping[str, Any]
    ) -> Record[Any] | None:
        request = PatchFirstRequest(criteria=self._criteria, order_by=order_by, skip_locked=options["skip_locked"])
        edits = {name: each for name, each in options.items() if name in (*EDIT_NAMES, "ttl", "keep_ttl")}
        patch = Patch(b"", changes, **edits)
        patch._fill_edits(request.edits)
        timeout = timeout_in(options, self._timeout_s)
        sender = sender_of(self._client)
        call = sender.core.patch_first(request, options.get("request_id"), options.get("anchor"), timeout)
        await self._diagnostics.before_patch_first(patch, order_by)
        record, warnings = await sender.run(call)
        await self._diagnostics.relay(warnings, order_by, warn_after_write)
        if record is None:
            await self._diagnostics.after_result(record)
        if record is None or self._decoded is None:
            return record
        try:
            return self._decoded(record)
        except ValueError as error:
            error.add_note(f"the patch has been applied, with version {record.version}")
            raise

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
