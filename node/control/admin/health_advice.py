"""What `doctor` and the console advise for each reason of a health problem. Commands are in backticks."""

from collections.abc import Iterable, Mapping

from ...state.own_records.rebuilt_engine import LOST_DISKS_PAGE

HEALTH_ADVICE = {
    "MAJORITY_LOST": "Delete nothing. Stop all nodes, and run `ringhold recover` on the copies that survive.",
    "NO_LEADER": f"If it lasts, start any nodes that are down. If nodes have lost their data, see {LOST_DISKS_PAGE}.",
    "NO_SYSTEM_LEADER": f"Start or reconnect these voters. If they have lost their data, see {LOST_DISKS_PAGE}.",
    "RULES_OUTDATED": "Connect these nodes to a majority of the system group's voters, and they serve again.",
    "NO_HEALTHY_REPLICA": f"Bring a disk back, or see {LOST_DISKS_PAGE}.",
    "DISK_FULL": "Free some space on that disk, enlarge it, or add a node.",
    "NODE_DOWN": "Start it again. If it is gone, replace it or run `ringhold node remove NAME --force`.",
    "NODE_VACATED": "Start it, and it gets its share back. If it is gone, run `ringhold node remove NAME --force`.",
    "MOVE_BLOCKED": "Free some space, or add a node, and the moves resume automatically.",
    "NO_ROOM_TO_HEAL": "Enlarge those disks, delete records or add a node before a host fails.",
    "HEALING_BLOCKED": "Start the dead nodes, or remove the cause, and the cluster heals by itself.",
    "COPY_STALLED": "Remove the cause that it names, and the transfer resumes by itself.",
    "NODE_SUSPECT": "Make its HTTP address reachable for the other nodes.",
    "NODE_STOPPING": "Start it again when it has stopped.",
    "DECOMMISSION_REFUSED": "Scale the StatefulSet up again, or accept fewer copies with `ringhold cluster set rf=N`.",
    "UNDER_REPLICATED": (
        "Stop no other node until the replicas are back. If all nodes run and nothing moves, repeat "
        "`ringhold cluster set rf=N` with the present number."
    ),
    "CATCHING_UP": "Wait, and stop no other node.",
    "REBUILDING": f"Wait, and stop no other node. If partitions stay without a leader, see {LOST_DISKS_PAGE}.",
    "TOO_FEW_HOSTS": "To survive the loss of a machine, use at least as many machines as replicas.",
    "TOO_FEW_NODES": "Add or uncordon nodes. If you want fewer copies, run `ringhold cluster set rf=N`.",
    "SINGLE_COPY": "Run `ringhold cluster set rf=3`. With only two machines, add a third first.",
    "DISK_SLOW": "Check the device, and what else uses it. The node leads again when its syncs are fast.",
    "DISK_STALLED": "Repair the device or replace the node. Stop no other node while replicas are missing.",
    "LINK_SLOW": "Give the node more bandwidth, or decommission it.",
    "CLOCK_SKEW": "Synchronize the clock of that machine, for example with NTP. The data is not at risk.",
    "SYNC_STUCK": "Check the device of its data directory.",
    "TRANSACTIONS_STUCK": "Give the partition that they wait for a leader; then they finish by themselves.",
    "OUTCOMES_NEARLY_FULL": "Send these writes in batches, or spread them over more keys and hash tags.",
    "REPLICAS_DIFFER": "Check the records, then run `ringhold scrub --node NAME --rebuild` for the wrong node.",
    "INDEX_HAS_DUPLICATES": "`ringhold scrub --all` names the records. Change or delete one of each pair.",
    "RESTORE_UNFINISHED": "Unless it still runs, repeat `ringhold backup restore` with `--resume`.",
    "FROZEN": "Unless another cluster has taken its place, run `ringhold backup unfreeze`.",
    "STANDBY": "`ringhold backup promote` makes it a normal cluster.",
    "STANDBY_INCOMPLETE": "Unless it still runs, repeat `ringhold backup restore --follow`.",
    "INSTANT_ABANDONED": "Repeat the backup or the export with `--resume`, or wait until its snapshot expires.",
    "INDEX_FAILED": "Correct the records that `ringhold index list` names and create the index again, or drop it.",
    "INDEX_REBUILD_FAILED": "Correct the records that `ringhold index list` names and rebuild again, or cancel it.",
    "PARTITION_LARGE": "More nodes do not help, because a partition is never divided.",
    "PARTITION_BUSY": "More nodes do not help, because one leader serves a partition.",
    "NAME_TAKEN": "If the new node replaces a dead one, wait a minute. Otherwise, stop the new node.",
}

EFFECTS_OF_LOST_MAJORITY = (
    "NO_LEADER",
    "NO_SYSTEM_LEADER",
    "RULES_OUTDATED",
    "UNDER_REPLICATED",
    "REBUILDING",
    "NODE_DOWN",
    "NAME_TAKEN",
    "HEALING_BLOCKED",
)
"""Their usual advice is to start nodes or to wait, which does not help once a majority has lost its data."""

ADVICE_WITHOUT_QUORUM = {
    "NODE_DOWN": f"Start these nodes again. If they have lost their data, see {LOST_DISKS_PAGE}.",
    "NODE_VACATED": "Start it, and it gets its share back once the cluster has a quorum.",
    "UNDER_REPLICATED": "Stop no other node until the replicas are back.",
}
"""Replaces the advice to remove a node or to set the replication factor, which can't bring a quorum back."""


def advice_by_reason(reasons: Iterable[str]) -> Mapping[str, str]:
    """The advice for a cluster whose problems have these reasons."""
    present = set(reasons)
    if present.isdisjoint({"MAJORITY_LOST", "NO_SYSTEM_LEADER", "NO_LEADER"}):
        return HEALTH_ADVICE
    postponed = {
        reason: f"This must wait until every group has a leader again. {advice}"
        for reason, advice in HEALTH_ADVICE.items()
        if "`ringhold " in advice and reason != "MAJORITY_LOST"  # only a recovery works without a quorum
    }
    advice = HEALTH_ADVICE | postponed | ADVICE_WITHOUT_QUORUM
    if "MAJORITY_LOST" in present:
        advice |= dict.fromkeys(EFFECTS_OF_LOST_MAJORITY, f"First follow {LOST_DISKS_PAGE}.")
    return advice
