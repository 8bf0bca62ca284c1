"""Reads the index of a plan through a *rival*: other ranges of entries, in which each match has one too.

`ShortcutView` presents the planned index with only the records that the rival has. The others can't match, so a page,
a count, a sort or an aggregate gets the same result from it, at the same positions. `Entries` measures and lists
ranges. query/leader/way_choice.py decides whether to take a shortcut. See docs/internals/query-execution.md.
"""

from bisect import bisect_left
from collections.abc import Sequence
from heapq import merge
from itertools import batched
from math import ceil

from ringhold.api.limits import MIB
from ringhold.core.language.keys import prefix_end
from ringhold.core.language.slicing import Sliced, per_slice
from ringhold.core.wire.hash_tags import has_hash_tag

from ..statemachine.encoding import ROW_HEAD_BYTES, split_indexes
from ..statemachine.query_spec import QuerySpec
from ..storage.engine import EngineView, KeyRange, Row
from ..storage.keyspace import END, PREFIX_BYTES, Bounds, Kind, escape, index_ranges, prefix, row_key
from .queries import (
    LOOKUP_WORK,
    PAIR_WORK,
    ROWS_PER_READ,
    SEEK_WORK,
    TESTED_BYTES_PER_PAGE_MAX,
    RowsDamaged,
    verified_row,
)

SEEK_COST = 1 / 2
SKIPPED_COST = 1 / 8
"""A *cost* is in records that are read and tested. These are those of a seek, and of skipping an entry by its key."""

KEY_BYTES_PER_COST = 256
"""Longer keys cost more than one record, so that a limit on the cost also limits the memory (P12)."""

KEPT_BYTES_MAX = MIB
"""The rows that were read for their entries are kept up to this size. Further ones are read again for their test."""

LISTED_BYTES_MAX = 4 * MIB
"""A shortcut is given up if its records have more bytes of entries in the planned index (P12)."""


class Entries:
    """The entries in some ranges of an index, which are scanned only as far as a caller asks, and then kept.

    `keys` has for each group the keys of their records, as far as these have the query's prefix and hash tag.
    """

    def __init__(
        self,
        *,
        view: EngineView,
        index: str,
        ranges: Sequence[Bounds],
        key_prefix: bytes,
        hash_tag: bytes,
        descending: bool,
    ) -> None:
        self.index = index
        self.ranges = ranges
        self.keys: dict[int, list[bytes]] = {}
        self._view = view
        self._key_prefix = key_prefix
        self._hash_tag = hash_tag
        self._descending = descending
        self._pair_at = PREFIX_BYTES + len(escape(index.encode()))
        self._costs: dict[int, float] = {}
        self._unread: dict[int, list[KeyRange]] = {}

    def cost(self, groups: Sequence[int]) -> float:
        """The cost of reading the records of the entries that were scanned so far in these groups."""
        return SEEK_COST * len(self.ranges) * len(groups) + sum([self._costs.get(group, 0) for group in groups])

    def has_ended(self, group: int) -> bool:
        return group in self._unread and not self._unread[group]

    def ends_within(self, groups: Sequence[int], cost_max: float) -> Sliced[bool]:
        """Scan on until these groups have no further entries, or cost more. Raises RowsDamaged."""
        if self.cost(groups) > cost_max:
            return False
        if new := [group for group in groups if group not in self._unread]:
            yield from self._begin(new)
        while (left := cost_max - self.cost(groups)) >= 0:
            unread = [(group, each) for group in groups for each in self._unread[group]]
            if not unread:
                return True
            chunk = min(ceil(left / len(unread)) + 1, per_slice(PAIR_WORK))
            self._unread |= {group: [] for group in groups}
            for some in batched(unread, per_slice(SEEK_WORK + chunk * PAIR_WORK), strict=False):
                scans = self._view.scan_keys([each for _, each in some], limit=chunk, reverse=self._descending)
                for (group, (start, end)), stored in zip(some, scans, strict=True):
                    if stored:
                        self._add(group, stored)
                    if len(stored) == chunk:
                        rest = (start, stored[-1]) if self._descending else (stored[-1] + b"\x00", end)
                        self._unread[group].append(rest)
                yield len(some) * SEEK_WORK + sum(map(len, scans)) * PAIR_WORK
        return False

    def _begin(self, groups: Sequence[int]) -> Sliced[None]:
        self._unread |= {group: [] for group in groups}
        for bounds in self.ranges:
            for group, stored in zip(groups, index_ranges(groups, self.index, bounds), strict=True):
                self._unread[group].append(stored)
            yield PAIR_WORK * len(groups)

    def _add(self, group: int, stored: list[bytes]) -> None:
        pair_at, key_prefix, tag = self._pair_at, self._key_prefix, self._hash_tag
        keys = [each[pair_at:].partition(END)[2] for each in stored]
        if not all(keys):
            raise RowsDamaged(group, "an index entry can't be read: it has no key")
        keys = [key for key in keys if key.startswith(key_prefix) and (not tag or has_hash_tag(key, tag))]
        self.keys.setdefault(group, []).extend(keys)
        cost = max(len(keys), sum(map(len, keys)) / KEY_BYTES_PER_COST) + SKIPPED_COST * (len(stored) - len(keys))
        self._costs[group] = self._costs.get(group, 0) + cost


