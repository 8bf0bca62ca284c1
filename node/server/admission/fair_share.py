"""Shares the requests that a node can process between callers, so that one of them can't keep out the others."""

from ringhold.api.errors import Overloaded, Reason

RESERVE_RATIO = 0.25
"""How far callers with few requests may exceed the limit. A higher value admits more of them, and more load."""
COUNTED_FROM_RATIO = 0.5
"""Below this share of the limit, requests are not counted by caller, because that costs about a microsecond."""


class FairShare:
    """The requests in flight by caller.

    One caller alone can use the whole limit. Beyond it there is a reserve, of which a caller may have as many requests
    as are still free (Choudhury and Hahne, 1998, "Dynamic queue length thresholds"). So a caller that has used up the
    limit gets nothing of the reserve, and a new one always gets a part.
    """

    def __init__(self, requests_max: int) -> None:
        self._requests_max = requests_max
        self.hard_max = requests_max + int(requests_max * RESERVE_RATIO)
        self.operator_headroom = (self.hard_max - requests_max) // 2  # operators' requests ignore this many others
        self.counted_from = int(requests_max * COUNTED_FROM_RATIO)
        self._by_caller: dict[str, int] = {}

    def admit(self, caller: str, in_flight: int) -> None:
        """Count a request. `in_flight` includes it. Raises Overloaded if others have a better claim to the reserve."""
        own = self._by_caller.get(caller, 0)
        if in_flight > self._requests_max and own > self.hard_max - in_flight:
            raise overloaded(in_flight - 1)
        self._by_caller[caller] = own + 1

    def add(self, caller: str) -> None:
        """Count a request that is admitted already."""
        self._by_caller[caller] = self._by_caller.get(caller, 0) + 1

    def remove(self, caller: str) -> None:
        left = self._by_caller[caller] - 1
        if left:
            self._by_caller[caller] = left
        else:
            del self._by_caller[caller]


def overloaded(in_flight: int) -> Overloaded:
    return Overloaded(Reason.OVERLOADED, f"{in_flight} requests are in flight on this node", {"retry_after_ms": "100"})
