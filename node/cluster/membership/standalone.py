"""Keeps a first node from serving beside the cluster that it has grown into. Pure: `bootstrap.py` does the requests.

A node whose directory is empty, or is from when it was alone, can't know that it had peers. Only its settings can tell
it. A node is *standalone* if they name no other machine. Such a node never shares a cluster with another machine: it
admits none, joins none, and does not start in one. Every other node hears from another machine before it serves alone.

A *machine* is all the processes of one `ringhold serve`. See docs/internals/cluster.md, "Growing from one node".
"""

from collections.abc import Iterable, Sequence

from ringhold.ring.node import NodeDescriptor, first_process_name
from ringhold.ring.topology import NodeRecord, NodeState, Topology

from ...state.own_records.rebuilt_engine import LOST_DISKS_PAGE

SEEDS_ADVISED_MAX = 3


def is_same_machine(name: str, other_name: str) -> bool:
    """Whether one `ringhold serve` runs the nodes with these names.

    >>> is_same_machine("a", "a~2"), is_same_machine("a", "b")
    (True, False)
    """
    return first_process_name(name) == first_process_name(other_name)


def nodes_elsewhere(topology: Topology, node_id: str, name: str) -> list[NodeRecord]:
    """The members on other machines than this node's. The topology may have that under the name before a rename."""
    own = topology.node(node_id)
    own_names = {first_process_name(name), first_process_name(own.name if own else name)}
    members = (node for node in topology.nodes if node.state is not NodeState.REMOVED)
    return [node for node in members if first_process_name(node.name) not in own_names]


def expected_replicas(topology: Topology, *, is_standalone: bool) -> int:
    """The replicas of a healthy partition. A standalone machine is meant to be alone, so it lacks none of other ones.

    Its replication factor takes effect when it gets seeds, and other machines join.
    """
    members = sum(node.state is not NodeState.REMOVED for node in topology.nodes)
    return min(topology.replication_factor, members) if is_standalone else topology.replication_factor


def seeds_advice(others: Iterable[NodeDescriptor | NodeRecord]) -> str:
    """The settings with which a standalone node can share a cluster with these nodes."""
    first_processes_first = sorted(others, key=lambda node: (node.name != first_process_name(node.name), node.name))
    seeds = ",".join(node.http_address for node in first_processes_first[:SEEDS_ADVISED_MAX])
    return f"with --seeds {seeds} (or RINGHOLD_SEEDS), and without --bootstrap-expect"


def joiner_refusal(standalone_name: str, joiner: NodeDescriptor) -> str:
    """Why a standalone node does not admit a node of another machine. Both of them log this."""
    name = first_process_name(standalone_name)
    return (
        f"{name} admits no other nodes, because it has no seeds: if it lost its disk, it would start a second cluster. "
        f"Leave {first_process_name(joiner.name)} running, and restart {name} {seeds_advice([joiner])}"
    )


def member_refusal(others: Sequence[NodeRecord]) -> str:
    """Why a standalone node does not run in a cluster that has these nodes on other machines."""
    return (
        "this node's cluster has other nodes, but its seeds name none: if it lost its disk, it could start a second "
        f"cluster. Start it {seeds_advice(others)}"
    )


def sole_member_text(joining: Sequence[NodeRecord]) -> str:
    """Why a node waits that has no peers, or only these `joining` ones, and has heard from no other machine."""
    risk = "The directory may be from before its cluster grew, so it waits for another node"
    if joining:
        names = ", ".join(sorted(node.name for node in joining))
        return f"this node may have the only replicas. {risk}. Start {names}, with an empty directory if need be"
    return (
        f"this node is the only member of its cluster, and no seed has answered. {risk}. Start a seed, even an empty "
        "one, or start this node without --seeds and --bootstrap-expect to serve alone"
    )


def outgrown_text(witness_name: str) -> str:
    """Why a node without peers waits, although a member of its cluster has answered."""
    return (
        f"this directory is from before its cluster grew: {witness_name} knows a later topology. Delete no data, and "
        f"follow {LOST_DISKS_PAGE}"
    )
