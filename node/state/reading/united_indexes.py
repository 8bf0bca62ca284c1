"""Reads the indexes that serve the branches of an `$or` as one index, so that pages, counts and walks need not know.

A pair of that index is that of a branch, with the branch's number in one byte. Without an order the number comes
first, so one branch follows the other. With one, the pair begins with the fields of the order, and the number follows.
A record matches only at the first of its pairs, which its row tells. See
docs/reference/query-planning.md#or-queries-across-indexes.

A leader cannot narrow a branch on its own, because a skipped entry may be the first of a record that matches another
branch. The gateway therefore sends the narrow ranges too. For a record with one value in the field, only the entries
within them count. That depends only on the row, so leaders with and without arrays return the same pairs.
"""

import re
from bisect import bisect_right
from collections.abc import Iterable, Sequence
from operator import itemgetter
from typing import NamedTuple

from ringhold.core.language.indexes.index_values import COMPOUND
from ringhold.core.language.keys import prefix_end

from ..statemachine.query_spec import IndexBranch, Source
from ..storage.engine import EngineView, KeyRange, Row
from ..storage.keyspace import (
    AFTER_END,
    END,
    ESCAPED_FIELD_END,
    NOTHING,
    PREFIX_BYTES,
    Bounds,
    escape,
    escaped_fields,
    leading_fields,
)

UNITED_INDEX = "$or"
"""The name of the combined index. A query that unites indexes reads no stored one by this name."""

BRANCHES_MAX = 128
"""More than a filter can have, and less than a byte can number."""

_NAME = escape(UNITED_INDEX.encode())
_ZERO_IN_VALUE = b"\x00\xff"
_ZERO_IN_FIELD = b"\x00\xff\xff"
_FIELD_CONTENT = re.compile(rb"(?:[^\x00]++|\x00\xff\xff)*+")
_start_of = itemgetter(0)


def united_ranges(ranges_of_branches: Iterable[Sequence[Bounds]]) -> list[Bounds]:
    """The `Source.ranges` of the combined index, given the ranges of each branch."""
    numbered = [(bytes([number]), ranges) for number, ranges in enumerate(ranges_of_branches, 1)]
    return [Bounds(mark + start, mark + end) for mark, ranges in numbered for start, end in ranges] or [NOTHING]


class BranchOrder(NamedTuple):
    r"""Places the entries of a branch among those of the others. A *rest* is its own pair without the `leading` part.

    >>> order = BranchOrder(IndexBranch("by_name", []), mark=b"\x02", order_fields=1)
    >>> pair = order.pair_of(b"ann\x00\x01key")
    >>> pair, order.rest_at(pair)
    (b'ann\x00\xff\x01\x02\x00\x01key', b'ann\x00\x01key')
    """

    branch: IndexBranch
    mark: bytes
    order_fields: int

    def leading(self, own_pair: bytes) -> bytes:
        if not self.order_fields or not self.branch.is_compound:
            return b""
        return leading_fields(own_pair, self.branch.merged_fields)

    def pair_of(self, rest: bytes) -> bytes:
        if self.order_fields and not self.branch.is_compound:  # the value gets the form of a field
            value, end, key = rest.partition(END)
            return value.replace(_ZERO_IN_VALUE, _ZERO_IN_FIELD) + ESCAPED_FIELD_END + self.mark + end + key
        ordered = _first_fields(rest, self.order_fields)
        return ordered + self.mark + rest[len(ordered) :]

    def rest_at(self, position: bytes) -> bytes:
        """The first rest whose pair is at `position` or after it. The position may be any bytes."""
        if not self.branch.is_compound:
            return self._value_at(position)
        ordered = _first_fields(position, self.order_fields)
        if ordered == _first_fields(position, self.order_fields - 1):  # it differs from each pair before the mark
            return position
        after = position[len(ordered) :]
        if after.startswith(self.mark):
            return ordered + after[len(self.mark) :]
        return ordered if after < self.mark else prefix_end(ordered)

    def _value_at(self, position: bytes) -> bytes:
        content = _FIELD_CONTENT.match(position)
        assert content is not None, "it may be empty"
        value = content[0].replace(_ZERO_IN_FIELD, _ZERO_IN_VALUE)
        after, before_key = position[content.end() :], ESCAPED_FIELD_END + self.mark + END
        if after.startswith(before_key):
            return value + END + after[len(before_key) :]
        return value + (END if after < before_key else AFTER_END)


def _first_fields(rest: bytes, count: int) -> bytes:
    return leading_fields(COMPOUND + rest, count)[len(COMPOUND) :]


def united_pairs(entries: Sequence[bytes], source: Source) -> list[bytes]:
    """The pairs, without the key, at which the record with these index entries may match.

    They follow from its row alone. So all pages agree on them, whether or not their leaders read the narrow ranges.
    """
    by_name: dict[bytes, list[bytes]] = {}
    for entry in entries:
        name, _, own_pair = entry.partition(END)
        by_name.setdefault(name + END, []).append(own_pair)
    pairs = []
    for number, branch in enumerate(source.united, 1):
        if own_pairs := by_name.get(escape(branch.index.encode())):
            ranges = branch.ranges
            if branch.narrow_ranges is not None and _have_one_value(own_pairs, branch):
                ranges = branch.narrow_ranges
            order = BranchOrder(branch, bytes([number]), source.order_fields)
            pairs += [order.pair_of(each[len(order.leading(each)) :]) for each in own_pairs if _is_within(each, ranges)]
    return pairs


def _have_one_value(own_pairs: Sequence[bytes], branch: IndexBranch) -> bool:
    if len(own_pairs) == 1 or not branch.is_compound:
        return len(set(own_pairs)) == 1
    place = branch.narrowed_place
    return len({tuple(escaped_fields(each)[place : place + 1]) for each in own_pairs}) == 1


def _is_within(pair: bytes, ranges: Sequence[Bounds]) -> bool:
    after = bisect_right(ranges, pair, key=_start_of)
    return after > 0 and pair < ranges[after - 1].end


def read_as_one(view: EngineView, source: Source) -> EngineView:
    """A view that has the index of the source. Indexes that are united in an order are merged instead."""
    return UnitedView(view, source.united) if source.united and not source.order_fields else view


class UnitedView:
    """An EngineView whose `scan_keys` reads UNITED_INDEX. Each range lies within one branch."""

    def __init__(self, view: EngineView, branches: Sequence[IndexBranch]) -> None:
        self._view = view
        self._names = {_NAME + bytes([number]): escape(it.index.encode()) for number, it in enumerate(branches, 1)}

    def scan_keys(self, ranges: Sequence[KeyRange], *, limit: int, reverse: bool = False) -> list[list[bytes]]:
        skip = PREFIX_BYTES + len(_NAME) + 1
        begins = [start[:PREFIX_BYTES] + self._names[start[PREFIX_BYTES:skip]] for start, _ in ranges]
        own = [(begin + start[skip:], begin + end[skip:]) for begin, (start, end) in zip(begins, ranges, strict=True)]
        scans = self._view.scan_keys(own, limit=limit, reverse=reverse)
        found = zip(ranges, begins, scans, strict=True)
        return [keys and [start[:skip] + key[len(begin) :] for key in keys] for (start, _), begin, keys in found]

    def get(self, key: bytes) -> bytes | None:
        return self._view.get(key)

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        return self._view.get_many(keys)

    def scan(self, start: bytes, end: bytes, *, limit: int, reverse: bool = False, bytes_max: int = 0) -> list[Row]:
        return self._view.scan(start, end, limit=limit, reverse=reverse, bytes_max=bytes_max)

    def close(self) -> None:
        self._view.close()
