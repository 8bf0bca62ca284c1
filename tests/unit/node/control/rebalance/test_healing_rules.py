"""When dead nodes are vacated, and when they get their share back."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace

import pytest
from support.ring_nodes import node_record

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import FileShare, RoomReport, WitnessReply
from ringhold.node.control.rebalance.healing_forecast import find_shortage
from ringhold.node.control.rebalance.healing_rules import FORGET_S, Decision, Evidence, decide
from ringhold.node.control.rebalance.rebalancer import CollectedPlacements
from ringhold.node.control.rebalance.room import GROWTH_FACTOR, ReportedSpace
from ringhold.node.control.rebalance.steps import Placement
from ringhold.node.control.rebalance.witness import COUNTED_S_MAX, Sighting, Spell, next_spells
from ringhold.ring import changes
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import FEATURE_LEVEL, NodeState, Topology

DUE = 600
GROUP_BYTES = 1_000
FIVE = "a b c d e"


def cluster(nodes: str, factor: int = 3) -> Topology:
    """Each word is `id`, `id:host` or `id:host:zone`."""
    words = [[*word.split(":"), "", ""] for word in nodes.split()]
    records = [node_record(node_id, host=host, zone=zone) for node_id, host, zone, *_ in words]
    return initial_topology("demo", "c1", 16, factor, records, heal_after_s=DUE)


def moved(topology: Topology) -> Topology:
    """The topology when all replicas have reached their targets."""
    return changes.complete_moves(topology, {group: frozenset(topology.targets_of(group)) for group in topology.groups})


def evidence(topology: Topology, silent: Mapping[str, float], alive: Mapping[str, float] = {}) -> Evidence:
    """All nodes but the silent ones say the same, and have much room. Every group has a leader."""
    placements = CollectedPlacements(topology, space=ReportedSpace(dict.fromkeys(topology.groups, GROUP_BYTES)))
    for group, holders in topology.moving:
        placements.unsettled[group] = Placement(group, holders[0], 1, True, holders)
    placements.settled_groups.update(set(topology.groups) - placements.unsettled.keys())
    witnesses = {
        node.id: WitnessReply(
            silent_ms={node_id: int(seconds * 1000) for node_id, seconds in silent.items()},
            alive_ms={node_id: int(seconds * 1000) for node_id, seconds in alive.items()},
            room_bytes=10**9,
            version="1",
            feature_level_max=FEATURE_LEVEL,
        )
        for node in topology.nodes
        if node.id not in silent
    }
    return Evidence(placements, witnesses)


def verdict(decision: Decision) -> str:
    """For example "vacate a; b NOT_DUE". A wait that is blocked has a `!`."""

    def ids(nodes: Sequence) -> str:
        return "".join(sorted(node.id for node in nodes))

    parts = [f"vacate {ids(decision.vacated)}"] if decision.vacated else []
    parts += [f"reinstate {ids(decision.reinstated)}"] if decision.reinstated else []
    parts += [f"{ids(wait.nodes)} {wait.obstacle.reason}{'!' * wait.is_blocked}" for wait in decision.waits]
    return "; ".join(parts)


def loads(topology: Topology) -> Counter[str]:
    return Counter(node_id for group in topology.groups for node_id in topology.targets_of(group))


@pytest.mark.parametrize(
    ("nodes", "silent", "expected"),
    [
        (FIVE, {}, ""),
        (FIVE, {"a": DUE - 1}, "a NOT_DUE"),
        (FIVE, {"a": DUE}, "vacate a"),
        ("a b c d", {"a": DUE}, "vacate a"),
        ("a b c", {"a": 1}, "a TOO_FEW_NODES"),
        ("a b c", {"a": DUE}, "a TOO_FEW_NODES!"),
        (FIVE, {"a": DUE, "b": 1}, "ab MANY_NODES_SILENT!"),
        ("a b c d e f", {"a": DUE, "b": 1}, "vacate a; b OTHER_HOST_FIRST"),
        ("a b c d e f", {"a": DUE, "b": DUE + 1}, "vacate b; a OTHER_HOST_FIRST"),
        ("a b c d e f g", {"a": DUE, "b": DUE, "c": DUE}, "abc MANY_NODES_SILENT!"),
        # Several nodes on a host.
        ("a:1 b:1 c:1 d:1", {"a": DUE}, "vacate a"),
        ("a:1 b:1 c:1 d:1 e:1 f:1", {"a": DUE, "b": DUE, "c": DUE}, "abc MANY_NODES_SILENT"),
        ("a:1 b:1 c:2 d:2 e:3 f:3", {"a": DUE}, "vacate a"),
        ("a:1 b:1 c:2 d:2 e:3 f:3", {"a": DUE, "b": DUE}, "ab TOO_FEW_HOSTS!"),
        ("a:1 b:1 c:2 d:2 e:3 f:4", {"a": DUE, "b": DUE}, "vacate ab"),
        ("a:1 b:1 c:2 d:2 e:3 f:4", {"a": DUE, "b": DUE - 3}, "ab NOT_DUE"),
        ("a:1 b:1 c:2 d:2 e:3 f:4", {"a": DUE, "b": 3}, "vacate a"),
        ("a:1 b:1 c:2 d:2", {"a": DUE}, "vacate a"),
        # Zones.
        ("a::x b::x c::y d::y e::z f::z", {"a": DUE}, "vacate a"),
        ("a::x b::x c::y d::y e::z f::z", {"a": DUE, "b": DUE}, "ab ZONE_SILENT!"),
        ("a::w b::w c::x d::x e::y f::y g::z h::z", {"a": DUE, "b": 1}, "ab ZONE_SILENT!"),
        ("a::x c::y d::y e::z f::z", {"a": DUE}, "a ZONE_SILENT!"),
        ("a::w b::x c::y d::z", {"a": DUE}, "vacate a"),
    ],
)
def test_a_dead_node_is_vacated_unless_that_makes_things_worse(
    nodes: str, silent: Mapping[str, float], expected: str
) -> None:
    """A vacated node is no target, every group keeps three replicas, and a silent node gets none."""
    before = cluster(nodes)
    decision = decide(evidence(before, silent))
    assert verdict(decision) == expected
    assert (decision.after is before) == (not decision.vacated)
    for group in before.groups:
        targets = set(decision.after.targets_of(group))
        assert len(targets) == 3
        assert targets.isdisjoint(node.id for node in decision.vacated)
        assert targets.difference(before.targets_of(group)).isdisjoint(silent)


@pytest.mark.parametrize(
    ("seconds", "expected"),
    [((DUE, DUE, DUE, 0), "vacate a"), ((DUE, DUE, 0, 0), "a NOT_DUE"), ((10**6, 10**6, DUE - 1, 5), "a NOT_DUE")],
)
def test_a_majority_of_all_nodes_must_have_missed_it(seconds: Sequence[int], expected: str) -> None:
    """That is three of five, the dead one included."""
    seen = evidence(cluster(FIVE), {"a": 0})
    for witness, silent_s in zip(seen.witnesses.values(), seconds, strict=True):
        witness.silent_ms["a"] = silent_s * 1000
    assert verdict(decide(seen)) == expected


def test_a_node_that_answers_is_not_dead() -> None:
    """What the others say does not matter then."""
    seen = evidence(cluster(FIVE), {"a": DUE})
    assert verdict(decide(replace(seen, witnesses={**seen.witnesses, "a": seen.witnesses["b"]}))) == ""


def test_an_operator_can_keep_the_replicas_in_place() -> None:
    """Neither counts as blocked, because the operator has chosen it."""
    off = changes.with_heal_after(cluster(FIVE), 0)
    marked = changes.set_maintenance(cluster(FIVE), ["a"], is_on=True)
    assert verdict(decide(evidence(off, {"a": 10**6}))) == "a OFF"
    assert verdict(decide(evidence(marked, {"a": 10**6}))) == "a MAINTENANCE"
    assert verdict(decide(evidence(marked, {"b": DUE}))) == "vacate b"


@pytest.mark.parametrize("differs", [{"version": "2"}, {"feature_level_max": FEATURE_LEVEL + 1}])
def test_nothing_is_vacated_during_an_upgrade(differs: dict) -> None:
    """One node with another release is enough."""
    seen = evidence(cluster(FIVE), {"a": DUE})
    seen.witnesses["c"].MergeFrom(WitnessReply(**differs))
    assert verdict(decide(seen)) == "a UPGRADE!"


def test_nothing_is_vacated_while_a_group_has_no_leader() -> None:
    """Its size and its voters are unknown, and it may need the dead node."""
    seen = evidence(cluster(FIVE), {"a": DUE})
    seen.placements.settled_groups.remove(7)
    assert verdict(decide(seen)) == "a NO_LEADER!"


@pytest.mark.parametrize(
    ("nodes", "full", "expected"),
    [("a b c d", "b", "a NO_ROOM!"), (FIVE, "bcde", "a NO_ROOM!"), ("a b c d e f g", "b", "vacate a")],
)
def test_replicas_go_only_where_they_fit(nodes: str, full: str, expected: str) -> None:
    """A node without room is left out, if the others can do without it."""
    before = cluster(nodes)
    seen = evidence(before, {"a": DUE})
    for node_id in full:
        seen.witnesses[node_id].room_bytes = GROUP_BYTES
    decision = decide(seen)
    assert verdict(decision) == expected
    assert all(loads(decision.after)[node_id] <= loads(before)[node_id] for node_id in full)


@pytest.mark.parametrize(
    ("source", "target", "expected"),
    [
        ("rocksdb", "rocksdb", "vacate a"),
        ("rocksdb", "sqlite", "a NO_ROOM!"),
        ("rocksdb", "", "a NO_ROOM!"),
        ("", "rocksdb", "a NO_ROOM!"),
        ("", "", "a NO_ROOM!"),
    ],
)
def test_compression_counts_only_between_nodes_with_the_same_engine(source: str, target: str, expected: str) -> None:
    """A node that has not reported yet names no engine."""
    seen = evidence(cluster("a b c d"), {"a": DUE})
    space = seen.placements.space
    if source:
        space.file_shares.update(dict.fromkeys(space.disk_bytes, FileShare(engine=source, bytes=GROUP_BYTES // 10)))
    for node_id, witness in seen.witnesses.items():
        witness.room_bytes = GROUP_BYTES
        space.rooms[node_id] = RoomReport(engine=target)
    assert verdict(decide(seen)) == expected


@pytest.mark.parametrize(
    ("nodes", "full", "is_short"),
    [("a b c d", "b", True), ("a b c d", "", False), ("a b c d e", "b", False), ("a:1 b:1 c:1 d:1", "b", False)],
)
def test_the_forecast_warns_only_if_more_space_would_help(nodes: str, full: str, is_short: bool) -> None:
    placements = evidence(cluster(nodes), {}).placements
    for node in placements.topology.nodes:
        placements.space.rooms[node.id] = RoomReport(room_bytes=-1 if node.id in full else 10**9)
    assert bool(find_shortage(placements)) == is_short


def test_nothing_is_vacated_while_a_size_may_lack_its_index_rows() -> None:
    seen = evidence(cluster(FIVE), {"a": DUE})
    seen.placements.space.unmeasured.add(1)
    assert verdict(decide(seen)) == "a NOT_DUE"


def test_the_nodes_of_a_host_share_its_room() -> None:
    """Each could take its own part, but they have one disk."""
    before = cluster("a:1 b:1 c:1 d:1")
    needed = int(GROWTH_FACTOR * GROUP_BYTES) * loads(before)["a"]
    for room, expected in ((needed - 1, "a NO_ROOM!"), (needed + 1, "vacate a")):
        seen = evidence(before, {"a": DUE})
        for witness in seen.witnesses.values():
            witness.room_bytes = room
        assert verdict(decide(seen)) == expected


def test_a_cordoned_node_takes_no_replicas() -> None:
    """Nor does a partition get fewer replicas because of it."""
    before = changes.set_cordoned(cluster("a b c d"), "b", cordoned=True)
    assert verdict(decide(evidence(before, {"a": DUE}))) == "a TOO_FEW_NODES!"


def test_the_next_host_waits_until_the_replicas_of_the_first_are_rebuilt() -> None:
    """The moves that depend on the second one do not hold it up, because they would never end."""
    first = changes.vacate(cluster("a b c d e f"), ["a"])
    silent = {"a": 2 * DUE, "b": DUE}
    assert verdict(decide(evidence(first, silent))) == "b OTHER_HOST_FIRST"
    stuck = replace(first, moving=tuple(each for each in first.moving if "b" in first.targets_of(each[0])))
    assert stuck.moving
    assert verdict(decide(evidence(stuck, silent))) == "vacate b"


def vacated(nodes: str, times: int) -> Topology:
    topology = cluster(nodes)
    for _ in range(times):
        topology = moved(changes.vacate(moved(changes.recommission(topology, "a")), ["a"]))
    return topology


@pytest.mark.parametrize(
    ("times", "alive_s", "expected"),
    [(1, 59, "a RETURNING"), (1, 60, "reinstate a"), (3, 959, "a RETURNING"), (3, 960, "reinstate a")],
)
def test_a_node_gets_its_share_back_the_later_the_more_often_it_was_vacated(
    times: int, alive_s: int, expected: str
) -> None:
    """It then has about as many replicas as before."""
    decision = decide(evidence(vacated(FIVE, times), {}, {"a": alive_s}))
    assert verdict(decision) == expected
    assert loads(decision.after)["a"] >= (9 if decision.reinstated else 0)


@pytest.mark.long
def test_a_flapping_node_is_taken_back_if_another_one_can_not_be_healed_without_it() -> None:
    """Its long wait would leave the partitions with two replicas."""
    decision = decide(evidence(vacated("a b c d", 5), {"b": DUE}, {"a": 60}))
    assert verdict(decision) == "reinstate a; b TOO_FEW_NODES!"


@pytest.mark.long
@pytest.mark.parametrize(
    ("dead", "expected"), [("g", "g ZONE_SILENT!; a RETURNING"), ("b", "reinstate a; b ZONE_SILENT!")]
)
def test_a_flapping_node_is_not_taken_back_for_a_dead_one_that_it_can_not_replace(dead: str, expected: str) -> None:
    """Its share would be copied again and again, for as long as the other zone is down."""
    topology = vacated("a::x b::x c::y d::y e::y f::y g::z", 5)
    assert verdict(decide(evidence(topology, {dead: DUE}, {"a": 60}))) == expected


def test_a_node_that_is_back_waits_for_room_and_for_the_end_of_its_maintenance() -> None:
    """It does not wait for healing to be on."""
    topology = vacated(FIVE, 1)
    full = evidence(topology, {}, {"a": 60})
    full.witnesses["a"].room_bytes = GROUP_BYTES
    assert verdict(decide(full)) == "a NO_ROOM"
    assert decide(full).after is topology
    marked = changes.set_maintenance(topology, ["a"], is_on=True)
    assert verdict(decide(evidence(marked, {}, {"a": 60}))) == "a MAINTENANCE"
    assert verdict(decide(evidence(changes.with_heal_after(topology, 0), {}, {"a": 60}))) == "reinstate a"


def test_it_is_forgotten_that_a_node_was_vacated() -> None:
    """That takes two days without a restart."""
    topology = moved(changes.recommission(vacated(FIVE, 2), "a"))
    assert decide(evidence(topology, {}, {"a": FORGET_S - 1})).after is topology
    assert decide(evidence(topology, {}, {"a": FORGET_S})).after.healing.times_vacated == ()


def test_it_is_not_forgotten_while_the_node_is_vacated() -> None:
    """The witnesses would no longer say for how long it has run, and it would never get its share back."""
    topology = changes.set_maintenance(vacated(FIVE, 1), ["a"], is_on=True)
    assert decide(evidence(topology, {}, {"a": FORGET_S})).after is topology


def test_a_return_before_any_move_restores_the_targets() -> None:
    """So nothing is copied."""
    before = cluster(FIVE)
    after = changes.reinstate(changes.vacate(before, ["a"]), ["a"])
    assert list(map(set, after.targets)) == list(map(set, before.targets))


@pytest.mark.parametrize(
    ("nodes", "change", "state"),
    [
        (FIVE, lambda topology: changes.decommission(topology, "b"), NodeState.VACATED),
        (FIVE, lambda topology: changes.admit(topology, [node_record("z")]), NodeState.VACATED),
        ("a b c d", lambda topology: changes.decommission(topology, "b"), NodeState.JOINING),
        ("a b c d", lambda topology: changes.remove(topology, "b"), NodeState.JOINING),
        ("a b c d", lambda topology: changes.set_cordoned(topology, "b", cordoned=True), NodeState.VACATED),
        (FIVE, lambda old: changes.decommission(changes.set_cordoned(old, "b", cordoned=True), "c"), NodeState.JOINING),
        ("a b c d", lambda topology: changes.with_replication_factor(topology, 4), NodeState.JOINING),
        ("a:1 b:2 c:3 d:4 e:4", lambda topology: changes.decommission(topology, "b"), NodeState.JOINING),
        ("a b c d", lambda topology: changes.admit(topology, [node_record("z")], ["b"]), NodeState.VACATED),
        (FIVE, lambda topology: changes.admit(topology, [node_record("z")], ["a"]), NodeState.REMOVED),
        (FIVE, lambda topology: moved(changes.decommission(topology, "a")), NodeState.REMOVED),
    ],
)
def test_another_change_counts_on_a_vacated_node_only_if_it_must(nodes: str, change, state: NodeState) -> None:
    """No partition gets fewer replicas or hosts because a node is vacated."""
    after = change(vacated(nodes, 1))
    assert after.node("a").state is state
    assert {len({after.node(each).host for each in ids}) for ids in after.targets} == {after.replication_factor}
    assert len(after.system_voters) == 3


SILENT = Sighting(is_silent=True, sign=1)
ALIVE = Sighting(is_silent=False, sign=1)


@pytest.mark.parametrize(
    ("now", "others_silent", "is_marked", "passed_s", "expected_s"),
    [
        (SILENT, "", False, 1, 101),
        (SILENT, "b", False, 1, 101),
        (SILENT, "bc", False, 1, 0),
        (SILENT, "", True, 1, 0),
        (SILENT, "", False, 3_600, 100 + COUNTED_S_MAX),
        (SILENT._replace(sign=2), "", False, 1, 0),
        (ALIVE, "", False, 1, 0),
    ],
    ids=["silent", "two-of-five", "cut-off", "maintenance", "suspended", "has-spoken", "alive"],
)
def test_a_witness_counts_only_the_silence_that_it_has_seen(
    now: Sighting, others_silent: str, is_marked: bool, passed_s: float, expected_s: float
) -> None:
    """The witness e has missed the node a for 100 s."""
    topology = changes.set_maintenance(cluster(FIVE), ["a"], is_on=is_marked)
    sightings = {"a": now} | {each: SILENT if each in others_silent else ALIVE for each in "bcd"}
    assert next_spells({"a": Spell(SILENT, 100)}, sightings, topology, passed_s)["a"] == Spell(now, expected_s)
