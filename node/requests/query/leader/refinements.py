"""Refines a gateway's plan with what only the leader knows: which kinds of records its indexes have had.

A query may read less if the index has had no arrays (narrowing.py), a sort if it has no gaps, and a page, a count
or an aggregate if the entries tell enough (covered_reads.py). The matches stay the same (P19). See
docs/internals/query-execution.md.
"""

from msgspec.structs import replace

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.core.language.indexes.sort_orders import GAP_CAUSES
from ringhold.node.base.runtime.slices import with_pauses
from ringhold.node.state.statemachine.query_spec import QuerySpec

from ..planning.field_bounds import WHOLE_RECORD
from ..planning.index_choice import excludes_null
from .covered_reads import covered_count, covered_page, with_measured_index
from .narrowing import narrowed
from .readable_groups import ViewedGroups

INDEX_HAS_GAPS = "the index may lack records that match $ne: null"
"""Gateways recognize the refusal by these words, so they must stay the same in all releases that run together."""


def may_be_refined(spec: QuerySpec) -> bool:
    """Whether `refined` could change or refuse the query. A lookup without a filter skips it."""
    depends_on_gaps = spec.result.sorting is not None or spec.test.needs_gapless_index
    return depends_on_gaps or spec.test.is_covered or spec.result.count_only or _allows_for_arrays(spec)


async def refined(spec: QuerySpec, viewed: ViewedGroups) -> QuerySpec:
    """Return the query to run in these groups. Its `source` is another object only if the ranges were narrowed.

    Raises InvalidRequest as `checked_for_gaps` does.
    """
    if _allows_for_arrays(spec):
        spec = await with_pauses(narrowed(spec, next(iter(viewed.outlines)), viewed.array_fields))
    spec = checked_for_gaps(spec, viewed)
    if spec.result.aggregate is not None:
        return await with_pauses(with_measured_index(spec, viewed)) if spec.result.aggregate.indexes else spec
    return await with_pauses(covered_count(spec, viewed)) if spec.result.count_only else covered_page(spec, viewed)


def _allows_for_arrays(spec: QuerySpec) -> bool:
    """Whether the plan skips a record's further entries (`once`), or filters the entries of several index values."""
    return spec.test.once or (spec.test.filter is not None and spec.source.before_keys is None)


def checked_for_gaps(spec: QuerySpec, viewed: ViewedGroups) -> QuerySpec:
    """Check whether the index has an entry for every match of the query.

    A *gap* is a record that matches `$ne: null` but has no index entry, such as one with NaN. If no group has gaps and
    the filter excludes null in the first sort field, the returned query lets an indexed sort skip its scan for
    unindexed records. Raises InvalidRequest if the plan needs an index without gaps and a group may have one.
    """
    sorting = spec.result.sorting
    if sorting is None and not spec.test.needs_gapless_index:
        return spec
    index_id = spec.source.declared.get(spec.source.index)
    is_gapless = all(index_id in each.gapless for each in viewed.facts)
    if spec.test.needs_gapless_index and not is_gapless:
        raise InvalidRequest(Reason.INDEX_NEEDED, f"{INDEX_HAS_GAPS}: {GAP_CAUSES}. Otherwise pass allow_scan")
    if not is_gapless or sorting is None or sorting.index is None or spec.test.filter is None:
        return spec
    has_all_matches = excludes_null(sorting.fields[0], WHOLE_RECORD.within(spec.test.filter.root))
    return spec.with_result(sorting=replace(sorting, index=replace(sorting.index, has_all_matches=has_all_matches)))
