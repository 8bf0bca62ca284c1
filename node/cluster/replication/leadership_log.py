"""Logs gained and lost leaderships. They often change together, so changes within half a second share one log event."""

from ...base.runtime.clock import Clock
from ...base.runtime.events import EventLog
from ...base.runtime.supervisor import Supervisor

LOG_DELAY_S = 0.5
"""Changes within this time share one log event."""


class LeadershipLog:
    """Counts the groups that this node leads."""

    def __init__(self, *, log: EventLog, clock: Clock, supervisor: Supervisor) -> None:
        self._log = log
        self._clock = clock
        self._supervisor = supervisor
        self._led: dict[int, None] = {}
        self._gained = self._lost = 0

    def record(self, group: int, *, is_leader: bool) -> None:
        if is_leader == (group in self._led):
            return
        if is_leader:
            self._led[group] = None
            self._gained += 1
        else:
            del self._led[group]
            self._lost += 1
        if self._gained + self._lost == 1:  # the first change since the last event
            self._supervisor.spawn("leadership log", self._write())

    async def _write(self) -> None:
        await self._clock.sleep(LOG_DELAY_S)
        gained, lost, self._gained, self._lost = self._gained, self._lost, 0, 0
        self._log("leaderships_changed", gained=gained, lost=lost, led=len(self._led))
