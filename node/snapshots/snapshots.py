"""Builds the parts that copy groups: to replicas that need more than the log has, and from other nodes."""

import asyncio

from ..context import NodeContext
from ..datadir.disk_space import Reserve
from ..replication.command_latency import CommandLatency
from ..replication.replicas import ReplicaSet
from .installer import INSTALLS_MAX, FetchSnapshot, SnapshotInstaller
from .pace import SnapshotPacer
from .source import SnapshotSource
from .throttle import SnapshotThrottle


class Snapshots:
    """The source and the installer. Both slow down by one `pace`, which watches the `latency` of commands."""

    def __init__(
        self,
        *,
        context: NodeContext,
        replica_set: ReplicaSet,
        latency: CommandLatency,
        fetch: FetchSnapshot,
        disk_reserve: Reserve,
    ) -> None:
        engine, clock, rate = context.engine, context.clock, context.settings.snapshot_bytes_per_s_max
        self._supervisor = context.supervisor
        self._installer_tasks: list[asyncio.Task[None]] = []
        self.pace = SnapshotPacer(latency, clock.now())
        sending, receiving = (SnapshotThrottle(clock=clock, bytes_per_s_max=rate, pacer=self.pace) for _ in range(2))
        self.source = SnapshotSource(
            engine=engine, replica_set=replica_set, clock=clock, rng=context.rng, throttle=sending
        )
        self.installer = SnapshotInstaller(
            engine=engine,
            replica_set=replica_set,
            fetch=fetch,
            clock=clock,
            throttle=receiving,
            log=context.log,
            disk_reserve=disk_reserve,
        )

    def start(self) -> None:
        self._supervisor.spawn("snapshot_source", self.source.run())
        for number in range(INSTALLS_MAX):
            self._installer_tasks.append(self._supervisor.spawn(f"snapshot_installer_{number}", self.installer.run()))

    async def stop(self) -> None:
        """End all copies. They start again on another node, or after the restart."""
        self.source.close()
        for task in self._installer_tasks:
            task.cancel()
        await asyncio.gather(*self._installer_tasks, return_exceptions=True)
