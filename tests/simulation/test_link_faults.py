"""One node has half-broken links. `python -m simulation links` runs all faults with more seeds."""

import asyncio
from itertools import groupby

import pytest
from simulation.world.link_faults import LinkFault, run_link_fault
from simulation.world.scripted import KEYS, ScriptedCluster, run_script
from simulation.world.simulator import HOLD_DOWN_S_MAX
from support.virtual_time import pass_time

from ringhold.node.cluster.peers.links import HOLD_DOWN_S_MIN

pytestmark = pytest.mark.long

SAMPLE_S = 0.05


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("fault", "seed"),
    [
        pytest.param(LinkFault("gRPC", "both ways"), 0, marks=pytest.mark.exhaustive),
        pytest.param(LinkFault("WebSocket", "both ways"), 1, marks=pytest.mark.exhaustive),
        (LinkFault("everything", "both ways", (0.7, 0.3)), 0),
        pytest.param(LinkFault("WebSocket", "both ways", (1.5, 0.5)), 1, marks=pytest.mark.exhaustive),
        pytest.param(LinkFault("requests", "outgoing"), 2, marks=pytest.mark.exhaustive),
        pytest.param(LinkFault("heartbeats", "incoming"), 3, marks=pytest.mark.exhaustive),
        pytest.param(LinkFault("gossip", "both ways"), 4, marks=pytest.mark.exhaustive),
    ],
    ids=str,
)
def test_no_call_fails_or_takes_three_seconds(fault: LinkFault, seed: int) -> None:
    """Of any kind, while a carrier of one node fails, and while it recovers."""
    assert run_link_fault((fault, seed)).violations == []


def leads(cluster: ScriptedCluster, name: str) -> bool:
    groups = cluster.node(name).groups
    return any(map(groups.is_leader, groups.group_ids))


@pytest.mark.ci_variants("gRPC")
@pytest.mark.parametrize("carrier", ["gRPC", "WebSocket"])
def test_a_node_with_a_cut_carrier_is_not_elected_again(carrier: str) -> None:
    """It loses its leaderships once, although its other carrier works."""

    async def script(cluster: ScriptedCluster) -> None:
        leader, *others = [machine.name for machine in cluster.leader_first()]
        cutting = asyncio.ensure_future(LinkFault(carrier, "both ways").inject(cluster.network, leader, others, 12))
        writing = asyncio.ensure_future(cluster.client(cluster.machine(others[0])).set(KEYS[0]))
        samples = []
        while not cutting.done():
            samples.append(leads(cluster, leader))
            await pass_time(SAMPLE_S)
        await writing
        assert [is_leader for is_leader, _ in groupby(samples)] == [True, False]

    assert run_script(script).violations == []


def test_a_flapping_node_waits_longer_for_its_leaderships_each_time() -> None:
    """The hold-down doubles with each failure, up to its limit."""

    async def script(cluster: ScriptedCluster) -> None:
        for hold_down_s in (HOLD_DOWN_S_MIN, 2 * HOLD_DOWN_S_MIN, HOLD_DOWN_S_MAX):
            await LinkFault("everything", "both ways").inject(cluster.network, "n1", ["n2", "n3"], 2.5)
            healed_at = cluster.network.now
            assert not leads(cluster, "n1")
            await cluster.wait_until(lambda: leads(cluster, "n1"))
            assert 0.9 * hold_down_s < cluster.network.now - healed_at < hold_down_s + 1

    assert run_script(script).violations == []
