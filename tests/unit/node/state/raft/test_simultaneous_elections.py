"""Two replicas that lose their leader at the same moment elect one of them without a split vote."""

import random
from math import inf

import pytest
from support.raft_replica import Harness, initial_configuration

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import HardState
from ringhold.node.state.raft.log import Log
from ringhold.node.state.raft.messages import Outbound
from ringhold.node.state.raft.replica import ELECTION_TIMEOUT_S, Replica
from ringhold.node.state.raft.states import RecoveredReplica, ReplicaRole
from ringhold.node.state.raft.support import SUPPORT_S, Support

VOTERS = ("dead", "first", "second")
TICK_S = 0.05
EXPIRED_S = 10.0


def make_candidate(node_id: str, seed: int) -> Harness:
    """A voter with an empty log. Its leader has been silent for a long time."""
    log = Log(terms=[(0, 0)], last_index=0, tail=(), read_entries=lambda *_: [])
    replica: Replica[str] = Replica(
        group=1,
        node_id=node_id,
        recovered=RecoveredReplica(0, HardState(), 0, 0, log, [(0, initial_configuration(VOTERS))]),
        support=Support(1),
        rng=random.Random(f"{node_id} {seed}"),
        may_vote_from=0.0,
    )
    return Harness(replica, EXPIRED_S)


def take_sent(candidate: Harness) -> list[Outbound]:
    """Stores and syncs everything; the messages that were sent since the last call."""
    if (writes := candidate.write()) is not None:
        candidate.persist(writes)
    sent, candidate.sent = candidate.sent, []
    return sent


def exchange(candidates: dict[str, Harness]) -> None:
    """Both replicas send, then both receive, so that their messages cross."""
    sent = [(node, *outbound) for node, each in candidates.items() for outbound in take_sent(each)]
    for source, target, message in sent:
        if target in candidates:
            receiver = candidates[target]
            receiver.carry_out(receiver.replica.step(source, message, receiver.now))


def test_the_preferred_of_two_simultaneous_candidates_wins() -> None:
    """For any jitter, and although their messages cross."""
    for seed in range(20):
        candidates = {node: make_candidate(node, seed) for node in VOTERS[1:]}
        for each in candidates.values():
            each.campaign()
        for _ in range(4):
            exchange(candidates)
            for each in candidates.values():
                each.now += TICK_S
        assert [each.replica.is_leader for each in candidates.values()] == [True, False]
        assert candidates["first"].replica.term == 1


def test_a_replica_that_grants_a_pre_vote_postpones_its_campaign() -> None:
    """So the candidate has time to sync its vote."""
    for seed in range(20):
        candidates = {node: make_candidate(node, seed) for node in VOTERS[1:]}
        candidates["second"].campaign()
        exchange(candidates)
        while candidates["first"].now < EXPIRED_S + 0.9 * ELECTION_TIMEOUT_S:
            candidates["first"].pass_time(TICK_S)
        assert candidates["first"].replica.role is ReplicaRole.FOLLOWER
        candidates["second"].now = candidates["first"].now
        for _ in range(4):
            exchange(candidates)
        assert [each.replica.is_leader for each in candidates.values()] == [False, True]


def test_the_election_timeout_begins_when_the_requests_are_sent() -> None:
    """A slow sync delays the requests, and must not use up the timeout."""
    for seed in range(20):
        candidate, voter = make_candidate("first", seed), make_candidate("second", seed)
        candidate.campaign()
        exchange({"first": candidate, "second": voter})
        for _, pre_vote in take_sent(voter):
            candidate.carry_out(candidate.replica.step("second", pre_vote, EXPIRED_S))
        writes = candidate.write()
        assert writes is not None
        for _ in range(3):
            candidate.pass_time(ELECTION_TIMEOUT_S)
        candidate.persist(writes)
        candidate.pass_time(0.9 * ELECTION_TIMEOUT_S)
        role_before = candidate.replica.role
        candidate.pass_time(1.2 * ELECTION_TIMEOUT_S)
        assert (role_before, candidate.replica.role) == (ReplicaRole.CANDIDATE, ReplicaRole.PRE_CANDIDATE)


def elect_until(role: ReplicaRole, pair: dict[str, Harness]) -> None:
    pair["first"].campaign()
    for _ in range(2 if role is ReplicaRole.CANDIDATE else 4):
        exchange(pair)
    assert pair["first"].replica.role is role


@pytest.mark.parametrize("is_busy", [False, True])
def test_busy_nodes_wait_for_a_late_vote(is_busy: bool) -> None:
    """On nodes that lack CPU every vote is late, so another election would fail in the same way."""
    pair = {node: make_candidate(node, 0) for node in VOTERS[1:]}
    for each in pair.values():
        each.replica.support.writers_delayed_until = inf if is_busy else -inf
    elect_until(ReplicaRole.CANDIDATE, pair)
    exchange(pair)
    for each in pair.values():
        each.pass_time(2.5 * ELECTION_TIMEOUT_S)
    assert (pair["second"].replica.role is ReplicaRole.FOLLOWER) is is_busy
    exchange(pair)
    assert pair["first"].replica.is_leader is is_busy


@pytest.mark.parametrize(
    ("state", "waited", "leads"),
    [("slow", 2.5, True), ("slow", 3.5, False), ("silent", 1.5, False), ("stalled", 1.5, False)],
)
def test_a_new_leader_waits_longer_only_for_slow_voters(state: str, waited: float, leads: bool) -> None:
    pair = {node: make_candidate(node, 0) for node in VOTERS[1:]}
    leader, voter = pair.values()
    elect_until(ReplicaRole.LEADER, pair)
    voter.replica.support.is_disk_stalled = state == "stalled"
    while leader.now < EXPIRED_S + waited * SUPPORT_S:
        if state != "silent":
            heartbeat = voter.replica.support.make_heartbeat("first", leader.now)
            leader.replica.support.receive_heartbeat("second", heartbeat, leader.now)
        leader.pass_time(TICK_S)
    assert leader.replica.is_leader is leads
