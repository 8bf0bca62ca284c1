"""Detects where an index orders the times of a model differently from Python. clock_gaps.py explains why."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime
from itertools import product
from typing import Any

from ringhold.core.language.filters.documents import FieldReader
from ringhold.core.language.indexes.time_zones import TimeZone
from ringhold.core.language.slicing import finished
from ringhold.core.language.values import paths

from ..._core.call_rules import values_in
from ..._core.wire import CheckedTuple
from ...operations import AnyOf, Between
from ...results import Match, Record
from ..queries.conditions import ObjectTests, Test
from ..schema.clock_gaps import ClockGap, clock_time, covering_bound, gap_at, has_gaps, has_nanoseconds, in_zone
from ..schema.descriptors import FieldDescriptor, descriptor_at
from ..schema.objects import values_at
from .definitions import ModelIndex, ModelIndexField

ZonedField = tuple[FieldDescriptor, TimeZone]


def selection_test(model: type, field: ModelIndexField, selection: Any) -> Test | None:
    """A test for the objects if the index may select wrong ones by these times, or None."""
    if not any(has_nanoseconds(it) or gap_at(field.written.zone, clock_time(it)) for it in values_in([selection])):
        return None
    if isinstance(selection, Between):
        names = "$gte" if selection.include_start else "$gt", "$lte" if selection.include_end else "$lt"
        bounds = zip(names, (selection.start, selection.end), strict=True)
        operators: dict[str, Any] = {name: bound for name, bound in bounds if bound is not None}
    else:
        operators = {"$in": selection.values if isinstance(selection, AnyOf) else [selection]}
    test = ObjectTests(model).of_elements(field.names, operators)
    return lambda value: any(map(test, list(values_at(value, field.names)) or [None]))


def covering_selection(index: ModelIndex, selection: Any) -> Any:
    """Extends ranges by the times that the index may misplace against their bounds. `selection_test` removes them."""
    if not isinstance(selection, tuple):
        return selection
    return CheckedTuple(map(_covering_range, index.fields.values(), selection))


def _covering_range(field: ModelIndexField, selection: Any) -> Any:
    if not isinstance(selection, Between):
        return selection
    zone = field.written.zone
    if zone and (gap := gap_at(zone, clock_time(selection.start))):
        selection = replace(selection, start=in_zone(covering_bound(gap, is_lower=True), zone), include_start=True)
    if zone and (gap := gap_at(zone, clock_time(selection.end))):
        selection = replace(selection, end=in_zone(covering_bound(gap, is_lower=False), zone), include_end=True)
    if has_nanoseconds(selection.start):
        selection = replace(selection, include_start=True)
    return replace(selection, include_end=True) if has_nanoseconds(selection.end) else selection


def ordering_times(model: type, index: ModelIndex, selection: object) -> list[ZonedField]:
    """The datetime fields that order the matches of a `find`, and whose zones skip hours."""
    given = dict(enumerate(selection)) if isinstance(selection, tuple) else {}
    return [
        (descriptor_at(model, field.names), zone)
        for place, field in enumerate(index.fields.values())
        if (zone := field.written.zone) and has_gaps(zone) and not isinstance(given.get(place), datetime)
    ]


def gaps_in_order(
    fields: Sequence[ZonedField], page: Sequence[Match[Record]], *, has_later: bool
) -> Iterator[tuple[FieldDescriptor, ClockGap]]:
    """Yields each gap whose skipped times may be misplaced in the page, or belong in it but be among later entries."""
    for field, zone in fields:
        for match, shown in _clock_times(field, page):
            if (gap := gap_at(zone, shown)) and (gap.has(shown) or (has_later and match is page[-1])):
                yield field, gap


def has_naive_times(fields: Sequence[FieldDescriptor], page: Sequence[Match[Record]]) -> bool:
    return any(next(_clock_times(field, page), None) for field in fields)


def _clock_times(field: FieldDescriptor, page: Sequence[Match[Record]]) -> Iterator[tuple[Match[Record], datetime]]:
    """Yields the naive times in a page. It reads them as they are stored, so that no validator runs twice."""
    stored = list(product(*(map(paths.unescaped, step.names) for step in field.steps)))
    reader = FieldReader(stored)
    for match in page:
        document = finished(reader.read(match.record.value))
        for text in (each for path in stored for each in paths.values_at(document, path) if isinstance(each, str)):
            try:
                shown = datetime.fromisoformat(text)
            except ValueError:  # under an earlier name, which the index has not read
                continue
            if shown.tzinfo is None:
                yield match, shown
