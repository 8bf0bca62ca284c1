"""Which groups need a machine that was told to stop, and whether waiting can change that."""

import pytest

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    STOP_PHASE_CHECKING,
    STOP_PHASE_STOPPING,
    STOP_PHASE_WAITING,
    DescribeReply,
    LedGroup,
    UnhealthyReplica,
    UnreachablePeer,
)
from ringhold.gossip.core.member import MemberState
from ringhold.node.control.admin.stop_cost import Peer, StopCost, stop_cost
from ringhold.node.state.raft.configuration import Configuration, ReplicaDescriptor
from ringhold.ring.topology import NodeRecord, NodeState, Topology

GROUP = 1
FREE = StopCost()


def answering(**described) -> Peer:
    return Peer(DescribeReply(**described), MemberState.ALIVE)


DEAD, LEFT, SILENT = (Peer(None, state) for state in (MemberState.DEAD, MemberState.LEFT, MemberState.SUSPECT))
WAITING = answering(stop_phase=STOP_PHASE_WAITING)
CHECKING = answering(stop_phase=STOP_PHASE_CHECKING)
STOPPING = answering(stop_phase=STOP_PHASE_STOPPING)
REBUILDING = answering(unhealthy_replicas=[UnhealthyReplica(group=GROUP)])


def waits_for(*missing: str, may_be_whole_cluster: bool = False) -> StopCost:
    return StopCost((GROUP,), missing, is_avoidable=True, may_be_whole_cluster=may_be_whole_cluster)


def cost(targets: str, *, own: Configuration | None = None, bystander: Peer | None = None, **peers: Peer) -> StopCost:
    """What the stop of node `a` costs one partition. The bystander has no replica of it. Ids and names are equal."""
    names = sorted({"a", "z", *targets.split(), *peers})
    nodes = tuple(NodeRecord(name, name, "h:1", "h:2", "", "", 1, NodeState.NORMAL) for name in names)
    topology = Topology("c", "id", 1, 1, 1, 5, nodes, (tuple(targets.split()),), system_voters=("z",))
    everyone = {name: answering() for name in names} | {"a": CHECKING, "z": bystander or answering()} | peers
    return stop_cost(topology, "a", {GROUP: own} if own else {}, everyone)


def voters(names: str) -> tuple[ReplicaDescriptor, ...]:
    return tuple(ReplicaDescriptor(name, 0) for name in names.split())


@pytest.mark.parametrize(
    ("other", "expected"),
    [
        (answering(), FREE),
        (WAITING, FREE),
        (CHECKING, StopCost(is_contended=True)),
        (STOPPING, waits_for("c", may_be_whole_cluster=True)),
        (answering(leadership_blockers=["draining"]), waits_for("c", may_be_whole_cluster=True)),
        (DEAD, waits_for("c")),
        (LEFT, waits_for("c")),
        (SILENT, waits_for("c")),
        (REBUILDING, waits_for("c")),
        (answering(catching_up={GROUP: 7}), waits_for("c")),
        (answering(catching_up={GROUP + 1: 7}), FREE),
        (answering(leadership_blockers=["disk stalled"]), waits_for("c")),
        (answering(leadership_blockers=["disk slow"]), FREE),
        (answering(unreachable_peers=[UnreachablePeer(node_id="b")]), waits_for("b", "c")),
        (answering(unreachable_peers=[UnreachablePeer(node_id="z")]), FREE),
    ],
)
def test_of_three_voters_the_other_two_must_work(other: Peer, expected: StopCost) -> None:
    assert cost("a b c", c=other) == expected


def test_the_leader_knows_of_a_voter_that_is_behind() -> None:
    leader = answering(led_groups=[LedGroup(group=GROUP, voters_behind={"c": 100})])
    assert cost("a b c", b=leader) == waits_for("c")


def test_five_voters_can_spare_two() -> None:
    assert cost("a b c d e", e=DEAD) == FREE
    assert cost("a b c d e", d=CHECKING, e=DEAD) == StopCost(is_contended=True)
    assert cost("a b c d e", d=DEAD, e=DEAD) == waits_for("d", "e")


def test_a_group_that_gains_nothing_from_the_node_is_no_reason_to_wait() -> None:
    """It has no quorum anyway, or no working voter here."""
    assert cost("a b c", b=DEAD, c=LEFT) == FREE
    assert cost("a b c", b=REBUILDING, c=DEAD) == FREE
    assert cost("a b c", a=REBUILDING, c=DEAD) == FREE
    assert cost("b c d", d=DEAD) == FREE


def test_a_quorum_that_a_stopping_node_takes_is_reported_but_not_waited_for() -> None:
    assert cost("a b c", b=STOPPING, c=DEAD) == StopCost((GROUP,), missing=("b", "c"), is_avoidable=False)


def test_a_late_answer_or_a_check_does_not_pass_for_a_lost_quorum() -> None:
    assert cost("a b c", b=SILENT, c=DEAD) == waits_for("b", "c")
    assert cost("a b c", b=CHECKING, c=DEAD) == waits_for("c")


@pytest.mark.parametrize("targets", ["a", "a b", "a a~2 b"])
def test_waiting_does_not_help_a_group_that_always_needs_the_machine(targets: str) -> None:
    assert cost(targets) == StopCost((GROUP,), missing=(), is_avoidable=False)


def test_a_process_waits_for_the_groups_of_its_machine() -> None:
    """It makes no difference whether the other process has decided already."""
    assert cost("a~2 b c") == FREE
    assert cost("a~2 b c", c=DEAD) == waits_for("c")
    assert cost("a~2 b c", c=DEAD, **{"a~2": STOPPING}) == waits_for("c")


def test_the_voters_count_and_not_the_targets() -> None:
    """They differ while a replica is rebuilt or moves. A joint configuration needs both majorities."""
    assert cost("a b c", own=Configuration(voters("a b")), c=REBUILDING) == waits_for("c")
    assert cost("a b d", own=Configuration(voters("a b c")), c=answering(), d=REBUILDING) == FREE
    joint = Configuration(voters("a b d"), outgoing=voters("a b c"))
    assert cost("a b d", own=joint, c=DEAD) == waits_for("c")


def test_nobody_waits_if_all_nodes_were_told_to_stop() -> None:
    """A node that has crashed was not."""
    assert cost("a b c", b=WAITING, c=LEFT, bystander=STOPPING) == FREE
    assert cost("a b c", b=WAITING, c=DEAD, bystander=STOPPING) == waits_for("c")
    assert cost("a b c", b=WAITING, c=LEFT) == waits_for("c")
