"""The changes of a topology, and the errors if a change is not possible."""

from collections import Counter
from collections.abc import Callable, Collection
from contextlib import nullcontext
from dataclasses import replace
from functools import reduce
from math import ceil

import pytest
from support.ring_nodes import node_record, node_records, with_node

from ringhold.node.state.statemachine.topology import decode_change, encode_change
from ringhold.ring.changes import (
    TopologyChange,
    TopologyChangeRefused,
    admit,
    cancel_needed_decommissions,
    check_copies_remain,
    check_machine_may_leave,
    complete_moves,
    decommission,
    recommission,
    remove,
    set_cordoned,
    update_nodes,
    with_feature_level,
    with_replication_factor,
)
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import SYSTEM_GROUP, InvalidTopology, NodeRecord, NodeState, Targets, Topology

FOUNDED = initial_topology("demo", "c1", 64, 3, node_records(5))


def new_node(name: str) -> NodeRecord:
    """A node in the same zone as the others."""
    return node_record(name, zone=FOUNDED.nodes[0].zone)


def sets(targets: Targets) -> list[set[str]]:
    return [set(ids) for ids in targets]


def moves(before: Topology, after: Topology) -> int:
    return sum(len(new - old) for old, new in zip(sets(before.targets), sets(after.targets), strict=True))


def load(topology: Topology, node_id: str) -> int:
    return sum(node_id in ids for ids in topology.targets)


def state(topology: Topology, node_id: str) -> NodeState:
    node = topology.node(node_id)
    assert node is not None
    return node.state


def members_at_targets(topology: Topology, groups: Collection[int] | None = None) -> dict[int, frozenset[str]]:
    """Returns the members of these groups, or of all, after they have moved to their targets."""
    return {
        group: frozenset(topology.targets_of(group)) for group in topology.groups if groups is None or group in groups
    }


def settled(topology: Topology) -> Topology:
    return complete_moves(topology, members_at_targets(topology))


def test_new_nodes_get_their_share() -> None:
    """They are JOINING. No replica moves between the other nodes."""
    for count in [1, 2, 3]:
        after = admit(FOUNDED, node_records(count, first=5))
        share = 64 * 3 / (5 + count)
        for node in node_records(count, first=5):
            assert state(after, node.id) is NodeState.JOINING
            assert int(share) <= load(after, node.id) <= ceil(1.1 * share)
        assert moves(FOUNDED, after) == sum(load(after, node.id) for node in node_records(count, first=5))
        assert after.epoch == FOUNDED.epoch + 1


def test_a_second_new_node_does_not_revert_moves_to_the_first() -> None:
    """It takes only as many replicas from the first as the balance requires."""
    first = admit(FOUNDED, [new_node("x")])
    second = admit(first, [new_node("y")])
    on_x = [{at for at, ids in enumerate(topology.targets) if "x" in ids} for topology in (first, second)]
    assert on_x[1] <= on_x[0]
    assert load(second, "x") >= int(64 * 3 / 7)
    assert all(new - old <= {"y"} for old, new in zip(sets(first.targets), sets(second.targets), strict=True))
    assert dict(second.moving).keys() >= dict(first.moving).keys()
    assert all(
        set(ids) == set(FOUNDED.targets_of(group)) | set(first.targets_of(group))
        for group, ids in second.moving
        if group in dict(first.moving)
    )


def test_a_replacement_gets_the_replicas_of_the_replaced_node() -> None:
    """No other replicas move."""
    after = admit(FOUNDED, [replace(new_node("x"), name="name-n0002")], replaced_ids=["n0002"])
    assert state(after, "n0002") is NodeState.REMOVED
    assert moves(FOUNDED, after) <= ceil(1.1 * load(FOUNDED, "n0002"))
    assert not any("n0002" in ids for _, ids in after.moving)
    assert load(after, "n0002") == 0


