"""Serves clients that merge pages themselves: this node answers for the partitions that it leads, and names them.

It asks no other node and repeats nothing. If a partition is in no share, the client asks a gateway for the page.
See docs/internals/pages.md.
"""

from collections.abc import Sequence
from functools import lru_cache
from typing import TypeVar

from ....api._internal.access_rules import Permissions, Right
from ....api._internal.indexes.selections import has_shares
from ....api._internal.wire.merge import Match
from ....api._internal.wire.stored_rows import STORED_FORMAT
from ....api.errors import InvalidRequest, Reason, error_for
from ....api.proto.ringhold.v1 import kv_pb2
from ....ring.topology import Topology, partition_of_group
from ...statemachine.encoding import without_derived
from ...statemachine.query_spec import (
    QuerySpec,
)
from ..leader.local_query import without
from ..records import is_stale
from .coverage import SHORT_PAGES_MAX, Coverage, PageRequest, PageResponse, node_spec

Response = TypeVar("Response", bound=PageResponse)

SHARES_LEVEL = 2
"""Then all nodes answer with shares, and accept the page tokens that clients make."""

SHORT_MERGES_MAX = 0.01
"""SHORT_PAGES_MAX for shares. A client's iterator fetches what a short page lacks, so nodes read a sixth less."""

SHARES_CACHED_MAX = 8
"""The partitions that a node leads seldom change."""


def offers_shares(request: PageRequest, topology: Topology, user: Permissions | None) -> bool:
    """Whether the caller may ask for shares. Raises InvalidRequest if it has asked for one that it can't have.

    Where a share ends would reveal keys that a restricted user may not read. A limit of requests would count a page
    once on each node.
    """
    is_free = user is None or (user.allows(Right.READ) and not user.requests_per_s_max)
    is_offered = is_free and request.stored_format > 0 and topology.feature_level >= SHARES_LEVEL
    if request.shares and (is_stale(request.consistency) or not is_offered or not has_shares(request)):
        raise InvalidRequest(Reason.QUERY_INVALID, "there are no shares of this page: ask without `shares`")
    return is_offered


async def fill_share(
    response: Response,
    coverage: Coverage,
    topology: Topology,
    spec: QuerySpec,
    nodes: int,
    checksum: bytes,
    deadline: float,
) -> Response:
    """Answer as one of `nodes` that the caller asks. Raises Overloaded, TimedOut, CatalogDiffers."""
    groups = coverage.local_queries.led(topology.partitions)
    own = spec
    if groups:
        short_max = SHORT_PAGES_MAX if spec.result.count_only else SHORT_MERGES_MAX
        own = node_spec(spec, len(groups), topology.partitions, min(nodes, topology.partitions), short_max)
    timeout_s = deadline - coverage.router.clock.now()
    try:
        found, refused, _, _, counts = await coverage.local_queries.query(groups, own, timeout_s)
    except TimeoutError as error:
        raise error_for(Reason.TIMED_OUT, "the share of the page was not read in time") from error
    share = response.share
    share.query_checksum = checksum
    response.topology_epoch = topology.epoch
    if counts or refused:
        # A node counts the groups with a lease before those that it has had to confirm.
        counted = [count.group for count in counts]
        groups = counted + without([*counted, *refused], groups)
        share.counts.extend([count.pairs for count in counts])
    share.MergeFrom(share_of(tuple(groups), spec.limits.bytes_max))
    if found.has_more:
        share.has_more = True
    if read_until := counts[-1].last if counts else found.read_until:
        share.read_until = read_until
    fill_stored(response.stored, found.matches, with_records=spec.result.with_records)
    if isinstance(response, kv_pb2.GetByIndexResponse) or spec.test.filter is not None:
        response.examined = found.examined
    return response


@lru_cache(maxsize=SHARES_CACHED_MAX)
def share_of(groups: tuple[int, ...], page_bytes_max: int) -> kv_pb2.PageShare:
    """What the shares of all queries have in common. Copying it is faster than adding one partition after the other."""
    return kv_pb2.PageShare(partitions=map(partition_of_group, groups), page_bytes_max=page_bytes_max)


def fill_stored(stored: kv_pb2.StoredMatches, matches: Sequence[Match], *, with_records: bool) -> None:
    """Pass matches on as they are stored, except for derived index entries."""
    stored.format = STORED_FORMAT
    if not matches:
        return
    stored.pairs.extend([pair for pair, _ in matches])
    if with_records:
        stored.rows.extend(without_derived([row for _, row in matches]))
