"""Support between two nodes, L and F: L relies on it for a shorter time than F gives it."""

import pytest

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat
from ringhold.node.state.raft.support import (
    DRIFT_MAX,
    RESTART_HOLD_S,
    SENT_HEARTBEATS_MAX,
    SUPPORT_FROM_S,
    SUPPORT_S,
    LinkState,
    Support,
)


def exchange(leader: Support, follower: Support, sent: float, received: float, responded: float) -> None:
    """F receives a heartbeat of L, and L the next one of F."""
    follower.receive_heartbeat("L", leader.make_heartbeat("F", sent), received)
    leader.receive_heartbeat("F", follower.make_heartbeat("L", received), responded)


def test_support_from_ends_before_support_for() -> None:
    """F gives support from receipt, L relies on it from sending, however long the messages take."""
    for late in [0.0, 0.3, 0.8]:
        leader, follower = Support(1), Support(1)
        exchange(leader, follower, 10.0, 10.0 + late, 10.0 + 2 * late)
        epoch = follower.epoch_for("L")
        assert leader.support_from_until("F", epoch) == pytest.approx(10.0 + SUPPORT_FROM_S)
        assert follower.support_for_until("L", epoch) == pytest.approx(10.0 + late + SUPPORT_S)


def test_the_durations_allow_for_clock_drift() -> None:
    """P7: the order of the expirations holds for a slow clock on L and a fast one on F."""
    assert SUPPORT_FROM_S / (1 - DRIFT_MAX) <= SUPPORT_S
    assert RESTART_HOLD_S >= SUPPORT_S * (1 + DRIFT_MAX)


def test_a_lost_heartbeat_does_not_extend_support() -> None:
    """The heartbeat that F names counts, not the newest one of L."""
    leader, follower = Support(1), Support(1)
    follower.receive_heartbeat("L", leader.make_heartbeat("F", 10.0), 10.0)
    leader.make_heartbeat("F", 10.5)
    leader.receive_heartbeat("F", follower.make_heartbeat("L", 10.6), 10.6)
    assert leader.support_from_until("F", follower.epoch_for("L")) == pytest.approx(10.0 + SUPPORT_FROM_S)


def test_a_late_heartbeat_does_not_shorten_support() -> None:
    """Heartbeats may be reordered and repeated."""
    leader, follower = Support(1), Support(1)
    first, second = leader.make_heartbeat("F", 10.0), leader.make_heartbeat("F", 10.2)
    for heartbeat, moment in ((second, 10.3), (first, 10.4), (second, 10.5)):
        follower.receive_heartbeat("L", heartbeat, moment)
    early, late = Heartbeat(), follower.make_heartbeat("L", 10.5)
    early.CopyFrom(late)
    early.last_received = first.number
    for heartbeat in (late, early):
        leader.receive_heartbeat("F", heartbeat, 10.6)
    assert leader.support_from_until("F", follower.epoch_for("L")) == pytest.approx(10.2 + SUPPORT_FROM_S)


def test_a_new_epoch_begins_after_support_has_expired() -> None:
    """F may have voted for another candidate in between."""
    leader, follower = Support(1), Support(1)
    exchange(leader, follower, 10.0, 10.0, 10.0)
    before = follower.epoch_for("L")
    exchange(leader, follower, 10.9, 10.9, 10.9)
    assert follower.epoch_for("L") == before
    exchange(leader, follower, 12.0, 12.0, 12.0)
    assert follower.epoch_for("L") > before
    assert leader.support_from_until("F", before) < 0
    assert follower.support_for_until("L", before) < 12.0


def test_support_in_a_withdrawn_epoch_remains_valid_until_it_expires() -> None:
    """L may still rely on it."""
    leader, follower = Support(1), Support(1)
    exchange(leader, follower, 10.0, 10.0, 10.0)
    before = follower.epoch_for("L")
    follower.withdraw("L", 10.1)
    follower.withdraw("L", 10.2)
    exchange(leader, follower, 10.5, 10.5, 10.5)
    assert follower.support_for_until("L", before) == pytest.approx(11.0)
    assert follower.support_for_until("L", follower.epoch_for("L")) == pytest.approx(11.5)
    assert leader.support_from_until("F", before) < 0


