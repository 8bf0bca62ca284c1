"""Answers DeleteMatches: each call deletes the keys in its token if they still match, and finds those of the next one.

As in delete_range.py, the token determines the commands completely. So a repeated page finds their outcomes (P3), and
reports the same number.

The pages follow the order of the index, and a write can move the only matching entry of a record behind the position.
So a deletion that has taken several reads ends with a sweep (queries/sweep.py). If a rebuild replaces an index of
the query, the deletion begins again in the new index, where it finds only what is left.
"""

from collections.abc import Sequence
from functools import partial
from itertools import chain, repeat

from ...api._internal.access_rules import Permissions, Right
from ...api._internal.indexes.selections import SELECTION_LEVEL, check_whole_index
from ...api._internal.wire import page_token
from ...api.proto.ringhold.v1 import kv_pb2
from ...ring.hashing import partition_of
from ...ring.topology import Topology, group_of_partition
from ..statemachine.levels import not_enabled
from ..statemachine.query_spec import (
    QuerySpec,
    selected_entries,
)
from ..statemachine.stored_names import rebuilt_id_in, with_rebuilt_id
from ..storage.keyspace import AFTER_END, END, NOTHING
from .key_pages import TOKEN_KEY_BYTES_MAX, KeyPages, PendingKeys, Recheck
from .queries.coverage import Coverage, Reading
from .queries.index_query import index_page
from .queries.key_walk import is_walk, position_in, token_of
from .queries.planner import Planner
from .queries.plans import Plan
from .queries.sweep import Sweep, SweepPosition, common_prefixes


def affected_prefixes(user: Permissions | None, key_prefix: bytes) -> tuple[bytes, ...]:
    """The prefixes of the keys under `key_prefix` that the user may read."""
    return common_prefixes((b"",) if user is None else user.prefixes[Right.READ], key_prefix)


def is_one_value(spec: QuerySpec) -> bool:
    """Whether all matches have the same index value. Then they are in the order of their keys, and none can move."""
    start, end = spec.source.bounds
    return start.endswith(END) and end == start.removesuffix(END) + AFTER_END


def found_by(position: PendingKeys, spec: QuerySpec) -> list[tuple[bytes, ...]]:
    """The conditions as they were when the token was made, so that a repeated page has the same commands (P3)."""
    return list(map(with_rebuilt_id, spec.test.where, chain(position.rebuilt_ids, repeat(0))))


