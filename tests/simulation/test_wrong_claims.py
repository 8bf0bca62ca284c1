"""A member with a bug makes wrong claims about the disk and the replicas of another node, which keeps both (P11)."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from functools import partial

import pytest
from simulation.workloads.workload import WorkloadSettings
from simulation.world.loop import holds_within
from simulation.world.machines import PARTITIONS
from simulation.world.simulator import Simulator, run_scenario

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import MembershipReply, RaftMessage
from ringhold.gossip.core.member import MemberUpdate
from ringhold.node.node import LEADER_WAIT_S_MAX, RunningNode
from ringhold.node.state.raft.messages import SNAPSHOT_OFFER
from ringhold.node.state.raft.validation import InvalidMessage

pytestmark = pytest.mark.long


def claim_higher_position(faulty: RunningNode, node_id: str) -> None:
    positions = faulty.membership.reported_positions._by_node
    positions[node_id] = replace(positions[node_id], position=positions[node_id].position._replace(sequence=10**9))


def claim_later_generation(faulty: RunningNode, node_id: str) -> None:
    member = faulty.membership.gossip.member(node_id)
    assert member is not None
    faulty.membership.gossip._core._table.put(MemberUpdate(replace(member, generation=member.generation + 5)))


def claim_copy(faulty: RunningNode, node_id: str) -> None:
    member = faulty.membership.gossip.member(node_id)
    assert member is not None
    copy = replace(member, generation=member.generation + 1, node=replace(member.node, http_address="copy:50052"))
    faulty.membership.gossip._core._table.put(MemberUpdate(copy))


async def run_with_claim(claim: Callable[[RunningNode, str], None], simulator: Simulator) -> None:
    """The claim is in the memory of the member, which repeats it until it restarts. The other node restarts before."""
    faulty, _, healthy = simulator.machines
    for machine in simulator.machines:
        machine.boot()
    await simulator.wait_until_healthy()
    settings = WorkloadSettings(0.3, 10.0, may_fail=True)
    await simulator.run_workload(settings, 1.0)
    assert faulty.node is not None
    claim(faulty.node, healthy.node_id)
    for machine in (healthy, faulty):
        await simulator.run_workload(settings, 4.0)
        assert await holds_within(LEADER_WAIT_S_MAX, lambda: healthy.is_ready)
        machine.crash(1.0, silently=False)
        machine.boot()
    await simulator.wait_until_healthy()
    await simulator.read_all()


@pytest.mark.exhaustive
@pytest.mark.parametrize("claim", [claim_higher_position, claim_later_generation, claim_copy])
def test_a_wrong_claim_stops_no_node(claim: Callable[[RunningNode, str], None]) -> None:
    """Nor does it keep the node from starting again, or lose a write. The ordinary seeds show that true claims do."""
    result = run_scenario(partial(run_with_claim, claim), 0, stops_at_violation=True)
    assert not result.violations, result.describe()


async def offer_snapshot_of_unknown_group(simulator: Simulator) -> None:
    for machine in simulator.machines:
        machine.boot()
    await simulator.wait_until_healthy()
    faulty, _, healthy = simulator.machines
    assert healthy.node is not None
    offer = RaftMessage(kind=SNAPSHOT_OFFER, group=PARTITIONS + 1, term=1, target_replica=5, commit=5)
    with pytest.raises(InvalidMessage, match="there is no group 9"):
        healthy.node.replication.inbox.receive(faulty.node_id, [offer], 0)
    await simulator.read_all()


def test_no_replica_is_created_for_a_group_that_does_not_exist() -> None:
    """Its node would stop when it looks for the group in the topology, also after each restart."""
    result = run_scenario(offer_snapshot_of_unknown_group, 0)
    assert not result.violations, result.describe()


async def report_removal(simulator: Simulator) -> None:
    for machine in simulator.machines:
        machine.boot()
    await simulator.wait_until_healthy()
    faulty, _, healthy = simulator.machines
    assert faulty.node is not None
    assert healthy.node is not None
    assert healthy.process is not None
    wrong, asked = MembershipReply(is_removed=True), []
    faulty.node.rebalancing.placements.check_membership = lambda request: asked.append(request) or wrong
    await healthy.process.run(asyncio.ensure_future, healthy.node.rebalancing.replica_gc._query_membership(1))
    assert asked
    assert healthy.node.groups.has_replica(1)
    await simulator.read_all()


def test_a_wrong_flag_in_a_reply_destroys_no_replica() -> None:
    """A removal counts only with the index of a configuration that is newer than the replica."""
    result = run_scenario(report_removal, 0)
    assert not result.violations, result.describe()
