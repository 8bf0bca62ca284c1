"""Lists the index entries that a count would count, for a client that must test their records or keys itself.

A write can move a record's entries in an index, so no page may end at a position in the index. Each read therefore
takes as many whole partitions as fit in a page. A partition that alone exceeds a page is read in the order of its keys,
which do not move. The positions are those of key_walk.py.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from ringhold.core.wire import page_token
from ringhold.node.state.reading.continued_counts import BY_SCANNING, BY_SORTING
from ringhold.node.state.statemachine.query_spec import WHOLE_PAIR, CountProgress

from ...router.records import incomplete_error
from .key_walk import WalkPosition
from .pipeline_types import QueryContext, QuerySelection
from .scatter_gather import ScatterGather
from .visible_matches import skipping_until


async def next_entries(
    scatter_gather: ScatterGather, selection: QuerySelection, context: QueryContext, start: WalkPosition | None
) -> tuple[list[bytes], WalkPosition | None]:
    """Return the next pairs of a walk, and the position at which it continues, or None at its end."""
    clock, groups = scatter_gather.router.clock, len(selection.plan.groups)
    stop_at = skipping_until(clock, context.deadline)
    position = start or WalkPosition(0, groups)
    while True:
        pairs, position = await _read_entries(scatter_gather, selection, context, position)
        if position.done >= groups:
            return pairs, None
        if pairs or clock.now() >= stop_at:
            return pairs, position


async def _read_entries(
    scatter_gather: ScatterGather, selection: QuerySelection, context: QueryContext, position: WalkPosition
) -> tuple[list[bytes], WalkPosition]:
    """Read all entries of the next partitions. If they exceed a page, return none, and halve the span."""
    plan = selection.plan
    if not (groups := plan.groups[position.done : position.done + position.span]):
        raise page_token.damaged_token()
    if len(groups) == 1:
        return await _read_entries_by_key(scatter_gather, selection, context, groups, position)
    limit = scatter_gather.limits.page_examined_max
    spec = plan.spec.with_limits(matches_max=limit, examined_max=limit)
    page = (await scatter_gather.gather(groups, spec, context.reading, context.deadline)).merge(spec, groups)
    if page.more:
        return [], replace(position, span=len(groups) // 2)
    return [pair for pair, _ in page.matches], position.after_groups()


async def _read_entries_by_key(
    scatter_gather: ScatterGather,
    selection: QuerySelection,
    context: QueryContext,
    groups: Sequence[int],
    position: WalkPosition,
) -> tuple[list[bytes], WalkPosition]:
    """Read the next entries of one partition, as a count in the order of keys that groups by the whole pair."""
    progress = CountProgress(BY_SCANNING if position.must_scan else BY_SORTING, position.last_key, selection.key_prefix)
    spec = selection.plan.spec.with_result(count_only=True, counted_fields=WHOLE_PAIR, progress=progress)
    count = (await scatter_gather.gather(groups, spec, context.reading, context.deadline)).counts.get(groups[0])
    if count is None or not count.mark:  # an invalid answer of a node
        raise incomplete_error(groups)
    pairs = [pair for pair, _ in count.values]
    if not count.last:
        return pairs, position.after_groups()
    return pairs, replace(position, last_key=count.last, must_scan=count.mark == BY_SCANNING)
