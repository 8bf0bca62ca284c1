"""Cuts a batch that exceeds the limits of a request into chunks, which are sent one after the other.

The cuts and the chunks' ids depend only on the operations and the batch's id. A repeated call therefore sends the same
commands under the same ids, and each is applied once. Changing either rule breaks that across client releases.

A batch with the caller's id stays whole if the nodes may accept it. Their limits decide only that, and never where the
cuts are.

If the list or the limits change before a call is repeated, it could be applied both whole and in chunks, whose ids
differ. So a batch that is cut first uses up the caller's id in each partition that it writes, with a *marker*: a write
whose condition fails. The partition stores that outcome, and rejects any other command with the same id.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from hashlib import sha256

from ringhold.core.language.arguments import to_bytes
from ringhold.core.wire.commands import (
    DRAWN_BYTES,
    DRAWN_MARK,
    NO_ROOM_FOR_ENTRIES,
    REQUEST_ID_BYTES,
    RESENT_MARK,
    is_drawn,
)
from ringhold.core.wire.status import LOGGED_REFUSALS

from ...errors import TRANSIENT_ERRORS, InDoubt, InvalidRequest, Reason, RingholdError, error_for
from ...limits import Limits
from ..operations import Delete, Get, Operation, Touch
from .batch import BatchCall
from .checked_operations import CheckedOperations
from .retry_groups import OperationResult
from .retry_state import without_doubt
from .routing import Routing
from .size_refusals import WHOLE_REQUEST_REASONS, size_of, with_cause
from .split_batch import NODE_LIMITS, SplitBatch

MARKERS_PER_REQUEST = 256
UNREACHABLE_VERSION = 2**62

LIMITS_CHANGED = (
    "this request_id was used for another batch, or under other batch limits of the nodes. Nothing was sent, because "
    "writes could be applied twice: read the records to learn which of them the earlier call applied"
)


FRAMING_BYTES_MAX = 20
"""The most bytes that a request adds to each operation: a tag, a length and an anchor."""

NOT_REPEATABLE = (
    "this batch needs several requests, but an anchor or the ID of an InDoubt belongs to only one: "
    "resolve each InDoubt, or repeat the batch with the request_id that you first gave it and no anchors"
)

NO_ROOM_MESSAGE = re.compile(NO_ROOM_FOR_ENTRIES.format(size="[0-9]+"))
"""It must match from the start, because other messages quote keys and values."""

CHUNK_MARK = b"c"
"""Follows a generated id in a chunk, so that the id is recognized if the caller takes it from an InDoubt."""

BATCH_LIST_ITEMS_MAX = 48_000
"""A node accepts 64,000 protobuf fields, and an operation has fewer than 16 outside its lists."""


class LongBatch:
    """A batch that may need several requests. `given_id` is the caller's request id, if any.

    Send and `check` the `markers`. Then send each of `chunks`, and `record` its outcomes before taking the next.
    `reported` has the limits of the nodes, and `new_batch` takes the arguments of a SplitBatch that differ by chunk.
    """

    def __init__(
        self,
        *,
        checked: CheckedOperations,
        request_id: bytes,
        given_id: bytes | None,
        reported: Limits,
        new_batch: Callable[..., SplitBatch],
    ) -> None:
        self._checked = checked
        self._operations = checked.operations
        self._request_id = request_id
        self._given_id = given_id
        self._reported = reported
        self._new_batch = new_batch
        self._spans = list(chunk_spans(checked, NODE_LIMITS))
        self._stays_whole = not checked.refusals and (len(self._spans) == 1 or self._may_fit())
        self._has_sent = False
        self.results: list[OperationResult] = []
        if len(self._spans) > 1 and self._repeats_one_request():
            raise error_for(Reason.BATCH_TOO_LARGE, NOT_REPEATABLE)

    def markers(self, routing: Routing) -> Iterator[SplitBatch]:
        if self._given_id and not self._stays_whole:
            for markers in markers_for(self._checked, self._spans, routing):
                yield self._new_batch(operations=markers, request_id=self._given_id)

    def check(self, markers: SplitBatch, outcomes: Sequence[list[OperationResult] | RingholdError]) -> None:
        check_markers(markers.results(outcomes))

    def chunks(self) -> Iterator[SplitBatch]:
        if self._stays_whole:
            yield self._chunk(slice(0, len(self._operations)), self._request_id)
            return
        for number, span in enumerate(self._spans):
            if len(self.results) == len(self._operations):  # `record` fills in all results after a failure
                return
            if span.start in self._checked.refusals:
                self.results.append(self._checked.refusals[span.start])
            else:
                yield self._chunk(span, chunk_id(self._request_id, number))

    def _chunk(self, span: slice, request_id: bytes) -> SplitBatch:
        encoded = self._checked.encoded(span)
        return self._new_batch(operations=self._operations[span], request_id=request_id, encoded=encoded)

    def record(self, chunk: SplitBatch, outcomes: Sequence[list[OperationResult] | RingholdError]) -> None:
        """Records a chunk's results. If the first chunk fails as a whole, nothing is applied, so it raises.

        An operation that is too large for a request is alone in its chunk, and fails no other.
        """
        try:
            results = chunk.results(outcomes)
        except RingholdError as error:
            if len(chunk.operations) == 1 and error.reason in WHOLE_REQUEST_REASONS:
                self.results.append(with_cause(error, chunk.operations[0]))
                return
            if not self._has_sent:
                raise
            results = [error] * len(chunk.operations)
        self._has_sent = True
        self.results += results
        # Such a write may still be applied, or be repeated by the caller. No later write to its key may overtake it.
        if cause := temporary_error_in(results):
            self.results += [not_sent(cause)] * (len(self._operations) - len(self.results))

    def _may_fit(self) -> bool:
        """Whether to send the batch whole although it exceeds the default limits by which it would be cut."""
        if self._given_id:
            return self._is_within_any(NODE_LIMITS, self._reported)
        if self._reported == Limits():  # `_spans` has the answer
            return False
        return next(chunk_spans(self._checked, self._reported)) == slice(0, len(self._operations))

    def _is_within_any(self, *limits: Limits) -> bool:
        """Whether the batch fits one of the limits. Anchors or too many protobuf fields can still make it too large."""
        if max(self._checked.list_items) > BATCH_LIST_ITEMS_MAX:  # this operation must fail alone
            return False
        byte_limits = [each.batch_bytes_max for each in limits if len(self._operations) <= each.batch_operations_max]
        return bool(byte_limits) and self._checked.request_bytes(self._request_id) <= max(byte_limits)

    def _repeats_one_request(self) -> bool:
        """Whether the caller passed the id or anchor of one chunk's InDoubt, which would reapply the other chunks."""
        if not self._given_id:
            return False
        if self._stays_whole:
            return is_drawn(self._given_id) and self._given_id.startswith(CHUNK_MARK, REQUEST_ID_BYTES)
        writes = (each for each in self._operations if not isinstance(each, Get))
        return is_drawn(self._given_id) or any(each.anchor and not each.request_id for each in writes)


