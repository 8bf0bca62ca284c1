"""Looks up one value of a unique index through its *claim*, which lists the keys that may hold the value (P19).

The leader of the claim finds the record (transactions/local_claims.py). This module decides whether a query may go
there, and turns the record into the page that all partitions would give. See docs/internals/query-execution.md.

Responses name the stored index, and for `query` its paths, so that clients can compute the claim's partition and send
later lookups straight to its leader.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import nullcontext
from typing import TypeAlias

from ringhold.api.errors import Overloaded, Reason, RingholdError, Unavailable, error_for
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import LookupRequest, Request
from ringhold.core.language.documents.json_texts import has_many_values
from ringhold.core.language.indexes.index_definitions import DEFINITIONS_MAX
from ringhold.core.wire.merge import NodeMatches, Page
from ringhold.node.base.runtime.slices import with_pauses
from ringhold.node.cluster.replication.pending import NotLeader, keys_locked
from ringhold.node.state.reading.queries import RowsDamaged, meets, projected
from ringhold.node.state.statemachine.encoding import value_in_row
from ringhold.node.state.statemachine.query_spec import QuerySpec
from ringhold.node.state.storage.keyspace import END, Bounds, escape, leading_fields
from ringhold.ring.access import Right

from ...router.records import unreadable
from ...transactions.claims import group_of_claim
from ...transactions.local_claims import NOT_DECLARED, LocalClaims, UniqueLookup, ValueHolder
from ..planning.plans import Plan, Reading, probe_of
from ..planning.request_filters import filter_in_time
from .pipeline_types import QueryContext, QueryResult, QuerySelection
from .responses import explain_gathering, explained
from .scatter_gather import GatheredPage, ScatterGather

COMPLETE_IDS_MAX = 4 * DEFINITIONS_MAX
"""Beyond this many cached index ids, most belong to dropped indexes, so the cache is cleared."""

UNANSWERED_MAX = 3
"""After this many empty answers, the claim's only replica is damaged."""

ClaimAnswer: TypeAlias = ValueHolder | RingholdError | None
"""What the leader of a claim answers: the holder, a transient error, or nothing."""


