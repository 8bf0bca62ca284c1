"""Compares times that are stored as text, and finds those that a query has sorted against their order in time.

"13:00+02:00" is before "12:00Z", and "12:00:00Z" before "12:00:00.5Z", but neither as text. The search reads the
*positions* of a page, which have the encoded sort values (index_values.py), so that no record is parsed for it.
"""

import json
import re
from collections.abc import Callable, Sequence
from datetime import UTC, datetime, timedelta
from itertools import pairwise

from ringhold.api.errors import InvalidRequest, Reason

from ..values.paths import names_of, values_at
from .index_fields import IndexField
from .index_values import INVERTED_BYTES

_HINT = re.compile(rb"-[0-9]{2}[T ][0-9]{2}:")
_TIME = re.compile(rb"(?<![\x03-\xfc])([0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9:.]{5,18}+(Z|[-+][0-9:]{2,5}|))\x00")
"""A whole field that is a time, and its offset. Only a tag or a separator precedes it, and a zero byte ends it."""
_PARTS = re.compile(
    r"([0-9]{4}-[0-9]{2}-[0-9]{2})[T ]([0-9]{2}:[0-9]{2})(?::([0-9]{2})(?:\.([0-9]{1,9}))?)?"
    r"(Z|[-+][0-9]{2}(?::?[0-9]{2})?|)"
)
_WITHOUT_DIGITS = bytes.maketrans(b"123456789", b"0" * 9)
_DIRECTIONS = (None, b"\x00"), (INVERTED_BYTES, b"\xff")
"""A field that runs against the others is inverted. These undo that, and give a separator that becomes a zero byte."""

OFFSET_MAX = timedelta(hours=14)
"""A time without an offset is at most this far from the same time in UTC."""


def may_have_time(text: bytes) -> bool:
    return _HINT.search(text) is not None


def offset_of(text: str) -> str | None:
    """The offset of a time as it is written, which may be empty. None for any other string."""
    return None if (found := _PARTS.fullmatch(text)) is None else found[5]


def have_no_certain_order(*times: str) -> bool:
    """Whether two times, of which only one has an offset, are so close that their order depends on a zone."""
    try:
        first, second = (datetime.fromisoformat(respelled(each)[:26]) for each in times)
        return abs(first - second) < OFFSET_MAX
    except ValueError, TypeError:  # one is no time of the years 1 to 9999
        return False


def respelled(text: str) -> str:
    """A time in one spelling, whose order as text is that in time. Any other string is returned as it is.

    >>> [respelled(each) for each in ("2026-03-01 08:00+09:00", "2026-03-01T12:00:00.5Z", "noon")]
    ['2026-02-28T23:00:00.000000000', '2026-03-01T12:00:00.500000000', 'noon']
    """
    if (found := _PARTS.fullmatch(text)) is None:
        return text
    day, clock, seconds, fraction, offset = found.groups("00")
    minute = f"{day}T{clock}"
    if offset not in ("Z", "+00:00", ""):
        try:
            minute = datetime.fromisoformat(minute + offset).astimezone(UTC).isoformat()[: len(minute)]
        except ValueError, OverflowError:
            return text
    return f"{minute}:{seconds}.{fraction:0<9}"


def are_spelled_alike(fields: Sequence[bytes]) -> bool:
    """Whether encoded fields, each with its end, are times of one format and offset. It needs no loop in Python.

    >>> [are_spelled_alike([b"2026-03-01T12:00+01\\0", b"2027-01-01T00:00+0%d\\0" % each]) for each in (1, 2)]
    [True, False]
    """
    first, joined = fields[0], b"".join(fields)
    if (time := _TIME.search(first)) is None or joined.count(first[time.start(2) :]) != len(fields):
        return False
    return joined.translate(_WITHOUT_DIGITS) == first.translate(_WITHOUT_DIGITS) * len(fields)


