"""Plans the sort of a query whose order no index gives. Leaders carry it out (leader/sorting.py).

A field takes the conversion and the default of the indexes on the prefix, if they agree. The token names that index, so
a new index does not disturb a running query. An array sorts by its first value within the filter's bounds. Fields that
run against the direction of the first have their bytes inverted.

The gateway itself sorts the records of several unique values, because only a claim reliably finds a moving value. If
that takes several reads, it starts again when it meets a record twice or a key walk finds one that it lacks (P4).
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import NamedTuple

from ringhold.api.errors import InvalidRequest, Reason, RingholdError, error_for
from ringhold.api.limits import Limits
from ringhold.core.language.indexes.conversions import Conversion
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_fields import NO_VALUE, IndexField
from ringhold.core.language.slicing import Sliced
from ringhold.core.wire.page_token import invalid_token
from ringhold.node.state.statemachine.query_spec import SortIndex, Sorting

from .field_bounds import Scope, values_of
from .index_choice import Order, has_own_filter, is_sorted_by
from .plans import KnownIndex

AS_WRITTEN = 0
"""The entry of `read_by` for a field that is not read like any index."""


class SortOptions(NamedTuple):
    """The options of a caller that accepts a sort. `read_by` comes from a page token, and `fields` from a model."""

    read_by: Sequence[int] = ()
    fields: Sequence[IndexField] = ()
    may_use_index: bool = False
    """Whether an index may supply the records that have a value (`best_sort_index`)."""


class IndexLacking(InvalidRequest):
    """INDEX_NEEDED without its advice, which costs more than a small sort, and which a sort seldom needs."""

    def __init__(self, advised: Callable[[], Sliced[InvalidRequest]]) -> None:
        super().__init__(Reason.INDEX_NEEDED, "no index serves the query")
        self.advised = advised


def with_advice(error: RingholdError) -> Sliced[RingholdError]:
    """The error as a caller gets it."""
    return (yield from error.advised()) if isinstance(error, IndexLacking) else error


class PlannedSort(NamedTuple):
    """A sort in memory. `refusal` says why no index gives the order; `read_by` which index each field is read like."""

    sorting: Sorting
    read_by: tuple[int, ...]
    refusal: RingholdError | None
    scans_unasked: bool = False
    """Whether it scans for the matches that its index lacks, although the caller has not allowed a scan."""

    def with_remedy(self, error: RingholdError) -> Sliced[RingholdError]:
        """Add advice to the error of a sort that has exceeded its limits."""
        if self.refusal is None:
            message = f"{error.message}. An index now provides the order: restart the query"
            return error_for(error.reason, message, error.details)
        refusal = yield from with_advice(self.refusal)
        return error_for(refusal.reason, f"{error.message}: {refusal.message}", {**refusal.details, **error.details})


def is_for_lack_of_index(chosen: object) -> bool:
    return isinstance(chosen, RingholdError) and chosen.reason in (Reason.INDEX_NEEDED, Reason.INDEX_NOT_READY)


def planned_sort(
    order: Order, options: SortOptions, indexes: Sequence[KnownIndex], limits: Limits, refusal: object
) -> PlannedSort | RingholdError:
    """Plan a sort over the covering `indexes`. Returns errors that a newer catalog may cure; raises InvalidRequest."""
    if options.read_by and len(options.read_by) != len(order.fields):
        raise invalid_token("the page token belongs to a different sort order")
    read_by = []
    fields: dict[IndexField, bool] = {}  # two spellings of a field may turn out to be the same
    for place, written in enumerate(order.fields):
        if not options.fields:
            known = _readings(written, indexes)
        elif options.may_use_index or options.read_by:
            known = _typed_readings(options.fields[place], indexes)
        else:
            known = {}
        if options.read_by:
            chosen = options.read_by[place]
        else:
            chosen = min(known) if len(set(known.values())) == 1 else AS_WRITTEN
        if chosen != AS_WRITTEN and chosen not in known:
            return invalid_token("an index of the page token has been dropped or changed: restart the query")
        read_by.append(chosen)
        field = known.get(chosen, options.fields[place] if options.fields else written)
        fields.setdefault(field, place in order.inverted)
    inverted = frozenset(place for place, is_inverted in enumerate(fields.values()) if is_inverted)
    sorting = Sorting(tuple(fields), inverted, order.descending, limits.sort_examined_max)
    return PlannedSort(sorting, tuple(read_by), refusal if isinstance(refusal, RingholdError) else None)


def _readings(written: IndexField, indexes: Sequence[KnownIndex]) -> dict[int, IndexField]:
    """How each index reads a sort field. The order must not depend on which index serves the filter (P19).

    A partial index says nothing of the records outside of it.
    """
    whole = [each for each in indexes if each.definition.filter is None]
    return {each.token_id: it for each in whole for it in each.definition.fields[::-1] if is_sorted_by(written, it)}


def _typed_readings(field: IndexField, indexes: Sequence[KnownIndex]) -> dict[int, IndexField]:
    """The indexes that convert a model's string field to a date or UUID, which keeps the order but not the pairs."""
    typed = [] if field.conversion else [replace(field, conversion=it) for it in (Conversion.DATE, Conversion.UUID)]
    whole = [each for each in indexes if each.definition.filter is None]
    return {each.token_id: it for each in whole for it in typed if reads_alike(it, each.definition.fields[0])}


