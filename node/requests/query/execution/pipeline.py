"""Reads one page of any query by the cheapest route. All routes give the same records (P19).

Each partition indexes only its own records. So the usual route (`_merged`) asks the leaders of all partitions for their
first matches, through scatter_gather.py, and merges the answers in the order of their *pairs*. A pair is an index value
with a record's key. `Pipeline.page` leaves that route in these cases:

* The order is not that of the index, so the leaders sort their matches in memory (`_sorted`).
* The client asks all leaders and merges their answers itself. It gets the *partial result* of this node, which the
  protocol calls a `share`. NO_PARTIAL_RESULT tells the client to ask a gateway for the whole page instead.
* The query is for one value of a unique index. The value's *claim*, which lists the keys that may hold it, leads to its
  record, the *holder*, without asking all partitions (unique_lookup.py).
* The index has keys that the user may not read, and the page must not reveal them (`_visible`).

Partitions answer at different moments. If a unique value moves between records meanwhile, they can report it twice or
not at all. So a merged page for several unique values is then *settled*: corrected by their claims (unique_values.py).

scan_pages.py, index_pages.py and query_pages.py translate requests, tokens and responses. Nothing here sees them.
See docs/internals/query-execution.md.
"""

from collections import Counter
from itertools import chain

from ringhold.core.wire.merge import Page
from ringhold.core.wire.positions import position_in, token_of
from ringhold.node.base.runtime.slices import with_pauses
from ringhold.node.cluster.replication.pending import keys_locked
from ringhold.node.state.reading.pair_counts import counted_values
from ringhold.node.state.statemachine.query_spec import QuerySpec, Sorting
from ringhold.node.state.storage.keyspace import END, bounds_after

from ...transactions.local_claims import LocalClaims
from ..leader.readable_groups import max_behind_ms
from ..leader.sorting import SortedPage, check_work, too_many_to_sort
from .counts import aggregated_count, count_page, is_aggregated, visible_count
from .key_walk import KeyWalk, WalkPosition
from .partial_results import NO_PARTIAL_RESULT, read_partial_result
from .pipeline_types import NO_PAGE, QueryContext, QueryResult, QuerySelection
from .responses import explain_gathering, explained
from .scatter_gather import GatheredPage, ScatterGather
from .sort_warnings import sorted_records
from .unique_lookup import UniqueLookups
from .unique_values import PageSettler, unique_values
from .visible_matches import visible_page


