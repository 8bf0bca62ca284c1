"""The placement of replicas: fixed results, balance, zones and hosts, and cordoned nodes."""

import hashlib
import os
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from itertools import pairwise
from math import ceil
from pathlib import Path

import pytest
from support.ring_nodes import node_record, node_records, with_cordoned

from ringhold.ring.balance import RingOrder, hash_ring, partition_name
from ringhold.ring.placement import initial_topology, place, place_system_voters, recommended_partitions
from ringhold.ring.topology import InvalidTopology, NodeRecord, NodeState, Targets

GOLDEN = (
    ("n0002", "n0001", "n0003"),
    ("n0003", "n0001", "n0000"),
    ("n0000", "n0003", "n0002"),
    ("n0002", "n0001", "n0000"),
    ("n0001", "n0003", "n0000"),
    ("n0000", "n0002", "n0003"),
    ("n0003", "n0002", "n0001"),
    ("n0001", "n0000", "n0002"),
)

SIZES = [1, 2, 3, 4, 7, 10, 33, 100, *(pytest.param(count, marks=pytest.mark.exhaustive) for count in (333, 1_000))]


def loads(nodes: Sequence[NodeRecord], targets: Targets) -> list[int]:
    counts = Counter(node_id for replicas in targets for node_id in replicas)
    return [counts[node.id] for node in nodes]


def led(nodes: Sequence[NodeRecord], targets: Targets) -> list[int]:
    counts = Counter(replicas[0] for replicas in targets)
    return [counts[node.id] for node in nodes]


def moves(before: Targets, after: Targets) -> int:
    return sum(len(set(new) - set(old)) for old, new in zip(before, after, strict=True))


def digest(targets: Targets) -> str:
    return hashlib.sha256(repr(targets).encode()).hexdigest()[:16]


def test_the_placement_of_a_small_cluster_never_changes() -> None:
    """It is the same in every release."""
    assert place(node_records(4, zones=2), 8, 3) == GOLDEN


@pytest.mark.long
def test_placements_never_change() -> None:
    """Neither between releases nor with the order of the nodes."""
    for nodes, partitions, replication_factor, expected in [
        (node_records(3), 64, 1, "88bd7f6b72e40210"),
        (node_records(3), 64, 3, "e6e91b149646832e"),
        (node_records(10, zones=3), 256, 3, "6a9d92541ed7ff37"),
        ([node_record(name, weight=at + 1) for at, name in enumerate("abcdef")], 64, 2, "99a0e1ae05e4bb4c"),
    ]:
        assert digest(place(nodes, partitions, replication_factor)) == expected
        assert digest(place(nodes[::-1], partitions, replication_factor)) == expected


@pytest.mark.long
def test_the_placement_does_not_depend_on_the_hash_seed() -> None:
    """For any PYTHONHASHSEED, with and without previous targets."""
    code = (
        "from support.ring_nodes import node_records; from ringhold.ring.placement import place\n"
        "before = place(node_records(7, zones=3), 64, 3); print(before, place(node_records(9, zones=2), 64, 3, before))"
    )
    answers = {
        subprocess.run(
            [sys.executable, "-c", code],
            env={**os.environ, "PYTHONHASHSEED": seed, "PYTHONPATH": os.pathsep.join(sys.path)},
            check=True,
            capture_output=True,
        ).stdout
        for seed in ("0", "1", "4242")
    }
    assert len(answers) == 1
    assert answers != {b""}


def test_the_order_of_candidates_is_that_of_uhashring() -> None:
    """Its own `range` gives the same order."""
    nodes = [node_record(f"n{at}", weight=at % 3 + 1) for at in range(20)]
    ring = hash_ring({node.id: node.weight for node in nodes})
    nodes.sort(key=lambda node: node.id)
    order, hashed = RingOrder.of_nodes(nodes)
    for name in map(partition_name, range(50)):
        expected = [found["nodename"] for found in ring.range(name)]
        assert [nodes[at].id for at in order.candidates(hashed(name))] == expected
        kept = order.restricted_to({0, 5, 9})
        assert [nodes[at].id for at in kept.candidates(hashed(name))] == [
            n for n in expected if n in _ids(nodes, 0, 5, 9)
        ]


def _ids(nodes: Sequence[NodeRecord], *positions: int) -> set[str]:
    return {nodes[at].id for at in positions}


