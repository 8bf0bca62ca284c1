"""Encodes and checks the log commands for backups (docs/internals/backup.md). An `instant` is a snapshot."""

from google.protobuf.message import DecodeError

from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand, GroupMode, LastBackup, Slot
from ringhold.core.wire.slots import is_slot_name
from ringhold.ring.node import is_plain_text

from .contract import UnknownCommand
from .steps import is_valid_committed

BACKUP_COMMAND = b"\x08"
"""The first byte of a command that is a BackupCommand. operations.py has the other kinds."""

REQUEST_BYTES = 16
SNAPSHOT_ID_BYTES = 32
"""The id of a consistent snapshot is that of its request, and random bytes for each attempt."""

RESTORE_ID_BYTES = 16

LEASE_MS_MAX = 3_600_000

NUMBER_MAX = 2**52
"""The limit of a revision to restore, a time and a count. JSON readers keep the versions after it exact."""

NAME_CHARACTERS_MAX = 200

POSITION_BYTES_MAX = MIB
"""The position of a standby names its users, roles and tokens, which take at most as much."""

BRIEF_POSITION_BYTES_MAX = 256
"""The limit of the position that a partition writes with each log entry."""


def encode_backup_command(command: BackupCommand) -> bytes:
    return BACKUP_COMMAND + command.SerializeToString()


def parse_backup_command(encoded: bytes) -> BackupCommand:
    """Decode a BackupCommand, and check that its ids fit its kind and numbers are bounded. Raises UnknownCommand."""
    try:
        command = BackupCommand.FromString(encoded[len(BACKUP_COMMAND) :])
    except DecodeError as error:
        raise UnknownCommand(f"invalid command for backups: {error}") from error
    command.DiscardUnknownFields()
    kind = command.WhichOneof("kind")
    names_snapshot = kind in ("barrier", "marker", "keep_ms", "end", "end_journal")
    if (
        kind is None
        or len(command.instant) != (SNAPSHOT_ID_BYTES if names_snapshot else 0)
        or len(command.restore_id) != (RESTORE_ID_BYTES if kind == "revision_floor" else 0)
        or max(command.marker.lease_ms, command.keep_ms) > LEASE_MS_MAX
        or max(command.marker.log_time_ms, command.revision_floor, command.last_point_ms) > NUMBER_MAX
        or (kind == "mode" and not is_valid_mode(command.mode))
        or (kind == "slot" and not is_valid_slot(command.slot))
        or not all(map(is_valid_committed, command.marker.committed))
        or not is_valid_backup(command.last_backup)
    ):
        raise UnknownCommand("invalid command for backups")
    return command


def is_valid_backup(backup: LastBackup) -> bool:
    has_valid_name = len(backup.name) <= NAME_CHARACTERS_MAX and is_plain_text(backup.name)
    return has_valid_name and max(backup.completed_at_ms, backup.records, backup.bytes) <= NUMBER_MAX


def is_valid_mode(mode: GroupMode) -> bool:
    is_known = mode.kind in (GroupMode.KIND_NORMAL, GroupMode.KIND_FROZEN, GroupMode.KIND_STANDBY)
    if mode.brief_position or (mode.stops_expiry and mode.kind != GroupMode.KIND_STANDBY):
        return False
    return is_known and max(mode.step, mode.point_ms) <= NUMBER_MAX and len(mode.position) <= POSITION_BYTES_MAX


def is_valid_slot(slot: Slot) -> bool:
    has_journal = len(slot.journal) == (SNAPSHOT_ID_BYTES if slot.last_point_ms else 0)
    return is_slot_name(slot.name) and has_journal and slot.last_point_ms <= NUMBER_MAX
