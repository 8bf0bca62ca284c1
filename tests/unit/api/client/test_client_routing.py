"""The choice of endpoints and anchors in the client."""

import random

import pytest

from ringhold.api.client._core.config import ClientConfig
from ringhold.api.client._core.routing import Routing
from ringhold.api.client._transport.channel_pool import ChannelPool
from ringhold.api.client._transport.tls import ClientTls
from ringhold.api.errors import ClusterMismatch, error_for
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.api.proto.ringhold.v1.kv_pb2 import Header
from ringhold.core.wire.proximity import Proximity
from ringhold.ring.topology import FEATURE_LEVEL

NORMAL = cluster_pb2.NODE_STATE_NORMAL
REMOVED = cluster_pb2.NODE_STATE_REMOVED
DEAD = cluster_pb2.LIVENESS_DEAD
ALIVE = cluster_pb2.LIVENESS_ALIVE


def new_routing(*endpoints: str) -> Routing:
    return Routing(endpoints=endpoints or ("a:1",), config=ClientConfig(), rng=random.Random(3))


def node(name: str, state: cluster_pb2.NodeState = NORMAL, liveness: cluster_pb2.Liveness = ALIVE) -> cluster_pb2.Node:
    return cluster_pb2.Node(id=name, name=name, grpc_address=f"{name}:1", state=state, liveness=liveness)


def topology(*nodes: cluster_pb2.Node, leader: int | None = 0, epoch: int = 1) -> cluster_pb2.TopologyResponse:
    """One partition, led by the node at index `leader`."""
    partition = cluster_pb2.Partition(log_time_ms=5_000)
    if leader is not None:
        partition.leader = leader
        partition.leader_age_ms = 0
    return cluster_pb2.TopologyResponse(
        cluster_id="c", feature_level=FEATURE_LEVEL, epoch=epoch, nodes=nodes, partitions=[partition]
    )


def chosen(routing: Routing, now: float = 0.0, partition: int | None = None) -> set[str]:
    return {routing.choose_endpoint(partition, (), now) for _ in range(60)}


def test_endpoints_are_the_given_ones_and_those_of_the_topology() -> None:
    """An address that is in both is used once."""
    routing = new_routing("a:1", "x:1")
    routing.update_topology(topology(node("a"), node("b"), leader=None), "s:1", 0.0)
    assert chosen(routing) == {"a:1", "b:1", "x:1"}


def test_removed_and_dead_nodes_are_not_used() -> None:
    """Neither as gateways nor as leaders."""
    for gone in [node("b", REMOVED), node("b", liveness=DEAD), cluster_pb2.Node(state=NORMAL)]:
        routing = new_routing()
        routing.update_topology(topology(node("a"), gone, leader=1), "s:1", 0.0)
        assert chosen(routing, partition=0) == {"a:1"}


def test_a_failed_endpoint_is_avoided_for_some_time() -> None:
    """The time grows with each failure in a row, up to the maximum. One answer resets it."""
    routing = new_routing("a:1", "b:1")
    for turn in range(100):
        routing.mark_unreachable("a:1", 30.0 * (turn - 99))
    assert chosen(routing, now=10.0) == {"b:1"}
    assert chosen(routing, now=30.1) == {"a:1", "b:1"}
    routing.mark_unreachable("a:1", 40.0)
    routing.mark_reachable("a:1", 0.0)
    assert chosen(routing, now=40.0) == {"a:1", "b:1"}


def test_concurrent_failures_count_once() -> None:
    """Many calls to a hanging endpoint do not extend the time for which it is avoided."""
    routing = new_routing("a:1", "b:1")
    for _ in range(100):
        routing.mark_unreachable("a:1", 0.0)
    assert chosen(routing, now=0.2) == {"b:1"}
    assert chosen(routing, now=0.5) == {"a:1", "b:1"}


