"""Decides which concurrent operations to one node share a Batch, and completes each with its own result. No I/O.

A gRPC call costs the client far more CPU than one more operation in a Batch. An operation to an idle node is sent at
once as a call of its own. While the number of operations in flight to a node is at the threshold or above it, further
ones are collected and sent together in a Batch. Sharing must not change the result of an operation, so

* every mutation keeps its own request_id and anchor, and is a command of its own at the node;
* a Batch has at most one mutation of each key, and of each request_id;
* the operations of a Batch have the same attempt timeout, which doubles with each refusal;
* an operation is sent again alone if an error concerns the Batch as a whole.

See docs/reference/python.md.
"""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from math import inf
from typing import Any, Protocol

from ringhold.core.wire.status import is_bare_refusal

from ...errors import Reason, RingholdError, error_for
from ...proto.ringhold.v1 import kv_pb2
from ..operations import OPERATION_KINDS
from .calls import ATTEMPT_S_MIN, AttemptFailed, Event, ResponseReceived, SendRequest
from .config import ClientConfig
from .wire import error_in

WAITING_SHARE_MAX = 0.1
"""The share of an attempt's timeout that an operation may spend in the queue. The rest is for the response."""

BUSY_BYTES_MAX = 64 * 1024
"""The size of a call that is collected while the node is busy with others. A node takes or refuses a call as a whole,
and an overloaded one could not complete a larger one within an attempt."""


class OperationFuture(Protocol):
    """The part of asyncio.Future in use. The result None means that the caller must send the operation alone."""

    def done(self) -> bool: ...
    def set_result(self, event: Event | None, /) -> None: ...
    def cancel(self) -> object: ...


@dataclass(slots=True, eq=False)
class CoalescedOperation:
    """An operation in the queue or in flight."""

    send: SendRequest
    kind: str
    deadline: float
    future: OperationFuture
    is_sent: bool = False  # in a Batch
    is_sent_alone: bool = False  # it was the only one of its batch, so the caller sends it as a call of its own

    def complete(self, event: Event | None) -> None:
        """Sets the result, unless the caller has cancelled the operation or it has expired."""
        if not self.future.done():
            self.future.set_result(event)

    def expire(self) -> None:
        if self.is_sent:
            self.complete(AttemptFailed(error_for(Reason.NO_ANSWER, "no answer came in time")))
        else:
            self.complete(
                AttemptFailed(error_for(Reason.TIMED_OUT, "the deadline passed before the operation was sent"))
            )


@dataclass(slots=True)
class OpenBatch:
    """Operations that will be sent together, and the keys and the request_ids of its mutations."""

    opened_at: float
    attempt_s: float
    operations: list[CoalescedOperation] = field(default_factory=list)
    size_bytes: int = 0
    keys: set[bytes] = field(default_factory=set)
    request_ids: set[bytes] = field(default_factory=set)

    def claim_ids(self, mutation: Any) -> bool:
        """Adds a mutation's key and request_id. Returns False and adds nothing if either is already in the batch."""
        key, request_id = mutation.key, mutation.request_id
        if key in self.keys or request_id in self.request_ids:
            return False
        self.keys.add(key)
        self.request_ids.add(request_id)
        return True


@dataclass(frozen=True, slots=True)
class SharedCall:
    """A Batch call to send. One of `complete`, `fail` and `cancel` must follow."""

    operations: Sequence[CoalescedOperation]
    timeout_s: float
    silence_s: float

    def send_to(self, address: str) -> SendRequest:
        metadata = self.operations[-1].send.metadata
        return SendRequest(address, self.request(), self.timeout_s, metadata, silence_s=self.silence_s)

    def request(self) -> kv_pb2.BatchRequest:
        request = kv_pb2.BatchRequest()
        add = request.operations.add
        for operation in self.operations:
            getattr(add(), operation.kind).CopyFrom(operation.send.request)
        return request

    def complete(self, response: kv_pb2.BatchResponse) -> None:
        results = response.results
        if len(results) != len(self.operations):
            self.fail(error_for(Reason.UNKNOWN, "a batch response has the wrong number of results"))
            return
        for operation, result in zip(self.operations, results, strict=True):
            if result.HasField(operation.kind):
                operation.complete(ResponseReceived(getattr(result, operation.kind)))
                continue
            error = error_in(result)
            # ANSWER_TOO_LARGE only says that the response had no room for the record, so it is read again, alone.
            operation.complete(None if error.reason == Reason.ANSWER_TOO_LARGE else AttemptFailed(error))

    def fail(self, error: RingholdError) -> None:
        for operation in self.operations:
            operation.complete(event_for_call_error(operation, error))

    def cancel(self) -> None:
        """Cancels the operations that have no result yet."""
        for operation in self.operations:
            operation.future.cancel()


