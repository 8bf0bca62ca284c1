"""Serves DeleteMatches, which deletes the records that an index query finds, one page per call.

Each call deletes the keys in its page token, if they still match, and puts the next keys into the next token. The token
determines the commands completely, so a repeated page finds their outcomes and reports the same count (P3).

Keys are found in two phases. The first follows the order of the index, where a write can move a record behind the
position. So if that phase took several reads, a *sweep* in the order of keys (key_walk.py) finds what it has missed.
If a rebuild replaces an index of the query, the deletion starts over in the new index, which has only what is left.
"""

from collections.abc import Sequence
from itertools import chain, repeat

from msgspec.structs import replace

from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.indexes.selections import check_whole_index
from ringhold.core.language.keys import common_prefixes
from ringhold.core.wire import page_token
from ringhold.node.state.statemachine.query_spec import QuerySpec, selected_entries
from ringhold.node.state.statemachine.stored_names import rebuilt_id_in, with_rebuilt_id
from ringhold.node.state.storage.keyspace import END, NOTHING
from ringhold.ring.access import Permissions, Right
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import Topology, group_of_partition

from ...query.execution.counts import can_move
from ...query.execution.index_pages import page_spec
from ...query.execution.key_walk import KeyWalk, SweepPosition
from ...query.execution.pipeline import Pipeline
from ...query.execution.pipeline_types import QueryContext, QuerySelection, plan_checksum
from ...query.planning.planner import Planner
from ...query.planning.plans import Plan, Reading
from .key_pages import KeyPages, PendingKeys, Recheck


def affected_prefixes(user: Permissions | None, key_prefix: bytes) -> tuple[bytes, ...]:
    """The prefixes of the keys under `key_prefix` that the user may read."""
    return common_prefixes((b"",) if user is None else user.prefixes[Right.READ], key_prefix)