def test_an_endpoint_that_is_not_alive_in_the_topology_is_avoided() -> None:
    """It is used again after it has answered, or when the topology says that it is alive."""
    for liveness in (cluster_pb2.LIVENESS_SUSPECT, DEAD):
        routing = new_routing("a:1", "b:1")
        routing.update_topology(topology(node("a"), node("b", liveness=liveness), leader=1), "s:1", 0.0)
        assert chosen(routing, partition=0) == {"a:1"}
        routing.mark_unreachable("a:1", 0.0)
        assert routing.choose_endpoint(0, {"a:1"}, 0.0) == "b:1", "as a last resort"
        routing.mark_reachable("a:1", 0.0)
        routing.mark_reachable("b:1", 0.0)
        assert chosen(routing) == {"a:1", "b:1"}
        routing.update_topology(topology(node("a"), node("b", liveness=liveness)), "s:1", 1.0)
        assert chosen(routing) == {"a:1"}
        routing.update_topology(topology(node("a"), node("b")), "s:1", 2.0)
        assert chosen(routing) == {"a:1", "b:1"}


def test_if_all_endpoints_have_failed_the_first_available_one_is_used() -> None:
    """There is always an endpoint to try."""
    routing = new_routing("a:1", "b:1")
    routing.mark_unreachable("a:1", 0.0)
    routing.mark_unreachable("b:1", 10.0)
    assert chosen(routing, now=10.0) <= {"a:1", "b:1"}
    routing.mark_unreachable("a:1", 10.0)
    routing.mark_unreachable("a:1", 10.0)
    assert chosen(routing, now=10.0) == {"b:1"}


def test_untried_endpoints_are_preferred() -> None:
    """This includes the leader. If all were tried, any of them is used."""
    routing = new_routing("a:1", "b:1")
    routing.update_topology(topology(node("a"), node("b")), "s:1", 0.0)
    assert routing.choose_endpoint(0, {"a:1"}, 0.0) == "b:1"
    assert routing.choose_endpoint(0, {"a:1", "b:1"}, 0.0) in {"a:1", "b:1"}


def test_after_an_unreachable_endpoint_the_one_that_has_answered_last_is_used() -> None:
    """First attempts, and retries after an error of a node that answers, are still spread."""
    routing = new_routing("a:1", "b:1", "c:1", "d:1")
    routing.mark_reachable("a:1", 0.0)
    routing.mark_reachable("d:1", 0.0)
    routing.mark_reachable("b:1", 1.0)
    routing.mark_reachable("c:1", 2.0)
    assert {routing.choose_endpoint(None, {"a:1"}, 3.0) for _ in range(60)} == {"b:1", "c:1", "d:1"}
    routing.mark_unreachable("a:1", 3.0)
    assert chosen(routing, now=3.0) == {"b:1", "c:1", "d:1"}
    assert {routing.choose_endpoint(None, {"a:1"}, 3.0) for _ in range(60)} == {"c:1"}
    routing.mark_unreachable("c:1", 3.0)
    assert {routing.choose_endpoint(None, {"a:1"}, 100.0) for _ in range(60)} == {"b:1"}


def test_a_stale_read_uses_healthy_replicas() -> None:
    """It skips replicas that are dead, avoided or tried."""
    routing = new_routing("x:1")
    known = topology(node("a"), node("b", liveness=DEAD), node("c"), node("d"))
    known.partitions[0].replicas[:] = [1, 3, 2]

    def nearest(partition, tried=()):
        return {routing.choose_endpoint(partition, tried, 0.0, Proximity()) for _ in range(20)}

    assert nearest(0) == {"x:1"}
    routing.update_topology(known, "s:1", 0.0)
    assert nearest(0) == {"d:1"}
    routing.mark_unreachable("d:1", 0.0)
    assert nearest(0) == {"c:1"}
    assert nearest(0, {"c:1"}) == {"a:1", "x:1"}
    assert nearest(None, {"c:1"}) == {"a:1"}


def test_the_topology_is_requested_at_most_once_a_second() -> None:
    """It is requested at first, after a failure, if an answer has a higher epoch, and if it is old."""
    routing = new_routing()
    assert routing.claim_topology_refresh(0.0)
    assert not routing.claim_topology_refresh(0.09), "another call has requested it"
    routing.update_topology(topology(node("a")), "s:1", 0.09)
    routing.mark_unreachable("a:1", 0.9)
    assert not routing.claim_topology_refresh(0.9)
    routing.update_topology(topology(node("a")), "s:1", 0.9)
    assert not routing.claim_topology_refresh(5.0)
    routing.mark_unreachable("a:1", 5.0)
    assert routing.claim_topology_refresh(5.0)
    routing.update_topology(topology(node("a")), "s:1", 5.0)
    routing.observe_header(Header(topology_epoch=2), "a:1", 6.0)
    assert routing.claim_topology_refresh(6.0)
    routing.update_topology(topology(node("a"), epoch=2), "s:1", 6.0)
    assert routing.claim_topology_refresh(36.1)


