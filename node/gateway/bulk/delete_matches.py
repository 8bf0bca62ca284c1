"""Answers DeleteMatches: each call deletes the keys in its token if they still match, and finds those of the next one.

As in delete_range.py, the token determines the commands completely. So a repeated page finds their outcomes (P3), and
reports the same number.

The pages follow the order of the index, and a write can move the only matching entry of a record behind the position.
So a deletion that has taken several reads ends with a walk (key_walk.py). If a rebuild replaces an index of
the query, the deletion begins again in the new index, where it finds only what is left.
"""

from collections.abc import Sequence
from itertools import chain, repeat

from msgspec.structs import replace

from ....api._internal.indexes.selections import check_whole_index
from ....api._internal.keys import common_prefixes
from ....api._internal.wire import page_token
from ....api.proto.ringhold.v1 import kv_pb2
from ....ring.access import Permissions, Right
from ....ring.feature_levels import SELECTION_LEVEL
from ....ring.hashing import partition_of
from ....ring.topology import Topology, group_of_partition
from ...query.execution.counts import can_move, counts_pages
from ...query.execution.index_pages import page_spec
from ...query.execution.key_walk import KeyWalk, is_walk
from ...query.execution.pipeline import Pipeline
from ...query.execution.pipeline_types import QueryContext, QuerySelection, plan_checksum
from ...query.execution.walk_positions import SweepPosition
from ...query.planning.partitions import Reading
from ...query.planning.planner import Planner
from ...query.planning.plans import Plan
from ...statemachine.levels import not_enabled
from ...statemachine.query_spec import QuerySpec, selected_entries
from ...statemachine.stored_names import rebuilt_id_in, with_rebuilt_id
from ...storage.keyspace import END, NOTHING
from .key_pages import KeyPages, PendingKeys, Recheck


def affected_prefixes(user: Permissions | None, key_prefix: bytes) -> tuple[bytes, ...]:
    """The prefixes of the keys under `key_prefix` that the user may read."""
    return common_prefixes((b"",) if user is None else user.prefixes[Right.READ], key_prefix)


def each_once(plan: Plan) -> Plan:
    """The plan in which a record matches only with its first entry. Its conditions alone select the records."""
    spec = plan.spec
    return plan._replace(spec=spec.with_test(where=[*spec.test.where, selected_entries(spec)], once=True))


def found_by(position: PendingKeys, spec: QuerySpec) -> list[tuple[bytes, ...]]:
    """The conditions as they were when the token was made, so that a repeated page has the same commands (P3)."""
    return list(map(with_rebuilt_id, spec.test.where, chain(position.rebuilt_ids, repeat(0))))


