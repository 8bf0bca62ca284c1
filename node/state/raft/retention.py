"""Decides how much of a long log (one beyond its `LogBounds`) a replica keeps for the members that are behind.

See docs/internals/consensus.md. replication/long_logs.py says how much disk space there is for it.
"""

from collections.abc import Iterable
from typing import NamedTuple

from .log import Log
from .progress import Gain, Progress
from .states import LogBounds

MOMENTS_PER_RECENT = 16
"""How often the applied index is noted within `LogBounds.recent_s`."""


class LogRoom(NamedTuple):
    """The bytes that a log may have for a member that is away, and for one that gets a snapshot or is catching up."""

    for_absence: int
    for_catching_up: int


class Retention:
    """Chooses where to compact one long log, from what the replica has observed since it exceeded its bounds."""

    def __init__(self) -> None:
        self._applied: list[tuple[float, int]] = []
        """Moments with the applied index. Only the first one may be older than `recent_s`."""
        self._slowest = Gain()
        """The gain of the replicated index. It stands for the members whose positions this replica does not know."""

    def needed_after(
        self,
        log: Log,
        bounds: LogBounds,
        room: LogRoom,
        *,
        members: Iterable[Progress] | None,
        applied_index: int,
        replicated_index: int,
        now: float,
    ) -> int:
        """The index up to which the log should be compacted. `members` is None at a follower.

        Each *need* is an index after which the entries are wanted, and the lowest wins, as far as the room allows. A
        member that is gaining ground (`Gain`) keeps all that it lacks, any other only what fits into `for_absence`.
        """
        worthwhile = log.first_index_within(room.for_absence)
        self._slowest.observe(log.last_index - replicated_index, now)
        for_unknown = replicated_index if now < self._slowest.until else worthwhile
        needs = [
            max(log.first_index_within(bounds.bytes_max), log.last_index - bounds.entries_max * 7 // 8),
            self._recent_after(applied_index, bounds.recent_s, now),
        ]
        if members is None:
            needs.append(for_unknown)
        for member in members or ():
            member.observe_gain(log.last_index, bounds.recent_s, now)
            if member.pending_snapshot_index is not None and member.pending_snapshot_index >= log.first_index:
                needs.append(member.pending_snapshot_index)
            elif member.is_beyond_log(log.first_index):
                continue
            elif member.is_position_unknown:
                needs.append(for_unknown)
            else:
                needs.append(member.match if now < member.gain.until else max(member.match, worthwhile))
        affordable = log.first_index_within(max(room.for_catching_up, bounds.bytes_max))
        return min(applied_index, max(min(needs), affordable))

    def _recent_after(self, applied_index: int, recent_s: float, now: float) -> int:
        """An index that was applied at least `recent_s` ago."""
        applied = self._applied
        if not applied or now - applied[-1][0] >= recent_s / MOMENTS_PER_RECENT:
            applied.append((now, applied_index))
        while len(applied) > 1 and now - applied[1][0] >= recent_s:
            del applied[0]
        moment, index = applied[0]
        return index if now - moment >= recent_s else 0
