"""Flow control for calls: coalesces concurrent lookups, and limits how many calls run at once.

The lookups of a *group* share one request (docs/internals/query-execution.md). A *window* is the adaptive
concurrency limit of one *lane*, or kind of call (docs/internals/network.md).

No wait lasts longer than a share of the call's timeout, so a call that hangs, or is interrupted, can only delay others.
"""

import asyncio
from math import log2
from typing import TYPE_CHECKING, cast

from ...errors import TRANSIENT_ERRORS, Overloaded, Reason, RingholdError, error_for
from .._core.calls import ATTEMPT_S_MIN, Call, Result
from .._core.window import INTERVAL_S, ClientWindows, Place, Window
from .connections import AsyncWakeup, may_wait_for_calls, pause_before_refusal

if TYPE_CHECKING:
    from ringhold.core.wire.coalesced_pages import CoalescedLookup
    from ringhold.core.wire.coalescing import CoalescingState

    from .._core.page_calls import PageCall
    from .run import AsyncRun


async def run_in_flow(traffic: ClientWindows, call: Call[Result], run: "AsyncRun") -> Result:
    """Runs a call that has a `lane`. Raises Overloaded if the call is not sent, and otherwise what `run` raises."""
    page = cast("PageCall[Result]", call)
    if call.may_be_coalesced and (lookup := page.as_coalesced_lookup(traffic.shapes)) is not None:
        shape = traffic.shapes.get(lookup.shape)
        if shape is not None and not shape.suspended_for and (not shape.is_busy or may_wait_for_calls(run_in_flow)):
            return await _run_in_group(traffic, page, run, shape, lookup)
    return await _run_in_window(traffic, call, run)


async def _run_in_group(
    traffic: ClientWindows,
    call: "PageCall[Result]",
    run: "AsyncRun",
    shape: "CoalescingState",
    lookup: "CoalescedLookup",
) -> Result:
    """Joins the group that is collecting lookups of this shape, or else opens one and sends its request."""
    signal, began_at = AsyncWakeup(), traffic.now()
    lookup.wake = signal.set
    if shape.try_add(lookup, call.timeout_s):
        await signal.sleep(shape.patience_s(call.timeout_s))
    else:
        is_busy, group = shape.is_busy, shape.new_group(lookup, call.timeout_s)
        try:
            if is_busy:
                await asyncio.sleep(0)  # the lookups of the last group have just been woken too
                if group.should_collect:
                    await signal.sleep(group.collecting_s())
                call.spend((collected_at := traffic.now()) - began_at)
                began_at = collected_at
            if len(lookups := group.close()) == 1:
                return await _run_in_window(traffic, call, run)
            try:
                await _run_in_window(traffic, call.for_group(group, lookups), run)
            except RingholdError as error:
                group.fail(error)
                if isinstance(error, TRANSIENT_ERRORS):  # any other may be due to the value of another member
                    raise
        finally:
            group.end()
    call.spend(traffic.now() - began_at)
    return await _result_after_group(traffic, call, run, lookup)


async def _result_after_group(
    traffic: ClientWindows, call: "PageCall[Result]", run: "AsyncRun", lookup: "CoalescedLookup"
) -> Result:
    if lookup.refusal is not None:
        raise lookup.refusal
    if lookup.answer is None:  # the group has failed, is late, or had no answer for it, so it asks alone
        try:
            return await _run_in_window(traffic, call, run)
        except TRANSIENT_ERRORS:
            if lookup.answer is None:  # else the rest of its time was enough for the group, but not to ask again
                raise
    return call.result_of(*lookup.answer)


async def _run_in_window(traffic: ClientWindows, call: Call[Result], run: "AsyncRun") -> Result:
    window, place, now = traffic.window(call.lane, call.window_key), Place(call.timeout_s), traffic.now()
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


async def _wait_for_place(traffic: ClientWindows, window: Window, place: Place, failures: int) -> None:
    signal = AsyncWakeup()
    queued_at = now = traffic.now()
    place.wake = signal.set
    window.queue(place, now, failures)
    # Those near the front notice a stall. Thousands that woke as often would be a load of their own.
    check_s = INTERVAL_S * max(1.0, log2(1 + len(window.waiting) / window.limit))  # slower for a longer queue
    while place.began_at is None and not place.is_refused:
        until = queued_at + window.patience_s(place, now)
        if until - now < ATTEMPT_S_MIN:
            window.stop_waiting(place, now)
            break
        await signal.sleep(pause_s := min(check_s, until - now))
        due_at, now = now + pause_s, traffic.now()
        window.record_wakeup(due_at, now)
        window.advance(now)
    if place.is_refused:
        await pause_before_refusal(traffic, queued_at + place.timeout_s - now)
        message = "this client makes more calls than the cluster completes; this one was not sent"
        raise error_for(Reason.OVERLOADED, message, {"retry_after_ms": "100"})