class MatchDeletes:
    """Deletes the records that index queries find."""

    def __init__(self, *, pipeline: Pipeline, planner: Planner, deletes: KeyPages) -> None:
        self._pipeline = pipeline
        self._scatter_gather = pipeline.scatter_gather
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
            self._scatter_gather.limits.check_key(request.key_prefix)
        query = request.query
        prefixes = affected_prefixes(user, request.key_prefix)
        context = QueryContext(topology, deadline, user, Reading())

        async def answer(plan: Plan) -> kv_pb2.DeleteMatchesResponse:
            if not prefixes:
                return kv_pb2.DeleteMatchesResponse()
            spec = plan.spec.with_test(key_prefixes=() if b"" in prefixes else prefixes)
            spec = spec.with_limits(matches_max=self._scatter_gather.limits.page_examined_max)
            selection = QuerySelection(plan._replace(spec=spec), bool(query.hash_tag), hides_keys=b"" not in prefixes)
            if not request.dry_run:
                return await self._page(request, selection, context)
            if is_walk(request, topology):
                return await self._walked(request, selection, context)
            return await self._counted(request, selection, context)

        return await self._planner.run_selection(query, topology, deadline, answer, user)

    async def _check_indexes(self, plan: Plan, groups: Sequence[int], deadline: float) -> None:
        """Raises CatalogDiffers unless these groups have the indexes of the plan."""
        probe = plan.spec.with_source(bounds=NOTHING, ranges=()).with_limits(matches_max=1)
        await self._scatter_gather.gather(groups, probe, Reading(), deadline)

    async def _walked(
        self, request: kv_pb2.DeleteMatchesRequest, selection: QuerySelection, context: QueryContext
    ) -> kv_pb2.DeleteMatchesResponse:
        """The walk alone, for a client that tests and deletes the records itself."""
        checksum = plan_checksum(selection.plan, "walk", request.key_prefix)
        keys, token = await self._pipeline.walk(selection, context, request.page_token, checksum)
        return kv_pb2.DeleteMatchesResponse(walked=kv_pb2.WalkedKeys(keys=keys), next_page_token=token)

    async def _counted(
        self, request: kv_pb2.DeleteMatchesRequest, selection: QuerySelection, context: QueryContext
    ) -> kv_pb2.DeleteMatchesResponse:
        plan, token = each_once(selection.plan), request.page_token
        checksum = plan_checksum(plan, "count", request.key_prefix)
        if counts_pages(selection, context.topology, token, checksum):
            checksum = plan_checksum(plan, request.query.WhichOneof("match") or "")
            spec = page_spec(plan, self._scatter_gather.limits.page_items_max, token, checksum)
            page = (await self._pipeline.page(selection, spec, context)).page
            return kv_pb2.DeleteMatchesResponse(
                count=len(page.matches),
                next_page_token=page_token.after_page(page, checksum),
                inexact=can_move(plan.spec) and (page.more or bool(token) or selection.hides_keys),
            )
        counted = replace(selection, plan=plan, hides_keys=not context.sees_all)
        found = await self._pipeline.count(counted, context, token, checksum)
        return kv_pb2.DeleteMatchesResponse(
            count=found.count, next_page_token=found.count_token, inexact=found.is_inexact
        )

    async def _page(
        self, request: kv_pb2.DeleteMatchesRequest, selection: QuerySelection, context: QueryContext
    ) -> kv_pb2.DeleteMatchesResponse:
        plan, topology, deadline = selection.plan, context.topology, context.deadline
        rechecked = each_once(plan)
        test = rechecked.spec.test
        checksum = plan_checksum(plan, "delete", request.key_prefix)
        position = beginning = PendingKeys(b"", [], b"")
        if request.page_token:
            prefixes = test.key_prefixes or b""
            position = self._deletes.decode(request.page_token, checksum, lambda key: key.startswith(prefixes))
        count = await self._delete_pending(position, rechecked, topology, deadline, context.user)
        if found_by(position, rechecked.spec) != list(test.where):
            position = beginning
        limits = Recheck.of(test.where, test.filter).page_limits(self._scatter_gather.limits)
        keys: list[bytes] = []
        following, sweep = b"", position.sweep
        if position.following or position is beginning:
            # Every entry of a record must find it: one that is its first by now may lie behind the position.
            of_pages = plan_checksum(rechecked, request.query.WhichOneof("match") or "")
            spec = replace(page_spec(plan, limits.matches_max, position.following, of_pages), limits=limits)
            page = (await self._pipeline.page(selection, spec, context)).page
            keys = [pair.partition(END)[2] for pair, _ in page.matches]
            following = page_token.after_page(page, of_pages)
            # A page that skips the entries of other keys can consist of several reads.
            is_one_read = not position.following and not selection.hides_keys
            can_have_missed = not is_one_read and plan.spec.source.before_keys is None
            sweep = SweepPosition(0, len(plan.groups)) if can_have_missed and not following else None
        if sweep is not None and not keys:
            walk = KeyWalk(scatter_gather=self._scatter_gather, selection=selection, deadline=deadline, limits=limits)
            keys, reached = await walk.next_keys(sweep.as_walk(walk.prefixes))
            sweep = None if reached is None else SweepPosition.of(reached, walk.prefixes)
        if not keys and not following and sweep is None:
            return kv_pb2.DeleteMatchesResponse(count=count)
        anchored = await self._deletes.anchored(keys, topology, deadline)
        rebuilt_ids = tuple(map(rebuilt_id_in, test.where))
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
