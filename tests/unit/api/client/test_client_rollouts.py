"""A client writes while every pod is replaced, and DNS keeps giving the old IP addresses (P6).

Nothing answers at an old address, so each attempt there costs its whole timeout, which doubles.
"""

import random

import pytest
from support.scripted_network import ScriptedNetwork

from ringhold import Set
from ringhold.api.client._core.calls import Finish
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.ring.topology import FEATURE_LEVEL

PODS = "abc"
SERVICE = "service:1"
DOWN_S = 4.0
GOSSIP_S = 0.1
"""How long the others still take a stopped pod for alive."""


class Rollout:
    """Stops each pod for `DOWN_S`, and the next one `interval_s` after it. It returns with a new IP address."""

    def __init__(self, interval_s):
        self._stops_at = {pod: 2.0 + number * interval_s for number, pod in enumerate(PODS)}
        self.ends_at = max(self._stops_at.values()) + 2 * DOWN_S

    def ip_of(self, pod, now):
        return f"10.0.{int(now >= self._stops_at[pod] + DOWN_S)}.{PODS.index(pod)}"

    def is_up(self, pod, now):
        return not 0 <= now - self._stops_at[pod] < DOWN_S

    def answers(self, address, now):
        if address == SERVICE:  # the worst case: it leads only to the first pod
            return now < self._stops_at["a"]
        pod, ip = address[0], address.partition("@")[2]
        return self.is_up(pod, now) and self.ip_of(pod, now) == (ip or self.ip_of(pod, 0.0))

    def topology(self, now):
        alive = [position for position, pod in enumerate(PODS) if self.is_up(pod, now - GOSSIP_S)]
        nodes = [
            cluster_pb2.Node(
                id=pod,
                grpc_address=f"{pod}:1",
                ip=self.ip_of(pod, now),
                state=cluster_pb2.NODE_STATE_NORMAL,
                liveness=cluster_pb2.LIVENESS_ALIVE if position in alive else cluster_pb2.LIVENESS_LEFT,
            )
            for position, pod in enumerate(PODS)
        ]
        partitions = [
            cluster_pb2.Partition(leader=home if home in alive else alive[0], term=int(now * 1000), log_time_ms=1)
            for home in (0, 1, 2, 0)
        ]
        return cluster_pb2.TopologyResponse(
            cluster_id="c", feature_level=FEATURE_LEVEL, epoch=1, nodes=nodes, partitions=partitions
        )


def slowest_write_s(seed, pause_s):
    dice = random.Random(seed)
    rollout = Rollout(interval_s=dice.uniform(DOWN_S + 1, 3 * DOWN_S))
    network = ScriptedNetwork(
        endpoints=[SERVICE],
        topology=lambda: rollout.topology(network.now),
        failure_at=lambda address: None if rollout.answers(address, network.now) else "NO_ANSWER",
        seed=seed,
    )
    slowest_s = 0.0
    while network.now < rollout.ends_at:
        effect, took_s = network.run(network.core.mutate(Set(dice.randbytes(4), b"")))
        assert isinstance(effect, Finish), (seed, effect)
        slowest_s = max(slowest_s, took_s)
        network.pass_time(pause_s)
    return slowest_s


@pytest.mark.parametrize("pause_s", [0.25, 1.0])
def test_no_write_spends_its_time_on_outdated_addresses(pause_s):
    assert max(slowest_write_s(seed, pause_s) for seed in range(30)) < 3.0
