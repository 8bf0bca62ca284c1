"""Finds times that a query has sorted as text, where that is not their order in time.

"13:00+02:00" is before "12:00Z", and "12:00:00Z" before "12:00:00.5Z", but neither as text. The search reads the
*positions* of a page, which have the encoded sort values (index_values.py), so that no record is parsed for it.
"""

import json
import re
from collections.abc import Callable, Sequence
from datetime import datetime
from itertools import pairwise

from ringhold.api.errors import InvalidRequest, Reason

from ..values.paths import names_of, values_at
from .index_fields import IndexField
from .index_values import INVERTED_BYTES

_HINT = re.compile(rb"-[0-9]{2}[T ][0-9]{2}:")
_TIME = re.compile(rb"(?<![ -~])([0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9:.]{5,18}+(Z|[-+][0-9:]{2,5}|))\x00")
"""A whole field that is a time, and its offset. A zero byte ends the field."""


def may_have_time(text: bytes) -> bool:
    return _HINT.search(text) is not None


def check_order_of_times(
    order_by: Sequence[str], positions: Sequence[bytes], value_at: Callable[[int], bytes], *, is_projected: bool
) -> None:
    """Raises InvalidRequest if two neighbors are in the wrong order. `value_at` returns the JSON of the nth record."""
    # A field that runs against the others is inverted. Its separator becomes a zero byte again.
    for table, separator in ((None, b"\x00"), (INVERTED_BYTES, b"\xff")):
        joined = separator.join([*positions, b""]).translate(table)
        if not may_have_time(joined) or len({(len(it), it[10], zone) for it, zone in _TIME.findall(joined)}) < 2:
            continue  # times of one spelling sort alike either way
        for number, pair in enumerate(pairwise(each.translate(table) + b"\x00" for each in positions)):
            if times := _times_out_of_order(*pair):
                _refuse_if_sorted_by(order_by, times, value_at(number), is_projected=is_projected)


def _times_out_of_order(first: bytes, second: bytes) -> tuple[str, str] | None:
    """The two times that decide between neighbors, if their strings have the opposite order. Any direction will do."""
    for found in _TIME.finditer(first):
        other = _TIME.match(second, found.start())
        if other is None or first[: found.start()] != second[: found.start()]:
            return None
        if found[1] != other[1]:
            lower, higher = sorted([found[1].decode(), other[1].decode()])
            try:
                is_wrong = datetime.fromisoformat(lower) > datetime.fromisoformat(higher)
            except ValueError, TypeError:  # one is no time, or only one has an offset
                return None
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
            f"the times in {' or '.join(map(repr, suspects))} are sorted as text, which puts {times[0]} and {times[1]} "
            f"in the wrong order: sort by {suspects[-1]}:datetime, and add :zone=UTC if they have no offset"
        )
        raise InvalidRequest(Reason.QUERY_INVALID, message)
