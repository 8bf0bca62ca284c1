"""Bugs that the simulator has found in the product, each as a small test."""

import asyncio
import random
from collections.abc import Sequence

import pytest
from simulation.world.clocks import SimulatedClock
from simulation.world.loop import simulate, wait_until
from support.events import ignore
from support.memory_engine import MemoryEngine
from support.raft_replica import initial_configuration
from support.ring_nodes import with_node

from ringhold.api.client._core.retry_state import MutationRetryState
from ringhold.api.errors import InvalidRequest, TimedOut
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat, RaftMessage
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState, HardState, ReplicaRecord
from ringhold.node.base.runtime.supervisor import Supervisor
from ringhold.node.cluster.membership.formation import CreateCluster, FormationState, decide, hash_of_seeds
from ringhold.node.cluster.replication.pending import AnchorOutOfRange, Applied
from ringhold.node.cluster.replication.raft_storage import load_replica
from ringhold.node.cluster.replication.replication import NodeProcess, Replication
from ringhold.node.control.rebalance.node_admission import NodeAdmission
from ringhold.node.control.rebalance.topology_changes import TopologyChanges, run_inline
from ringhold.node.requests.query.leader.local_query import LocalQueries
from ringhold.node.requests.router.router import check_anchor
from ringhold.node.state.own_records.topology_store import TopologyStore
from ringhold.node.state.raft.messages import (
    APPEND,
    APPEND_RESPONSE,
    CONFIRM_LEADER,
    PRE_VOTE_RESPONSE,
    TIMEOUT_NOW,
    VOTE,
    VOTE_RESPONSE,
)
from ringhold.node.state.raft.replica import Replica
from ringhold.node.state.raft.support import SUPPORT_S, Support
from ringhold.node.state.statemachine.encoding import Verdict, encode_outcome
from ringhold.node.state.statemachine.operations import Command
from ringhold.node.state.statemachine.query_spec import (
    PageLimits,
    QuerySpec,
    Source,
)
from ringhold.node.state.statemachine.topology import encode_change
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.replica_records import HEALTHY
from ringhold.ring.changes import TopologyChange
from ringhold.ring.node import NodeDescriptor
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import FEATURE_LEVEL, SYSTEM_GROUP, NodeRecord, NodeState

SEEDS = ("a:2", "b:2")


def empty(name: str, expect: int) -> FormationState:
    return FormationState(
        node=NodeDescriptor(f"id-{name}", name, f"{name}:1", f"{name}:2", host=name, zone="", weight=1),
        cluster="simulation",
        cluster_id="",
        epoch=0,
        bootstrap_expect=expect,
        partitions=8,
        replication_factor=3,
        seeds=hash_of_seeds(SEEDS),
        feature_level_max=FEATURE_LEVEL,
    )


def ignore_event(event: str, /, **figures: object) -> None:
    """Discards log events."""


def test_a_joining_node_does_not_block_the_bootstrap() -> None:
    """A node without --bootstrap-expect that gossip knows before the bootstrap neither takes part nor blocks it."""
    founders = {"a:2": empty("a", 2), "b:2": empty("b", 2)}
    decision = decide(founders["a:2"], SEEDS, {**founders, "c:2": empty("c", 0)})
    assert isinstance(decision, CreateCluster)
    assert [state.node.name for state in decision.nodes] == ["a", "b"]


def test_an_expired_anchor_of_the_client_is_a_timeout() -> None:
    """If the client chose the anchor, an expired anchor becomes a timeout, not an invalid request."""
    fate = MutationRetryState(b"id", b"k")
    fate.anchor = 1
    refused = InvalidRequest("REQUEST_EXPIRED", "too old", {"log_time_ms": "400000"})
    assert fate.record_error(refused) is None
    assert isinstance(fate.deadline_error(), TimedOut)


def test_a_request_that_expired_in_the_log_is_refused() -> None:
    """A request that expired in the log is refused like one that expired before it, so its outcome stays unknown."""
    expired = encode_outcome(Verdict.EXPIRED, 400_000)
    stored = encode_outcome(Verdict.APPLIED, 400_000)
    asked = Command(b"id", 1)
    with pytest.raises(AnchorOutOfRange):
        check_anchor(Applied(expired, 1, 400_000), asked)
    check_anchor(Applied(stored, 1, 400_000), asked)
    check_anchor(Applied(stored, 1, 1_000), asked)
    check_anchor(Applied(expired, 1, 400_000), Command(b"id", 1, is_resolve=True))


class NoPeers:
    """The network of a cluster with a single node."""

    def post(self, peer_id: str, message: RaftMessage) -> None:
        raise AssertionError("there is no other node")

    def send_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        raise AssertionError("there is no other node")

    def connected(self, peer_id: str) -> bool:
        return False


