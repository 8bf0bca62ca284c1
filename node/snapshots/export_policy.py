"""Decides whether this node can afford the checkpoint that table files are exported from. If not, it sends rows.

See docs/internals/storage.md, "Table files".
"""

from ..replication.replication import Replication
from .table_receiver import SYNC_S_MAX

BACKLOG_MAX = 0.25
"""Each checkpoint adds up to two files to level 0. Leaders reject commands at twice this backlog."""


def has_room_for_checkpoints(replication: Replication) -> bool:
    """Whether the disk reserve is still met if the next compaction frees nothing, because its inputs are pinned.

    The files that are pinned already are missing from the free space.
    """
    pinned_next_bytes = replication.replica_set.engine.compaction_space().usual_bytes
    return replication.admission.reserve.bytes_above(100) >= pinned_next_bytes


def may_begin_export(replication: Replication, group: int) -> bool:
    replica = replication.replica_set.replicas.get(group)
    if replica is None or replica.support.best_sync_s > SYNC_S_MAX:
        return False
    return replication.replica_set.engine.compaction_backlog() < BACKLOG_MAX and has_room_for_checkpoints(replication)
