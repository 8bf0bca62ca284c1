"""Corrects a page for several values of a unique index, so that it has no value twice and misses none (P19).

Partitions answer at different moments, so they can all lack a value that moves between records, or two can have it.
A value's *claim* names its holder, but claims alone would miss a record that moves between two of the values. So the
partitions are read first, and then each *doubt* is settled: a value with no record or several.

A missing value is looked up through its claim, and records that appear to share a value are read again, until no doubt
is left. A record leaves the page only if a later version of it does not belong there (P4).
"""

import asyncio
from collections import defaultdict
from collections.abc import Mapping, Sequence

from ringhold.core.language.keys import prefix_end
from ringhold.core.wire.merge import Match, NodeMatches, Page, merge_page
from ringhold.node.cluster.replication.pending import keys_locked
from ringhold.node.state.statemachine.encoding import ROW_HEAD_BYTES, split_indexes
from ringhold.node.state.statemachine.query_spec import QuerySpec
from ringhold.node.state.storage.keyspace import END, Bounds, bounds_from, escape, fixed_fields, leading_fields

from ...router.records import unreadable
from ...router.router import Router
from ...transactions.plans import group_of_key
from .pipeline_types import QueryContext, QuerySelection
from .unique_lookup import UniqueLookups, stored_value

DOUBTS_AT_ONCE = 32
"""The doubts that are settled concurrently, each with a record in memory (P12). Lower: more rounds."""


def unique_values(selection: QuerySelection, context: QueryContext) -> Sequence[bytes]:
    """The selected values, as prefixes of pairs. Empty unless their claims can settle a page."""
    plan, reading = selection.plan, context.reading
    if not selection.claim_names or selection.claimed_by or selection.has_tag:  # one partition is read at one moment
        return ()
    if reading.is_stale or reading.allows_partial:
        return ()
    assert plan.definition is not None, "only a declared index has claims"
    fields, ranges = len(plan.definition.fields), plan.spec.source.ranges or [plan.spec.source.bounds]
    if any(fixed_fields(each, fields) < fields for each in ranges):
        return ()
    return [stored_value(each, fields) for each in ranges]


class Draft:
    """A page in which records can be replaced by other versions of them. No I/O."""

    def __init__(self, *, page: Page, spec: QuerySpec, values: Sequence[bytes]) -> None:
        self.vacant: set[bytes] = set()
        """The values that no matching record had, at some moment during the call."""
        self.changes = 0
        self._spec = spec
        self._until = page.resume if page.more else None
        name = escape(spec.source.index.encode())
        self._by_entry = {name + each: each for each in values}
        merged = spec.source.merged_fields
        self._places = {each: each.removeprefix(leading_fields(each, merged)) if merged else each for each in values}
        """What the pairs of each value begin with."""
        self._matches: dict[bytes, list[Match]] = defaultdict(list)
        self._values: dict[bytes, set[bytes]] = defaultdict(set)
        for pair, row in page.matches:
            value, _, key = pair.partition(END)
            self._matches[key].append((pair, row))
            self._values[key].update(self._values_in(row) if row else [value + END])

    def replace(self, key: bytes, row: bytes | None) -> None:
        """Replace the version of a record. `row` is None if the record no longer matches."""
        if row is None and key not in self._values:
            return
        self.changes += 1
        test, result = self._spec.test, self._spec.result
        self._values[key] = values = set() if row is None else self._values_in(row)
        places = sorted(map(self._places.__getitem__, values), reverse=test.once_last)
        shown = row if row is not None and result.with_records else b""
        self._matches[key] = [(place + key, shown) for place in (places[:1] if test.once else places)]

    def page(self) -> Page:
        """Build the page. If it has ended within a value, it is extended to that value's holder."""
        source, limits = self._spec.source, self._spec.limits
        (start, end), covered = source.bounds, self._up_to(self._until)
        matches = [
            (pair, row)
            for of_record in self._matches.values()
            for pair, row in of_record
            if start <= pair and (not end or pair < end) and _overlaps(pair.partition(END)[0] + END, covered)
        ]
        matches.sort(reverse=source.descending)
        last = min if source.descending else max
        until = last([self._until, *(pair for pair, _ in matches[-1:])]) if self._until else b""
        answer = NodeMatches(matches, has_more=False, read_until=until)
        return merge_page([answer], limit=limits.matches_max, bytes_max=limits.bytes_max, descending=source.descending)

    def doubts(self) -> Mapping[bytes, Sequence[bytes]]:
        """The values within the page that have no record or several, in its order, each with these keys."""
        page = self.page()
        covered = self._up_to(page.resume if page.more else None)
        holders: dict[bytes, list[bytes]] = defaultdict(list)
        for key, values in self._values.items():
            for value in values:
                holders[value].append(key)
        ordered = sorted(self._places, key=self._places.__getitem__, reverse=self._spec.source.descending)
        return {
            value: keys
            for value in ordered
            if len(keys := holders[value]) != 1
            and (keys or value not in self.vacant)
            and _overlaps(self._places[value], covered)
        }

    def _up_to(self, until: bytes | None) -> Bounds:
        source = self._spec.source
        return bounds_from(source.bounds, until or b"", descending=not source.descending)

    def _values_in(self, row: bytes) -> set[bytes]:
        try:
            entries = split_indexes(row[ROW_HEAD_BYTES:])
        except ValueError as error:  # a row that another node has sent
            raise unreadable("the record", error) from error
        return {self._by_entry[each] for each in entries if each in self._by_entry}