def test_support_for_a_process_ends_when_its_node_restarts() -> None:
    """Late heartbeats of the earlier process have no effect."""
    follower = Support(1)
    assert follower.receive_heartbeat("L", Support(1).make_heartbeat("F", 10.0), 10.0)
    old, restarted = follower.epoch_for("L"), Support(2)
    assert follower.receive_heartbeat("L", restarted.make_heartbeat("F", 0.0), 10.2)
    assert follower.support_for_until("L", old) < 10.2
    assert not follower.receive_heartbeat("L", Support(1).make_heartbeat("F", 10.3), 10.3)
    assert not follower.receive_heartbeat("L", restarted.make_heartbeat("F", 0.1), 10.4)


def test_a_restarted_node_does_not_rely_on_earlier_support() -> None:
    """The numbers of heartbeats start again in each generation."""
    before, follower, restarted = Support(1), Support(1), Support(2)
    follower.receive_heartbeat("L", before.make_heartbeat("F", 10.0), 10.0)
    restarted.make_heartbeat("F", 10.1)
    restarted.receive_heartbeat("F", follower.make_heartbeat("L", 10.2), 10.2)
    assert restarted.support_from_until("F", follower.epoch_for("L")) < 0


def test_the_first_heartbeat_of_a_restarted_node_counts() -> None:
    """Its numbers start again, and it may accept leadership now."""
    follower, before, restarted = Support(1), Support(1), Support(2)
    for moment in (1.0, 2.0):
        heartbeat = before.make_heartbeat("F", moment)
        heartbeat.refuses_leadership = True
        follower.receive_heartbeat("L", heartbeat, moment)
    follower.receive_heartbeat("L", restarted.make_heartbeat("F", 3.0), 3.0)
    assert follower.last_received_heartbeat("L") == 1
    assert not follower.refuses_leadership("L")


def test_a_heartbeat_of_an_earlier_session_does_not_count_for_a_new_one() -> None:
    """Messages of the session name the newest heartbeat that was received before they were made."""
    leader, follower = Support(1), Support(1)
    heartbeat = leader.make_heartbeat("F", 10.0)
    follower.receive_heartbeat("L", heartbeat, 10.0)
    assert follower.last_received_heartbeat("L") == heartbeat.number
    follower.withdraw("L", 10.1)
    assert follower.last_received_heartbeat("L") == 0
    follower.receive_heartbeat("L", heartbeat, 10.2)
    assert follower.last_received_heartbeat("L") == 0


def test_an_acknowledgement_proves_when_a_heartbeat_was_sent() -> None:
    """Only this process knows the moment, and only of its recent heartbeats."""
    leader, follower = Support(1), Support(1)
    leader.make_heartbeat("F", 9.0)
    follower.receive_heartbeat("L", leader.make_heartbeat("F", 10.0), 10.2)
    acknowledgement = follower.make_heartbeat("L", 10.3)
    assert leader.acknowledged_heartbeat_sent_at("F", acknowledgement) == 10.0
    restarted = Support(2)
    restarted.make_heartbeat("F", 10.4)
    restarted.make_heartbeat("F", 10.5)
    assert restarted.acknowledged_heartbeat_sent_at("F", acknowledgement) is None


def test_epochs_increase_over_restarts() -> None:
    """A restarted F has forgotten which leaders its replicas followed."""
    assert Support(2).epoch_for("L") > Support(1).epoch_for("L") + 1_000_000


def test_the_number_of_remembered_heartbeats_is_limited() -> None:
    """P8."""
    leader = Support(1)
    numbers = [leader.make_heartbeat("F", float(moment)).number for moment in range(SENT_HEARTBEATS_MAX + 1)]
    assert leader.heartbeat_sent_at("F", numbers[0]) is None
    assert leader.heartbeat_sent_at("F", numbers[1]) == 1.0


