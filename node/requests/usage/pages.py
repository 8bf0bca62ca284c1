"""The leader's side of a count: it sums the next rows of each partition by prefix, in one slice for each (P8)."""

from ringhold.api.errors import InvalidRequest, RingholdError
from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Reply, Request, UsagePage, UsageReply, UsageRequest
from ringhold.ring.topology import SYSTEM_GROUP

from ...base.runtime.event_loop import next_slice
from ...cluster.replication.groups import Groups
from ...cluster.replication.pending import only_copy_damaged
from ...cluster.replication.replicas import ReplicaSet
from ...state.statemachine.encoding import ROW_HEAD_BYTES, split_expiry
from ...state.statemachine.sizes import sizes_of
from ...state.storage.checksums import Damaged, verify_checksum
from ...state.storage.keyspace import PREFIX_BYTES, Bounds, keys_with_prefix, row_ranges
from ..query.leader.local_query import LocalQueries
from .tree import PREFIX_OVERHEAD_BYTES, Levels

GROUPS_PER_REQUEST_MAX = 32

PAGE_ROWS_MAX = 512
PAGE_BYTES_MAX = 256 * KIB
"""What one slice reads. The bytes also bound the index entries that it counts."""

PAGE_PREFIX_BYTES_MAX = 128 * KIB
"""The memory that the prefixes of a page take on the gateway."""


class UsagePages:
    """Counts in the groups that this node leads."""

    def __init__(self, *, groups: Groups, replica_set: ReplicaSet, local_queries: LocalQueries) -> None:
        self._groups = groups
        self._replica_set = replica_set
        self._local_queries = local_queries

    async def serve(self, request: Request) -> Reply:
        return Reply(usage=await self.read(request.usage))

    async def read(self, request: UsageRequest) -> UsageReply:
        """A page of each group that this node can answer for. Raises DataLoss, and RingholdError if it is invalid."""
        levels = levels_in(request)
        reply = UsageReply()
        for group, start in zip(request.groups, request.starts, strict=True):
            await next_slice()
            if not await self._local_queries.readable([group]):
                continue
            try:
                reply.pages.append(self._page(group, start, levels, request))
            except Damaged as error:
                if not self._replica_set.rebuild_from_peers(group, f"a row that was counted is damaged: {error}"):
                    raise only_copy_damaged(group, error) from error
        reply.leader_hints.extend([self._groups.leader_hint(group)[0] or "" for group in request.groups])
        return reply

    def _page(self, group: int, first_key: bytes, levels: Levels, request: UsageRequest) -> UsagePage:
        """Sum the next rows of a group by prefix. Raises Damaged."""
        scope = keys_with_prefix(request.scope)
        ((start, end),) = row_ranges([group], Bounds(max(first_key, scope.start), scope.end))
        engine = self._replica_set.engine
        rows = engine.scan(start, end, limit=PAGE_ROWS_MAX, bytes_max=PAGE_BYTES_MAX) if start < end else []
        is_cut = len(rows) == PAGE_ROWS_MAX or sum(len(stored) for _, stored in rows) >= PAGE_BYTES_MAX
        page = UsagePage(group=group, next_key=rows[-1][0][PREFIX_BYTES:] + b"\x00" if is_cut else b"")
        time = self._groups.read_times([group]).get(group)
        room = min(request.prefix_bytes_max, PAGE_PREFIX_BYTES_MAX)
        totals: dict[bytes, list[int]] = {}
        for stored_key, stored in rows:
            key = stored_key[PREFIX_BYTES:]
            payload = verify_checksum(stored)
            if time is not None and time.as_read(key, payload) is None:
                continue
            prefix = levels.deepest(key)
            if (sums := totals.get(prefix)) is None:
                if totals and room <= 0:
                    page.next_key = key
                    break
                room -= len(prefix) + PREFIX_OVERHEAD_BYTES
                sums = totals[prefix] = [0, 0, 0]  # records, their bytes, and index bytes
            record_bytes, index_bytes = sizes_of(len(key), split_expiry(payload)[0][ROW_HEAD_BYTES:])
            sums[0] += 1
            sums[1] += record_bytes
            sums[2] += index_bytes
        page.prefixes.extend(totals)
        page.totals.extend([number for sums in totals.values() for number in sums])
        return page


def levels_in(request: UsageRequest) -> Levels:
    """The levels of the requested tree. Raises RingholdError for a request that no gateway sends."""
    groups = request.groups
    if not len(groups) == len(request.starts) <= GROUPS_PER_REQUEST_MAX or SYSTEM_GROUP in groups:
        raise RingholdError("UNKNOWN_REQUEST", "the count has invalid groups")
    if not request.scope.startswith(request.root):
        raise RingholdError("UNKNOWN_REQUEST", "the count has keys outside of its tree")
    try:
        return Levels(root=request.root, separators=request.separators, depth=request.depth)
    except InvalidRequest as error:
        raise RingholdError("UNKNOWN_REQUEST", error.message) from error
