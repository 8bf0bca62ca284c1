"""A script that goes through what random clients meet too rarely to find each bug of backups (P17)."""

from ..checkers.index_ledger import GROUPS
from ..world.simulator import HEALING_S_MAX
from .backup_workload import CHURNED
from .mixed_run import MixedRun
from .swarm import Draw


def draw_for_backups(seed: int) -> Draw:
    return Draw.only(seed, "backups", "foreign_restores", "late_steps", limits=["pages"], faults_s=0)


async def backup_outlasts_a_restore(run: MixedRun) -> None:
    """Its records are replaced, and its replicas rebuilt. Then all clients work, and their backup is restored."""
    archivist, restorer = run.activities["backups"].archivist, run.activities["foreign_restores"].restorer
    simulator = run.simulator
    await run.start()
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

    await run.work_before_faults(6.0)

    begun = await archivist.begin()
    for key in CHURNED:
        await restorer._rng.choice([restorer.set, restorer.delete])(key)
    found = await archivist.read(begun)
    await archivist.end(begun)
    await restorer.raise_revisions([each.revision for each in begun.partitions])
    await restorer.write(list(found.values()))
    run.ledgers.backups.check_restored([each for each in found.values() if not each.ttl_ms])
    await run.finish()
