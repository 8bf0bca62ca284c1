"""The *mode* of a cluster (normal, frozen or standby), and the commands that it refuses. See docs/internals/backup.md.

Replicas check the mode when they apply a command, so no write that was under way can slip in behind a change of it. A
mode's `step` numbers its changes. A command that begins with STANDBY_STEP is applied only by a standby at that step.
"""

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupMode, GroupState, Slot

from .history import KEEPING_HISTORY
from .operations import CONDITIONAL, INDEX_RECORD, READING_KINDS, STANDBY_STEP, ParsedCommand, is_transaction

READ_ONLY_MODES = (GroupMode.KIND_FROZEN, GroupMode.KIND_STANDBY)

ALWAYS_ALLOWED = READING_KINDS | {*KEEPING_HISTORY, INDEX_RECORD, INDEX_RECORD | CONDITIONAL}
"""Reads, watches, expiry and the builds of indexes go on in any mode."""

SLOTS_MAX = 16
"""Backup destinations. Only four can have a journal, so the slot that is evicted has long been dead."""


def commit_mode(state: GroupState, mode: GroupMode) -> None:
    """Change the mode in the system group. Of two callers that have seen the same step, only one succeeds."""
    if mode.step == state.mode.step + 1:
        set_cluster_mode(state, mode)


def set_cluster_mode(state: GroupState, mode: GroupMode) -> None:
    state.mode.CopyFrom(mode)
    if mode.kind == GroupMode.KIND_STANDBY:  # nobody can follow it, so no alert should wait for a restore point
        state.last_point_ms = 0
        del state.slots[:]


def commit_slot(state: GroupState, slot: Slot) -> None:
    """Store a backup slot in the system group. A journal has one destination, so a new name renames its slot."""
    if state.mode.kind == GroupMode.KIND_STANDBY:
        return
    replaced = [each for each in state.slots if each.name == slot.name or each.journal == slot.journal]
    for each in replaced:
        state.slots.remove(each)
    if not slot.last_point_ms:
        return
    if (
        not replaced
    ):  # its archiver may have had the unnamed slot so far; any other one records its next restore point there
        state.last_point_ms = 0
    state.slots.append(slot)
    del state.slots[:-SLOTS_MAX]


def adopt_mode(state: GroupState, mode: GroupMode) -> None:
    """Let a partition adopt a mode that the system group has committed. Modes may arrive in any order."""
    if mode.step > state.mode.step or mode.cluster_id != state.mode.cluster_id:
        state.mode.CopyFrom(mode)
        if not mode.stops_expiry:
            state.expiry_stopped_ms = 0
        elif not state.expiry_stopped_ms:
            state.expiry_stopped_ms = max(1, state.log_time_ms)


def is_refused(mode: GroupMode, command: ParsedCommand) -> bool:
    operations = command.operations
    # Only the home of a transaction knows whether an earlier attempt has committed it (P3), so only the home refuses.
    if not operations or command.step_kind == "prepare":
        return False
    first_kind, _, operand = operations[0]
    if first_kind == STANDBY_STEP:
        return (mode.kind, mode.step) != (GroupMode.KIND_STANDBY, int.from_bytes(operand, "big"))
    if mode.kind not in READ_ONLY_MODES:
        return False
    may_write_elsewhere = command.step is not None and is_transaction(operations) and not command.step.is_read_only
    return may_write_elsewhere or not ALWAYS_ALLOWED.issuperset([kind for kind, _, _ in operations])
