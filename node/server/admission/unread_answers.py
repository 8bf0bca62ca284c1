"""Limits the memory for answers that clients do not read.

gRPC keeps an answer, in two copies, until the client has accepted it. Without a limit, a single connection could use
the memory of 256 answers of 3 MiB.
"""

from collections.abc import Callable

from ringhold.api.errors import Overloaded, Reason

SMALL_ANSWER_BYTES_MAX = 4 * 1024
"""Smaller answers are counted only while many have not left, because this costs time for each of them."""
CALL_BYTES = 16 * 1024
"""What gRPC needs for a call besides the answer."""


class UnreadAnswers:
    """The counted answers of a node that have not left yet, by caller.

    A caller may have as many bytes as are still free for all. So one caller gets at most half of `bytes_max`, and there
    is always room for others (Choudhury and Hahne, 1998, "Dynamic queue length thresholds").
    """

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._by_caller: dict[str, int] = {}
        self.bytes = 0
        self.unfinished_bytes_max = bytes_max // 3
        """An answer that is being built counts as at most this. With half, its own next call would be refused."""

    def check(self, caller: str, own_bytes: int = 0) -> None:
        """Raises Overloaded if there is no room for an answer to this caller, of which `own_bytes` count already."""
        free = self._bytes_max - self.bytes + own_bytes
        if self._by_caller.get(caller, 0) - own_bytes >= free:
            message = "too many answers wait until the client reads them, or requests until it has sent them"
            raise Overloaded(Reason.OVERLOADED, message, {"retry_after_ms": "500"})

    def add(self, caller: str, size: int) -> Callable[[], None]:
        """Count an answer. Returns the function to call when the answer has been sent."""
        self.bytes += size
        self._by_caller[caller] = self._by_caller.get(caller, 0) + size

        def remove() -> None:
            self.bytes -= size
            self._by_caller[caller] -= size
            if not self._by_caller[caller]:
                del self._by_caller[caller]

        return remove