class Pipeline:
    """Reads the pages of one gateway. Methods raise CatalogDiffers for the planner, and as `ScatterGather.gather`."""

    def __init__(self, *, scatter_gather: ScatterGather, local_claims: LocalClaims) -> None:
        self.scatter_gather = scatter_gather
        self.routes = RouteCounts()
        self._lookups = UniqueLookups(scatter_gather=scatter_gather, local_claims=local_claims)

    async def page(self, selection: QuerySelection, spec: QuerySpec, context: QueryContext) -> QueryResult:
        """Return the first matches of `spec`, which is the selection's query narrowed to one page."""
        if spec.result.sorting is not None:
            return await self._sorted(selection, spec, context, spec.result.sorting)
        is_unique_lookup = bool(selection.claimed_by)
        values_to_settle = unique_values(selection, context) if selection.claim_names else ()

        wants_partial_result = bool(context.leaders_asked)
        if wants_partial_result:
            if is_unique_lookup or values_to_settle:  # only a gateway consults claims
                found = QueryResult(partial_header=NO_PARTIAL_RESULT)
            else:
                found = await read_partial_result(self.scatter_gather, spec, context)
            self.routes.add_partial_result()
            return found

        if is_unique_lookup:
            held = await self._lookups.look_up(selection, spec, context)
            if held is not None:  # else the claim can't answer, and all partitions are asked
                self.routes.add_lookup()
                return held

        if not selection.hides_keys:
            found = await self._merged(selection, spec, context)
        else:
            found = await self._visible(selection, spec, context)
        if values_to_settle:
            router = self.scatter_gather.router
            settler = PageSettler(lookups=self._lookups, router=router, selection=selection, spec=spec, context=context)
            found.page = await settler.settled(found.page, values_to_settle)
        self.routes.add_read(has_tag=selection.has_tag)
        return found

    async def _merged(self, selection: QuerySelection, spec: QuerySpec, context: QueryContext) -> QueryResult:
        """Ask the leaders of the plan's partitions for their first matches, and merge those into one page."""
        groups, now = selection.plan.groups, self.scatter_gather.router.clock.now
        began_at = now()
        gathered = await self.scatter_gather.gather(groups, spec, context.reading, context.deadline)
        gathered_at = now()
        found = QueryResult(gathered.merge(spec, groups), gathered.examined, gathered)
        if context.explains:
            found.explanation = explained(selection)
            if context.sees_all:
                explain_gathering(found.explanation, gathered, context.topology, gathered_at - began_at)
                found.explanation.merge_ms = 1000 * (now() - gathered_at)
        return found

    async def _visible(self, selection: QuerySelection, spec: QuerySpec, context: QueryContext) -> QueryResult:
        """Read a page for a user who may not read all keys of the index.

        Such a page may take several merged reads (visible_matches.py). The result does not say how many entries were
        examined, because that would count the hidden ones.
        """
        scatter_gather, groups = self.scatter_gather, selection.plan.groups
        whole = GatheredPage(context.reading.is_stale)

        async def read(part: QuerySpec) -> Page:
            gathered = await scatter_gather.gather(groups, part, context.reading, context.deadline)
            whole.missing = sorted({*whole.missing, *gathered.missing})
            whole.behind_ms = max_behind_ms((whole.behind_ms, gathered.behind_ms))
            return gathered.merge(part, groups)

        found = QueryResult(gathered=whole, explanation=explained(selection) if context.explains else None)
        if spec.test.key_prefixes:  # else the user may read nothing
            found.page = await visible_page(spec, read, scatter_gather.router.clock, context.deadline)
        return found

    async def count(
        self, selection: QuerySelection, context: QueryContext, token: bytes, checksum: bytes, *, fields: int = 0
    ) -> QueryResult:
        """Return the next page of a count, grouped by `fields` leading fields unless that is 0.

        Usually the leaders count, and counts.py adds up their numbers. The other routes are those of `page`.
        """
        spec = selection.plan.spec.with_result(count_only=True, counted_fields=fields)
        runs_as_aggregate = is_aggregated(spec)

        wants_partial_result = bool(context.leaders_asked)
        if wants_partial_result:
            if runs_as_aggregate:  # a client can't make the token of such a count
                return QueryResult(partial_header=NO_PARTIAL_RESULT)
            return await self.page(selection, spec, context)

        is_unique_lookup = bool(selection.claimed_by)
        if is_unique_lookup and (held := await self._lookups.look_up(selection, spec, context)) is not None:
            self.routes.add_lookup()
            held.count, held.page = len(held.page.matches), NO_PAGE
            return held

        lists_holders = not token and unique_values(selection, context)
        found = await self._count_holders(selection, spec, context) if lists_holders else None
        if found is None:
            count = visible_count if selection.hides_keys else count_page
            if runs_as_aggregate:
                count = aggregated_count
            found = await count(self.scatter_gather, selection, spec, context, token, checksum)
            self.routes.add_read(has_tag=selection.has_tag)
        if context.explains:
            found.explanation = explained(selection)
        return found

    async def _count_holders(
        self, selection: QuerySelection, spec: QuerySpec, context: QueryContext
    ) -> QueryResult | None:
        """Count the holders of several unique values by listing them, because only a listed page can be settled.

        Returns None if they do not fit in one page, because a record could move between two pages.
        """
        limits = self.scatter_gather.limits
        listing = spec.with_result(count_only=False, counted_fields=0).with_limits(
            matches_max=limits.page_examined_max, examined_max=limits.page_examined_max
        )
        found = await self.page(selection, listing, context)
        if found.page.more:
            return None
        pairs = [pair for pair, _ in found.page.matches]
        # Zeros stand in for the part of a stored key before its pair.
        keys = [bytes(spec.source.pair_offset()) + pair for pair in pairs] if spec.result.counted_fields else []
        return QueryResult(examined=found.examined, count=len(pairs), values=Counter(counted_values(0, keys, spec)))

    async def walk(
        self, selection: QuerySelection, context: QueryContext, token: bytes, checksum: bytes
    ) -> tuple[list[bytes], bytes]:
        """Return the next keys of a walk, and its next token. Raises InvalidRequest.

        A *walk* lists the matches by partition and key, so it meets each once even if writes move it in the index.
        """
        start = position_in(token, checksum, WalkPosition) if token else None
        walk = KeyWalk(
            scatter_gather=self.scatter_gather, selection=selection, deadline=context.deadline, reading=context.reading
        )
        keys, following = await walk.next_keys(start)
        self.routes.add_read(has_tag=selection.has_tag)
        return keys, token_of(following, checksum)

    async def _sorted(
        self, selection: QuerySelection, spec: QuerySpec, context: QueryContext, sorting: Sorting
    ) -> QueryResult:
        """Read a page that each leader sorts in memory, and check the limits of the sort.

        The limits apply to the sum over all leaders, so a query does not begin to fail when fewer nodes lead the same
        partitions. Only a gateway has that sum, so a sort has no partial results. Leaders sort only the keys that the
        user may read.
        """
        if context.leaders_asked:
            return QueryResult(partial_header=NO_PARTIAL_RESULT)
        if unique_values(selection, context):
            return await self._sorted_holders(selection, spec, context, sorting)
        found = await self._merged(selection, spec, context)
        assert found.gathered is not None, "the partitions were asked"
        found.sorted_parts = found.gathered.answers
        if sorted_records(sorting, found.sorted_parts) > sorting.examined_max:
            raise too_many_to_sort(sorting.examined_max)
        if sorting.index is None:  # else each leader has a budget for its page
            check_work(sum([answer.sort_work for answer in found.sorted_parts]))
        if selection.hides_keys:
            found.examined = 0  # it would count the hidden entries
        self.routes.add_read(has_tag=selection.has_tag)
        return found

    async def _sorted_holders(
        self, selection: QuerySelection, spec: QuerySpec, context: QueryContext, sorting: Sorting
    ) -> QueryResult:
        """Sort the holders of unique values on the gateway, because claims can settle only pages in index order.

        Usually one such page has them all. With several, a record can move between them, and be missed or met twice
        (P4). So a walk, which does not depend on the index order, checks the keys. If they differ, the sort repeats.
        """
        lasting: set[bytes] | None = None  # the keys that every walk so far has found
        repeats = 0
        while True:
            found, keys_by_page = await self._sort_pages(selection, SortedPage(spec=spec, sorting=sorting), context)
            if len(keys_by_page) == 1:
                return found
            walked = await self._all_keys(selection, context)
            lasting = walked if lasting is None else lasting & walked  # so new records can't make it repeat forever
            keys = set(chain.from_iterable(keys_by_page))
            misses_none = lasting <= keys
            repeats_none = len(keys) == sum(map(len, keys_by_page))
            if misses_none and repeats_none:
                return found
            if not await self.scatter_gather.router.retry_policy.pause(repeats, context.deadline):
                raise keys_locked()
            repeats += 1

    async def _sort_pages(
        self, selection: QuerySelection, page: SortedPage, context: QueryContext
    ) -> tuple[QueryResult, list[list[bytes]]]:
        """Read all pages of the source and sort them. Also returns the keys in each of those pages."""
        query, source = page.source, page.source.source
        keys_by_page: list[list[bytes]] = []
        earlier = None
        while True:
            found = await self.page(selection, query, context)
            found.add_work(earlier)
            earlier = found
            await with_pauses(page.add(found.page.matches))
            keys_by_page.append([pair.partition(END)[2] for pair, _ in found.page.matches])
            if not found.page.more or found.page.resume is None:
                break
            query = query.with_source(
                bounds=bounds_after(source.bounds, found.page.resume, descending=source.descending)
            )
        best = await with_pauses(page.answer())
        found.page = Page(list(best.matches), best.has_more, best.matches[-1][0] if best.has_more else None)
        found.sorted_parts = [best]
        return found, keys_by_page

    async def _all_keys(self, selection: QuerySelection, context: QueryContext) -> set[bytes]:
        walk = KeyWalk(scatter_gather=self.scatter_gather, selection=selection, deadline=context.deadline)
        keys, position = await walk.next_keys(None)
        while position is not None:
            more, position = await walk.next_keys(position)
            keys += more
        return set(keys)


class RouteCounts:
    """Counts a gateway's pages by their route. A page that a client merges is one `share` on each leader."""

    def __init__(self) -> None:
        self.pages = {"claim": 0, "one_partition": 0, "all_partitions": 0, "share": 0}

    def add_lookup(self) -> None:
        self.pages["claim"] += 1

    def add_partial_result(self) -> None:
        self.pages["share"] += 1

    def add_read(self, *, has_tag: bool) -> None:
        self.pages["one_partition" if has_tag else "all_partitions"] += 1
