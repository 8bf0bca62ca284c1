"""Prevents a batch with the caller's id from being applied both whole and in chunks, whose ids differ.

That could happen if the nodes' limits change before the call is repeated. A marker is a write whose condition fails, so
it changes nothing. Its partition still stores the outcome, and rejects any other command with the same id.
"""

from collections.abc import Iterator, Sequence
from hashlib import sha256

from ....ring.feature_levels import ANCHOR_WANTED_LEVEL
from ..._internal.arguments import to_bytes
from ..._internal.wire.commands import REQUEST_ID_BYTES
from ...errors import KeyNotFound, Reason, RingholdError, error_for
from ..operations import Delete, Get, Operation, Touch
from .retry_groups import OperationResult
from .retry_state import LOGGED_REFUSALS, without_doubt
from .routing import Routing

MARKERS_PER_REQUEST = 256
UNREACHABLE_VERSION = 2**62

KEY_REFUSALS = frozenset({Reason.KEY_EMPTY, Reason.KEY_TOO_LARGE, Reason.PERMISSION_DENIED})

LIMITS_CHANGED = (
    "this request_id was used for another batch, or under other batch limits of the nodes. Nothing was sent, because "
    "writes could be applied twice: read the records to learn which of them the earlier call applied"
)


def markers_for(
    operations: Sequence[Operation], request_id: bytes, routing: Routing, *, is_whole: bool
) -> Iterator[list[Operation]]:
    """Batches to send under `request_id`, before the operations."""
    writes = [each for each in operations if not isinstance(each, Get) and not each.request_id]
    if not writes or routing.feature_level < ANCHOR_WANTED_LEVEL:  # below it, an id alone does not prevent a repeat
        return
    # The first marker records whether the batch was cut.
    own_id = sha256(b"marker of %b" % request_id).digest()[:REQUEST_ID_BYTES]
    markers = [marker_for(writes[0], own_id, UNREACHABLE_VERSION + is_whole)]
    if not is_whole:
        # Clients up to 0.4.0 send no marker, but their batch has used its id in each partition that it wrote.
        firsts = {routing.partition_of(to_bytes("key", each.key)): each for each in reversed(writes)}
        markers += [marker_for(each, None, UNREACHABLE_VERSION) for each in firsts.values()]
    for start in range(0, len(markers), MARKERS_PER_REQUEST):
        yield markers[start : start + MARKERS_PER_REQUEST]


def marker_for(write: Operation, request_id: bytes | None, version: int) -> Operation:
    if isinstance(write, Delete):  # a full disk accepts only deletes
        return Delete(write.key, request_id, if_version=version)
    return Touch(write.key, None, request_id, if_version=version)


def check_markers(results: Sequence[OperationResult], *, is_whole: bool) -> None:
    """Raises RingholdError unless the operations can be sent safely."""
    for result in results:
        if not isinstance(result, RingholdError) or isinstance(result, KeyNotFound):
            continue
        if is_whole and result.reason in KEY_REFUSALS:  # with this key, no earlier call got as far as its chunks
            continue
        if result.reason == Reason.REQUEST_ID_REUSED:
            raise error_for(Reason.REQUEST_ID_REUSED, LIMITS_CHANGED)
        # Resolving a whole batch may have aborted the first command of a partition, but not its later ones.
        if result.reason not in LOGGED_REFUSALS or result.reason == Reason.REQUEST_ABORTED:
            raise without_doubt(result)
