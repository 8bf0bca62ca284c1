"""Suspicion timeouts, the broadcast queue, and the order of probes."""

import random
from typing import Any

import pytest
from support.gossip import member

from ringhold.gossip.config import GossipConfig, lan, local
from ringhold.gossip.core.broadcast import BroadcastQueue
from ringhold.gossip.core.member import MemberState, MemberUpdate
from ringhold.gossip.core.membership import ProbeRotation
from ringhold.gossip.core.suspicion import Suspicion, suspicion_timeout_s


def test_suspicion_timeouts() -> None:
    """With fewer than four members the timeout is the minimum. Otherwise confirmations reduce it to the minimum."""
    cases: list[tuple[int, int, float]] = [
        (1, 0, 4.0),
        (3, 0, 4.0),
        (3, 5, 4.0),
        (4, 0, 24.0),
        (4, 2, 4.0),
        (4, 9, 4.0),
        (100, 0, 48.0),
        (1000, 2, 12.0),
    ]
    for members, confirmations, seconds in cases:
        assert suspicion_timeout_s(members, confirmations, GossipConfig()) == pytest.approx(seconds)


def test_each_reporter_counts_once() -> None:
    """Further reporters than needed are ignored."""
    suspicion = Suspicion(
        update=MemberUpdate(member(state=MemberState.SUSPECT), "x"), now=100.0, members=10, config=GossipConfig()
    )
    assert suspicion.expires_at == pytest.approx(124.0)
    assert [suspicion.confirm(reporter) for reporter in ("x", "y", "y", "z", "w")] == [False, True, False, True, False]
    assert suspicion.expires_at == pytest.approx(104.0)


def test_a_suspicion_can_be_extended() -> None:
    """It then ends later by that time."""
    suspicion = Suspicion(
        update=MemberUpdate(member(state=MemberState.SUSPECT), "x"), now=100.0, members=3, config=GossipConfig()
    )
    suspicion.extend(7.0)
    assert suspicion.expires_at == pytest.approx(111.0)


def test_updates_with_the_fewest_transmissions_are_sent_first() -> None:
    """Each update is removed after its last transmission."""
    queue = BroadcastQueue()
    first, second = MemberUpdate(member("b")), MemberUpdate(member("c"))
    queue.put(first)
    assert queue.take(1, 3) == (first,)
    queue.put(second)
    assert [queue.take(1, 3) for _ in range(6)] == [(second,), (second,), (first,), (second,), (first,), ()]


def test_a_newer_update_of_a_member_replaces_the_old_one() -> None:
    """Its transmissions are counted from zero."""
    queue = BroadcastQueue()
    queue.put(MemberUpdate(member("b")))
    queue.take(9, 2)
    newer = MemberUpdate(member("b", incarnation=2))
    queue.put(newer)
    assert [queue.take(9, 2) for _ in range(3)] == [(newer,), (newer,), ()]
    queue.put(newer)
    queue.remove("b")
    assert not queue


def test_each_member_is_probed_once_per_round() -> None:
    """New members get a turn in the current round."""
    rotation = ProbeRotation(random.Random(1))
    ids = ["a", "b", "c", "d"]
    assert sorted(str(rotation.next_of(ids)) for _ in ids) == ids
    assert rotation.next_of(ids) in ids
    rotation.insert("e")
    rest = [str(rotation.next_of(["a", "b", "c", "d", "e"])) for _ in range(4)]
    assert "e" in rest
    assert len(set(rest)) == 4
    assert rotation.next_of(["b"]) == "b"
    assert rotation.next_of([]) is None


def test_presets_are_valid() -> None:
    """Each preset is a valid configuration."""
    for preset in [local, lan]:
        assert isinstance(preset(), GossipConfig)


def test_an_invalid_configuration_is_refused() -> None:
    """The error names the rule."""
    invalid: list[dict[str, Any]] = [
        {"probe_timeout_s": 2.0},
        {"relay_timeout_share": 1.0},
        {"suspicion_max_factor": 0.5},
        {"tick_s": 0.0},
    ]
    for wrong in invalid:
        with pytest.raises(ValueError, match="gossip: "):
            GossipConfig(**wrong)
