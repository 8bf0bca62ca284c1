"""The voters of a group stay on different hosts while machines with several nodes come, grow and go."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from random import Random

import pytest
from support.ring_nodes import node_record

from ringhold.node.control.admin.cluster_health import missing_hosts
from ringhold.node.control.rebalance.steps import AddLearner, Placement, next_steps
from ringhold.ring.changes import admit, complete_moves, decommission
from ringhold.ring.node import NodeDescriptor, process_name
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import NodeState, Topology


def process(host: str, number: int, zone: str = "") -> NodeDescriptor:
    return NodeDescriptor(f"{host}{number}", process_name(host, number), "a:1", "a:2", host, zone, 1)


def most_on_one_host(voters: tuple[str, ...]) -> int:
    return max(Counter(node[0] for node in voters).values())


def voters_on_the_way(after: Topology, group: int, voters: tuple[str, ...], rng: Random) -> Iterator[tuple[str, ...]]:
    """The voters after each step of the rebalancer."""
    while True:
        placement = Placement(group, rng.choice(voters), 1, True, voters, (), frozenset(voters))
        steps = next_steps(after, {group: placement}, lambda _: True)
        if not steps:
            assert set(voters) == set(after.targets_of(group))
            return
        (step,) = steps
        voters = (*voters, step.node) if isinstance(step, AddLearner) else tuple(n for n in voters if n != step.node)
        yield voters


@pytest.mark.long
@pytest.mark.ci_variants("0", "3", "6", "9")
@pytest.mark.parametrize("seed", range(12))
def test_no_host_has_two_of_three_voters(seed: int) -> None:
    """In no group, the system group included. Two of four occur only until the next step, which removes one of them."""
    rng = Random(seed)
    zone_of = {host: f"z{rng.randrange(1 + seed % 3)}" for host in "abcde"}
    founders = [process(host, n, zone_of[host]) for host in "abc" for n in range(1, rng.randint(2, 6))]
    topology = initial_topology("c", "c1", 8, 3, founders)
    assert {most_on_one_host(topology.targets_of(group)) for group in topology.groups} == {1}
    for number in range(10, 14):
        after = admit(topology, [process(host, number, zone_of[host]) for host in rng.sample("abcde", 3)])
        hosts = sorted({node.host for node in after.nodes if node.state is not NodeState.REMOVED})
        leaving = rng.choice(hosts) if len(hosts) > 3 else None
        for node in after.nodes:
            if node.host == leaving and node.state is not NodeState.REMOVED:
                after = decommission(after, node.id)
        for group in topology.groups:
            for voters in voters_on_the_way(after, group, topology.targets_of(group), rng):
                assert most_on_one_host(voters) <= len(voters) - 2, voters
        topology = complete_moves(after, {group: frozenset(after.targets_of(group)) for group in after.groups})


@pytest.mark.parametrize("voters", [("a1", "b1", "c1"), ("c1", "b1", "a1"), ("b1", "a1", "c1")])
def test_no_zone_has_two_of_three_voters(voters: tuple[str, ...]) -> None:
    """Although each zone's replica moves to another host, so that hosts give no order."""
    zone_of = dict(zip("abcdef", "xyzxyz", strict=True))
    after = initial_topology("c", "c1", 1, 3, [process(host, 1, zone) for host, zone in zone_of.items()])
    for node in voters:
        after = decommission(after, node)
    for each in voters_on_the_way(after, 1, voters, Random(0)):
        assert len({zone_of[node[0]] for node in each}) == 3, each


def test_another_host_is_used_first() -> None:
    """So a replica can move within its machine while that has only one voter."""
    after = initial_topology("c", "c1", 1, 3, [process("a", 2), process("c", 1), process("d", 1)])
    after = admit(after, [node_record("a1", host="a"), node_record("b1", host="b")])
    after = decommission(decommission(after, "a1"), "b1")
    assert set(after.targets[0]) == {"a2", "c1", "d1"}
    assert {most_on_one_host(each) for each in voters_on_the_way(after, 1, ("b1", "a1", "c1"), Random(0))} == {1}


@pytest.mark.parametrize(("hosts", "problems"), [("a", 1), ("ab", 1), ("abc", 0)])
def test_too_few_hosts_are_reported(hosts: str, problems: int) -> None:
    """Although there are enough nodes for three replicas."""
    topology = initial_topology("c", "c1", 8, 3, [process(host, number) for host in hosts for number in (1, 2, 3)])
    assert [reason for _, reason, _ in missing_hosts(topology)] == ["TOO_FEW_HOSTS"] * problems


@pytest.mark.parametrize(("hosts", "named"), [("a", "the host a"), ("ab", "one of the hosts a, b")])
def test_too_few_hosts_are_named_as_a_risk(hosts: str, named: str) -> None:
    """The text follows the word "healthy", so it must not read as if something had stopped."""
    topology = initial_topology("c", "c1", 8, 3, [process(host, number) for host in hosts for number in (1, 2, 3)])
    [(_, _, text)] = missing_hosts(topology)
    assert text.startswith(f"the loss of {named} would stop a group")


@pytest.mark.parametrize(
    ("removable", "dead", "removed"),
    [
        ({"b1", "c1"}, "", []),  # only the processes of the leader's machine have caught up
        ({"a1", "a2", "b1", "c1"}, "b1", ["a1"]),
        ({"b1", "c1"}, "b1", ["b1"]),  # nothing else gives the group a majority
    ],
)
def test_a_majority_is_not_left_on_one_host(removable: set[str], dead: str, removed: list[str]) -> None:
    """Without b1, host a would have two of three voters for as long as b2 is copied, and commit writes alone."""
    after = initial_topology("c", "c1", 1, 3, [process("a", 2), process("b", 2), process("c", 1)])
    after = admit(after, [node_record("a1", host="a"), node_record("b1", host="b")])
    after = decommission(decommission(after, "a1"), "b1")
    placement = Placement(1, "a2", 1, True, ("a1", "a2", "b1", "c1"), (), frozenset(removable))
    assert [step.node for step in next_steps(after, {1: placement}, lambda node: node != dead)] == removed


@pytest.mark.parametrize(
    ("addresses", "is_named"),
    [
        (("10.0.0.1", "10.0.0.2", "10.0.0.3"), True),
        (("10.0.0.1", "10.0.0.1", "10.0.0.3"), False),
        (("127.0.0.1", "127.0.0.2", "127.0.0.3"), False),
    ],
)
def test_machines_with_the_same_hostname_are_named(addresses: tuple[str, ...], is_named: bool) -> None:
    """Only different addresses suggest different machines, and loopback addresses do not."""
    nodes = [
        replace(process(name, number), host=host, http_address=f"{address}:{2 * number}")
        for name, host, address in zip("abc", ("debian", "debian", "c"), addresses, strict=True)
        for number in (1, 2)
    ]
    [(_, _, text)] = missing_hosts(initial_topology("c", "c1", 8, 3, nodes))
    assert ("10.0.0.1, 10.0.0.2 count as one machine, because they have the hostname debian" in text) == is_named
    assert ("--host" in text) == is_named
