"""Members on full disks get no entries while a majority can do without them."""

from support.raft_replica import Harness, harness

from ringhold.node.state.raft.messages import APPEND_RESPONSE


def leader_with_full_disks(*full: str) -> Harness:
    """The leader n1. Both followers are up to date. Their heartbeats say which disks are full."""
    leader = harness()
    leader.become_leader()
    for node in ("n2", "n3"):
        leader.receive_heartbeat(node)
        leader.step(node, APPEND_RESPONSE, index=leader.replica.log.last_index, support_epoch=1)
    report_full_disks(leader, *full)
    return leader


def report_full_disks(leader: Harness, *full: str) -> None:
    leader.support.full_disks = set(full)
    leader.pass_time(0.05)
    leader.sent.clear()


def propose(leader: Harness) -> dict[str, int]:
    """Append a command. Returns how many entries each follower gets."""
    leader.replica.propose(b"x", "x")
    leader.persist_and_apply()
    return {node: sum(len(each.entries) for each in leader.take_sent_to(node)) for node in ("n2", "n3")}


def test_a_member_on_a_full_disk_gets_no_entries() -> None:
    """The others commit without it. It gets what it lacks when its disk has space."""
    leader = leader_with_full_disks("n3")
    assert leader.replica.has_quorum_with_disk_space(leader.now)
    for _ in range(3):
        assert propose(leader) == {"n2": 1, "n3": 0}
        leader.step("n2", APPEND_RESPONSE, index=leader.replica.log.last_index, support_epoch=1)
        assert leader.replica.commit_index == leader.replica.log.last_index
    report_full_disks(leader)
    assert propose(leader) == {"n2": 1, "n3": 4}


def test_members_on_full_disks_get_entries_if_a_majority_needs_them() -> None:
    """Otherwise nothing could be deleted."""
    leader = leader_with_full_disks("n2", "n3")
    assert not leader.replica.has_quorum_with_disk_space(leader.now)
    assert propose(leader) == {"n2": 1, "n3": 1}


def test_a_member_that_does_not_acknowledge_entries_is_not_counted() -> None:
    """The disk of n2 has space but hangs, so nothing could be committed without n3."""
    leader = leader_with_full_disks("n3")
    for _ in range(100):
        propose(leader)
    assert not leader.replica.has_quorum_with_disk_space(leader.now)
    report_full_disks(leader, "n3")
    assert propose(leader)["n3"] > 0
