"""How the mixed workload looks for each planted bug: with which draws, and with which script instead of its phases."""

from typing import NamedTuple

from ..workloads.backup_scripts import backup_outlasts_a_restore, draw_for_backups
from ..workloads.build_scripts import draw_for_races
from ..workloads.index_scripts import draw_for_indexes, index_is_built_twice
from ..workloads.mixed_run import MixedRun, MixedScript
from ..workloads.shortcut_scripts import draw_for_shortcuts
from ..workloads.standby_scripts import draw_for_standby, rivals_share_a_standby
from ..workloads.swarm import Draw, Drawing
from .backup_bugs import BACKUP_BUGS
from .build_bugs import BUILD_BUGS
from .copy_bugs import COPY_BUGS, writers_resumed_late
from .index_bugs import INDEX_BUGS
from .journal_bugs import JOURNAL_BUGS, STANDBY_BUGS
from .planted_bugs import PlantedBug
from .queue_bugs import QUEUE_BUGS
from .retry_bugs import RETRY_BUGS
from .shortcut_bugs import SHORTCUT_BUGS
from .transaction_bugs import TRANSACTION_BUGS


class Search(NamedTuple):
    drawing: Drawing
    script: MixedScript = MixedRun.run


def draw_for_replication(seed: int) -> Draw:
    """Bugs below the features need faults more than anything else, and other clients would only cost time."""
    return Draw.only(seed, "registers", *Draw.of(seed).features & {"moves"})


def draw_for_journals(seed: int) -> Draw:
    return Draw.only(seed, "documents", "transactions", "ttls", "continuous_backup", "freezes", faults_s=0)


def draw_for_copies(seed: int) -> Draw:
    return Draw.only(seed, "registers", "slow_copies", limits=["views", "copies"], faults_s=0)


def draw_for_throttling(seed: int) -> Draw:
    """Writers need batches and indexes to outrun a repair in most seeds."""
    features = ("documents", "batches", "plain_indexes", "unique_indexes", "slow_copies")
    return Draw.only(seed, *features, limits=["copies"], faults_s=0)


def draw_for_queue(seed: int) -> Draw:
    return Draw.only(seed, "queue", "impatient_callers", faults_s=0)


def draw_for_retries(seed: int) -> Draw:
    return Draw.only(seed, "plain_service", "retry_policy", faults_s=15)


def search_for(bug: PlantedBug) -> Search:
    if bug in (*RETRY_BUGS, *QUEUE_BUGS):
        return Search(draw_for_retries if bug in RETRY_BUGS else draw_for_queue)
    if bug is writers_resumed_late:
        return Search(draw_for_throttling)
    if bug in COPY_BUGS:
        return Search(draw_for_copies)
    if bug in INDEX_BUGS:
        return Search(draw_for_indexes, index_is_built_twice)
    if bug in BUILD_BUGS:
        return Search(draw_for_races, BUILD_BUGS[bug][0])
    if bug in SHORTCUT_BUGS:
        return Search(draw_for_shortcuts, SHORTCUT_BUGS[bug][0])
    if bug in BACKUP_BUGS:
        return Search(draw_for_backups, backup_outlasts_a_restore)
    if bug in JOURNAL_BUGS:
        return Search(draw_for_journals)
    if bug in STANDBY_BUGS:
        return Search(draw_for_standby, rivals_share_a_standby)
    return Search(Draw.of if bug in TRANSACTION_BUGS else draw_for_replication)
