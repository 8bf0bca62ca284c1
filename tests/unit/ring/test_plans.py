"""Plans: the moves of a change, the loads before and after, the duration, and the warnings."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

import pytest
from support.ring_nodes import node_record, node_records, with_cordoned, with_targets

from ringhold.ring.changes import admit, complete_moves, decommission, remove, set_cordoned, with_replication_factor
from ringhold.ring.placement import initial_topology, partition_shortage
from ringhold.ring.plans import LoadChange, ReplicaMove, plan_change, with_added_nodes
from ringhold.ring.topology import SYSTEM_GROUP, InvalidTopology, NodeRecord, NodeState, Targets, Topology

A, B, C, D = (node_record(name) for name in "abcd")


def topology(nodes: Sequence[NodeRecord], targets: Targets, replication_factor: int = 2) -> Topology:
    founded = initial_topology("demo", "c1", len(targets), replication_factor, nodes)
    return replace(founded, targets=targets, system_voters=(nodes[0].id,))


def placed(before: Topology, targets: Targets) -> Topology:
    return with_targets(before, targets)


def bytes_of_all(topology: Topology, each: int) -> Mapping[int, int]:
    return dict.fromkeys(topology.groups, each)


def test_the_plan_without_a_change_is_empty() -> None:
    """The loads before and after are the same."""
    founded = initial_topology("demo", "c1", 64, 3, [A, B, C])
    planned = plan_change(founded, founded, bytes_of_all(founded, 10), 1)
    assert (planned.moves, planned.bytes, planned.seconds, planned.warnings) == ((), 0, 0.0, ())
    assert [load.node_id for load in planned.loads] == ["a", "b", "c"]
    assert {(load.replicas_before, load.replicas_after) for load in planned.loads} == {(64, 64)}
    assert {(load.bytes_before, load.bytes_after) for load in planned.loads} == {(650, 650)}
    assert sum(load.leaders_after for load in planned.loads) == 64


def test_a_move_has_its_nodes_and_bytes() -> None:
    """The size of the group counts once for each new replica."""
    before = topology([A, B, C, D], (("a", "b"), ("a", "b"), ("b",), ("c", "d")))
    after = placed(before, (("a", "c"), ("c", "d"), ("b", "a"), ("c",)))
    planned = plan_change(before, after, {1: 100, 2: 10, 4: 7}, 0)
    assert planned.moves == (
        ReplicaMove(1, ("c",), ("b",), 100),
        ReplicaMove(2, ("c", "d"), ("a", "b"), 20),
        ReplicaMove(3, ("a",), (), 0),
        ReplicaMove(4, (), ("d",), 0),
    )
    assert (planned.bytes, planned.seconds) == (120, 0.0)


def test_loads_before_and_after() -> None:
    """Replicas and preferred leaderships are those of partitions, bytes are those of all groups."""
    before = topology([A, B, C], (("a", "b"), ("b", "a")))
    after = placed(before, (("a", "c"), ("c", "a")))
    assert plan_change(before, after, {SYSTEM_GROUP: 1, 1: 100, 2: 10}, 0).loads == (
        LoadChange("a", 2, 2, 1, 1, 111, 111),
        LoadChange("b", 2, 0, 1, 0, 110, 0),
        LoadChange("c", 0, 2, 0, 1, 0, 110),
    )


@pytest.mark.parametrize(
    ("targets", "seconds"),
    [
        ((("a", "c"), ("b", "a")), 10.0),
        ((("a", "c"), ("b", "c")), 11.0),
        ((("a", "c"), ("b", "d")), 10.0),
        ((("c", "d"), ("b", "a")), 20.0),
    ],
    ids=["one-copy", "one-target", "two-pairs", "one-source"],
)
def test_the_busiest_node_determines_the_duration(targets: Targets, seconds: float) -> None:
    """The rate limits what a node sends, and what it receives."""
    before = topology([A, B, C, D], (("a", "b"), ("b", "a")))
    assert plan_change(before, placed(before, targets), {1: 100, 2: 10}, 10).seconds == seconds


def test_a_removed_leader_sends_nothing() -> None:
    """Another holder sends the snapshots."""
    before = topology([A, B, C, D], (("a", "b"), ("a", "c")))
    after = replace(
        placed(before, (("b", "d"), ("c", "d"))),
        nodes=(replace(A, state=NodeState.REMOVED), B, C, D),
        system_voters=("b",),
    )
    assert plan_change(before, after, {1: 100, 2: 100}, 10).seconds == 20.0
    after = replace(after, targets=(("b", "d"), ("c", "b")))
    assert plan_change(before, after, {1: 100, 2: 100}, 10).seconds == 10.0


def test_a_plan_includes_moves_in_progress() -> None:
    """They start from the known holders."""
    founded = initial_topology("demo", "c1", 64, 3, [A, B, C])
    joining = admit(founded, [D])
    rest = plan_change(joining, joining, bytes_of_all(joining, 5), 0)
    assert rest.moves == plan_change(founded, joining, bytes_of_all(joining, 5), 0).moves
    assert rest.bytes == 5 * len(rest.moves) == 5 * rest.loads[-1].replicas_after
    assert rest.loads[-1].replicas_before == 0
    reached = joining.moving[0][0]
    some = complete_moves(joining, {reached: frozenset(joining.targets_of(reached))})
    assert [move.group for move in plan_change(some, some, {}, 0).moves] == [move.group for move in rest.moves[1:]]


def test_leaving_and_removed_nodes_in_a_plan() -> None:
    """A leaving node has no load after the change. A node that was removed before is not listed."""
    founded = initial_topology("demo", "c1", 64, 3, node_records(5))
    after = decommission(remove(founded, "n0000"), "n0001")
    planned = plan_change(founded, after, {}, 0)
    assert [(load.node_id, load.replicas_after) for load in planned.loads[:2]] == [("n0000", 0), ("n0001", 0)]
    assert all("n0001" in move.removing or "n0000" in move.removing for move in planned.moves)
    assert "n0000" not in {load.node_id for load in plan_change(after, after, {}, 0).loads}


NO_ZONES = [A, B, C]
TWO_ZONES = [node_record("a", zone="x"), node_record("b", zone="x"), node_record("c", zone="y")]
ONE_HOST = [node_record(name, host="h") for name in "abc"]


@pytest.mark.parametrize(
    ("nodes", "replication_factor", "warnings"),
    [
        (NO_ZONES, 3, []),
        (NO_ZONES, 5, ["64 partitions have only 3 of 5 replicas: too few nodes can hold one."]),
        (
            NO_ZONES,
            2,
            ["64 partitions have only 2 replicas: if one of them fails, the partition is unavailable. Use 3."],
        ),
        (
            TWO_ZONES,
            3,
            ["64 partitions have replicas in the same zone: the nodes that can hold replicas are in only 2 zones."],
        ),
        (TWO_ZONES, 1, []),
        (
            ONE_HOST,
            3,
            ["64 partitions have replicas on the same host: the nodes that can hold replicas are on only 1 host."],
        ),
    ],
    ids=["none", "too-few-nodes", "two-replicas", "two-zones", "one-replica", "one-host"],
)
def test_warnings_about_too_few_nodes_zones_or_hosts(
    nodes: list[NodeRecord], replication_factor: int, warnings: list[str]
) -> None:
    """Also about partitions with two replicas."""
    founded = initial_topology("demo", "c1", 64, replication_factor, nodes)
    assert list(plan_change(founded, founded, {}, 0).warnings) == warnings


def test_cordoned_nodes_cause_the_same_warnings_as_missing_ones() -> None:
    """They can't get new replicas."""
    founded = initial_topology("demo", "c1", 64, 2, [A, B, C])
    after = with_replication_factor(set_cordoned(founded, "a", cordoned=True), 3)
    missing = sum(len(ids) == 2 for ids in after.targets)
    assert plan_change(founded, after, {}, 0).warnings[0] == (
        f"{missing} partitions have only 2 of 3 replicas: too few nodes can hold one."
    )


