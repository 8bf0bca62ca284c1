"""ReadIndex (section 6.4), commands and log time."""

from support.raft_replica import FIVE, Harness, entry, harness, initial_configuration

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import RaftMessage
from ringhold.node.state.raft.log import decode_entry
from ringhold.node.state.raft.messages import APPEND, APPEND_RESPONSE, CONFIRM_LEADER, CONFIRM_LEADER_RESPONSE
from ringhold.node.state.raft.replica import TIME_ENTRY_INTERVAL_S


def leader_with_read() -> Harness:
    """A leader of five without a lease, and a pending read."""
    leader = harness(configuration=FIVE, use_leases=False)
    leader.become_leader()
    leader.carry_out(leader.replica.read_index("first", leader.now))
    return leader


def sent_rounds(leader: Harness) -> list[int]:
    return [message.round for message in leader.take_sent_to("n2") if message.kind == CONFIRM_LEADER]


def test_a_read_is_confirmed_by_a_majority() -> None:
    """Section 6.4, step 3. A repeated response counts once."""
    leader = leader_with_read()
    assert sent_rounds(leader) == [1]
    leader.receive("n2", CONFIRM_LEADER_RESPONSE, round=1)
    leader.receive("n2", CONFIRM_LEADER_RESPONSE, round=1)
    assert leader.confirmed_reads == []
    leader.receive("n3", CONFIRM_LEADER_RESPONSE, round=1)
    assert leader.confirmed_reads == ["first"]


def test_a_read_waits_for_a_round_that_begins_after_it() -> None:
    """The responses to the round in flight may be older than the read."""
    leader = leader_with_read()
    leader.carry_out(leader.replica.read_index("second", leader.now))
    assert sent_rounds(leader) == [1]
    for node in ("n2", "n3"):
        leader.receive(node, CONFIRM_LEADER_RESPONSE, round=1)
    assert leader.confirmed_reads == ["first"]
    assert sent_rounds(leader) == [2]
    for node in ("n2", "n3"):
        leader.receive(node, CONFIRM_LEADER_RESPONSE, round=1)
    assert leader.confirmed_reads == ["first"]
    for node in ("n2", "n3"):
        leader.receive(node, CONFIRM_LEADER_RESPONSE, round=2)
    assert leader.confirmed_reads == ["first", "second"]


def test_a_response_of_an_earlier_term_confirms_no_read() -> None:
    """Section 6.4: rounds are numbered within a term."""
    leader = harness([1], configuration=FIVE, use_leases=False)
    leader.become_leader()
    leader.carry_out(leader.replica.read_index("read", leader.now))
    for node in ("n2", "n3"):
        leader.receive(node, CONFIRM_LEADER_RESPONSE, term=1, round=1)
    assert leader.confirmed_reads == []


def test_a_read_waits_until_the_first_entry_of_the_term_is_applied() -> None:
    """Section 6.4, step 1: before that, a new leader does not know which entries are committed."""
    for leases in [True, False]:
        leader = harness([1, 1], use_leases=leases)
        leader.win_election()
        leader.receive_heartbeat("n2")
        leader.step("n2", APPEND_RESPONSE, index=2, support_epoch=1)
        leader.carry_out(leader.replica.read_index("read", leader.now))
        assert not leader.replica.has_read_lease(leader.now)
        assert (leader.confirmed_reads, sent_rounds(leader)) == ([], [])
        leader.receive("n2", APPEND_RESPONSE, index=3, support_epoch=1)
        assert (leader.replica.commit_index, leader.replica.has_read_lease(leader.now)) == (3, False)
        assert leader.confirmed_reads == []
        leader.persist_and_apply()
        assert leader.replica.has_read_lease(leader.now) is leases
        assert leader.confirmed_reads == ["read"] * leases
        assert sent_rounds(leader) == [1] * (not leases)


def test_a_round_without_responses_is_repeated() -> None:
    """Responses to both messages count."""
    leader = leader_with_read()
    leader.receive("n2", CONFIRM_LEADER_RESPONSE, round=1)
    leader.take_sent_to("n2")
    leader.pass_time(0.25)
    assert sent_rounds(leader) == [1]
    leader.receive("n4", CONFIRM_LEADER_RESPONSE, round=1)
    assert leader.confirmed_reads == ["first"]


def test_reads_are_rejected_when_the_leader_steps_down() -> None:
    """Each read is returned once."""
    leader = leader_with_read()
    leader.carry_out(leader.replica.read_index("second", leader.now))
    leader.step("n3", APPEND, term=5)
    leader.carry_out(leader.replica.read_index("third", leader.now))
    assert (leader.confirmed_reads, leader.rejected_reads) == ([], ["first", "second", "third"])


def test_a_follower_syncs_its_term_before_it_confirms_the_leader() -> None:
    """Figure 2: a confirmation is a response in a term."""
    follower = harness(term=1)
    follower.receive("n2", CONFIRM_LEADER, term=2, round=4)
    writes = follower.write()
    assert follower.sent == []
    assert writes is not None
    follower.persist(writes)
    assert [(message.kind, message.round) for message in follower.take_sent_to("n2")] == [(CONFIRM_LEADER_RESPONSE, 4)]


