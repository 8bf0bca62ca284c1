"""Where a client goes if some addresses do not answer: behind a tunnel or a load balancer, or after a failure (P6)."""

from itertools import pairwise

import grpc
import pytest
from support.client_core import error
from support.scripted_network import ScriptedNetwork, bare_error
from support.virtual_time import virtual_time

from ringhold import ClientConfig, Set
from ringhold.api.client._async.watchdog import LEADER_RECHECK_S, AsyncWatchdog
from ringhold.api.client._core.calls import AttemptFailed, Fail, Finish, ResponseReceived, SendRequest
from ringhold.api.client._core.routing import PROBES_AT_ONCE_MAX
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2, queries_pb2, usage_pb2
from ringhold.ring.topology import FEATURE_LEVEL

SERVICE = "service:1"


def topology(nodes, *, has_leader=True):
    """One partition, which the last node leads."""
    leadership = {"leader": nodes - 1, "log_time_ms": 1} if has_leader else {}
    return cluster_pb2.TopologyResponse(
        cluster_id="c",
        feature_level=FEATURE_LEVEL,
        epoch=1,
        nodes=[{"id": f"n{each}", "grpc_address": f"n{each}:1", "state": "NODE_STATE_NORMAL"} for each in range(nodes)],
        partitions=[{"replicas": range(nodes - 3, nodes), **leadership}],
    )


def query(core, consistency=kv_pb2.CONSISTENCY_UNSPECIFIED):
    return core.query(queries_pb2.QueryRequest(consistency=consistency), 10.0, lambda page: page)


CALLS = {
    "get": lambda core: core.get("k", None),
    "stale get": lambda core: core.get("k", None, "stale"),
    "set": lambda core: core.mutate(Set("k", "v")),
    "query": query,
    "stale query": lambda core: query(core, kv_pb2.CONSISTENCY_STALE),
}


def new_network(nodes, failures, seed=0):
    """A client that was given only the service. `failures` has the reasons by address, and may change."""
    return ScriptedNetwork(endpoints=[SERVICE], topology=lambda: topology(nodes), failure_at=failures.get, seed=seed)


def silent_nodes(nodes):
    return {f"n{each}:1": "NO_ANSWER" for each in range(nodes)}


def succeeds(network, kind="query", within_s=10.0):
    effect, took_s = network.run(CALLS[kind](network.core))
    return isinstance(effect, Finish) and took_s < within_s


def used_network(nodes, failures, seed=0):
    """As `new_network`, a little while after the client's first call."""
    network = new_network(nodes, failures, seed)
    assert succeeds(network, "get")
    network.pass_time(2.0)
    return network


@pytest.mark.parametrize("nodes", [3, 20])
@pytest.mark.parametrize("kind", CALLS)
def test_no_call_waits_for_nodes_that_drop_packets(nodes, kind):
    """Not the first one, and none after a probe has failed or a backoff has ended."""
    network = new_network(nodes, silent_nodes(nodes))
    while network.now < 100:
        assert succeeds(network, kind, within_s=0.01)
        network.pass_time(1.5)
    assert set(network.sent_to) == {SERVICE}
    assert len(network.probed) < 10 * nodes, "probes back off"


def test_a_leader_is_used_once_it_has_answered_a_probe():
    network = used_network(3, {})
    assert set(network.sent_to) == {SERVICE}
    assert succeeds(network, "get")
    assert network.sent_to[-1] == "n2:1"
    assert sorted(network.probed) == ["n0:1", "n1:1", "n2:1"]


