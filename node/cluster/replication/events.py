"""What the replicas of a node publish, because it concerns other parts of the node."""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum
from typing import TypeAlias

from ...state.raft.configuration import Configuration
from ...state.statemachine.topology import TopologyWritten


@dataclass(frozen=True, slots=True)
class LeaderChanged:
    """A local replica has learned of another leader (None if unknown) or of a later term."""

    group: int
    leader: str | None
    term: int


@dataclass(frozen=True, slots=True)
class SnapshotOffered:
    """The node `leader` offers a snapshot that the local replica needs."""

    group: int
    leader: str


@dataclass(frozen=True, slots=True)
class ReplicaStatusChanged:
    """A replica was damaged or destroyed, or needs a snapshot. To be logged under this name with these figures."""

    name: str
    figures: Mapping[str, object]


@dataclass(frozen=True, slots=True)
class ApplyingFailed:
    """A committed entry can't be applied: a row is damaged, or this version can't read a command."""

    group: int
    reason: str
    is_damage: bool


@dataclass(frozen=True, slots=True)
class ConfigurationApplied:
    """The entry at `index` is applied. It contains this configuration."""

    group: int
    index: int
    configuration: Configuration


@dataclass(frozen=True, slots=True)
class TransactionsPending:
    """A group that this node leads has prepared parts or decisions. It is repeated for as long as that is so."""

    group: int


@dataclass(frozen=True, slots=True)
class ClaimsStored:
    """Some group that this node leads has claims of unique values. It is repeated for as long as that is so."""


class DiskState(Enum):
    """The verdict on this node's disk (disk_health.py)."""

    HEALTHY = "healthy"
    SLOW = "slow"
    STALLED = "stalled"


@dataclass(frozen=True, slots=True)
class DiskHealthChanged:
    """The state of this node's disk has changed. The figures are the usual durations of a sync."""

    state: DiskState
    sync_s: float
    peers_sync_s: float


@dataclass(frozen=True, slots=True)
class LinkFoundSlow:
    """This node lacks the bandwidth to lead, and refuses to for `retry_s`."""

    retry_s: float


@dataclass(frozen=True, slots=True)
class OutcomeTableNearlyFull:
    """A partition that this node leads uses this much of its table of outcomes, and may soon refuse writes."""

    group: int
    used_ratio: float


@dataclass(frozen=True, slots=True)
class QuorumContactChanged:
    """This node has lost or regained contact with a quorum (`Liveness.is_cut_off`)."""

    is_cut_off: bool


GroupsEvent: TypeAlias = (
    DiskHealthChanged
    | QuorumContactChanged
    | LinkFoundSlow
    | OutcomeTableNearlyFull
    | TransactionsPending
    | ClaimsStored
    | LeaderChanged
    | SnapshotOffered
    | ReplicaStatusChanged
    | TopologyWritten
)
WriteLoopEvent: TypeAlias = GroupsEvent | ApplyingFailed | ConfigurationApplied