def test_queued_commands_share_an_entry_within_limits() -> None:
    """P8: the others wait for the next entries, in their order. A larger command has its own entry."""
    for weights, sizes, expected in [
        ([1, 1, 1, 1], [1, 1, 1, 1], ["abcd"]),
        ([1, 1, 3, 5], [1, 1, 1, 1], ["ab", "c", "d"]),
        ([1, 1, 1, 1], [10, 10, 25, 5], ["ab", "cd"]),
        ([1, 1, 1, 1], [99, 10, 10, 10], ["a", "bcd"]),
    ]:
        alone = harness(configuration=initial_configuration(["n1"]))
        alone.become_leader()
        for name, weight, size in zip("abcd", weights, sizes, strict=True):
            alone.replica.propose(name.encode() * size, name, weight)
        entries = []
        for _ in expected:
            writes = alone.carry_out(alone.replica.write(alone.now, 4, 30))
            assert writes is not None
            entries += ["".join(chr(each[0]) for each in entry.content.commands) for entry in writes.entries]
            alone.persist(writes)
        assert entries == expected
        assert alone.persist_and_apply() == ["a", "b", "c", "d"]


def test_entries_are_applied_after_they_are_committed_and_stored() -> None:
    """P1: the rows are never ahead of the stored log."""
    leader = harness(configuration=FIVE)
    leader.become_leader()
    leader.replica.propose(b"x", "x")
    writes = leader.write()
    assert leader.replica.take_committed() == []
    assert writes is not None
    follower = harness()
    follower.receive("n2", APPEND, term=1, commit=1, entries=[entry(1, 1).encoded])
    assert (follower.replica.commit_index, follower.replica.take_committed()) == (1, [])
    follower.write()
    assert len(follower.replica.take_committed()) == 1


def test_only_commands_that_were_not_appended_are_rejected() -> None:
    """P3: the outcome of an appended command is unknown when the leader steps down."""
    leader = harness()
    leader.become_leader()
    for name in ("first", "second"):
        leader.replica.propose(b"x", name)
        leader.persist_and_apply()
    leader.replica.propose(b"y", "open")
    leader.step("n3", APPEND, term=5, index=1, log_term=1, entries=[entry(2, 5).encoded])
    assert (leader.rejected_commands, leader.unknown_commands) == (["open"], ["first", "second"])
    leader.step("n3", APPEND, term=5, index=2, log_term=5, commit=2)
    assert leader.persist_and_apply() == []


def test_log_time_advances_only_while_there_is_a_leader() -> None:
    """It starts at the newest log time in the log, never decreases, and is never 0."""
    alone = harness([1, 1], configuration=initial_configuration(["n1"]))
    replica = alone.replica
    assert replica.log_time_ms(alone.now) == replica.log_time_ms(alone.now + 50) == 2
    replica.campaign(alone.now)
    alone.persist_and_apply()
    assert replica.log_time_ms(alone.now + 0.5) == 502
    alone.now += 0.5
    replica.stop(alone.now)
    assert replica.log_time_ms(alone.now + 50) == 502
    assert harness().replica.log_time_ms(0.0) == 1


def test_a_leader_with_a_lease_proves_how_old_the_applied_rows_are() -> None:
    """For stale reads. Another leader may not know the newest commit index."""
    for without_lease, as_of in ((False, 999.5), (True, None)):
        follower = harness([1, 1])
        message = RaftMessage(kind=APPEND, term=1, index=2, log_term=1, commit=2, without_lease=without_lease)
        follower.carry_out(follower.replica.step("n2", message, follower.now, sent_after=999.5))
        assert follower.replica.staleness_bound.as_of(1) is None
        assert follower.replica.staleness_bound.as_of(2) == as_of


def test_a_configuration_change_has_four_conditions() -> None:
    """Section 4.1: a commit in this term, one voter, the expected configuration, no uncommitted change."""
    leader = harness()
    four, without = initial_configuration(["n1", "n2", "n3", "n4"]), initial_configuration(["n1", "n2"])
    leader.win_election()
    assert not leader.propose_configuration(four, 0)
    leader.step("n2", APPEND_RESPONSE, index=1, support_epoch=1)
    assert not leader.propose_configuration(FIVE, 0)
    assert not leader.propose_configuration(four, 1)
    assert leader.propose_configuration(four, 0)
    assert not leader.propose_configuration(without, 2)
    leader.persist_and_apply()
    for node in ("n2", "n3"):
        leader.step(node, APPEND_RESPONSE, index=2, support_epoch=1)
    assert leader.propose_configuration(initial_configuration(["n1", "n2", "n4"]), 2)


def test_a_leader_of_an_idle_group_appends_its_log_time() -> None:
    """Otherwise the log time of its successor could be days behind."""
    leader = harness()
    leader.now += TIME_ENTRY_INTERVAL_S
    leader.become_leader()
    for _ in range(3):
        leader.now += TIME_ENTRY_INTERVAL_S / 2
        leader.receive_heartbeat("n2")
        leader.pass_time(0.0)
    (encoded,) = [each for message in leader.take_sent_to("n2") for each in message.entries]
    assert decode_entry(2, encoded).content.log_time_ms >= TIME_ENTRY_INTERVAL_S * 1000
