"""Takes an instant that has whole transactions, also in a standby, which applies a point record by record.

A standby takes a step of its mode before and after each point. So an instant is whole if the same step, with a whole
point, is seen before it and after it.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from threading import Event, Thread

from ...client import Client
from ...errors import Reason, RingholdError, error_for
from ...proto.ringhold.v1.backups_pb2 import BeginInstantResponse, ClusterMode
from ..instants import LeasedInstant, begin_instant
from .modes import position_of
from .moments import time_text

WAIT_S_MAX = 60.0
"""A standby that needs longer for one point has probably lost its process."""

POLL_S = 0.1

WISH_MS = 5_000
"""For so long after its reader was killed, a standby waits. The wish is renewed, because an instant can take longer."""

RENEWAL_S = 1.0

NOT_WHOLE = (
    "the cluster is a standby with a partly applied restore point, and so half of some transactions: try again when "
    "`ringhold backup restore --follow` has caught up"
)


def is_of_standby(begun: BeginInstantResponse) -> bool:
    return any(each.is_standby for each in begun.partitions)


def begin_whole_instant(client: Client, note: Callable[[str], object] = lambda _text: None) -> BeginInstantResponse:
    """Raises Conflict (POINT_INCOMPLETE) and other RingholdError."""
    begun = begin_instant(client)
    if not is_of_standby(begun):
        return begun
    LeasedInstant(client, begun.instant).end()
    with renewed_wish(client):
        return between_points(client, note)


@contextmanager
def renewed_wish(client: Client) -> Iterator[None]:
    has_ended = Event()

    def renew() -> None:
        while not has_ended.wait(RENEWAL_S):
            with suppress(RingholdError):  # if the standby goes on, its step shows that
                client.admin.backups.state(wants_whole_point_ms=WISH_MS, timeout=WISH_MS / 1000)

    renewing = Thread(target=renew, name="wish", daemon=True)
    renewing.start()
    try:
        yield
    finally:
        has_ended.set()
        renewing.join()
        with suppress(RingholdError):  # then the wish ends by itself
            client.admin.backups.state(wants_whole_point_ms=0)


def between_points(client: Client, note: Callable[[str], object]) -> BeginInstantResponse:
    """A busy standby begins one point right after the other, so it is asked to wait."""
    calls = client.admin.backups
    give_up_at = time.monotonic() + WAIT_S_MAX
    while True:
        mode = calls.state(wants_whole_point_ms=WISH_MS).mode
        position = position_of(mode) if mode.kind == ClusterMode.KIND_STANDBY else None
        if position is not None and not mode.point_ms:  # it is being filled, or was recovered
            break
        if position is None or position.exact_point is not None:
            begun = begin_instant(client)
            with ExitStack() as unless_whole:
                unless_whole.callback(LeasedInstant(client, begun.instant).end)
                if calls.mode().step == mode.step:
                    unless_whole.pop_all()
                    if position is not None:
                        note(f"this standby has the state of {time_text(mode.point_ms)}")
                    return begun
        if time.monotonic() >= give_up_at:
            break
        time.sleep(POLL_S)
    raise error_for(Reason.POINT_INCOMPLETE, NOT_WHOLE)
