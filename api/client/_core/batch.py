"""The state machine of a batch: failed operations are retried, the results of the others are kept.

Operations are retried in *groups* (retry_groups.py). Each attempt first fetches the anchors that groups of mutations
lack, and then sends all incomplete groups that have one. A group is *named* if the caller gave its ID but no anchor.
"""

from collections.abc import Iterator, Mapping, Sequence

from ringhold.core.wire.commands import ANCHOR_WANTED

from ...errors import Reason, RingholdError, error_for
from ...proto.ringhold.v1 import kv_pb2
from ..operations import OPERATION_KINDS, Operation, add_operation
from .calls import Call, CallContext, Effect, Fail, Finish
from .retry_groups import OperationResult, RetryGroup, group_operations
from .retry_state import MutationRetryState, ReadRetryState, log_time_in
from .wire import error_in


class BatchCall(Call[list[OperationResult]]):
    """A call that sends a batch and returns one result per operation. It fails as a whole only if nothing was applied.

    `partitions` has the partition of each operation. If None, they are computed once the topology is known. `encoded`
    has the operations' messages if they were encoded before, because encoding uses up an iterator of index values.
    """

    def __init__(
        self,
        context: CallContext,
        timeout_s: float,
        operations: Sequence[Operation],
        request_id: bytes,
        partitions: Sequence[int | None] | None = None,
        encoded: Sequence[kv_pb2.Operation] = (),
    ) -> None:
        self.operations = operations
        self._request = kv_pb2.BatchRequest(request_id=request_id)
        if not encoded:
            self._requests = [add_operation(self._request, operation) for operation in operations]
        else:
            self._request.operations.extend(encoded)
            kinds = [OPERATION_KINDS[operation._request_type] for operation in operations]
            self._requests = [getattr(each, kind) for each, kind in zip(self._request.operations, kinds, strict=True)]
        self._keys = [request.key for request in self._requests]
        super().__init__(context, self._keys[0] if self._keys else None, timeout_s)
        self._attempt_timeout_s = context.config.bulk_attempt_timeout_s
        self.request_id = request_id
        self._partitions = partitions
        self._groups: list[RetryGroup] = []
        self._sent: list[RetryGroup] = []
        self._has_requested_anchors = False
        self._preparation = ReadRetryState()
        if all(getattr(each, "consistency", None) == kv_pb2.CONSISTENCY_STALE for each in self._requests):
            self.at_nearest_replica()

    @property
    def size_bytes(self) -> int:
        return self._request.ByteSize()

    @property
    def encoded(self) -> Sequence[kv_pb2.Operation]:
        return self._request.operations

    def part(self, positions: Sequence[int], request_id: bytes) -> "BatchCall":
        """A new call with some of the operations."""
        operations, encoded = [self.operations[at] for at in positions], [self.encoded[at] for at in positions]
        return BatchCall(self._context, self._timeout_s, operations, request_id, encoded=encoded)

    def start(self, now: float) -> Effect[list[OperationResult]]:
        return super().start(now) if self._requests else Finish([])

    def _whole_request(self) -> kv_pb2.BatchRequest:
        return self._request

    def _attempt(self, now: float) -> Effect[list[OperationResult]]:
        routing = self._context.routing
        if not self._groups:
            partitions = self._partitions or [routing.partition_of(key) for key in self._keys]
            self._groups = group_operations(self.operations, self._keys, partitions, self.request_id)
        without_anchor = []
        for group in self._groups:
            retries = group.retries
            if not isinstance(retries, MutationRetryState) or retries.anchor is not None:
                continue
            if not retries.is_named:
                retries.anchor = routing.log_time_ms(group.partition, now)
            if retries.anchor is None and not group.is_complete:
                without_anchor.append(group)
        if without_anchor and not self._has_requested_anchors:
            self._has_requested_anchors, self._sent = True, without_anchor
            return self._send(self._anchors_request(), now, self._handle_anchors, self._handle_preparation_error)
        return self._send_operations(now)

    # Anchors

    def _anchors_request(self) -> kv_pb2.BatchRequest:
        """Builds a batch that asks for each named group's anchor. For other groups it reads a key, for the log time."""
        request = kv_pb2.BatchRequest(request_id=self.request_id)
        for group in self._sent:
            if not group.is_named:
                request.operations.add().get.key = self._keys[group.positions[0]]
                continue
            for position in group.positions:
                request.operations.append(self._request.operations[position])
                getattr(request.operations[-1], OPERATION_KINDS[type(self._requests[position])]).anchor = ANCHOR_WANTED
        return request

    def _handle_anchors(self, response: kv_pb2.BatchResponse, now: float) -> Effect[list[OperationResult]]:
        if len(response.results) != sum(len(group.keys) if group.is_named else 1 for group in self._sent):
            return self._handle_preparation_error(wrong_number_of_results(), now)
        results = iter(response.results)
        failure = self._record_errors([self._take_anchor(group, results, now) for group in self._sent], now)
        # A group that still has no anchor is left out of the next attempt, and requests one again after it.
        if any(not group.is_complete and not group.needs_anchor for group in self._groups):
            return self._next_step(now)
        self._has_requested_anchors = False
        return self._finish_or_retry(failure, now)

    def _take_anchor(
        self, group: RetryGroup, results: Iterator[kv_pb2.OperationResult], now: float
    ) -> RingholdError | None:
        """Takes the group's part of the results. Returns the error that requires a retry, if any."""
        assert isinstance(group.retries, MutationRetryState)
        if group.is_named:
            errors = {at: self._error_of(at, next(results), now) for at in group.keys}
            group.record_wanted_anchor(errors)
            return next(filter(is_transient, errors.values()), None) if group.needs_anchor else None
        result = next(results)
        error = self._error_of(group.positions[0], result, now) if result.HasField("error") else None
        if error is None:
            self._context.routing.observe_header(result.get.header, self._address, now)
            group.retries.set_anchor(result.get.header.log_time_ms)
        elif not group.retries.take_anchor_of_read(error):
            group.retries.record_anchor_error(error)
            return error
        return None

    def _handle_preparation_error(self, error: RingholdError, now: float) -> Effect[list[OperationResult]]:
        """Handles a failed request for the topology or for anchors. No mutation was sent with it."""
        self._has_requested_anchors = False
        final = self._preparation.record_error(error)
        if final is None:
            return self._retry(error, now)
        if all(group.has_no_effect for group in self._groups):
            return Fail(final)
        for group in self._groups:
            if group.needs_anchor:
                group.record_error(final)
        return self._finish()

    # Operations

    def _send_operations(self, now: float) -> Effect[list[OperationResult]]:
        self._has_requested_anchors = False
        self._sent = [group for group in self._groups if not group.is_complete and not group.needs_anchor]
        if not self._sent:
            return self._finish_or_retry(self._preparation.deadline_error(), now)
        for group in self._sent:
            if isinstance(group.retries, MutationRetryState):
                assert group.retries.anchor, "a group without an anchor is not sent"
                for mutation in [self._requests[position] for position in group.positions]:
                    assert not isinstance(mutation, kv_pb2.GetRequest)
                    mutation.anchor = group.retries.anchor
        request = self._request
        if len(self._sent) < len(self._groups):  # only a retry pays for a copy
            operations = [request.operations[position] for position in self._sent_positions()]
            request = kv_pb2.BatchRequest(operations=operations, request_id=self.request_id)
        return self._send(request, now, self._handle_response, self._handle_error)

    def _sent_positions(self) -> list[int]:
        return sorted(position for group in self._sent for position in group.positions)

    def _handle_response(self, response: kv_pb2.BatchResponse, now: float) -> Effect[list[OperationResult]]:
        positions = self._sent_positions()
        if len(response.results) != len(positions):
            return self._handle_error(wrong_number_of_results(), now)
        received = dict(zip(positions, response.results, strict=True))
        errors = [group.record_results(self._results_of(group, received, now)) for group in self._sent]
        return self._finish_or_retry(self._record_errors(errors, now), now)

    def _record_errors(self, errors: Sequence[RingholdError | None], now: float) -> RingholdError | None:
        """Takes the error of each group in a response, None for one that needs no retry, and returns the first.

        If the endpoint has served no group, the routing hears of that error as if the whole request had failed.
        """
        failures = [error for error in errors if error is not None]
        if len(failures) == len(errors):
            self._context.routing.observe_error(None, self._address, failures[0], now)
        return failures[0] if failures else None

    def _results_of(
        self, group: RetryGroup, received: Mapping[int, kv_pb2.OperationResult], now: float
    ) -> dict[int, OperationResult]:
        """Converts the results of a group. They come from one partition, so only the last header is recorded."""
        results: dict[int, OperationResult] = {}
        answer = None
        for position in group.keys:
            result, kind = received[position], OPERATION_KINDS[type(self._requests[position])]
            if not result.HasField(kind):
                results[position] = self._error_of(position, result, now)
                continue
            answer = getattr(result, kind)
            if kind == "get":
                results[position] = self._context.record_of(self._keys[position], answer)
            else:
                results[position] = answer.number if kind == "increment" else answer.version
        if answer is not None:
            self._context.routing.observe_header(answer.header, self._address, now)
        return results

    def _error_of(self, position: int, result: kv_pb2.OperationResult, now: float) -> RingholdError:
        error = error_in(result)
        partition = self._context.routing.partition_of(self._keys[position])
        if partition is not None:
            self._context.routing.observe_log_time(partition, log_time_in(error), now)
        return error

    def _handle_error(self, error: RingholdError, now: float) -> Effect[list[OperationResult]]:
        if not is_transient(error) and all(group.has_no_effect for group in self._groups):
            return Fail(error)
        errors = [group.record_error(error) for group in self._sent]
        return self._finish_or_retry(next(filter(None, errors), None), now)

    def _finish_or_retry(self, error: RingholdError | None, now: float) -> Effect[list[OperationResult]]:
        if all(group.is_complete for group in self._groups):
            return self._finish()
        return self._retry(error or self._preparation.deadline_error(), now)

    def _on_deadline(self) -> Effect[list[OperationResult]]:
        return self._finish() if self._groups else Fail(self._preparation.deadline_error())

    def _finish(self) -> Effect[list[OperationResult]]:
        results: dict[int, OperationResult] = {}
        for group in self._groups:
            if not group.is_complete:
                group.record_deadline()
            results.update(group.results)
        return Finish([results[position] for position in range(len(self.operations))])


def is_transient(error: RingholdError) -> bool:
    """Whether a read would be retried after this error."""
    return ReadRetryState().record_error(error) is None


def wrong_number_of_results() -> RingholdError:
    return error_for(Reason.UNKNOWN, "a batch response has the wrong number of results")
