"""A node of the cluster sends any Raft message in the name of replicas that are on other nodes (P11)."""

import random
from contextlib import suppress

import pytest
from simulation.workloads.workload import WorkloadSettings
from simulation.world.simulator import Simulator, run_scenario
from simulation.world.transport import SimulatedTransport

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import RaftFrame, RaftMessage
from ringhold.node.node import RunningNode
from ringhold.node.state.raft.messages import KINDS
from ringhold.node.state.raft.validation import InvalidMessage

pytestmark = pytest.mark.long

NUMBERS = ("term", "target_replica", "index", "log_term", "commit", "hint", "replicated_index", "loss_generation")
FORGED = "message forged"


def forged(original: RaftMessage, rng: random.Random) -> RaftMessage:
    """A message from the same replica, of any kind and with some higher numbers."""
    message = RaftMessage.FromString(original.SerializeToString())
    message.kind = rng.choice(sorted(KINDS))  # type: ignore[assignment]
    message.transfer, message.rejected = rng.random() < 0.5, rng.random() < 0.5
    for name in rng.sample(NUMBERS, rng.randrange(4)):
        setattr(message, name, getattr(message, name) + rng.choice((1, 2, 1_000, 2**62)))
    return message


def deliver(node: RunningNode, impostor: str, message: RaftMessage) -> None:
    with suppress(InvalidMessage):  # the impostor would connect again
        node.replication.inbox.receive(impostor, [message], 0)


async def run_with_impostors(simulator: Simulator) -> None:
    """Four nodes: each group has one without a replica, which follows every message with a forged one."""
    machines, network, peer_network = simulator.machines, simulator.network, simulator._peer_network
    machines.append(simulator.new_machine(""))
    for machine in machines:
        machine.boot()
    await simulator.wait_until_healthy()
    check_frame, by_id = peer_network.on_raft_frame, {machine.node_id: machine for machine in machines}

    def forge(sender: SimulatedTransport, peer_id: str, frame: RaftFrame) -> None:
        check_frame(sender, peer_id, frame)
        node, process = by_id[peer_id].node, by_id[peer_id].process
        assert node is not None
        assert process is not None
        for message in frame.messages:
            (impostor,) = by_id.keys() - node.topology_store.topology.targets_of(message.group)
            simulator.trace.count(FORGED)
            network.after(
                network.delay_s(), network.run_in, process, deliver, node, impostor, forged(message, network.rng)
            )

    settings = WorkloadSettings(0.12, 10.0, may_fail=False)
    await simulator.run_workload(settings, 1.0)  # until all replicas have applied the last move
    peer_network.on_raft_frame = forge
    await simulator.run_workload(settings, 5.0)
    peer_network.on_raft_frame = check_frame
    for machine in machines:
        machine.crash(1.0, silently=False)
        machine.boot()
    await simulator.wait_until_healthy()
    await simulator.read_all()


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.exhaustive) for seed in range(1, 10))])
def test_an_impostor_changes_nothing(seed: int) -> None:
    """No request fails, no write is lost, and all nodes keep running and can restart."""
    result = run_scenario(run_with_impostors, seed, stops_at_violation=True)
    assert not result.violations, result.describe()
    assert result.counts[FORGED] > 500