def test_the_newest_log_time_is_the_anchor_for_a_minute() -> None:
    """An older log time that arrives later is ignored unless the known one has expired."""
    routing = new_routing()
    routing.update_topology(topology(node("a")), "s:1", 0.0)
    assert routing.log_time_ms(0, 0.0) == 5_000
    routing.observe_header(Header(partition=0, log_time_ms=9_000), "a:1", 10.0)
    routing.observe_header(Header(partition=0, log_time_ms=8_000), "a:1", 11.0)
    assert routing.log_time_ms(0, 11.0) == 9_000
    assert routing.log_time_ms(0, 70.1) is None
    routing.observe_header(Header(partition=0, log_time_ms=8_500), "a:1", 71.0)
    assert routing.log_time_ms(0, 71.0) == 8_500


def test_an_unchanged_log_time_in_the_topology_is_not_fresh() -> None:
    """A gateway may report the old log time of an idle partition again and again."""
    routing = new_routing()
    routing.update_topology(topology(node("a")), "s:1", 0.0)
    routing.update_topology(topology(node("a")), "s:1", 59.0)
    assert routing.log_time_ms(0, 61.0) is None


def test_unknown_partitions_are_not_stored() -> None:
    """Answers can't make the client's memory grow."""
    routing = new_routing()
    routing.observe_header(Header(partition=2**31, log_time_ms=1), "a:1", 0.0)
    assert routing.log_time_ms(2**31, 0.0) is None
    assert routing.log_time_ms(None, 0.0) is None


def test_the_topology_of_another_cluster_is_refused() -> None:
    """Also if its epoch is higher. The client belongs to the cluster of its first topology."""
    routing = new_routing()
    routing.update_topology(topology(node("a")), "s:1", 0.0)
    other = topology(node("b"), epoch=9)
    other.cluster_id = "another"
    with pytest.raises(ClusterMismatch):
        routing.update_topology(other, "s:1", 1.0)
    assert routing.leader_of(0) == "a:1"


def test_a_leader_is_healthy_until_its_partition_fails_to_answer() -> None:
    """It is healthy again after an answer from the partition, which may be an error such as KEY_NOT_FOUND."""
    routing = new_routing()
    assert not routing.is_healthy_leader(None, "a:1"), "the partition of the key is unknown"
    assert not routing.is_healthy_leader(0, "a:1")
    routing.update_topology(topology(node("a"), node("b")), "s:1", 0.0)
    assert routing.is_healthy_leader(0, "a:1")
    assert not routing.is_healthy_leader(0, "b:1"), "it would have to forward the read"
    for reason in ("NO_QUORUM", "IN_DOUBT", "TIMED_OUT"):
        routing.observe_error(0, "a:1", error_for(reason, "why"), 0.0)
        assert not routing.is_healthy_leader(0, "a:1")
        routing.observe_header(Header(partition=0, topology_epoch=1, stale=True), "a:1", 1.0)
        assert not routing.is_healthy_leader(0, "a:1"), "a stale read needs no leader"
        routing.observe_header(Header(partition=0, topology_epoch=1), "a:1", 1.0)
        assert routing.is_healthy_leader(0, "a:1")
    routing.observe_error(0, "a:1", error_for("NO_QUORUM", "why"), 0.0)
    routing.observe_error(0, "a:1", error_for("KEY_NOT_FOUND", "why"), 0.0)
    assert routing.is_healthy_leader(0, "a:1")


def test_stale_reads_can_coalesce_at_any_replica() -> None:
    """Other nodes would have to ask a replica."""
    routing = new_routing()
    known = topology(node("a"), node("b"), node("c"), leader=None)
    known.partitions[0].replicas.extend([0, 1])
    routing.update_topology(known, "s:1", 0.0)
    assert [routing.has_replica(0, address) for address in ("a:1", "b:1", "c:1")] == [True, True, False]
    assert not routing.has_replica(None, "a:1")
    assert not routing.is_healthy_leader(0, "a:1")


