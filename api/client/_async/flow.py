"""Lets a call wait for its place in the window of its lane. See docs/internals/network.md.

No wait lasts longer than a share of the call's timeout, so a call that hangs, or is interrupted, can only delay others.
"""

import asyncio
from math import log2
from typing import TYPE_CHECKING

from ...errors import Overloaded, Reason, error_for
from .._core.calls import ATTEMPT_S_MIN, Call, Result
from .._core.window import INTERVAL_S, PATIENCE_SHARE, Place, Traffic, Window
from .connections import AsyncWakeup, may_wait_for_calls

if TYPE_CHECKING:
    from .run import AsyncRun


async def run_in_flow(traffic: Traffic, call: Call[Result], run: "AsyncRun") -> Result:
    """Carries out a call that has a `lane`. Raises Overloaded if it is not sent, and else as `run`."""
    window, place, now = traffic.windows[call.lane], Place(call.timeout_s), traffic.now()
    try:
        if not window.try_begin(place, now) and may_wait_for_calls(run_in_flow):
            await _wait_for_place(traffic, window, place, call.client_failures)
            call.spend(traffic.now() - now)
        call.enter(window)
        return await run(call)
    except Overloaded:
        place.is_refused = True  # however quickly, which is no sign of room
        raise
    finally:
        window.leave(place, traffic.now())


async def _wait_for_place(traffic: Traffic, window: Window, place: Place, failures: int) -> None:
    signal, now = AsyncWakeup(), traffic.now()
    until = now + PATIENCE_SHARE * place.timeout_s
    place.wake = signal.set
    window.queue(place, now, failures)
    # Those near the front notice a stall. Thousands that woke as often would be a load of their own.
    check_s = INTERVAL_S * max(1.0, log2(1 + len(window.waiting) / window.limit))
    while place.began_at is None and not place.is_refused:
        if until - now < ATTEMPT_S_MIN:
            window.stop_waiting(place)
            break
        await signal.sleep(min(check_s, until - now))
        window.advance(now := traffic.now())
    if place.is_refused:
        await asyncio.sleep(0)  # a caller that repeats its call at once must let the others run
        message = "this client makes more calls than the cluster completes; this one was not sent"
        raise error_for(Reason.OVERLOADED, message, {"retry_after_ms": "100"})
