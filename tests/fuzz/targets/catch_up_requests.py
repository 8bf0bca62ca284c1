"""The padding of link tests and the advice to take a snapshot, on a whole node."""

from fuzz.choices import Choices
from support.simulated_cluster import cluster, put
from support.virtual_time import pass_time, virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Reply, Request, SnapshotAdvice
from ringhold.node.cluster.peers.bandwidth import PADDING_BYTES


@virtual_time
async def check(data: bytes) -> None:
    """Each request is answered at once, only oversized padding fails, and no current replica gives up its rows."""
    choices = Choices(data)
    async with cluster(2) as made:
        await pass_time(1)  # until the followers know that they are current
        node = made.node(0)
        replica_set = node.replication.replica_set
        while choices.has_more:
            kind = choices.byte() % 3
            if kind == 0:
                request = Request(padding=choices.octets())
            else:
                request = Request(snapshot_advice=choices.message(SnapshotAdvice))
            if kind == 2:  # get past the first checks
                advice, replica = request.snapshot_advice, choices.pick(list(replica_set.replicas.values()))
                advice.group, advice.leader = replica.group, replica.leader or ""
                advice.table_engine = replica_set.engine.name
            replies: list[Reply] = []
            node.peer_service.serve(request, replies.append)
            assert [reply.HasField("failure") for reply in replies] == [len(request.padding) > PADDING_BYTES]
            assert not node.snapshots.installer.queued
        await put(node, b"key")
        assert not made.failures