def without_source(refusal: object, of_source: RingholdError) -> Sliced[RingholdError]:
    """The error of a query for which no index gives the order, and none finds the records to sort."""
    if of_source.reason != Reason.INDEX_NEEDED or not isinstance(refusal, RingholdError):
        return of_source
    if refusal.reason != Reason.INDEX_NEEDED:
        return refusal
    refusal = yield from with_advice(refusal)
    message = f"no index finds the records to sort: give allow_scan to read them all. Also, {refusal.message}"
    return error_for(refusal.reason, message, refusal.details)


def best_sort_index(
    sorting: Sorting, indexes: Sequence[KnownIndex], root: Scope, prefix: bytes
) -> tuple[KnownIndex, SortIndex] | None:
    """The index that gives the most leading sort fields (leader/indexed_sorts.py); None if none gives the first."""
    found = [(each, index) for each in indexes if (index := sort_index_of(sorting, each.definition, root, prefix))]

    def rank(candidate: tuple[KnownIndex, SortIndex]) -> tuple[int, int, int, str]:
        definition = candidate[0].definition
        return -candidate[1].shared_fields, -len(definition.prefix), len(definition.fields), definition.name

    return min(found, key=rank, default=None)


def sort_index_of(sorting: Sorting, definition: IndexDefinition, root: Scope, prefix: bytes) -> SortIndex | None:
    """How an index gives the leading sort fields for the filter that `root` is the scope of. None if it does not."""
    if not (shared := _shared_fields(sorting, definition)) or not has_own_filter(definition, root):
        return None
    values = values_of(sorting.fields[0], root, descending=sorting.descending)
    if values is not None and (values.are_points or not values.has_null):
        return None  # an array then sorts by a selected element, which need not be its first entry
    return SortIndex(prefix, len(definition.fields), shared, definition.descending)


def _shared_fields(sorting: Sorting, definition: IndexDefinition) -> int:
    if definition.has_positions:  # which elements a position combines depends on the other fields
        return 0
    if definition.has_words:  # it lacks the records without words
        return 0
    shared = 0
    for place, (field, indexed) in enumerate(zip(sorting.fields, definition.fields, strict=False)):
        is_inverted = (place in definition.descending) != (0 in definition.descending)
        if not reads_alike(field, indexed) or is_inverted != (place in sorting.inverted):
            break
        shared += 1
    return shared


def reads_alike(field: IndexField, indexed: IndexField) -> bool:
    """Whether a sort field has the value of the index field in each record that both accept.

    An index without a zone refuses the times that would need one.
    """
    if field.conversion is not indexed.conversion or indexed.zone not in (None, field.zone):
        return False
    if [step.member_names for step in field.steps] != [step.member_names for step in indexed.steps]:
        return False
    defaults = [step.default or "null" for step in (*field.steps, *indexed.steps)]
    return field.steps == indexed.steps or all(map(NO_VALUE.fullmatch, defaults))
