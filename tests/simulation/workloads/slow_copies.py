"""Rebuilds a replica under writes, so slowly that the snapshot transfer outlasts any view and the log (P22).

The transfer has a low rate limit or a slow link, which may break. Any transfer finishes once writes stop, so this one
must finish while clients are still writing, and on its first attempt. No request may fail, but a write may time
out if the source has throttled writers for more than half of its timeout.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from math import inf

from ringhold.node.cluster.snapshots import brake, chunks
from ringhold.node.cluster.snapshots.source import PART_POLL_S

from ..checkers.copy_checker import shared_rows
from ..checkers.index_ledger import GROUPS
from ..world.health import leader_of, replica_problem
from ..world.loop import wait_until
from ..world.machines import Machine
from ..world.simulator import LivenessViolation, Simulator
from ..world.snapshot_streams import NOTICE_S

COPY_S = 6.0
"""How long the rows that the group has at the beginning take. The clients have written them in less time."""

COPY_S_MAX = 5 * COPY_S
"""Writers may take half of the stream, and lengthen the walk until they have to wait.

The time of the stalls that are injected into table exports does not count, but the rows written during them do.
"""

SLOW_LINK_CHANCE = 0.5
"""Otherwise the rate limit is low."""

CHUNK_S_MAX = 0.03
"""Few requests should time out, so half of the link carries the rows of all waiting requests within their timeout.
test_live_copies.py shows that a transfer also ends over a slower link."""

BREAK_CHANCE = 0.5


class SlowCopy:
    """Of the group with the most entries, to one of its followers. The cluster must be healthy."""

    def __init__(self, simulator: Simulator) -> None:
        self._simulator = simulator
        self._rng = simulator._derived_rng()
        machines = simulator.machines
        leader = max(filter(None, (leader_of(group, machines) for group in GROUPS)), key=lambda each: each.commit_index)
        self._group = leader.group
        members = [machine for machine in machines if machine.node_id in leader.configuration.members]
        self._target: Machine = self._rng.choice([each for each in members if each.node_id != leader.node_id])
        self._checked_at = inf
        self._bytes_sent, self._sent_at = 0, -inf

    async def run(self) -> None:
        """Returns when the replica has caught up. Raises LivenessViolation."""
        simulator, target, group = self._simulator, self._target, self._group
        running = target.node.snapshots.installer.counts.running
        simulator.trace.record("simulator", f"slow copy of group {group} to {target.name}")
        with self._slowed():
            target.process.run(target.node.replication.replica_set.rebuild_from_peers, group, "it is to be copied")
            await wait_until(lambda: group in running and running[group].rows > 0, COPY_S)
            first = running.get(group)
            if self._rng.random() < BREAK_CHANCE:
                await asyncio.sleep(self._rng.uniform(0, COPY_S / 3))
                for stream in list(simulator._peer_network.streams.values()):
                    stream.sever(NOTICE_S)

            def find_problem() -> str | None:
                self._record_throttling()
                if running.get(group, first) is not first:
                    reason = target.node.snapshots.installer._needs[group].last_failure
                    raise LivenessViolation(f"under writes, the copy of group {group} begins again: {reason}")
                return replica_problem(target, simulator.machines, group)

            since = "after a copy has begun under writes"
            await simulator._wait_until_none(find_problem, COPY_S_MAX, since, excused_s=self._stalled_s)
        simulator.trace.count("slow copy ended under writes")

    def _stalled_s(self) -> float:
        """How long sources have waited for exports that the simulator has stalled."""
        tables = [machine.engine.tables for machine in self._simulator.machines]
        return PART_POLL_S * sum(each.stalled_polls for each in tables if each is not None)

    def _record_throttling(self) -> None:
        """If writers wait now for a transfer that advances, count the time since the last check as throttled.

        A brake must release the writers when the stream stands still, so one that stays on excuses nothing.
        """
        now = asyncio.get_running_loop().time()
        sources = [machine.node.snapshots.source for machine in self._simulator.machines]
        bytes_sent = sum(source.bytes_sent for source in sources)
        if bytes_sent != self._bytes_sent:
            self._bytes_sent, self._sent_at = bytes_sent, now
        is_advancing = now - self._sent_at <= 2 * brake.WAIT_S_MAX
        is_held = any(served.brake._timer is not None for source in sources for served in source._transfers.values())
        if is_held and is_advancing and self._checked_at < now:
            self._simulator.history.throttled.append((self._checked_at, now))
        self._checked_at = now

    @contextmanager
    def _slowed(self) -> Iterator[None]:
        node, conditions = self._target.node, self._simulator.network.conditions
        rows = shared_rows(node.replication.replica_set.engine, self._group)
        size = sum(len(key) + len(value) for key, value in rows.items())
        chunk_count = max(1, len(rows) / chunks.CHUNK_ROWS_MAX, size / chunks.CHUNK_BYTES_MAX)
        throttles = [machine.node.snapshots.source._throttle for machine in self._simulator.machines]
        usual_rate = throttles[0]._bytes_per_s_max
        if self._rng.random() < SLOW_LINK_CHANCE:
            conditions.chunk_s = min(COPY_S / chunk_count, CHUNK_S_MAX)
        else:
            for throttle in throttles:
                throttle._bytes_per_s_max = max(size / COPY_S, chunks.CHUNK_BYTES_MAX / 2)
        yield
        conditions.chunk_s = 0.0
        for throttle in throttles:
            throttle._bytes_per_s_max = usual_rate
