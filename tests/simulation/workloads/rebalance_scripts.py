"""Scripts that change the members of the cluster at a bad time."""

import asyncio
from math import inf

from ringhold.api.errors import Unavailable
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ClusterOperation
from ringhold.gossip.core.member import MemberState
from ringhold.node.control.rebalance.rebalancer import REQUEST_S_MAX
from ringhold.ring.topology import SYSTEM_GROUP

from ..world.health import leader_of
from ..world.network import Channel
from ..world.scripted import ScriptedCluster

SLOW_SYNC_S = (0.6, 0.6)
"""Longer than two rounds of the rebalancer, and too short for a node to give its leaderships away."""

STUCK_MOVE_S = 3.0
"""Long enough for all steps of a move that need no snapshot."""

RECORDS = 30
"""Enough for a record in each partition."""


async def two_voters_leave_while_disks_are_slow(cluster: ScriptedCluster) -> None:
    """The rebalancer's next round begins before the first removal is committed."""
    for machine in cluster.machines:
        machine.sync_s = SLOW_SYNC_S
    await cluster.change_topology(ClusterOperation(replication_factor=1))
    await cluster.wait_until_settled()


async def node_crashes_while_a_join_is_stuck(cluster: ScriptedCluster) -> None:
    """The new node gets no replica, so every group needs its three old voters to survive the crash of one."""
    await cluster.write_records(RECORDS)
    crashing, remaining, _ = cluster.machines
    cluster.isolate(await cluster.join(), Channel.RAFT)
    await asyncio.sleep(STUCK_MOVE_S)
    crashing.crash(0.0, silently=False)
    await cluster.check_records(RECORDS, through=remaining.name)


async def node_is_dead_for_a_while(cluster: ScriptedCluster) -> None:
    """It returns after gossip has reported it as dead."""
    leader, absent, _ = cluster.leader_first(SYSTEM_GROUP)
    absent.crash(0.0, silently=False)
    members, reachable = leader.node.membership.gossip.members, (MemberState.ALIVE, MemberState.SUSPECT)
    await cluster.wait_until(lambda: absent.node_id not in [m.node.id for m in members() if m.state in reachable])
    await asyncio.sleep(1.0)


async def new_node_serves_before_it_has_replicas(cluster: ScriptedCluster) -> None:
    """With one replica for each group, no target of a moving group knows where it is."""
    await cluster.write_records(RECORDS)
    await cluster.change_topology(ClusterOperation(replication_factor=1))
    await cluster.wait_until_settled()
    joining = await cluster.join()
    cluster.isolate(joining, Channel.RAFT)
    await cluster.wait_until(lambda: joining.is_ready)
    await cluster.check_records(RECORDS, through=joining.name)


async def change_is_sent_to_a_deposed_leader(cluster: ScriptedCluster) -> None:
    """The change undoes one that the isolated node has missed, so it looks as if there were nothing to do."""
    deposed, other, cordoned = cluster.leader_first(SYSTEM_GROUP)
    cluster.isolate(deposed)
    await cluster.wait_until(lambda: leader_of(SYSTEM_GROUP, [other, cordoned]) is not None)
    await cluster.change_topology(ClusterOperation(cordon=cordoned.name), through=other.name)
    try:
        await cluster.change_topology(ClusterOperation(uncordon=cordoned.name), through=deposed.name)
    except Unavailable:
        return
    cluster.simulator.history.add_violation(f"{deposed.name} acknowledges a topology change without a majority")


async def topology_changes_during_a_round(cluster: ScriptedCluster) -> None:
    """The rebalancer waits for a node that gets no requests, so its steps are outdated when it sends them."""
    leader, _, deaf = cluster.leader_first(SYSTEM_GROUP)
    for machine in cluster.machines:
        machine.node.peering._links._stalled_checks_max = inf  # else the link counts as down, which ends the wait
    cluster.block_to(deaf, Channel.REQUESTS)
    cordons = [ClusterOperation(cordon=deaf.name), ClusterOperation(uncordon=deaf.name)] * 3
    running = []
    for change in [ClusterOperation(replication_factor=2), *cordons]:
        running.append(asyncio.ensure_future(cluster.change_topology(change, through=leader.name)))
        await asyncio.sleep(REQUEST_S_MAX / 2)
    await asyncio.gather(*running)