class CoalescingQueue:
    """The operations that wait for one node, and the number of operations in flight to it."""

    def __init__(self, config: ClientConfig) -> None:
        self._config = config
        self._wait_s_max = min(config.coalesced_wait_s_max, config.attempt_timeout_s * WAITING_SHARE_MAX)
        self._batches: deque[OpenBatch] = deque()
        self._newest: dict[float, OpenBatch] = {}
        """The last batch in `_batches` for each attempt timeout."""
        self._in_flight = 0

    def has_sendable_batch(self) -> bool:
        return bool(self._batches) and self._in_flight < self._config.coalescing_threshold

    def overdue_in_s(self, now: float) -> float:
        """Seconds until the oldest batch is sent regardless of the threshold. Infinite if no batch waits."""
        return self._batches[0].opened_at + self._wait_s_max - now if self._batches else inf

    def add(self, send: SendRequest, future: OperationFuture, now: float) -> CoalescedOperation | None:
        """Queues an operation; `future` receives its result. Returns None if it must be sent alone, at once."""
        request = send.request
        size = request.ByteSize()
        if size > self._config.coalesced_operation_bytes_max:
            return None
        kind = OPERATION_KINDS[type(request)]
        batch = self._batch_with_room(size, self._attempt_s(min(send.timeout_s, send.silence_s)), now)
        if kind != "get" and not batch.claim_ids(request):
            return None
        operation = CoalescedOperation(send, kind, now + send.timeout_s, future)
        batch.operations.append(operation)
        batch.size_bytes += size
        return operation

    def take_sendable(self, now: float) -> list[SharedCall]:
        """Removes the batches that are to be sent now. Their operations are in flight until `record_finished`.

        The only operation of a batch is completed with None instead: its caller sends it alone.
        """
        calls: list[SharedCall] = []
        while self._batches and (self.has_sendable_batch() or self.overdue_in_s(now) <= 0):
            batch = self._batches.popleft()
            if self._newest[batch.attempt_s] is batch:
                del self._newest[batch.attempt_s]
            operations = [operation for operation in batch.operations if not operation.future.done()]
            if not operations:
                continue
            self._in_flight += len(operations)
            if len(operations) == 1:
                operations[0].is_sent_alone = True
                operations[0].complete(None)
            else:
                calls.append(self._shared_call(operations, batch.attempt_s - (now - batch.opened_at), now))
        return calls

    def record_finished(self, operations: int) -> None:
        """Records that a shared call with this number of operations, or a call of a single operation, has ended."""
        self._in_flight -= operations

    def cancel(self) -> None:
        self._newest.clear()
        while self._batches:
            for operation in self._batches.popleft().operations:
                operation.future.cancel()

    def _attempt_s(self, timeout_s: float) -> float:
        """Rounds a timeout down to `attempt_timeout_s` times a power of two. Nodes let longer attempts queue longer."""
        attempt_s = self._config.attempt_timeout_s
        while attempt_s < 2 * attempt_s <= timeout_s:  # 0 and infinity do not grow
            attempt_s *= 2
        return attempt_s

    def _batch_with_room(self, size: int, attempt_s: float, now: float) -> OpenBatch:
        if (last := self._newest.get(attempt_s)) is not None:
            bytes_max = self._config.coalesced_bytes_max
            if self._in_flight >= self._config.coalescing_threshold:
                bytes_max = min(bytes_max, BUSY_BYTES_MAX)
            fits = last.size_bytes + size <= bytes_max
            if fits and len(last.operations) < self._config.coalesced_operations_max:
                return last
        self._newest[attempt_s] = opened = OpenBatch(now, attempt_s)
        self._batches.append(opened)
        return opened

    def _shared_call(self, operations: Sequence[CoalescedOperation], attempt_s: float, now: float) -> SharedCall:
        """Creates the Batch call. Its timeout is the rest of the attempt, but not beyond the latest deadline.

        A working node gets half of the time until the earliest deadline, because all operations wait for the slowest.
        """
        for operation in operations:
            operation.is_sent = True
        deadlines = [operation.deadline for operation in operations]
        patience_s = (min(deadlines) - now) / 2
        if patience_s > attempt_s and operations[0].send.silence_s < inf:
            return SharedCall(operations, patience_s, operations[0].send.silence_s)
        needed_s = max(deadlines) - now
        return SharedCall(operations, max(ATTEMPT_S_MIN, min(attempt_s, needed_s)), inf)


def event_for_call_error(operation: CoalescedOperation, error: RingholdError) -> Event | None:
    """The event for an operation whose Batch failed as a whole. None if it must be sent alone."""
    if error.reason == Reason.BATCH_TOO_LARGE or (error.reason == Reason.MESSAGE_TOO_LARGE and operation.kind == "get"):
        return None
    if is_bare_refusal(error):  # a copy would pass for a node's answer
        return None
    if error.reason == Reason.MESSAGE_TOO_LARGE:  # it may be the response that was too large
        message = f"the mutation may or may not have been applied: the answer to a batch was lost: {error.message}"
        return AttemptFailed(error_for(Reason.IN_DOUBT, message))
    return AttemptFailed(type(error)(error.reason, error.message, error.details))
