"""Decides whether a restored record may keep its version from the backup. A key's version must never go back.

A restore first raises the revision of the partition. No record here has had one of the versions that this skips, so
restored records may take them: `skipped_after` < version <= `skipped_until`. Any other one gets the next revision.
See docs/internals/backup.md.
"""

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand, GroupMode, GroupState

from .history import History
from .staged import StagedBatch


def raise_revision(state: GroupState, command: BackupCommand, history: History, staged: StagedBatch) -> bool:
    """Begin a restore, or continue the last one. Returns False after a pause. Raises Damaged.

    A history has no gaps, so it is dropped before revisions are skipped.
    """
    floor = command.revision_floor
    if floor > state.revision and not history.drop(staged):
        return False
    # Two backups may have the same floor, and different versions of a key that was deleted between their restores.
    if (floor, command.restore_id) != (state.skipped_until, state.restore_id):
        state.skipped_after, state.skipped_until, state.restore_id = state.revision, floor, command.restore_id
        state.revision = max(state.revision, floor)
    return True


def may_keep_version(state: GroupState, version: int, replaced_version: int) -> bool:
    """Whether a restored version is above all that its key has had. `replaced_version` is 0 without a record."""
    if state.mode.kind == GroupMode.KIND_STANDBY:  # all its versions are those of the source
        return version <= state.revision
    return max(state.skipped_after, replaced_version) < version <= state.skipped_until


def versions_may_return(state: GroupState) -> bool:
    """Whether a current record may be deleted and then restored with the same version, as by a repeated batch."""
    return state.skipped_after < state.skipped_until or state.mode.kind == GroupMode.KIND_STANDBY


def note_deleted(state: GroupState, row: bytes) -> None:
    """Stop keeping restored versions if a deleted row is newer than the restore: its later version leaves no trace."""
    if state.skipped_after < state.skipped_until < int.from_bytes(row[1:9], "big"):
        state.skipped_after = state.skipped_until
