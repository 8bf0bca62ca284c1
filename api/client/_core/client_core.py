"""The part of a client that does no I/O. It creates the calls that both clients and the simulator run."""

import os
import random
import sys
from collections.abc import Callable, Iterable, Sequence
from functools import cache, partial
from types import ModuleType
from typing import TYPE_CHECKING, Any, cast

from google.protobuf.message import Message

from ringhold.core.host.system import asks_for_traces
from ringhold.core.language.arguments import (
    Duration,
    Text,
    check_anchor,
    check_bool,
    check_request_id,
    check_seconds,
    parse_endpoints,
    to_bytes,
    wrong_type,
)
from ringhold.core.wire.access_requests import AccessChange, check_token, credentials
from ringhold.core.wire.commands import REQUEST_ID_BYTES, RESENT_MARK, is_drawn
from ringhold.core.wire.hash_tags import home_key_of
from ringhold.core.wire.transactions import TRANSACTION_READS_MAX, keys_of_transaction

from ...errors import InvalidRequest, Reason
from ...proto.ringhold.v1 import auth_pb2, cluster_pb2, kv_pb2, queries_pb2, usage_pb2
from ..operations import Consistency, Mutation, Operation, Patch, check_operations, consistency_of, fill_condition
from ..results import ClusterActivity, ClusterChange, Record, Resolution, TransactionResult, WithPrevious, result_of
from . import wire
from .calls import (
    BackupCall,
    Call,
    CallContext,
    FirstMatchCall,
    MutationCall,
    PreviousRecordCall,
    ReadCall,
    ResolveCall,
    SegmentCall,
)
from .checked_operations import CheckedOperations
from .cluster_operations import ClusterOperation
from .config import ClientConfig
from .outside_calls import note_bulk_request, note_query, noted
from .pages import Pages
from .retry_state import ChangeRetryState, ReadRetryState, draw_request_id
from .routing import Prober, Routing
from .size_refusals import check_sendable, content_of
from .split_batch import SplitBatch
from .usage import Usage, UsageCall, usage_of
from .watch_stream import WatchMultiplexer, WatchStreamCall

if TYPE_CHECKING:
    from .long_batch import LongBatch
    from .tickets import TurnTicket
    from .traced_calls import CallTracer

SELECTING_REQUESTS = (
    kv_pb2.ScanRequest,
    kv_pb2.GetByIndexRequest,
    queries_pb2.QueryRequest,
    queries_pb2.AggregateRequest,
)

CHANGING_REQUESTS = (
    kv_pb2.DeleteRangeRequest,
    kv_pb2.DeleteMatchesRequest,
    queries_pb2.PatchMatchesRequest,
    queries_pb2.DeleteByCriteriaRequest,
)


def find_tracer() -> "CallTracer | None":
    """Returns a tracer if the application or its environment uses OpenTelemetry. A failure to set it up is logged."""
    if "opentelemetry.trace" not in sys.modules and not asks_for_traces():
        return None
    if "ringhold" in os.environ.get("OTEL_PYTHON_DISABLED_INSTRUMENTATIONS", "").replace(",", " ").split():
        return None
    try:
        from .traced_calls import call_tracer

        return call_tracer()
    except (ImportError, ValueError) as error:
        import logging

        logging.getLogger("ringhold").info("calls are not traced: %s", error)
        return None


@cache
def _page_call_maker() -> Callable[[CallContext, Any, float, Callable[..., Any]], Call[Any]]:
    """Imports `page_call` at the first query. That keeps the start fast, and avoids a slow import in each query."""
    from .page_calls import page_call

    return page_call


@cache
def query_pages_module() -> ModuleType:
    """Imports query_pages.py at the first `query`. An import statement in each query would be slow."""
    from . import query_pages

    return query_pages


