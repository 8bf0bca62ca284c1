"""Finds the restores that have not reached their end, for the health and the metrics."""

from collections.abc import Iterator, Sequence
from contextlib import suppress

from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import UnfinishedRestore
from ringhold.core.language.keys import prefix_end
from ringhold.core.wire.restore_positions import POSITION_PREFIX, position_in
from ringhold.ring.topology import SYSTEM_GROUP

from ...state.statemachine.encoding import decode_row
from ...state.storage.checksums import Damaged, verify_checksum
from ...state.storage.engine import Reader
from ...state.storage.keyspace import row_key

ROWS_MAX = 64
BYTES_MAX = 256 * KIB
"""The scan limits for all partitions of a node together, because users may store anything under the prefix (P12)."""


def find_unfinished_restores(led: Sequence[int], engine: Reader) -> Iterator[UnfinishedRestore]:
    """The restores whose progress records are in the partitions that this node leads."""
    rows_left = ROWS_MAX
    bytes_left = BYTES_MAX
    for group in led:
        if group == SYSTEM_GROUP or rows_left <= 0 or bytes_left <= 0:
            continue
        start = row_key(group, POSITION_PREFIX)
        with suppress(Damaged, ValueError):  # the scrub reports a damaged row, and the status must answer all the same
            for stored_key, stored in engine.scan(start, prefix_end(start), limit=rows_left, bytes_max=bytes_left):
                rows_left -= 1
                bytes_left -= len(stored)
                key = POSITION_PREFIX + stored_key.removeprefix(start)
                if position := position_in(key, decode_row(verify_checksum(stored)).value):
                    description = f"{position.describe()} (position {key.decode()})"
                    yield UnfinishedRestore(description=description, makes_copies=bool(position.to_prefix))
