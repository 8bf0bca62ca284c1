"""A node without a cluster creates one, joins one, or waits."""

import re
from dataclasses import replace
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringhold.gossip.core.wire import WireError, decode, encode
from ringhold.node.cluster.membership.formation import (
    CreateCluster,
    FormationState,
    JoinCluster,
    WaitForCluster,
    decide,
    hash_of_seeds,
)
from ringhold.ring.node import NodeDescriptor
from ringhold.ring.topology import FEATURE_LEVEL, FEATURE_LEVEL_MIN

SEEDS = ("a:2", "b:2", "c:2")


def empty(name: str) -> FormationState:
    return FormationState(
        node=NodeDescriptor(f"id-{name}", name, f"{name}:1", f"{name}:2", host=name, zone="", weight=1),
        cluster="ringhold",
        cluster_id="",
        epoch=0,
        bootstrap_expect=3,
        partitions=64,
        replication_factor=3,
        seeds=hash_of_seeds(SEEDS),
        feature_level_max=FEATURE_LEVEL,
    )


A, B, C = empty("a"), empty("b"), empty("c")
ALL = {"a:2": A, "b:2": B, "c:2": C}


def test_the_first_seed_creates_the_cluster() -> None:
    """All expected nodes have answered, have no cluster, and have the same settings."""
    decision = decide(A, SEEDS, ALL)
    assert isinstance(decision, CreateCluster)
    assert {state.node.name for state in decision.nodes} == {"a", "b", "c"}


def test_other_nodes_wait_for_the_first_seed() -> None:
    """Even if all expected nodes have answered."""
    decision = decide(B, SEEDS, ALL)
    assert isinstance(decision, WaitForCluster)
    assert "a:2" in decision.reason


def test_the_first_seed_is_recognised_by_its_node_id() -> None:
    """Its address in the list of seeds may differ from the one that it advertises."""
    decision = decide(A, ("localhost:2", "b:2", "c:2"), {"localhost:2": A, "b:2": B, "c:2": C})
    assert isinstance(decision, CreateCluster)


def test_a_node_joins_if_any_other_node_belongs_to_a_cluster() -> None:
    """So a node that has lost its disk does not create a second cluster."""
    member = replace(B, cluster_id="abc", epoch=1)
    assert decide(A, SEEDS, {**ALL, "b:2": member}) == JoinCluster("b:2")


def test_a_node_joins_at_the_member_with_the_highest_epoch() -> None:
    """That member has the newest topology."""
    old, new = replace(B, cluster_id="abc", epoch=1), replace(C, cluster_id="abc", epoch=4)
    assert decide(A, SEEDS, {"a:2": A, "b:2": old, "c:2": new}) == JoinCluster("c:2")


def test_nodes_with_different_settings_create_no_cluster() -> None:
    """The reason names the node and the flag."""
    changes: dict[str, FormationState] = {
        "--bootstrap-expect": replace(C, bootstrap_expect=4),
        "--partitions": replace(C, partitions=128),
        "--replication-factor": replace(C, replication_factor=2),
        "--cluster": replace(C, cluster="other"),
        "--seeds": replace(C, seeds=hash_of_seeds(("b:2", "a:2", "c:2"))),
    }
    for flag, other in changes.items():
        decision = decide(A, SEEDS, {**ALL, "c:2": other})
        assert decision == WaitForCluster(
            f"settings that must be equal on all nodes differ from this node's (c: {flag})"
        )


def test_all_differences_are_reported_at_once() -> None:
    """Sorted by the names of the nodes."""
    answers = {"a:2": A, "b:2": replace(B, replication_factor=1), "c:2": replace(C, partitions=2, replication_factor=5)}
    decision = decide(A, SEEDS, answers)
    assert isinstance(decision, WaitForCluster)
    assert "(b: --replication-factor; c: --partitions, --replication-factor)" in decision.reason


def test_settings_of_joining_nodes_are_not_compared() -> None:
    """A node without --bootstrap-expect does not create the cluster."""
    assert isinstance(
        decide(A, SEEDS, {**ALL, "d:2": replace(empty("d"), bootstrap_expect=0, replication_factor=9)}), CreateCluster
    )


@pytest.mark.parametrize("expected", [2, 3, 4])
@pytest.mark.parametrize("count", [1, 2, 3, 4])
def test_who_founds_a_cluster(expected: int, count: int) -> None:
    """For every number of seeds, and all states of three other nodes: only enough seeds do, and none may be unknown."""
    seeds = [f"{name}:2" for name in "abcd"[:count]]
    kinds = {
        "founder": {"bootstrap_expect": expected},
        "joiner": {"bootstrap_expect": 0},
        "lost": {"bootstrap_expect": 0, "has_lost_engine": True},
        "member": {"cluster_id": "c1", "epoch": 1},
    }
    for others in product([*kinds, "silent"], repeat=3):
        kind_of = dict(zip("abcd", ("founder", *others), strict=True))
        answers = {f"{name}:2": replace(empty(name), **kinds[kind]) for name, kind in kind_of.items() if kind in kinds}
        of_seeds = [*kind_of.values()][:count]
        founders = [answers[seed] for seed, kind in zip(seeds, of_seeds, strict=True) if kind == "founder"]
        decision = decide(answers["a:2"], seeds, answers)
        if "member" in others:
            assert isinstance(decision, JoinCluster), others
        elif len(founders) >= expected and set(of_seeds) <= {"founder", "joiner"}:
            assert decision == CreateCluster(founders), others
        else:
            assert isinstance(decision, WaitForCluster), others
        for name in (name for name in "bcd" if kind_of[name] == "founder"):
            assert not isinstance(decide(answers[f"{name}:2"], seeds, answers), CreateCluster), others