class ClientCore:
    def __init__(
        self,
        *,
        endpoints: Sequence[str] | str,
        timeout: Duration,
        config: ClientConfig | None,
        rng: random.Random,
        token: str | None = None,
        prober: Prober | None = None,
    ) -> None:
        self.endpoints = parse_endpoints(endpoints)
        self._timeout_s = check_seconds("timeout", timeout)
        if not isinstance(config, ClientConfig | None):
            raise wrong_type("config", "a ClientConfig", config)
        self.config = config or ClientConfig()
        self.routing = Routing(
            endpoints=self.endpoints,
            config=self.config,
            rng=rng,
            credentials=credentials(check_token(token)),
            prober=prober,
        )
        self._context = CallContext(self.routing, self.config, rng)

    def get(self, key: Text, timeout: Duration | None, consistency: Consistency = "linearizable") -> Call[Record]:
        key = key if type(key) is bytes else to_bytes("key", key)
        if len(key) > self.config.message_bytes_max:
            check_sendable(key, None, self.config.message_bytes_max)
        request = kv_pb2.GetRequest()  # faster than with keywords
        request.key, request.consistency = key, (level := consistency_of(consistency))
        timeout_s = self._timeout_s if timeout is None else self.call_timeout_s(timeout)
        call = ReadCall(self._context, key, timeout_s, request, partial(self._context.record_of, key))
        return call.at_nearest_replica() if level == kv_pb2.CONSISTENCY_STALE else call

    def mutate(
        self, mutation: Mutation, timeout: Duration | None = None, return_previous: bool = False
    ) -> Call[int | WithPrevious]:
        self.check_sizes(mutation)
        request: Any = mutation._request_type()
        mutation._fill(request)
        fill_condition(request, mutation.if_absent, mutation.if_present, mutation.if_version)
        return self.mutation_call(request, mutation.request_id, mutation.anchor, timeout, return_previous)

    def patch(self, patch: Patch, timeout: Duration | None, return_record: bool) -> Call[int | Record]:
        """Creates the call of a patch, which returns the version, or the new `Record` with `return_record`."""
        if not check_bool("return_record", return_record):
            return cast("Call[int | Record]", self.mutate(patch, timeout))
        self.check_sizes(patch)
        request = kv_pb2.PatchRequest(return_record=True)
        patch._fill(request)
        fill_condition(request, patch.if_absent, patch.if_present, patch.if_version)
        timeout_s, request_id = self.call_timeout_s(timeout), self._request_id(patch.request_id, patch.anchor)
        call: Call[int | Record] = PreviousRecordCall(
            self._context, request.key, timeout_s, request, wire.patched_record, request_id, check_anchor(patch.anchor)
        )
        return noted(self.routing, request, call)

    def patch_first(
        self,
        request: queries_pb2.PatchFirstRequest,
        request_id: bytes | None,
        anchor: int | None,
        timeout: Duration | None,
    ) -> Call[tuple[Record | None, list[str]]]:
        """Creates a PatchFirst call. All calls for the same records go to one gateway, where they queue."""
        timeout_s, request_id = self.call_timeout_s(timeout), self._request_id(request_id, anchor)
        key = home_key_of(request.criteria)
        return FirstMatchCall(
            self._context, key, timeout_s, request, wire.first_record, request_id, check_anchor(anchor)
        )

    def mutation_call(
        self, request: Any, request_id: bytes | None, anchor: int | None, timeout: Duration | None, with_previous: bool
    ) -> Call[int | WithPrevious]:
        """Creates the call of a mutation, which returns a version or a number, or else a `WithPrevious`."""
        kind: type[MutationCall[Any]] = MutationCall
        parse: Callable[[Any], Any] = wire.version_or_number
        if with_previous is not False and check_bool("return_previous", with_previous):
            request.return_previous, kind, parse = True, PreviousRecordCall, wire.with_previous
        timeout_s, request_id = self.call_timeout_s(timeout), self._request_id(request_id, anchor)
        call = kind(self._context, request.key, timeout_s, request, parse, request_id, check_anchor(anchor))
        return noted(self.routing, request, call)

    def transact(
        self, parts: kv_pb2.TransactRequest, request_id: bytes | None, anchor: int | None, timeout: Duration | None
    ) -> Call[TransactionResult]:
        request = kv_pb2.TransactRequest(when=parts.when, then=parts.then, otherwise=parts.otherwise)
        keys = keys_of_transaction(request)
        if not keys:
            raise InvalidRequest(Reason.TRANSACTION_INVALID, "the transaction has no comparison and no operation")
        parse, timeout_s = partial(wire.transaction_result_of, request), self.call_timeout_s(timeout)
        request_id = self._request_id(request_id, anchor)
        call = MutationCall(self._context, keys[0], timeout_s, request, parse, request_id, check_anchor(anchor))
        return noted(self.routing, request, call.with_other_keys(keys[1:]))

    def ticket(self) -> "TurnTicket":
        """A ticket for one call of `transaction`. It is in no queue yet."""
        from .tickets import TurnTicket

        return TurnTicket(self._context)

    def get_together(
        self, keys: Sequence[bytes], consistency: Consistency, timeout: Duration | None
    ) -> Call[TransactionResult]:
        """A transaction that only reads. It has no request id, so each attempt reads again, and none is in doubt."""
        if consistency_of(consistency) == kv_pb2.CONSISTENCY_STALE:
            message = 'stale reads are not a consistent snapshot: pass either atomic=True or consistency="stale"'
            raise InvalidRequest(Reason.CONSISTENCY_INVALID, message)
        if len(keys) > TRANSACTION_READS_MAX:
            message = f"at most {TRANSACTION_READS_MAX:,} keys can be read atomically, not {len(keys):,}"
            message += ": read fewer at a time, or leave out atomic=True"
            raise InvalidRequest(Reason.TRANSACTION_INVALID, message, {"limit": str(TRANSACTION_READS_MAX)})
        request = kv_pb2.TransactRequest(then=[kv_pb2.Operation(get=kv_pb2.GetRequest(key=key)) for key in keys])
        parse = partial(wire.transaction_result_of, request)
        return ReadCall(self._context, keys[0], self.call_timeout_s(timeout), request, parse).with_other_keys(keys[1:])

    def resolve(self, request: kv_pb2.ResolveRequest, timeout: Duration | None) -> Call[Resolution]:
        return ResolveCall(self._context, request.key, self.call_timeout_s(timeout), request, wire.resolution_of)

    def batch(self, operations: Iterable[Operation], request_id: bytes | None, timeout: Duration | None) -> SplitBatch:
        """Creates the calls of a batch that fits into one request."""
        listed = check_operations(operations)
        timeout_s, request_id = self.call_timeout_s(timeout), self._batch_id(listed, request_id)
        return SplitBatch(context=self._context, operations=listed, timeout_s=timeout_s, request_id=request_id)

    def long_batch(self, checked: CheckedOperations, request_id: bytes | None, timeout: Duration | None) -> "LongBatch":
        """Creates a batch of any length. It is cut unless the topology has reported limits that allow it."""
        from .long_batch import LongBatch

        return LongBatch(
            checked=checked,
            request_id=self._batch_id(checked.operations, request_id),
            given_id=request_id,
            reported=self.routing.batch_limits,
            new_batch=partial(SplitBatch, context=self._context, timeout_s=self.call_timeout_s(timeout)),
        )

    def _batch_id(self, operations: Iterable[Operation], request_id: bytes | None) -> bytes:
        if isinstance(request_id, bytes) and request_id.startswith(RESENT_MARK, REQUEST_ID_BYTES):
            from .long_batch import NOT_REPEATABLE

            raise InvalidRequest(Reason.BATCH_TOO_LARGE, NOT_REPEATABLE)  # it would apply the other writes again
        for each in operations:
            if (given := getattr(each, "request_id", None) or request_id) and isinstance(each, Mutation):
                check_repetition(given, each.anchor)
        return check_request_id(request_id) or self._request_id(None)

    def check_sizes(self, *operations: object) -> None:
        """Raises InvalidRequest for an operation or a comparison whose key or value fits into no message."""
        for each in operations:
            check_sendable(getattr(each, "key", b""), content_of(each), self.config.message_bytes_max)

    def bulk_read(
        self, request: Message, timeout: Duration | None, parse: Callable[[Any], Any] = lambda response: response
    ) -> Call[Any]:
        """A request that involves many nodes, and can be repeated."""
        if isinstance(request, SELECTING_REQUESTS):
            note_query(self.routing)
        elif isinstance(request, CHANGING_REQUESTS):
            note_bulk_request(self.routing, request)
        timeout_s, attempt_timeout_s = self.call_timeout_s(timeout), self.config.bulk_attempt_timeout_s
        kind = SegmentCall if isinstance(request, kv_pb2.ScanRequest) and request.HasField("segment") else ReadCall
        call = kind(self._context, None, timeout_s, request, parse, attempt_timeout_s=attempt_timeout_s)
        if isinstance(request, queries_pb2.AggregateRequest):
            call.lane = "queries"
        return call

    def activity(self, request: Message, timeout: Duration | None) -> Call[ClusterActivity]:
        timeout_s, attempt_timeout_s = self.call_timeout_s(timeout), self.config.bulk_attempt_timeout_s
        parse = partial(result_of, ClusterActivity)
        return ReadCall(self._context, None, timeout_s, request, parse, attempt_timeout_s=attempt_timeout_s)

    def usage(self, request: usage_pb2.CountUsageRequest, timeout: Duration | None) -> Call[Usage]:
        request.count_id = self._request_id(None)
        timeout_s = self.call_timeout_s(timeout)
        attempt_s = min(self.config.bulk_attempt_timeout_s, timeout_s / 2)  # progress must be known before the deadline
        return UsageCall(self._context, None, timeout_s, request, usage_of, attempt_timeout_s=attempt_s)

    def page(self, pages: Pages, timeout: Duration | None) -> Call[list[Any]] | None:
        """The call that fetches the next page of a query. None if there is none."""
        request = pages.next_request()
        return None if request is None else self._page_call(request, timeout, pages.accept)

    def count(self, request: wire.PageRequest, timeout: Duration | None) -> Call[Any]:
        return self._page_call(request, timeout, lambda response, _matches=(): response)

    def query(self, request: queries_pb2.QueryRequest, timeout_s: float, accept: Callable[..., Any]) -> Call[Any]:
        note_query(self.routing)
        return _page_call_maker()(self._context, request, timeout_s, accept)

    def guarded_query(
        self, request: queries_pb2.QueryRequest, timeout: Duration | None
    ) -> Call[queries_pb2.QueryResponse]:
        """The call that fetches the only page of a query, with its read token."""
        from .guarded_calls import GuardedQueryCall

        return GuardedQueryCall(context=self._context, query=request, timeout_s=self.call_timeout_s(timeout))

    def _page_call(self, request: wire.PageRequest, timeout: Duration | None, accept: Callable[..., Any]) -> Call[Any]:
        note_query(self.routing)
        return _page_call_maker()(self._context, request, self.call_timeout_s(timeout), accept)

    def watch_stream(self, watches: WatchMultiplexer) -> Call[None]:
        return WatchStreamCall(self._context, watches)

    def change(
        self, operations: Iterable[ClusterOperation], dry_run: bool, timeout: Duration | None
    ) -> Call[ClusterChange]:
        request, timeout_s = wire.change_request(operations, dry_run), self.call_timeout_s(timeout)

        def parse(response: cluster_pb2.ChangeResponse) -> ClusterChange:
            self._context.routing.observe_epoch(response.epoch)
            return result_of(ClusterChange, response)

        # Computing the placement of thousands of partitions takes seconds.
        attempt_s = max(self.config.bulk_attempt_timeout_s, timeout_s / 3)
        retries = ReadRetryState() if dry_run else ChangeRetryState()
        return ReadCall(self._context, None, timeout_s, request, parse, attempt_timeout_s=attempt_s, retries=retries)

    def change_access(self, request: auth_pb2.ChangeAccessRequest, timeout: Duration | None) -> Call[AccessChange]:
        return ReadCall(
            self._context,
            None,
            self.call_timeout_s(timeout),
            request,
            lambda response: AccessChange(response.epoch, tuple(response.unconfirmed_nodes)),
            attempt_timeout_s=self.config.bulk_attempt_timeout_s,
            retries=ChangeRetryState(),
        )

    def repeatable_change(
        self, request: Any, timeout: Duration | None, retries: ChangeRetryState | None = None
    ) -> Call[Any]:
        """A change that can be repeated without harm, such as the creation of a declared index."""
        timeout_s, attempt_s = self.call_timeout_s(timeout), self.config.bulk_attempt_timeout_s
        retries = retries or ChangeRetryState()
        return ReadCall(
            self._context, None, timeout_s, request, lambda answer: answer, attempt_timeout_s=attempt_s, retries=retries
        )

    def point(self, request: Message, timeout: Duration | None) -> Call[Any]:
        """Requests a consistent snapshot or a restore point. The gateway needs time for ever longer attempts."""
        timeout_s = self.call_timeout_s(timeout)
        attempt_s = 2 * self.config.bulk_attempt_timeout_s
        return ReadCall(self._context, None, timeout_s, request, lambda answer: answer, attempt_timeout_s=attempt_s)

    def backup_records(self, request: Message, timeout: Duration | None, *, is_change: bool = False) -> Call[Any]:
        """Creates the call of a ReadInstantRequest or a ReadJournalRequest, or with `is_change` of a restore."""
        timeout_s, attempt_s = self.call_timeout_s(timeout), self.config.bulk_attempt_timeout_s
        retries = ChangeRetryState() if is_change else None
        return BackupCall(
            self._context, None, timeout_s, request, lambda answer: answer, attempt_timeout_s=attempt_s, retries=retries
        )

    def call_timeout_s(self, timeout: Duration | None) -> float:
        return self._timeout_s if timeout is None else check_seconds("timeout", timeout)

    def _request_id(self, request_id: bytes | None, anchor: int | None = None) -> bytes:
        if request_id is None or not check_request_id(request_id):
            return draw_request_id(self._context.rng)
        check_repetition(request_id, anchor)
        return request_id


def check_repetition(request_id: object, anchor: int | None) -> None:
    """Refuses the request ID of an InDoubt without its anchor, which would be another write."""
    if not anchor and isinstance(request_id, bytes) and is_drawn(request_id):
        message = "this request_id without an anchor could apply the write twice: also pass the anchor of the InDoubt"
        raise InvalidRequest(Reason.ARGUMENT_INVALID, message)
