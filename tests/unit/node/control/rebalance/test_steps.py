"""The next step of the rebalancer, for each way in which a group can differ from its targets."""

from functools import partial

import pytest
from support.ring_nodes import node_records, with_targets

from ringhold.node.control.rebalance.room import Host
from ringhold.node.control.rebalance.steps import (
    REMOVALS_PER_ROUND_MAX,
    TRANSFERS_PER_SOURCE_MAX,
    TRANSFERS_PER_TARGET_MAX,
    AddLearner,
    MembershipStep,
    Placement,
    RemoveMember,
    RunningTransfers,
    next_step,
    next_steps,
    settled_members,
)
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import Topology

TARGETS = ("a", "b", "d")


def placed(
    voters: str, learners: str = "", *, removable: str = "abcdef", leader: str = "b", is_committed: bool = True
) -> Placement:
    return Placement(1, leader, 7, is_committed, tuple(voters), tuple(learners), frozenset(removable))


def add(node: str) -> AddLearner:
    return AddLearner(1, "b", 7, node)


def remove(node: str, leader: str = "b") -> RemoveMember:
    return RemoveMember(1, leader, 7, node)


@pytest.mark.parametrize(
    ("placement", "dead", "step"),
    [
        (placed("abd"), "", None),
        (placed("abc"), "", add("d")),
        (placed("abc"), "d", None),
        (placed("abc", is_committed=False), "", None),
        (placed("abc", "d"), "", None),
        (placed("abc", "d"), "d", None),
        (placed("abc", "e"), "", remove("e")),
        (placed("abc", "e"), "e", remove("e")),
        (placed("abcd"), "", remove("c")),
        (placed("abcd", removable="abd"), "", None),
        (placed("ab"), "", add("d")),
        (placed("bc"), "", add("a")),
        (placed("bc"), "a", add("d")),
        (placed("bce"), "", add("a")),
        (placed("abce"), "", remove("c")),
        (placed("abce"), "e", remove("e")),
        (placed("abde"), "", remove("e")),
        (placed("abdc", leader="c"), "", remove("c", "c")),
        (placed("abdce", leader="c"), "", remove("e", "c")),
        (placed("cef"), "", add("a")),
    ],
)
def test_next_step(placement: Placement, dead: str, step: MembershipStep | None) -> None:
    """Extra learners are removed first, then a voter is added before one is removed. Of these the leader goes last."""
    assert next_step(TARGETS, placement, lambda node: node not in dead, RunningTransfers([]), partial(Host, "")) == step


def topology_of(targets: tuple[tuple[str, ...], ...]) -> Topology:
    nodes = node_records(6)
    return with_targets(initial_topology("c", "c1", 8, 3, nodes), targets)


def test_copies_are_limited_per_target_and_per_source() -> None:
    """Further learners to the same target, or of the same leader, wait."""
    ids = [node.id for node in node_records(6)]
    topology = topology_of(((ids[0], ids[1], ids[5]),) * 8)
    placements = {
        group: Placement(group, ids[group % 2], 1, True, (ids[0], ids[1], ids[2]), (), frozenset(ids))
        for group in range(1, 9)
    }
    steps = next_steps(topology, placements, lambda node: True)
    assert len(steps) == TRANSFERS_PER_TARGET_MAX
    placements = {group: each for group, each in placements.items() if each.leader == ids[0]}
    more = {group + 4: Placement(group + 4, ids[0], 1, True, (ids[0], ids[1]), ()) for group in (1, 3)}
    assert len(next_steps(topology, placements | more, lambda node: True)) <= TRANSFERS_PER_SOURCE_MAX


@pytest.mark.parametrize("voters", [(0, 1, 3), (0, 1)], ids=["dead voter", "missing voter"])
def test_repairs_wait_for_each_other_but_not_for_moves(voters: tuple[int, ...]) -> None:
    """Moves that writes outrun may keep their learners forever."""
    ids = [node.id for node in node_records(6)]
    topology = topology_of(((ids[0], ids[1], ids[5]),) * 8)
    moves = {group: Placement(group, ids[0], 1, True, tuple(ids[:3]), (ids[5],)) for group in range(1, 4)}
    repairs = {group: Placement(group, ids[0], 1, True, tuple(ids[each] for each in voters)) for group in range(4, 9)}
    steps = next_steps(topology, moves | repairs, lambda node: node != ids[3])
    assert steps == [AddLearner(group, ids[0], 1, ids[5]) for group in range(4, 8)]


def test_groups_with_a_dead_voter_come_first() -> None:
    """One more failure would stop their writes."""
    ids = [node.id for node in node_records(6)]
    topology = topology_of(((ids[0], ids[1], ids[5]),) * 8)
    healthy, degraded = (ids[0], ids[1], ids[2]), (ids[0], ids[1], ids[4])
    placements = {
        group: Placement(group, ids[0], 1, True, degraded if group == 8 else healthy, (), frozenset(ids))
        for group in range(1, 9)
    }
    steps = next_steps(topology, placements, lambda node: node != ids[4])
    assert steps[0].group == 8


def test_removals_per_round_are_limited() -> None:
    """This also limits the leadership transfers that removals cause."""
    ids = [node.id for node in node_records(6)]
    big = with_targets(initial_topology("c", "c1", 32, 3, node_records(6)), ((ids[0], ids[1], ids[5]),) * 32)
    full = {
        group: Placement(group, ids[0], 1, True, (ids[0], ids[1], ids[5], ids[2]), (), frozenset(ids))
        for group in range(1, 33)
    }
    assert len(next_steps(big, full, lambda node: True)) == REMOVALS_PER_ROUND_MAX


def test_a_settled_group_has_a_committed_configuration_without_learners() -> None:
    """Other groups are still moving, or their change could be undone."""
    some = [placed("abd"), placed("abc", "d"), placed("abd", is_committed=False)]
    assert list(settled_members(some)) == [(1, frozenset("abd"))]