def test_warnings_about_avoidable_sharing_and_overload() -> None:
    """The placement would not choose such targets."""
    nodes = [node_record(name, zone=f"z{at % 3}", host=f"h{at % 3}") for at, name in enumerate("abcdef")]
    before = topology(nodes, (("a", "b", "d"), ("a", "b", "c"), ("a", "b", "c"), ("a", "b", "c")), 3)
    assert plan_change(before, before, {}, 0).warnings == (
        "1 partition has replicas in the same zone, although there are enough zones.",
        "1 partition has replicas on the same host, although there are enough hosts.",
        "The node name-a has 4 replicas, more than its maximum of 3.",
        "The node name-b has 4 replicas, more than its maximum of 3.",
        partition_shortage(6, 4),
    )


@pytest.mark.long
def test_hypothetical_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    """They have hosts of their own, are in the smallest zones, and get unused names."""
    nodes = [replace(node, name=f"new-{at + 1}") for at, node in enumerate(node_records(4, zones=3))]
    founded = initial_topology("demo", "c1", 64, 3, nodes[:2] + nodes[3:])
    grown = with_added_nodes(founded, 3)
    newcomers = [node for node in grown.nodes if founded.node(node.id) is None]
    assert [(node.name, node.host, node.zone) for node in newcomers] == [
        ("new-3", "new-3", "z1"),
        ("new-5", "new-5", "z0"),
        ("new-6", "new-6", "z1"),
    ]
    assert {(node.state, node.weight) for node in newcomers} == {(NodeState.JOINING, 1)}
    assert with_added_nodes(founded, 0) is founded
    monkeypatch.setattr("ringhold.ring.topology.NODES_MAX", len(grown.nodes))
    with pytest.raises(InvalidTopology, match="the number of nodes"):
        with_added_nodes(founded, 4)


