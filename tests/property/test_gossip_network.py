"""Clusters of membership state machines under virtual time, with message loss and failures."""

from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.gossip import CoreNetwork, member

from ringhold.gossip.config import DIGESTS_MAX, UPDATES_MAX, GossipConfig
from ringhold.gossip.core.events import TopologyAdopted
from ringhold.gossip.core.member import MemberState

pytestmark = pytest.mark.long

SEED = "n00.example:50052"
seeds = st.integers(0, 2**32)
few = settings(max_examples=12, deadline=None, derandomize=True)


def network(seed: int, size: int, config: GossipConfig | None = None) -> CoreNetwork:
    """Starts `size` nodes. The first one is the seed of all."""
    cluster = CoreNetwork(seed, config)
    for number in range(size):
        cluster.start(member(f"n{number:02}"), seeds=[SEED])
    return cluster


@few
@given(seeds, st.integers(2, 9))
def test_all_nodes_know_each_other_within_a_second(seed: int, size: int) -> None:
    """They are started at the same time."""
    cluster = network(seed, size)
    assert cluster.run_until(cluster.agree, seconds_max=2.0) < 1.0


@few
@given(seeds, st.integers(2, 7))
def test_without_message_loss_no_node_is_suspected(seed: int, size: int) -> None:
    """All reported states are ALIVE for a minute."""
    cluster = network(seed, size)
    cluster.run(60)
    states = [after.state for node in cluster.nodes.values() for _, _, after in node.changes if after]
    assert set(states) == {MemberState.ALIVE}


@few
@given(seeds, st.floats(0.05, 0.3))
def test_the_cluster_converges_after_message_loss(seed: int, loss: float) -> None:
    """All nodes agree soon after the last loss."""
    cluster = network(seed, 5)
    cluster.lost = lambda source, target: cluster.rng.random() < loss
    cluster.run(40)
    cluster.lost = lambda source, target: False
    cluster.run_until(cluster.agree, seconds_max=120)


@few
@given(seeds)
def test_a_loss_of_5_percent_causes_no_dead_member(seed: int) -> None:
    """Ping-reqs and refutations prevent it."""
    cluster = network(seed, 5)
    cluster.run_until(cluster.agree, seconds_max=2)
    cluster.lost = lambda source, target: cluster.rng.random() < 0.05
    cluster.run(60)
    states = [after.state for node in cluster.nodes.values() for _, _, after in node.changes if after]
    assert MemberState.DEAD not in states


@few
@given(seeds, st.integers(2, 7))
def test_all_nodes_detect_a_dead_node(seed: int, size: int) -> None:
    """Not before the minimum suspicion timeout."""
    cluster = network(seed, size)
    cluster.run_until(cluster.agree, seconds_max=2)
    cluster.stop(f"n{size - 1:02}.example:50052")
    took = cluster.run_until(lambda: cluster.agree(MemberState.DEAD), seconds_max=90)
    assert took >= GossipConfig().suspicion_min_factor


@few
@given(seeds, st.integers(1, 3))
def test_a_healed_network_partition_reconnects(seed: int, cut: int) -> None:
    """Both sides have declared each other dead."""
    cluster = network(seed, 5)
    cluster.run_until(cluster.agree, seconds_max=2)
    left = [f"n{number:02}.example:50052" for number in range(cut)]
    cluster.lost = lambda source, target: (source in left) != (target in left)
    cluster.run(60)
    assert MemberState.DEAD in cluster.states(SEED).values()
    cluster.lost = lambda source, target: False
    cluster.run_until(cluster.agree, seconds_max=GossipConfig().reconnect_interval_s + 30)


@few
@given(seeds)
def test_a_suspected_node_refutes(seed: int) -> None:
    """It was unreachable for a moment, raises its incarnation, and never becomes DEAD."""
    cluster = network(seed, 3)
    cluster.run_until(cluster.agree, seconds_max=2)
    victim = cluster.nodes["n02.example:50052"]
    cluster.lost = lambda source, target: "n02.example:50052" in (source, target)
    cluster.run_until(lambda: cluster.states(SEED)["n02"] is MemberState.SUSPECT, seconds_max=10)
    cluster.lost = lambda source, target: False
    cluster.run_until(cluster.agree, seconds_max=10)
    assert victim.core.local.incarnation > 1
    assert all(not after or after.state is not MemberState.DEAD for _, _, after in cluster.nodes[SEED].changes)


@few
@given(seeds)
def test_a_restarted_node_is_alive_within_a_second(seed: int) -> None:
    """It has another address and the next generation."""
    cluster = network(seed, 3)
    cluster.run_until(cluster.agree, seconds_max=2)
    cluster.stop("n02.example:50052")
    cluster.run_until(lambda: cluster.agree(MemberState.DEAD), seconds_max=60)
    del cluster.nodes["n02.example:50052"]
    cluster.start(member("n02", generation=2, nonce=77, http_address="moved.example:1"), seeds=[SEED])
    assert cluster.run_until(cluster.agree, seconds_max=2) < 1.0


@pytest.mark.parametrize("generation", [1, 2])
def test_a_process_on_a_copied_disk_stops(generation: int) -> None:
    """The running node is not affected, whichever node the copy contacts."""
    cluster = network(1, 3)
    cluster.run_until(cluster.agree, seconds_max=2)
    running = cluster.start(member("n03", generation=2), seeds=[SEED])
    cluster.run_until(cluster.agree, seconds_max=2)
    copy_address = "copy.example:1"
    copied = cluster.start(
        member("n03", generation=generation, nonce=999_999, http_address=copy_address), seeds=["n01.example:50052"]
    )
    cluster.run_until(lambda: bool(copied.conflicts), seconds_max=2)
    assert copied.conflicts[0].process_incarnation == running.core.local.process_incarnation
    cluster.stop(copy_address)
    del cluster.nodes[copy_address]
    cluster.run(20)
    assert running.conflicts == []
    assert cluster.agree()


def test_a_restarted_cluster_reconnects_without_seeds() -> None:
    """The nodes have stored the addresses of their peers."""
    cluster = CoreNetwork(4)
    cast = [member(f"n{number:02}", generation=5) for number in range(3)]
    for local in cast:
        known = [replace(other, generation=4, nonce=4) for other in cast]
        cluster.start(local, known=known)
    assert cluster.run_until(cluster.agree, seconds_max=2) < 1.0


def test_a_push_pull_of_many_members_uses_pages() -> None:
    """After one push-pull both nodes know all members."""
    size = DIGESTS_MAX + UPDATES_MAX
    cluster = CoreNetwork(3)
    left = [member(f"l{number:04}") for number in range(size)]
    right = [member(f"r{number:04}") for number in range(size)]
    first = cluster.start(member("a"), known=left)
    second = cluster.start(member("b"), known=right, seeds=["a.example:50052"])
    for node in (first, second):
        node.core.handle(TopologyAdopted(1, frozenset(each.node.id for each in (*left, *right))), 0.0)
    cluster.run_until(lambda: len(first.core.members()) == len(second.core.members()) == 2 * size + 2, seconds_max=40)


def test_the_protocol_is_deterministic() -> None:
    """It depends only on the injected time, network and randomness."""

    def history() -> list[object]:
        cluster = network(11, 5)
        cluster.lost = lambda source, target: cluster.rng.random() < 0.2
        cluster.run(60)
        return [node.changes for node in cluster.nodes.values()]

    assert history() == history()
