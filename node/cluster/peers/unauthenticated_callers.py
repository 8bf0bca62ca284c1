"""Counts and logs callers that speak as nodes, but do not know the cluster secret."""

import re
from functools import lru_cache
from urllib.parse import unquote

from ...base.runtime.clock import Clock
from ...base.runtime.events import EventLog
from ...base.runtime.log_limit import LogRateLimit

GRPC_ADDRESS = re.compile(r"ipv[46]:(.*):\d+")


class UnauthenticatedCallers:
    """Receives each refusal. The events of one machine are limited by `LogRateLimit`."""

    def __init__(self, *, warn: EventLog, clock: Clock) -> None:
        self._warn = warn
        self._clock = clock
        self._limit = LogRateLimit()
        self.total = 0

    def record(self, address: str, reason: str) -> None:
        """Count and log the refusal of a caller at this address."""
        self.total += 1
        host = host_of(address)
        self._limit.log(self._warn, "caller_not_authenticated", host, self._clock.now(), address=host, reason=reason)


@lru_cache(maxsize=256)  # a quiet node samples the caller of every request
def host_of(address: str) -> str:
    """The host in an address as gRPC or aiohttp reports it.

    >>> host_of("ipv4:10.0.0.1:4711"), host_of("ipv6:%5B::1%5D:4711"), host_of("10.0.0.1")
    ('10.0.0.1', '[::1]', '10.0.0.1')
    """
    found = GRPC_ADDRESS.fullmatch(address)
    return unquote(found[1]) if found else address
