"""The operations of `Admin.change`. Nodes are identified by name."""

from dataclasses import KW_ONLY, dataclass
from typing import ClassVar, TypeAlias

from ringhold.core.language.arguments import Duration


@dataclass(frozen=True, slots=True)
class NodeOperation:
    """An operation on one node. `kind` is its field in the protobuf message ClusterOperation."""

    kind: ClassVar[str]

    node: str


class DecommissionNode(NodeOperation):
    """Moves all replicas off a node. Then the node is removed from the cluster permanently, and its process exits."""

    kind = "decommission"


class RecommissionNode(NodeOperation):
    """Cancels the decommissioning of a node. Replicas that have already moved may move back.

    For a vacated node that is running again, replicas start moving back immediately.
    """

    kind = "recommission"


class RemoveNode(NodeOperation):
    """Removes a dead node and rebuilds its replicas on other nodes. Refused while the node is alive."""

    kind = "remove"


class CordonNode(NodeOperation):
    """Stops placing new replicas on a node. Its existing replicas stay."""

    kind = "cordon"


class UncordonNode(NodeOperation):
    """Allows new replicas on a cordoned node again."""

    kind = "uncordon"


@dataclass(frozen=True, slots=True)
class SetReplicationFactor:
    """Sets the number of replicas per partition. A cluster with fewer nodes keeps one replica on each node."""

    number: int


@dataclass(frozen=True, slots=True)
class AddNodes:
    """Adds a number of hypothetical nodes, each on a host of its own. Valid only in a dry run."""

    number: int


@dataclass(frozen=True, slots=True)
class RaiseFeatureLevel:
    """Completes a rolling upgrade by raising the feature level to the highest one that all nodes support.

    It must be the only operation in its change. Afterwards, no node can roll back to a release that lacks this level.
    See docs/operate/upgrade.md.
    """


@dataclass(frozen=True, slots=True)
class SetHealAfter:
    """Sets how many whole seconds a node must be dead before its replicas are rebuilt. None disables healing."""

    duration: Duration | None


@dataclass(frozen=True, slots=True, kw_only=True)
class SetHistory:
    """Sets how much of its changes each partition keeps for watches. A setting that is None stays as it is.

    `duration` is how long a partition records changes after its last watcher: whole seconds, 1 minute to 30 days.
    `bytes_max` is the size of the changes that it keeps, from 1 MiB to 1 TiB. Each of its replicas stores them.
    """

    duration: Duration | None = None
    bytes_max: int | None = None


@dataclass(frozen=True, slots=True)
class SetMaintenance:
    """Turns maintenance mode on or off for a `node`, or for all nodes on a `host`.

    A node in maintenance keeps its replicas while it is down.
    """

    node: str | None = None
    _: KW_ONLY
    host: str | None = None
    on: bool


ClusterOperation: TypeAlias = (
    NodeOperation | SetReplicationFactor | AddNodes | RaiseFeatureLevel | SetHealAfter | SetHistory | SetMaintenance
)
"""What `Admin.change` takes."""
