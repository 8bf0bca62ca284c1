"""Answers Aggregate: asks all leaders to add up their next records, and returns their parts. The caller merges those.

Unlike a count, an aggregate advances in all nodes at once. So its page token has the partitions that are done, and the
last key of each that is begun. It does not name the index: every plan covers a partition in the order of its keys.

Carrying the groups in the token would spare clients the merge, but admission would treat it as a large request and make
other queries wait.
"""

from collections.abc import Iterable, Sequence
from functools import partial
from typing import Self

import msgspec
from google.protobuf.message import DecodeError

from .....api._internal.aggregates.aggregations import check_sizes, decode_aggregation
from .....api._internal.filters.parsing import parse_filter
from .....api._internal.wire import page_token
from .....api._internal.wire.positions import position_in, token_of
from .....api.errors import Reason
from .....api.limits import KIB, Limits, too_large
from .....api.proto.ringhold.v1 import queries_pb2
from .....ring.access import Permissions
from .....ring.feature_levels import VALUES_LEVEL
from .....ring.topology import Topology, partition_of_group
from ....reading.queries import GroupCount
from ....statemachine.levels import check_notation_enabled, not_enabled
from ....statemachine.query_spec import AggregateSpec
from ...records import incomplete_error
from ..planning.criteria_planning import QueryPlan, check_criteria
from ..planning.partitions import Reading
from ..planning.planner import Planner
from .coverage import PAGES_GATHERED_MAX
from .pipeline import Pipeline

AGGREGATION_BYTES_MAX = 32 * KIB
"""More than the most fields have. It bounds what the cache of aggregations keeps."""


class Progress(msgspec.Struct, array_like=True):
    """`done` has a bit for each partition. `after` has the last key that was added, by group."""

    done: bytes = b""
    after: dict[int, bytes] = {}

    @classmethod
    def decode(cls, token: bytes, checksum: bytes, limits: Limits) -> Self:
        """Raises InvalidRequest."""
        progress = position_in(token, checksum, cls)
        if not all(0 < len(key) <= limits.key_bytes_max for key in progress.after.values()):
            raise page_token.damaged_token()
        return progress

    def left_of(self, groups: Sequence[int]) -> list[int]:
        """Those that are begun come first. So a node begins another only when it has none, and they stay few."""
        done = self.done
        partitions = zip(groups, map(partition_of_group, groups), strict=True)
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


def check_aggregation_lists(request: queries_pb2.AggregateRequest, _limits: Limits) -> None:
    """Refuses a list that is too long, without looping over it."""
    check_sizes(len(request.aggregation.group_by), len(request.aggregation.measures))


class Aggregates:
    def __init__(self, *, pipeline: Pipeline, planner: Planner) -> None:
        self._coverage = pipeline.coverage
        self._planner = planner
        self._routes = pipeline.routes

    async def page(
        self, request: queries_pb2.AggregateRequest, topology: Topology, deadline: float, user: Permissions | None
    ) -> queries_pb2.AggregateResponse:
        """Raises RECORD_NOT_AGGREGATABLE, and as `Planner.run_criteria` and `Coverage.gather`."""
        limits = self._coverage.limits
        criteria = request.criteria
        check_criteria(criteria, topology, limits)
        check_aggregation_lists(request, limits)
        if (size := request.aggregation.ByteSize()) > AGGREGATION_BYTES_MAX:
            raise too_large(Reason.QUERY_INVALID, "the aggregation", size, AGGREGATION_BYTES_MAX)
        encoded = request.aggregation.SerializeToString()
        aggregation = decode_aggregation(encoded)
        check_notation_enabled(aggregation, topology.feature_level)
        if aggregation.refuse_if is not None and topology.feature_level < VALUES_LEVEL:
            raise not_enabled(VALUES_LEVEL, topology.feature_level)
        wanted = parse_filter(criteria.filter or "{}")
        identity = [criteria.prefix, criteria.hash_tag, wanted.identity.encode(), encoded]
        checksum = page_token.query_checksum("", "aggregate", identity, descending=False)
        progress = Progress()
        if request.page_token:
            progress = Progress.decode(request.page_token, checksum, limits)
        aggregate = AggregateSpec(aggregation, criteria.prefix, criteria.hash_tag, progress.after)
        answer = partial(self._answer, aggregate, progress, checksum, deadline)
        return await self._planner.run_criteria(criteria, topology, deadline, user, answer)

    async def _answer(
        self, aggregate: AggregateSpec, progress: Progress, checksum: bytes, deadline: float, planned: QueryPlan
    ) -> queries_pb2.AggregateResponse:
        limits = self._coverage.limits
        left = progress.left_of(planned.plan.groups)
        if not left:
            raise page_token.damaged_token()
        # The ranges of the index include all matches. The leaders apply the rest of the criteria to keys and values.
        spec = (
            planned.plan.spec.with_limits(
                matches_max=limits.page_counted_max, bytes_max=max(1, limits.page_bytes_max // PAGES_GATHERED_MAX)
            )
            .with_test(where=(), once=False, key_prefixes=(), hash_tag=b"")
            .with_result(with_records=True, count_only=True, aggregate=aggregate)
        )
        gathered = await self._coverage.gather(left, spec, Reading(), deadline)
        response = queries_pb2.AggregateResponse(examined=0 if planned.hides_keys else gathered.examined)
        try:
            for answer in gathered.answers:
                ((_, part),) = answer.matches
                response.parts.add().MergeFromString(part)
        except (ValueError, DecodeError) as error:  # an answer that another node has sent
            raise incomplete_error(left) from error
        if len(gathered.counts) < len(gathered.answers):  # each valid answer says how far it has got
            raise incomplete_error(left)
        self._routes.add_read(has_tag=len(planned.plan.groups) == 1)
        reached = progress.advanced(gathered.counts.values())
        if reached.left_of(left):
            response.next_page_token = token_of(reached, checksum)
        return response