def test_a_node_id_can_be_admitted_once() -> None:
    """Also if the node has been removed since."""
    for topology in (FOUNDED, remove(FOUNDED, "n0002")):
        with pytest.raises(InvalidTopology):
            admit(topology, [replace(node_record("n0002"), name="other")])


def test_a_leaving_node_is_in_no_target() -> None:
    """Almost only its own replicas move, and it is listed as their holder until they have moved."""
    after = decommission(FOUNDED, "n0002")
    assert state(after, "n0002") is NodeState.LEAVING
    assert load(after, "n0002") == 0
    assert moves(FOUNDED, after) <= ceil(1.1 * load(FOUNDED, "n0002"))
    assert {group for group, ids in after.moving if "n0002" in ids} == {
        group for group in FOUNDED.groups if "n0002" in FOUNDED.targets_of(group)
    }
    assert decommission(after, "n0002") is after


@pytest.mark.long
def test_recommission_restores_the_targets() -> None:
    """If no replica has moved yet, every group gets its former targets."""
    for count in [2, 3, 5, 9]:
        founded = initial_topology("demo", "c1", 64, 3, node_records(count, zones=2))
        after = recommission(decommission(founded, "n0001"), "n0001")
        assert sets(after.targets) == sets(founded.targets)
        assert set(after.system_voters) == set(founded.system_voters)
        assert state(settled(after), "n0001") is NodeState.NORMAL
        assert recommission(founded, "n0001") is founded


def test_recommission_does_not_revert_completed_moves() -> None:
    """These replicas stay on their new nodes, as far as the balance allows."""
    leaving = decommission(FOUNDED, "n0001")
    moved = [group for group, _ in leaving.moving if group != SYSTEM_GROUP][:3]
    after = recommission(complete_moves(leaving, members_at_targets(leaving, moved)), "n0001")
    assert all(set(after.targets_of(group)) == set(leaving.targets_of(group)) for group in moved)
    others = [group for group in FOUNDED.groups if group not in moved]
    assert all(set(after.targets_of(group)) == set(FOUNDED.targets_of(group)) for group in others)


def test_recommission_does_not_revert_moves_to_a_new_node() -> None:
    """The new node still gets its share."""
    joining = admit(FOUNDED, [new_node("x")])
    after = recommission(decommission(joining, "n0001"), "n0001")
    kept = sum("x" in old & new for old, new in zip(sets(joining.targets), sets(after.targets), strict=True))
    assert kept >= 0.75 * load(joining, "x")
    assert load(after, "x") >= int(64 * 3 / 6 / 1.1)


def test_a_removed_node_is_in_no_target() -> None:
    """Its replicas are rebuilt on other nodes."""
    after = remove(FOUNDED, "n0003")
    assert state(after, "n0003") is NodeState.REMOVED
    assert load(after, "n0003") == 0
    assert not any("n0003" in ids for _, ids in after.moving)
    assert {group for group, _ in after.moving} == {
        group for group in FOUNDED.groups if set(after.targets_of(group)) != set(FOUNDED.targets_of(group))
    }
    assert moves(FOUNDED, after) <= ceil(1.1 * load(FOUNDED, "n0003"))
    with pytest.raises(TopologyChangeRefused, match="has been removed"):
        remove(after, "n0003")


def test_removing_the_target_of_a_move_reverts_it() -> None:
    """The former holder keeps the replica."""
    joining = admit(FOUNDED, [new_node("x")])
    after = remove(joining, "x")
    assert sets(after.targets) == sets(FOUNDED.targets)


def test_a_cordoned_node_gets_no_new_replicas() -> None:
    """It keeps its replicas, and can get new ones after it is uncordoned."""
    cordoned = set_cordoned(FOUNDED, "n0000", cordoned=True)
    assert (cordoned.targets, cordoned.moving) == (FOUNDED.targets, ())
    after = remove(cordoned, "n0003")
    assert all(("n0000" in old) >= ("n0000" in new) for old, new in zip(FOUNDED.targets, after.targets, strict=True))
    assert load(set_cordoned(after, "n0000", cordoned=False), "n0000") >= load(after, "n0000")
    assert set_cordoned(after, "n0000", cordoned=True) is after


