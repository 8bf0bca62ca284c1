"""Counts the matches of a selection, so that each record that matches throughout counts exactly once.

A count needs no order, so nodes return numbers instead of keys, and the client adds up the pages. A *pair* is an index
value with a key. A page token has one of three formats:

* A plain position: the next group (4 bytes), and the last pair counted there, if any. Groups are counted in turn.
* A `Begun`, if a page ends within a group whose records a write can move in the index, past that pair or back.
* A `Progress`, for a scan with a filter. It reads every record, so it runs as an aggregate, in all groups at once.

The `mark` of a `Begun` is its state (reading/continued_counts.py has the leader's side):

* BY_INDEX counts in index order. The token holds back the group's numbers until its last page. If the records have
  changed between two pages, and the leader has not kept its storage view of them, the group starts over.
* After too many starts, or with too much to hold back, the group starts over BY_SORTING, or BY_SCANNING if the leader
  finds it too large for that. Both count in key order, in which nothing moves, so each page reports its numbers.

See docs/internals/query-execution.md.
"""

from collections import Counter
from collections.abc import Sequence
from itertools import starmap
from typing import Annotated, TypeAlias

import msgspec
from msgspec.structs import replace

from ringhold.api.limits import KIB
from ringhold.core.language.aggregates.aggregations import Aggregation
from ringhold.core.wire import page_token
from ringhold.core.wire.merge import MATCH_OVERHEAD_BYTES
from ringhold.core.wire.page_token import GROUP_BYTES
from ringhold.core.wire.positions import Natural, position_in, token_of
from ringhold.node.state.reading.continued_counts import BY_INDEX, BY_SORTING, have_same_records
from ringhold.node.state.reading.pair_counts import INDEX_NAMES_PER_PAGE_MAX, GroupCount, IndexCount, sum_indexes
from ringhold.node.state.statemachine.query_spec import AggregateSpec, CountProgress, QuerySpec
from ringhold.node.state.storage.keyspace import bounds_after

from ...router.records import incomplete_error
from ..leader.readable_groups import max_behind_ms
from .pipeline_types import QueryContext, QueryResult, QuerySelection
from .scatter_gather import GatheredPage, ScatterGather
from .subtotals import Progress, next_subtotals
from .visible_matches import skipping_until

WITHHELD_BYTES_MAX = 16 * KIB
"""A token must fit into a URL. With more values, a partition is counted in the order of keys, which holds none back."""

PADDED_BYTES = 8 * KIB
"""An encrypted token is padded to a multiple of this size, or it would reveal the length of a hidden pair."""

BEGINNINGS_MAX = 3
"""After this many starts a partition is counted in key order. Under writes the first start fails, because a leader
keeps its storage view only for a request that already has a `Begun`."""

Number: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=2**48)]


class Begun(msgspec.Struct, array_like=True, frozen=True):
    """A count's position within a group, and the numbers not yet reported (`pairs`, `values`, `indexes`).

    `mark` is BY_INDEX followed by the version of the group's records that was counted, or BY_SORTING or BY_SCANNING.
    `last` is the pair or key after which the count continues. `beginnings` is how often it has started in this group.
    """

    group: Natural
    mark: Annotated[bytes, msgspec.Meta(min_length=1, max_length=32)] = BY_INDEX
    last: bytes = b""
    pairs: Number = 0
    values: Annotated[dict[bytes, Number], msgspec.Meta(max_length=KIB)] = {}
    rebuilds: Natural = 0
    """The plan's `rebuilds` when the count began, because a rebuilt index may have other entries."""
    beginnings: Number = 0
    is_large: bool = False
    """The group has filled a page alone."""
    indexes: Annotated[Sequence[tuple[str, Number, Number]], msgspec.Meta(max_length=KIB)] = ()
    padding: bytes = b""


def can_move(spec: QuerySpec) -> bool:
    """Whether a write can change the place of a record among the matches."""
    return spec.source.before_keys is None


def is_aggregated(spec: QuerySpec) -> bool:
    """Whether a count uses `aggregated_count`."""
    return not spec.source.index and spec.test.filter is not None


