"""Reports the last completed backup and the last restore points, which the system group stores."""

from collections import Counter
from collections.abc import Collection, Iterable

from google.protobuf.message import DecodeError

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import DescribeReply
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupMode, GroupState, Slot
from ringhold.api.proto.ringhold.v1.cluster_pb2 import BackupSlot, CompletedBackup, ContinuousBackup
from ringhold.core.wire.slots import UNNAMED_SLOT
from ringhold.ring.topology import SYSTEM_GROUP, Topology

from ...cluster.replication.groups import Groups
from ...state.statemachine.backup_commands import NUMBER_MAX
from ...state.statemachine.journals import is_kept


def last_backup(groups: Groups) -> tuple[int, CompletedBackup]:
    """The log index and the description of the last backup that the local replica knows. The index is 0 for none."""
    if not groups.is_healthy(SYSTEM_GROUP):
        return 0, CompletedBackup()
    last = groups.state_machine(SYSTEM_GROUP).state.last_backup
    return last.index, CompletedBackup(
        name=last.name, completed_at_ms=last.completed_at_ms, records=last.records, bytes=last.bytes
    )


def newest_backup(descriptions: Iterable[DescribeReply]) -> CompletedBackup | None:
    """The backup that was recorded last, whatever the clocks of the clients said."""
    newest = max(descriptions, key=lambda each: each.last_backup_index, default=DescribeReply())
    try:
        return CompletedBackup.FromString(newest.last_backup) if newest.last_backup_index else None
    except DecodeError:
        return None  # a faulty node must not fail the status, which operators need to find it


def needs_backup(groups: Groups, topology: Topology | None) -> bool:
    """Whether this node leads records that someone would miss, so that the lack of any backup is worth an alert.

    Users and a restore are the evidence that a cluster is not just for development. A standby's source has the backups.
    """
    has_users = topology is not None and bool(topology.access.users)
    states = (groups.state_machine(group).state for group in groups.led_groups if group != SYSTEM_GROUP)
    return any(
        state.keys and state.mode.kind != GroupMode.KIND_STANDBY and (has_users or state.restore_id) for state in states
    )


def last_restore_points(groups: Groups) -> ContinuousBackup:
    """The last restore points, if this node leads the system group. A follower may not know of a promotion yet."""
    if SYSTEM_GROUP not in groups.led_groups:
        return ContinuousBackup()
    state = groups.state_machine(SYSTEM_GROUP).state
    is_standby = state.mode.kind == GroupMode.KIND_STANDBY
    slots = slots_in(state)
    return ContinuousBackup(
        last_point_ms=max((each.last_point_ms for each in slots), default=0),
        is_standby=is_standby,
        standby_point_ms=state.mode.point_ms if is_standby else 0,
        slots=[
            BackupSlot(name=each.name, last_point_ms=each.last_point_ms, journal=each.journal.hex()) for each in slots
        ],
    )


def slots_in(state: GroupState) -> list[Slot]:
    unnamed = [Slot(name=UNNAMED_SLOT, last_point_ms=state.last_point_ms)] if state.last_point_ms else []
    return sorted([*state.slots, *unnamed], key=lambda each: each.name)


def journal_bytes(states: Iterable[GroupState]) -> dict[str, int]:
    """The bytes that these groups keep for each journal, by its id in hex."""
    sizes = Counter[str]()
    for state in states:
        for journal in filter(is_kept, state.journals):
            sizes[journal.id.hex()] += journal.earlier_bytes + journal.current_bytes
    return sizes


def reported_restore_points(descriptions: Collection[DescribeReply]) -> ContinuousBackup | None:
    encoded = next((each.continuous_backup for each in descriptions if each.continuous_backup), b"")
    if not encoded:
        return None
    try:
        points = ContinuousBackup.FromString(encoded)
    except DecodeError:
        return None  # as in `newest_backup`
    sizes = sum((Counter(dict(each.journal_bytes)) for each in descriptions), Counter[str]())
    # Journals of no named slot belong to the unnamed one.
    without_name = sizes.total() - sum(sizes[journal] for journal in {each.journal for each in points.slots})
    for slot in points.slots:
        slot.bytes = min(NUMBER_MAX, sizes[slot.journal] if slot.journal else without_name)
    return points
