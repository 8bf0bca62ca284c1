"""Finds the first matches of an index query or a scan in many groups of one node, in the order of their pairs.

All groups are read in one engine view. Each group is scanned in small chunks, only as far as necessary: a page of 100
matches from 64 groups needs two matches of most groups.
"""

from collections.abc import Generator, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from types import MappingProxyType
from typing import NamedTuple, TypeAlias

from ..storage.checksums import Damaged, verify_checksum
from ..storage.engine import EngineView, KeyRange
from ..storage.keyspace import END, PREFIX_BYTES, Bounds, index_prefix, index_ranges, row_key, row_ranges, split_pair
from .expiry import ReadTime
from .merge import Match, NodeMatches, response_bytes, truncate_to_bytes

CHUNK_SPARE = 3
"""Rows read from each group beyond its share of the page. Fewer cause more additional scans, more are often unused."""

SCANS_PER_SLICE = 64
ROWS_PER_SLICE = 32
PAIRS_PER_SLICE = 512

GroupPair: TypeAlias = tuple[bytes, int]
"""(pair, its group)."""

ReadTimes: TypeAlias = Mapping[int, ReadTime]
"""The log times of a view, for those groups that have records with a TTL."""

NO_TTL: ReadTimes = MappingProxyType({})


class RowsDamaged(Exception):
    """The rows and index entries of a group contradict each other or are damaged. Nothing of the group was returned."""

    def __init__(self, group: int, reason: str) -> None:
        super().__init__(f"group {group}: {reason}")
        self.group = group
        self.reason = reason


@dataclass(frozen=True, slots=True)
class QuerySpec:
    """An index query or a scan: the first `limit` pairs within `bounds` (storage/keyspace.py).

    `index` is empty for a scan. With `count_only` the pairs are counted; see `count_in_slices`.
    """

    index: str
    bounds: Bounds
    descending: bool
    limit: int
    bytes_max: int
    with_records: bool
    count_only: bool = False

    def stored_ranges(self, groups: Sequence[int]) -> list[KeyRange]:
        """The range of stored keys in each group."""
        return index_ranges(groups, self.index, self.bounds) if self.index else row_ranges(groups, self.bounds)

    def pair_offset(self) -> int:
        """The position of the pair in a stored key."""
        return len(index_prefix(0, self.index)) if self.index else PREFIX_BYTES


class GroupCount(NamedTuple):
    """The number of pairs that were counted in a group. If there may be more, `last` is the last one of them."""

    group: int
    pairs: int
    last: bytes = b""


def query_in_slices(
    view: EngineView, groups: Sequence[int], spec: QuerySpec, times: ReadTimes = NO_TTL
) -> Generator[None, None, NodeMatches]:
    """Return the first matches of all groups together, and yield after each slice of a few milliseconds.

    Returns at most `spec.limit` matches and `spec.bytes_max` bytes, but at least one match. Rows are read in the same
    view as their index entries. Raises RowsDamaged, also if a match has no row, because both are always written
    together.
    """
    assert spec.limit > 0, "a query for nothing"
    found = yield from _first_pairs(view, groups, spec, times)
    wanted = found[: spec.limit]
    matches: list[Match] = []
    size = 0
    per_slice = ROWS_PER_SLICE if spec.with_records else PAIRS_PER_SLICE
    for start in range(0, len(wanted), per_slice):
        if start:
            yield
        some = _matches(view, wanted[start : start + per_slice], spec, times)
        matches += some
        size += response_bytes(some)
        if size > spec.bytes_max:
            matches = truncate_to_bytes(matches, spec.bytes_max)
            break
    return NodeMatches(matches, has_more=len(matches) < len(found))


def count_in_slices(
    view: EngineView, groups: Sequence[int], spec: QuerySpec, times: ReadTimes = NO_TTL
) -> Generator[None, None, list[GroupCount]]:
    """Count the pairs of one group after the other, and yield after each slice of a few milliseconds.

    Ends when `spec.limit` pairs were examined. The groups after that one have no count.
    """
    assert spec.limit > 0, "a count of nothing"
    skip = spec.pair_offset()
    counts: list[GroupCount] = []
    left = spec.limit
    for group, bounds in zip(groups, spec.stored_ranges(groups), strict=True):
        counted, rest = 0, bounds
        while True:
            chunk = min(left, PAIRS_PER_SLICE)
            (keys,) = view.scan_keys([rest], limit=chunk, reverse=spec.descending)
            counted += len((yield from _unexpired(view, group, keys, spec, times[group])) if group in times else keys)
            left -= len(keys)
            if len(keys) < chunk:
                break
            if not left:
                return [*counts, GroupCount(group, counted, keys[-1][skip:])]
            rest = _after(rest, keys[-1], spec)
            yield
        counts.append(GroupCount(group, counted))
        yield
    return counts