def test_a_plan_for_two_more_nodes() -> None:
    """Replicas move only to the new nodes."""
    founded = initial_topology("demo", "c1", 256, 3, node_records(3))
    planned = plan_change(founded, with_added_nodes(founded, 2), bytes_of_all(founded, 1_000), 10_000)
    assert {ids for move in planned.moves for ids in move.adding} == {"new-1", "new-2"}
    assert planned.bytes == 1_000 * sum(load.replicas_after for load in planned.loads if load.node_id > "new")
    assert planned.seconds == max(load.bytes_after for load in planned.loads if load.node_id > "new") / 10_000


def test_there_is_no_warning_about_the_load_of_a_cordoned_node() -> None:
    """It can't be reduced."""
    founded = initial_topology("demo", "c1", 64, 3, node_records(3))
    after = admit(replace(founded, nodes=tuple(with_cordoned(founded.nodes, "n0000"))), node_records(3, first=3))
    assert (
        next(load for load in plan_change(founded, after, {}, 0).loads if load.node_id == "n0000").replicas_after == 64
    )
    assert not [each for each in plan_change(founded, after, {}, 0).warnings if "bound" in each]


def test_a_plan_warns_when_nodes_outnumber_partitions() -> None:
    """It names the number of partitions to use. As many nodes as partitions cause no warning."""
    founded = initial_topology("demo", "c1", 8, 3, [A, B, C])
    assert plan_change(founded, with_added_nodes(founded, 5), {}, 0).warnings == ()
    (warning,) = plan_change(founded, with_added_nodes(founded, 6), {}, 0).warnings
    assert "has 9 nodes, but its partitions give only 8 of them something to lead. Use --partitions 32:" in warning


def test_a_node_that_is_down_leads_nothing_and_is_warned_of() -> None:
    """Also the moves to it, and the partitions that it leaves without a majority. A plan that empties it has none."""
    before = topology([A, B, C, D], (("d", "a", "b"), ("a", "b", "c"), ("b", "c", "d"), ("c", "a", "b")), 3)
    after = placed(before, (("d", "a", "b"), ("d", "a", "b"), ("b", "d"), ("c", "a", "b")))
    planned = plan_change(before, after, {}, 0, down={"d"})
    assert [(load.leaders_before, load.leaders_after) for load in planned.loads] == [(2, 2), (1, 0), (1, 1), (0, 0)]
    assert planned.warnings[:2] == (
        f"The node {D.name} is down, so 1 of the moves can't finish. Start what is down, or remove it if it is gone.",
        "1 partition has too few running replicas for a majority after this change.",
    )
    emptied = placed(before, (("a", "b", "c"),) * 4)
    assert plan_change(before, emptied, {}, 0, down={"d"}).warnings == plan_change(before, emptied, {}, 0).warnings


@pytest.mark.parametrize(("down", "seconds"), [("", 1.0), ("a", 1.0), ("ab", 0.0), ("d", 0.0)])
def test_a_move_that_waits_for_a_node_has_no_duration(down: str, seconds: float) -> None:
    """It needs its target, and a majority of the present replicas."""
    before = topology([A, B, C, D], (("a", "b", "c"),), 3)
    planned = plan_change(before, placed(before, (("d", "b", "c"),)), {1: 100}, 100, down=set(down))
    assert planned.seconds == seconds
    assert any("1 of the moves can't finish" in each for each in planned.warnings) == (not seconds)
