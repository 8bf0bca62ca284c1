"""Properties of merging: the order, the grouping and the number of updates do not matter."""

from dataclasses import replace
from functools import reduce

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.gossip import member

from ringhold.gossip.core.member import Member, MemberState, MemberUpdate, as_remembered, as_reported, merge_members
from ringhold.gossip.core.table import MemberTable

pytestmark = pytest.mark.long

views = st.builds(
    member,
    node_id=st.just("b"),
    generation=st.integers(1, 3),
    nonce=st.integers(1, 2),
    incarnation=st.integers(0, 3),
    state=st.sampled_from(MemberState),
    topology_epoch=st.integers(0, 2),
    name=st.sampled_from(["x", "y"]),
)


@given(views, views)
def test_merge_is_commutative(left: Member, right: Member) -> None:
    """The order of two records does not matter."""
    assert merge_members(left, right) == merge_members(right, left)


@given(views, views, views)
def test_merge_is_associative(first: Member, second: Member, third: Member) -> None:
    """The grouping of three records does not matter."""
    assert merge_members(merge_members(first, second), third) == merge_members(first, merge_members(second, third))


@given(views)
def test_merge_is_idempotent(view: Member) -> None:
    """Merging a record twice changes nothing."""
    assert merge_members(view, view) == view


@given(st.lists(views, min_size=1, max_size=6), st.randoms(use_true_random=False))
def test_the_order_of_updates_does_not_matter(arrivals: list[Member], rng: object) -> None:
    """Any order, with duplicates, gives the same one of the records."""
    shuffled = [*arrivals, *arrivals]
    rng.shuffle(shuffled)  # type: ignore[attr-defined]
    assert reduce(merge_members, shuffled) == reduce(merge_members, arrivals)
    assert reduce(merge_members, arrivals) in arrivals


@given(views, views)
def test_attributes_change_only_with_the_incarnation(left: Member, right: Member) -> None:
    """A state that another node reports does not change the attributes."""
    accused = merge_members(left, replace(left, state=MemberState.DEAD))
    assert (accused.node.name, accused.topology_epoch) == (left.node.name, left.topology_epoch)
    assert merge_members(left, right).incarnation <= max(left.incarnation, right.incarnation)


@given(views)
def test_a_reported_dead_member_is_suspect(view: Member) -> None:
    """The other states stay the same."""
    assert as_reported(view).state is (MemberState.SUSPECT if view.state is MemberState.DEAD else view.state)


@given(views, views)
def test_a_running_node_overrides_its_remembered_record(memory: Member, view: Member) -> None:
    """Even with the lowest incarnation of a running node."""
    running = replace(view, generation=memory.generation, nonce=memory.nonce, incarnation=1)
    assert merge_members(as_remembered(memory), running) == running


@given(st.lists(st.tuples(st.sampled_from("abc"), st.none() | st.sampled_from(MemberState)), max_size=12))
def test_the_number_of_reachable_members_is_kept_up_to_date(steps: list[tuple[str, MemberState | None]]) -> None:
    """While members are added, changed and removed."""
    table = MemberTable()
    for node_id, state in steps:
        if state is None:
            table.remove(node_id)
        else:
            table.put(MemberUpdate(member(node_id, state=state)))
        assert table.reachable_count == len(table.reachable())