class MatchDeletes:
    """Deletes the records that index queries find."""

    def __init__(self, *, coverage: Coverage, planner: Planner, deletes: KeyPages) -> None:
        self._coverage = coverage
        self._planner = planner
        self._deletes = deletes

    async def delete_page(
        self, request: kv_pb2.DeleteMatchesRequest, topology: Topology, deadline: float, user: Permissions | None
    ) -> kv_pb2.DeleteMatchesResponse:
        """Raises as an index query. Raises Incomplete if the same request should be repeated."""
        if topology.feature_level < SELECTION_LEVEL:
            raise not_enabled(SELECTION_LEVEL, topology.feature_level)
        check_whole_index(request.query, request.whole_index)
        if request.key_prefix:
            self._coverage.limits.check_key(request.key_prefix)
        query = kv_pb2.GetByIndexRequest()
        query.CopyFrom(request.query)
        for option in ("descending", "page_token", "with_records", "allow_partial", "consistency", "explain"):
            query.ClearField(option)
        query.start_at = b""
        query.stored_format = query.shares = 0
        if request.dry_run and is_walk(request, topology):
            answer = partial(self._swept, request, deadline, user)
        else:
            answer = partial(self._page, request, query, topology, deadline, user)
        return await self._planner.run(query, topology, deadline, answer, user)

    async def _swept(
        self, request: kv_pb2.DeleteMatchesRequest, deadline: float, user: Permissions | None, plan: Plan
    ) -> kv_pb2.DeleteMatchesResponse:
        """The sweep alone, for a client that tests and deletes the records itself."""
        limits = self._coverage.limits
        checksum = page_token.query_checksum(
            plan.index_name, "sweep", *plan.identity(), [request.key_prefix], descending=False
        )
        start = SweepPosition(0, len(plan.groups))
        if request.page_token:
            start = position_in(request.page_token, checksum, SweepPosition)
        if len(start.last_key) > limits.key_bytes_max:
            raise page_token.invalid_token("the page token is damaged")
        await self._check_indexes(plan, plan.groups[:1], deadline)
        spec = plan.spec.with_limits(matches_max=limits.page_examined_max, examined_max=limits.page_examined_max)
        prefixes = affected_prefixes(user, request.key_prefix)
        sweep = Sweep(coverage=self._coverage, plan=plan._replace(spec=spec), prefixes=prefixes, deadline=deadline)
        keys, following = await sweep.next_keys(start)
        walked = kv_pb2.WalkedKeys(keys=keys)
        return kv_pb2.DeleteMatchesResponse(walked=walked, next_page_token=token_of(following, checksum))

    async def _check_indexes(self, plan: Plan, groups: Sequence[int], deadline: float) -> None:
        """Raises CatalogDiffers unless these groups have the indexes of the plan."""
        probe = plan.spec.with_source(bounds=NOTHING, ranges=()).with_limits(matches_max=1)
        await self._coverage.gather(groups, probe, Reading(), deadline)

    async def _page(
        self,
        request: kv_pb2.DeleteMatchesRequest,
        query: kv_pb2.GetByIndexRequest,
        topology: Topology,
        deadline: float,
        user: Permissions | None,
        plan: Plan,
    ) -> kv_pb2.DeleteMatchesResponse:
        spec, limits, prefixes = plan.spec, self._coverage.limits, affected_prefixes(user, request.key_prefix)
        spec = spec.with_limits(matches_max=limits.page_examined_max).with_test(
            where=[*spec.test.where, selected_entries(spec)], once=True
        )
        reader = Permissions("", {Right.READ: prefixes})
        find = partial(index_page, self._coverage, query, topology, deadline, reader)
        if request.dry_run:
            query.page_token, query.limit = request.page_token, limits.page_items_max
            page = await find(plan._replace(spec=spec))
            return kv_pb2.DeleteMatchesResponse(count=len(page.matches), next_page_token=page.next_page_token)
        checksum = page_token.query_checksum(
            plan.index_name, "delete", *plan.identity(), [request.key_prefix], descending=False
        )
        position = PendingKeys(b"", [], b"")
        if request.page_token:
            position = self._deletes.decode(request.page_token, checksum, lambda key: key.startswith(prefixes))
        count = await self._delete_pending(position, plan._replace(spec=spec), topology, deadline, user)
        rebuilt_ids = tuple(map(rebuilt_id_in, spec.test.where))
        is_first = not request.page_token or found_by(position, spec) != list(spec.test.where)
        if is_first:
            position = PendingKeys(b"", [], b"")
        # Every entry of a record must find it: one that is its first by now may lie behind the position.
        every_entry = spec.with_limits(bytes_max=TOKEN_KEY_BYTES_MAX).with_test(where=plan.spec.test.where, once=False)
        limit = Recheck.of(spec.test.where, spec.test.filter).keys_per_page(limits)
        keys: list[bytes] = []
        following, sweep = b"", position.sweep
        if position.following or is_first:
            query.page_token, query.limit = position.following, limit
            page = await find(plan._replace(spec=every_entry), identity=plan._replace(spec=spec).identity())
            keys, following = [match.key for match in page.matches], page.next_page_token
            # A page that skips the entries of other keys can consist of several reads.
            is_one_read = not position.following and b"" in prefixes
            sweep = None if following or is_one_read or is_one_value(spec) else SweepPosition(0, len(plan.groups))
        if sweep is not None and not keys:
            swept = plan._replace(
                spec=every_entry.with_limits(matches_max=limit, examined_max=limits.page_examined_max)
            )
            sweeping = Sweep(coverage=self._coverage, plan=swept, prefixes=prefixes, deadline=deadline)
            keys, sweep = await sweeping.next_keys(sweep)
        if not keys and not following and sweep is None:
            return kv_pb2.DeleteMatchesResponse(count=count)
        anchored = await self._deletes.anchored(keys, topology, deadline)
        pending = PendingKeys(self._deletes.new_request_id(), anchored, following, sweep, rebuilt_ids)
        return kv_pb2.DeleteMatchesResponse(count=count, next_page_token=pending.token(checksum))

    async def _delete_pending(
        self, position: PendingKeys, plan: Plan, topology: Topology, deadline: float, user: Permissions | None
    ) -> int:
        """Delete those keys of a token that still match, and return their number. Raises CatalogDiffers."""
        if not position.keys and position.sweep is None:
            return 0
        recheck = Recheck.of(found_by(position, plan.spec), plan.spec.test.filter)
        # Nothing is deleted or scanned unless the indexes still mean what they did when they found the keys.
        await self._check_indexes(plan, plan.groups[:1], deadline)
        count = await self._deletes.delete(position, recheck, topology, deadline, user) if position.keys else 0
        if plan.declared and count < len(position.keys):
            # A record may have lost its entry only because its partition has switched to a successor.
            groups = {group_of_partition(partition_of(key, topology.partitions)) for _, key in position.keys}
            await self._check_indexes(plan, sorted(groups), deadline)
        return count
