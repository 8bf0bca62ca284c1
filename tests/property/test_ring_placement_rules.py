"""Properties of placement for any zones, hosts, weights and previous targets."""

from collections import Counter
from collections.abc import Sequence
from fractions import Fraction
from itertools import combinations, product
from math import ceil, floor

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st
from support.ring_nodes import node_record

from ringhold.ring.leaders import with_balanced_leaders
from ringhold.ring.placement import place
from ringhold.ring.shares import ReplicaDivision, fair_shares
from ringhold.ring.spread import SpreadRules
from ringhold.ring.topology import NodeRecord, Targets

pytestmark = pytest.mark.long

FACTORS = st.integers(1, 5)


@st.composite
def clusters(draw: st.DrawFn, size_max: int = 40, *, may_cordon: bool = False) -> list[NodeRecord]:
    zones, hosts = draw(st.integers(1, 5)), draw(st.integers(1, 40))
    weights = draw(st.sampled_from([[1], [1, 2], [1, 4, 16]]))
    nodes = st.builds(
        node_record,
        st.integers(0, 10**6).map("n{:07}".format),
        zone=st.integers(1, zones).map("z{}".format),
        host=st.integers(1, hosts).map("h{}".format),
        weight=st.sampled_from(weights),
        cordoned=st.booleans() if may_cordon else st.just(False),
    )
    return draw(st.lists(nodes, min_size=1, max_size=size_max, unique_by=lambda node: node.id))


def crowding(nodes: Sequence[NodeRecord]) -> tuple[int, int]:
    """The number of pairs of replicas in the same zone, and on the same host. The spread rules minimise it."""
    return pairs(node.zone for node in nodes), pairs((node.zone, node.host) for node in nodes)