class ShortcutView:
    """An EngineView that counts the `rows` and `entries` that are read, and can read the plan through a rival.

    `value` is the index value that all matches have, escaped and ended, or empty if they may differ. With one, the
    place of a record in the planned index follows from its key. Otherwise only its row tells it.
    """

    def __init__(self, *, view: EngineView, spec: QuerySpec, value: bytes, key_prefix: bytes) -> None:
        self.rows = self.entries = 0
        self._view = view
        self._spec = spec
        self._value = value
        self._key_prefix = key_prefix
        self._listed: list[bytes] | None = None  # the stored keys that stand for the planned index, in order
        self._followed: bytes | None = None  # the name and the value of the entries that stand for it
        self._kept: dict[bytes, bytes] = {}
        self._kept_bytes = 0

    def read_whole(self) -> None:
        """From now on, present the indexes as they are."""
        self._listed = self._followed = None

    def follow(self, rival: Entries) -> None:
        """From now on, scan a rival of one value in place of the plan. Both are in the order of keys."""
        assert self._value, "the places of the records are unknown"
        ((start, _),) = rival.ranges
        self._listed, self._followed = None, escape(rival.index.encode()) + start[: start.index(END) + len(END)]

    def list_records(self, rivals: Sequence[Entries], groups: Sequence[int]) -> Sliced[bool]:
        """From now on, present only the records of rivals that have ended in the groups. False if they are too large.

        Raises RowsDamaged.
        """
        names = tuple({escape(each.index.encode()) for each in self._spec.source.by_index()})
        # A sort fails beyond its limits, so it must get only those records that the plan has too. Their rows tell.
        value = self._value if self._spec.result.sorting is None else b""
        listed: list[bytes] = []
        read_bytes = listed_bytes = 0
        for group in sorted(groups):
            keys = list(dict.fromkeys([key for each in rivals for key in each.keys.get(group, ())]))
            begin = prefix(Kind.INDEX, group)
            runs: list[list[bytes]] = []  # one sort of all could not pause
            for some in batched(keys, per_slice(PAIR_WORK if value else LOOKUP_WORK), strict=False):
                if value:
                    before = begin + names[0] + value
                    runs.append(sorted([before + key for key in some]))
                    yield PAIR_WORK * len(some)
                else:
                    entries, size = yield from self._entries_in_rows(group, some, names)
                    runs.append(sorted({begin + each for each in entries}))
                    read_bytes += size
                listed_bytes += sum(map(len, runs[-1]))
                if read_bytes > TESTED_BYTES_PER_PAGE_MAX or listed_bytes > LISTED_BYTES_MAX:
                    return False
            for merged in batched(merge(*runs), per_slice(PAIR_WORK), strict=False) if len(runs) > 1 else runs:
                listed += merged
                yield PAIR_WORK * len(merged)
        self._listed, self._followed = listed, None
        return True

    def _entries_in_rows(
        self, group: int, keys: Sequence[bytes], names: tuple[bytes, ...]
    ) -> Sliced[tuple[list[bytes], int]]:
        """The entries of some records in the named indexes, each followed by its key, and the size of their rows."""
        if self._spec.announce is not None:
            yield from self._spec.announce([row_key(group, key) for key in keys])
        entries: list[bytes] = []
        size = 0
        for some in batched(keys, ROWS_PER_READ, strict=False):
            work = LOOKUP_WORK // 2 * len(some)
            for key, stored in zip(some, self.get_many([row_key(group, key) for key in some]), strict=True):
                row = verified_row(group, stored)
                try:
                    entries += [each + key for each in split_indexes(row[ROW_HEAD_BYTES:]) if each.startswith(names)]
                except ValueError as error:
                    raise RowsDamaged(group, f"the index entries of a row can't be read: {error}") from error
                self._keep(row_key(group, key), stored or b"")
                size += len(row)
                work += len(row)
            yield work
        return entries, size

    def _keep(self, key: bytes, stored: bytes) -> None:
        if self._kept_bytes + len(stored) <= KEPT_BYTES_MAX:
            self._kept[key] = stored
            self._kept_bytes += len(stored)

    def scan_keys(self, ranges: Sequence[KeyRange], *, limit: int, reverse: bool = False) -> list[list[bytes]]:
        scans = self._scan_presented(ranges, limit, reverse)
        self.entries += sum(map(len, scans))
        return scans

    def _scan_presented(self, ranges: Sequence[KeyRange], limit: int, reverse: bool) -> list[list[bytes]]:
        if self._followed is not None:
            return self._scan_followed(self._followed, ranges, limit, reverse)
        if (listed := self._listed) is None:
            return self._view.scan_keys(ranges, limit=limit, reverse=reverse)
        spans = [(bisect_left(listed, start), bisect_left(listed, end)) for start, end in ranges]
        if reverse:
            return [listed[max(first, last - limit) : last][::-1] for first, last in spans]
        return [listed[first : min(last, first + limit)] for first, last in spans]

    def _scan_followed(
        self, followed: bytes, ranges: Sequence[KeyRange], limit: int, reverse: bool
    ) -> list[list[bytes]]:
        """Scan the same keys under the rival's value. It may have keys without the prefix, which the plan lacks."""
        planned = escape(self._spec.source.index.encode()) + self._value
        begins = [start[:PREFIX_BYTES] for start, _ in ranges]
        own = [
            moved(Bounds(*each), begin + planned, begin + followed, self._key_prefix)
            for each, begin in zip(ranges, begins, strict=True)
        ]
        key_at = PREFIX_BYTES + len(followed)
        scans = self._view.scan_keys(own, limit=limit, reverse=reverse)
        return [[begin + planned + each[key_at:] for each in keys] for begin, keys in zip(begins, scans, strict=True)]

    def get(self, key: bytes) -> bytes | None:
        return self._view.get(key)

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        if self._kept and all(map(self._kept.__contains__, keys)):
            return [self._kept[key] for key in keys]
        self.rows += len(keys)
        return self._view.get_many(keys)

    def scan(self, start: bytes, end: bytes, *, limit: int, reverse: bool = False, bytes_max: int = 0) -> list[Row]:
        rows = self._view.scan(start, end, limit=limit, reverse=reverse, bytes_max=bytes_max)
        self.rows += len(rows)
        return rows

    def close(self) -> None:
        self._view.close()


def moved(bounds: Bounds, value: bytes, other: bytes, key_prefix: bytes) -> Bounds:
    r"""The entries of the `other` value whose keys have the prefix, and would be within `bounds` under `value`.

    >>> moved(Bounds(b"a\x00\x01k5", b"a\x00\x02"), b"a\x00\x01", b"bb\x00\x01", b"k")
    Bounds(start=b'bb\x00\x01k5', end=b'bb\x00\x01l')
    >>> moved(Bounds(b"z", b"a\x00\x02"), b"a\x00\x01", b"bb\x00\x01", b"")
    Bounds(start=b'bb\x00\x01', end=b'bb\x00\x01')
    """
    start = max(bounds.start, value + key_prefix)
    end = min(bounds.end, prefix_end(value + key_prefix))
    if start >= end:
        return Bounds(other, other)
    # Both values end with END. An `end` after all keys differs from the value in the last byte of that.
    shared = len(value) - 1
    return Bounds(other[:-1] + start[shared:], other[:-1] + end[shared:])
