"""Polls a condition, so that tests need no fixed waiting time."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from statistics import median

PAUSE_S = 0.02
PROBES = 5
PROBE_S = 0.2
STARVED_BELOW = 0.25
"""The share of a core below which a machine counts as starved: more than four busy processes compete for each."""


class Starved(AssertionError):
    """A wait for progress has timed out while the machine was starved. The only failure that is rerun."""


async def poll_until(condition: Callable[[], Awaitable[bool]], *, timeout_s: float = 60.0) -> None:
    """Return as soon as `condition` holds. Raises TimeoutError after `timeout_s`."""
    async with asyncio.timeout(timeout_s):
        while not await condition():  # noqa: ASYNC110 - the condition depends on another process
            await asyncio.sleep(PAUSE_S)


def wait_for_progress(condition: Callable[[], object], what: str, timeout_s: float) -> None:
    """Poll until `condition` holds. After `timeout_s`, raises Starved on a starved machine, else AssertionError.

    A rerun discards the data of the first attempt. So use this only before a test has written anything that it checks
    later, and `wait_until` for all else.
    """
    began = time.monotonic()
    shares: list[float] = []
    while not condition():
        if len(shares) == PROBES:
            share = median(shares)
            failure = Starved if share < STARVED_BELOW else AssertionError
            raise failure(f"not within {timeout_s} s, in which a busy process got {share:.0%} of a core: {what}")
        if time.monotonic() - began >= timeout_s * (len(shares) + 1) / PROBES:
            shares.append(share_of_a_core())
        else:
            time.sleep(PAUSE_S)


def share_of_a_core() -> float:
    """The CPU time that this process gets per second when it is busy.

    Unlike the load average, this includes the quota of a container and the time that a hypervisor takes.
    """
    began, used = time.monotonic(), time.process_time()
    while (passed := time.monotonic() - began) < PROBE_S:
        pass
    return (time.process_time() - used) / passed
