"""Data that a replica exchanges with its caller, and small states that have rules of their own."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from enum import Enum
from math import inf
from typing import Protocol

import msgspec

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import HardState

from .configuration import Configuration, VoterChange, promote_first
from .log import Entry, Log
from .messages import Outbound

PENDING_BOUNDS_MAX = 8


class Rng(Protocol):
    """The part of `random.Random` that elections use."""

    def uniform(self, a: float, b: float) -> float:
        """A random number between `a` and `b`."""


class ReplicaRole(Enum):
    """The role of a replica in its term (figure 2; section 9.6 for the pre-candidate)."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


@dataclass(frozen=True, slots=True)
class RecoveredReplica:
    """The state of a replica as read from storage at a start."""

    replica_id: int
    hard_state: HardState
    applied_index: int
    log_time_ms: int
    """The newest log time in the log."""
    log: Log
    """Has all entries after `applied_index` in memory."""
    configurations: Sequence[tuple[int, Configuration]]
    """The applied configuration, then the later ones in the log, each with the index of its entry."""
    is_healthy: bool = True
    """Whether the rows can be used. If not, the replica needs a snapshot."""


@dataclass(frozen=True, slots=True)
class SnapshotMetadata:
    """Describes a snapshot, which contains everything up to the entry at `index`."""

    index: int
    term: int
    log_time_ms: int
    configuration_index: int
    configuration: Configuration


@dataclass(frozen=True, slots=True)
class LogBounds:
    """How much of the log is kept for members that are behind (retention.py). One that needs more gets a snapshot.

    * `entries_max`, `bytes_max`: a log within both is kept whatever the disk has. A *long* one needs a reason and room.
    * `share_of_replica`: the log for a member that is away, relative to the replica's size on disk. Beyond that size a
      snapshot is cheaper.
    * `recent_s`: entries that were applied within this time are kept, because a snapshot that is about to end needs
      them. Lowering it saves disk space, but an installation that takes longer to end has to be repeated.
    """

    entries_max: int = 10_000
    bytes_max: int = 4 * 1024 * 1024
    share_of_replica: float = 1.0
    recent_s: float = 30.0

    @classmethod
    def fixed(cls, entries_max: int = 10_000, bytes_max: int = 4 * 1024 * 1024) -> "LogBounds":
        """Bounds that only a member which is connected extends, so that a short absence causes a snapshot."""
        return cls(entries_max, bytes_max, share_of_replica=0.0, recent_s=0.0)

    def are_exceeded_by(self, log: Log) -> bool:
        return log.last_index - log.first_index > self.entries_max or log.size_bytes > self.bytes_max


@dataclass(frozen=True, slots=True)
class ReplicaConfig:
    """The settings of a replica. Without `uses_leases` every read asks a majority, for clocks that can stop."""

    uses_leases: bool = True
    log_bounds: LogBounds = field(default_factory=LogBounds)
    plan_promotion: Callable[[int, Sequence[str], float], VoterChange | None] = promote_first
    """Gets the group, the nodes of the learners that have caught up, and the time. None lets them wait."""


class Writes(msgspec.Struct):
    """What the caller must store for a replica, in this order: truncated entries are deleted, new ones are put.

    After the sync the caller passes it to `persisted`. The other fields are for that call only.
    """

    entries: Sequence[Entry]
    truncated: range
    """Indexes of entries to delete."""
    hard_state: HardState | None
    """Term and vote; None if they have not changed."""
    messages: Sequence[Outbound]
    """To be sent after the sync."""
    term: int
    last_index: int
    last_term: int
    """The term of this replica, and the last entry of its log, after these writes."""