def test_a_joining_node_without_replicas_becomes_normal() -> None:
    """It was cordoned, and does not wait for any."""
    joining = with_node(FOUNDED, node_record("x", state=NodeState.JOINING, cordoned=True))
    assert settled(joining).is_settled


def test_a_change_that_leaves_a_partition_without_replicas_is_refused() -> None:
    """All other nodes are cordoned."""
    one = set_cordoned(
        set_cordoned(initial_topology("demo", "c1", 8, 1, node_records(3)), "n0001", cordoned=True),
        "n0002",
        cordoned=True,
    )
    for change in (decommission, remove):
        with pytest.raises(TopologyChangeRefused, match="cordoned"):
            change(one, "n0000")


def test_the_last_node_cant_leave() -> None:
    """Neither by decommissioning nor by removal."""
    for change in [decommission, remove]:
        alone = initial_topology("demo", "c1", 8, 3, node_records(1))
        with pytest.raises(TopologyChangeRefused, match="no node would be left"):
            change(alone, "n0000")


def test_changes_of_unknown_and_removed_nodes_are_refused() -> None:
    """The error names the node."""
    changes: list[Callable[[Topology, str], Topology]] = [
        decommission,
        recommission,
        remove,
        lambda topology, node: set_cordoned(topology, node, cordoned=True),
    ]
    for change in changes:
        with pytest.raises(TopologyChangeRefused, match="no node unknown"):
            change(FOUNDED, "unknown")
        with pytest.raises(TopologyChangeRefused, match="name-n0004 has been removed"):
            change(remove(FOUNDED, "n0004"), "n0004")


def test_a_higher_replication_factor_adds_replicas() -> None:
    """No replica is removed."""
    after = with_replication_factor(FOUNDED, 4)
    assert all(len(new) == 4 and new > old for old, new in zip(sets(FOUNDED.targets), sets(after.targets), strict=True))
    assert max(load(after, node.id) for node in after.nodes) <= ceil(1.1 * 64 * 4 / 5)
    assert len(after.system_voters) == 3
    assert len(with_replication_factor(FOUNDED, 5).system_voters) == 5


def test_a_lower_replication_factor_removes_replicas() -> None:
    """The preferred leaders stay, and almost no replica moves."""
    after = with_replication_factor(FOUNDED, 2)
    assert all(len(ids) == 2 for ids in after.targets)
    assert moves(FOUNDED, after) <= 0.05 * 64 * 2
    assert len(with_replication_factor(FOUNDED, 1).system_voters) == 1
    assert len(after.moving) >= 64


def test_raising_and_lowering_the_replication_factor_moves_almost_nothing() -> None:
    """If it happens before any replica has moved."""
    after = with_replication_factor(with_replication_factor(FOUNDED, 4), 3)
    assert moves(FOUNDED, after) <= 0.05 * 64 * 3


def test_an_invalid_replication_factor_is_refused() -> None:
    """The current replication factor changes nothing."""
    for replication_factor in [0, -1, 10]:
        with pytest.raises(TopologyChangeRefused):
            with_replication_factor(FOUNDED, replication_factor)
        assert with_replication_factor(FOUNDED, 3) is FOUNDED


def test_a_new_address_or_name_moves_no_replicas() -> None:
    """`state` and `cordoned` are ignored."""
    updated = replace(FOUNDED.nodes[0], name="other", grpc_address="b:1", state=NodeState.LEAVING, cordoned=True)
    after = update_nodes(FOUNDED, [updated])
    assert after.nodes[0] == replace(FOUNDED.nodes[0], name="other", grpc_address="b:1")
    assert (after.targets, after.moving, after.epoch) == (FOUNDED.targets, (), FOUNDED.epoch + 1)
    assert update_nodes(FOUNDED, [FOUNDED.nodes[0], node_record("unknown")]) is FOUNDED
    with pytest.raises(InvalidTopology):
        update_nodes(FOUNDED, [replace(FOUNDED.nodes[0], name="name-n0001")])


