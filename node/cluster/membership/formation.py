"""Decides whether a node without a cluster creates one, joins one, or waits. Pure: `bootstrap.py` does the requests.

Only the node at the first seed creates a cluster, and only if all seeds answer that they have none. The seeds must be
at least `bootstrap_expect` machines, and only they become founders. So new nodes can't stand in for members that are
down, and a second cluster takes the loss of every seed's disk. See docs/internals/cluster.md.
"""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, TypeAlias

from msgspec import Meta

from ringhold.core.text.listing import listed
from ringhold.ring.node import NodeDescriptor, first_process_name, process_name
from ringhold.ring.topology import FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN

from ...state.own_records.rebuilt_engine import LOST_DISKS_PAGE
from .standalone import is_same_machine, joiner_refusal

FORMATION_ROUTE = "formation"
TOPOLOGY_ROUTE = "topology"
REQUEST_NEWEST = b""
REQUEST_FIRST = b"founding"
"""Bodies of a request on TOPOLOGY_ROUTE: for the newest topology, or for the first one (epoch 1)."""

ONLY_JOINS = "lacks --bootstrap-expect or has the directory of a removed node"


@dataclass(frozen=True, slots=True)
class FormationState:
    """What a node reports about itself to nodes that are looking for a cluster.

    `cluster_id` is empty and `epoch` is 0 if the node belongs to no cluster. `seeds` is the hash of its list of seeds.
    `feature_level_max` is the highest level that its release supports; the releases of level 1 don't send it.
    `processes` is the number of nodes that one command runs on its machine. `is_standalone`: see standalone.py.
    `has_lost_engine`: it belongs to a cluster although `cluster_id` is empty, and waits to copy its data from there.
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
    has_lost_engine: bool = False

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


def decide(own: FormationState, seeds: Sequence[str], answers: Mapping[str, FormationState]) -> Decision:
    """What a node without a cluster should do. `answers` has the states by contacted address, its own included."""
    if members := [(address, state) for address, state in answers.items() if state.cluster_id]:
        return choose_member(own, members)
    if silent := [seed for seed in seeds if seed not in answers]:
        return WaitForCluster(f"no valid answer yet from these seeds, which may have a cluster: {listed(silent)}")
    if lost := [answers[seed] for seed in seeds if answers[seed].has_lost_engine]:
        return WaitForCluster(
            f"these seeds belong to a cluster, but have lost their engines: {names_of(lost)}. See {LOST_DISKS_PAGE}"
        )
    if not own.bootstrap_expect:
        is_first_process = own.node.name == first_process_name(own.node.name)
        cause = ONLY_JOINS if is_first_process else "is not the first process of its machine"
        return WaitForCluster(f"no seed belongs to a cluster yet, and this node creates none, because it {cause}")
    return decide_among_empty_seeds(own, seeds, answers)


def decide_among_empty_seeds(
    own: FormationState, seeds: Sequence[str], answers: Mapping[str, FormationState]
) -> Decision:
    """Create the cluster if this node is the first seed, and enough of the seeds' machines agree to found it."""
    machines = {first_process_name(answers[seed].node.name) for seed in seeds}
    nodes = {state.node.id: state for state in (own, *answers.values())}.values()
    of_seeds = [state for state in nodes if first_process_name(state.node.name) in machines]
    founders = [state for state in of_seeds if state.bootstrap_expect]
    if reason := disagreement(own, founders):
        return WaitForCluster(reason)
    if len(machines) < own.bootstrap_expect:
        unlisted = [state.node for state in nodes if state.bootstrap_expect and state not in founders]
        return WaitForCluster(too_few_seeds_text(own.bootstrap_expect, len(machines), unlisted))
    creator = answers[seeds[0]]
    if creator.node.name != first_process_name(creator.node.name):
        return WaitForCluster(f"the first seed must be the first process of its machine, but is {creator.node.name}")
    if len(founders) < own.bootstrap_expect or not creator.bootstrap_expect:
        joiners = [state for state in of_seeds if state.node.name in machines and not state.bootstrap_expect]
        if not joiners:
            return WaitForCluster("a seed is a further process of its machine, and the first one has not answered yet")
        return WaitForCluster(f"each of these seeds only joins a cluster, because it {ONLY_JOINS}: {names_of(joiners)}")
    if creator.node.id != own.node.id:
        return WaitForCluster(f"the node at the first seed, {seeds[0]}, creates the cluster")
    return with_further_processes(founders, nodes)


def names_of(states: Iterable[FormationState]) -> str:
    return ", ".join(sorted({state.node.name for state in states}))


def disagreement(own: FormationState, founders: Sequence[FormationState]) -> str:
    """Why these nodes can't be in one new cluster; empty if they can."""
    if old := [state for state in founders if state.feature_level_max < FEATURE_LEVEL_MIN]:
        return f"these nodes run a release that is too old, and need this one: {names_of(old)}"
    if differing := {state.node.name: flags for state in founders if (flags := own.differing_flags(state))}:
        flags_by_node = "; ".join(f"{name}: {', '.join(differing[name])}" for name in sorted(differing))
        return f"settings that must be equal on all nodes differ from this node's ({flags_by_node})"
    names = [state.node.name for state in founders]
    return "two nodes have the same name" if len(set(names)) < len(names) else ""


def too_few_seeds_text(expected: int, machines: int, unlisted: Iterable[NodeDescriptor]) -> str:
    """The advice has two cases: after the loss of a disk, adding only empty nodes would create the second cluster."""
    addresses = ",".join(sorted(node.http_address for node in unlisted))
    return (
        f"--bootstrap-expect is {expected}, but the seeds name only {machines} of these machines, so this node creates "
        "no cluster. If the cluster exists already, add its members to --seeds. If it is new, add the other founders "
        f"to --seeds on all of them{f' (so far: {addresses})' if addresses else ''}"
    )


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