def joiner(name: str) -> FormationState:
    return replace(empty(name), bootstrap_expect=0)


@pytest.mark.parametrize(
    ("seeds", "answers", "reason"),
    [
        ("abc", {"a": A, "b": B}, "no valid answer yet from these seeds, which may have a cluster: c:2$"),
        ("abc", {"a": joiner("a"), "b": B}, "may have a cluster: c:2$"),
        ("abc", {"a": A, "b": B, "c": joiner("c")}, "because it lacks --bootstrap-expect .*: c$"),
        ("dabc", {"a": A, "b": B, "c": C, "d": joiner("d")}, "because it lacks --bootstrap-expect .*: d$"),
        ("abc", {"a": A, "b": B, "c": replace(joiner("c"), has_lost_engine=True)}, "lost their engines: c. See"),
        ("abc", {"a": joiner("a"), "b": B, "c": C}, "this node creates none, because it lacks --bootstrap-expect"),
        ("bc", {"a": joiner("a~2"), "b": B, "c": C}, "because it is not the first process of its machine"),
        ("a", {"a": A}, "is 3, but the seeds name only 1 .* --seeds on all of them$"),
        ("a", {"a": A, "b": B, "c": C, "d": joiner("d")}, r"name only 1 .* \(so far: b:2,c:2\)$"),
        ("b", {"a": A, "b": B}, r"name only 1 .* \(so far: a:2\)$"),
        ("abx", {"a": A, "b": B, "c": C, "x": A}, r"name only 2 .* \(so far: c:2\)$"),
        ("abx", {"a": A, "b": B, "c": C, "x": joiner("a~2")}, r"name only 2 .* \(so far: c:2\)$"),
        ("abx", {"a": A, "b": B, "x": joiner("c~2")}, "a seed is a further process .* first one has not answered"),
        ("xbc", {"a": A, "b": B, "c": C, "x": joiner("a~2")}, "first seed must be the first process .* is a~2$"),
    ],
)
def test_a_waiting_node_says_why(seeds: str, answers: dict[str, FormationState], reason: str) -> None:
    """Only a seed that has not answered is called silent. Two addresses of one machine count as one seed."""
    by_address = {f"{name}:2": state for name, state in answers.items()}
    decision = decide(answers["a"], [f"{name}:2" for name in seeds], by_address)
    assert re.search(reason, decision.reason), decision


def test_nodes_with_the_same_name_create_no_cluster() -> None:
    """Names are unique within a cluster."""
    assert isinstance(decide(A, SEEDS, {**ALL, "c:2": replace(C, node=replace(C.node, name="b"))}), WaitForCluster)


def test_a_node_without_bootstrap_expect_only_joins() -> None:
    """It waits for a cluster to join."""
    assert isinstance(decide(replace(A, bootstrap_expect=0), SEEDS, ALL), WaitForCluster)


def test_the_encoding_of_a_state_is_reversible() -> None:
    """All fields are kept."""
    assert decode(encode(A), FormationState) == A


@given(st.binary() | st.text().map(str.encode) | st.builds(lambda part: encode(A)[:part], st.integers(0, 200)))
def test_malformed_states_are_rejected(body: bytes) -> None:
    """Any other body raises WireError, and no other error."""
    if body != encode(A):
        with pytest.raises(WireError):
            decode(body, FormationState)


def test_the_processes_of_a_machine_count_once() -> None:
    """One machine with three processes creates no cluster. Three machines create it with all their processes."""
    first = replace(A, processes=3)
    further = {name: replace(empty(name), bootstrap_expect=0) for name in ("a~2", "a~3")}
    assert isinstance(decide(first, SEEDS, {"a:2": first, **further}), WaitForCluster)
    founders = {"a:2": first, "b:2": B, "c:2": C}
    assert decide(first, SEEDS, founders) == WaitForCluster(
        "processes of the founding machines have not answered yet: a~2, a~3"
    )
    assert decide(first, SEEDS, founders | further) == CreateCluster([*founders.values(), *further.values()])


def test_founders_need_the_minimum_level() -> None:
    oldest, too_old = (replace(B, feature_level_max=FEATURE_LEVEL_MIN - less) for less in (0, 1))
    assert decide(A, SEEDS, ALL | {"b:2": oldest}) == CreateCluster([A, oldest, C])
    refusal = WaitForCluster("these nodes run a release that is too old, and need this one: b")
    assert decide(A, SEEDS, ALL | {"b:2": too_old}) == refusal


def test_a_node_joins_through_an_upgraded_member_rather_than_one_that_is_cut_off() -> None:
    upgraded = replace(C, cluster_id="c1", epoch=4)
    assert decide(A, SEEDS, {"b:2": replace(upgraded, feature_level_max=5), "c:2": upgraded}) == JoinCluster("c:2")
