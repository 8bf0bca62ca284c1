"""Checks and measures all operations of a batch before any is sent, in little memory.

A protobuf message takes over a kilobyte, so there are messages only for the chunk that is being sent. Most operations
are *plain*: they are immutable, and are encoded again then. The others have mappings that the application may change
meanwhile, or iterators that encoding uses up, so their bytes are kept.
"""

from array import array
from collections.abc import Sequence

from ...errors import InvalidRequest
from ...proto.ringhold.v1 import kv_pb2
from ..operations import Delete, Get, Increment, Operation, Set, Touch, add_operation
from .size_refusals import check_sendable, content_of, size_of
from .split_batch import NODE_LIMITS

SHORT_CHARACTERS_MAX = NODE_LIMITS.batch_bytes_max // 8
"""The keys and values of a short batch. A character has up to four bytes, which leaves half for IDs and anchors."""

REFUSED_BYTES = 2**40
"""The size of a refused operation. It exceeds all limits, so the operation gets a chunk of its own."""


def is_plain(operation: object) -> bool:
    if isinstance(operation, Set):
        return type(operation.indexes) is dict and not operation.indexes
    return isinstance(operation, (Get, Delete, Increment, Touch))


def is_short(operations: Sequence[Operation]) -> bool:
    """Whether it is certain without encoding them that the operations fit into one request."""
    if len(operations) > NODE_LIMITS.batch_operations_max or not all(map(is_plain, operations)):
        return False
    return sum(size_of(each.key) + size_of(getattr(each, "value", None)) for each in operations) <= SHORT_CHARACTERS_MAX


class CheckedOperations:
    """The `operations` of a batch, with the `sizes` of their messages and their `list_items`, by position.

    A wrong argument raises TypeError or InvalidRequest. An operation beyond a limit has its error in `refusals`
    instead, so that it fails alone, as one does that a node refuses.
    """

    def __init__(self, operations: Sequence[Operation], message_bytes_max: int) -> None:
        self.operations = operations
        self.sizes = array("Q")
        self.list_items = array("Q")
        self.refusals: dict[int, InvalidRequest] = {}
        self._kept: dict[int, bytes] = {}
        for position, operation in enumerate(operations):
            try:
                check_sendable(getattr(operation, "key", b""), content_of(operation), message_bytes_max)
                self._measure(position, operation)
            except InvalidRequest as error:
                if "limit" not in error.details:
                    raise
                self.refusals[position] = InvalidRequest(error.reason, error.message, error.details)
                self.sizes.append(REFUSED_BYTES)
                self.list_items.append(0)

    def _measure(self, position: int, operation: Operation) -> None:
        batch = kv_pb2.BatchRequest()
        request = add_operation(batch, operation)
        encoded = batch.operations[0].SerializeToString()
        self.sizes.append(len(encoded))
        self.list_items.append(list_items_in(request))
        if not is_plain(operation):
            self._kept[position] = encoded

    def encoded(self, span: slice) -> Sequence[kv_pb2.Operation]:
        """The messages of some operations, none of which was refused."""
        batch = kv_pb2.BatchRequest()
        for position in range(span.start, span.stop):
            if position in self._kept:
                batch.operations.add().MergeFromString(self._kept[position])
            else:
                add_operation(batch, self.operations[position])
        return batch.operations

    def request_bytes(self, request_id: bytes) -> int:
        """The size of one request with all operations, without anchors."""
        return sum(map(_field_bytes, self.sizes)) + _field_bytes(len(request_id))


def _field_bytes(size: int) -> int:
    """The size of a protobuf field with its tag and its length, which has seven bits in each byte."""
    return 1 + max(1, -(-size.bit_length() // 7)) + size


def list_items_in(request: object) -> int:
    """Counts the index entries or edits of an operation, which count towards a node's limit of protobuf fields."""
    if isinstance(request, kv_pb2.SetRequest):
        return len(request.indexes)
    if isinstance(request, kv_pb2.PatchRequest):
        return len(request.add) + len(request.edits.fields) + len(request.edits.forms)
    return 0
