"""With `reads = quorum` no leader has a lease. All features work, and none relies on a clock for what it promises."""

import asyncio
from contextlib import closing

import pytest
from simulation.test_backups import begin, read
from simulation.test_healing import HealingCluster, run
from simulation.test_index_builds import found, soon
from simulation.test_index_rights import with_users
from simulation.test_index_watches import add, responses
from simulation.test_unique_builds import built, claims_on, holder_of, numbered, store
from simulation.test_usage import du
from support.simulated_cluster import cluster
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import EpochRequest, Request
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2
from ringhold.node.cluster.membership.topology_contact import LEASE_S
from ringhold.node.cluster.replication.pending import NotLeader
from ringhold.node.control.admin.replica_survey import survey_replicas
from ringhold.node.node import LEADER_WAIT_S_MAX
from ringhold.node.state.raft.replica import Replica
from ringhold.ring.topology import SYSTEM_GROUP, NodeState

pytestmark = pytest.mark.long

ALL = (0, 1, 2)


async def stale_bound(node, key):
    request = kv_pb2.GetRequest(key=key, consistency=kv_pb2.CONSISTENCY_STALE)
    header = (await node.gateway.get(request, soon(node))).header
    return header.behind_ms if header.HasField("behind_ms") else None


@virtual_time
async def test_the_features_work_together():
    began = asyncio.get_running_loop().time()
    async with cluster(without_leases=ALL) as made:
        assert asyncio.get_running_loop().time() - began < LEADER_WAIT_S_MAX
        nodes = [made.node(number) for number in ALL]
        node = nodes[0]
        await eventually(lambda: not any(each.reason_not_caught_up() for each in nodes))
        assert not any(each.groups.groups_with_read_lease(each.groups.group_ids) for each in nodes)

        await store(node, numbered(12))
        await built(node)
        assert await holder_of(nodes[1], "v3") == b"k3"
        assert await found(nodes[2], b"v3") == 1
        assert len(await read(nodes[1], await begin(node))) == (await du(nodes[2])).records == 12
        assert await stale_bound(node, b"k3") is None

        status = await node.administration.status.status(soon(node))
        assert (status.health, list(status.problems)) == (cluster_pb2.CLUSTER_HEALTH_HEALTHY, [])
        assert sum(each.describe().keys for each in nodes) == 12
        survey = await survey_replicas(node.topology_store.topology, node.replication, node.groups.node_id, node._clock)
        assert survey.leaderless == 0

        with closing(nodes[1].gateway.watches.open("")) as stream:
            add(stream, 1, ("i", "new"))
            await responses(stream)
            await store(node, dict.fromkeys(numbered(12)) | {b"k0": "new"})
            assert [change.key for each in await responses(stream) for change in each.changes] == [b"k0"]
        await eventually(lambda: claims_on(node) == 1, 60)

        await with_users(made)
        await pass_time(LEASE_S + 1)
        assert all(each.topology_contact.are_rules_current() for each in nodes)
        assert not made.failures


@pytest.mark.exhaustive
def test_nodes_join_leave_and_are_healed():
    async def scenario(made: HealingCluster) -> None:
        for machine in made.machines:
            machine.reads = "quorum"
        await made.start()
        await made.write_records(8)
        for name in ("n4", "n5"):
            machine = made.simulator.new_machine("")
            machine.reads = "quorum"
            made.machines.append(machine)
            machine.boot()
            await made.wait_until(lambda name=name: made.state(name) is NodeState.NORMAL and made.topology.is_settled)
        await made.change(decommission="n2")
        await made.wait_until(lambda: made.state("n2") in (None, NodeState.REMOVED))
        stopped = made.system_leader
        await stopped.stop()
        await made.wait_until_healed(stopped.name)
        await made.check_records(8, through="n5" if stopped.name == "n4" else "n4")

    run(scenario, 3)


@virtual_time
async def test_a_leader_whose_clock_stands_still_decides_nothing_alone(monkeypatch):
    """Its support never seems to expire. An old epoch would let other nodes serve users whose rights are revoked."""
    async with cluster(without_leases=ALL) as made:
        node = next(made.node(number) for number in ALL if SYSTEM_GROUP in made.led_by(number))
        changes = node.rebalancing.topology_changes
        assert await changes.committed_epoch() == changes.topology.epoch
        monkeypatch.setattr(Replica, "_supported_until", lambda *_: float("inf"))
        for machine in made.machines:
            if machine.node is not node:
                machine.crash(0.0, silently=True)
        replies = []
        node.peer_service.serve(Request(epoch=EpochRequest()), replies.append)
        calls = changes.committed_epoch(), changes.dry_run(lambda same: same), changes.commit(lambda same: same)
        assert [type(each) for each in await asyncio.gather(*calls, return_exceptions=True)] == [NotLeader] * 3
        await eventually(lambda: replies)
        assert replies[0].HasField("failure")
        assert changes.is_leader


@virtual_time
async def test_one_member_without_leases_makes_the_staleness_bounds_unknown():
    """Only a leader with a lease needs the clock of no other node."""
    async with cluster(without_leases=(0,)) as made:
        await store(made.node(0), {made.key_of(0): "a", made.key_of(1): "b"})
        await pass_time(1)
        assert [await stale_bound(made.node(number), made.key_of(0)) for number in ALL] == [None] * 3
        assert [await stale_bound(made.node(number), made.key_of(1)) for number in (0, 1)] == [None, 0]