def _overlaps(place: bytes, bounds: Bounds) -> bool:
    return bounds.start < prefix_end(place) and (not bounds.end or place < bounds.end)


class PageSettler:
    """Settles one page. Raises KeysLocked if values keep moving until the deadline, and as `UniqueLookups`."""

    def __init__(
        self,
        *,
        lookups: UniqueLookups,
        router: Router,
        selection: QuerySelection,
        spec: QuerySpec,
        context: QueryContext,
    ) -> None:
        self._lookups = lookups
        self._router = router
        self._selection = selection
        self._spec = spec
        self._context = context

    async def settled(self, page: Page, values: Sequence[bytes]) -> Page:
        draft = Draft(page=page, spec=self._spec, values=values)
        asked: set[bytes] = set()
        repeats = 0
        while doubts := list(draft.doubts().items()):
            changes = draft.changes
            for start in range(0, len(doubts), DOUBTS_AT_ONCE):
                chunk = dict(doubts[start : start + DOUBTS_AT_ONCE])
                if not asked.isdisjoint(chunk):
                    if not await self._router.retry_policy.pause(repeats, self._context.deadline):
                        raise keys_locked()
                    repeats += 1
                asked.update(chunk)
                await self._settle(draft, chunk)
                if draft.changes > changes:  # the page may be full by now
                    break
        return draft.page()

    async def _settle(self, draft: Draft, doubts: Mapping[bytes, Sequence[bytes]]) -> None:
        reads = [
            self._read_again(draft, keys) if keys else self._look_up(draft, value) for value, keys in doubts.items()
        ]
        for failure in filter(None, await asyncio.gather(*reads, return_exceptions=True)):
            raise failure

    async def _look_up(self, draft: Draft, value: bytes) -> None:
        """Look up a value that no record had. If its claim can't be read, the answer of the partitions stands."""
        holder = await self._lookups.holder_of(value, self._selection, self._context)
        row = None
        if holder is not None and holder.key:
            row = await self._lookups.as_match(holder.key, holder.row, self._spec, self._context.deadline)
            draft.replace(holder.key, row)
        if row is None:
            draft.vacant.add(value)

    async def _read_again(self, draft: Draft, keys: Sequence[bytes]) -> None:
        """Reread the records that had the same value. The one that has lost it may have another selected value."""
        for key in keys:
            group = group_of_key(key, self._context.topology.partitions)
            (row,) = (await self._router.read(group, (key,), self._context.deadline)).rows
            draft.replace(key, row and await self._lookups.as_match(key, row, self._spec, self._context.deadline))