def test_a_committed_admission_is_published_after_a_restart() -> None:
    """A topology change that was committed before the leader crashed is published after the restart."""

    async def scenario() -> int:
        engine, clock = MemoryEngine(), SimulatedClock(asyncio.get_running_loop().time, random.Random(1))
        topology = initial_topology("c", "id", 8, 1, [empty("a", 1).node])
        store = TopologyStore(node_id="id-a", engine=engine, publish=ignore)
        await store.adopt(topology)
        replication = Replication(
            process=NodeProcess("id-a", 1),
            engine=engine,
            clock=clock,
            rng=random.Random(1),
            transport=NoPeers(),
            publish=ignore,
        )
        replication.replica_set.open(SYSTEM_GROUP)
        running = asyncio.ensure_future(replication.write_loop.run())
        await wait_until(lambda: replication.groups.has_read_lease(SYSTEM_GROUP))
        joining = NodeRecord.of(empty("b", 0).node, NodeState.JOINING)
        command = encode_change(TopologyChange.between(store.topology, with_node(store.topology, joining)))
        await replication.proposals.propose(SYSTEM_GROUP, command, replication.groups.log_time_ms(SYSTEM_GROUP))
        assert store.topology.epoch == 1
        admission = NodeAdmission(
            placement_collector=None,  # no node is replaced
            topology_changes=TopologyChanges(
                groups=replication.groups, proposals=replication.proposals, store=store, run_in_thread=run_inline
            ),
            feature_levels=None,  # no member is new
            members=tuple,
            clock=clock,
            log=ignore_event,
            warn=ignore_event,
            replace_after_s=0.0,
            standalone_name=None,
        )
        admitting = asyncio.ensure_future(admission.run())
        admission.wake()
        await wait_until(lambda: store.topology.epoch == 2, 10)
        for task in (running, admitting):
            task.cancel()
        return store.topology.epoch

    assert simulate(scenario()) == 2


SUPPORTED_S = 0.9
"""Within the duration of support."""


def voter(node_id: str, support: Support, engine: MemoryEngine) -> Replica[str]:
    """A replica in term 3 of a group of a, b and c."""
    state = GroupState(configuration=initial_configuration(["a", "b", "c"]).encode(), applied_index=0)
    batch = WriteBatch()
    batch.put(keyspace.vote_key(1), add_checksum(HardState(term=3).SerializeToString()))
    engine.write(batch)
    found = load_replica(engine, 1, ReplicaRecord(status=HEALTHY), state)
    return Replica(group=1, node_id=node_id, recovered=found, support=support, rng=random.Random(1), may_vote_from=0.0)


def test_a_delayed_response_does_not_end_support() -> None:
    """A follower that supports its leader ignores the later term of a delayed response to its own pre-vote."""
    support = Support(1)
    follower = voter("b", support, MemoryEngine())
    support.receive_heartbeat("a", Heartbeat(generation=1, number=1), 10.0)
    follower.step("a", RaftMessage(kind=APPEND, group=1, term=4), 10.0)
    late = RaftMessage(kind=PRE_VOTE_RESPONSE, group=1, term=5, rejected=True)
    follower.step("c", late, 10.0 + SUPPORTED_S)
    assert (follower.term, follower.leader) == (4, "a")
    vote = RaftMessage(kind=VOTE, group=1, term=5, index=9, log_term=4)
    follower.step("c", vote, 10.0 + SUPPORTED_S)
    assert (follower.term, follower.leader) == (4, "a")
    follower.step("c", late, 10.0 + SUPPORT_S)
    assert (follower.term, follower.leader) == (5, None)


def test_a_response_to_an_earlier_term_is_ignored() -> None:
    """A response to a message of an earlier term must not acknowledge the leader nor report a log conflict."""
    follower = voter("b", Support(1), MemoryEngine())
    follower.step("a", RaftMessage(kind=APPEND, group=1, term=2, index=7, log_term=2), 10.0)
    follower.step("a", RaftMessage(kind=CONFIRM_LEADER, group=1, term=2, round=1), 10.0)
    ready = follower.write(10.0, 1, 1)
    assert ready is not None
    answers = [outbound.message for outbound in ready.messages]
    assert [(answer.kind, answer.term, answer.support_epoch) for answer in answers] == [(VOTE_RESPONSE, 3, 0)] * 2


def test_a_failed_leadership_transfer_ends_the_term() -> None:
    """A leader that has sent TimeoutNow can't renew its lease in this term, so it steps down if the transfer fails."""
    leader = voter("a", Support(1), MemoryEngine())
    leader.campaign(10.0)
    leader.step("b", RaftMessage(kind=PRE_VOTE_RESPONSE, group=1, term=4), 10.0)
    persist(leader, 10.0)
    leader.step("b", RaftMessage(kind=VOTE_RESPONSE, group=1, term=4), 10.0)
    persist(leader, 10.0)
    leader.transfer_leadership("b", 10.1)
    ready = leader.step("b", RaftMessage(kind=APPEND_RESPONSE, group=1, term=4, index=1, support_epoch=1), 10.2)
    assert ready is not None
    assert [outbound.target for outbound in ready.messages if outbound.message.kind == TIMEOUT_NOW] == ["b"]
    leader.tick(10.6)  # the commit at 10.2 has restarted the timeout
    assert leader.is_leader
    leader.tick(10.7)
    assert not leader.is_leader


def persist(replica: Replica[str], now: float) -> None:
    ready = replica.write(now, 1, 1)
    assert ready is not None
    assert ready.writes is not None
    replica.persisted(ready.writes, now)


def test_a_node_without_replicas_refuses_a_stale_query() -> None:
    """The response lists the groups that the node has no replica of."""

    async def scenario() -> Sequence[int]:
        clock = SimulatedClock(asyncio.get_running_loop().time, random.Random(1))
        replication = Replication(
            process=NodeProcess("n4", 1),
            engine=MemoryEngine(),
            clock=clock,
            rng=random.Random(1),
            transport=NoPeers(),
            publish=ignore,
        )
        spec = QuerySpec(
            source=Source(index="city", bounds=keyspace.range_bounds(None, None)),
            limits=PageLimits(matches_max=1, bytes_max=1_000),
        )
        queries = LocalQueries(
            groups=replication.groups, replica_set=replication.replica_set, supervisor=Supervisor(ignore)
        )
        return (await queries.query_stale([1, 2], spec)).refused

    assert simulate(scenario()) == [1, 2]