def _first_pairs(
    view: EngineView, groups: Sequence[int], spec: QuerySpec, times: ReadTimes
) -> Generator[None, None, list[GroupPair]]:
    """Return the first `spec.limit` + 1 pairs of all groups together, in order.

    A group is read further only while its next pair may be among them.
    """
    chunk = min(spec.limit + 1, -(-spec.limit // max(1, len(groups))) + CHUNK_SPARE)
    left = dict(zip(groups, spec.stored_ranges(groups), strict=True))
    skip = spec.pair_offset()
    found: list[GroupPair] = []
    while left:
        last_keys: dict[int, bytes] = {}  # of the groups that may have more
        for some in _slices_of(list(left)):
            scans = view.scan_keys([left[group] for group in some], limit=chunk, reverse=spec.descending)
            for group, keys in zip(some, scans, strict=True):
                live = (yield from _unexpired(view, group, keys, spec, times[group])) if group in times else keys
                found += [(key[skip:], group) for key in live]
                if len(keys) == chunk:
                    last_keys[group] = keys[-1]
            found.sort(reverse=spec.descending)
            del found[spec.limit + 1 :]
            if len(some) == SCANS_PER_SLICE:
                yield
        left = {
            group: _after(left[group], key, spec)
            for group, key in last_keys.items()
            if len(found) <= spec.limit or _precedes(key[skip:], found[-1][0], spec)
        }
        chunk = min(chunk * 2, spec.limit + 1)
    return found


def _unexpired(
    view: EngineView, group: int, keys: list[bytes], spec: QuerySpec, time: ReadTime
) -> Generator[None, None, list[bytes]]:
    """Return those stored keys whose records have not expired. Rows are read only while removals are behind."""
    if not time.has_expired_rows:
        return keys
    skip, with_records = spec.pair_offset(), replace(spec, with_records=True)
    live: list[bytes] = []
    for start in range(0, len(keys), ROWS_PER_SLICE):
        some = keys[start : start + ROWS_PER_SLICE]
        matches = _matches(view, [(key[skip:], group) for key in some], with_records, NO_TTL)
        live += [key for key, (_, row) in zip(some, matches, strict=True) if time.as_read(row) is not None]
        yield
    return live


def _slices_of(groups: Sequence[int]) -> Iterator[Sequence[int]]:
    return (groups[start : start + SCANS_PER_SLICE] for start in range(0, len(groups), SCANS_PER_SLICE))


def _after(bounds: KeyRange, key: bytes, spec: QuerySpec) -> KeyRange:
    """The rest of a range after a scan that ended with `key`."""
    start, end = bounds
    return (start, key) if spec.descending else (key + b"\x00", end)


def _precedes(pair: bytes, other: bytes, spec: QuerySpec) -> bool:
    return pair > other if spec.descending else pair < other


def _matches(view: EngineView, found: Sequence[GroupPair], spec: QuerySpec, times: ReadTimes) -> list[Match]:
    if spec.index:
        for pair, group in found:
            if END not in pair:
                raise RowsDamaged(group, f"an index entry can't be read: {pair!r} has no end")
    if not spec.with_records:
        return [(pair, b"") for pair, _ in found]
    stored = view.get_many([row_key(group, split_pair(pair)[1] if spec.index else pair) for pair, group in found])
    return [(pair, _row_of(pair, group, row, times)) for (pair, group), row in zip(found, stored, strict=True)]


def _row_of(pair: bytes, group: int, stored: bytes | None, times: ReadTimes) -> bytes:
    if stored is None:
        raise RowsDamaged(group, f"a match has no row: {pair!r}")
    try:
        row = verify_checksum(stored)
    except Damaged as error:
        raise RowsDamaged(group, f"a row that a query met is damaged: {error}") from error
    read = times[group].as_read(row) if group in times else row
    if read is None:
        raise RowsDamaged(group, f"an expired record has no expiry entry: {pair!r}")
    return read
