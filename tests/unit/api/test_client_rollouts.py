"""A client writes while every pod is replaced, and DNS keeps giving the old IP addresses (P6).

Nothing answers at an old address, so each attempt there costs its whole timeout, which doubles.
"""

import random

from support.client_core import error

from ringhold import Set
from ringhold.api.client._core.calls import AttemptFailed, Finish, ResponseReceived, SendRequest, Sleep, SleepEnded
from ringhold.api.client._core.client_core import ClientCore
from ringhold.api.client._core.config import ClientConfig
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2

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
        if address == SERVICE:  # its channel stays with the first pod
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
        return cluster_pb2.TopologyResponse(cluster_id="c", epoch=1, nodes=nodes, partitions=partitions)


def run_call(call, rollout, now):
    """Returns the last effect and its time."""
    effect = call.start(now)
    while isinstance(effect, SendRequest | Sleep):
        if isinstance(effect, Sleep):
            now, event = now + effect.seconds, SleepEnded()
        elif not rollout.answers(effect.address, now):
            now, event = now + min(effect.timeout_s, effect.silence_s), AttemptFailed(error("NO_ANSWER"))
        elif isinstance(effect.request, cluster_pb2.TopologyRequest):
            event = ResponseReceived(rollout.topology(now))
        else:
            event = ResponseReceived(kv_pb2.SetResponse(version=1))
        effect = call.handle(event, now)
    return effect, now


def slowest_write_s(seed):
    dice = random.Random(seed)
    rollout = Rollout(interval_s=dice.uniform(DOWN_S + 1, 3 * DOWN_S))
    core = ClientCore(endpoints=[SERVICE], timeout=10.0, config=ClientConfig(), rng=dice)
    now = slowest_s = 0.0
    while now < rollout.ends_at:
        effect, ended_at = run_call(core.mutate(Set(dice.randbytes(4), b"")), rollout, now)
        assert isinstance(effect, Finish), (seed, effect)
        slowest_s = max(slowest_s, ended_at - now)
        now = ended_at + 0.25
    return slowest_s


def test_no_write_spends_its_time_on_outdated_addresses():
    assert max(map(slowest_write_s, range(60))) < 3.0
