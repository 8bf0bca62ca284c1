"""Keeps a group's commands out of its log for a moment, while a backup takes a consistent snapshot (P17).

backups/leader.py proposes a *barrier*, a command that shows when all earlier ones are applied, and begins the hold.
Once all groups are held, it proposes a *marker*, which fixes the snapshot, and releases the hold with the marker first.
So no command lies between the two. Held commands are admitted as usual, and keep their order. Reads and changes of
members go on. See docs/internals/backup.md.
"""

import asyncio
from dataclasses import dataclass, field

from ...state.raft.replica import QueuedCommand
from .pending import CommandAdmission, PendingCommand
from .replicas import ReplicaSet
from .write_loop import WriteLoop


@dataclass(slots=True)
class Hold:
    """The hold on one group, with the commands that wait for its end.

    `number` is drawn by this node for one request, and identifies the hold when it is released. `attempt` is the
    gateway's id, by which it renews all its holds here at once; 0 if it renews none. `term` is the term in which the
    hold began, and `log_time_ms` the log time of its barrier.
    """

    number: int
    attempt: int
    term: int
    timer: asyncio.TimerHandle
    log_time_ms: int = 0
    commands: list[QueuedCommand[PendingCommand]] = field(default_factory=list)


class Holds:
    """The holds of this node's groups. `Proposals` adds to the commands in `by_group`."""

    def __init__(self, *, replica_set: ReplicaSet, admission: CommandAdmission, write_loop: WriteLoop) -> None:
        self.by_group: dict[int, Hold] = {}
        self._replica_set = replica_set
        self._admission = admission
        self._write_loop = write_loop

    def begin(self, group: int, number: int, seconds_max: float, attempt: int) -> Hold:
        """Hold a group that this node leads. The hold ends by itself, so that no other node can stop the group."""
        assert group not in self.by_group, "a group is held twice"
        timer = asyncio.get_running_loop().call_later(seconds_max, self.release, group, number)
        hold = self.by_group[group] = Hold(number, attempt, self._replica_set.replicas[group].term, timer)
        return hold

    def renew(self, attempt: int, seconds_max: float) -> None:
        for group, hold in self.by_group.items():
            if hold.attempt == attempt:
                hold.timer.cancel()
                hold.timer = asyncio.get_running_loop().call_later(seconds_max, self.release, group, hold.number)

    def find_unbroken(self, group: int, number: int) -> Hold | None:
        """The hold, if this node has led the group and kept every command out of its log since it began."""
        hold, replica = self.by_group.get(group), self._replica_set.replicas.get(group)
        if hold is None or hold.number != number or replica is None:
            return None
        return hold if replica.is_leader and replica.is_healthy and replica.term == hold.term else None

    def release(self, group: int, number: int, *, last_first: bool = False) -> None:
        """End a hold, unless it has ended. With `last_first` the marker, which was held last, overtakes the others."""
        hold = self.by_group.get(group)
        if hold is None or hold.number != number:
            return
        replica = self._replica_set.replicas[group] if self.find_unbroken(group, number) else None
        del self.by_group[group]
        hold.timer.cancel()
        if last_first:
            hold.commands.insert(0, hold.commands.pop())
        for each in hold.commands:
            if replica is None:
                self._admission.complete(each.pending, self._replica_set.not_leader(group))
            else:
                replica.propose(each.command, each.pending, each.weight)
                self._write_loop.schedule(group)
