"""Asks all leaders to add up their next records, for an aggregate or for a count that scans with a filter.

All nodes advance at once, so a page token has the partitions that are done, and the last key of each that is begun. It
does not name the index: every plan covers a partition in the order of its keys.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple, Self

import msgspec
from google.protobuf.message import DecodeError

from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1.aggregates_pb2 import AggregatePart
from ringhold.core.wire import page_token
from ringhold.core.wire.positions import position_in
from ringhold.node.state.reading.pair_counts import GroupCount
from ringhold.node.state.statemachine.query_spec import AggregateSpec
from ringhold.ring.topology import partition_of_group

from ...router.records import incomplete_error
from ..planning.plans import Plan, Reading
from .scatter_gather import PAGES_GATHERED_MAX, GatheredPage, ScatterGather


class Progress(msgspec.Struct, array_like=True):
    """The content of a page token: a bit in `done` per finished partition, and the last key of each begun group."""

    done: bytes = b""
    after: dict[int, bytes] = {}

    @classmethod
    def decode(cls, token: bytes, checksum: bytes, limits: Limits) -> Self:
        """Decode a page token. Raises InvalidRequest."""
        progress = position_in(token, checksum, cls)
        if not all(0 < len(key) <= limits.key_bytes_max for key in progress.after.values()):
            raise page_token.damaged_token()
        return progress

    def left_of(self, groups: Sequence[int]) -> list[int]:
        """The unfinished groups, the begun ones first. A node thus finishes one before the next, and few are open."""
        done = self.done
        partitions = zip(groups, map(partition_of_group, groups), strict=True)
        # Partition p has bit p % 8 of byte p // 8.
        left = [group for group, each in partitions if each // 8 >= len(done) or not done[each // 8] >> each % 8 & 1]
        return sorted(left, key=lambda group: group not in self.after)

    def advanced(self, counts: Iterable[GroupCount]) -> "Progress":
        done = bytearray(self.done)
        after = dict(self.after)
        for count in counts:
            if count.last:
                after[count.group] = count.last
                continue
            after.pop(count.group, None)
            byte, bit = divmod(partition_of_group(count.group), 8)
            done += bytes(max(0, byte + 1 - len(done)))
            done[byte] |= 1 << bit
        return Progress(bytes(done), after)


class Subtotals(NamedTuple):
    """One page of an aggregate: a part from each node that has answered. `progress` is None on the last page."""

    parts: list[AggregatePart]
    progress: Progress | None
    gathered: GatheredPage


async def next_subtotals(
    scatter_gather: ScatterGather,
    plan: Plan,
    aggregate: AggregateSpec,
    progress: Progress,
    reading: Reading,
    deadline: float,
) -> Subtotals:
    """Gather the next page. Raises InvalidRequest, RECORD_NOT_AGGREGATABLE, and as `ScatterGather.gather`."""
    limits = scatter_gather.limits
    left = progress.left_of(plan.groups)
    if not left:
        raise page_token.damaged_token()
    # The ranges of the index include all matches. The leaders apply the rest of the criteria to keys and values.
    spec = (
        plan.spec.with_limits(
            matches_max=limits.page_counted_max, bytes_max=max(1, limits.page_bytes_max // PAGES_GATHERED_MAX)
        )
        .with_test(where=(), once=False, key_prefixes=(), hash_tag=b"")
        .with_result(with_records=True, count_only=True, aggregate=aggregate)
    )
    gathered = await scatter_gather.gather(left, spec, reading, deadline)
    parts = []
    try:
        for answer in gathered.answers:
            ((_, part),) = answer.matches
            parts.append(AggregatePart.FromString(part))
    except (ValueError, DecodeError) as error:  # an answer that another node has sent
        raise incomplete_error(left) from error
    if len(gathered.counts) < len(gathered.answers):  # each valid answer says how far it has got
        raise incomplete_error(left)
    skipped = [GroupCount(group, 0) for group in gathered.missing]  # with `allow_partial`
    reached = progress.advanced([*gathered.counts.values(), *skipped])
    return Subtotals(parts, reached if reached.left_of(left) else None, gathered)
