# Written by `make client` from _async/flow.py: change that module instead.
"""Flow control for calls: coalesces concurrent lookups, and limits how many calls run at once.

The lookups of a *group* share one request (docs/internals/query-execution.md). A *window* is the adaptive
concurrency limit of one *lane*, or kind of call (docs/internals/network.md).

No wait lasts longer than a share of the call's timeout, so a call that hangs, or is interrupted, can only delay others.
"""

import time
from math import log2
from typing import TYPE_CHECKING, cast

from ...errors import TRANSIENT_ERRORS, Overloaded, Reason, RingholdError, error_for
from .._core.calls import ATTEMPT_S_MIN, Call, Result
from .._core.window import INTERVAL_S, ClientWindows, Place, Window
from .connections import BlockingSignal, may_wait_for_calls, pause_before_refusal

if TYPE_CHECKING:
    from ringhold.core.wire.coalesced_pages import CoalescedLookup
    from ringhold.core.wire.coalescing import CoalescingState

    from .._core.page_calls import PageCall
    from .run import Run


def run_in_flow(traffic: ClientWindows, call: Call[Result], run: "Run") -> Result:
    """Runs a call that has a `lane`. Raises Overloaded if the call is not sent, and otherwise what `run` raises."""
    page = cast("PageCall[Result]", call)
    if call.may_be_coalesced and (lookup := page.as_coalesced_lookup(traffic.shapes)) is not None:
        shape = traffic.shapes.get(lookup.shape)
        if shape is not None and not shape.suspended_for and (not shape.is_busy or may_wait_for_calls(run_in_flow)):
            return _run_in_group(traffic, page, run, shape, lookup)
    return _run_in_window(traffic, call, run)


def _run_in_group(
    traffic: ClientWindows,
    call: "PageCall[Result]",
    run: "Run",
    shape: "CoalescingState",
    lookup: "CoalescedLookup",
) -> Result:
    """Joins the group that is collecting lookups of this shape, or else opens one and sends its request."""
    signal, began_at = BlockingSignal(), traffic.now()
    lookup.wake = signal.set
    if shape.try_add(lookup, call.timeout_s):
        signal.sleep(shape.patience_s(call.timeout_s))
    else:
        is_busy, group = shape.is_busy, shape.new_group(lookup, call.timeout_s)
        try:
            if is_busy:
                time.sleep(0)  # the lookups of the last group have just been woken too
                if group.should_collect:
                    signal.sleep(group.collecting_s())
                call.spend((collected_at := traffic.now()) - began_at)
                began_at = collected_at
            if len(lookups := group.close()) == 1:
                return _run_in_window(traffic, call, run)
            try:
                _run_in_window(traffic, call.for_group(group, lookups), run)
            except RingholdError as error:
                group.fail(error)
                if isinstance(error, TRANSIENT_ERRORS):  # any other may be due to the value of another member
                    raise
        finally:
            group.end()
    call.spend(traffic.now() - began_at)
    return _result_after_group(traffic, call, run, lookup)


def _result_after_group(
    traffic: ClientWindows, call: "PageCall[Result]", run: "Run", lookup: "CoalescedLookup"
) -> Result:
    if lookup.refusal is not None:
        raise lookup.refusal
    if lookup.answer is None:  # the group has failed, is late, or had no answer for it, so it asks alone
        try:
            return _run_in_window(traffic, call, run)
        except TRANSIENT_ERRORS:
            if lookup.answer is None:  # else the rest of its time was enough for the group, but not to ask again
                raise
    return call.result_of(*lookup.answer)


def _run_in_window(traffic: ClientWindows, call: Call[Result], run: "Run") -> Result:
    window, place, now = traffic.window(call.lane, call.window_key), Place(call.timeout_s), traffic.now()
    try:
        if not window.try_begin(place, now) and may_wait_for_calls(run_in_flow):
            _wait_for_place(traffic, window, place, call.client_failures)
            call.spend(traffic.now() - now)
        call.enter(window)
        return run(call)
    except Overloaded:
        place.is_refused = True  # however quickly, which is no sign of room
        raise
    finally:
        window.leave(place, traffic.now())


def _wait_for_place(traffic: ClientWindows, window: Window, place: Place, failures: int) -> None:
    signal = BlockingSignal()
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
        signal.sleep(pause_s := min(check_s, until - now))
        due_at, now = now + pause_s, traffic.now()
        window.record_wakeup(due_at, now)
        window.advance(now)
    if place.is_refused:
        pause_before_refusal(traffic, queued_at + place.timeout_s - now)
        message = "this client makes more calls than the cluster completes; this one was not sent"
        raise error_for(Reason.OVERLOADED, message, {"retry_after_ms": "100"})
