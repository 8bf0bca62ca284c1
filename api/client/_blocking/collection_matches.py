# Written by `make client` from _async/collection_matches.py: change that module instead.
"""Reads, counts and deletes what a filter selects, where the client must test the loaded objects (P21)."""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar

from ..._internal.arguments import Duration
from ..._internal.indexes.index_values import decode_index_value, split_fields
from ...errors import TRANSIENT_ERRORS, ConditionNotMet, Incomplete, InvalidRequest, Reason, RingholdError
from .._core.model_selections import ModelFilter, PlannedSelection
from ..operations import Between, Delete, StartsWith
from ..results import Match, Record, ValueCount
from .iterators import Matches, Results
from .run import Result

if TYPE_CHECKING:
    from .client import Client

Opened = TypeVar("Opened", bound=Results[Any])

Count: TypeAlias = Callable[[str], int]
"""Lets the nodes count the records of a call that match a stored filter."""

DELETE_ROUNDS_MAX = 100
"""A record that others change between so many reads and deletes stays, as one that is written meanwhile may."""


def record_of(item: Record | Match[Record]) -> Record:
    return item.record if isinstance(item, Match) else item


def tested(wanted: ModelFilter, begin: Callable[[], Opened], *others: Callable[[], Opened]) -> Opened:
    """An iterator without the records that fail the test. Its page token may belong to one of the `others`."""
    try:
        results = begin()
    except InvalidRequest as error:
        if error.reason != Reason.BAD_PAGE_TOKEN or not others:
            raise
        return tested(wanted, *others)
    if not wanted.is_plain:
        results._pages.keeps = lambda item: wanted.may_match(record_of(item))
    return results


def planned(selection: PlannedSelection, call: Callable[[PlannedSelection], Result]) -> Result:
    """Makes a call that the cluster plans. If only the widening keeps an index from serving, it does without that."""
    try:
        return call(selection)
    except InvalidRequest as error:
        if error.reason not in (Reason.INDEX_NEEDED, Reason.BAD_PAGE_TOKEN):  # the token may be that of a second call
            raise
        if (narrower := selection.as_written()).filter.sent == selection.filter.sent:
            if error.reason == Reason.INDEX_NEEDED:
                error.add_note(selection.advice())
            raise
    return planned(narrower, call)


def certain_filter(divided: tuple[str, str | None] | None, count: Count) -> str | None:
    """A filter with which the nodes can answer alone, because no record is in doubt. See `ModelFilter.divided`."""
    if divided is None:
        return None
    certain, doubtful = divided
    return None if doubtful is not None and count(doubtful) else certain


def count_tested(wanted: ModelFilter, count: Count, candidates: Callable[[], Results[Any]]) -> int:
    if (certain := certain_filter(wanted.divided(), count)) is not None:
        return count(certain)
    total = 0
    for each in candidates():
        total += wanted.matches(record_of(each))
    return total


def count_values(wanted: ModelFilter, matches: Matches[Record], selection: object) -> list[ValueCount]:
    """As `count_by_value`: by the field after those for which the selection has values, or else by the last."""
    given = selection if isinstance(selection, tuple) else ()
    leading = sum(not isinstance(each, Between | StartsWith) for each in given)
    counts: dict[bytes | None, int] = {}
    for match in matches:
        if wanted.matches(match.record):
            value = split_fields(match.index_value)[: leading + 1][-1] if matches.is_compound else match.index_value
            counts[value] = counts.get(value, 0) + 1
    ordered = sorted(counts, key=lambda each: (each is not None, each))
    return [ValueCount(None if each is None else decode_index_value(each), counts[each]) for each in ordered]


def delete_tested(
    client: "Client",
    candidates: Results[Any],
    is_meant: Callable[[Record, Record], bool],
    timeout: Duration | None,
) -> int:
    """Removes records on condition of the version that was tested. `is_meant` gets each as found, and as it is now."""
    deleted = 0
    has_begun = False
    try:
        while (page := candidates._next_page()) is not None:
            found = {each.key: each for each in map(record_of, page)}
            present: Sequence[Record | None] = list(found.values())
            for _ in range(DELETE_ROUNDS_MAX):
                if not (meant := [each for each in present if each is not None and is_meant(found[each.key], each)]):
                    break
                has_begun = True
                results = client.batch([Delete(it.key, if_version=it.version) for it in meant], timeout=timeout)
                errors = {it.key: got for it, got in zip(meant, results, strict=True) if isinstance(got, RingholdError)}
                deleted += len(meant) - len(errors)
                if failure := next((each for each in errors.values() if not isinstance(each, ConditionNotMet)), None):
                    raise failure
                present = client.get_many(list(errors), timeout=timeout) if errors else ()
    except TRANSIENT_ERRORS as error:
        if not has_begun:
            raise
        message = f"at least {deleted} records were deleted, and others may be left ({error.reason})"
        raise Incomplete(Reason.INCOMPLETE, message, {**error.details, "deleted": str(deleted)}) from error
    return deleted
