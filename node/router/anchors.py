"""Gives all attempts of a request that has an id, but no anchor, the same anchor: the log time of the first (P3).

An *anchor* is the log time from which a request's outcome is kept for retries.

Resolving an unknown request stores the log time under its id, and every repetition returns that time. This serves as a
*note* that is written once, with commands that the replicas of every release know. A note needs an anchor itself, so
log time is divided into *periods* as long as the window. The first attempt leaves its note in the next period, where
those of both periods find it. See docs/internals/network.md.
"""

from collections.abc import Sequence

from xxhash import xxh3_128_digest

from ...api._internal.wire.commands import ANCHOR_WANTED
from ...api.errors import Reason, RingholdError, error_for
from ..statemachine.dedupe import DEDUPE_WINDOW_MS
from ..statemachine.operations import Command
from .outcomes import check_answered, read_outcome
from .router import Router

NO_ANCHORS = (0, ANCHOR_WANTED)


def wanted_anchor(anchor_ms: int) -> RingholdError:
    """The error that tells a client its anchor. It asks with ANCHOR_WANTED, so that it can resolve a lost attempt."""
    message = "nothing was applied: send the request again with the anchor of this error"
    return error_for(Reason.REQUEST_EXPIRED, message, {"anchor": str(anchor_ms)})


async def first_attempts_ms(
    router: Router, group: int, request_ids: Sequence[bytes], owner: bytes | None, deadline: float
) -> list[int]:
    """The anchor of each request. Raises Unavailable or Overloaded; no record has changed then."""
    now_ms = (await router.read(group, (), deadline)).log_time_ms
    names = [b"first/" + xxh3_128_digest(each) for each in request_ids]
    while True:
        start_ms = now_ms - now_ms % DEDUPE_WINDOW_MS
        end_ms = start_ms + DEDUPE_WINDOW_MS
        notes = [Command(name, max(1, at), is_resolve=True, owner=owner) for name in names for at in (start_ms, end_ms)]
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
            pairs = zip(noted_ms[::2], noted_ms[1::2], strict=True)
            return [max(1, _anchor_ms(present, following, start_ms, now_ms)) for present, following in pairs]


def _anchor_ms(present_ms: int, following_ms: int, start_ms: int, now_ms: int) -> int:
    """Choose the first attempt's time, from the notes of the present period and of the following one.

    The present one counts only if it was written in the previous period; else it is a placeholder. Notes also expire.
    """
    expired_ms = now_ms - DEDUPE_WINDOW_MS
    if expired_ms < present_ms < start_ms:
        return present_ms
    return following_ms if following_ms > expired_ms else now_ms
