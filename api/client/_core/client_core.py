"""The part of the client that does no I/O: it validates the arguments of each method and makes a `Call` of them.

`Client` and `AsyncClient` run the calls. They share this code, so their methods behave alike. See docs/client.md.
"""

import random
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any, TypeVar

from google.protobuf.message import Message

from ....ring.access import AccessOperation
from ...arguments import (
    Duration,
    Text,
    check_anchor,
    check_bool,
    check_int,
    check_keys,
    check_request_id,
    check_seconds,
    parse_endpoints,
    to_bytes,
    wrong_type,
)
from ...commands import REQUEST_ID_BYTES
from ...errors import InDoubt, InvalidRequest, Reason
from ...index_values import IndexValue
from ...proto.ringhold.v1 import auth_pb2, cluster_pb2, kv_pb2
from ...transactions import keys_of_transaction
from ..operations import UNCONDITIONAL, Conditional, Consistency, Get, Indexes, IndexSelection, Operation, Where
from ..results import (
    ClusterChange,
    ClusterStatus,
    ClusterTopology,
    Explanation,
    Record,
    Resolution,
    TransactionResult,
    WithPrevious,
)
from . import wire
from .access import (
    AccessChange,
    AccessList,
    AuthenticatedUser,
    access_list_of,
    authenticated_user_of,
    change_access_request,
    check_token,
    credentials,
)
from .calls import (
    Call,
    CallContext,
    MutationCall,
    PreviousRecordCall,
    ReadCall,
    ResolveCall,
    SegmentCall,
    StaleReadCall,
)
from .cluster_operations import AddNodes, ClusterOperation, DecommissionNode, RemoveNode, SetReplicationFactor
from .config import ClientConfig
from .pages import Pages
from .retry_state import ChangeRetryState, ReadRetryState
from .routing import Routing
from .split_batch import SplitBatch
from .watch_stream import WatchMultiplexer, WatchStreamCall

Result = TypeVar("Result")

GETS_IN_BATCH_MAX = 500
"""Nodes accept batches of 1,000 operations and 3 MiB. 500 keys of 4 KiB, which is the limit of a key, take 2 MiB."""

PAGE_SIZE_MAX = 2**32 - 1
"""The largest value of the `limit` field. Nodes accept less, and their error names the limit."""