class UniqueLookups:
    def __init__(self, *, scatter_gather: ScatterGather, local_claims: LocalClaims) -> None:
        self._scatter_gather = scatter_gather
        self._router = scatter_gather.router
        self._local_claims = local_claims
        self._large_turn = asyncio.Lock()
        self._complete_ids: set[int] = set()
        """The indexes that were ready everywhere at once. Only a drop ends that, which the claim's leader checks."""

    async def look_up(self, selection: QuerySelection, spec: QuerySpec, context: QueryContext) -> QueryResult | None:
        """Return the page for one unique value. None if all partitions must be asked, which also report any error."""
        plan, sees_all = selection.plan, context.sees_all
        assert plan.definition is not None, "only a declared index has claims"
        value = stored_value(plan.spec.source.bounds, len(plan.definition.fields))
        began_at = self._router.clock.now()
        if (holder := await self.holder_of(value, selection, context)) is None:
            return None
        row = await self.as_match(holder.key, holder.row, spec, context.deadline) if holder.key else None
        matches = [] if row is None else [(value + holder.key, row)]
        found = QueryResult(Page(matches, False, None), examined=1 if sees_all and holder.key else 0)
        if context.explains:
            found.explanation = explained(selection)
            found.explanation.route = found.explanation.ROUTE_CLAIM
            found.explanation.partitions = holder.partitions
            if sees_all:  # the leader of the claim has done all the work
                elapsed_s = self._router.clock.now() - began_at
                work = GatheredPage(is_stale=False, answers=[NodeMatches(matches, False, found.examined)])
                group = group_of_claim(escape(spec.source.index.encode()) + value, context.topology.partitions)
                work.sources = [(self._router.pick_target(group), holder.partitions, elapsed_s)]
                explain_gathering(found.explanation, work, context.topology, elapsed_s)
        return found

    async def holder_of(self, value: bytes, selection: QuerySelection, context: QueryContext) -> ValueHolder | None:
        """Find the record that holds a value, among the keys that the user may read. Otherwise like `_holder`."""
        plan, user, names = selection.plan, context.user, selection.claim_names
        prefixes = () if user is None or context.sees_all else tuple(user.prefixes[Right.READ])
        if not context.sees_all and not prefixes:
            return None
        ids = {name: plan.declared[name].id if name in plan.declared else NOT_DECLARED for name in names}
        lookup = UniqueLookup(escape(plan.spec.source.index.encode()) + value, ids, prefixes)
        group = group_of_claim(lookup.entry, context.topology.partitions)
        return await self._holder(group, lookup, names, plan, context.deadline)

    async def as_match(self, key: bytes, row: bytes, spec: QuerySpec, deadline: float) -> bytes | None:
        """The row cut to the chosen fields. None unless the record passes the test."""
        test, result = spec.test, spec.result
        try:
            if not key.startswith(test.key_prefixes or b"") or (test.where and not meets(0, row, test.where)):
                return None
        except RowsDamaged as error:  # a row that another node has sent
            raise unreadable("the record", error) from error
        wanted = test.filter
        if wanted is not None and wanted.equality is not None and not result.fields:
            _, is_match, _ = wanted.test_at_once(value_in_row(row))
            if is_match is not None:
                return row if is_match else None
        needs_memory = (wanted is not None or result.fields) and has_many_values(row)
        async with self._large_turn if needs_memory else nullcontext():  # one at a time (P12)
            left_s = deadline - self._router.clock.now()
            if wanted is not None and not await filter_in_time(wanted.matches_sliced(value_in_row(row), key), left_s):
                return None
            if result.fields and result.with_records:
                ((_, row),) = await with_pauses(projected([(key, row)], result.fields))
        return row

    async def _holder(
        self, group: int, lookup: UniqueLookup, names: Sequence[str], plan: Plan, deadline: float
    ) -> ValueHolder | None:
        """Find a claim's holder; None if the claim can't be read. Raises as `ScatterGather.gather`, and KeysLocked.

        All partitions can miss a value that moves. So a lookup outlasts locks, elections and rebuilds, or it fails.
        Claims are trusted only once the indexes are *complete*, which means ready in all partitions at one moment.
        """
        ids = [each.id for each in plan.declared.values()]

        async def confirm() -> None:
            """Check that each partition has the indexes of the query ready."""
            await self._scatter_gather.gather(plan.groups, probe_of(names, plan.declared), Reading(), deadline)

        failures = unanswered = 0
        while True:
            if self._complete_ids.issuperset(ids):
                found = await self._find(group, lookup, deadline)
                if isinstance(found, ValueHolder):
                    return found
                if found is None:
                    # During a rebuild the leader can't tell whether all partitions still claim values for the index.
                    # They have done so until now if they all have it afterwards.
                    found = await self._find(group, lookup.for_any_catalog(), deadline)
                await confirm()
                if isinstance(found, ValueHolder):
                    return found
            else:
                found = await self._learn_complete(group, lookup.for_any_catalog(), ids, confirm, deadline)
                if self._complete_ids.issuperset(ids):
                    continue
            unanswered += found is None  # otherwise `found` is a transient error, or the catalog has changed
            if unanswered == UNANSWERED_MAX:
                return None
            if not await self._router.retry_policy.pause(failures, deadline):
                raise found if isinstance(found, RingholdError) else keys_locked()
            failures += 1

    async def _learn_complete(
        self,
        group: int,
        lookup: UniqueLookup,
        ids: Sequence[int],
        confirm: Callable[[], Awaitable[None]],
        deadline: float,
    ) -> ClaimAnswer:
        """Note the indexes as complete if they are. Returns the last answer of the leader, and raises as `confirm`.

        The partition of a claim may have finished its build while another has not yet claimed the value.

        Partitions answer at different moments, between which a build could fail and begin again, also where it was
        ready. It begins again only when all partitions have the catalog that tells of the failure. So their answers
        hold together if the partition of the claim has kept its catalog from before the first until after the last.
        """
        before = await self._find(group, lookup, deadline)
        await confirm()
        if not isinstance(before, ValueHolder):
            return before
        after = await self._find(group, lookup, deadline)
        if isinstance(after, ValueHolder) and after.catalog_version == before.catalog_version:
            if len(self._complete_ids) > COMPLETE_IDS_MAX:
                self._complete_ids.clear()
            self._complete_ids.update(ids)
        return after

    async def _find(self, group: int, lookup: UniqueLookup, deadline: float) -> ClaimAnswer:
        """Asks the leader of the claim. Leaves half of the time for asking all partitions."""
        router = self._router
        until = (router.clock.now() + deadline) / 2
        try:
            if router.groups.has_read_lease(group):
                return await self._local_claims.find(group, lookup, until)
            request = Request(
                lookup=LookupRequest(entry=lookup.entry, index_ids=lookup.index_ids, key_prefixes=lookup.key_prefixes)
            )
            _, reply = await router.call_leader(group, request, until)
        except NotLeader:
            return error_for(Reason.NO_QUORUM, "the partition that knows who has the value has lost its leader")
        except (Unavailable, Overloaded) as error:
            return error
        except RingholdError:  # damage, which the partitions report if it concerns the answer
            return None
        found = reply.lookup
        if bool(found.key) != bool(found.row):
            return error_for(Reason.NO_QUORUM, "the partition that knows who has the value has sent an invalid reply")
        return ValueHolder(found.key, found.row, found.partitions, found.catalog_version) if found.partitions else None


def stored_value(bounds: Bounds, fields: int) -> bytes:
    """The one value within the bounds, as a pair begins with it. The range of a compound one is that of a prefix."""
    return (leading_fields(bounds.start, fields) if fields > 1 else bounds.start.partition(END)[0]) + END
