"""Reports about stopped nodes, from which a recovery is planned. documents.py has their file format."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Annotated, Any, ClassVar, TypeAlias

from pydantic import PlainSerializer, PlainValidator, TypeAdapter

from ringhold.ring.topology import Topology

from ...state.raft.configuration import Configuration
from .documents import fingerprint

NO_MEMBERS = Configuration(())

StoredTopology: TypeAlias = Annotated[
    Topology,
    PlainSerializer(lambda topology: topology.to_json().decode(), return_type=str),
    PlainValidator(lambda text: Topology.from_json(str(text).encode())),
]
"""A topology that documents store in its own, canonical encoding."""


class ReplicaHealth(StrEnum):
    """The health of a replica, as in storage.v1.ReplicaStatus. Log and vote are intact, except for GONE."""

    HEALTHY = "healthy"
    DAMAGED = "damaged"
    INSTALLING = "installing"
    GONE = "gone"


@dataclass(frozen=True, slots=True)
class OpenTransactions:
    """What the applied rows of a replica say about other groups.

    `parts_by_home` counts its prepared parts by the group that decides them, and `committed_by_group` the parts that
    its decisions list by their group.
    """

    parts_by_home: Mapping[int, int] = field(default_factory=dict)
    committed_by_group: Mapping[int, int] = field(default_factory=dict)
    unique_indexes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class ModeReport:
    """A storage.v1.GroupMode, whose positions are in hexadecimal. The step 0 says that it was never changed."""

    kind: int = 0
    step: int = 0
    cluster_id: str = ""
    stops_expiry: bool = False
    position: str = ""
    brief_position: str = ""


@dataclass(frozen=True, slots=True)
class ReplicaReport:
    """The replica of one group on one node. If it is GONE, only `replica_id` and `reason` may be known.

    `configuration` is the latest in its log, whether it is committed or not. `data_loss` says why the latest entries,
    votes and rows of the node's engine may be missing; it is empty if nothing is missing.
    """

    group: int
    health: ReplicaHealth
    replica_id: int
    reason: str = ""
    applied_index: int = 0
    last_index: int = 0
    last_term: int = 0
    term: int = 0
    revision: int = 0
    configuration: Configuration = NO_MEMBERS
    data_loss: str = ""
    transactions: OpenTransactions = field(default_factory=OpenTransactions)
    mode: ModeReport = ModeReport()
    """The last mode in the replica's state and log."""

    @property
    def log_position(self) -> tuple[int, int]:
        """(term, index) of the last entry. A log has all committed entries of logs with lower ones (Raft, 3.6.1)."""
        return self.last_term, self.last_index

    @property
    def counts_for_quorum(self) -> bool:
        """Whether the replica still has every entry and vote that it has acknowledged."""
        return self.health is not ReplicaHealth.GONE and not self.data_loss


@dataclass(frozen=True, slots=True)
class NodeReport:
    """A surviving node, the latest topology that it knows, and its replicas by group, which repeat its `data_loss`."""

    KIND: ClassVar[str] = "recovery report"

    node_id: str
    name: str
    cluster_id: str
    engine: str
    generation: int
    topology: StoredTopology
    replicas: tuple[ReplicaReport, ...]
    data_loss: str = ""
    has_modes: bool = False
    """False in a report of 0.3.0 or earlier, which is refused, because a standby would take writes afterwards."""

    @property
    def fingerprint(self) -> str:
        """A checksum that changes whenever the node has run or was recovered. Earlier releases compute the same."""
        of_replicas = {"transactions": True, "mode": True, "configuration": {"outgoing"}}  # earlier releases lack these
        later_fields: dict[str, Any] = {"has_modes": True, "replicas": {"__all__": of_replicas}}
        return fingerprint(TypeAdapter(NodeReport).dump_python(self, mode="json", exclude=later_fields))
