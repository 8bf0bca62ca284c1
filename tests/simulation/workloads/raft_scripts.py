"""Scripts in which a leader loses its followers, or a client returns minutes later."""

import asyncio

from ringhold.node.state.raft.states import ReplicaRole
from ringhold.node.state.statemachine.dedupe import DEDUPE_WINDOW_MS, MINUTE_MS

from ..checkers.history import Mutation
from ..world.health import leader_of
from ..world.network import Channel
from ..world.scripted import GROUP, KEYS, MAY_FAIL, ScriptedCluster

NEVER_S = (100.0, 100.0)
"""A sync that does not end before the crash."""
CLOSE_NOTICED_S = 0.05
"""After this time, a node knows that the connections of a crashed one are closed."""


async def power_fails_before_a_follower_syncs(cluster: ScriptedCluster) -> None:
    """Only the leader has synced an entry when it crashes. The two others continue without it."""
    leader, follower, absent = cluster.leader_first()
    await cluster.client(leader).set(KEYS[0])
    cluster.block_to(absent, Channel.RAFT)
    follower.sync_s = NEVER_S
    await cluster.client(leader, MAY_FAIL).set(KEYS[0])
    leader.crash(0.0, silently=False)
    follower.crash(1.0, silently=False)
    follower.sync_s = absent.sync_s
    follower.boot()
    cluster.network.heal_all()
    await cluster.client(absent).get(KEYS[0])


async def leader_gives_up_with_an_entry_in_flight(cluster: ScriptedCluster) -> None:
    """The followers have the entry, so it is committed later, after the client has got its error.

    They are down meanwhile. Otherwise a retry that gets no reply in time would make the outcome unknown by itself.
    """
    leader, *followers = cluster.leader_first()
    index = leader.node.groups._replicas[GROUP].log.last_index + 1
    logs = [follower.node.groups._replicas[GROUP].log for follower in followers]
    setting = asyncio.ensure_future(cluster.leave_entry_uncommitted(leader))
    await cluster.wait_until(lambda: all(log.durable_index >= index for log in logs))
    for follower in followers:
        follower.crash(0.0, silently=False)
    await asyncio.sleep(CLOSE_NOTICED_S)
    cluster.give_up_rows(leader)
    await setting


async def leader_gets_only_heartbeats(cluster: ScriptedCluster) -> None:
    """The followers receive nothing from their leader and replace it, while it still gets their heartbeats."""
    leader, *followers = cluster.leader_first()
    cluster.block_from(leader)
    cluster.block_to(leader, Channel.RAFT, Channel.REQUESTS)
    await cluster.wait_until(lambda: leader_of(GROUP, followers) is not None)


async def last_supporter_restarts(cluster: ScriptedCluster) -> None:
    """The leader's lease rests on one follower, which restarts while the other one asks for votes."""
    leader, supporter, candidate = cluster.leader_first()
    cluster.network.block(leader.name, candidate.name)
    cluster.network.block(candidate.name, leader.name)
    replica = candidate.node.groups._replicas[GROUP]
    await cluster.wait_until(lambda: replica.role is ReplicaRole.PRE_CANDIDATE)
    cluster.isolate(leader)
    supporter.crash(0.0, silently=False)
    supporter.boot()
    await cluster.wait_until(lambda: leader_of(GROUP, [supporter, candidate]) is not None)


async def deposed_leader_is_queried(cluster: ScriptedCluster) -> None:
    """A leader has handed a group over, and hears neither of the election nor of the record that is set after it."""
    leader, successor, _ = cluster.leader_first()
    reader = cluster.client(leader, MAY_FAIL)
    await reader.get(KEYS[0])  # a new client asks for the topology, from which its node would learn of the successor
    groups = leader.node.groups
    replica = groups._replicas[GROUP]
    await cluster.wait_until(lambda: replica.match_index(successor.node_id) == replica.log.last_index)
    cluster.block_to(leader, Channel.RAFT)
    transfer = leader.process.run(replica.transfer_leadership, successor.node_id, leader.clock.now())
    leader.process.run(groups._write_loop.carry_out, replica, transfer)
    await cluster.wait_until(lambda: leader_of(GROUP, [successor]) is not None)
    await cluster.client(successor).set(KEYS[0])
    await cluster.client(successor).get(KEYS[0])
    assert groups.is_leader(GROUP), "a node that has stepped down refuses a query even without a lease check"
    await reader.query()


async def request_is_retried_after_its_window(cluster: ScriptedCluster) -> None:
    """The retry comes when the dedupe table has evicted the outcome."""
    client = cluster.client(cluster.machines[0])
    mutation = await client.set(KEYS[0])
    await evict_outcome(cluster, mutation)
    await client.retry(mutation)


async def request_is_resolved_after_its_window(cluster: ScriptedCluster) -> None:
    """The client asks for an unknown outcome when the dedupe table has evicted it."""
    leader = cluster.leader_first()[0]
    cluster.block_to(leader, Channel.RAFT)
    mutation = await cluster.client(leader, MAY_FAIL).set(KEYS[0])
    await cluster.heal()
    await evict_outcome(cluster, mutation)
    await cluster.client(leader).resolve(mutation)


async def evict_outcome(cluster: ScriptedCluster, mutation: Mutation) -> None:
    """Suspend all machines and write, until the log time has left the window of the mutation behind."""
    machine = cluster.machines[0]
    while machine.node.groups.state_machine(GROUP).state.log_time_ms < mutation.anchor + DEDUPE_WINDOW_MS + MINUTE_MS:
        for each in cluster.machines:
            each.clock.suspend(DEDUPE_WINDOW_MS / 1000)
        await cluster.client(machine).set(KEYS[1])
        await cluster.simulator._wait_until_applied()
