"""Where a client goes after an address that does not answer (P6)."""

import random

import pytest
from support.client_core import error
from support.virtual_time import virtual_time

from ringhold.api.client._async.watchdog import LEADER_RECHECK_S, AsyncWatchdog
from ringhold.api.client._core.calls import AttemptFailed, Finish, ResponseReceived, SendRequest, Sleep, SleepEnded
from ringhold.api.client._core.client_core import ClientCore
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2, queries_pb2

SERVICE = "service:1"


def topology(nodes, *, has_leader=True):
    """One partition, which the last node leads."""
    leadership = {"leader": nodes - 1, "log_time_ms": 1} if has_leader else {}
    return cluster_pb2.TopologyResponse(
        cluster_id="c",
        epoch=1,
        nodes=[{"id": f"n{each}", "grpc_address": f"n{each}:1", "state": "NODE_STATE_NORMAL"} for each in range(nodes)],
        partitions=[{"replicas": range(nodes - 3, nodes), **leadership}],
    )


def new_core(nodes, seed):
    core = ClientCore(endpoints=[SERVICE], timeout=10.0, config=None, rng=random.Random(seed))
    core.routing.update_topology(topology(nodes), SERVICE, 0.0)
    core.routing.mark_reachable(SERVICE, 0.0)
    return core


def run_query(core, nodes, failure_at, consistency=kv_pb2.CONSISTENCY_UNSPECIFIED):
    """Returns the last effect. `failure_at(address)` is the reason for which an endpoint fails, if any."""
    call, now = core.query(queries_pb2.QueryRequest(consistency=consistency), 10.0, lambda page: page), 1.0
    effect = call.start(now)
    while isinstance(effect, SendRequest | Sleep):
        if isinstance(effect, Sleep):
            now, event = now + effect.seconds, SleepEnded()
        elif (reason := failure_at(effect.address)) == "NO_ANSWER":
            now, event = now + min(effect.timeout_s, effect.silence_s), AttemptFailed(error(reason))
        elif isinstance(effect.request, cluster_pb2.TopologyRequest) and reason != "NO_ENDPOINT":
            event = ResponseReceived(topology(nodes))
        else:
            event = AttemptFailed(error(reason)) if reason else ResponseReceived(queries_pb2.QueryResponse())
        effect = call.handle(event, now)
    return effect


def test_a_query_leaves_an_overloaded_gateway_although_that_has_answered_last():
    for seed in range(20):
        core = new_core(3, seed)
        core.routing.mark_reachable("n1:1", 0.5)
        assert isinstance(run_query(core, 3, {"n0:1": "NO_ENDPOINT", "n1:1": "OVERLOADED"}.get), Finish), seed


@pytest.mark.parametrize("nodes", [3, 9])
@pytest.mark.parametrize("consistency", [kv_pb2.CONSISTENCY_UNSPECIFIED, kv_pb2.CONSISTENCY_STALE])
def test_a_query_returns_to_the_given_endpoint_if_no_node_answers_at_its_own_address(nodes, consistency):
    silent = {f"n{each}:1": "NO_ANSWER" for each in range(nodes)}
    for seed in range(20):
        assert isinstance(run_query(new_core(nodes, seed), nodes, silent.get, consistency), Finish), seed


def core_that_has_failed_at_two_nodes(seed):
    core = new_core(9, seed)
    core.routing.mark_unreachable("n0:1", 0.0)
    core.routing.mark_unreachable("n1:1", 0.0)
    return core


@pytest.mark.parametrize("reason", ["CONNECTION_LOST", "NO_QUORUM"])
def test_a_client_that_reaches_no_node_retries_at_its_load_balancer(reason):
    """The node behind it has died or is cut off, and the next request gets another one."""
    for seed in range(20):
        failures = [reason]

        def failure_at(address, failures=failures):
            if address != SERVICE:
                return "NO_ANSWER"
            return failures.pop() if failures else None

        core = core_that_has_failed_at_two_nodes(seed)
        core.routing.update_topology(topology(9), SERVICE, 0.5)  # or a request for it would get the failure
        assert isinstance(run_query(core, 9, failure_at), Finish), seed
        assert not failures


def test_a_client_whose_given_endpoint_stays_down_tries_the_nodes_after_all():
    down = dict.fromkeys([SERVICE, "n0:1", "n1:1"], "NO_ENDPOINT")
    for seed in range(20):
        assert isinstance(run_query(core_that_has_failed_at_two_nodes(seed), 9, down.get), Finish), seed


@pytest.mark.parametrize("reason", ["NO_ANSWER", "NO_QUORUM"])
def test_a_client_leaves_a_given_endpoint_that_is_another_name_of_a_lost_node(reason):
    """The client has failed at the other nodes before, but they answer again."""
    lost = dict.fromkeys([SERVICE, "n0:1"], reason)
    for seed in range(100):
        core = new_core(3, seed)
        core.routing.mark_unreachable("n1:1", -60.0)
        core.routing.mark_unreachable("n2:1", -60.0)
        assert isinstance(run_query(core, 3, lost.get), Finish), seed


class CutOffHost:
    """The service's channel leads to n0, which has lost the other nodes."""

    def __init__(self):
        self.probes = []
        self.start_probe = self.probes.append

    async def send_probe(self, send):
        return ResponseReceived(topology(3, has_leader=send.address not in (SERVICE, "n0:1")))


@virtual_time
async def test_the_watchdog_asks_other_witnesses_than_the_endpoint_that_has_answered_last():
    routing, host, now = new_core(3, seed=1).routing, CutOffHost(), 5.0
    routing.mark_unreachable("n0:1", 0.0)
    watchdog = AsyncWatchdog(host=lambda: host, routing=routing, now=lambda: now)
    send = SendRequest("n0:1", kv_pb2.GetRequest(), 10.0, silence_s=1.0)
    while not watchdog.is_cut_off(send, 4.0, now):
        assert now < 8.0
        await host.probes.pop()()
        now += LEADER_RECHECK_S