def test_an_acknowledgement_of_a_forgotten_heartbeat_is_no_support() -> None:
    """This node does not know any longer when it sent the heartbeat."""
    leader, follower = Support(1), Support(1)
    follower.receive_heartbeat("L", leader.make_heartbeat("F", 0.0), 0.0)
    acknowledgement = follower.make_heartbeat("L", 0.0)
    for _ in range(SENT_HEARTBEATS_MAX):
        leader.make_heartbeat("F", 0.1)
    leader.receive_heartbeat("F", acknowledgement, 0.2)
    assert leader.support_from_until("F", follower.epoch_for("L")) < 0


def test_the_newest_heartbeat_describes_the_peer() -> None:
    """Whether it refuses leadership, and whether its disk is full. An older one that arrives late has no effect."""
    follower, leader = Support(1), Support(1)
    first, second = leader.make_heartbeat("F", 1.0), leader.make_heartbeat("F", 2.0)
    second.refuses_leadership = second.disk_full = True
    for heartbeat in (second, first):
        follower.receive_heartbeat("L", heartbeat, 3.0)
    assert follower.refuses_leadership("L")
    assert follower.full_disks == {"L"}
    follower.receive_heartbeat("L", leader.make_heartbeat("F", 4.0), 4.0)
    assert not follower.refuses_leadership("L")
    assert not follower.full_disks


def test_a_connection_needs_heartbeats_in_both_directions() -> None:
    """A peer that no longer acknowledges heartbeats is not connected. At first it had no chance to."""
    node, peer = Support(1), Support(1)
    assert not node.is_connected("P", 0.0)
    node.receive_heartbeat("P", peer.make_heartbeat("N", 0.0), 0.0)
    assert node.is_connected("P", 0.1)
    peer.receive_heartbeat("N", node.make_heartbeat("P", 0.1), 0.1)
    for now in (0.2, 0.6, 1.1):
        node.receive_heartbeat("P", peer.make_heartbeat("N", now), now)
        assert node.is_alive("P", now)
        assert node.is_connected("P", now) == (now < 1.0)


def test_a_peer_is_alive_while_it_is_supported() -> None:
    """Liveness of a replica is that of its node's heartbeats."""
    follower = Support(1)
    assert not follower.is_alive("L", 0.0)
    follower.receive_heartbeat("L", Support(1).make_heartbeat("F", 1.0), 1.0)
    assert follower.is_alive("L", 1.99)
    assert not follower.is_alive("L", 2.01)


def test_no_support_is_renewed_over_a_broken_link() -> None:
    """The heartbeat is not acknowledged either, so the leader does not rely on it."""
    leader, follower = Support(1), Support(1)
    follower.receive_heartbeat("L", leader.make_heartbeat("F", 10.0), 10.0)
    follower.set_link_state("L", LinkState.WITHOUT_RAFT)
    follower.receive_heartbeat("L", leader.make_heartbeat("F", 10.5), 10.5)
    leader.receive_heartbeat("F", follower.make_heartbeat("L", 10.6), 10.6)
    epoch = follower.epoch_for("L")
    assert follower.support_for_until("L", epoch) == pytest.approx(10.0 + SUPPORT_S)
    assert leader.support_from_until("F", epoch) == pytest.approx(10.0 + SUPPORT_FROM_S)


@pytest.mark.parametrize(("of_leader", "of_follower"), [(3.0, 1.0), (1.0, 3.0), (3.0, 3.0)])
def test_a_timeout_factor_lengthens_support_but_no_lease(of_leader: float, of_follower: float) -> None:
    """The follower may have a lower factor, or restart with one."""
    leader, follower = Support(1, of_leader), Support(1, of_follower)
    follower.receive_heartbeat("L", leader.make_heartbeat("F", 10.0), 10.0)
    leader.receive_heartbeat("F", follower.make_heartbeat("L", 10.1), 10.1)
    epoch = follower.epoch_for("L")
    assert follower.support_for_until("L", epoch) == pytest.approx(10.0 + of_follower * SUPPORT_S)
    assert leader.support_from_until("F", epoch) == pytest.approx(10.0 + SUPPORT_FROM_S)