async def aggregated_count(
    scatter_gather: ScatterGather,
    selection: QuerySelection,
    spec: QuerySpec,
    context: QueryContext,
    token: bytes,
    checksum: bytes,
) -> QueryResult:
    """Counts the next records of every node. Raises InvalidRequest, and as `ScatterGather.gather`."""
    progress = Progress.decode(token, checksum, scatter_gather.limits) if token else Progress()
    aggregate = AggregateSpec(Aggregation((), ()), selection.key_prefix, spec.test.hash_tag, progress.after)
    found = await next_subtotals(scatter_gather, selection.plan, aggregate, progress, context.reading, context.deadline)
    return QueryResult(
        examined=found.gathered.examined,
        gathered=found.gathered,
        count=sum([group.count for part in found.parts for group in part.groups]),
        count_token=token_of(found.progress, checksum),
    )


async def count_page(
    scatter_gather: ScatterGather,
    selection: QuerySelection,
    spec: QuerySpec,
    context: QueryContext,
    token: bytes,
    checksum: bytes,
) -> QueryResult:
    """Count in the next partitions, or in a part of the next one. Raises as `ScatterGather.gather`, InvalidRequest."""
    groups, after = selection.plan.groups, b""
    if token:
        position = page_token.decode_position(token, checksum)
        if (spec.source.index or spec.source.all_indexes) and _is_struct(position):
            return await _continued(
                scatter_gather, selection, spec, context, position_in(token, checksum, Begun), checksum
            )
        groups, after = decode_count_position(position, groups)
    until = b""
    if after:
        spec = spec.with_source(bounds=bounds_after(spec.source.bounds, after, descending=False))
    asked = groups[:1] if after else groups  # the narrowed bounds hold only for this group
    gathered = await scatter_gather.gather(asked, spec, context.reading, context.deadline)
    # The token can name only one position, so the page ends in the first group that was not counted completely.
    missing = set(gathered.missing)
    counts: list[GroupCount] = []
    for group in asked:
        count = GroupCount(group, 0) if group in missing else gathered.counts.get(group)
        if count is None or (counts and counts[-1].last):
            break
        counts.append(count)
    if not counts:  # only an invalid answer of a node has no count for its groups
        raise incomplete_error(asked[:1])
    end = counts[-1]
    may_be_hidden = len(spec.test.key_prefixes) > 1  # the last pair; only a `Begun` is padded
    if not end.last:
        token = _token_at(groups[len(counts) :], checksum)
    elif end.mark and not after and (may_be_hidden or can_move(spec)):
        token = token_of(_holding(counts.pop(), selection, beginnings=1, is_large=False), checksum)
    else:
        until = end.last
        token = page_token.encode(page_token.count_position(end.group, until), checksum)
    gathered.missing = [count.group for count in counts if count.group in missing]
    found = QueryResult(examined=gathered.examined, gathered=gathered, count_token=token)
    found.count, found.values, found.indexes = _sums(counts)
    found.is_inexact = can_move(selection.plan.spec) and bool(after or until)
    return found


async def visible_count(
    scatter_gather: ScatterGather,
    selection: QuerySelection,
    spec: QuerySpec,
    context: QueryContext,
    token: bytes,
    checksum: bytes,
) -> QueryResult:
    """Count for a user with hidden keys, merging pages, whose number would reveal them (visible_matches.py)."""
    stop_at = skipping_until(scatter_gather.router.clock, context.deadline)
    whole = GatheredPage(context.reading.is_stale)
    total = 0
    has_inexact = False
    values: Counter[bytes] = Counter()
    while True:
        found = await count_page(scatter_gather, selection, spec, context, token, checksum)
        assert found.gathered is not None
        whole.behind_ms = max_behind_ms((whole.behind_ms, found.gathered.behind_ms))
        total, token = total + found.count, found.count_token
        values.update(found.values)
        has_inexact |= found.is_inexact
        whole.missing += found.gathered.missing
        if not token or len(values) >= INDEX_NAMES_PER_PAGE_MAX or scatter_gather.router.clock.now() >= stop_at:
            break
    if token and _is_struct(page_token.decode_position(token, checksum)):
        begun = position_in(token, checksum, Begun)
        token = token_of(replace(begun, padding=bytes(-len(token) % PADDED_BYTES)), checksum)
    return QueryResult(gathered=whole, count=total, values=values, count_token=token, is_inexact=has_inexact)


