"""The last completed backup and the last points, which the system group stores."""

from collections.abc import Iterable

from google.protobuf.message import DecodeError

from ...api.proto.ringhold.internal.v1.peer_pb2 import DescribeReply
from ...api.proto.ringhold.storage.v1.records_pb2 import GroupMode
from ...api.proto.ringhold.v1.cluster_pb2 import CompletedBackup, ContinuousBackup
from ...ring.topology import SYSTEM_GROUP
from ..replication.groups import Groups


def last_backup(groups: Groups) -> tuple[int, CompletedBackup]:
    """The backup that the local replica of the system group knows, after the index of its entry; 0 if there is none."""
    if not groups.is_healthy(SYSTEM_GROUP):
        return 0, CompletedBackup()
    last = groups.state_machine(SYSTEM_GROUP).state.last_backup
    return last.index, CompletedBackup(
        name=last.name, completed_at_ms=last.completed_at_ms, records=last.records, bytes=last.bytes
    )


def newest_backup(descriptions: Iterable[DescribeReply]) -> CompletedBackup | None:
    """The one that was recorded last, whatever the clocks of the clients said."""
    newest = max(descriptions, key=lambda each: each.last_backup_index, default=DescribeReply())
    try:
        return CompletedBackup.FromString(newest.last_backup) if newest.last_backup_index else None
    except DecodeError:
        return None  # a faulty node must not fail the status, which operators need to find it


def last_points(groups: Groups) -> ContinuousBackup:
    """Empty unless this node leads the system group. A follower may still take a promoted cluster for a standby."""
    if SYSTEM_GROUP not in groups.led_groups:
        return ContinuousBackup()
    state = groups.state_machine(SYSTEM_GROUP).state
    is_standby = state.mode.kind == GroupMode.KIND_STANDBY
    return ContinuousBackup(
        last_point_ms=state.last_point_ms,
        is_standby=is_standby,
        standby_point_ms=state.mode.point_ms if is_standby else 0,
    )


def reported_points(descriptions: Iterable[DescribeReply]) -> ContinuousBackup | None:
    encoded = next((each.continuous_backup for each in descriptions if each.continuous_backup), None)
    try:
        return None if encoded is None else ContinuousBackup.FromString(encoded)
    except DecodeError:
        return None  # as in `newest_backup`