class LeftOver:
    """Resends the writes of a call that found no room for their index entries, and updates its `results`.

    A client can't foresee how many entries its values have. But the refusals are stored outcomes, so a repeated batch
    resends the same writes under the same ids. `record` the outcome of each of `calls` before taking the next.
    """

    def __init__(self, *, call: BatchCall, results: list[OperationResult]) -> None:
        self._call = call
        self._results = results
        self._positions: list[int] = []

    def calls(self) -> Iterator[BatchCall]:
        """Each is shorter than the one before, because a command always has room for its first record."""
        request_id = self._call.request_id
        while positions := self._left_over():
            self._positions = positions
            if cause := temporary_error_in(self._results):  # as for a further chunk
                self.record(not_sent(cause))
                return
            request_id = chunk_id(request_id, -1)[:REQUEST_ID_BYTES] + RESENT_MARK
            yield self._call.part(positions, request_id)

    def record(self, outcome: list[OperationResult] | RingholdError) -> None:
        for number, position in enumerate(self._positions):
            self._results[position] = outcome if isinstance(outcome, RingholdError) else outcome[number]

    def _left_over(self) -> list[int]:
        """Leaves out a write that would overtake a later one to its key."""
        positions, overtaken = [], set()
        for position, operation in reversed(list(enumerate(self._call.operations))):
            if isinstance(operation, Get):
                continue
            key, result = to_bytes("key", operation.key), self._results[position]
            has_no_room = isinstance(result, InvalidRequest) and NO_ROOM_MESSAGE.match(result.message)
            if has_no_room and not operation.request_id and key not in overtaken:
                positions.append(position)
            else:
                overtaken.add(key)
        return positions[::-1]


def temporary_error_in(results: Sequence[OperationResult]) -> RingholdError | None:
    return next((each for each in results if isinstance(each, (InDoubt, *TRANSIENT_ERRORS))), None)