@pytest.mark.long
@pytest.mark.parametrize("count", SIZES)
def test_balance_up_to_1000_nodes(count: int) -> None:
    """With equal weights the numbers of leaders differ by at most 2, and no node exceeds 1.1 times its share."""
    for replication_factor in [1, 3]:
        partitions = 64 if count < 20 else 4_096
        nodes = node_records(count, zones=3 if count % 3 == 0 else 1)
        targets = place(nodes, partitions, replication_factor)
        replicas = min(replication_factor, count)
        assert all(len(set(ids)) == len(ids) == replicas for ids in targets)
        assert max(led(nodes, targets)) - min(led(nodes, targets)) <= 2
        assert max(loads(nodes, targets)) <= ceil(partitions * replicas * 11 / (10 * count))


@pytest.mark.long
@pytest.mark.parametrize("count", SIZES)
def test_adding_a_node_moves_its_share(count: int) -> None:
    """No other replicas move, and leaders stay balanced."""
    for replication_factor in [1, 3]:
        partitions = 64 if count < 20 else 4_096
        nodes = node_records(count + 1)
        before = place(nodes[:-1], partitions, replication_factor)
        after = place(nodes, partitions, replication_factor, before)
        share = partitions * min(replication_factor, count + 1) / (count + 1)
        moved = moves(before, after)
        assert moved == loads(nodes, after)[-1]
        assert int(share) <= moved <= ceil(1.1 * share)
        assert max(led(nodes, after)) - min(led(nodes, after)) <= 2


