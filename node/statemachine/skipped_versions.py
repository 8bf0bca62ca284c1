"""Which versions the records of a backup may keep, so that the version of no key goes back.

A restore first raises the revision of the partition. No record here has had one of the versions that this skips, so
restored records may take them. Any other one gets the next revision. See docs/internals/backup.md.
"""

from ...api.limits import MIB
from ...api.proto.ringhold.storage.v1.records_pb2 import GroupState
from .history import History
from .staged import StagedBatch

DELETED_CHANGES_MAX = 192
DELETED_BYTES_MAX = 4 * MIB
"""Of the history, by one command (P8)."""


def raise_revision(state: GroupState, floor: int, history: History, staged: StagedBatch) -> bool:
    """Begin a restore, or continue the one with this floor. Returns False if it must be called again. Raises Damaged.

    A history has no gaps, so it is deleted before revisions are skipped.
    """
    if floor > state.revision:
        bytes_min = state.history_bytes - DELETED_BYTES_MAX
        for _ in range(min(state.history_changes, DELETED_CHANGES_MAX)):
            if state.history_bytes > bytes_min:
                history.delete_oldest(staged)
        if state.history_changes:
            return False
    if floor != state.skipped_until:
        state.skipped_after, state.skipped_until = state.revision, floor
        state.revision = max(state.revision, floor)
    return True


def may_keep_version(state: GroupState, version: int, replaced_version: int) -> bool:
    """Whether a restored version is above all that its key has had. `replaced_version` is 0 without a record."""
    return max(state.skipped_after, replaced_version) < version <= state.skipped_until


def note_deleted(state: GroupState, row: bytes) -> None:
    """If the row was written after the restore began, nothing shows any longer that its key had a later version."""
    if state.skipped_after < state.skipped_until < int.from_bytes(row[1:9], "big"):
        state.skipped_after = state.skipped_until
