"""The operations of `Admin.change`. Nodes are identified by name."""

from dataclasses import KW_ONLY, dataclass
from typing import ClassVar, TypeAlias

from ..._internal.arguments import Duration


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

    A vacated node that runs again gets its share back at once.
    """

    kind = "recommission"


class RemoveNode(NodeOperation):
    """Removes a dead node and rebuilds its replicas on other nodes. Refused while the node is alive."""

    kind = "remove"


class CordonNode(NodeOperation):
    """Stops placing new replicas on a node. It keeps the ones that it has."""

    kind = "cordon"


class UncordonNode(NodeOperation):
    """Allows new replicas on a cordoned node again."""

    kind = "uncordon"


@dataclass(frozen=True, slots=True)
class SetReplicationFactor:
    """Sets the number of replicas of each partition. With fewer nodes there is one replica per node."""

    number: int


@dataclass(frozen=True, slots=True)
class AddNodes:
    """Adds a number of hypothetical nodes, each on a host of its own. Valid only in a dry run."""

    number: int


@dataclass(frozen=True, slots=True)
class RaiseFeatureLevel:
    """Raises the feature level to the highest one that all nodes support. It is the only operation of its change.

    Afterwards no node can go back to a release without that level. See docs/operate/upgrade.md.
    """


@dataclass(frozen=True, slots=True)
class SetHealAfter:
    """Sets how long a node must be dead before its replicas are rebuilt on others: whole seconds, or None for never."""

    duration: Duration | None


@dataclass(frozen=True, slots=True)
class SetMaintenance:
    """Begins or ends the maintenance of a `node`, or of all nodes of a `host`: they keep their replicas while dead."""

    node: str | None = None
    _: KW_ONLY
    host: str | None = None
    on: bool


ClusterOperation: TypeAlias = (
    NodeOperation | SetReplicationFactor | AddNodes | RaiseFeatureLevel | SetHealAfter | SetMaintenance
)
"""What `Admin.change` takes."""
