"""Properties of topology changes in any change."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from itertools import chain

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st
from support.ring_nodes import node_record

from ringhold.node.state.statemachine.topology import decode_change, encode_change
from ringhold.ring.changes import (
    TopologyChange,
    TopologyChangeRefused,
    admit,
    complete_moves,
    decommission,
    recommission,
    remove,
    set_cordoned,
    set_maintenance,
    update_nodes,
    vacate,
    with_replication_factor,
)
from ringhold.ring.placement import initial_topology
from ringhold.ring.plans import plan_change, with_added_nodes
from ringhold.ring.topology import NodeRecord, NodeState, Topology

pytestmark = pytest.mark.long

STEPS_MAX = 12

Members = dict[int, frozenset[str]]


@dataclass
class Cluster:
    """A topology, the actual members of each group, and all former topologies and members."""

    topology: Topology
    members: Members = field(default_factory=dict)
    steps: list[tuple[str, Topology, Topology, Members]] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.members = targets(self.topology)

    def change(self, name: str, change: Callable[[Topology], Topology]) -> None:
        """Changes the topology, unless the change is refused."""
        try:
            after = change(self.topology)
        except TopologyChangeRefused:
            return
        self.steps.append((name, self.topology, after, dict(self.members)))
        self.topology = after


def targets(topology: Topology) -> Members:
    return {group: frozenset(topology.targets_of(group)) for group in topology.groups}


def with_state(topology: Topology, *states: NodeState) -> set[str]:
    return {node.id for node in topology.nodes if node.state in states}


@st.composite
def clusters(draw: st.DrawFn) -> Cluster:
    zones, partitions = draw(st.integers(1, 3)), draw(st.sampled_from([1, 4, 16]))
    nodes = [drawn_node(draw, f"n{at:02}", zones) for at in range(draw(st.integers(1, 6)))]
    cluster = Cluster(initial_topology("demo", "c1", partitions, draw(st.integers(1, 5)), nodes))
    for at in range(draw(st.integers(1, STEPS_MAX))):
        take_a_step(draw, cluster, at, zones)
    return cluster


def drawn_node(draw: st.DrawFn, name: str, zones: int) -> NodeRecord:
    zone, host = draw(st.integers(1, zones)), draw(st.integers(1, 6))
    return node_record(name, zone=f"z{zone}", host=f"h{host}", weight=draw(st.sampled_from([1, 1, 2])))


def take_a_step(draw: st.DrawFn, cluster: Cluster, at: int, zones: int) -> None:
    kinds = ["admit", "decommission", "recommission", "remove", "cordon", "factor", "update", "move", "complete"]
    kind = draw(st.sampled_from([*kinds, "vacate", "maintenance"]))
    node_id = draw(st.sampled_from([node.id for node in cluster.topology.nodes]))
    match kind:
        case "admit":
            names = [f"x{at:02}{letter}" for letter in "ab"[: draw(st.integers(1, 2))]]
            new_nodes = [drawn_node(draw, name, zones) for name in names]
            replaced = [node_id] if draw(st.booleans()) else []
            cluster.change(kind, lambda topology: admit(topology, new_nodes, replaced))
        case "decommission" | "recommission" | "remove":
            change = {"decommission": decommission, "recommission": recommission, "remove": remove}[kind]
            cluster.change(kind, lambda topology: change(topology, node_id))
        case "cordon":
            cordoned = draw(st.booleans())
            cluster.change(kind, lambda topology: set_cordoned(topology, node_id, cordoned=cordoned))
        case "vacate":
            cluster.change(kind, lambda topology: vacate(topology, [node_id]))
        case "maintenance":
            is_on = draw(st.booleans())
            cluster.change(kind, lambda topology: set_maintenance(topology, [node_id], is_on=is_on))
        case "factor":
            factor = draw(st.integers(1, 5))
            cluster.change(kind, lambda topology: with_replication_factor(topology, factor))
        case "update":
            updated = replace(drawn_node(draw, node_id, zones), name=f"name-{node_id}")
            cluster.change(kind, lambda topology: update_nodes(topology, [updated]))
        case "move":
            move_some(draw, cluster)
        case "complete":
            known = draw(
                st.sets(st.sampled_from(list(cluster.topology.groups))) | st.just(set(cluster.topology.groups))
            )
            seen = {group: cluster.members[group] for group in known}
            cluster.change(kind, lambda topology: complete_moves(topology, seen))


def move_some(draw: st.DrawFn, cluster: Cluster) -> None:
    """Gives some groups all or some of their missing members, and removes members from others."""
    for group in draw(st.sets(st.sampled_from(list(cluster.topology.groups)))):
        wanted = frozenset(cluster.topology.targets_of(group))
        present = cluster.members[group]
        cluster.members[group] = draw(st.sampled_from([wanted, present | wanted, (present & wanted) or present]))


@settings(max_examples=settings().max_examples // 5)
@given(clusters())
def test_changes_and_topologies_can_be_encoded_and_decoded(cluster: Cluster) -> None:
    """Applying a decoded change gives the same topology."""
    for _, before, after, _ in cluster.steps:
        assert Topology.from_json(after.to_json()) == after
        if after is not before:
            change = TopologyChange.between(before, after)
            assert change.applied_to(before) == after
            assert decode_change(encode_change(change)) == change


@settings(max_examples=settings().max_examples // 5)
@given(clusters())
def test_leaving_and_removed_nodes_are_in_no_target(cluster: Cluster) -> None:
    """A removed node holds nothing, and a cordoned node gets no new replicas."""
    for name, before, after, _ in cluster.steps:
        placed = frozenset[str]().union(*targets(after).values())
        assert not placed & with_state(after, NodeState.LEAVING, NodeState.REMOVED, NodeState.VACATED)
        assert not with_state(after, NodeState.REMOVED).intersection(
            chain.from_iterable(ids for _, ids in after.moving)
        )
        cordoned = {node.id for node in after.nodes if node.cordoned and name != "recommission"}
        for group in after.groups:
            assert not (targets(after)[group] - targets(before)[group]) & cordoned


@settings(max_examples=settings().max_examples // 5)
@given(clusters())
def test_a_group_whose_members_differ_from_its_targets_is_moving(cluster: Cluster) -> None:
    """All of its members are listed, except removed nodes."""
    for _, _, after, members in cluster.steps:
        holders = dict(after.moving)
        removed = with_state(after, NodeState.REMOVED)
        for group, wanted in targets(after).items():
            if members[group] != wanted:
                assert group in holders
                assert members[group] - removed <= wanted.union(holders[group])


@settings(max_examples=settings().max_examples // 5)
@given(clusters())
def test_the_topology_is_settled_when_all_groups_have_their_targets(cluster: Cluster) -> None:
    """One step records all completed moves."""
    members = targets(cluster.topology)
    settled = complete_moves(cluster.topology, members)
    assert settled.is_settled
    assert settled.targets == cluster.topology.targets
    assert complete_moves(settled, members) is settled


@settings(max_examples=settings().max_examples // 5)
@given(clusters())
def test_recording_completed_moves_is_idempotent(cluster: Cluster) -> None:
    """The second time returns the same topology."""
    once = complete_moves(cluster.topology, cluster.members)
    assert complete_moves(once, cluster.members) is once


@settings(max_examples=settings().max_examples // 5)
@given(clusters(), st.data())
def test_recommission_reverts_decommission(cluster: Cluster, data: st.DataObject) -> None:
    """In a settled topology every group gets its former targets, unless the decommission has needed a vacated node."""
    before = complete_moves(cluster.topology, targets(cluster.topology))
    node_id = data.draw(st.sampled_from(sorted(with_state(before, NodeState.NORMAL))))
    try:
        leaving = decommission(before, node_id)
    except TopologyChangeRefused:
        return
    assume(with_state(leaving, NodeState.VACATED) == with_state(before, NodeState.VACATED))
    assert targets(recommission(leaving, node_id)) == targets(before)


@settings(max_examples=settings().max_examples // 5)
@given(clusters(), st.integers(0, 3))
def test_the_loads_of_a_plan_match_its_moves(cluster: Cluster, added: int) -> None:
    """The bytes of the plan are those of its moves."""
    before, after = cluster.topology, with_added_nodes(cluster.topology, added)
    planned = plan_change(before, after, dict.fromkeys(before.groups, 10), 100)
    assert planned.bytes == sum(move.bytes for move in planned.moves) == 10 * sum(len(m.adding) for m in planned.moves)
    assert 0 <= planned.seconds <= planned.bytes / 100
    for load in planned.loads:
        came = sum(load.node_id in move.adding for move in planned.moves)
        went = sum(load.node_id in move.removing for move in planned.moves)
        assert load.bytes_after - load.bytes_before == 10 * (came - went)
    assert sum(load.leaders_after for load in planned.loads) == after.partitions
