"""A program for 0.1.0 with storage format 1: `python deprecated_program.py ENDPOINT KEY`. Needs one node, node-1."""

import asyncio
import sys

import grpc

from ringhold import (
    AsyncClient,
    Change,
    Client,
    ClientConfig,
    Fate,
    Get,
    KeepNode,
    Order,
    Outcome,
    Resolution,
    Set,
    Topology,
)
from ringhold.api.errors import REASONS, in_doubt
from ringhold.api.proto.ringhold.v1 import cluster_pb2, cluster_pb2_grpc, kv_pb2, kv_pb2_grpc

endpoint, key = sys.argv[1], sys.argv[2].encode()
config = ClientConfig(avoidance_s_min=0.1, avoidance_s_max=2, coalesced_above=4)
assert (config.avoidance_s_min, config.avoidance_s_max, config.coalesced_above) == (0.1, 2, 4)

with Client(endpoint, timeout_s=60, config=config) as client:
    topology = client.topology(timeout_s=60)
    assert isinstance(topology, Topology)
    anchor = max(1, topology.partitions[client.explain(key, timeout_s=60).partition].log_time_ms)
    version = client.set(key, "v", {"name": key}, request_id=key, anchor=anchor, timeout_s=60)
    assert [match.key for match in client.find("name", key, timeout_s=60)] == [key]

    doubt = in_doubt("no answer", key, anchor, b"other").about(key)
    resolution = client.resolve(doubt=doubt, timeout_s=60)
    assert resolution.fate is Fate.APPLIED
    assert [(change.version, change.existed) for change in resolution.changes] == [(version, False)]
    assert isinstance(resolution.changes[0], Change)
    assert resolution == Resolution(fate=Fate.APPLIED, changes=(Change(version, False),))

    outcomes = client.batch([Set(key, "w"), Get("absent")], timeout_s=60)
    assert all(isinstance(each, Outcome) for each in outcomes)
    assert isinstance(outcomes[1], REASONS["KEY_NOT_FOUND"])
    assert client.delete(key, timeout_s=60) > version

    assert client.status(timeout_s=60).nodes[0].reluctant_for == ()
    assert isinstance(KeepNode("node-1"), Order)
    assert client.keep("node-1", timeout_s=60).epoch == client.change(KeepNode("node-1"), timeout_s=60).epoch
    assert len(client.plan(add=1, timeout_s=60).loads) == 2


async def use_asyncio():
    async with AsyncClient(endpoint, timeout_s=60) as client:
        await client.set(key, "x", {"name": key}, timeout_s=60)
        assert (await client.get(key, timeout_s=60)).value == b"x"
        assert [match.key async for match in client.find("name", key, timeout_s=60)] == [key]
        assert (await client.keep("node-1", timeout_s=60)).moves == ()


asyncio.run(use_asyncio())

with grpc.insecure_channel(endpoint) as channel:
    answer = kv_pb2_grpc.KVStub(channel).Resolve(kv_pb2.ResolveRequest(request_id=key, anchor=anchor, key=key))
    assert answer.fate == kv_pb2.FATE_APPLIED
    assert list(answer.outcomes) == [kv_pb2.MutationOutcome(version=version)]
    cluster = cluster_pb2_grpc.ClusterStub(channel)
    changes = [cluster_pb2.Change(keep="node-1"), cluster_pb2.Change(add=2)]
    assert len(cluster.Change(cluster_pb2.ChangeRequest(changes=changes, dry_run=True)).loads) == 3
    *_, last = cluster.Scrub(cluster_pb2.ScrubRequest())
    assert last.groups == last.groups_in_all == 3

print("done")