def may_be_cut(checked: CheckedOperations) -> bool:
    return bool(checked.refusals) or next(chunk_spans(checked, NODE_LIMITS)).stop < len(checked.operations)


def chunk_spans(checked: CheckedOperations, limits: Limits) -> Iterator[slice]:
    bytes_max = limits.batch_bytes_max - limits.request_id_bytes_max - FRAMING_BYTES_MAX
    # A node's limit of protobuf fields grows with that of operations.
    items_max = BATCH_LIST_ITEMS_MAX * max(1, limits.batch_operations_max / NODE_LIMITS.batch_operations_max)
    start = chunk_bytes = chunk_items = 0
    for position, (size, items) in enumerate(zip(checked.sizes, checked.list_items, strict=True)):
        is_full = (
            position - start == limits.batch_operations_max
            or chunk_bytes + size + FRAMING_BYTES_MAX > bytes_max
            or chunk_items + items > items_max
        )
        if is_full and position > start:
            yield slice(start, position)
            start, chunk_bytes, chunk_items = position, 0, 0
        chunk_bytes += size + FRAMING_BYTES_MAX
        chunk_items += items
    yield slice(start, len(checked.operations))


def chunk_id(request_id: bytes, number: int) -> bytes:
    """Derives a chunk's request id by hashing. A suffix could exceed the size limit, or collide with another id."""
    digest = sha256(b"chunk %d of %b" % (number, request_id)).digest()
    return digest[:DRAWN_BYTES] + DRAWN_MARK + CHUNK_MARK if is_drawn(request_id) else digest[:REQUEST_ID_BYTES]


def not_sent(cause: RingholdError) -> RingholdError:
    message = f"this operation was not sent, because an earlier one in the batch failed with {cause.reason}"
    if isinstance(cause, InDoubt):
        return error_for(Reason.TIMED_OUT, message)
    return error_for(cause.reason, message, cause.details)


def markers_for(checked: CheckedOperations, chunks: Sequence[slice], routing: Routing) -> Iterator[list[Operation]]:
    """Yields the batches of markers, which are sent under the caller's id before the chunks.

    A partition's marker has the first of its keys that is valid by default. Without one, it has the shortest, so that a
    node which refuses that key refuses all writes to the partition.
    """
    firsts: dict[int | None, tuple[int, Operation]] = {}
    digest = sha256(b"".join(b"%d," % chunk.stop for chunk in chunks))
    key_bytes_max = max(NODE_LIMITS.batch_bytes_max, routing.batch_limits.batch_bytes_max) - FRAMING_BYTES_MAX
    for position, operation in enumerate(checked.operations):
        if isinstance(operation, Get) or operation.request_id or size_of(operation.key) > key_bytes_max:
            continue
        key = to_bytes("key", operation.key)
        digest.update(b"%d %d %b" % (position, len(key), key))
        partition, excess = routing.partition_of(key), max(0, len(key) - NODE_LIMITS.key_bytes_max)
        if key and (partition not in firsts or excess < firsts[partition][0]):
            firsts[partition] = excess, operation
    # A list with other keys or cuts gets other markers, so it is rejected before its first chunk.
    version = UNREACHABLE_VERSION + int.from_bytes(digest.digest()[:7], "big")
    markers = [marker_for(write, version) for _, write in firsts.values()]
    for start in range(0, len(markers), MARKERS_PER_REQUEST):
        yield markers[start : start + MARKERS_PER_REQUEST]


def marker_for(write: Operation, version: int) -> Operation:
    if isinstance(write, Delete):  # a full disk accepts only deletes
        return Delete(write.key, if_version=version)
    return Touch(write.key, None, if_version=version)


def check_markers(results: Sequence[OperationResult]) -> None:
    """Checks the results of markers. Raises RingholdError unless the chunks can be sent safely."""
    for result in results:
        if not isinstance(result, RingholdError) or result.reason in (Reason.KEY_NOT_FOUND, Reason.KEY_TOO_LARGE):
            continue
        if result.reason == Reason.REQUEST_ID_REUSED:
            raise error_for(Reason.REQUEST_ID_REUSED, LIMITS_CHANGED)
        # Resolving a whole batch may have aborted the first command of a partition, but not its later ones.
        if result.reason not in LOGGED_REFUSALS or result.reason == Reason.REQUEST_ABORTED:
            raise without_doubt(result)
