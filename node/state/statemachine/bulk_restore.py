"""The fast path of a restore, which stores a command's records together instead of evaluating each.

It takes the usual command of a restore: new records without a TTL, in a partition that no watch or backup follows.
Replicas choose the path by where they have paused, so it must store exactly what records.py would.
"""

from collections.abc import Sequence

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState

from ..storage.checksums import add_checksum
from ..storage.keyspace import Kind, prefix
from .branches import NO_EFFECT
from .cost import SLICE_WORK_MAX, cost_to_append
from .declared_indexes import DeclaredIndexes
from .encoding import RESTORED, ROW, SIZE_BYTES, split_valid_indexes
from .operations import RESTORE, RESTORED_CONTENT_AT, RESTORED_VERSION_AT, SET, STANDBY_STEP, Operation
from .skipped_versions import may_keep_version
from .staged import StagedBatch

RESTORED_EFFECT = bytes([RESTORED])
NO_TTL = bytes(8)


class BulkRestore:
    """Stores restored records in one partition."""

    def __init__(self, *, group: int, state: GroupState, indexes: DeclaredIndexes) -> None:
        self._state = state
        self._indexes = indexes
        self._row_prefix = prefix(Kind.ROW, group)
        self._index_prefix = prefix(Kind.INDEX, group)

    def try_apply(self, operations: Sequence[Operation], staged: StagedBatch) -> bytes:
        """Apply a command and return its effects. If it needs the general path, change nothing and return none."""
        state, row_prefix, index_prefix = self._state, self._row_prefix, self._index_prefix
        first_effect = NO_EFFECT if operations[0][0] == STANDBY_STEP else b""
        operations = operations[len(first_effect) :]
        if state.instants or state.history_until_ms or state.journals or not operations:
            return b""
        changes: dict[bytes, bytes] = {}
        versions, size = [], 0
        indexed = []
        cost = cost_to_append(
            0, [(key, rest[RESTORED_CONTENT_AT:]) for kind, key, rest in operations if kind == RESTORE]
        )
        if cost.work > SLICE_WORK_MAX:  # only the general path can pause
            return b""
        for kind, key, rest in operations:
            row_key = row_prefix + key
            if kind != RESTORE or not rest.startswith(NO_TTL) or row_key in changes or staged.get(row_key) is not None:
                return b""
            changes[row_key] = add_checksum(ROW + rest[RESTORED_VERSION_AT:])
            versions.append(rest[RESTORED_VERSION_AT : RESTORED_VERSION_AT + 8])
            content = rest[RESTORED_CONTENT_AT:]
            size += len(key) + len(content) - SIZE_BYTES
            if entries := split_valid_indexes(content):
                indexed.append((content, entries))
            for entry in entries:
                changes[index_prefix + entry + key] = b""
        if not all(may_keep_version(state, int.from_bytes(each, "big"), 0) for each in (min(versions), max(versions))):
            return b""
        self._indexes.note_gaps(((SET, key, rest[RESTORED_CONTENT_AT:]) for _, key, rest in operations), staged)
        for content, entries in indexed:
            self._indexes.note_value(content, staged)
            if len(entries) > 1:
                self._indexes.note_entries(entries, staged)
        staged.changes.update(changes)
        staged.cost.work += cost.work
        staged.cost.written += cost.written
        state.revision += len(versions)
        state.keys += len(versions)
        state.bytes += size
        return first_effect + RESTORED_EFFECT + RESTORED_EFFECT.join(versions)