def test_a_client_of_a_large_cluster_probes_a_few_nodes_in_each_step():
    network = used_network(100, {})
    assert len(network.probed) <= 2 * PROBES_AT_ONCE_MAX
    for _ in range(100 // PROBES_AT_ONCE_MAX + 1):
        assert succeeds(network, "get")
    assert network.sent_to[-1] == "n99:1"


def test_only_one_call_waits_for_a_leader_that_has_become_silent():
    """Probes find out when it is back."""
    network = used_network(3, failures := {})
    failures["n2:1"] = "NO_ANSWER"
    assert succeeds(network, "get", within_s=1.1)
    while network.now < 40:
        assert succeeds(network, "get", within_s=0.01)
        network.pass_time(1.0)
    failures.clear()
    while network.sent_to[-1] != "n2:1":
        assert network.now < 80
        assert succeeds(network, "get", within_s=0.01)
        network.pass_time(1.0)


def test_a_node_that_gossip_suspects_is_probed_when_it_is_alive_again():
    """Failed probes would give it a backoff that outlasts its return."""
    network, suspected = new_network(3, failures := {"n2:1": "NO_ENDPOINT"}), topology(3)
    suspected.nodes[2].liveness = cluster_pb2.LIVENESS_SUSPECT
    network.topology = lambda: suspected
    assert succeeds(network, "get")
    assert "n2:1" not in network.probed
    failures.clear()
    network.core.routing.update_topology(topology(3), SERVICE, network.now)
    assert "n2:1" in network.probed


def test_a_node_that_answers_probes_but_does_not_serve_is_tried_ever_more_rarely():
    network = used_network(3, {"n2:1": "DRAINING"})
    while network.now < 30:
        assert succeeds(network, "get", within_s=0.01)
        network.pass_time(0.2)
    assert 3 <= network.sent_to.count("n2:1") <= 16


def test_a_query_leaves_an_overloaded_gateway_although_that_has_answered_last():
    for seed in range(20):
        network = used_network(3, failures := {}, seed)
        network.core.routing.mark_reachable("n1:1", network.now)
        failures |= {"n0:1": "NO_ENDPOINT", "n1:1": "OVERLOADED"}
        assert succeeds(network), seed


class Balancer:
    """Keeps a connection with one node, for which requests fail. A new connection gets a node that works."""

    def __init__(self, network, reason):
        self._reconnected_at = network.core.routing.reconnected_at
        self._connection = self._reconnected_at(SERVICE)
        self._reason = reason
        network.failure_at = self.failure_at
        network.failure_of_probe = lambda address: None if address == SERVICE else "NO_ANSWER"

    def failure_at(self, address):
        if address != SERVICE:
            return "NO_ANSWER"
        return self._reason if self._reconnected_at(SERVICE) == self._connection else None


@pytest.mark.parametrize("reason", ["NO_ANSWER", "CONNECTION_LOST", "NO_QUORUM", "NO_PEERS", "DRAINING"])
@pytest.mark.parametrize("kind", CALLS)
def test_a_client_behind_a_load_balancer_leaves_a_lost_node_by_a_new_connection(reason, kind):
    """It does so each time, and spends no attempt on the nodes' own addresses."""
    network = used_network(9, silent_nodes(9))
    for _ in range(3):
        Balancer(network, reason)
        assert succeeds(network, kind, within_s=3.1)
        network.pass_time(2.0)
    assert set(network.sent_to) == {SERVICE}


@pytest.mark.parametrize("reason", ["KEY_NOT_FOUND", "OVERLOADED", "LOCKED"])
def test_a_connection_to_a_node_that_works_is_kept(reason):
    network = used_network(3, failures := silent_nodes(3))
    failures[SERVICE] = reason
    assert not succeeds(network, "get")
    assert network.core.routing.reconnected_at(SERVICE) is None


def test_a_usage_count_that_advances_keeps_its_connection():
    """Another node would have to count from the beginning."""
    network = used_network(3, silent_nodes(3))
    call = network.core.usage(usage_pb2.CountUsageRequest(), 10)
    call.start(3.0)
    assert call.handle(AttemptFailed(error("INCOMPLETE", counted="5")), 6.0).address == SERVICE
    assert network.core.routing.reconnected_at(SERVICE) is None
    call.handle(AttemptFailed(error("INCOMPLETE", counted="5")), 9.0)
    assert network.core.routing.reconnected_at(SERVICE) == 9.0


def test_a_connection_that_has_never_answered_gets_time_for_its_handshake():
    network = new_network(3, {SERVICE: "NO_ANSWER"})
    assert not succeeds(network, "get")
    assert network.core.routing.reconnected_at(SERVICE) is None


@pytest.mark.parametrize("kind", CALLS)
def test_a_first_connection_that_is_silent_is_replaced_once_a_probe_has_been_answered(kind):
    network = new_network(3, {})
    Balancer(network, "NO_ANSWER")
    assert succeeds(network, kind, within_s=1.1)


def test_a_client_tries_several_connections_quickly_and_then_gives_each_time_for_its_handshake():
    """The balancer may choose the frozen node again, or the client may be far away."""
    network, reconnections = used_network(3, failures := silent_nodes(3)), {}
    failures[SERVICE] = "NO_ANSWER"
    while network.now < 20:
        network.run(network.core.get("k", 1.0))
        network.pass_time(0.1)
        reconnections[network.core.routing.reconnected_at(SERVICE)] = None
    lifetimes_s = [later - earlier for earlier, later in pairwise(reconnections)]
    assert max(lifetimes_s[:3]) < 2
    assert lifetimes_s[-1] >= ClientConfig().connect_timeout_s


def test_calls_that_fail_together_replace_a_connection_once():
    routing = used_network(3, {}).core.routing
    for now, expected in [(5.0, 5.0), (5.9, 5.0), (6.0, 6.0)]:
        for address in (SERVICE, "n0:1"):
            routing.mark_reachable(address, now)
            routing.mark_unreachable(address, now)
        assert routing.reconnected_at(SERVICE) == expected
        assert routing.reconnected_at("n0:1") is None, "a node's own address leads nowhere else"


@pytest.mark.parametrize("reason", ["NO_ENDPOINT", "NO_ANSWER", "NO_QUORUM"])
def test_a_client_leaves_a_given_endpoint_that_is_another_name_of_a_lost_node(reason):
    """The other nodes have long failed and have a backoff, but they answer again."""
    for seed in range(10):
        network = used_network(3, failures := {f"n{each}:1": "NO_ENDPOINT" for each in range(3)}, seed)
        while network.now < 40:
            assert succeeds(network)
            network.pass_time(2.0)
        failures.clear()
        failures |= dict.fromkeys([SERVICE, "n0:1"], reason)
        assert succeeds(network, within_s=4.1), seed


def network_without_nodes(nodes, reason):
    """The client has long failed at all nodes' own addresses with this reason, and has never reached one."""
    network = new_network(nodes, dict.fromkeys(silent_nodes(nodes), reason))
    while network.now < 60:
        assert succeeds(network)
        network.pass_time(5.0)
    return network


@pytest.mark.parametrize("kind", CALLS)
@pytest.mark.parametrize("reason", ["NO_ENDPOINT", "NO_ANSWER"])
def test_a_client_that_reaches_no_node_returns_to_its_endpoint_late_in_a_call(reason, kind):
    network = network_without_nodes(20, reason)
    back_at = network.now + 8.0
    network.failure_at = lambda at: reason if at != SERVICE else "NO_ENDPOINT" if network.now < back_at else None
    assert succeeds(network, kind, within_s=9.0)


@pytest.mark.parametrize("kind", CALLS)
@pytest.mark.parametrize("reason", ["NO_ENDPOINT", "NO_ANSWER", "NO_QUORUM"])
def test_a_client_finds_nodes_that_were_down_if_its_endpoint_and_the_leader_are_gone(reason, kind):
    network = network_without_nodes(3, "NO_ENDPOINT")
    network.failure_at = {SERVICE: reason, "n2:1": "NO_ENDPOINT"}.get
    assert succeeds(network, kind)


@pytest.mark.parametrize(("timeout_s", "requests"), [(10.0, 3), (2.0, 1)])
def test_a_call_asks_a_few_endpoints_for_the_topology_in_the_first_half_of_its_time(timeout_s, requests):
    network = used_network(9, {})
    network.core.routing.observe_moved_leader()
    call, now = network.core.get("k", timeout_s), network.now
    send, asked = call.start(now), set()
    while isinstance(send.request, cluster_pb2.TopologyRequest):
        asked.add(send.address)
        now += send.timeout_s
        send = call.handle(AttemptFailed(error("NO_ANSWER")), now)
    assert len(asked) == requests
    assert send.address not in asked


@pytest.mark.parametrize("kind", CALLS)
def test_a_new_client_leaves_given_endpoints_that_answer_only_with_errors(kind):
    """Before a cluster has users, only the node on the client's own machine serves it."""
    endpoints = ["n0:1", "n1:1", "n2:1"]
    failures = dict.fromkeys(endpoints[:2], "NOT_LOCAL")
    for seed in range(10):
        network = ScriptedNetwork(endpoints=endpoints, topology=lambda: topology(3), failure_at=failures.get, seed=seed)
        assert succeeds(network, kind), seed


@pytest.mark.parametrize("kind", CALLS)
def test_a_client_returns_at_once_to_the_only_node_that_serves_it(kind):
    """That node has been down for long, while the others have answered with errors."""
    failures = {"n0:1": "NO_ENDPOINT", "n1:1": "NOT_LOCAL", "n2:1": "NOT_LOCAL"}
    network = ScriptedNetwork(endpoints=list(failures), topology=lambda: topology(3), failure_at=failures.get)
    while network.now < 35:
        assert not succeeds(network, kind)
    del failures["n0:1"]
    assert succeeds(network, kind, within_s=2.0)


@pytest.mark.parametrize("kind", CALLS)
def test_a_client_tries_a_suspect_node_if_the_others_answer_only_with_errors(kind):
    """No node is left that would give it a newer topology."""
    outdated, failures = topology(3), {"n2:1": "NOT_LOCAL"}
    outdated.nodes[1].liveness = cluster_pb2.LIVENESS_SUSPECT
    network = ScriptedNetwork(endpoints=["n0:1"], topology=lambda: outdated, failure_at=failures.get)
    assert succeeds(network, kind)
    network.pass_time(2.0)
    failures["n0:1"] = "NO_ENDPOINT"
    assert succeeds(network, kind)


class CutOffHost:
    """The service's channel leads to n0, which has lost the other nodes."""

    def __init__(self):
        self.probes = []
        self.start_probe = self.probes.append

    async def send_probe(self, send):
        return ResponseReceived(topology(3, has_leader=send.address not in (SERVICE, "n0:1")))


@virtual_time
async def test_the_watchdog_asks_other_witnesses_than_the_endpoint_that_has_answered_last():
    routing, host, now = used_network(3, {}).core.routing, CutOffHost(), 5.0
    routing.mark_reachable(SERVICE, 3.0)
    routing.mark_unreachable("n0:1", 0.0)
    watchdog = AsyncWatchdog(host=lambda: host, routing=routing, now=lambda: now)
    send = SendRequest("n0:1", kv_pb2.GetRequest(), 10.0, silence_s=1.0)
    while not watchdog.is_cut_off(send, 4.0, now):
        assert now < 8.0
        await host.probes.pop()()
        now += LEADER_RECHECK_S


@pytest.mark.parametrize("kind", CALLS)
@pytest.mark.parametrize(("idle_s", "is_connection_dead"), [(5.0, False), (100.0, False), (100.0, True)])
def test_an_idle_client_returns_to_its_balancer_after_all_nodes_have_moved(kind, idle_s, is_connection_dead):
    """Each of the old addresses has answered later than the balancer."""
    network = used_network(9, failures := {})
    network.pass_time(idle_s)
    failures |= silent_nodes(9)
    if is_connection_dead:
        Balancer(network, "NO_ANSWER")
    assert succeeds(network, kind)


def test_one_failed_node_does_not_send_a_call_to_the_balancer():
    """Its connection may lead to the same node."""
    network = used_network(3, failures := {})
    network.pass_time(100.0)
    failures |= {"n2:1": "NO_ANSWER", SERVICE: "NO_ANSWER"}
    assert succeeds(network, "get", within_s=1.1)


@pytest.mark.parametrize("kind", CALLS)
@pytest.mark.parametrize("reason", ["NO_PEERS", "NO_QUORUM", "TIMED_OUT", "NOT_READY"])
def test_a_call_tries_its_endpoints_although_the_only_ready_one_suspects_them(kind, reason):
    isolated = topology(3, has_leader=False)
    isolated.nodes[1].liveness = isolated.nodes[2].liveness = cluster_pb2.LIVENESS_SUSPECT
    for seed in range(5):
        failure_at = {"n0:1": reason}.get
        network = ScriptedNetwork(
            endpoints=["n0:1", "n1:1"], topology=lambda: isolated, failure_at=failure_at, seed=seed
        )
        assert succeeds(network, kind, within_s=1.0), seed


REFUSALS = ["UNIMPLEMENTED", "UNAUTHENTICATED", "PERMISSION_DENIED", "NOT_FOUND", "INVALID_ARGUMENT", "INTERNAL"]


@pytest.mark.parametrize("kind", CALLS)
@pytest.mark.parametrize("code", REFUSALS)
def test_no_call_fails_for_another_service_at_the_addresses_of_the_nodes(kind, code):
    network = new_network(3, dict.fromkeys(silent_nodes(3), grpc.StatusCode[code]))
    while network.now < 20:
        assert succeeds(network, kind, within_s=0.1)
        network.pass_time(0.5)
    assert 0 < network.sent_to.count("n2:1") < 12, "it is tried ever more rarely"


def test_an_idle_client_leaves_a_service_that_has_taken_over_the_address_of_its_leader():
    network = used_network(3, failures := {})
    assert succeeds(network, "get")
    network.pass_time(100.0)
    failures["n2:1"] = grpc.StatusCode.UNIMPLEMENTED
    assert succeeds(network, "get", within_s=0.1)


def test_a_bare_refusal_is_final_at_a_given_endpoint_and_at_a_node_that_has_served():
    """The one is a mistake of the application, and the other a node of an earlier release."""
    network = new_network(3, {SERVICE: grpc.StatusCode.UNIMPLEMENTED})
    assert network.run(CALLS["get"](network.core))[0].error.reason == "UNIMPLEMENTED"
    assert network.sent_to == [SERVICE]

    network = used_network(3, {})
    assert succeeds(network, "get")
    call = CALLS["get"](network.core)
    assert call.start(network.now).address == "n2:1"
    assert isinstance(call.handle(AttemptFailed(bare_error(grpc.StatusCode.UNIMPLEMENTED)), network.now), Fail)


def test_the_refusal_of_a_node_is_final_at_its_first_call():
    network = used_network(3, {"n2:1": "PERMISSION_DENIED"})
    assert network.run(CALLS["get"](network.core))[0].error.reason == "PERMISSION_DENIED"


def test_a_probe_that_was_answered_before_a_call_failed_does_not_revive_the_address():
    """Its result is still in the queue when the failure is recorded."""
    network = used_network(3, {})
    network.core.routing.mark_unreachable("n2:1", network.now)
    assert network.core.routing.choose_endpoint(0, (), network.now) != "n2:1"