def test_an_endpoint_without_a_quorum_is_avoided_until_it_completes_an_operation() -> None:
    """Other answers do not count, because it needs no quorum for them. After five seconds it is tried again."""
    for reason in ("NO_QUORUM", "IN_DOUBT", "INCOMPLETE"):
        routing = new_routing("a:1", "b:1")
        routing.update_topology(topology(node("a"), node("b")), "s:1", 0.0)
        routing.observe_error(None, "a:1", error_for(reason, "why"), 1.0)
        assert chosen(routing, now=1.0, partition=0) == {"b:1"}, "although a leads the partition"
        assert routing.claim_topology_refresh(1.0), "another endpoint may know the new leader"
        routing.mark_reachable("a:1", 0.0)
        routing.observe_header(Header(partition=0, topology_epoch=1, stale=True), "a:1", 1.0)
        assert chosen(routing, now=5.9, partition=0) == {"b:1"}
        assert chosen(routing, now=6.0, partition=0) == {"a:1"}
        routing.observe_error(None, "a:1", error_for(reason, "why"), 7.0)
        routing.observe_header(Header(partition=0, topology_epoch=1), "a:1", 7.0)
        assert chosen(routing, now=7.0, partition=0) == {"a:1"}


def test_an_endpoint_that_another_one_has_reached_is_used_again() -> None:
    """It was overloaded, or only some of its partitions had no quorum. What it says of itself does not count."""
    routing = new_routing("a:1", "b:1")
    for source, expected in (("a:1", "b:1"), ("b:1", "a:1")):
        routing.observe_error(None, "a:1", error_for("IN_DOUBT", "why"), 1.0)
        routing.update_topology(topology(node("a"), node("b")), source, 1.0)
        assert chosen(routing, now=1.0, partition=0) == {expected}


def test_if_no_endpoint_has_a_quorum_the_leader_is_used() -> None:
    """A dead endpoint is not, even if it becomes available before the others."""
    routing = new_routing("a:1", "b:1", "c:1")
    routing.update_topology(topology(node("a"), node("b"), node("c"), leader=1), "s:1", 0.0)
    for address in ("a:1", "b:1"):
        routing.observe_error(0, address, error_for("NO_QUORUM", "why"), 1.0)
    routing.mark_unreachable("c:1", 1.0)
    assert chosen(routing, now=1.0, partition=0) == {"b:1"}
    assert chosen(routing, now=1.0) == {"a:1", "b:1"}


def test_the_leader_of_the_newest_term_is_kept() -> None:
    """A node without connections reports leaders of old terms, and all other nodes as dead."""
    routing = new_routing("a:1")
    new, old = topology(node("a"), node("b"), leader=1), topology(node("a"), node("b", liveness=DEAD))
    new.partitions[0].term, old.partitions[0].term = 7, 6
    new.partitions[0].replicas[:] = old.partitions[0].replicas[:] = [0, 1]
    routing.update_topology(new, "s:1", 0.0)
    routing.update_topology(old, "s:1", 1.0)
    assert chosen(routing, partition=0) == {"b:1"}
    assert routing.has_replica(0, "b:1")
    newest = topology(node("a"), node("b"))
    newest.partitions[0].term = 8
    routing.update_topology(newest, "s:1", 2.0)
    assert chosen(routing, partition=0) == {"a:1"}


def test_a_known_leader_is_kept_while_a_node_knows_none() -> None:
    """The client may still be right. In a newer term it is not."""
    routing = new_routing("a:1")
    known, unknown = topology(node("a"), node("b"), leader=1), topology(node("a"), node("b"), leader=None)
    known.partitions[0].term = unknown.partitions[0].term = 7
    routing.update_topology(known, "s:1", 0.0)
    routing.update_topology(unknown, "s:1", 1.0)
    assert routing.leader_of(0) == "b:1"
    unknown.partitions[0].term = 8
    routing.update_topology(unknown, "s:1", 2.0)
    assert routing.leader_of(0) is None


