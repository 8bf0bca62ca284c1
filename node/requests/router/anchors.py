"""Gives all attempts of a request that has an id, but no anchor, the same anchor: the log time of the first (P3).

The partition keeps that time in a *note* (statemachine/anchor_notes.py). Usually the command itself finds or writes the
note, in one round of consensus. The gateway must instead learn the anchor beforehand if the request has several steps
or commands. It then resolves the note's name: resolving an unknown request stores the log time, and every repetition
returns that time. See docs/internals/network.md.

Requests and commands have a single number for the anchor, which means one of five things:

    name                 meaning                                                  who replaces it by an anchor
    `anchor_ms`          the anchor: the log time from which the outcome is kept
    NO_ANCHOR            the caller has none                                      this module; without an id, the router
    ANCHOR_WANTED        the caller asks for the anchor, and nothing is applied   the caller, from the error
    PROVISIONAL_ANCHORS  "that of my first attempt", from an IN_DOUBT error       `anchor_to_use`
    `sent_ms`            when a command that `finds_anchor` was sent              the replicas

Only `anchor_ms` and `sent_ms` get into a log. The other three are *lacking* anchors.
"""

from collections.abc import Sequence

from ringhold.api.errors import Reason, RingholdError, error_for
from ringhold.core.language.slicing import per_slice
from ringhold.core.wire.commands import ANCHOR_WANTED, NO_ANCHOR, PROVISIONAL_ANCHORS

from ...base.runtime.event_loop import next_slice
from ...state.statemachine.anchor_notes import names_first_attempt, note_name, note_places_ms
from ...state.statemachine.dedupe import DEDUPE_WINDOW_MS, MINUTE_MS
from ...state.statemachine.operations import Command
from .outcomes import check_answered, read_outcome
from .router import Router

EARLIER_ATTEMPTS_MS_MAX = MINUTE_MS
"""How long before the attempt that got a provisional anchor the first one may have been, for that anchor to expire in
time. Beyond it, the caller has only the guarantee of a request without an anchor: five minutes from the first attempt.
"""

EXPIRED_ANCHOR = 1

NOTE_WORK = 256
"""The work of proposing the notes of one request."""


def lacks_anchor(given: int) -> bool:
    """Whether the anchor in a request is no log time, so that the notes decide."""
    return given in (NO_ANCHOR, ANCHOR_WANTED) or given in PROVISIONAL_ANCHORS


async def sending_time_ms(router: Router, group: int, deadline: float) -> int:
    """The `sent_ms` of a command that `finds_anchor`: the present log time. Raises Unavailable or Overloaded."""
    now_ms = router.recent_log_time_ms(group) or (await router.read(group, (), deadline)).log_time_ms
    check_in_time(router, deadline)
    return max(1, now_ms)


async def first_anchor_ms(
    router: Router, group: int, request_id: bytes, given: int, owner: bytes | None, deadline: float
) -> int:
    """The anchor of a request whose own, `given`, is lacking. Raises as `first_attempts_ms` and `anchor_to_use`."""
    (first_ms,) = await first_attempts_ms(router, group, [request_id], owner, deadline)
    return anchor_to_use(given, first_ms)


def anchor_to_use(given: int, first_ms: int) -> int:
    """The anchor of a request that has brought `given`, and whose note has `first_ms`.

    Raises InvalidRequest, with the anchor, for a client that asks for it so that it can resolve a lost attempt.
    """
    if given == ANCHOR_WANTED:
        message = "nothing was applied: send the request again with the anchor of this error"
        raise error_for(Reason.REQUEST_EXPIRED, message, {"anchor": str(first_ms)})
    if given in PROVISIONAL_ANCHORS:
        sent_ms = given - PROVISIONAL_ANCHORS.start
        earliest_ms = max(EXPIRED_ANCHOR, sent_ms - EARLIER_ATTEMPTS_MS_MAX)
        if earliest_ms < first_ms - DEDUPE_WINDOW_MS:  # the note is new, and an earlier one may have expired
            return EXPIRED_ANCHOR
    return first_ms


async def first_attempts_ms(
    router: Router, group: int, request_ids: Sequence[bytes], owner: bytes | None, deadline: float
) -> list[int]:
    """The time in the note of each request. Raises Unavailable or Overloaded; no record has changed then."""
    now_ms = (await router.read(group, (), deadline)).log_time_ms
    names = [note_name(each) for each in request_ids]
    while True:
        start_ms, end_ms = places_ms = note_places_ms(now_ms, now_ms)
        notes = [Command(name, max(1, at), is_resolve=True, owner=owner) for name in names for at in places_ms]
        noted_ms = []
        answered_ms = []
        for applied in await router.propose_many([(group, each) for each in notes], deadline):
            if isinstance(applied, RingholdError):
                raise applied
            check_answered(applied)
            noted_ms.append(read_outcome(applied).log_time_ms)
            answered_ms.append(applied.log_time_ms)
        now_ms = max(answered_ms)
        # Otherwise the period has ended meanwhile, or a new leader is behind the time that was read.
        if start_ms <= now_ms < end_ms:
            check_in_time(router, deadline)
            pairs = zip(noted_ms[::2], noted_ms[1::2], strict=True)
            return [max(1, _first_attempt_ms(pair, places_ms, now_ms)) for pair in pairs]


async def first_attempts_in_slices(
    router: Router, group: int, request_ids: Sequence[bytes], owner: bytes | None, deadline: float
) -> list[int]:
    """Like `first_attempts_ms`, for a request with so many commands that their notes would block the node (P8)."""
    firsts_ms: list[int] = []
    count = per_slice(NOTE_WORK)
    for start in range(0, len(request_ids), count):
        await next_slice()
        firsts_ms += await first_attempts_ms(router, group, request_ids[start : start + count], owner, deadline)
    await next_slice()
    return firsts_ms


def _first_attempt_ms(noted_ms: Sequence[int], places_ms: Sequence[int], now_ms: int) -> int:
    for each_ms, place_ms in zip(noted_ms, places_ms, strict=True):
        if names_first_attempt(each_ms, place_ms, now_ms):
            return each_ms
    return now_ms


def check_in_time(router: Router, deadline: float) -> None:
    """Raises TimedOut after the deadline. A gateway that was paused must not pass an old attempt off as a new one."""
    if router.clock.now() >= deadline:
        raise error_for(Reason.TIMED_OUT, "the deadline passed before the write could be sent; nothing was applied")
