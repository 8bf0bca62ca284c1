"""Lets a running request continue in the lane of large lookups, when it turns out to be large (admission.py)."""

from msgspec import Struct

from ringhold.api.errors import Reason, error_for

from ...base.runtime.clock import Clock
from ..access.caller import Caller
from .admission import Lane


class LaneChange(Struct, kw_only=True):
    """The place of one request. `lane` is None while it waits, and after `end`."""

    lane: Lane | None
    started_at: float
    target: Lane
    without_turn: Lane
    size: int
    caller: Caller
    deadline: float
    clock: Clock

    @property
    def is_busy(self) -> bool:
        return bool(self.target.running_cost or self.target.waiting)

    async def move(self) -> None:
        """Give up the present place, and return when the request has a turn in the target.

        Raises Overloaded, and RingholdError if the caller has gone meanwhile.
        """
        assert self.lane is not None, "only a running request moves"
        self.lane.finish(self.size, self.started_at)
        self.lane = None
        if not self.target.try_start(self.size):
            left_s = self.deadline - self.clock.now()
            await self.target.wait(self.size, self.caller.name, left_s, self.caller.refusals)
        self.lane = self.target
        self.started_at = self.clock.now()
        check_caller_present(self.caller)

    def step_aside(self) -> None:
        """Continue without a turn in any lane, so that the present one has room for small requests again."""
        if self.lane is None or self.lane is self.target:
            return
        self.lane.finish(self.size, self.started_at)
        self.without_turn.occupy(self.size)
        self.lane = self.without_turn

    def end(self) -> Lane | None:
        """Return the lane in which the request must `finish`, if any. A sort that outlives it can't move it anymore."""
        lane, self.lane = self.lane, None
        return lane


def check_caller_present(caller: Caller) -> None:
    """Raises RingholdError if the caller has gone. gRPC cancels all calls of such a client, REST only queries."""
    if caller.has_gone():
        raise error_for(Reason.TIMED_OUT, "the client has gone")
