"""A cluster for the public client in which a node can crash. Its unary calls then fail as on a closed connection."""

import asyncio
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager
from typing import Any

import grpc
from simulation.world.loop import POLL_S
from simulation.world.machines import PARTITIONS, Machine

from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

from .cluster import CallContext, Channel, ModelCluster, rpc_error
from .worlds import World


class CrashingCluster(ModelCluster):
    gateway: Machine | None = None
    """If set, all new connections lead to this node."""

    def leader_first(self, key: bytes) -> list[Machine]:
        group = group_of_partition(partition_of(key, PARTITIONS))
        return sorted(self._machines.values(), key=lambda each: not each.node.replication.groups.is_leader(group))

    def _open_channel(self, address: str, *_: Any, **__: Any) -> Channel:
        machine = self.gateway or self._machines[address.partition(":")[0]]
        return BreakingChannel(self, machine, self._interfaces[machine.name])


class BreakingChannel(Channel):
    async def _serve(self, path: str, handler: Coroutine[Any, Any, Any], context: CallContext) -> Any:
        if not self._machine.is_up:
            handler.close()
            raise rpc_error(grpc.StatusCode.UNAVAILABLE, "Connection refused", ())
        task = super()._serve(path, handler, context)
        try:
            while self._machine.is_up:
                if task.done():
                    return task.result()
                await asyncio.wait([task], timeout=POLL_S)  # a task of a crashed process never ends
        finally:
            task.cancel()
        raise rpc_error(grpc.StatusCode.UNAVAILABLE, "Socket closed", ())


@asynccontextmanager
async def crashing_cluster() -> AsyncIterator[CrashingCluster]:
    cluster = CrashingCluster(World(0, 3, has_slow_disks=False, limits={}, constants={}, client={}))
    with cluster.installed():
        await cluster.start()
        yield cluster
    assert not cluster.failures, cluster.failures
