"""Runs the mixed workload of one seed: all its features share a cluster before, during and after the faults.

Most seeds begin with heavy traffic and no faults. In that phase, only a freeze may cause a request to fail, and a
transaction must release its locks within half a second of its attempt's last step.

swarm.py selects the features, and activities.py contains their clients and checks. See tests/README.md.
"""

import asyncio
import random
import re
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from dataclasses import replace
from typing import TypeAlias

from support.shortcuts import eager_shortcuts, forced_ways

from ringhold.api.errors import RingholdError
from ringhold.node.state.storage.keyspace import Kind

from ..world import disk_nemesis, seams
from ..world.patches import patched
from ..world.simulator import NODES, RunResult, Simulator, run_scenario
from ..world.upgrades import run_upgrade
from .activities import ACTIVITIES, Ledgers, MixedCluster
from .impatience import LateSteps
from .slow_copies import SlowCopy
from .swarm import Draw
from .workload import WorkloadSettings

BEFORE_FAULTS = WorkloadSettings(0.04, 10.0, may_fail=False)
BEFORE_FAULTS_S = 2.5
"""Requests follow each other closely then, so that they meet."""

AFTER_FAULTS_S = 3.0
WITH_MOVE_S = 7.0
"""The same phase if a node joins or leaves in it."""

LOCK_CHECK_INTERVAL_S = 0.1
SHORTCUT_CHANCE = 0.7

READ_IN_BACKGROUND = (
    "transactions",
    "unique_indexes",
    "lists",
    "bank",
    "bookings",
    "squads",
    "unique_builds",
    "queue",
    "backups",
    "foreign_restores",
    "continuous_backup",
    "purges",
)
"""With these, nodes read rows without a client. No rows are deleted then, because only a scrub would notice."""

DAMAGE_WEIGHTS = {
    Kind.CATALOG: (6, ("plain_indexes", "unique_indexes", "unique_builds")),
    Kind.PREPARED: (10, ("transactions", "unique_indexes", "lists", "bank")),
    Kind.DECISION: (6, ("transactions", "unique_indexes", "lists", "bank")),
    Kind.CLAIM: (6, ("unique_indexes", "unique_builds")),
    Kind.PRESERVED: (6, ("backups", "continuous_backup")),
}
"""Further kinds of rows that the nemesis damages, with their weights and the features that write them."""


class MixedRun(MixedCluster):
    """The phases of a run. A script may call some of them, and do its own work in between."""

    def __init__(self, simulator: Simulator, draw: Draw, ledgers: Ledgers, late_steps: LateSteps) -> None:
        super().__init__(simulator, draw, ledgers)
        simulator.changes_membership = draw.has("moves")
        simulator.has_steady_writes = draw.has("steady_writes")
        if draw.has("slow_nodes"):
            simulator._nemesis.recurring_faults.append(simulator._nemesis.slow_node)
        for machine in simulator.machines:
            limits = replace(machine.environment.limits, **draw.settings())
            machine.environment = replace(machine.environment, limits=limits)
        self._late_steps = late_steps
        self.activities = {name: make(self) for name, make in ACTIVITIES.items() if draw.has(name)}
        simulator.clients = [client for activity in self.activities.values() for client in activity.clients]

    async def run(self) -> None:
        await self.start()
        if self._needs_healthy_start:
            await self.work_before_faults()
        if self.draw.has("slow_copies"):
            await self.work_during_a_copy()
        if self.draw.faults_s:
            await self.work_under_faults()
            await self.work_after_faults()
        await self.finish()

    @property
    def _needs_healthy_start(self) -> bool:
        """Otherwise the faults begin while the cluster forms."""
        if not self.draw.faults_s or self.draw.has("slow_copies"):
            return True
        return any(each.needs_healthy_start for each in self.activities.values())

    async def start(self) -> None:
        simulator = self.simulator
        await simulator.boot(may_crash=self.draw.faults_s > 0)
        if self._needs_healthy_start:
            await simulator._nemesis.heal()
            await simulator.wait_until_healthy()
        self.expect_success()
        for activity in self.activities.values():
            await activity.start()

    async def work_before_faults(self, seconds: float = BEFORE_FAULTS_S) -> None:
        """No request may fail, and no lock may outlast the attempt that has taken it."""
        working = asyncio.ensure_future(self.simulator.run_workload(BEFORE_FAULTS, seconds))
        while not working.done():
            await asyncio.sleep(LOCK_CHECK_INTERVAL_S)
            self.report(self.ledgers.attempts.abandoned_parts())
        working.result()

    async def work_during_a_copy(self) -> None:
        await self.simulator.run_workload_during(BEFORE_FAULTS, SlowCopy(self.simulator).run())

    async def work_under_faults(self) -> None:
        simulator = self.simulator
        self._late_steps.stalls = True
        await simulator._run_with_faults(self.draw.faults_s)
        self._late_steps.stalls = False
        await simulator.wait_until_healthy()
        simulator.update_endpoints()
        await simulator.end_pending_operations()
        for activity in self.activities.values():
            await activity.settle()
        await simulator._scrub(may_delete_rows=not self.draw.has(*READ_IN_BACKGROUND))
        simulator._count_milestones()

    async def work_after_faults(self) -> None:
        await self.simulator._run_without_faults(WITH_MOVE_S if self.draw.has("moves") else AFTER_FAULTS_S)

    async def finish(self) -> None:
        """The last requests of each activity, and then the checks that need a cluster at rest."""
        self.expect_success()
        await self.wait_until_none_left("prepared_parts")
        for activity in self.activities.values():
            await activity.finish()
        await self.wait_until_none_left("prepared_parts", "decisions")
        for activity in self.activities.values():
            await activity.stop()
        await self.simulator._wait_until_applied()
        for activity in self.activities.values():
            self.report(activity.check())
        self.report(false_alarms(self.simulator.trace.lines))


