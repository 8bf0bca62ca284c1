"""Flow control for calls: coalesces concurrent lookups, and limits how many calls run at once.

A *party* is a group of lookups that share one request (docs/internals/query-execution.md). A *window* is the adaptive
concurrency limit of one *lane*, or kind of call (docs/internals/network.md).

No wait lasts longer than a share of the call's timeout, so a call that hangs, or is interrupted, can only delay others.
"""

import asyncio
from math import log2
from typing import TYPE_CHECKING, cast

from ...errors import TRANSIENT_ERRORS, Overloaded, Reason, RingholdError, error_for
from .._core.calls import ATTEMPT_S_MIN, Call, Result
from .._core.window import INTERVAL_S, Place, Traffic, Window
from .connections import AsyncWakeup, may_wait_for_calls, pause_before_refusal

if TYPE_CHECKING:
    from ..._internal.wire.coalesced_pages import CoalescedLookup
    from ..._internal.wire.coalescing import CoalescingState
    from .._core.page_calls import PageCall
    from .run import AsyncRun


async def run_in_flow(traffic: Traffic, call: Call[Result], run: "AsyncRun") -> Result:
    """Runs a call that has a `lane`. Raises Overloaded if the call is not sent, and otherwise what `run` raises."""
    page = cast("PageCall[Result]", call)
    if call.may_be_coalesced and (member := page.as_member(traffic.shapes)) is not None:
        shape = traffic.shapes.get(member.shape)
        if shape is not None and not shape.owes and (not shape.is_busy or may_wait_for_calls(run_in_flow)):
            return await _run_in_party(traffic, page, run, shape, member)
    return await _run_in_window(traffic, call, run)


async def _run_in_party(
    traffic: Traffic, call: "PageCall[Result]", run: "AsyncRun", shape: "CoalescingState", member: "CoalescedLookup"
) -> Result:
    signal, began_at = AsyncWakeup(), traffic.now()
    member.wake = signal.set
    if shape.try_join(member, call.timeout_s):
        await signal.sleep(shape.patience_s(call.timeout_s))
    else:
        is_busy, party = shape.is_busy, shape.new_party(member, call.timeout_s)
        try:
            if is_busy:
                await asyncio.sleep(0)  # the members of the last party have just been woken too
                if party.should_collect:
                    await signal.sleep(party.collecting_s())
                call.spend((collected_at := traffic.now()) - began_at)
                began_at = collected_at
            if len(members := party.close()) == 1:
                return await _run_in_window(traffic, call, run)
            try:
                await _run_in_window(traffic, call.for_party(party, members), run)
            except RingholdError as error:
                party.fail(error)
                if isinstance(error, TRANSIENT_ERRORS):  # any other may be due to the value of another member
                    raise
        finally:
            party.end()
    call.spend(traffic.now() - began_at)
    return await _result_after_party(traffic, call, run, member)


async def _result_after_party(
    traffic: Traffic, call: "PageCall[Result]", run: "AsyncRun", member: "CoalescedLookup"
) -> Result:
    if member.refusal is not None:
        raise member.refusal
    if member.answer is None:
        try:
            return await _run_in_window(traffic, call, run)
        except TRANSIENT_ERRORS:
            if member.answer is None:  # else the rest of its time was enough for the party, but not to ask again
                raise
    return call.result_of(*member.answer)


async def _run_in_window(traffic: Traffic, call: Call[Result], run: "AsyncRun") -> Result:
    window, place, now = traffic.window(call.lane, call.company), Place(call.timeout_s), traffic.now()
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
    signal = AsyncWakeup()
    queued_at = now = traffic.now()
    place.wake = signal.set
    window.queue(place, now, failures)
    # Those near the front notice a stall. Thousands that woke as often would be a load of their own.
    check_s = INTERVAL_S * max(1.0, log2(1 + len(window.waiting) / window.limit))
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
