"""Decides whether a node without a cluster creates one, joins one, or waits. Pure: `bootstrap.py` does the requests.

Only the node at the first seed creates a cluster, and only if all expected nodes answer that they have no cluster and
the same settings. So a node that has lost its disk never creates a second cluster. See docs/internals/cluster.md.
"""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, TypeAlias

from msgspec import Meta

from ringhold.ring.node import NodeDescriptor, process_name
from ringhold.ring.topology import FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN

from ...state.own_records.rebuilt_engine import LOST_DISKS_PAGE
from .standalone import is_same_machine, joiner_refusal

FORMATION_ROUTE = "formation"
TOPOLOGY_ROUTE = "topology"
REQUEST_NEWEST = b""
REQUEST_FIRST = b"founding"
"""Bodies of a request on TOPOLOGY_ROUTE: for the newest topology, or for the first one (epoch 1)."""


@dataclass(frozen=True, slots=True)
class FormationState:
    """What a node reports about itself to nodes that are looking for a cluster.

    `cluster_id` is empty and `epoch` is 0 if the node belongs to no cluster. `seeds` is the hash of its list of seeds.
    `feature_level_max` is the highest level that its release supports; the releases of level 1 don't send it.
    `processes` is the number of nodes that one command runs on its machine. `is_standalone`: see standalone.py.
    """

    node: NodeDescriptor
    cluster: str
    cluster_id: str
    epoch: int
    bootstrap_expect: int
    partitions: int
    replication_factor: int
    seeds: str
    feature_level_max: Annotated[int, Meta(ge=1, le=FEATURE_LEVEL_MAX)] = 1
    processes: Annotated[int, Meta(ge=1, le=1_000)] = 1
    is_standalone: bool = False

    def differing_flags(self, other: "FormationState") -> list[str]:
        """The flags whose values differ between the two nodes, of those that must be equal on all founding nodes."""
        names = ("cluster", "bootstrap_expect", "partitions", "replication_factor", "seeds")
        return [f"--{name.replace('_', '-')}" for name in names if getattr(self, name) != getattr(other, name)]


@dataclass(frozen=True, slots=True)
class CreateCluster:
    nodes: Sequence[FormationState]


@dataclass(frozen=True, slots=True)
class JoinCluster:
    address: str


@dataclass(frozen=True, slots=True)
class WaitForCluster:
    """Ask again later. `reason` is a sentence for operators."""

    reason: str


Decision: TypeAlias = CreateCluster | JoinCluster | WaitForCluster


def hash_of_seeds(seeds: Sequence[str]) -> str:
    """Lets nodes compare their seeds. The order matters, because the node at the first seed creates the cluster."""
    return hashlib.sha256("\n".join(seeds).encode()).hexdigest()[:16]


def decide(own: FormationState, first_seed: str, answers: Mapping[str, FormationState]) -> Decision:
    """What a node without a cluster should do. `answers` has the states by contacted address, its own included."""
    others = {state.node.id: state for state in answers.values() if state.node.id != own.node.id}
    members = [(address, state) for address, state in answers.items() if state.cluster_id]
    if members:
        return choose_member(own, members)
    if not own.bootstrap_expect:
        return WaitForCluster(
            "no seed belongs to a cluster yet, and without --bootstrap-expect this node does not create one"
        )
    others = {node_id: state for node_id, state in others.items() if state.bootstrap_expect}  # others only want to join
    nodes = [own, *(others[node_id] for node_id in sorted(others))]
    if len(nodes) < own.bootstrap_expect:
        answered = ", ".join(sorted(state.node.name for state in others.values())) or "none"
        missing = own.bootstrap_expect - len(nodes)
        return WaitForCluster(f"{missing} of {own.bootstrap_expect} nodes have not answered yet (so far: {answered})")
    if old := sorted(state.node.name for state in others.values() if state.feature_level_max < FEATURE_LEVEL_MIN):
        return WaitForCluster(f"these nodes run a release that is too old, and need this one: {', '.join(old)}")
    differing = {state.node.name: flags for state in others.values() if (flags := own.differing_flags(state))}
    if differing:
        flags_by_node = "; ".join(f"{name}: {', '.join(differing[name])}" for name in sorted(differing))
        return WaitForCluster(f"settings that must be equal on all nodes differ from this node's ({flags_by_node})")
    if len(nodes) > own.bootstrap_expect:
        return WaitForCluster(
            f"{len(nodes)} nodes without a cluster have answered, but --bootstrap-expect is {own.bootstrap_expect}"
        )
    names = [state.node.name for state in nodes]
    if len(set(names)) < len(names):
        return WaitForCluster("two nodes have the same name")
    creator = answers.get(first_seed)
    if creator is None or creator.node.id != own.node.id:
        return WaitForCluster(f"the node at the first seed, {first_seed}, creates the cluster")
    return with_further_processes(nodes, answers.values())


def choose_member(own: FormationState, members: Sequence[tuple[str, FormationState]]) -> Decision:
    """Join through the member with the newest topology, unless its cluster admits no other machine."""
    address, newest = newest_member(members)
    if newest.is_standalone and not is_same_machine(newest.node.name, own.node.name):
        return WaitForCluster(joiner_refusal(newest.node.name, own.node))
    return JoinCluster(address)


def newest_member(members: Sequence[tuple[str, FormationState]]) -> tuple[str, FormationState]:
    """The one with the newest topology, and of those the newest release, because an earlier one may be cut off."""
    return max(members, key=lambda member: (member[1].epoch, member[1].feature_level_max))


def with_further_processes(founders: Sequence[FormationState], answers: Iterable[FormationState]) -> Decision:
    """Create the cluster with all processes of the founders' machines, so that it does not begin by moving replicas.

    They don't count for `bootstrap_expect`, because a cluster of too few machines would not survive the loss of one.
    """
    names = [process_name(state.node.name, number) for state in founders for number in range(2, state.processes + 1)]
    by_name = {state.node.name: state for state in answers}
    if missing := [name for name in names if name not in by_name]:
        return WaitForCluster(f"processes of the founding machines have not answered yet: {', '.join(missing)}")
    return CreateCluster([*founders, *(by_name[name] for name in names)])


def decide_after_engine_loss(cluster_id: str, answers: Mapping[str, FormationState]) -> JoinCluster | WaitForCluster:
    """Like `decide`, for a node with a rebuilt engine: it returns to its own cluster, and never creates another."""
    members = [(address, state) for address, state in answers.items() if state.cluster_id == cluster_id]
    if members:
        return JoinCluster(newest_member(members)[0])
    foreign = sorted({state.node.name for state in answers.values() if state.cluster_id})
    empty = sorted({state.node.name for state in answers.values() if not state.cluster_id})
    details = f" (these nodes belong to another cluster: {', '.join(foreign)})" if foreign else ""
    details += f" (these nodes run without data: {', '.join(empty)})" if empty else ""
    return WaitForCluster(
        f"the engine was lost, and its data must be copied from the cluster with id {cluster_id}, but no node of this "
        f"cluster has answered with its data yet{details}. If most nodes have lost theirs, or the cluster was "
        f"recovered without this node, delete nothing and follow {LOST_DISKS_PAGE}"
    )
