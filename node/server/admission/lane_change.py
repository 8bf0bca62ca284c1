"""Lets a running query change its lane when it turns out to be large, so that small ones need not wait behind it.

A lane (admission.py) prices a request by its size, but a short query may read millions of records. Only the running
query can tell, so the dispatcher gives it a `LaneChange`, and query/large_queries.py decides what to do with that.
"""

from msgspec import Struct

from ringhold.api.errors import Reason, error_for

from ...base.runtime.clock import Clock
from ..access.caller import Caller
from .admission import Lane


class LaneChange(Struct):
    """Holds the turn of one query, from its start until `finish`. `lane` says which state it is in:

    * The lane of queries: it counts as small. All begin here, and most end here.
    * `without_turn`, after `step_aside`: it is large, and the leaders have room for it. Only its bytes are counted.
    * None, during `move`: it waits for a turn in the target, and holds none. It stays so if it is refused.
    * `target`, after `move`: it runs as one of the few large lookups.
    * None, after `finish`. A sort can outlive its request, and must not take a turn that nobody would release.
    """

    lane: Lane | None
    started_at: float
    """When it got its latest turn."""
    target: Lane
    without_turn: Lane
    size: int
    caller: Caller
    deadline: float
    clock: Clock

    @property
    def is_busy(self) -> bool:
        """Whether any request runs or waits in the target."""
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

    def finish(self) -> float | None:
        """Release the turn, and return when it began. None if the query has ended while it waited for one."""
        lane, self.lane = self.lane, None
        if lane is None:
            return None
        lane.finish(self.size, self.started_at)
        return self.started_at


def check_caller_present(caller: Caller) -> None:
    """Raises RingholdError if the caller has gone. gRPC cancels all calls of such a client, REST only queries."""
    if caller.has_gone():
        raise error_for(Reason.TIMED_OUT, "the client has gone")
