"""Builds and runs both sides of a node's snapshot transfers: sending them, and installing them."""

import asyncio
from collections.abc import Sequence
from functools import partial

from ...context import NodeContext
from ..replication.pacer import Job
from ..replication.replication import Replication
from ..replication.throttle import Throttle
from .installer import INSTALLS_MAX, FetchSnapshot, SnapshotInstaller
from .progress import TransferLog
from .source import SnapshotSource


class Snapshots:
    """The source and the installer. Both follow the node's pacer."""

    def __init__(self, *, context: NodeContext, replication: Replication, fetch: FetchSnapshot) -> None:
        clock, rate = context.clock, context.settings.snapshot_bytes_per_s_max
        self._supervisor = context.supervisor
        self._topology_store = context.topology_store
        self._installer_tasks: list[asyncio.Task[None]] = []
        pace = partial(replication.pacer.observe_work, Job.SNAPSHOT)
        sending, receiving = (Throttle(clock=clock, bytes_per_s_max=rate, pace=pace) for _ in range(2))
        self.source = SnapshotSource(
            replication=replication,
            clock=clock,
            rng=context.rng,
            throttle=sending,
            changed_bytes_max=context.settings.memory.changed_key_bytes,
            warn=context.warn,
        )
        self.installer = SnapshotInstaller(
            replica_set=replication.replica_set,
            fetch=fetch,
            clock=clock,
            throttle=receiving,
            log=TransferLog(
                log=context.log, warn=context.warn, target=context.settings.node.name, name_of=self._name_of
            ),
            disk_reserve=replication.admission.reserve,
            targets_of=self._targets_of,
        )

    def _targets_of(self, group: int) -> Sequence[str]:
        return self._topology_store.topology.targets_of(group)

    def _name_of(self, node_id: str) -> str:
        node = self._topology_store.topology.node(node_id)
        return node.name if node else node_id

    def start(self) -> None:
        self._supervisor.spawn("snapshot_source", self.source.run())
        for number in range(INSTALLS_MAX):
            self._installer_tasks.append(self._supervisor.spawn(f"snapshot_installer_{number}", self.installer.run()))
        self._installer_tasks.append(self._supervisor.spawn("snapshot_repairs", self.installer.run_repairs()))

    async def stop(self) -> None:
        """End all transfers. They start again on another node, or after the restart."""
        self.source.close()
        for task in self._installer_tasks:
            task.cancel()
        await asyncio.gather(*self._installer_tasks, return_exceptions=True)
