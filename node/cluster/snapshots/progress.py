"""Reports snapshot transfers: their progress and stalls for the status, health and metrics, and their log events."""

from collections.abc import Callable
from math import ceil

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import TransferState

from ...base.runtime.events import EventLog
from .installation import HoldReason, Installation, SnapshotNeed, TransferObstacle

HELD_S = 5.0
"""A transfer without progress for this long is reported as held up. Shorter pauses, as for a sync, are normal."""

STALLED_S = 60.0
"""A transfer without progress for this long is stalled. An election, a restart or a new connection takes less."""

STALLED_ATTEMPTS = 3
"""A transfer that has begun this often is stalled too. It receives data all the time, so only this reveals it."""

OUTRUN_REMEDY = "write less for a while, or give its source and target more bandwidth, CPU or disk throughput"


def describe_transfer(group: int, need: SnapshotNeed, running: Installation | None, now: float) -> TransferState:
    """The status of a replica's snapshot transfer. `running` is the installation that has begun to write, if any."""
    transfer = TransferState(group=group, source_id=need.other_source or need.source, attempts=need.attempts)
    idle_s = now - need.progress_at
    is_repeating = need.attempts >= STALLED_ATTEMPTS
    transfer.is_stalled = idle_s >= STALLED_S or is_repeating
    if idle_s >= HELD_S:
        obstacle = obstacle_of(need, running, now)
        transfer.reason = obstacle.reason
        transfer.message = f"no progress for {idle_s:,.0f} s: {obstacle.message}"
    elif is_repeating:
        transfer.reason = HoldReason.REPEATING
        transfer.message = f"begun {need.attempts} times, last after this failure: {need.last_failure}"
    if running is None:
        return transfer
    transfer.is_running = True
    transfer.source_id = running.source
    transfer.bytes_done = running.bytes
    transfer.bytes_total = running.bytes + running.remaining_bytes
    transfer.bytes_per_s = round(running.received.bytes_per_s(now))
    gained_per_s = running.gained.bytes_per_s(now)
    if idle_s < HELD_S and running.outrun_since is not None:
        transfer.is_stalled |= now - running.outrun_since >= STALLED_S
        transfer.reason = HoldReason.OUTRUN
        transfer.message = f"writes outrun the transfer: {OUTRUN_REMEDY}"
    elif idle_s < HELD_S and gained_per_s >= 1 and running.remaining_bytes:
        transfer.remaining_s = ceil(running.remaining_bytes / gained_per_s)
    return transfer


def obstacle_of(need: SnapshotNeed, running: Installation | None, now: float) -> TransferObstacle:
    if running is None and now - need.offered_at >= HELD_S:
        return TransferObstacle(HoldReason.NO_LEADER, "no leader offers a snapshot")
    return need.obstacle or TransferObstacle(HoldReason.NO_DATA, "it waits for its source or for the rate limit")


class TransferLog:
    """Logs the transfers that the node named `target` receives. `name_of` returns the name for a node id."""

    def __init__(self, *, log: EventLog, warn: EventLog, target: str, name_of: Callable[[str], str]) -> None:
        self._log = log
        self._warn = warn
        self._target = target
        self._name_of = name_of

    def started(self, transfer: Installation, index: int) -> None:
        names = {"source_name": self._name_of(transfer.source), "target_name": self._target}
        figures = {"replica": transfer.replica_id, "source": transfer.source, "index": index}
        self._log("snapshot_started", group=transfer.group, **names, **figures)

    def completed(self, transfer: Installation, duration_s: float) -> None:
        names = {"source_name": self._name_of(transfer.source), "target_name": self._target}
        figures = {"source": transfer.source, "rows": transfer.rows, "bytes": transfer.bytes, "tables": transfer.tables}
        self._log("snapshot_completed", group=transfer.group, **names, **figures, duration_s=round(duration_s, 3))

    def aborted(self, transfer: Installation, reason: str) -> None:
        names = {"source_name": self._name_of(transfer.source), "target_name": self._target}
        figures = {"source": transfer.source, "rows": transfer.rows}
        self._warn("snapshot_aborted", group=transfer.group, **names, **figures, reason=reason)

    def outrun(self, transfer: Installation) -> None:
        names = {"source_name": self._name_of(transfer.source), "target_name": self._target}
        self._warn("snapshot_outrun", group=transfer.group, **names, remedy=OUTRUN_REMEDY)
