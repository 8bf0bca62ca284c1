"""What each node does for a purge, once the leaders have removed the dead values from the replicated rows."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import aclosing
from math import ceil

from ringhold.api.limits import MIB
from ringhold.ring.topology import SYSTEM_GROUP, partition_of_group

from ...cluster.replication.replication import Replication
from ...cluster.scrub.scrubber import Scrubber
from ...context import NodeContext
from ...state.datadir.disk_space import CHECK_INTERVAL_S, TRANSFER_FLOOR_PERCENT
from ...state.datadir.leftovers import Leftovers
from ...state.storage.engine import PurgeFailed
from .jobs import Job, Obstacle

SPACE_WAIT_S = 3 * CHECK_INTERVAL_S
"""The measured free space may still count a second file that another purge, or a node of the host, has just deleted."""


class NodeTasks:
    """`marks` has a log index for each partition. The tasks raise Abandoned, Obstacle and EngineFailed.

    `forget_copies` has a function for each part of the node that keeps keys or values, and could hand them out later.
    """

    def __init__(
        self,
        *,
        context: NodeContext,
        replication: Replication,
        scrubber: Scrubber,
        leftovers: Leftovers,
        forget_copies: Sequence[Callable[[], None]],
    ) -> None:
        self._engine = context.engine
        self._replication = replication
        self._replica_set = replication.replica_set
        self._scrubber = scrubber
        self._leftovers = leftovers
        self._forget_copies = forget_copies
        self._rewriting = asyncio.Lock()

    async def check(self) -> None:
        """Raises Obstacle if a purge that begins now could not end on this node.

        The histories and logs need no room, because they go first. Their size is an estimate, so `rewrite_files`
        checks again.
        """
        states = [machine.state for machine in self._replica_set.state_machines.values()]
        histories = sum(state.history_bytes + state.history_dropped_bytes for state in states)
        await self._check(histories + sum(replica.log.size_bytes for replica in self._replica_set.replicas.values()))

    async def _check(self, deleted_bytes: int = 0) -> None:
        await self._check_copies()
        if missing := self._missing_bytes(deleted_bytes):
            raise Obstacle(f"needs {ceil(missing / MIB)} MiB more free disk space to rewrite its files: add space")

    def _missing_bytes(self, deleted_bytes: int = 0) -> int:
        reserve = self._replication.admission.reserve
        if not reserve.space.total_bytes:  # the device is not checked yet, and the engine checks it too
            return 0
        floor = reserve.bytes * TRANSFER_FLOOR_PERCENT // 100 + reserve.compaction_bytes + reserve.reserved_bytes
        return max(0, self._engine.purge_bytes(deleted_bytes) + floor - reserve.space.free_bytes)

    async def _check_copies(self) -> None:
        if copies := await self._leftovers.copies():
            names = ", ".join(copies)
            raise Obstacle(f"keeps old data in {names}: when `ringhold health` succeeds, delete that")
        if kept := self._replica_set.kept_groups - {SYSTEM_GROUP}:  # no leader may ever replace them
            raise Obstacle(
                f"keeps the records of a lost replica of partition {partition_of_group(min(kept))}: see "
                "docs/operate/lost-disks.md#salvage-a-corrupt-replica. If it still does when `ringhold health` "
                "succeeds, remove the node and destroy its disk"
            )
        if self._scrubber.comparison.differences:
            raise Obstacle("has found replicas that differ: see docs/operate/troubleshoot.md#replicas-differ")

    async def catch_up(self, job: Job, marks: Sequence[int]) -> None:
        """Wait until the node has no rows from before the marks."""
        while what := self._unsettled(marks):
            await job.wait(what)

    def _unsettled(self, marks: Sequence[int]) -> str:
        """The first thing that keeps rows from before the marks, or nothing. A removed replica does until it goes."""
        for group in self._replica_set.undeleted_groups:
            if group != SYSTEM_GROUP:
                return f"the deletion of a former replica of partition {partition_of_group(group)}"
        for group, replica in self._replica_set.replicas.items():
            if group == SYSTEM_GROUP:  # it has no records
                continue
            partition = partition_of_group(group)
            if not self._replica_set.is_healthy(group) or replica.applied_index < marks[partition]:
                return f"the replica of partition {partition} to catch up"
        return ""

    def _compact_logs(self, marks: Sequence[int]) -> str:
        """Compact the logs up to the marks, which all members have reached. Returns what is not deleted yet, if any.

        The entry at a mark stays in storage, and has no dead value.
        """
        left = ""
        for group, replica in self._replica_set.replicas.items():
            if group != SYSTEM_GROUP and replica.log.compacted.start < (mark := marks[partition_of_group(group)]):
                if replica.log.first_index < mark:
                    replica.log.compact(mark)
                self._replication.write_loop.schedule(group)
                left = f"the deletion of the log of partition {partition_of_group(group)}"
        return left

    def _stale_duplicates(self) -> str:
        is_stale = None in self._engine.get_many(self._scrubber.claims.duplicates)
        return "the check of duplicates in unique indexes" if is_stale else ""

    async def rewrite_files(self, job: Job, marks: Sequence[int]) -> None:
        """Delete the node's own rows with dead values, and then remove all deleted rows from its files.

        A replica that arrives after the first part is copied from a node that has caught up, so it brings none back.
        """
        await job.wait_while(self._rewriting.locked, "another purge")
        async with self._rewriting:
            if self._missing_bytes():
                await job.wait("free disk space", SPACE_WAIT_S)
            while what := self._unsettled(marks) or self._compact_logs(marks) or self._stale_duplicates():
                await job.wait(what)
            for forget in self._forget_copies:
                forget()
            await self._check()
            try:
                await self._purge_engine(job)
            except PurgeFailed as failure:
                raise Obstacle(f"could not rewrite its files: {failure}") from failure
            await self._leftovers.empty_log()

    async def _purge_engine(self, job: Job) -> None:
        async with aclosing(self._engine.purge()) as steps:
            while True:
                async with job.step():
                    step = await anext(steps, None)
                if step is None:
                    return
                job.share_done = step.share_done
                if step.is_waiting:
                    await job.wait("reads, transfers or compactions that use the old files")
