"""Lets a page skip the test of its records, and a count or an aggregate of minimums and maximums read only entries.

That takes an index that covers the filter (planning/covered_filters.py), which depends on the kinds of values that its
records have had. Only the leader knows those. The result is the same either way (P19), so leaders need not agree.

A partition still reads all matches of an aggregate while it has expired records that are not yet removed, or if its
entries would take longer than a page of records (reading/index_ends.py).
"""

from collections.abc import Sequence
from typing import NamedTuple

from ringhold.core.language.aggregates.aggregations import Aggregation, Function
from ringhold.core.language.filters.conditions import paths_of
from ringhold.core.language.filters.parsing import Filter
from ringhold.core.language.indexes.index_definitions import FIRST_RULES, IndexDefinition
from ringhold.core.language.indexes.index_fields import IndexField
from ringhold.core.language.slicing import Sliced
from ringhold.node.state.statemachine.query_spec import AggregateSpec, MeasuredIndex, QuerySpec, Source
from ringhold.node.state.statemachine.scalar_fields import field_number
from ringhold.node.state.storage.keyspace import NOTHING, Bounds

from ..planning.covered_filters import covering_access
from ..planning.field_bounds import ANY_VALUE
from ..planning.index_choice import Access
from .narrowing import places_without_arrays
from .readable_groups import ViewedGroups


class IndexFacts(NamedTuple):
    """An index that is ready in all groups, with the places of its fields that are never multikey, and scalar."""

    definition: IndexDefinition
    single: Sequence[int]
    scalar: Sequence[int]


def covered_page(spec: QuerySpec, viewed: ViewedGroups) -> QuerySpec:
    """Drop the filter of a page if each selected entry proves a match, and no record can have two of them."""
    test, index_id = spec.test, spec.source.declared.get(spec.source.index)
    if not test.is_covered or index_id is None or test.once or spec.source.is_merged:
        return spec
    return spec.with_test(filter=None, entries=None) if _has_no_nested_arrays(index_id, viewed) else spec


def covered_count(spec: QuerySpec, viewed: ViewedGroups) -> Sliced[QuerySpec]:
    """Drop the filter of a count if each selected entry proves a match. One that reads records gets a smaller page."""
    test, limits = spec.test, spec.limits
    index_id = spec.source.declared.get(spec.source.index)
    if test.filter is None or index_id is None or not (test.is_covered or limits.entries_max):
        return spec
    if test.is_covered:
        is_proved = _has_no_nested_arrays(index_id, viewed)
    else:
        is_proved = yield from _is_proved_here(test.filter, spec.source, index_id, viewed)
    if is_proved:
        spec = spec.with_test(filter=None, entries=None)
    if is_proved and not test.where:
        return spec.with_limits(matches_max=max(limits.matches_max, limits.entries_max))
    return spec.with_limits(matches_max=max(1, min(limits.matches_max, limits.examined_max)))


def _is_proved_here(wanted: Filter, source: Source, index_id: int, viewed: ViewedGroups) -> Sliced[bool]:
    """Whether the ranges of a source, as this leader has narrowed them, have only entries of matches."""
    facts = _facts_of(index_id, viewed)
    if facts is None or (access := (yield from _covering(wanted, facts))) is None:
        return False
    covered = yield from access.ranges_in_slices()
    read = [each for each in source.ranges or [source.bounds] if each != NOTHING]
    return len(read) <= len(covered) and all(map(Bounds.includes, covered, read))


def with_measured_index(spec: QuerySpec, viewed: ViewedGroups) -> Sliced[QuerySpec]:
    """Name the index whose ends give an aggregate (reading/index_ends.py), if one of those that it may read does."""
    aggregate = spec.result.aggregate
    assert aggregate is not None
    field = measured_field(aggregate.aggregation)
    if field is None or spec.source.united:
        return spec
    for index_id in aggregate.indexes:
        facts = _facts_of(index_id, viewed)
        if facts and (index := (yield from _measured_index(field, spec.test.filter, aggregate, facts))):
            return spec.with_result(aggregate=aggregate._replace(measured=index))
    return spec


def measured_field(aggregation: Aggregation) -> IndexField | None:
    """The only field of an aggregation that needs just its ends, and the number of values and records."""
    fields = {(each.field, each.as_text) for each in aggregation.measures}
    needs_records = aggregation.group_by or aggregation.skip_invalid or aggregation.refuse_if is not None
    if needs_records or len(fields) != 1 or any(each.function is Function.SUM for each in aggregation.measures):
        return None
    ((field, _),) = fields
    return None if field.period else field.stored


def _measured_index(
    field: IndexField, wanted: Filter | None, aggregate: AggregateSpec, facts: IndexFacts
) -> Sliced[MeasuredIndex | None]:
    definition = facts.definition
    if field not in definition.fields or not aggregate.prefix.startswith(definition.prefix):
        return None
    place = definition.fields.index(field)
    takes_all = wanted is None or wanted.is_empty
    if wanted is None or wanted.is_empty:
        access = Access(definition, (ANY_VALUE,)) if definition.filter is None else None
    else:
        access = yield from _covering(wanted, facts)
    if access is None or place > access.equalities or place not in facts.scalar:
        return None
    fixed = [at for at, values in enumerate(access.selected) if values.are_points and values.count == 1]
    if len({*facts.single, *fixed}) < len(definition.fields):  # a record may have several of the selected entries
        return None
    ranges = (yield from access.ranges_in_slices()) or [NOTHING]
    return MeasuredIndex(
        source=Source(definition.stored_name, Bounds(ranges[0].start, ranges[-1].end), ranges=ranges),
        fields=len(definition.fields),
        place=place,
        is_descending=place in definition.descending,
        reads_times=any(each.reads_times for each in aggregate.aggregation.measures),
        omits_nulls=takes_all,
        has_other_keys=aggregate.prefix != definition.prefix or bool(aggregate.hash_tag),
    )


def _covering(wanted: Filter, facts: IndexFacts) -> Sliced[Access | None]:
    definition = facts.definition
    names = {name for field in definition.fields for name in field.steps[0].member_names}
    if definition.filter is None and any(path[0] not in names for path in paths_of(wanted.root)):
        return None  # the usual reason, which spares a count the planning
    return (yield from covering_access(wanted, definition, facts.single, facts.scalar))


def _facts_of(index_id: int, viewed: ViewedGroups) -> IndexFacts | None:
    """None unless the entries of the index can be trusted in all groups. Those of 0.2.0 (FIRST_RULES) skip values."""
    definition = viewed.ready_index(index_id)
    if definition is None or definition.rules == FIRST_RULES or definition.has_words:
        return None
    if not _has_no_nested_arrays(index_id, viewed):
        return None
    places = range(len(definition.fields))
    scalar = [at for at in places if all(field_number(index_id, at) in each.scalar for each in viewed.facts)]
    return IndexFacts(definition, places_without_arrays(definition, index_id, viewed.array_fields), scalar)


def _has_no_nested_arrays(index_id: int, viewed: ViewedGroups) -> bool:
    """`[[5]]` has the entry 5, but matches no comparison with a number."""
    return all(each.nested is not None and index_id not in each.nested for each in viewed.facts)
