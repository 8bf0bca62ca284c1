"""The leader cache: the leader that was named last, otherwise the replicas in turn."""

from collections.abc import Collection

import pytest
from support.ring_nodes import node_record

from ringhold.node.requests.router.leader_cache import LOG_TIME_EXTRAPOLATION_S_MAX, IsReachable, LeaderCache
from ringhold.ring.topology import SYSTEM_GROUP, Topology

GROUP = 1
NODES = ("a", "b", "c", "d")


def topology(*targets: str, system_voters: tuple[str, ...] = ("b", "c", "d")) -> Topology:
    """A topology with one partition."""
    nodes = tuple(node_record(node_id) for node_id in NODES)
    return Topology("c", "c1", 1, 1, 1, 3, nodes, (targets,), system_voters)


def new_cache(*targets: str) -> LeaderCache:
    cache = LeaderCache()
    cache.update_topology(topology(*(targets or ("a", "b", "c"))))
    return cache


def only(*nodes: str) -> IsReachable:
    return lambda node: node in nodes


def nodes_tried(cache: LeaderCache, times: int, reachable: Collection[str] = NODES) -> list[str]:
    """The nodes that are tried one after the other if every attempt fails."""
    tried = []
    for _ in range(times):
        cache.mark_unreachable(GROUP, cache.leader(GROUP), only(*reachable))
        tried.append(cache.leader(GROUP))
    return tried


def test_replicas_come_from_the_topology() -> None:
    """The targets of a partition, preferred leader first, and the voters of the system group."""
    cache = new_cache("c", "a")
    assert cache.replicas(GROUP) == ("c", "a")
    assert cache.replicas(SYSTEM_GROUP) == ("b", "c", "d")
    assert (cache.leader(GROUP), cache.leader(SYSTEM_GROUP)) == ("c", "b")
    cache.update_topology(topology("a", "d"))
    assert cache.replicas(GROUP) == ("a", "d")
    assert cache.leader(GROUP) == "c", "the previous leader stays until another is known"


@pytest.mark.parametrize(
    ("reachable", "tried"),
    [
        (NODES, ["b", "c", "a", "b"]),
        (("a", "c"), ["c", "a", "c", "a"]),
        (("c",), ["c", "a", "c", "a"]),
        ((), ["b", "c", "a", "b"]),
    ],
)
def test_replicas_are_tried_in_turn(reachable: Collection[str], tried: list[str]) -> None:
    """Reachable replicas are preferred. Others are tried only if there is no reachable one."""
    assert nodes_tried(new_cache(), 4, reachable) == tried


def test_redirects_to_a_failed_leader_do_not_exclude_the_third_replica() -> None:
    """The rotation continues after the replica that was selected last."""
    cache = new_cache()
    tried = []
    for _ in range(3):
        tried += nodes_tried(cache, 1)
        cache.follow_redirect(GROUP, "a", 5)
    assert tried == ["b", "c", "b"]


def test_outdated_failure_does_not_change_the_leader() -> None:
    """Of several failed attempts at one node, only the first one selects another replica."""
    cache = new_cache()
    cache.record_reply(GROUP, "c", 3, 70, 0.0)
    cache.mark_unreachable(GROUP, "a", only(*NODES))
    assert (cache.leader(GROUP), cache.get(GROUP).log_time_ms) == ("c", 70)


def test_log_time_is_extrapolated() -> None:
    """It increases with the time since its receipt, for some hours. A new leader's log time may be lower."""
    cache = new_cache()
    assert cache.get(GROUP).log_time_at(9.0) == 0
    cache.record_reply(GROUP, "c", 3, 5_000, 10.0)
    cache.follow_redirect(GROUP, "b", 4)
    cache.mark_unreachable(GROUP, "b", only(*NODES))
    assert cache.get(GROUP).log_time_at(21.0) == 15_000
    assert cache.get(GROUP).log_time_at(1e9) == cache.get(GROUP).log_time_at(10.0 + LOG_TIME_EXTRAPOLATION_S_MAX)
    cache.record_reply(GROUP, "a", 4, 4_000, 20.0)
    assert cache.get(GROUP).log_time_at(20.0) == 4_000


def test_only_replica_is_tried_again() -> None:
    """There is no other one."""
    cache = new_cache("b")
    assert nodes_tried(cache, 2) == ["b", "b"]


def test_leader_of_an_older_term_is_ignored() -> None:
    """This applies to replies, redirects and the replica on this node."""
    cache = new_cache()
    cache.record_reply(GROUP, "b", 5, 70, 0.0)
    assert not cache.follow_redirect(GROUP, "c", 4)
    assert not cache.follow_redirect(GROUP, None, 9)
    cache.update_from_replica(GROUP, "c", 4, 0.0)
    cache.update_from_replica(GROUP, None, 9, 0.0)
    cache.record_reply(GROUP, "c", 4, 90, 0.0)
    assert cache.leader(GROUP) == "b"
    cache.mark_unreachable(GROUP, "b", only(*NODES))
    assert cache.follow_redirect(GROUP, "b", 5), "a redirect replaces a guess of the same term"
    cache.update_from_replica(GROUP, "a", 6, 0.0)
    assert (cache.leader(GROUP), cache.get(GROUP).term, cache.get(GROUP).log_time_ms) == ("a", 6, 70)


def test_local_replica_can_name_its_leader_before_the_topology_is_known() -> None:
    """The cache keeps this leader."""
    cache = LeaderCache()
    cache.update_from_replica(GROUP, None, 3, 0.0)
    cache.update_from_replica(GROUP, "c", 4, 0.0)
    cache.update_topology(topology("a", "b", "c"))
    assert cache.leader(GROUP) == "c"
