"""Prevents a batch with the caller's id from being applied both whole and in chunks, whose ids differ.

That could happen if the list or the nodes' limits change before the call is repeated. So a batch that is cut first uses
up its id in each partition that it writes, with a marker: a write whose condition fails. The partition stores that
outcome, and rejects any other command with the same id.
"""

from collections.abc import Iterator, Sequence
from hashlib import sha256

from ..._internal.arguments import to_bytes
from ...errors import KeyNotFound, Reason, RingholdError, error_for
from ..operations import Delete, Get, Operation, Touch
from .retry_groups import OperationResult
from .retry_state import LOGGED_REFUSALS, without_doubt
from .routing import Routing

MARKERS_PER_REQUEST = 256
UNREACHABLE_VERSION = 2**62

LIMITS_CHANGED = (
    "this request_id was used for another batch, or under other batch limits of the nodes. Nothing was sent, because "
    "writes could be applied twice: read the records to learn which of them the earlier call applied"
)


def markers_for(
    operations: Sequence[Operation], chunks: Sequence[slice], routing: Routing
) -> Iterator[list[Operation]]:
    """Yields the batches of markers, which are sent under the caller's id before the chunks."""
    firsts: dict[int | None, Operation] = {}
    digest = sha256(b"".join(b"%d," % chunk.stop for chunk in chunks))
    for position, operation in enumerate(operations):
        if not isinstance(operation, Get) and not operation.request_id:
            key = to_bytes("key", operation.key)
            firsts.setdefault(routing.partition_of(key), operation)
            digest.update(b"%d %d %b" % (position, len(key), key))
    # A list with other keys or cuts gets other markers, so it is rejected before its first chunk.
    version = UNREACHABLE_VERSION + int.from_bytes(digest.digest()[:7], "big")
    markers = [marker_for(write, version) for write in firsts.values()]
    for start in range(0, len(markers), MARKERS_PER_REQUEST):
        yield markers[start : start + MARKERS_PER_REQUEST]


def marker_for(write: Operation, version: int) -> Operation:
    if isinstance(write, Delete):  # a full disk accepts only deletes
        return Delete(write.key, if_version=version)
    return Touch(write.key, None, if_version=version)


def check_markers(results: Sequence[OperationResult]) -> None:
    """Checks the results of markers. Raises RingholdError unless the chunks can be sent safely."""
    for result in results:
        if not isinstance(result, RingholdError) or isinstance(result, KeyNotFound):
            continue
        if result.reason == Reason.REQUEST_ID_REUSED:
            raise error_for(Reason.REQUEST_ID_REUSED, LIMITS_CHANGED)
        # Resolving a whole batch may have aborted the first command of a partition, but not its later ones.
        if result.reason not in LOGGED_REFUSALS or result.reason == Reason.REQUEST_ABORTED:
            raise without_doubt(result)
