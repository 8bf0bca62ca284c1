"""The rebalancer and a leader take a group to its targets, and it never depends on one more host or zone."""

from collections.abc import Collection
from dataclasses import replace
from itertools import product
from random import Random

import pytest
from support.ring_nodes import node_record

from ringhold.node.cluster.replication.spread import Spread
from ringhold.node.control.rebalance.steps import (
    TRANSFERS_PER_TARGET_MAX,
    AddLearner,
    Placement,
    RunningTransfers,
    next_steps,
)
from ringhold.node.state.raft.configuration import VoterChange
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import Topology

ZONES = dict(zip("abcd", "xyzx", strict=True))
NODES = [host + number for host in ZONES for number in "1234"]
FOUNDED = initial_topology("c", "c1", 1, 9, [node_record(node, host=node[0], zone=ZONES[node[0]]) for node in NODES])


def aiming_at(targets: list[str]) -> Topology:
    return replace(FOUNDED, targets=(tuple(targets),))


def survived_losses(voters: list[str]) -> set[str]:
    losses = ("a", "b", "c", "d", "ad")
    return {hosts for hosts in losses if sum(node[0] not in hosts for node in voters) > len(voters) / 2}


def draw_voters(count: int, rng: Random) -> list[str]:
    """Usually spread evenly over three or four hosts, and otherwise anywhere."""
    if rng.random() < 0.2:
        return rng.sample(NODES, count)
    hosts = rng.choice((rng.sample("abc", 3), rng.sample("abcd", 4)))
    return [host + number for number in rng.sample("1234", 4) for host in hosts][:count]


def check_way(voters: list[str], targets: list[str], dead: Collection[str] = ()) -> None:
    """There is always a next step, and it survives the losses that the start and the end survive."""
    topology, promised = aiming_at(targets), survived_losses(voters) & survived_losses(targets)
    voters_min, learners = min(len(voters), len(targets)), []

    def is_alive(node: str) -> bool:
        return node not in dead

    while set(voters) != set(targets):
        spread = Spread(topology=topology, group=1, voters=voters, is_able=is_alive)
        change = spread.promotion(learners)
        if change is None:
            live = [*filter(is_alive, voters)]
            removable = {node for node in voters if 2 * len({*live} - {node}) >= len(voters)}
            placement = Placement(1, live[0], 1, True, (*voters,), (*learners,), removable, {*learners})
            (step,) = next_steps(topology, {1: placement}, is_alive)
            if isinstance(step, AddLearner):
                learners.append(step.node)
                continue
            change = spread.removal(step.node)
        voters = [node for node in (*voters, *change.promoted) if node not in change.removed]
        learners = [node for node in learners if node not in change.promoted]
        assert survived_losses(voters) >= promised, (voters, targets)
        assert len(voters) >= voters_min


@pytest.mark.long
@pytest.mark.parametrize(("before", "after"), [*product(range(3, 10), repeat=2)])
def test_every_step_survives_the_losses_that_the_start_and_the_end_survive(before: int, after: int) -> None:
    for rng in map(Random, range(8)):
        voters, targets = draw_voters(before, rng), draw_voters(after, rng)
        check_way(voters, targets)
        leaving = [node for node in voters if node not in targets]
        check_way(voters, targets, dead=leaving[: (before - 1) // 2])


def test_a_group_gets_a_new_voter_if_neither_its_dead_nor_its_live_voters_can_go() -> None:
    check_way(["a1", "a2", "b1", "c1", "c2"], ["a3", "b2", "c2", "c3"], dead=["b1", "c1"])


@pytest.mark.parametrize(
    ("targets", "learners", "unable", "change"),
    [
        ("a2 b1 c1", "a2", "", VoterChange(("a2",), ("a1",))),
        ("a2 b1 c1", "a2", "b1 c1", None),  # the new voters would have no majority
        ("a1 b1 c1", "a2", "", None),  # the move was reverted
        ("a1 a2 b1 c1", "a2", "", VoterChange(("a2",))),  # the targets are spread no better
        ("a1 a2 b1 b2 c1", "a2", "", None),
        ("a1 a2 b1 b2 c1", "a2 b2", "", VoterChange(("a2", "b2"))),
    ],
)
def test_the_promotions_beside_three_voters(targets: str, learners: str, unable: str, change: VoterChange) -> None:
    spread = Spread(
        topology=aiming_at(targets.split()), group=1, voters=["a1", "b1", "c1"], is_able=lambda node: node not in unable
    )
    assert spread.promotion(learners.split()) == change


def test_waiting_learners_do_not_hold_up_other_copies() -> None:
    copying = Placement(1, "b1", 1, True, ("a1", "b1", "c1"), ("a2",))
    waiting = replace(copying, waiting_learners=frozenset({"a2"}))
    assert not RunningTransfers([copying] * TRANSFERS_PER_TARGET_MAX).has_room("b1", "a2")
    assert RunningTransfers([waiting] * TRANSFERS_PER_TARGET_MAX).has_room("b1", "a2")
