"""One client for each cluster in a process, and the TTLs that it takes.

Frameworks create a backend for each thread, greenlet or request. A client for each would connect and fetch the topology
again and again. A client serves all threads, and in a forked child it opens connections of its own.
"""

from functools import cache

from ..api.client import Client

TTL_S_MAX = 100 * 365 * 24 * 3600


@cache
def process_client(location: str, timeout_s: float) -> Client:
    """The client for a URL or for endpoints. It stays open until the process ends."""
    return Client(location or None, timeout=timeout_s)


def ttl_of(seconds: float | None) -> float | None:
    """The TTL for a positive lifetime. One beyond the limit of Ringhold means that the record never expires.

    >>> ttl_of(60), ttl_of(None), ttl_of(2**63)
    (60, None, None)
    """
    return None if seconds is None or seconds > TTL_S_MAX else seconds
