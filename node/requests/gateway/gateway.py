"""Serves the requests of clients on any node: checks them, routes them to their partitions, and builds the responses.

The dispatcher (server/dispatcher.py) has admitted a request and checked its permissions before it calls a method here.
`get` and `mutate` show the usual path. They hash the key to its partition, and ask the *router* to reach the leader of
that partition's Raft group, on this node or another, with retries. A write becomes a *command* (mutations.py), which
the *submitter* hands to the router. Only if it turns out to need a new unique value does it go on to transactions/.

A write takes effect once under its request ID and its *anchor*, the log time from which its outcome is kept. If the
caller gives neither, the gateway draws an ID and the router adds an anchor, so only the router's own retries are safe.
If the caller gives only an ID, every attempt must get the anchor of the first one (router/anchors.py).

Queries, bulk operations and watches have services of their own, which the gateway calls.

In all methods, `deadline` is a time on the node's clock, and `user` is the caller, or None if the cluster has no users.
A query with a `large_lane` waits for a turn there if it turns out to be large (query/large_queries.py).
Invalid input is rejected before anything else happens (P9). Errors are those of api/errors.py.
"""

import random
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from itertools import chain

import msgspec

from ringhold.api.errors import Unavailable, error_for
from ringhold.api.limits import KIB, Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.wire.commands import NO_ANCHOR, PROVISIONAL_ANCHORS, REQUEST_ID_BYTES
from ringhold.core.wire.read_tokens import key_of_query, reads_in, spans_shards
from ringhold.core.wire.status import to_operation_error
from ringhold.core.wire.transactions import SMALL_TRANSACTION_OPERATIONS_MAX, keys_of_transaction
from ringhold.ring.access import Permissions, owner_of
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import Topology, group_of_partition

from ...base.runtime.event_loop import next_slice
from ...state.statemachine.encoding import EXPIRING_ROW, ROW, Outcome, Verdict, decode_row, value_in_row
from ...state.statemachine.levels import check_enabled
from ...state.statemachine.operations import PATCH_KINDS, READ, Command, encode_operation, encode_transaction
from ..query.borrowed_readings import Lenders
from ..query.execution.aggregates import Aggregates
from ..query.execution.coalesced_lookups import LookupCoalescer, PageCall
from ..query.execution.guarded_queries import GuardedQueries
from ..query.execution.index_pages import IndexPages, index_sizes
from ..query.execution.partial_results import offers_partial_results
from ..query.execution.pipeline import Pipeline
from ..query.execution.query_pages import QueryService
from ..query.execution.scan_pages import scan_page
from ..query.execution.scatter_gather import ScatterGather
from ..query.execution.sort_fields import SortFieldCheck
from ..query.large_queries import LargeLaneEntry, QueryWeight
from ..query.planning.planner import Planner
from ..query.planning.request_filters import filter_of
from ..router.anchors import first_anchor_ms, lacks_anchor, sending_time_ms
from ..router.disk_trials import check_disks
from ..router.outcomes import applied_outcome, check_answered, read_outcome
from ..router.records import fill_record, get_response, header_of, is_stale, not_found, stale_header_of, unreadable
from ..router.response_memory import ResponseMemory
from ..router.router import Router
from ..transactions.coordinator import Coordinator
from ..transactions.plans import plan_across_shards, plan_transaction
from ..transactions.turns import TransactionTurns
from ..transactions.validation import Validation
from ..usage.service import UsageCounts
from ..watch.streams import Watches
from .batches import BatchInProgress, check_batch
from .bulk.delete_filtered import delete_by_criteria, delete_filtered_range, scan_of
from .bulk.delete_matches import delete_matches
from .bulk.delete_range import RangeDeletes
from .bulk.first_notes import Notes, note_in
from .bulk.key_pages import KeyPages
from .bulk.patch_first import FirstPatches
from .bulk.patch_matches import patch_matches
from .mutations import MUTATIONS, MutationRequest, MutationResponse, operation_of, refusal_of
from .patch_names import check_patch_names
from .submitter import Submitter
from .transaction_requests import (
    operations_of,
    transact_response,
    unlocked_conditions,
)

SMALL_TRANSACTION_BYTES_MAX = 256 * KIB

