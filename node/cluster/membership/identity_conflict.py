"""Errors for a node whose identity is used by another process, or whose data directory is outdated.

The message of each error tells the operator what has happened and what to do. At this point the peers that know of the
other process already refuse this one (see `Incarnations`).
"""

from ringhold.gossip.core.member import Member, MemberState

from ...state.own_records.rebuilt_engine import LOST_DISKS_PAGE
from ...state.own_records.reported_positions import ReportedPosition
from ...state.own_records.starts import ProcessIncarnation

OLD_DISK_HELP = (
    "The data directory is a copy or an old state of the disk, perhaps a restored backup, or a copy of it has run in "
    "its place. Restarts do not change that. Delete no data: first find out which directory has the current data. If "
    "it is this one, stop all copies and see: ringhold recover trust --data-dir DIR --generation {generation}. If the "
    "node runs on another directory, leave this one stopped. Otherwise run: ringhold recover mark --data-dir DIR. If a "
    "majority of every partition's replicas is on other nodes with current data, then start the node again, and it "
    "copies theirs. If not, as with fewer than three replicas, run ringhold recover. See "
    f"{LOST_DISKS_PAGE}"
)
"""The advice for an outdated disk. It destroys nothing: the others may know the original or a copy.

A marked engine counts as lost. Unlike one that is moved out, it still tells the node where its
peers are and whether it has the only replica of a group, and `ringhold recover` can use it.
"""


class IdentityConflict(Exception):
    """This node must stop, because the other nodes know a conflicting process of it."""


class DiskCopied(IdentityConflict):
    """Another process with the same node id is running, on a copy of the data directory."""


class OldDisk(IdentityConflict):
    """The data directory is an old state of the disk. The node has run since, and may have voted."""


class GenerationTooLow(IdentityConflict):
    """The data directory is outdated, but its engine was rebuilt and has no replicas yet, so nothing is lost.

    The node can restart with a generation above `generation`.
    """

    def __init__(self, message: str, generation: int) -> None:
        super().__init__(message)
        self.generation = generation


def conflict_with_member(own: Member, other: Member, *, is_blank: bool) -> IdentityConflict:
    """The error for a member `other` with this node's id that is another process and not an earlier one.

    A member that is ALIVE at another address is running. At the same address it can't be, because only one process can
    listen there. `is_blank`: this engine was rebuilt and has no replicas yet.
    """
    if other.state is MemberState.ALIVE and other.node.http_address != own.node.http_address:
        return DiskCopied(
            f"another process with this node's identity is running at {other.node.http_address} (its generation is "
            f"{other.generation}, here it is {own.generation}): one data directory is a copy of the other. Leave one "
            "of the two stopped, and delete nothing until you know which has the current data. To add a node, start "
            "it with an empty data directory"
        )
    known = f"the other nodes know generation {other.generation} of this node, but here it is {own.generation}"
    if is_blank:
        return GenerationTooLow(f"{known}. The engine has no replicas yet, so the node can continue", other.generation)
    return OldDisk(f"{known}. {OLD_DISK_HELP.format(generation=other.generation)}")


def conflict_with_reported_position(
    own: ProcessIncarnation, reported: ReportedPosition, *, is_blank: bool
) -> IdentityConflict:
    """The error if this disk lacks a position that an earlier process reported. `is_blank` is as above."""
    known = (
        f"this node has reported {reported.position} to the other nodes in generation {reported.generation}, but its "
        f"engine was opened at {own.opened}, without some of what that process wrote"
    )
    generation = max(own.generation, reported.generation, reported.position.generation)
    if is_blank:
        return GenerationTooLow(f"{known}. The engine has no replicas yet, so the node can continue", generation)
    return OldDisk(f"{known}. {OLD_DISK_HELP.format(generation=generation)}")
