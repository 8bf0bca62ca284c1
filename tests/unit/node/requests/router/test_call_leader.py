"""A request to a leader behaves alike whether this node leads or another."""

import asyncio

import pytest
from support.small_cluster import SmallCluster, small_cluster
from support.virtual_time import virtual_time

from ringhold.api.errors import ChangeRefused, Reason, Unavailable, error_for
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Reply, Request
from ringhold.node.cluster.replication.pending import LeadershipLost
from ringhold.node.requests.router.peer_service import PeerHandler, at_once, in_task
from ringhold.ring.topology import group_of_partition

HERE_OR_THERE = pytest.mark.parametrize("leader", ["a", "b"])


async def call(cluster: SmallCluster, leader: str, handler: PeerHandler) -> tuple[str, Reply]:
    """Node "a" calls a leader that has this handler."""
    cluster.nodes[leader].service.handlers["change_quota"] = handler
    group = group_of_partition(cluster.partitions_of(leader)[0])
    return await cluster.nodes["a"].router.call_leader(group, Request(change_quota={}), cluster.clock.now() + 3)


@HERE_OR_THERE
@virtual_time
async def test_only_a_request_to_another_node_is_sent(leader: str) -> None:
    """The handler learns how long it may take, and the caller which node has answered."""
    async with small_cluster("a", "b") as cluster:
        node, reply = await call(cluster, leader, at_once(lambda sent: Reply(change_quota=sent.timeout_ms)))
        assert (node, len(cluster.requests)) == (leader, int(leader != "a"))
        assert 0 < reply.change_quota <= 3_000


@HERE_OR_THERE
@virtual_time
async def test_a_refusal_keeps_its_class_and_details(leader: str) -> None:
    async def refuse(_: Request) -> Reply:
        raise error_for(Reason.CHANGE_REFUSED, "too few nodes", {"node": "c"})

    async with small_cluster("a", "b") as cluster:
        with pytest.raises(ChangeRefused, match="too few nodes") as raised:
            await call(cluster, leader, in_task(refuse))
        assert raised.value.details == {"node": "c"}


@HERE_OR_THERE
@virtual_time
async def test_a_call_is_repeated_after_a_lost_leadership(leader: str) -> None:
    failures = [LeadershipLost("a test")]

    async def serve(_: Request) -> Reply:
        if failures:
            raise failures.pop()
        return Reply(change_quota=7)

    async with small_cluster("a", "b") as cluster:
        assert await call(cluster, leader, in_task(serve)) == (leader, Reply(change_quota=7))


@virtual_time
async def test_a_reply_of_another_kind_is_no_answer() -> None:
    """Its fields would read as zeros."""
    async with small_cluster("a", "b") as cluster:
        with pytest.raises(Unavailable):
            await call(cluster, "b", at_once(lambda _: Reply(epoch={})))


@virtual_time
async def test_the_work_on_this_node_ends_with_its_caller() -> None:
    endings = []

    async def serve(_: Request) -> Reply:
        try:
            return await asyncio.Future()
        finally:
            endings.append("cancelled")

    async with small_cluster("a") as cluster:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.1):
                await call(cluster, "a", in_task(serve))
        assert endings == ["cancelled"]