REQUEST_OUTCOMES: Mapping[Verdict, kv_pb2.RequestOutcome] = {
    Verdict.APPLIED: kv_pb2.REQUEST_OUTCOME_APPLIED,
    Verdict.ABORTED: kv_pb2.REQUEST_OUTCOME_ABORTED,
    Verdict.READ_ONLY: kv_pb2.REQUEST_OUTCOME_ABORTED,
    Verdict.EXPIRED: kv_pb2.REQUEST_OUTCOME_UNKNOWN,
}
"""The outcome of a request, by the verdict on the command that resolves it."""


class Gateway:
    """Serves client calls for any key, wherever its leader is. requests/services.py builds it.

    The table of methods (server/methods.py) passes the calls for `turns`, `usage` and `watches` straight to those.
    The requests of other gateways do not come here (leader_service.py).
    """

    def __init__(
        self,
        *,
        router: Router,
        submitter: Submitter,
        coordinator: Coordinator,
        scatter_gather: ScatterGather,
        planner: Planner,
        pipeline: Pipeline,
        usage: UsageCounts,
        watches: Watches,
        topology: Callable[[], Topology],
        limits: Limits,
        rng: random.Random,
    ) -> None:
        self.router, self.submitter, self.coordinator = router, submitter, coordinator
        self._scatter_gather, self._planner, self._pipeline = scatter_gather, planner, pipeline
        self.usage, self.watches = usage, watches
        self._topology, self.limits, self._rng = topology, limits, rng
        self.turns = TransactionTurns(limits=limits, clock=router.clock)
        self._build_queries()
        self._build_bulk_operations()

    @property
    def feature_level(self) -> int:
        return self._topology().effective_level

    # Single records

    async def get(self, request: kv_pb2.GetRequest, deadline: float) -> kv_pb2.GetResponse:
        """Read a record, linearizably or stale. Raises KeyNotFound, Unavailable, InvalidRequest."""
        key = request.key
        self.limits.check_key(key)
        stale, topology = is_stale(request.consistency), self._topology()
        partition = partition_of(key, topology.partitions)
        if stale:
            answer = await self.router.read_stale(group_of_partition(partition), (key,), deadline)
            return get_response(answer.rows[0], stale_header_of(partition, topology, answer.behind_ms))
        answer = await self.router.read(group_of_partition(partition), (key,), deadline)
        response = get_response(answer.rows[0], header_of(partition, topology, answer.log_time_ms))
        if answer.versions_may_return:
            response.version_may_return = True
        if self.turns.queues:  # transactions are queueing for contended keys, and this reader may have to join them
            response.last_ticket = self.turns.last_ticket(key)
        return response

    async def get_value(self, key: bytes, deadline: float) -> bytes:
        """Read only the value of a record, linearizably. Raises as `get`, whose response costs a sixth of a call."""
        self.limits.check_key(key)
        topology = self._topology()
        partition = partition_of(key, topology.partitions)
        answer = await self.router.read(group_of_partition(partition), (key,), deadline)
        if (row := answer.rows[0]) is None:
            raise not_found(header_of(partition, topology, answer.log_time_ms))
        if not row.startswith((ROW, EXPIRING_ROW)):
            raise unreadable("the record", ValueError("it is not a row"))
        return value_in_row(row)

    async def mutate(
        self, request: MutationRequest, deadline: float, user: Permissions | None = None
    ) -> MutationResponse:
        """Execute a Set, a Delete or another of the `MUTATIONS`, and return the response of its kind.

        Raises InvalidRequest, Unavailable, InDoubt, Overloaded, and the errors of `refusal_of`.
        """
        mutation = MUTATIONS[type(request)]
        is_patch = mutation.response is kv_pb2.PatchResponse
        if is_patch and isinstance(request, kv_pb2.PatchRequest):
            await check_patch_names([request])
            if request.return_record:
                return await self._patch_and_read(request, deadline, user)
        if getattr(request, "return_previous", False):
            return await self._read_and_mutate(request, deadline, user)

        request_id = request.request_id or self._rng.randbytes(REQUEST_ID_BYTES)
        topology = self._topology()
        operation = operation_of(request, self.limits)
        owner = owner_of(user)
        check_enabled(operation, topology.effective_level)
        command = Command(request_id, request.anchor, operation, 1, owner=owner, has_patches=is_patch)
        partition = partition_of(request.key, topology.partitions)
        if request.request_id and lacks_anchor(command.anchor_ms):
            await self._anchor(command, partition, deadline)

        applied = await self.submitter.submit(group_of_partition(partition), command, deadline)

        result = applied_outcome(applied, changes=1).results[0]
        if result.refusal:  # for example, its condition is not met
            raise refusal_of(result, applied.log_time_ms, user, request.key)
        response = mutation.response(version=result.version, header=header_of(partition, topology, applied.log_time_ms))
        for name in mutation.results:
            setattr(response, name, getattr(result, name))
        return response

    async def _anchor(self, command: Command, partition: int, deadline: float) -> None:
        """Anchor a command of one partition whose caller has chosen its ID, and so may repeat it at any gateway.

        The replicas can usually find the anchor of the first attempt while they apply the command, at no extra commit.
        """
        if command.anchor_ms == NO_ANCHOR:
            sent_ms = await sending_time_ms(self.router, group_of_partition(partition), deadline)
            command.leave_anchor_to_replicas(sent_ms)
        else:
            await check_disks(self.router, [(group_of_partition(partition), command)], deadline)
            await self._learn_anchor(command, partition, deadline)

    async def _learn_anchor(self, command: Command, partition: int, deadline: float) -> None:
        """Look up the anchor of the request's first attempt before the command is sent, by a read and a commit."""
        command.anchor_ms = await first_anchor_ms(
            self.router, group_of_partition(partition), command.request_id, command.anchor_ms, command.owner, deadline
        )

    async def _read_and_mutate(
        self, request: MutationRequest, deadline: float, user: Permissions | None
    ) -> MutationResponse:
        """Serve `return_previous`. This is a transaction, whose outcome keeps the previous record for a retry."""
        mutation, previous = MUTATIONS[type(request)], None
        steps = [encode_operation(READ, request.key), operation_of(request, self.limits)]
        outcome, header = await self._propose_transaction(request, [request.key], ((), steps, ()), deadline, user)
        if outcome.results and outcome.results[-1].refusal:
            raise refusal_of(outcome.results[-1], header.log_time_ms, user, request.key)
        try:
            read, result = outcome.results
            if read.row is not None:
                fill_record(previous := kv_pb2.Record(), request.key, decode_row(read.row))
        except ValueError as error:
            raise unreadable("the outcome of the command", error) from error
        response = mutation.response(version=result.version, header=header, previous=previous)
        for name in mutation.results:
            setattr(response, name, getattr(result, name))
        return response

    async def _patch_and_read(
        self, request: kv_pb2.PatchRequest, deadline: float, user: Permissions | None
    ) -> kv_pb2.PatchResponse:
        """Patch a record and return it. This is a transaction, whose outcome keeps the record for a retry."""
        steps = [operation_of(request, self.limits), encode_operation(READ, request.key)]
        outcome, header = await self._propose_transaction(request, [request.key], ((), steps, ()), deadline, user)
        if outcome.results and outcome.results[-1].refusal:
            raise refusal_of(outcome.results[-1], header.log_time_ms, user, request.key)
        try:
            result, read = outcome.results
            fill_record(record := kv_pb2.Record(), request.key, decode_row(read.row or b""))
        except ValueError as error:
            raise unreadable("the outcome of the command", error) from error
        return kv_pb2.PatchResponse(version=result.version, header=header, record=record)

    # Transactions

    async def transact(
        self, request: kv_pb2.TransactRequest, deadline: float, user: Permissions | None = None
    ) -> kv_pb2.TransactResponse:
        """Run a transaction, in one partition or across several. Raises the errors of its mutations."""
        lists = operations_of(request, self.limits)
        count = sum(map(len, lists))
        if count > SMALL_TRANSACTION_OPERATIONS_MAX or sum(map(len, chain(*lists))) > SMALL_TRANSACTION_BYTES_MAX:
            await next_slice()  # planning and proposing parse it again (P8)
        keys, reads = keys_of_transaction(request), reads_in(request.when[:])
        if any(operation[0] in PATCH_KINDS for operation in chain(*lists)):
            patches = [each.patch for each in (*request.then, *request.otherwise) if each.HasField("patch")]
            await check_patch_names(patches)
        validation = None
        if reads and spans_shards(reads):  # its queries have read several partitions, and must still have their results
            conditions = unlocked_conditions(request)
            validation = Validation(
                router=self.router,
                reads=reads,
                conditions=conditions or (),
                partitions=self._topology().partitions,
                deadline=deadline,
            )
            if conditions is not None:
                return await self._compare_without_log(validation, keys[0], deadline)
        outcome, header = await self._propose_transaction(request, keys, lists, deadline, user, validation)
        return transact_response(request, outcome, header, user)

    async def _propose_transaction(
        self,
        request: MutationRequest | kv_pb2.TransactRequest,
        keys: Sequence[bytes],
        lists: Sequence[Sequence[bytes]],
        deadline: float,
        user: Permissions | None,
        validation: Validation | None = None,
    ) -> tuple[Outcome, kv_pb2.Header]:
        """Execute a transaction on `keys`, with the request ID and the anchor of `request`.

        `lists` are its encoded comparisons, and the operations of its two branches. In one partition it is a single
        command. Otherwise, or if it must validate queries across shards, the coordinator commits it in two phases.
        """
        topology, transaction = self._topology(), encode_transaction(keys[0], *lists)
        check_enabled(transaction, topology.effective_level)
        partition = partition_of(keys[0], topology.partitions)
        request_id = request.request_id or self._rng.randbytes(REQUEST_ID_BYTES)
        owner = owner_of(user)
        has_patches = any(operation[0] in PATCH_KINDS for operation in chain(*lists))
        count = sum(map(len, lists))  # a judgment has one key, but several operations
        command = Command(request_id, request.anchor, transaction, count, owner=owner, has_patches=has_patches)
        needs_anchor = bool(request.request_id) and lacks_anchor(command.anchor_ms)
        if validation is None and all(partition_of(key, topology.partitions) == partition for key in keys):
            if needs_anchor:
                await self._anchor(command, partition, deadline)
            applied = await self.submitter.submit(group_of_partition(partition), command, deadline)
            return applied_outcome(applied, changes=None), header_of(partition, topology, applied.log_time_ms)

        make_plan = plan_transaction if validation is None else plan_across_shards
        plan = make_plan(command, keys, lists, topology.partitions)
        if needs_anchor:
            await check_disks(self.router, plan.commands_for_trial(), deadline)
            await self._learn_anchor(plan.command, partition, deadline)
        outcome, log_time_ms = await self.coordinator.transact(plan, deadline, validation)
        return outcome, header_of(partition, topology, log_time_ms)

    async def _compare_without_log(
        self, validation: Validation, key: bytes, deadline: float
    ) -> kv_pb2.TransactResponse:
        """Answer a transaction that only checks what it has read. It changes nothing, so it needs no command."""
        topology = self._topology()
        partition = partition_of(key, topology.partitions)
        succeeded = await validation.holds()
        home = await self.router.read(group_of_partition(partition), (), deadline)  # clients take anchors from headers
        return kv_pb2.TransactResponse(succeeded=succeeded, header=header_of(partition, topology, home.log_time_ms))

    async def resolve(
        self, request: kv_pb2.ResolveRequest, deadline: float, user: Permissions | None = None
    ) -> kv_pb2.ResolveResponse:
        """Determine the outcome of an earlier request and make it final.

        Raises Unavailable or Overloaded if it is still unknown, so that the call can be repeated, and InvalidRequest.
        """
        self.limits.check_key(request.key)
        self.limits.check_resolvable(request.request_id, request.anchor)
        topology = self._topology()
        owner = owner_of(user)
        command = Command(request.request_id, request.anchor, is_resolve=True, owner=owner)
        partition = partition_of(request.key, topology.partitions)
        if command.anchor_ms in PROVISIONAL_ANCHORS:
            try:
                await self._learn_anchor(command, partition, deadline)
            except Unavailable as error:  # its message would say that nothing was applied
                message = f"partition {partition} did not answer; the outcome of the request is still unknown"
                raise error_for(error.reason, message, error.details) from error
        applied = await self.router.propose(group := group_of_partition(partition), command, deadline)
        check_answered(applied)
        outcome = read_outcome(applied)
        if note_in(outcome) is not None:  # a PatchFirst, whose outcome is in the partition of its record
            notes = Notes(router=self.router, key=request.key, request=command, topology=topology, deadline=deadline)
            outcome = await notes.final_outcome(outcome)
        completed = await self.coordinator.finish_looked_up(group, outcome, deadline)
        header = header_of(partition, topology, applied.log_time_ms)
        return resolve_response(completed or msgspec.structs.replace(outcome, results=()), header, user)

    # Queries

    async def get_by_index(
        self,
        request: kv_pb2.GetByIndexRequest,
        deadline: float,
        user: Permissions | None = None,
        large_lane: LargeLaneEntry | None = None,
    ) -> kv_pb2.GetByIndexResponse:
        """Return one page of matches, or their number. Raises Incomplete, DataLoss, InvalidRequest."""
        return await self.coalescer.page(request, PageCall(deadline, user, self._weight_for(large_lane)))

    async def query(
        self,
        request: queries_pb2.QueryRequest,
        deadline: float,
        user: Permissions | None = None,
        large_lane: LargeLaneEntry | None = None,
    ) -> queries_pb2.QueryResponse:
        """Return one page of the records that match a filter, or their number. Raises as `get_by_index`."""
        if request.with_read_token or request.own_writes:
            answer = partial(self._guarded_queries.answer, turn_key=key_of_query(request.criteria))
            return await self._borrowing(answer, request, deadline, user)
        return await self.coalescer.page(request, PageCall(deadline, user, self._weight_for(large_lane)))

    async def aggregate(
        self,
        request: queries_pb2.AggregateRequest,
        deadline: float,
        user: Permissions | None = None,
        large_lane: LargeLaneEntry | None = None,
    ) -> queries_pb2.AggregateResponse:
        """Add up the next records that match a filter. Raises RECORD_NOT_AGGREGATABLE, and as `query`."""
        return await self._borrowing(self._aggregates.page, request, deadline, user, self._weight_for(large_lane))

    async def scan(
        self,
        request: kv_pb2.ScanRequest,
        deadline: float,
        user: Permissions | None = None,
        large_lane: LargeLaneEntry | None = None,
    ) -> kv_pb2.ScanResponse:
        """Return one page of records, or their number. Raises Incomplete, DataLoss, InvalidRequest."""
        is_offered = offers_partial_results(request, user)
        page = partial(scan_page, self._pipeline)
        response = await self._borrowing(page, request, deadline, self._weight_for(large_lane))
        response.offers_shares = is_offered
        return response

    async def list_indexes(self, request: kv_pb2.ListIndexesRequest, deadline: float) -> kv_pb2.ListIndexesResponse:
        """Count one page of index entries. Raises Incomplete, DataLoss, InvalidRequest."""
        return await index_sizes(self._scatter_gather, request, self._topology(), deadline)

    def _borrowing[Response](
        self, answer: Callable[..., Awaitable[Response]], request: object, deadline: float, *more: object
    ) -> Awaitable[Response]:
        """Call `answer(request, topology, deadline, *more)` with the readings that the request borrows from indexes."""
        return self._lenders.run(request, lambda it: answer(it, self._topology(), deadline, *more), deadline)

    def _weight_for(self, large_lane: LargeLaneEntry | None) -> QueryWeight | None:
        if large_lane is None:
            return None
        return QueryWeight(lane=large_lane, known_large=self._known_large_queries, began_at=self.router.clock.now())

    # Bulk operations and batches

    async def delete_range(
        self, request: kv_pb2.DeleteRangeRequest, deadline: float, user: Permissions | None = None
    ) -> kv_pb2.DeleteRangeResponse:
        """Delete one page of records, or count it. Raises Incomplete, DataLoss, InvalidRequest."""
        if request.dry_run:
            count = scan_of(request)
            count.count_only = True
            count.page_token = request.page_token
            page = await self.scan(count, deadline)
            return kv_pb2.DeleteRangeResponse(count=page.count, next_page_token=page.next_page_token)
        if filter_of(request, self._topology()) is None:
            return await self._borrowing(self._range_deletes.delete_page, request, deadline, user)
        return await self._borrowing(self._key_pages.serving(delete_filtered_range), request, deadline, user)

    async def delete_matches(
        self, request: kv_pb2.DeleteMatchesRequest, deadline: float, user: Permissions | None = None
    ) -> kv_pb2.DeleteMatchesResponse:
        """Delete one page of the records that a query finds, or count it. Raises as `get_by_index`."""
        return await self._borrowing(self._key_pages.serving(delete_matches), request, deadline, user)

    async def delete_by_criteria(
        self, request: queries_pb2.DeleteByCriteriaRequest, deadline: float, user: Permissions | None = None
    ) -> queries_pb2.DeleteByCriteriaResponse:
        """Delete one page of the records that match a filter. Raises as `query`."""
        return await self._borrowing(self._key_pages.serving(delete_by_criteria), request, deadline, user)

    async def patch_matches(
        self, request: queries_pb2.PatchMatchesRequest, deadline: float, user: Permissions | None = None
    ) -> queries_pb2.PatchMatchesResponse:
        """Patch one page of the records that match a filter, or count it. Raises as `query`."""
        return await self._borrowing(self._key_pages.serving(patch_matches), request, deadline, user)

    async def patch_first(
        self, request: queries_pb2.PatchFirstRequest, deadline: float, user: Permissions | None = None
    ) -> queries_pb2.PatchFirstResponse:
        """Patch the first record that matches a filter. Raises as `query` and as `mutate`."""
        return await self._borrowing(self._first_patches.patch, request, deadline, user)

    async def batch(
        self, request: kv_pb2.BatchRequest, deadline: float, user: Permissions | None = None
    ) -> kv_pb2.BatchResponse:
        """Run all operations concurrently. Mutations of the same key keep their order.

        An operation's error goes into its own result. Raises InvalidRequest if the whole call exceeds a limit.
        """
        check_batch(request, self.limits)
        self.further_operations += max(0, len(request.operations) - 1)
        batch = BatchInProgress(
            submitter=self.submitter, topology=self._topology, limits=self.limits, user=user, deadline=deadline
        )
        request_id = request.request_id or self._rng.randbytes(REQUEST_ID_BYTES)
        response = await batch.run(request, request_id, self._batch_memory)
        if self.turns.queues:
            for operation, result in zip(request.operations, response.results, strict=True):
                if result.HasField("get"):
                    result.get.last_ticket = self.turns.last_ticket(operation.get.key)
        return response

    # The parts behind the methods above, which no other service uses

    def _build_queries(self) -> None:
        self._lenders = Lenders(scatter_gather=self._scatter_gather, planner=self._planner, topology=self._topology)
        self._known_large_queries: set[int] = set()
        self.routes = self._pipeline.routes
        self._index_pages = IndexPages(
            pipeline=self._pipeline, planner=self._planner, lenders=self._lenders, topology=self._topology
        )
        sort_fields = SortFieldCheck(self._pipeline)
        self._query_pages = QueryService(
            pipeline=self._pipeline,
            planner=self._planner,
            lenders=self._lenders,
            topology=self._topology,
            sort_fields=sort_fields,
        )
        self.coalescer = LookupCoalescer(
            index_pages=self._index_pages, query_pages=self._query_pages, limits=self.limits, clock=self.router.clock
        )
        self._guarded_queries = GuardedQueries(
            scatter_gather=self._scatter_gather, planner=self._planner, turns=self.turns, sort_fields=sort_fields
        )
        self._aggregates = Aggregates(pipeline=self._pipeline, planner=self._planner)

    def _build_bulk_operations(self) -> None:
        limits, rng = self.limits, self._rng
        self.further_operations = 0
        """How many operations have arrived in batches, not counting the first operation of each batch."""
        self._batch_memory = ResponseMemory(limits.gathered_bytes_max)
        self._range_deletes = RangeDeletes(router=self.router, limits=limits, rng=rng)
        self._key_pages = KeyPages(pipeline=self._pipeline, planner=self._planner, submitter=self.submitter, rng=rng)
        self._first_patches = FirstPatches(
            query=self._query_pages.page_as_written,
            submitter=self.submitter,
            pages=self._key_pages,
            limits=limits,
            rng=rng,
        )


def resolve_response(outcome: Outcome, header: kv_pb2.Header, user: Permissions | None) -> kv_pb2.ResolveResponse:
    """Build the response of `Resolve`. Raises InDoubt for a verdict that no command to resolve can have."""
    if outcome.verdict not in REQUEST_OUTCOMES:
        raise unreadable("the outcome of the request", ValueError(f"unexpected verdict {outcome.verdict.name}"))
    response = kv_pb2.ResolveResponse(outcome=REQUEST_OUTCOMES[outcome.verdict], header=header)
    if outcome.succeeded is not None:
        response.succeeded = outcome.succeeded and not any(result.refusal for result in outcome.results)
    for result in outcome.results:
        if result.refusal:
            response.results.add(error=to_operation_error(refusal_of(result, header.log_time_ms, user)))
        else:
            response.results.add(version=result.version, existed=result.existed, number=result.number)
    return response