class MatchDeletes:
    def __init__(self, *, pipeline: Pipeline, planner: Planner, deletes: KeyPages) -> None:
        self._pipeline = pipeline
        self._scatter_gather = pipeline.scatter_gather
        self._planner = planner
        self._deletes = deletes

    async def delete_page(
        self, request: kv_pb2.DeleteMatchesRequest, topology: Topology, deadline: float, user: Permissions | None
    ) -> kv_pb2.DeleteMatchesResponse:
        """Delete or count one page. Raises as an index query, and Incomplete if the request should be repeated."""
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
                return await self._delete_and_find_next(request, selection, context)
            if request.walk:
                return await self._list_keys(request, selection, context)
            return await self._count_matches(request, selection, context)

        return await self._planner.run_selection(query, topology, deadline, answer, user)

    async def _delete_and_find_next(
        self, request: kv_pb2.DeleteMatchesRequest, selection: QuerySelection, context: QueryContext
    ) -> kv_pb2.DeleteMatchesResponse:
        plan, topology, deadline = selection.plan, context.topology, context.deadline
        recheck_plan = _matching_once(plan)
        test = recheck_plan.spec.test
        checksum = plan_checksum(plan, "delete", request.key_prefix)

        # Delete the keys in the token.
        pending = start = PendingKeys(b"", [], b"")
        if request.page_token:
            prefixes = test.key_prefixes or b""
            pending = self._deletes.decode(request.page_token, checksum, lambda key: key.startswith(prefixes))
        count = await self._delete_pending(pending, recheck_plan, topology, deadline, context.user)
        index_was_rebuilt = _conditions_of_token(pending, recheck_plan.spec) != list(test.where)
        if index_was_rebuilt:
            pending = start

        # Find the next keys in the order of the index. Any entry finds its record, whose first may have been passed.
        limits = Recheck.of(test.where, test.filter).page_limits(self._scatter_gather.limits)
        keys: list[bytes] = []
        index_token, sweep = b"", pending.sweep
        if pending.following or pending is start:  # `start`: the first page, or a restart after a rebuild
            index_checksum = plan_checksum(recheck_plan, request.query.WhichOneof("match") or "")
            spec = replace(page_spec(plan, limits.matches_max, pending.following, index_checksum), limits=limits)
            page = (await self._pipeline.page(selection, spec, context)).page
            keys = [pair.partition(END)[2] for pair, _ in page.matches]
            index_token = page_token.after_page(page, index_checksum)
            # Even a first page takes several reads if it skips the entries of other keys.
            took_several_reads = bool(pending.following) or selection.hides_keys
            needs_sweep = not index_token and took_several_reads and can_move(plan.spec)
            sweep = SweepPosition(0, len(plan.groups)) if needs_sweep else None

        # After the end of the index, sweep for the records that have moved.
        if sweep is not None and not keys:
            walk = KeyWalk(scatter_gather=self._scatter_gather, selection=selection, deadline=deadline, limits=limits)
            keys, reached = await walk.next_keys_to_change(sweep.as_walk())
            sweep = None if reached is None else SweepPosition.of(reached)

        if not keys and not index_token and sweep is None:
            return kv_pb2.DeleteMatchesResponse(count=count)
        anchored_keys = await self._deletes.anchored(keys, topology, deadline)
        rebuilt_ids = tuple(map(rebuilt_id_in, test.where))
        next_page = PendingKeys(self._deletes.new_request_id(), anchored_keys, index_token, sweep, rebuilt_ids)
        return kv_pb2.DeleteMatchesResponse(count=count, next_page_token=next_page.token(checksum))

    async def _delete_pending(
        self, pending: PendingKeys, plan: Plan, topology: Topology, deadline: float, user: Permissions | None
    ) -> int:
        """Delete those keys of a token that still match, and return their number. Raises CatalogDiffers."""
        if not pending.keys and pending.sweep is None:
            return 0
        recheck = Recheck.of(_conditions_of_token(pending, plan.spec), plan.spec.test.filter)
        # Nothing is deleted or scanned unless the indexes still mean what they did when they found the keys.
        await self._check_indexes(plan, plan.groups[:1], deadline)
        count = await self._deletes.delete(pending, recheck, topology, deadline, user) if pending.keys else 0
        if plan.declared and count < len(pending.keys):
            # A record may have lost its entry only because its partition has switched to a successor.
            groups = {group_of_partition(partition_of(key, topology.partitions)) for _, key in pending.keys}
            await self._check_indexes(plan, sorted(groups), deadline)
        return count

    async def _check_indexes(self, plan: Plan, groups: Sequence[int], deadline: float) -> None:
        """Check that these groups still have the indexes of the plan. Raises CatalogDiffers."""
        probe = plan.spec.with_source(bounds=NOTHING, ranges=()).with_limits(matches_max=1)
        await self._scatter_gather.gather(groups, probe, Reading(), deadline)

    async def _list_keys(
        self, request: kv_pb2.DeleteMatchesRequest, selection: QuerySelection, context: QueryContext
    ) -> kv_pb2.DeleteMatchesResponse:
        """A dry run that lists the next matching keys, for a client that tests and deletes the records itself."""
        checksum = plan_checksum(selection.plan, "walk", request.key_prefix)
        keys, token = await self._pipeline.walk(selection, context, request.page_token, checksum)
        return kv_pb2.DeleteMatchesResponse(walked=kv_pb2.WalkedKeys(keys=keys), next_page_token=token)

    async def _count_matches(
        self, request: kv_pb2.DeleteMatchesRequest, selection: QuerySelection, context: QueryContext
    ) -> kv_pb2.DeleteMatchesResponse:
        """A dry run that counts the next matches, each record once."""
        plan, token = _matching_once(selection.plan), request.page_token
        if not can_move(plan.spec):
            checksum = plan_checksum(plan, request.query.WhichOneof("match") or "")
            spec = page_spec(plan, self._scatter_gather.limits.page_items_max, token, checksum)
            page = (await self._pipeline.page(selection, spec, context)).page
            next_token = page_token.after_page(page, checksum)
            return kv_pb2.DeleteMatchesResponse(count=len(page.matches), next_page_token=next_token)
        checksum = plan_checksum(plan, "count", request.key_prefix)
        counted = replace(selection, plan=plan, hides_keys=not context.sees_all)
        found = await self._pipeline.count(counted, context, token, checksum)
        return kv_pb2.DeleteMatchesResponse(
            count=found.count, next_page_token=found.count_token, inexact=found.is_inexact
        )


def _matching_once(plan: Plan) -> Plan:
    """The plan with its ranges as one more condition, so that a record matches once, and can be rechecked by key."""
    spec = plan.spec
    return plan._replace(spec=spec.with_test(where=[*spec.test.where, selected_entries(spec)], once=True))


def _conditions_of_token(pending: PendingKeys, spec: QuerySpec) -> list[tuple[bytes, ...]]:
    """The query's conditions on the indexes that found the token's keys, so that a repeated page is the same (P3)."""
    return list(map(with_rebuilt_id, spec.test.where, chain(pending.rebuilt_ids, repeat(0))))