class Ready[Pending](msgspec.Struct):
    """What the caller of a replica must carry out after an event, as in etcd's raft. The order does not matter."""

    writes: Writes | None = None
    """Only from `write`. To be stored and synced."""
    messages: list[Outbound] = msgspec.field(default_factory=list)
    """To be sent now. They depend on nothing that is not durable."""
    confirmed_reads: list[Pending] = msgspec.field(default_factory=list)
    """The applied rows now have everything that was acknowledged before these reads."""
    rejected_reads: list[Pending] = msgspec.field(default_factory=list)
    rejected_commands: list[Pending] = msgspec.field(default_factory=list)
    """These commands are in no log and never will be."""
    unknown_commands: list[Pending] = msgspec.field(default_factory=list)
    """The leader appended these commands and then stepped down. A later leader commits or removes them."""
    snapshot_offered_by: str | None = None
    """The leader that has offered a snapshot, if this replica needs it."""
    leader_changed: bool = False
    """Whether the leader or the term is another one than after the previous event."""
    must_write: bool = False
    """Whether the caller must call `write` soon."""
    unapplied_count: int = 0
    """The number of entries that `take_committed` would return."""


class CommittedEntry[Pending](msgspec.Struct, frozen=True):
    """An entry to apply. `pending`: its commands, if this replica has accepted them since its start."""

    entry: Entry
    pending: Sequence[Pending]


class LogClock:
    """Log time: that of the last entry, plus the time for which the group is known to have had a leader since.

    From one entry of a log to the next it never decreases, and never advances by more than the time that has passed. It
    runs between `start` and `stop`, while this replica leads.
    """

    def __init__(self, newest_ms: int) -> None:
        self._newest_ms = max(1, newest_ms)  # 0 means that an anchor is not set
        self._leader_since: float | None = None

    def observe(self, log_time_ms: int) -> None:
        """Continues from the log time of the entry that is now the last one of the log.

        That may be earlier than what this replica has counted as an idle leader. If it kept its own count, the log time
        would jump when it leads again, and records would expire early.
        """
        if self._leader_since is None:
            self._newest_ms = log_time_ms or 1

    def advance_to(self, log_time_ms: int) -> None:
        """Continues from what a leader has counted since the last entry of this log, unless this replica leads."""
        if self._leader_since is None and log_time_ms > self._newest_ms:
            self._newest_ms = log_time_ms

    def start(self, now: float) -> None:
        self._leader_since = now

    def stop(self, now: float) -> None:
        self._newest_ms = self.at(now)
        self._leader_since = None

    def at(self, now: float) -> int:
        if self._leader_since is None:
            return self._newest_ms
        return self._newest_ms + int((now - self._leader_since) * 1000)


@dataclass(slots=True)
class StalenessBound:
    """How old the applied rows may be, for stale reads.

    A leader proves that its commit index was current at a moment, in this node's time. The rows are at most as old as
    that moment once the commit index is applied.
    """

    applied_as_of: float | None = None
    pending: list[tuple[int, float]] = field(default_factory=list)
    """Commit indexes that are not applied yet, and their moments."""

    def record(self, commit: int, moment: float, applied_index: int) -> None:
        """Records that the leader's commit index was current at `moment`, or later."""
        if commit <= applied_index:  # as with each heartbeat in an idle group
            if self.applied_as_of is None or moment > self.applied_as_of:
                self.applied_as_of = moment
            return
        if len(self.pending) == PENDING_BOUNDS_MAX:
            self.as_of(applied_index)  # without readers, bounds that were applied long ago would fill the list
        if len(self.pending) == PENDING_BOUNDS_MAX:
            self.pending.pop()  # replace the newest, because the older ones will be applied first
        self.pending.append((commit, moment))

    def as_of(self, applied_index: int) -> float | None:
        """The newest moment for which everything committed by then is applied; None if unknown."""
        applied = [moment for commit, moment in self.pending if commit <= applied_index]
        if applied:
            self.applied_as_of = max([*applied, self.applied_as_of or -inf])
            self.pending = [(commit, moment) for commit, moment in self.pending if commit > applied_index]
        return self.applied_as_of
