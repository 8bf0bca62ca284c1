"""Reads several ranges of a compound index as one, in the order of the fields after those in which they differ.

The pairs of such a query lack these leading fields, in its bounds and in its answer. So gateways merge and page them
like any others. See docs/internals/pages.md.
"""

from collections.abc import Sequence

from ...api._internal.slicing import Sliced
from ..storage.engine import EngineView
from ..storage.keyspace import Bounds, leading_fields
from .queries import GroupPair, first_pairs, range_work
from .query_spec import QuerySpec


def first_merged_pairs(
    view: EngineView, groups: Sequence[int], spec: QuerySpec
) -> Sliced[tuple[list[GroupPair], int, bytes]]:
    """`first_pairs` for a query with `merged_fields`. Each range is read only as far as it may still contribute."""
    found: list[GroupPair] = []
    examined = 0
    until = b""
    wanted = spec.source.bounds
    examined_max = max(1, spec.limits.examined_max // len(spec.source.ranges))
    for whole in spec.source.ranges:
        leading = leading_fields(whole.start, spec.source.merged_fields)
        end = min(whole.end, leading + wanted.end) if wanted.end else whole.end
        bounds = Bounds(max(whole.start, leading + wanted.start), end)
        if bounds.start >= bounds.end:
            continue
        part = spec.with_source(bounds=bounds, ranges=()).with_limits(examined_max=examined_max)
        pairs, read, stopped_at = yield from first_pairs(view, groups, part)
        examined += read
        # A record that has several of the leading values has the same pair in their ranges.
        merged = dict([*found, *((pair[len(leading) :], group) for pair, group in pairs)])
        if stopped_at:
            until = stopped_at[len(leading) :]
            wanted = _up_to(wanted, until, spec)
        found = sorted((each for each in merged.items() if _is_within(each[0], wanted)), reverse=spec.source.descending)
        if len(found) > spec.limits.matches_max:
            del found[spec.limits.matches_max + 1 :]
            until = b""
            wanted = _up_to(wanted, found[-1][0], spec)
        yield range_work(groups, read + len(found))
    return found, examined, until


def _up_to(bounds: Bounds, last: bytes, spec: QuerySpec) -> Bounds:
    return Bounds(last, bounds.end) if spec.source.descending else Bounds(bounds.start, last + b"\x00")


def _is_within(pair: bytes, bounds: Bounds) -> bool:
    return bounds.start <= pair and (not bounds.end or pair < bounds.end)