@pytest.mark.long
@pytest.mark.parametrize("count", SIZES[1:])
def test_removing_a_node_moves_its_share(count: int) -> None:
    """Almost no other replicas move."""
    for replication_factor in [1, 3]:
        partitions = 64 if count < 20 else 4_096
        nodes = node_records(count)
        before = place(nodes, partitions, replication_factor)
        rest = nodes[: count // 2] + nodes[count // 2 + 1 :]
        after = place(rest, partitions, replication_factor, before)
        assert moves(before, after) <= ceil(1.1 * partitions * min(replication_factor, count) / count)
        assert max(led(rest, after)) - min(led(rest, after)) <= 2


def test_the_share_of_a_node_follows_its_weight() -> None:
    """When it is added and when it is removed."""
    nodes = [node_record(f"n{at}", weight=at % 3 + 1) for at in range(12)]
    before = place(nodes, 256, 3)
    grown = place([*nodes, node_record("new", weight=4)], 256, 3, before)
    assert int(256 * 3 * 4 / 28) <= moves(before, grown) <= ceil(1.1 * 256 * 3 * 4 / 28)
    assert moves(before, place(nodes[:-1], 256, 3, before)) <= ceil(1.1 * 256 * 3 * 3 / 24)


@pytest.mark.long
def test_growing_to_30_nodes_and_back_keeps_the_balance() -> None:
    """Nodes are added and removed one by one."""
    sizes = [*range(1, 31), *range(29, 0, -1)]
    targets = place(node_records(1), 256, 3)
    for _, size in pairwise(sizes):
        nodes = node_records(size)
        targets = place(nodes, 256, 3, targets)
        assert max(loads(nodes, targets)) <= ceil(256 * min(3, size) * 1.1 / size)
        assert max(led(nodes, targets)) - min(led(nodes, targets)) <= 2


def test_the_same_nodes_keep_the_same_targets() -> None:
    """No replica moves."""
    nodes = node_records(10, zones=3)
    targets = place(nodes, 256, 3)
    assert place(nodes, 256, 3, targets) == targets


def test_only_joining_and_normal_nodes_get_replicas() -> None:
    """LEAVING and REMOVED nodes lose theirs."""
    for state, holds in [("JOINING", True), ("NORMAL", True), ("LEAVING", False), ("REMOVED", False)]:
        nodes = [*node_records(3), node_record("x", state=NodeState(state))]
        before = place([*node_records(3), node_record("x")], 64, 2)
        assert (loads(nodes, place(nodes, 64, 2))[-1] > 0) is holds
        assert (loads(nodes, place(nodes, 64, 2, before))[-1] > 0) is holds


def test_a_node_with_twice_the_weight_has_twice_the_load() -> None:
    """It has twice as many replicas and leaderships."""
    nodes = [node_record("a", weight=2), *(node_record(name) for name in "bcdefg")]
    targets = place(nodes, 256, 2)
    assert loads(nodes, targets) == [128, *[64] * 6]
    assert led(nodes, targets) == [64, *[32] * 6]


@pytest.mark.long
def test_no_node_holds_a_partition_twice() -> None:
    """Not even with a large weight. The others share the rest."""
    nodes = [node_record("a", weight=100), *(node_record(name) for name in "bcde")]
    assert loads(nodes, place(nodes, 64, 3)) == [64, 32, 32, 32, 32]


def test_zones_take_precedence_over_balance() -> None:
    """The replicas are in different zones even if a zone has only one node."""
    nodes = [node_record("a", zone="x"), *(node_record(name, zone="y") for name in "bcdef")]
    targets = place(nodes, 64, 3)
    assert loads(nodes, targets)[0] == 64
    assert max(loads(nodes, targets)[1:]) <= ceil(64 * 2 / 5 * 1.1)


def test_replicas_are_on_different_hosts() -> None:
    """In one zone, or if there are fewer zones than replicas."""
    nodes = [
        node_record(f"{host}{at}", host=host, zone=zone)
        for host, zone in [("a", "x"), ("b", "x"), ("c", "y"), ("d", "y")]
        for at in range(3)
    ]
    host_of = {node.id: node.host for node in nodes}
    for replicas in place(nodes, 64, 3):
        assert len({host_of[node_id] for node_id in replicas}) == 3


@pytest.mark.parametrize(
    ("processes", "expected"),
    [((16, 16, 16), [10, 11, 11]), ((8, 8, 8), [10, 11, 11]), ((4, 4, 4), [10, 11, 11]), ((24, 12, 12), [8, 8, 16])],
)
def test_leaders_are_balanced_across_hosts(processes: tuple[int, ...], expected: list[int]) -> None:
    """Three machines get more processes, one machine at a time. The nodes stay balanced too."""
    machines = [
        [node_record(f"{host}{at:02}", host=host) for at in range(count)]
        for host, count in zip("abc", processes, strict=True)
    ]
    nodes = [machine[0] for machine in machines]
    targets = place(nodes, 32, 3)
    for machine in machines:
        nodes += machine[1:]
        targets = place(nodes, 32, 3, targets)
    assert sorted(sum(led(machine, targets)) for machine in machines) == expected
    assert max(led(nodes, targets)) - min(led(nodes, targets)) == 1
    assert place(nodes, 32, 3, targets) == targets


def test_balancing_hosts_moves_no_replica_and_few_leaders() -> None:
    """An earlier release has left three hosts with 16, 15 and 1 leaders, so at least 9 must change."""
    machines = [[node_record(f"{host}{at:02}", host=host) for at in range(16)] for host in "abc"]
    nodes = [node for machine in machines for node in machine]
    leading_hosts = "a" * 16 + "b" * 15 + "c"
    before = tuple(
        tuple(f"{host}{partition % 16:02}" for host in sorted("abc", key=leading.__ne__))
        for partition, leading in enumerate(leading_hosts)
    )
    after = place(nodes, 32, 3, before)
    assert [sum(led(machine, after)) for machine in machines] == [11, 11, 10]
    assert moves(before, after) == 0
    assert sum(old[0] != new[0] for old, new in zip(before, after, strict=True)) == 9


def test_a_third_zone_gets_a_replica_of_each_partition() -> None:
    """Almost no other replicas move."""
    nodes = node_records(6, zones=2)
    before = place(nodes, 64, 3)
    after = place([*nodes, node_record("z", zone="third")], 64, 3, before)
    assert all("z" in replicas for replicas in after)
    assert 64 <= moves(before, after) <= ceil(64 * 1.1)


def test_changing_the_replication_factor_keeps_the_leaders() -> None:
    """The first replicas stay."""
    nodes = node_records(6)
    three = place(nodes, 64, 3)
    one = place(nodes, 64, 1, three)
    assert moves(three, one) == 0
    assert [replicas[0] for replicas in place(nodes, 64, 3, one)] == [replicas[0] for replicas in one]


def test_a_cordoned_node_keeps_its_replicas() -> None:
    """It also keeps its leaderships."""
    nodes = node_records(6, zones=3)
    before = place(nodes, 64, 3)
    assert place(with_cordoned(nodes, "n0000", "n0001"), 64, 3, before) == before
    assert place(with_cordoned(nodes, *(node.id for node in nodes)), 64, 3, before) == before


@pytest.mark.parametrize(
    ("before", "after", "replication_factors", "expected"),
    [
        (node_records(3), with_cordoned(node_records(4), "n0000"), (3, 3), [64, 43, 43, 42]),
        (node_records(3), with_cordoned(node_records(4), "n0003"), (3, 3), [64, 64, 64, 0]),
        (node_records(6), with_cordoned(node_records(5), "n0000"), (3, 3), [32, 40, 40, 40, 40]),
        (node_records(4), with_cordoned(node_records(4), "n0000"), (1, 2), [16, 37, 37, 38]),
        (node_records(6, zones=3), with_cordoned(node_records(5, zones=3), "n0000"), (3, 3), [32, 32, 64, 32, 32]),
    ],
    ids=["a-join", "cordoned-newcomer", "a-loss", "more-replicas", "a-loss-in-zones"],
)
def test_the_other_nodes_share_what_cordoned_nodes_dont_get(
    before: list[NodeRecord], after: list[NodeRecord], replication_factors: tuple[int, int], expected: list[int]
) -> None:
    """Evenly, as far as the zones allow it."""
    targets = place(after, 64, replication_factors[1], place(before, 64, replication_factors[0]))
    assert loads(after, targets) == expected
    assert {len(replicas) for replicas in targets} == {replication_factors[1]}


def test_a_partition_can_have_too_few_replicas_because_of_cordoned_nodes() -> None:
    """A cordoned node does not get the missing one."""
    nodes = with_cordoned(node_records(3), "n0000")
    before = place(node_records(3), 64, 2)
    after = place(nodes, 64, 3, before)
    assert loads(nodes, after) == [loads(nodes, before)[0], 64, 64]
    assert place(with_cordoned(nodes, *(node.id for node in nodes)), 64, 3, before) == before


def test_a_partition_that_only_cordoned_nodes_could_hold_is_an_error() -> None:
    """It would have no replica."""
    before = place(node_records(3), 64, 1)
    with pytest.raises(InvalidTopology, match="cordoned"):
        place(with_cordoned(node_records(2), "n0000", "n0001"), 64, 1, before)
    with pytest.raises(InvalidTopology, match="cordoned"):
        place([node_record("a", cordoned=True)], 64, 3)


def test_a_fourth_node_gets_its_share_and_nothing_else_moves() -> None:
    """At most 1.2 times its share."""
    for partitions in [64, 256]:
        nodes = node_records(4)
        before = place(nodes[:3], partitions, 3)
        after = place(nodes, partitions, 3, before)
        assert loads(nodes, after)[3] <= 1.2 * partitions * 3 / 4
        assert all(set(new) - {"n0003"} <= set(old) for old, new in zip(before, after, strict=True))


@pytest.mark.exhaustive
@pytest.mark.parametrize("zones", [1, 3])
def test_doubling_the_number_of_nodes_moves_half_of_the_replicas(zones: int) -> None:
    """No replica moves between the old nodes."""
    nodes = node_records(600, zones=zones)
    before = place(nodes[:300], 4_096, 3)
    after = place(nodes, 4_096, 3, before)
    old = {node.id for node in nodes[:300]}
    assert all(set(new) & old <= set(replicas) for replicas, new in zip(before, after, strict=True))
    assert moves(before, after) <= ceil(1.1 * 4_096 * 3 / 2)
    assert max(led(nodes, after)) - min(led(nodes, after)) <= 2


def test_a_placement_needs_a_node() -> None:
    """It must be JOINING or NORMAL."""
    with pytest.raises(InvalidTopology):
        place([node_record("a", state=NodeState.LEAVING)], 64, 3)
    with pytest.raises(InvalidTopology):
        initial_topology("demo", "c1", 64, 3, [])


def test_a_cordoned_node_does_not_become_a_system_voter() -> None:
    """The system group then has fewer voters, but still 5, 3 or 1."""
    nodes = with_cordoned(node_records(3), "n0000")
    assert len(place_system_voters(node_records(3), 3)) == 3
    assert place_system_voters(nodes, 3) in {("n0001",), ("n0002",)}
    assert set(place_system_voters(nodes, 3, ("n0000", "n0001", "n0002"))) == {"n0000", "n0001", "n0002"}


def test_the_initial_topology() -> None:
    """It has epoch 1, all nodes are NORMAL, and the number of system voters depends on the replication factor."""
    for count, replication_factor, voters in [(1, 3, 1), (2, 3, 1), (3, 1, 1), (3, 3, 3), (9, 3, 3), (9, 5, 5)]:
        joining = [node_record(f"n{at}", state=NodeState.JOINING, zone=f"z{at % 5}") for at in range(count)]
        topology = initial_topology("demo", "c1", 16, replication_factor, joining)
        assert (topology.epoch, topology.partitions, len(topology.nodes)) == (1, 16, count)
        assert {node.state for node in topology.nodes} == {NodeState.NORMAL}
        assert len(topology.system_voters) == voters
        assert topology == initial_topology("demo", "c1", 16, replication_factor, joining[::-1])


def test_the_recommended_partitions_balance_the_leaders() -> None:
    """No node leads more than 1.25 times the average, and the manual recommends the same numbers."""
    for nodes in range(1, 101):
        average = recommended_partitions(nodes) / nodes
        assert ceil(average) <= 1.25 * average
    page = (Path(__file__).parents[3] / "docs/operate/capacity-planning.md").read_text()
    rows = re.findall(
        r"^\| (\d+) \| (\d+)\b", page.partition("| Maximum nodes |")[2].partition("\n\n")[0], re.MULTILINE
    )
    assert len(rows) == 5
    assert all(recommended_partitions(int(nodes)) == int(partitions) for nodes, partitions in rows)