def test_a_new_weight_or_zone_moves_replicas() -> None:
    """A node in a zone of its own gets a replica of each partition."""
    heavy = update_nodes(FOUNDED, [replace(FOUNDED.nodes[0], weight=2)])
    assert load(heavy, "n0000") > load(FOUNDED, "n0000")
    apart = update_nodes(FOUNDED, [replace(FOUNDED.nodes[0], zone="other")])
    assert load(apart, "n0000") == 64


def test_completed_moves_are_recorded_step_by_step() -> None:
    """A JOINING node becomes NORMAL when it has all of its replicas."""
    joining = admit(FOUNDED, [new_node("x")])
    waited_for = [group for group in joining.groups if "x" in joining.targets_of(group)]
    some = complete_moves(joining, members_at_targets(joining, waited_for[:-1]))
    assert [group for group, _ in some.moving if group in waited_for] == waited_for[-1:]
    assert state(some, "x") is NodeState.JOINING
    assert complete_moves(some, members_at_targets(joining, waited_for[:-1])) is some
    done = complete_moves(some, members_at_targets(joining, waited_for))
    assert state(done, "x") is NodeState.NORMAL
    assert settled(done).is_settled
    assert settled(settled(done)) == settled(done)


def test_a_leaving_node_is_removed_when_no_group_has_it_as_a_member() -> None:
    """The members of all groups must be known."""
    leaving = decommission(FOUNDED, "n0002")
    members = members_at_targets(leaving)
    assert (
        state(complete_moves(leaving, {group: members[group] for group in list(members)[1:]}), "n0002")
        is NodeState.LEAVING
    )
    late = {**members, 7: members[7] | {"n0002"}}
    assert state(complete_moves(leaving, late), "n0002") is NodeState.LEAVING
    assert state(complete_moves(leaving, members), "n0002") is NodeState.REMOVED
    assert complete_moves(leaving, members).is_settled


def test_a_node_that_has_left_is_not_listed_as_a_holder() -> None:
    """Also if a group that it held is still moving."""
    leaving = decommission(FOUNDED, "n0002")
    members = members_at_targets(leaving)
    group = next(group for group, holders in leaving.moving if "n0002" in holders)
    kept = members[group] & set(dict(leaving.moving)[group])
    left = complete_moves(leaving, {**members, group: kept})
    assert state(left, "n0002") is NodeState.REMOVED
    assert [each for each, _ in left.moving] == [group]
    assert "n0002" not in dict(left.moving)[group]


def test_a_topology_change_has_only_the_differences() -> None:
    """Applied to the old topology it gives the new one."""
    after = decommission(FOUNDED, "n0002")
    change = TopologyChange.between(FOUNDED, after)
    assert [node.id for node in change.nodes] == ["n0002"]
    assert Counter(at for at, _ in change.targets) == Counter(
        at for at in range(64) if FOUNDED.targets[at] != after.targets[at]
    )
    assert change.applied_to(FOUNDED) == after


def test_a_change_cant_restore_a_removed_node() -> None:
    """It also can't contain an unknown partition."""
    removed = remove(FOUNDED, "n0002")
    change = TopologyChange.between(removed, set_cordoned(removed, "n0001", cordoned=True))
    with pytest.raises(InvalidTopology, match="removed"):
        replace(change, nodes=(FOUNDED.nodes[2],)).applied_to(removed)
    with pytest.raises(InvalidTopology, match="no partition"):
        replace(change, targets=((64, ("n0001",)),)).applied_to(removed)


