"""A run in which backups are taken and restored under all faults (P17).

It has seeds of its own: `python -m simulation backups`. See docs/internals/testing.md.
"""

import asyncio
import random
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Any

from ringhold.api.errors import RingholdError
from ringhold.node.statemachine.contract import load_state
from ringhold.node.storage.keyspace import Kind

from . import disk_nemesis, machines, seams
from .backup_ledger import BackupLedger
from .backup_workload import CHURNED, LEASE_S, Archivist, ChainWriter, Churner, Restorer
from .index_ledger import GROUPS
from .patches import patched
from .simulator import FAULTS_S, HEALING_S_MAX, RunResult, Simulator, run_scenario
from .stored_state import rows_of_kind
from .workload import WorkloadSettings

MUST_SUCCEED = WorkloadSettings(0.05, 10.0, may_fail=False)
FAULT_FREE_S = 4.0
STEP_ROWS_MAX = 2
PAGE_BYTES_MAX = 200
SNAPSHOT_BYTES_PER_S_MAX = 64 * 1024
PRESERVED_DAMAGE_WEIGHT = 6

DELAY_CHANCE = 0.25
DELAY_S_MAX = 0.3
"""A hold or a release begins this late, so that writes are held, and some holds end by themselves."""


class BackupRun:
    """The clients of a run, and its phases."""

    def __init__(self, simulator: Simulator, ledger: BackupLedger) -> None:
        ledger.report = simulator._invariant_violated
        self._simulator = simulator
        self._ledger = ledger
        self._archivist = Archivist("archivist0", simulator, ledger)
        self._restorer = Restorer("restorer", simulator, ledger)
        simulator.clients = [
            self._archivist,
            Archivist("archivist1", simulator, ledger),
            self._restorer,
            ChainWriter("chain", simulator, ledger),
            Churner("churner", simulator, ledger),
        ]

    async def run(self, faults_s: float) -> None:
        simulator = self._simulator
        for machine in simulator.machines:
            machine.boot()
        await simulator.wait_until_healthy()
        await self._rehearse()
        await simulator.run_workload(MUST_SUCCEED, FAULT_FREE_S)
        await simulator._run_with_faults(faults_s)
        await simulator._nemesis.heal()
        await simulator.wait_until_healthy()
        simulator.update_endpoints()
        await simulator.end_pending_operations()
        await simulator._nemesis.disks.scrub_all()
        await simulator.wait_until_healthy()
        await self._wait_for_sweeps()
        await simulator._run_without_faults(FAULT_FREE_S)
        await self._restore_own_backup()
        await self._wait_for_sweeps()
        await simulator._wait_until_applied()
        simulator.history.other_keys = set(self._ledger.highest_versions)

    async def _rehearse(self) -> None:
        """Before the faults, go once through what random clients meet too rarely to find a bug in every seed."""
        archivist, restorer, simulator = self._archivist, self._restorer, self._simulator
        archivist._settings = restorer._settings = MUST_SUCCEED
        await restorer.declare_index()
        for key in CHURNED:
            await restorer.set(key)
        records = await restorer.prepare()
        begun = await archivist.begin()
        await restorer.set(CHURNED[0])
        await restorer.delete(CHURNED[0])
        await restorer.set(CHURNED[1])
        await restorer.write(records)
        for machine in simulator.machines[:2]:  # their replicas then come from snapshots
            for group in GROUPS:
                machine.process.run(machine.node.replication.replica_set.rebuild_from_peers, group, "a test")
            await simulator._wait_until_none(simulator._health_problem, HEALING_S_MAX, "after a rebuild")
            await archivist.keep(begun)
        await archivist.read(begun)
        await archivist.end(begun)
        await simulator.wait_until_healthy()

    async def _restore_own_backup(self) -> None:
        """Records that were replaced or deleted since a backup come back."""
        archivist, restorer = self._archivist, self._restorer
        begun = await archivist.begin()
        for key in CHURNED:
            await restorer._rng.choice([restorer.set, restorer.delete])(key)
        records = await archivist.read(begun)
        await archivist.end(begun)
        await restorer.raise_revisions([each.revision for each in begun.partitions])
        await restorer.write(list(records.values()))
        self._ledger.check_restored([each for each in records.values() if not each.ttl_ms])

    async def _wait_for_sweeps(self) -> None:
        """Instants that no client has ended go with their leases, and leave nothing behind."""

        def left() -> object:
            return [
                (name, group)
                for group, engines in self._simulator._replicas().items()
                for name, engine in engines.items()
                if load_state(engine, group).instants or rows_of_kind(engine, Kind.PRESERVED, group)
            ]

        await self._simulator._wait_until_none(left, 2 * LEASE_S, "after the last backup, instants are left in")


def delayed(rng: random.Random) -> Callable[[Any], Any]:
    def make(original: Any) -> Any:
        async def serve(*arguments: Any) -> Any:
            if rng.random() < DELAY_CHANCE:
                await asyncio.sleep(rng.uniform(0, DELAY_S_MAX))
            return await original(*arguments)

        return serve

    return make


def run_backups(seed: int, *, faults_s: float = FAULTS_S, stops_at_violation: bool = False) -> RunResult:
    """Run a seed of this scenario."""
    ledger, rng = BackupLedger(), random.Random(f"holds {seed}")

    async def scenario(simulator: Simulator) -> None:
        with suppress(RingholdError):  # the client has reported it
            await BackupRun(simulator, ledger).run(faults_s)

    corruptible = seams.constant(disk_nemesis, "CORRUPTIBLE_KINDS")
    with (
        patched(seams.INSTANTS_STEP_ROWS_MAX, lambda _: STEP_ROWS_MAX),
        patched(seams.INSTANTS_SWEPT_ROWS_MAX, lambda _: STEP_ROWS_MAX),
        patched(seams.PAGES_PAGE_BYTES_MAX, lambda _: PAGE_BYTES_MAX),
        patched(seams.constant(machines, "SNAPSHOT_BYTES_PER_S_MAX"), lambda _: SNAPSHOT_BYTES_PER_S_MAX),
        patched(seams.BACKUP_LEADER_HOLD, delayed(rng)),
        patched(seams.BACKUP_LEADER_RELEASE, delayed(rng)),
        patched(corruptible, lambda kinds: {**kinds, Kind.PRESERVED: PRESERVED_DAMAGE_WEIGHT}),
        ledger.following(),
    ):
        result = run_scenario(scenario, seed, stops_at_violation=stops_at_violation)
    return replace(result, command=f"python -m simulation backups --faults-s {faults_s:g}")