def pairs(places: object) -> int:
    return sum(count * (count - 1) // 2 for count in Counter(places).values())  # type: ignore[call-overload]


def shares_of(spread: SpreadRules, nodes: Sequence[NodeRecord]) -> list[Fraction]:
    return ReplicaDivision([node.weight for node in nodes], [(spread, 1)], {}).shares()


def assert_placed(nodes: Sequence[NodeRecord], targets: Targets, replicas: int) -> None:
    ordered = sorted(nodes, key=lambda node: node.id)
    spread = SpreadRules.for_nodes(ordered, replicas)
    counts = Counter(node_id for ids in targets for node_id in ids)
    position = {node.id: at for at, node in enumerate(ordered)}
    assert all(len(set(ids)) == len(ids) == replicas for ids in targets)
    assert all(spread.allows([position[node_id] for node_id in ids]) for ids in targets)
    for node, share in zip(ordered, shares_of(spread, ordered), strict=True):
        assert counts[node.id] <= ceil(share * len(targets) * 11 / 10)


@given(clusters(size_max=8), st.integers(1, 4))
def test_the_spread_rules_minimise_shared_zones_and_hosts(nodes: list[NodeRecord], replicas: int) -> None:
    """They allow exactly the sets of nodes that share the fewest zones, and then the fewest hosts."""
    replicas = min(replicas, len(nodes))
    spread = SpreadRules.for_nodes(nodes, replicas)
    sets = list(combinations(range(len(nodes)), replicas))
    least = min(crowding([nodes[at] for at in chosen]) for chosen in sets)
    for chosen in sets:
        assert spread.allows(chosen) is (crowding([nodes[at] for at in chosen]) == least)


@given(clusters(size_max=7), st.integers(1, 5))
def test_an_incomplete_set_is_allowed_if_it_can_be_completed(nodes: list[NodeRecord], replicas: int) -> None:
    """Compared with all complete sets."""
    replicas = min(replicas, len(nodes))
    spread = SpreadRules.for_nodes(nodes, replicas)
    whole = [set(chosen) for chosen in combinations(range(len(nodes)), replicas) if spread.allows(chosen)]
    for size in range(1, replicas):
        for part in combinations(range(len(nodes)), size):
            assert spread.allows(part) is any(chosen.issuperset(part) for chosen in whole)


@given(clusters(), FACTORS)
def test_the_shares_add_up_to_the_number_of_replicas(nodes: list[NodeRecord], replicas: int) -> None:
    """No share is above 1."""
    replicas = min(replicas, len(nodes))
    shares = shares_of(SpreadRules.for_nodes(nodes, replicas), nodes)
    assert sum(shares) == replicas
    assert all(0 <= share <= 1 for share in shares)


@given(st.lists(st.tuples(st.integers(1, 9), st.integers(0, 3), st.integers(0, 3)), min_size=1, max_size=8), st.data())
def test_fair_shares_are_within_their_bounds(places: list[tuple[int, int, int]], data: st.DataObject) -> None:
    """They add up to the total, and follow the weights where no bound applies."""
    spans = [(fewest, fewest + more) for _, fewest, more in places]
    total = Fraction(data.draw(st.integers(sum(low for low, _ in spans), sum(high for _, high in spans))))
    shares = fair_shares([weight for weight, _, _ in places], spans, total)
    assert sum(shares) == total
    assert all(low <= share <= high for share, (low, high) in zip(shares, spans, strict=True))
    free = {
        share / weight
        for share, (weight, _, _), (low, high) in zip(shares, places, spans, strict=True)
        if low < share < high
    }
    assert len(free) <= 1


@settings(max_examples=settings().max_examples // 5)
@given(clusters(), FACTORS, st.sampled_from([1, 4, 64, 256]))
def test_the_placement_of_a_new_cluster(nodes: list[NodeRecord], factor: int, partitions: int) -> None:
    """It is spread, balanced, and independent of the order of the nodes."""
    targets = place(nodes, partitions, factor)
    assert_placed(nodes, targets, min(factor, len(nodes)))
    assert targets == place(nodes[::-1], partitions, factor)
    if len({node.weight for node in nodes}) == 1:
        leaders = Counter(ids[0] for ids in targets)
        counts = [leaders[node.id] for node in nodes]
        assert max(counts) - min(counts) <= 2


@settings(max_examples=settings().max_examples // 5)
@given(clusters(size_max=15), clusters(size_max=15), FACTORS)
def test_the_placement_after_any_change_of_nodes(
    before: list[NodeRecord], after: list[NodeRecord], factor: int
) -> None:
    """From the targets of any cluster to those of any other."""
    targets = place(after, 64, factor, place(before, 64, factor))
    assert_placed(after, targets, min(factor, len(after)))


@settings(max_examples=settings().max_examples // 5)
@given(clusters(size_max=12), st.integers(1, 4), st.data())
def test_the_placement_with_any_previous_targets(nodes: list[NodeRecord], factor: int, data: st.DataObject) -> None:
    """They may have unknown and duplicate nodes."""
    ids = st.lists(st.sampled_from([*(node.id for node in nodes), "gone"]), max_size=6).map(tuple)
    previous = tuple(data.draw(st.lists(ids, max_size=20)))
    assert_placed(nodes, place(nodes, 16, factor, previous), min(factor, len(nodes)))


@settings(max_examples=settings().max_examples // 5)
@given(clusters(size_max=15), clusters(size_max=15, may_cordon=True), FACTORS, FACTORS)
def test_cordoned_nodes_get_no_new_replicas(
    before: list[NodeRecord], after: list[NodeRecord], factor_before: int, factor: int
) -> None:
    """A partition has fewer replicas only if no other node can hold one."""
    receivers = {node.id for node in after if not node.cordoned}
    assume(receivers)
    previous = place(before, 64, factor_before)
    for old, new in zip(previous, place(after, 64, factor, previous), strict=True):
        assert receivers.issuperset(set(new) - set(old))
        assert len(new) == factor or receivers.issubset(new)


@settings(max_examples=settings().max_examples // 5)
@given(clusters(size_max=15), clusters(size_max=15, may_cordon=True), FACTORS, FACTORS)
def test_placing_again_changes_nothing(
    before: list[NodeRecord], after: list[NodeRecord], factor_before: int, factor: int
) -> None:
    """After any change of nodes: replicas, leaders and their order are the same."""
    assume(not all(node.cordoned for node in after))
    targets = place(after, 64, factor, place(before, 64, factor_before))
    assert place(after, 64, factor, targets) == targets


@settings(max_examples=settings().max_examples // 5)
@given(clusters(size_max=10), st.integers(1, 4), st.data())
def test_placing_again_changes_nothing_for_any_previous_targets(
    nodes: list[NodeRecord], factor: int, data: st.DataObject
) -> None:
    """They may be invalid."""
    ids = st.lists(st.sampled_from([*(node.id for node in nodes), "gone"]), max_size=6).map(tuple)
    targets = place(nodes, 16, factor, tuple(data.draw(st.lists(ids, max_size=16))))
    assert place(nodes, 16, factor, targets) == targets


@settings(max_examples=20, deadline=None)
@given(st.sampled_from([64, 256]), st.integers(1, 3), st.permutations("abcdefgh"))
def test_a_fourth_node_gets_its_share(partitions: int, factor: int, names: list[str]) -> None:
    """For any node ids. No replica moves between the other nodes."""
    nodes = [node_record(name) for name in names[:4]]
    before = place(nodes[:3], partitions, factor)
    after = place(nodes, partitions, factor, before)
    arrived = [set(new) - set(old) for old, new in zip(before, after, strict=True)]
    assert all(ids <= {nodes[3].id} for ids in arrived)
    assert sum(map(len, arrived)) <= 1.2 * partitions * factor / 4


@settings(deadline=None)
@given(
    st.lists(st.sampled_from("abc"), min_size=8, max_size=8),
    st.lists(st.lists(st.integers(0, 7), min_size=2, max_size=3, unique=True), min_size=4, max_size=6),
)
def test_hosts_are_balanced_whenever_the_replicas_allow_it(hosts: list[str], replicas: list[list[int]]) -> None:
    """Compared with all choices of leaders, for more nodes than partitions."""
    holders = {node for nodes in replicas for node in nodes}
    assume(len(holders) > len(replicas))
    bounds = [(0, sum(hosts[node] == host for node in holders)) for host in sorted(set(hosts))]
    weights = [hosts.count(host) for host in sorted(set(hosts))]
    shares = dict(zip(sorted(set(hosts)), fair_shares(weights, bounds, Fraction(len(replicas))), strict=True))

    def is_balanced(leaders: Sequence[int]) -> bool:
        led = Counter(hosts[node] for node in leaders)
        is_even = all(floor(share) <= led[host] <= ceil(share) for host, share in shares.items())
        return is_even and len(set(leaders)) == len(leaders)

    balanced = with_balanced_leaders(replicas, [1] * len(hosts), hosts)
    assert is_balanced([nodes[0] for nodes in balanced]) is any(map(is_balanced, product(*replicas)))
    assert with_balanced_leaders(balanced, [1] * len(hosts), hosts) == balanced