def _is_struct(position: bytes) -> bool:
    """Whether a position is a `Begun` or a `Progress`. Unlike those, a plain position begins with a zero byte."""
    return position[0] != 0


async def _continued(
    scatter_gather: ScatterGather,
    selection: QuerySelection,
    spec: QuerySpec,
    context: QueryContext,
    begun: Begun,
    checksum: bytes,
) -> QueryResult:
    """Count on in the group of `begun`. In index order, the leader starts over if its records have changed."""
    group, groups = begun.group, selection.plan.groups
    if group not in groups:
        raise page_token.damaged_token()
    later = groups[groups.index(group) + 1 :]
    is_by_index = begun.mark.startswith(BY_INDEX)
    if is_by_index and begun.rebuilds != selection.plan.rebuilds:
        begun = Begun(group, beginnings=begun.beginnings)
    spec = spec.with_result(progress=CountProgress(begun.mark, begun.last, selection.key_prefix))
    gathered = await scatter_gather.gather([group], spec, context.reading, context.deadline)
    found = QueryResult(examined=gathered.examined, gathered=gathered, count_token=_token_at(later, checksum))
    if gathered.missing:
        return found
    if (count := gathered.counts.get(group)) is None or not count.mark:  # an invalid answer of a node
        raise incomplete_error([group])
    beginnings = begun.beginnings + 1
    if is_by_index and have_same_records(begun.mark, count.mark):  # the leader has continued, not started over
        held = GroupCount(group, begun.pairs, b"", list(starmap(IndexCount, begun.indexes)), list(begun.values.items()))
        pairs, values, indexes = _sums([count, held])
        count, beginnings = count._replace(pairs=pairs, values=list(values.items()), indexes=indexes), begun.beginnings
    if is_by_index and count.last:
        found.count_token = token_of(_holding(count, selection, beginnings=beginnings, is_large=True), checksum)
        return found
    found.count, found.values, found.indexes = _sums([count])
    if count.last:
        found.count_token = token_of(Begun(group, count.mark, count.last), checksum)
    elif later and begun.is_large:  # the next is as large, so the other nodes would count in vain
        found.count_token = token_of(Begun(later[0]), checksum)
    return found


def _holding(count: GroupCount, selection: QuerySelection, *, beginnings: int, is_large: bool) -> Begun:
    """The position that holds back a group's numbers so far, or that restarts the group in key order."""
    size = sum([len(value) + MATCH_OVERHEAD_BYTES for value, _ in count.values])
    size += sum([len(each.name.encode()) + MATCH_OVERHEAD_BYTES for each in count.indexes])
    if beginnings > BEGINNINGS_MAX or size > WITHHELD_BYTES_MAX:
        return Begun(count.group, BY_SORTING)
    values, rebuilds = dict(count.values), selection.plan.rebuilds
    return Begun(
        count.group, count.mark, count.last, count.pairs, values, rebuilds, beginnings, is_large, count.indexes
    )


def _sums(counts: Sequence[GroupCount]) -> tuple[int, Counter[bytes], list[IndexCount]]:
    values: Counter[bytes] = Counter()
    for each in counts:
        if each.values:
            values.update(dict(each.values))
    return sum([each.pairs for each in counts]), values, sum_indexes([it for each in counts for it in each.indexes])


def _token_at(left: Sequence[int], checksum: bytes) -> bytes:
    return page_token.encode(page_token.count_position(left[0], b""), checksum) if left else b""


def decode_count_position(position: bytes, groups: Sequence[int]) -> tuple[Sequence[int], bytes]:
    """Return the groups that are left, and the last key that was counted in the first one. Raises InvalidRequest."""
    group = int.from_bytes(position[:GROUP_BYTES], "big")
    if len(position) < GROUP_BYTES or group not in groups:
        raise page_token.damaged_token()
    return groups[groups.index(group) :], position[GROUP_BYTES:]
