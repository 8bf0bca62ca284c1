"""How the mixed workload looks for each planted bug: with which draws, and with which script instead of its phases."""

from typing import NamedTuple

from .backup_bugs import BACKUP_BUGS
from .backup_scripts import backup_outlasts_a_restore, draw_for_backups
from .index_bugs import INDEX_BUGS
from .index_scripts import draw_for_indexes, index_is_built_twice
from .mixed_run import MixedRun, MixedScript
from .planted_bugs import PlantedBug
from .swarm import Draw, Drawing
from .transaction_bugs import TRANSACTION_BUGS


class Search(NamedTuple):
    drawing: Drawing
    script: MixedScript = MixedRun.run


def draw_for_replication(seed: int) -> Draw:
    """Bugs below the features need faults more than anything else, and other clients would only cost time."""
    return Draw.only(seed, "registers", *Draw.of(seed).features & {"moves"})


def search_for(bug: PlantedBug) -> Search:
    if bug in INDEX_BUGS:
        return Search(draw_for_indexes, index_is_built_twice)
    if bug in BACKUP_BUGS:
        return Search(draw_for_backups, backup_outlasts_a_restore)
    return Search(Draw.of if bug in TRANSACTION_BUGS else draw_for_replication)
