"""Limits the memory that calls hold in the gRPC server, and shares it between callers (P12)."""

SHARE_OF_FREE = 3
"""A caller may hold this many times as much as is still free. One caller alone then gets three quarters, and a new one
always finds room (Choudhury and Hahne, 1998, "Dynamic queue length thresholds")."""


class CallMemory:
    """The bytes of headers, unfinished requests, and the unsent responses that the dispatcher does not count."""

    def __init__(self, bytes_max: int) -> None:
        self.used_bytes = 0
        self._bytes_max = bytes_max
        self._by_caller: dict[str, int] = {}

    def add(self, caller: str, size: int) -> None:
        """Count bytes that are already in memory. A negative size releases them."""
        self.used_bytes += size
        if own := self._by_caller.pop(caller, 0) + size:
            self._by_caller[caller] = own

    def is_exceeded_by(self, caller: str) -> bool:
        return self._by_caller.get(caller, 0) > SHARE_OF_FREE * (self._bytes_max - self.used_bytes)
