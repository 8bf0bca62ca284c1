"""Divides a batch into one call for each leader, so that no node has to pass operations on to others.

The mutations of a partition stay together, because they form one command. Each call has its own retries.
"""

from collections.abc import Sequence

from ringhold.core.language.arguments import to_bytes
from ringhold.ring.hashing import partition_of

from ...errors import RingholdError
from ...limits import Limits
from ...proto.ringhold.v1 import kv_pb2
from ..operations import Operation
from .batch import BatchCall
from .calls import CallContext
from .retry_groups import OperationResult

SPLIT_OPERATIONS_MIN = 20
"""Smaller batches are sent whole: more calls would cost more than they save."""

NODE_LIMITS = Limits()
"""The default limits. A larger batch is not split, so that its refusal does not depend on the number of leaders."""


class SplitBatch:
    """A batch as one call per leader. Run `calls` concurrently, and combine their outcomes with `results`."""

    def __init__(
        self,
        *,
        context: CallContext,
        timeout_s: float,
        operations: Sequence[Operation],
        request_id: bytes,
        encoded: Sequence[kv_pb2.Operation] = (),
    ) -> None:
        self.operations = operations
        self.request_id = request_id
        self._context = context
        self._timeout_s = timeout_s
        self._count = len(operations)
        self._parts: list[Sequence[int]] = []  # for each of `calls`, the positions of its operations
        self.calls: list[BatchCall] = []
        if context.routing.partition_count and SPLIT_OPERATIONS_MIN <= self._count <= NODE_LIMITS.batch_operations_max:
            self._split(encoded)
            if sum(call.size_bytes for call in self.calls) <= NODE_LIMITS.batch_bytes_max:
                return
            encoded = self.encoded()
        self._parts = [range(self._count)]
        self.calls = [BatchCall(context, timeout_s, operations, request_id, encoded=encoded)]

    def encoded(self) -> list[kv_pb2.Operation]:
        """The messages of the operations, in their order."""
        messages: dict[int, kv_pb2.Operation] = {}
        for part, call in zip(self._parts, self.calls, strict=True):
            messages.update(zip(part, call.encoded, strict=True))
        return [messages[position] for position in range(self._count)]

    def _split(self, encoded: Sequence[kv_pb2.Operation]) -> None:
        """Creates a call for each leader. Operations whose leader is unknown share a call."""
        context, operations = self._context, self.operations
        partition_count = context.routing.partition_count
        # BatchCall refuses an object that is no operation. It may have no key.
        keys = [to_bytes("key", getattr(operation, "key", b"")) for operation in operations]
        partitions = [partition_of(key, partition_count) for key in keys]
        # Another thread may update the leaders meanwhile, so the leader of each partition is read only once.
        leaders = {partition: context.routing.leader_of(partition) for partition in set(partitions)}
        parts: dict[str | None, list[int]] = {}
        for position, partition in enumerate(partitions):
            parts.setdefault(leaders[partition], []).append(position)
        for part in parts.values():
            known = [partitions[position] for position in part]
            own = [operations[position] for position in part]
            self._parts.append(part)
            messages = [encoded[position] for position in part] if encoded else ()
            self.calls.append(BatchCall(context, self._timeout_s, own, self.request_id, known, messages))

    def results(self, outcomes: Sequence[list[OperationResult] | RingholdError]) -> list[OperationResult]:
        """One result for each operation, in their order. Raises an error if all calls have failed."""
        errors = [outcome for outcome in outcomes if isinstance(outcome, RingholdError)]
        if len(errors) == len(outcomes):
            raise errors[0]
        results: dict[int, OperationResult] = {}
        for part, outcome in zip(self._parts, outcomes, strict=True):
            each = [outcome] * len(part) if isinstance(outcome, RingholdError) else outcome
            results.update(zip(part, each, strict=True))
        return [results[position] for position in range(self._count)]