def test_the_feature_level_only_rises() -> None:
    """A command has the field only if the level changes, because the releases of level 1 reject it."""
    old = replace(FOUNDED, feature_level=1)
    raised = with_feature_level(old, 2)
    assert with_feature_level(raised, 1) is raised
    change = TopologyChange.between(old, raised)
    assert decode_change(encode_change(change)).applied_to(old) == raised
    assert b"feature_level" not in encode_change(TopologyChange.between(old, with_replication_factor(old, 2)))
    with pytest.raises(InvalidTopology, match="can't fall from 2 to 1"):
        replace(change, epoch=raised.epoch, feature_level=1).applied_to(raised)


def test_the_present_replication_factor_places_missing_replicas() -> None:
    """A recovery by release 0.10.0 could leave one replica on a cluster of three nodes. The holder stays."""
    three = initial_topology("demo", "c1", 4, 3, node_records(3))
    left = replace(three, targets=(("n0002",),) * 4, system_voters=("n0002",))
    cured = with_replication_factor(left, 3)
    assert {frozenset(cured.targets_of(group)) for group in cured.groups} == {frozenset(three.system_voters)}
    assert (cured.epoch, dict(cured.moving)) == (left.epoch + 1, dict.fromkeys(left.groups, ("n0002",)))
    assert with_replication_factor(cured, 3) is cured


def test_the_present_replication_factor_leaves_leaderless_groups_alone() -> None:
    """Further targets of a lost partition have no tombstone, so its DATA_LOSS would turn into NO_QUORUM."""
    three = initial_topology("demo", "c1", 4, 3, node_records(3))
    left = replace(three, targets=(("n0002",),) * 4)
    cured = with_replication_factor(left, 3, leaderless={1})
    assert [len(targets) for targets in cured.targets] == [1, 3, 3, 3]
    assert dict(cured.moving).keys() == {2, 3, 4}
    assert with_replication_factor(cured, 3, leaderless={1}) is cured


def test_the_present_replication_factor_changes_nothing_without_a_free_node() -> None:
    """There are too few nodes, or the others are cordoned, or the only one is leaving."""
    two = initial_topology("demo", "c1", 4, 3, node_records(2))
    one = replace(two, targets=(("n0000",),) * 4, system_voters=("n0000",))
    cordoned = replace(one, nodes=tuple(replace(node, cordoned=True) for node in one.nodes))
    leaving = replace(one, nodes=tuple(replace(node, state=NodeState.LEAVING) for node in one.nodes))
    for topology in (two, cordoned, leaving):
        assert with_replication_factor(topology, 3) is topology


@pytest.mark.parametrize(
    ("names", "factor", "cordoned", "leaving", "advice"),
    [
        ("a b c d", 3, "", "d", None),
        ("a b c", 3, "", "c", "First add a node, .* rf=2"),
        ("a b c d", 3, "", "c d", "without c, d, .* rf=2"),
        ("a b", 3, "", "b", "only 1 copy, .* rf=1"),
        ("a b", 1, "", "b", None),
        ("a b c d", 3, "a", "d", "First uncordon or add a node, .* rf=2"),
        ("a b c d", 3, "d", "d", None),
        ("a a~2 b b~2 c c~2", 3, "", "c~2", None),
        ("a a~2 b b~2 c c~2", 3, "", "c c~2", "only 2 copies"),
        ("a a~2 a~3 a~4", 3, "", "a~4", None),
        ("a a~2 a~3", 3, "", "a~3", "rf=2"),
    ],
)
def test_a_decommission_keeps_the_copies(
    names: str, factor: int, cordoned: str, leaving: str, advice: str | None
) -> None:
    """If it would not, it is refused, and passes with the replication factor that the refusal names."""
    nodes = [replace(node_record(name), name=name, zone="", host=name[0]) for name in names.split()]
    after = before = initial_topology("demo", "c1", 16, factor, nodes)
    if cordoned:
        after = before = set_cordoned(before, cordoned, cordoned=True)
    for name in leaving.split():
        after = decommission(after, name)
    if advice is not None:
        with pytest.raises(TopologyChangeRefused, match=advice) as refusal:
            check_copies_remain(before, after)
        after = with_replication_factor(after, int(str(refusal.value)[-2]))
    check_copies_remain(before, after)