def test_a_leader_that_has_left_the_cluster_is_not_kept() -> None:
    """Not even if its successor has an older term, for example after a recovery."""
    routing = new_routing("a:1")
    known = topology(node("a"), node("b"), leader=1)
    known.partitions[0].term = 7
    routing.update_topology(known, "s:1", 0.0)
    routing.update_topology(topology(node("a"), node("b", REMOVED), epoch=2), "s:1", 1.0)
    assert chosen(routing, partition=0) == {"a:1"}


def pods(*ips: str) -> cluster_pb2.TopologyResponse:
    nodes = [node(name) for name in "abc"]
    for each, ip in zip(nodes, ips, strict=True):
        each.ip = ip
    return topology(*nodes)


def test_a_node_with_a_new_ip_is_called_there() -> None:
    """DNS may still give the old one. If the new one fails, the name is tried, even without another topology."""
    routing = new_routing("service:1")
    routing.update_topology(pods("10.0.0.1", "10.0.0.2", "10.0.0.3"), "service:1", 0.0)
    routing.mark_reachable("b:1", 0.0)
    routing.update_topology(pods("10.0.0.4", "10.0.0.2", "no address"), "b:1", 0.0)
    assert chosen(routing) == {"service:1", "a:1@10.0.0.4", "b:1", "c:1"}
    assert chosen(routing, partition=0) == {"a:1@10.0.0.4"}
    routing.mark_unreachable("a:1@10.0.0.4", 0.0)
    routing.mark_unreachable("b:1", 0.0)
    assert chosen(routing) == {"service:1", "a:1", "b:1@10.0.0.2", "c:1"}
    routing.update_topology(pods("10.0.0.4", "10.0.0.2", ""), "c:1", 0.0)
    assert chosen(routing, now=100.0, partition=0) == {"a:1"}


def test_a_client_behind_a_load_balancer_tries_no_ip() -> None:
    """In its network, the addresses of the nodes may belong to other machines."""
    routing = new_routing("balancer:1")
    for ip in ("10.0.0.1", "10.0.0.4"):
        routing.mark_reachable("balancer:1", 0.0)
        routing.update_topology(pods(ip, "10.0.0.2", "10.0.0.3"), "balancer:1", 0.0)
        routing.mark_unreachable("a:1", 0.0)
    assert chosen(routing, now=100.0) == {"balancer:1", "a:1", "b:1", "c:1"}


def test_a_channel_to_an_ip_verifies_the_name() -> None:
    """It replaces the channel to an earlier IP address of the node."""
    tls = ClientTls.load(True)
    pool = ChannelPool(tls=tls, connect=lambda target, used, _: (target, used.server_name), reconnected_at={}.get)
    pool.open("a:1@10.0.0.4")
    pool.open("a:1@fd00::4")
    assert pool.opened == {"a:1@fd00::4": ("[fd00::4]:1", "a")}


@pytest.mark.parametrize(
    ("leader", "address", "refreshes"), [(None, "a:1", True), (0, "a:1", False), (0, "x:1", False)]
)
def test_an_answer_from_a_node_that_is_not_the_known_leader_requests_the_topology(leader, address, refreshes) -> None:
    """An answer through a load balancer does not."""
    routing = new_routing("x:1")
    routing.update_topology(topology(node("a"), leader=leader), "x:1", 0.0)
    routing.observe_served(0, address)
    assert routing.claim_topology_refresh(1.0) == refreshes


@pytest.mark.parametrize(("now", "expected"), [(5.9, "d:1"), (6.1, "balancer:1")])
def test_after_several_failed_addresses_only_a_recent_answer_counts_more_than_a_balancer(now, expected) -> None:
    """A given endpoint that was once the address of a node is no balancer."""
    routing = new_routing("gone:1", "balancer:1")
    routing.update_topology(topology(node("gone"), leader=None), "gone:1", 0.0)
    routing.update_topology(topology(*map(node, "abcd"), leader=None), "gone:1", 0.0)
    routing.mark_reachable("d:1", 1.0)
    for address in ("a:1", "b:1"):
        routing.mark_unreachable(address, now)
    assert routing.choose_endpoint(None, {"a:1", "b:1"}, now) == expected