def first_in_time(positions: Sequence[bytes], *, descending: bool) -> list[bytes]:
    """Of the positions with a time, those that may come first in time: one with an offset, and one without."""
    first = max if descending else min
    spellings = max([_count_spellings(positions, *each) for each in _DIRECTIONS])
    if not spellings:
        return []
    if spellings == 1 and _kinds_of_times(first(positions)):
        return [first(positions)]
    alike: dict[frozenset[bool], list[bytes]] = {}
    for each in positions:
        alike.setdefault(_kinds_of_times(each), []).append(each)
    return [first(each, key=_with_times_respelled) for kinds, each in alike.items() if kinds]


def _kinds_of_times(position: bytes) -> frozenset[bool]:
    """For the times in a position, whether they have an offset."""
    return frozenset([bool(zone) for table, _ in _DIRECTIONS for _, zone in _TIME.findall(position.translate(table))])


def _count_spellings(positions: Sequence[bytes], table: bytes | None, separator: bytes) -> int:
    joined = separator.join([*positions, b""]).translate(table)
    return len({(len(it), it[10], zone) for it, zone in _TIME.findall(joined)}) if may_have_time(joined) else 0


def _with_times_respelled(position: bytes) -> bytes:
    for _ in _DIRECTIONS:  # the second inversion undoes the first
        position = _TIME.sub(lambda time: respelled(time[0][:-1].decode()).encode() + b"\x00", position)
        position = position.translate(INVERTED_BYTES)
    return position


def check_order_of_times(
    order_by: Sequence[str], positions: Sequence[bytes], value_at: Callable[[int], bytes], *, is_projected: bool
) -> None:
    """Raises InvalidRequest if two neighbors are in the wrong order. `value_at` returns the JSON of the nth record."""
    for table, separator in _DIRECTIONS:
        if _count_spellings(positions, table, separator) < 2:
            continue  # times of one spelling sort alike either way
        for number, pair in enumerate(pairwise(each.translate(table) + b"\x00" for each in positions)):
            if times := _times_out_of_order(*pair):
                _refuse_if_sorted_by(order_by, times, value_at(number), is_projected=is_projected)


def _times_out_of_order(first: bytes, second: bytes) -> tuple[str, str] | None:
    """The two times that decide between neighbors, if their strings may have the opposite order, in any direction."""
    for found in _TIME.finditer(first):
        other = _TIME.match(second, found.start())
        if other is None or first[: found.start()] != second[: found.start()]:
            return None
        if found[1] != other[1]:
            lower, higher = sorted([found[1].decode(), other[1].decode()])
            try:
                low, high = datetime.fromisoformat(lower), datetime.fromisoformat(higher)
            except ValueError:  # one is no time
                return None
            if (low.tzinfo is None) == (high.tzinfo is None):
                is_wrong = (low, respelled(lower)) > (high, respelled(higher))  # a datetime has no nanoseconds
            else:
                is_wrong = high.replace(tzinfo=high.tzinfo or UTC) - low.replace(tzinfo=low.tzinfo or UTC) < OFFSET_MAX
            return (found[1].decode(), other[1].decode()) if is_wrong else None
    return None


def _refuse_if_sorted_by(order_by: Sequence[str], times: tuple[str, str], value: bytes, *, is_projected: bool) -> None:
    """An index may have the times in a further field, which only breaks ties."""
    fields = [IndexField.parse(each[1:] if each.startswith(("-", "+")) else each) for each in order_by]
    paths = [each.path for each in fields if each.conversion is None]
    try:
        document = json.loads(value)
    except ValueError, RecursionError:
        return
    stored = {path: list(values_at(document, names_of(path))) for path in paths}
    holding = [path for path in paths if times[0] in stored[path]]
    left_out = [path for path in paths if is_projected and names_of(path)[0] not in document]
    if suspects := holding or left_out:
        message = (
            f"the times in {' or '.join(map(repr, suspects))} are sorted as text, which can put {times[0]} and "
            f"{times[1]} in the wrong order: sort by {suspects[-1]}:datetime, and add :zone=UTC if they have no offset"
        )
        raise InvalidRequest(Reason.QUERY_INVALID, message)
