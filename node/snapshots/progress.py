"""Says how far a copy is, and whether it is stalled, for the status, the health and the metrics alike. Pure."""

from math import ceil

from ...api.proto.ringhold.internal.v1.peer_pb2 import CopyState
from .installation import HoldReason, Installation, Obstacle, SnapshotNeed

HELD_S = 5.0
"""Shorter pauses, such as for a sync, belong to every copy."""

STALLED_S = 60.0
"""Longer than an election, a restart of the source or a new connection takes."""

STALLED_ATTEMPTS = 3
"""One failure explains a second attempt. A copy that loops receives data all the time, so only this reveals it."""

OUTRUN_REMEDY = "write less for a while, or give its source and target more bandwidth, CPU or disk throughput"


def describe_copy(group: int, need: SnapshotNeed, running: Installation | None, now: float) -> CopyState:
    """`running` is the installation that has begun to write, if there is one."""
    copy = CopyState(group=group, source_id=need.other_source or need.source, attempts=need.attempts)
    idle_s = now - need.progress_at
    is_repeating = need.attempts >= STALLED_ATTEMPTS
    copy.is_stalled = idle_s >= STALLED_S or is_repeating
    if idle_s >= HELD_S:
        obstacle = obstacle_of(need, running, now)
        copy.reason = obstacle.reason
        copy.message = f"no progress for {idle_s:,.0f} s: {obstacle.message}"
    elif is_repeating:
        copy.reason = HoldReason.REPEATING
        copy.message = f"begun {need.attempts} times, last after this failure: {need.last_failure}"
    if running is None:
        return copy
    copy.is_running = True
    copy.source_id = running.source
    copy.bytes_done = running.bytes
    copy.bytes_total = running.bytes + running.remaining_bytes
    copy.bytes_per_s = round(running.received.bytes_per_s(now))
    gained_per_s = running.gained.bytes_per_s(now)
    if idle_s < HELD_S and running.outrun_since is not None:
        copy.is_stalled |= now - running.outrun_since >= STALLED_S
        copy.reason = HoldReason.OUTRUN
        copy.message = f"writes outrun the transfer: {OUTRUN_REMEDY}"
    elif idle_s < HELD_S and gained_per_s >= 1 and running.remaining_bytes:
        copy.remaining_s = ceil(running.remaining_bytes / gained_per_s)
    return copy


def obstacle_of(need: SnapshotNeed, running: Installation | None, now: float) -> Obstacle:
    if running is None and now - need.offered_at >= HELD_S:
        return Obstacle(HoldReason.NO_LEADER, "no leader offers a snapshot")
    return need.obstacle or Obstacle(HoldReason.NO_DATA, "it waits for its source or for the rate limit")
