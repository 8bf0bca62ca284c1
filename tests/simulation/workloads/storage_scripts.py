"""Scripts that damage or copy a disk, or interrupt a snapshot."""

import asyncio

from ringhold.node.state.storage import keyspace

from ..world.loop import holds_within
from ..world.machines import Machine
from ..world.network import Channel
from ..world.scripted import GROUP, KEYS, ScriptedCluster

DIAL_S_MAX = 3.0
"""Within this time a process has dialled its peers several times."""


async def damage_row_of_leader(cluster: ScriptedCluster) -> Machine:
    """Set the first key and damage the leader's copy. Returns the leader."""
    leader = cluster.leader_first()[0]
    await cluster.client(leader).set(KEYS[0])
    await cluster.simulator._wait_until_applied()
    cluster.flip_bit(leader, keyspace.row_key(GROUP, KEYS[0]))
    return leader


async def damaged_row_is_read(cluster: ScriptedCluster) -> None:
    """The leader's copy of a record is damaged, and a Get asks for it."""
    leader = await damage_row_of_leader(cluster)
    await cluster.client(leader).get(KEYS[0])


async def damaged_row_is_queried(cluster: ScriptedCluster) -> None:
    """The leader's copy of a record is damaged, and a query asks for it."""
    leader = await damage_row_of_leader(cluster)
    await cluster.client(leader).query()


async def vote_is_damaged_while_the_node_runs(cluster: ScriptedCluster) -> None:
    """The scrub at the end finds it."""
    cluster.flip_bit(cluster.machines[0], keyspace.vote_key(GROUP))


async def node_starts_with_a_damaged_replica_record(cluster: ScriptedCluster) -> None:
    """The node can't know which replica it had."""
    machine = cluster.machines[0]
    machine.crash(0.0, silently=False)
    cluster.flip_bit(machine, keyspace.replica_key(GROUP))


async def node_starts_with_a_damaged_vote(cluster: ScriptedCluster) -> None:
    """The damage happens while the node is down, so it can't repair the vote from memory."""
    leader = cluster.leader_first()[0]  # it has certainly voted in its term
    leader.crash(0.0, silently=False)
    cluster.flip_bit(leader, keyspace.vote_key(GROUP))


async def node_starts_with_a_damaged_entry(cluster: ScriptedCluster) -> None:
    """The entry is the last of the log. The follower has synced and acknowledged it, but not applied it."""
    leader, follower, _ = cluster.leader_first()
    await cluster.leave_entry_uncommitted(leader)
    last_index = follower.node.groups._replicas[GROUP].log.last_index
    follower.crash(0.0, silently=False)
    cluster.flip_bit(follower, keyspace.log_key(GROUP, last_index))


async def node_crashes_during_an_installation(cluster: ScriptedCluster) -> None:
    """The replica has acknowledged an entry that it had not applied when it gave up its rows."""
    leader, follower, _ = cluster.leader_first()
    await cluster.write_large_records()
    await cluster.leave_entry_uncommitted(leader)
    cluster.give_up_rows(follower)
    cluster.network.heal_all()
    await cluster.running_installation(follower)
    follower.crash(0.0, silently=False)


async def snapshot_is_resumed_after_a_write(cluster: ScriptedCluster) -> None:
    """The write changes a record that was sent before the stream broke."""
    leader, follower, _ = cluster.leader_first()
    await cluster.write_large_records()
    cluster.give_up_rows(follower)
    await cluster.running_installation(follower)
    await cluster.client(leader).set(KEYS[0])
    for stream in list(leader.environment.peer_network.streams.values()):
        stream.sever((0.0, 0.0))


async def stale_read_during_an_installation(cluster: ScriptedCluster) -> None:
    """The read asks the installing node for a record that it has deleted and not received yet."""
    follower = cluster.leader_first()[1]
    await cluster.write_large_records()
    await asyncio.sleep(1.0)  # so that the staleness bound begins after the writes
    cluster.give_up_rows(follower)
    await cluster.running_installation(follower)
    await cluster.client(follower).get_stale(KEYS[-1])


async def followers_are_rebuilt_from_a_damaged_leader(cluster: ScriptedCluster) -> None:
    """One follower after the other needs a snapshot, while a row of the leader is damaged. One copy is always good."""
    leader = await damage_row_of_leader(cluster)
    for follower in cluster.leader_first()[1:]:
        cluster.give_up_rows(follower)
        await cluster.heal()
    await cluster.client(leader).get(KEYS[0])


async def node_starts_on_an_outdated_copy(cluster: ScriptedCluster) -> None:
    """The copy dials the others. It gets no gossip, which would stop it too, so only their check of its hello helps."""
    original = min(cluster.machines, key=lambda machine: machine.node_id)  # the lower id dials
    backup = original.backup()
    original.crash(0.0, silently=False)
    await cluster.heal()
    copy = cluster.simulator._clone_machine(original)
    copy.restore(backup)
    copy.on_identity_conflict = lambda error: copy.crash(0.0, silently=False)
    cluster.isolate(copy, Channel.CALLS)
    copy.boot()
    connections = copy.environment.peer_network.connections

    def is_accepted() -> bool:
        return any(end.peer.machine == copy.name for each in connections.values() for end in each.ends)

    assert await holds_within(DIAL_S_MAX, lambda: is_accepted() or not copy.is_up)
    if is_accepted():
        cluster.simulator.history.add_violation(f"a node accepts {copy.name}, which runs on a copy of a disk")


async def engine_is_removed_from_an_outdated_copy(cluster: ScriptedCluster) -> None:
    """The copy repeats the generation in which the node has last lost its engine, and a voter waits for a snapshot."""
    follower = cluster.leader_first()[1]
    backup = follower.backup()
    follower.is_damaged = True
    follower.crash(0.0, silently=False)
    follower.wipe()
    await cluster.heal()
    await cluster.write_large_records()
    cluster.give_up_rows(follower)
    await cluster.running_installation(follower)
    follower.crash(0.0, silently=False)
    follower.restore(backup)
    follower.wipe()
    await cluster.simulator._nemesis.disks._run_restored(follower)


async def rebuilt_engine_with_a_tombstone_is_restored(cluster: ScriptedCluster) -> None:
    """The backup has no replicas, as if they had all moved away. Since then, the node has got new ones."""
    follower = cluster.leader_first()[1]
    follower.is_damaged = True
    follower.crash(0.0, silently=False)
    follower.wipe()
    follower.boot()
    follower.process.run(follower.node.replication.replica_set.destroy_replica, GROUP, "the script says so")
    backup = follower.backup()
    await cluster.heal()
    await cluster.write_large_records()
    follower.crash(0.0, silently=False)
    await cluster.heal()
    cluster.give_up_rows(follower)
    await cluster.running_installation(follower)
    follower.crash(0.0, silently=False)
    follower.restore(backup)
    follower.environment.on_engine_lost(follower)
    await cluster.simulator._nemesis.disks._run_restored(follower)


async def disk_is_lost_permanently(cluster: ScriptedCluster) -> None:
    """The nemesis wipes engines until it decides that a machine never returns. A new node replaces it."""
    await cluster.write_large_records()
    disks = cluster.simulator._nemesis.disks
    while not disks.lost_machines:
        await cluster.heal()
        await disks._wipe()
    (lost,) = disks.lost_machines
    await cluster.join(lost.name)
    await cluster.wait_until_settled()