def false_alarms(trace: list[str]) -> list[str]:
    """The differences that scrubs have reported, except on a node from which the nemesis had deleted records."""
    excused, alarms = set(), []
    for line in trace:
        if deleted := re.search(r" rows deleted: (\S+), \d+ of ROW", line):
            excused.add(deleted[1])
        elif " replicas_differ " in line and excused.isdisjoint(line.rpartition(" nodes=")[2].split(",")):
            alarms.append(f"a scrub says: {line}")
    return alarms


MixedScript: TypeAlias = Callable[[MixedRun], Awaitable[None]]


def run_mixed(
    draw: Draw, script: MixedScript = MixedRun.run, *, stops_at_violation: bool = False, founders: int = NODES
) -> RunResult:
    """Run a draw on a new loop. The same draw always gives the same run."""
    is_upgrade = draw.has("two_releases")
    result = run_upgrade(draw.seed) if is_upgrade else _run_activities(draw, script, stops_at_violation, founders)
    result.counts.update(f"drawn: {name}" for name in sorted(draw.features | draw.limits))
    return replace(result, command=draw.command())


def _run_activities(draw: Draw, script: MixedScript, stops_at_violation: bool, founders: int) -> RunResult:
    ledgers, late_steps, runs = Ledgers(), LateSteps(random.Random(f"steps {draw.seed}")), list[MixedRun]()
    damaged = {kind: weight for kind, (weight, features) in DAMAGE_WEIGHTS.items() if draw.has(*features)}

    async def scenario(simulator: Simulator) -> None:
        runs.append(MixedRun(simulator, draw, ledgers, late_steps))
        try:
            await script(runs[0])
        except RingholdError as error:
            simulator.history.add_violation(f"a request of the scenario fails: {error.reason} {error}")

    with ExitStack() as stack:
        stack.enter_context(draw.shrinking())
        if draw.has("forced_ways"):
            stack.enter_context(forced_ways(random.Random(f"ways {draw.seed}"), SHORTCUT_CHANCE))
        elif draw.has("shortcuts"):
            stack.enter_context(eager_shortcuts())
        if draw.has("late_steps"):
            stack.enter_context(late_steps.delaying())
        stack.enter_context(ledgers.following(draw))  # after the delays, so that a late step counts as under way
        stack.enter_context(patched(seams.constant(disk_nemesis, "CORRUPTIBLE_KINDS"), lambda kinds: kinds | damaged))
        for name, activity in ACTIVITIES.items():
            for seam, make in activity.shrunk if draw.has(name) else ():
                stack.enter_context(patched(seam, make))
        result = run_scenario(scenario, draw.seed, stops_at_violation=stops_at_violation, founders=founders)
    for activity in runs[0].activities.values():
        if not result.violations:
            result = activity.after_run(result)
    return result