def with_leaving(names: str, leaving: str) -> Topology:
    nodes = [replace(node_record(name), name=name, zone="", host=name[0]) for name in names.split()]
    return reduce(decommission, leaving.split(), initial_topology("demo", "c1", 16, 3, nodes))


@pytest.mark.parametrize(
    ("names", "leaving", "change", "down", "staying"),
    [
        ("a b c d", "d", lambda old: remove(old, "a"), "", "d"),
        ("a b c d e", "d", lambda old: remove(old, "a"), "", ""),
        ("a b c d e", "d e", lambda old: remove(old, "a"), "", "d"),
        ("a b c d e", "d e", lambda old: remove(old, "a"), "d", "e"),
        ("a b c d e", "d e", lambda old: remove(old, "e"), "", ""),
        ("a b c d", "d", lambda old: with_replication_factor(remove(old, "a"), 2), "", ""),
        ("a b c d", "d", lambda old: with_replication_factor(old, 4), "", "d"),
        ("a b c d e", "e", lambda old: remove(set_cordoned(old, "b", cordoned=True), "a"), "", "e"),
        ("a b b~2 c d d~2", "d d~2", lambda old: remove(old, "a"), "", "d d~2"),
        ("a b b~2 c c~2", "c~2", lambda old: remove(old, "a"), "", ""),
        ("a a~2 a~3 a~4", "a~4", lambda old: remove(old, "a~3"), "", "a~4"),
    ],
)
def test_a_later_change_cancels_only_the_decommissions_that_would_cost_copies(names, leaving, change, down, staying):
    after = cancel_needed_decommissions(change(with_leaving(names, leaving)), down.split())
    assert [node.id for node in after.nodes if node.state is NodeState.JOINING] == staying.split()
    assert {len(ids) for ids in after.targets} == {after.replication_factor}


@pytest.mark.parametrize(
    ("names", "leaving", "down", "state"),
    [
        ("a b c d", "d", "a", NodeState.LEAVING),
        ("a b c d", "d", "d", NodeState.REMOVED),
        ("a b c d e", "d", "a", NodeState.REMOVED),
        ("a b b~2 c d", "d", "a", NodeState.LEAVING),
        ("a b b~2 c d", "d", "b~2", NodeState.REMOVED),
        ("a b b~2 c c~2", "c~2", "a", NodeState.REMOVED),
        ("a a~2 a~3 a~4", "a~4", "", NodeState.REMOVED),
        ("a a~2 a~3 a~4", "a~4", "a~2", NodeState.LEAVING),
    ],
)
def test_a_node_without_replicas_leaves_only_while_enough_others_run(names, leaving, down, state):
    topology = with_leaving(names, leaving)
    members = {group: frozenset(topology.targets_of(group)) for group in topology.groups}
    assert complete_moves(topology, members, down.split()).node(leaving).state is state


@pytest.mark.parametrize(("factor", "is_refused"), [(3, True), (2, False)])
def test_a_process_leaves_only_if_its_whole_machine_may(factor: int, is_refused: bool) -> None:
    """The refusal names the replication factor at which it may."""
    nodes = [replace(node_record(name), name=name, zone="", host=name[0]) for name in ("a", "b", "c", "c~2")]
    topology = initial_topology("demo", "c1", 16, factor, nodes)
    with pytest.raises(TopologyChangeRefused, match=r"without c, c~2, .* rf=2") if is_refused else nullcontext():
        check_machine_may_leave(topology, "c~2")
