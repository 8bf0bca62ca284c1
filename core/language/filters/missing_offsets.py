"""Refuses a record whose match depends on a stored time without an offset, for which the filter names no zone.

Such a comparison is neither true nor false. As a miss, a negation would turn it into a match, and a delete would remove
the record. So a record is tested twice: with each such comparison decided in favor of a match, and against one. If the
results differ, it is an error. A record that other conditions decide never raises.

That holds for the filter of a call. The filter of a partial index keeps taking the comparison for false (P15).
"""

from dataclasses import replace
from typing import Any

from ringhold.api.errors import Reason

from ..slicing import Sliced
from ..values.comparisons import Operand, UntestableRecord, lacks_offset
from ..values.paths import path_text
from .conditions import And, Compare, Condition, ElementMatch, Not, OneOf, Or, operands_in
from .documents import Document
from .evaluation import FlatTest, Test, compiled

OFFSET_REMEDY = 'name the zone of such times in the operand, as in {"$date": "2026-01-31T12:00:00Z", "$zone": "UTC"}'


class OffsetNeeded(UntestableRecord):
    """A filter has no result for a record, because one of its times has no offset."""


def refusing(root: Condition) -> Test:
    """Compiles a filter into a test that raises OffsetNeeded."""
    may_match, must_match = compiled(_decided(root, holds=True)), compiled(_decided(root, holds=False))

    def test(document: Any) -> Sliced[bool]:
        if not (yield from may_match(document)):
            return False
        if not (yield from must_match(document)):
            raise _offset_needed(root)
        return True

    return test


def cautious(test: FlatTest, names: frozenset[str]) -> FlatTest:
    """Makes a fast test leave a record undecided if one of these top-level fields may hold a time without an offset."""

    def test_flat(document: Document) -> tuple[bool | None, int]:
        for name in names:
            if type(value := document.get(name)) is dict or lacks_offset(value):
                return None, 0
        return test(document)

    return test_flat


def _decided(condition: Condition, *, holds: bool) -> Condition:
    """The condition in which each open comparison has the result that makes it hold, or else fail."""
    match condition:
        case And(parts) | Or(parts):
            return replace(condition, parts=tuple(_decided(each, holds=holds) for each in parts))
        case Not(part):
            return Not(_decided(part, holds=not holds))
        case ElementMatch(_, inner):
            return replace(condition, condition=_decided(inner, holds=holds))
        case Compare(_, _, operand) if holds:
            return replace(condition, operand=_accepting(operand))
        case OneOf(_, operands) if holds:
            return replace(condition, operands=tuple(map(_accepting, operands)))
    return condition


def _accepting(operand: Operand) -> Operand:
    if isinstance(operand.value, tuple):
        return Operand(tuple(map(_accepting, operand.value)))
    if isinstance(operand.value, frozenset):
        return Operand(frozenset((name, _accepting(each)) for name, each in operand.value))
    return replace(operand, accepts_no_offset=True) if operand.is_time_without_zone else operand


def _offset_needed(root: Condition) -> OffsetNeeded:
    paths = sorted({repr(path_text(path)) for path, each in operands_in(root) if each.is_time_without_zone})
    message = f"a record has a time without an offset in {' or '.join(paths[:4])}: {OFFSET_REMEDY}"
    return OffsetNeeded(Reason.FILTER_INVALID, message)
