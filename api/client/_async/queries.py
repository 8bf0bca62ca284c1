"""The query object that `query` of a client, view or collection returns. See docs/guide/queries.md.

The object iterates and checks arguments. Its *source* (query_sources.py) sends the requests and converts the results.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any, Self, Unpack, cast

from ringhold.core.language.arguments import Duration, check_bool
from ringhold.core.language.keys import check_no_wildcard

from ...errors import InvalidRequest, Reason
from .._core.outside_calls import acting_on_matches
from ..operations import Fields, PatchFirstOptions, QueryPatchOptions, check_patch_ttl
from ..results import QueryExplanation, Record
from .iterators import AsyncResults, Item
from .query_sources import AsyncQuerySource, AsyncStoredSource

if TYPE_CHECKING:
    from ringhold.core.language.aggregates.notation import Measures
    from ringhold.core.language.aggregates.results import Aggregate


class AsyncQuery(AsyncResults[Item]):
    """An iterator over the records that match a filter. Except for `to_list`, its methods run the query anew."""

    def __init__(self, source: AsyncQuerySource) -> None:
        super().__init__(source.pages, source.fetch)
        self._source = source
        self._convert = source.convert
        self._diagnostics = source.diagnostics
        self._given_prefix: object = b""

    def _asked_with(self, prefix: object) -> Self:
        """Notes the prefix as the application has written it, because only a str can be a mistaken pattern."""
        self._given_prefix = prefix
        return self

    async def first(self) -> Item | None:
        """Fetches and returns only the first result, or None. It respects the order, limit, offset and page token."""
        return cast("Item | None", await first_result(self._source.restarted()))

    async def exists(self) -> bool:
        """Returns whether the query has a `first` result."""
        if not self._source.selects_all or self._source.page_token:
            return await self.first() is not None
        # Any record will do, and a sort of all records could exceed the nodes' limit.
        return await first_result(self._source.restarted_without_order()) is not None

    async def count(self) -> int:
        """Returns the number of all records that match, whatever the order, limit, offset and page token.

        The nodes count them page by page, and send no records, unless a collection must test their objects.
        """
        return await self._source.count()

    async def delete(self) -> int:
        """Deletes all matching records, rechecking each as it is deleted, and returns their number.

        The query needs a filter, and must have no order, limit, offset or page token. The call is not atomic.
        """
        self._check_has_filter("delete")
        check_no_wildcard(self._given_prefix)
        self._refuse("delete() removes all matches", self._paging_arguments())
        with self._acting_on_matches(writes=True):
            deleted = await self._source.delete()
            if not deleted:
                await self._end()
        return deleted

    async def patch(self, changes: Fields | None = None, /, **options: Unpack[QueryPatchOptions]) -> int:
        """Patches each matching record once, rechecking it as it is patched, and returns the number of records.

        It takes the same changes as `patch` on the client, view or collection. `dry_run` only counts. The query needs a
        filter, and must have no order, limit, offset or page token.

        `timeout` applies to each page, after which `on_progress` receives a `PatchProgress`. An interrupted call raises
        PartlyPatched with a `resume_token` that continues it. PartlyPatched is also raised at the end if some records
        could not be patched, unless you pass `on_refused` to receive each key and its error.
        """
        check_option_names("patch", options, QueryPatchOptions.__optional_keys__)
        self._check_has_filter("patch")
        self._refuse("patch() changes all matches", self._paging_arguments())
        with self._acting_on_matches(writes=not options.get("dry_run")):
            return await self._source.patch(changes, options)

    async def patch_first(
        self, changes: Fields | None = None, /, *, skip_locked: bool = False, **options: Unpack[PatchFirstOptions]
    ) -> Item | None:
        """Atomically patches the first match and returns the updated record, or None if nothing matches.

        If the patched record no longer matches, no two calls get the same record, so workers can use this to take jobs
        from a queue. It takes the same changes as `patch` on the client, view or collection. The query needs a filter,
        and must have no offset, page token, fields or limit of 0.

        With `skip_locked=True`, concurrent calls patch different matches instead of waiting for each other, so they
        follow the order only approximately.

        If the first match cannot be patched, the call raises that error and changes nothing. See `AsyncClient.set` for
        InDoubt. A collection does not accept `request_id` or `anchor`.
        """
        check_option_names("patch_first", options, PatchFirstOptions.__optional_keys__ | {"skip_locked"})
        given = {**options, "skip_locked": check_bool("skip_locked", skip_locked)}
        check_patch_ttl(options.get("ttl"), options.get("keep_ttl", True))
        self._check_has_filter("patch")
        unsupported = self._paging_arguments() | {"order_by": False, "limit": False}
        unsupported["limit of 0"] = self._source.pages.limit == 0
        unsupported["fields"] = bool(self._source.request.fields)
        self._refuse("patch_first() changes and returns the first match", unsupported)
        with self._acting_on_matches(writes=True):
            return cast("Item | None", await self._source.patch_first(changes, given))

    async def aggregate(
        self,
        measures: "Measures",
        *,
        group_by: str | Sequence[str] = (),
        skip_invalid: bool = False,
        groups_max: int | None = None,
        timeout: Duration | None = None,
    ) -> "Aggregate":
        """Computes `measures` of all matches, in total and by the fields of `group_by`. See `AsyncClient.aggregate`.

        The query must have no order, limit, offset or page token.
        """
        self._refuse("aggregate() covers all matches", self._paging_arguments())
        options = {"group_by": group_by, "skip_invalid": skip_invalid, "groups_max": groups_max, "timeout": timeout}
        return await self._source.aggregate(measures, options)

    async def explain(self) -> QueryExplanation:
        """Runs the query up to its `limit`, or else for `page_size` results, and returns how they were found."""
        return await self._source.explain()

    async def _first_as_stored(self) -> Record | None:
        """Returns the stored record of the first result, and scans only with `allow_scan`. It consumes the query."""
        return cast("Record | None", await first_result(self._source.for_patching()))

    def _converted(self, convert: Callable[[Any], Any]) -> AsyncResults[Any]:
        """Also tells the source, so that `first` converts as the iterator does."""
        self._source.convert = convert
        return super()._converted(convert)

    def _acting_on_matches(self, *, writes: bool) -> AbstractContextManager[None]:
        routing = self._source.diagnostics.sender.core.routing
        return acting_on_matches(routing, self._source.request.criteria.prefix, writes=writes)

    def _paging_arguments(self) -> dict[str, bool]:
        """Maps the arguments of `query` that sort or limit its results to whether they were given."""
        return {
            "order_by": bool(self._source.request.order_by),
            "limit": self._source.pages.limit is not None,
            "offset": bool(self._source.pages.offset),
            "page_token": bool(self._source.page_token),
        }

    def _check_has_filter(self, action: str) -> None:
        """Refuses the filter None, which selects all records and is often a variable that was not set."""
        if not self._source.has_filter:
            raise InvalidRequest(Reason.FILTER_INVALID, f"a {action} needs a filter; {{}} matches all records")

    @staticmethod
    def _refuse(reason: str, given: Mapping[str, bool]) -> None:
        if names := [name for name, is_given in given.items() if is_given]:
            raise InvalidRequest(Reason.QUERY_INVALID, f"{reason}: its query takes no {' and no '.join(names)}")


def check_option_names(method: str, options: Mapping[str, object], known: frozenset[str]) -> None:
    """Refuses unknown options, including those such as `prefix` that would replace the query's selection."""
    if unknown := options.keys() - known:
        raise TypeError(f"{method}() of a query has no option {min(unknown)!r}; it has {', '.join(sorted(known))}")


def source_of(query: AsyncQuery[Any]) -> AsyncQuerySource:
    """Returns the source of a query. It is not a public attribute, because applications must not depend on it."""
    return query._source


def stored_source_of(query: AsyncQuery[Record]) -> AsyncStoredSource:
    """Returns the source of a query that a client has created. Views and collections build their own sources on it."""
    return cast("AsyncStoredSource", query._source)


async def first_result(source: AsyncQuerySource) -> Any:
    """Fetches only the first result of an unread source, or None. The source must not be read again."""
    source.pages.begin_with(1)
    results: AsyncQuery[Any] = AsyncQuery(source)
    async for first in results:
        return first
    return None