class ClientCore:
    """Creates the calls of one client, and holds the state that they share."""

    def __init__(
        self,
        *,
        endpoints: Sequence[str] | str,
        timeout: Duration,
        config: ClientConfig | None,
        rng: random.Random,
        token: str | None = None,
    ) -> None:
        self.endpoints = parse_endpoints(endpoints)
        self._timeout_s = check_seconds("timeout", timeout)
        if not isinstance(config, ClientConfig | None):
            raise wrong_type("config", "a ClientConfig", config)
        self.config = config or ClientConfig()
        routing = Routing(
            endpoints=self.endpoints, config=self.config, rng=rng, credentials=credentials(check_token(token))
        )
        self._context = CallContext(routing, self.config, rng)

    def get(self, key: Text, timeout: Duration | None, consistency: Consistency = "linearizable") -> Call[Record]:
        request = wire.get_request(key, consistency)
        kind = StaleReadCall if request.consistency == kv_pb2.CONSISTENCY_STALE else ReadCall
        return kind(
            self._context,
            request.key,
            self.call_timeout_s(timeout),
            request,
            lambda answer, _: wire.record_of(request.key, answer),
        )

    def set(
        self,
        key: Text,
        value: Text,
        indexes: Indexes | None = None,
        *,
        request_id: bytes | None = None,
        anchor: int | None = None,
        timeout: Duration | None = None,
        condition: Conditional = UNCONDITIONAL,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
    ) -> Call[int]:
        request = wire.set_request(key, value, indexes, ttl, keep_ttl)
        return self._mutation_call(request, request_id, anchor, timeout, condition)

    def delete(
        self,
        key: Text,
        request_id: bytes | None,
        anchor: int | None,
        timeout: Duration | None,
        condition: Conditional = UNCONDITIONAL,
    ) -> Call[int]:
        return self._mutation_call(wire.delete_request(key), request_id, anchor, timeout, condition)

    def increment(
        self,
        key: Text,
        by: int,
        request_id: bytes | None,
        anchor: int | None,
        timeout: Duration | None,
        condition: Conditional = UNCONDITIONAL,
        ttl: Duration | None = None,
    ) -> Call[int]:
        return self._mutation_call(wire.increment_request(key, by, ttl), request_id, anchor, timeout, condition)

    def touch(
        self,
        key: Text,
        ttl: Duration | None,
        request_id: bytes | None,
        anchor: int | None,
        timeout: Duration | None,
        condition: Conditional = UNCONDITIONAL,
    ) -> Call[int]:
        return self._mutation_call(wire.touch_request(key, ttl), request_id, anchor, timeout, condition)

    def transact(
        self, parts: kv_pb2.TransactRequest, request_id: bytes | None, anchor: int | None, timeout: Duration | None
    ) -> Call[TransactionResult]:
        request = kv_pb2.TransactRequest(when=parts.when, then=parts.then, otherwise=parts.otherwise)
        keys = keys_of_transaction(request)
        if not keys:
            raise InvalidRequest(Reason.TRANSACTION_INVALID, "the transaction has no comparison and no operation")
        parse, deadline_s = partial(wire.transaction_result_of, request), self.call_timeout_s(timeout)
        return MutationCall(
            self._context, keys[0], deadline_s, request, parse, self._request_id(request_id), check_anchor(anchor)
        )

    def _mutation_call(
        self,
        request: wire.MutationRequest,
        request_id: bytes | None,
        anchor: int | None,
        timeout: Duration | None,
        condition: Conditional,
    ) -> Call[int]:
        if condition is not UNCONDITIONAL:
            wire.add_condition(request, condition)
        return MutationCall(
            self._context,
            request.key,
            self.call_timeout_s(timeout),
            request,
            wire.version_or_number,
            self._request_id(request_id),
            check_anchor(anchor),
        )

    def mutate_with_previous(
        self,
        request: kv_pb2.SetRequest | kv_pb2.DeleteRequest | kv_pb2.IncrementRequest,
        request_id: bytes | None,
        anchor: int | None,
        timeout: Duration | None,
        condition: Conditional,
    ) -> Call[WithPrevious]:
        request.return_previous = True
        if condition is not UNCONDITIONAL:
            wire.add_condition(request, condition)
        identity = self._request_id(request_id), check_anchor(anchor)
        return PreviousRecordCall(
            self._context, request.key, self.call_timeout_s(timeout), request, wire.with_previous, *identity
        )

    def resolve(
        self,
        error: InDoubt | None,
        request_id: bytes | None,
        anchor: int | None,
        key: Text | None,
        timeout: Duration | None,
    ) -> Call[Resolution]:
        request = wire.resolve_request(error, request_id, anchor, key)
        return ResolveCall(
            self._context,
            request.key,
            self.call_timeout_s(timeout),
            request,
            lambda answer, _: wire.resolution_of(answer),
        )

    def batch(self, operations: Iterable[Operation], request_id: bytes | None, timeout: Duration | None) -> SplitBatch:
        if not isinstance(operations, Iterable):
            raise wrong_type("operations", "a list of Get, Set, Delete, Increment and Touch", operations)
        return SplitBatch(
            context=self._context,
            timeout_s=self.call_timeout_s(timeout),
            operations=list(operations),
            request_id=self._request_id(request_id),
        )

    def batches_of_gets(self, keys: Iterable[Text], consistency: Consistency) -> list[list[Get]]:
        """Divides the reads of any number of keys into batches that a node accepts."""
        gets = [Get(to_bytes("a key", key), consistency) for key in check_keys(keys)]
        return [gets[first : first + GETS_IN_BATCH_MAX] for first in range(0, len(gets), GETS_IN_BATCH_MAX)]

    def find(
        self,
        name: str,
        value: IndexSelection | None = None,
        *,
        prefix: Text | None = None,
        start: IndexValue | None = None,
        end: IndexValue | None = None,
        limit: int | None = None,
        descending: bool = False,
        with_records: bool = True,
        allow_partial: bool = False,
        page_size: int,
        consistency: Consistency = "linearizable",
        where: Where | None = None,
    ) -> Pages:
        _check_sizes(limit, page_size)
        query = wire.query_request(name, value, prefix, start, end, where)
        query.descending = check_bool("descending", descending)
        query.with_records = check_bool("with_records", with_records)
        query.allow_partial = check_bool("allow_partial", allow_partial)
        query.consistency = wire.consistency_of(consistency)
        return Pages(
            query=query,
            items_of=lambda page: wire.matches_of(page, with_records=with_records),
            limit=limit,
            page_size=page_size,
        )

    def scan(
        self,
        *,
        prefix: Text | None = None,
        start: Text | None = None,
        end: Text | None = None,
        keys_only: bool = False,
        descending: bool = False,
        limit: int | None = None,
        allow_partial: bool = False,
        page_size: int,
        consistency: Consistency = "linearizable",
        segment: tuple[int, int] | None = None,
    ) -> Pages:
        _check_sizes(limit, page_size)
        query = wire.scan_request(prefix, start, end)
        if segment is not None:
            query.segment.CopyFrom(wire.segment_of(segment))
        query.keys_only = check_bool("keys_only", keys_only)
        query.descending = check_bool("descending", descending)
        query.allow_partial = check_bool("allow_partial", allow_partial)
        query.consistency = wire.consistency_of(consistency)
        items_of = wire.keys_of if keys_only else wire.records_of
        return Pages(query=query, items_of=items_of, limit=limit, page_size=page_size)

    def page(self, pages: Pages, timeout: Duration | None) -> Call[list[Any]] | None:
        """The call that fetches the next page of a query. None if there is none."""
        request = pages.next_request()
        if request is None:
            return None
        return self._bulk_call(request, timeout, lambda answer, _: pages.accept(answer))

    def plain_page(self, request: Message, timeout: Duration | None) -> Call[Any]:
        """The call that returns the response to a request with a page token, which can be repeated."""
        return self._bulk_call(request, timeout, lambda answer, _: answer)

    def watch_stream(self, watches: WatchMultiplexer) -> Call[None]:
        return WatchStreamCall(self._context, watches)

    def topology(self, timeout: Duration | None) -> Call[ClusterTopology]:
        return self._bulk_call(cluster_pb2.TopologyRequest(), timeout, lambda answer, _: wire.topology_of(answer))

    def status(self, timeout: Duration | None) -> Call[ClusterStatus]:
        return self._bulk_call(
            cluster_pb2.StatusRequest(), timeout, lambda answer, _: wire.result_of(ClusterStatus, answer)
        )

    def change(
        self, operations: Iterable[ClusterOperation], dry_run: bool, timeout: Duration | None
    ) -> Call[ClusterChange]:
        request = wire.change_request(operations, dry_run)

        def parse(answer: cluster_pb2.ChangeResponse, _now: float) -> ClusterChange:
            self._context.routing.observe_epoch(answer.epoch)
            return wire.result_of(ClusterChange, answer)

        deadline_s = self.call_timeout_s(timeout)
        return ReadCall(
            self._context,
            None,
            deadline_s,
            request,
            parse,
            # Computing the placement of thousands of partitions takes seconds.
            attempt_timeout_s=max(self.config.bulk_attempt_timeout_s, deadline_s / 3),
            retries=ReadRetryState() if dry_run else ChangeRetryState(),
        )

    def plan(
        self,
        add: int,
        remove: str | Iterable[str],
        decommission: str | Iterable[str],
        replication_factor: int | None,
        timeout: Duration | None,
    ) -> Call[ClusterChange]:
        operations: list[ClusterOperation] = [AddNodes(add)] if check_int("add", add) else []
        operations += map(RemoveNode, _names("remove", remove))
        operations += map(DecommissionNode, _names("decommission", decommission))
        operations += [] if replication_factor is None else [SetReplicationFactor(replication_factor)]
        return self.change(operations, True, timeout)

    def explain(self, key: Text, timeout: Duration | None) -> Call[Explanation]:
        name = to_bytes("key", key)
        return self._bulk_call(
            cluster_pb2.ExplainRequest(key=name), timeout, lambda answer, _: wire.explanation_of(name, answer)
        )

    def whoami(self, timeout: Duration | None) -> Call[AuthenticatedUser]:
        return self._bulk_call(
            auth_pb2.WhoAmIRequest(),
            timeout,
            lambda answer, _: authenticated_user_of(answer),
        )

    def list_access(self, timeout: Duration | None) -> Call[AccessList]:
        return self._bulk_call(auth_pb2.ListAccessRequest(), timeout, lambda answer, _: access_list_of(answer))

    def change_access(self, operations: tuple[AccessOperation, ...], timeout: Duration | None) -> Call[AccessChange]:
        return ReadCall(
            self._context,
            None,
            self.call_timeout_s(timeout),
            change_access_request(operations),
            lambda answer, _: AccessChange(answer.epoch, tuple(answer.unconfirmed_nodes)),
            attempt_timeout_s=self.config.bulk_attempt_timeout_s,
            retries=ChangeRetryState(),
        )

    def _bulk_call(
        self, request: Message, timeout: Duration | None, parse: Callable[[Any, float], Result]
    ) -> Call[Result]:
        """A read that involves many nodes."""
        attempt_timeout_s = self.config.bulk_attempt_timeout_s
        kind = SegmentCall if isinstance(request, kv_pb2.ScanRequest) and request.HasField("segment") else ReadCall
        return kind(
            self._context, None, self.call_timeout_s(timeout), request, parse, attempt_timeout_s=attempt_timeout_s
        )

    def call_timeout_s(self, timeout: Duration | None) -> float:
        """The timeout of a call: `timeout`, or the client's default if it is None."""
        return self._timeout_s if timeout is None else check_seconds("timeout", timeout)

    def _request_id(self, request_id: bytes | None) -> bytes:
        return check_request_id(request_id) or self._context.rng.randbytes(REQUEST_ID_BYTES)


def _check_sizes(limit: int | None, page_size: int) -> None:
    if limit is not None and check_int("limit", limit) < 0:
        raise InvalidRequest(Reason.QUERY_INVALID, f"limit is {limit}, it must not be negative")
    if not 1 <= check_int("page_size", page_size) <= PAGE_SIZE_MAX:
        raise InvalidRequest(Reason.QUERY_INVALID, f"page_size is {page_size}, it must be from 1 to {PAGE_SIZE_MAX}")


def _names(argument: str, names: str | Iterable[str]) -> Iterable[str]:
    if not isinstance(names, Iterable):
        raise wrong_type(argument, "the name of a node, or a list of them", names)
    return (names,) if isinstance(names, str) else names
