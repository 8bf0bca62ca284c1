"""Takes a consistent snapshot that has only whole transactions, even if the cluster is a standby.

A standby applies a restore point record by record, so meanwhile it has half of some transactions. Before and after each
restore point it raises its *step*, a counter in the cluster mode. So the reader asks the standby to pause, waits until
no restore point is partly applied, takes the snapshot, and keeps it if the step has not changed in the meantime.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from threading import Event, Thread

from ...client import Client
from ...errors import Reason, RingholdError, error_for
from ...proto.ringhold.v1.backups_pb2 import BeginInstantResponse, ClusterMode
from ..snapshots import LeasedSnapshot, begin_snapshot
from .modes import position_of
from .moments import time_text

WAIT_S_MAX = 60.0
"""How long to wait for the end of a restore point. After that, the process that applies it has probably died."""

POLL_S = 0.1

PAUSE_LEASE_MS = 5_000
"""How long a request to pause lasts unless it is renewed, so that a reader that dies does not stop the standby."""

RENEWAL_S = 1.0

NOT_WHOLE = (
    "the cluster is a standby with a partly applied restore point, and so half of some transactions: try again when "
    "`ringhold backup restore --follow` has caught up"
)


def is_of_standby(begun: BeginInstantResponse) -> bool:
    return any(each.is_standby for each in begun.partitions)


def begin_whole_snapshot(
    client: Client, note: Callable[[str], object] = lambda _text: None, *, is_export: bool = False
) -> BeginInstantResponse:
    """Take a snapshot with whole transactions. Raises Conflict (POINT_INCOMPLETE) and other RingholdError."""
    begun = begin_snapshot(client, is_export=is_export)
    if not is_of_standby(begun):
        return begun
    LeasedSnapshot(client, begun.instant).end()  # it may have a partly applied restore point
    with renewing_pause(client):
        return begin_between_points(client, note, is_export=is_export)


@contextmanager
def renewing_pause(client: Client) -> Iterator[None]:
    """Keep asking the standby not to begin another restore point, and let it continue when the block ends."""
    has_ended = Event()

    def renew() -> None:
        while not has_ended.wait(RENEWAL_S):
            with suppress(RingholdError):  # if the standby continues too early, its step shows that
                client.admin.backups.state(wants_whole_point_ms=PAUSE_LEASE_MS, timeout=PAUSE_LEASE_MS / 1000)

    renewing = Thread(target=renew, name="wish", daemon=True)
    renewing.start()
    try:
        yield
    finally:
        has_ended.set()
        renewing.join()
        with suppress(RingholdError):  # then the pause ends with its lease
            client.admin.backups.state(wants_whole_point_ms=0)


def begin_between_points(
    client: Client, note: Callable[[str], object], *, is_export: bool = False
) -> BeginInstantResponse:
    """Ask the standby to pause, and take a snapshot as soon as it has finished its current restore point."""
    give_up_at = time.monotonic() + WAIT_S_MAX
    while True:
        mode = client.admin.backups.state(wants_whole_point_ms=PAUSE_LEASE_MS).mode
        position = position_of(mode) if mode.kind == ClusterMode.KIND_STANDBY else None
        was_promoted = position is None
        if not was_promoted and not mode.point_ms:  # it is being filled, or was recovered
            raise error_for(Reason.POINT_INCOMPLETE, NOT_WHOLE)
        is_partly_applied = position is not None and position.exact_point is None
        if not is_partly_applied and (begun := begin_at_step(client, mode.step, is_export=is_export)) is not None:
            if not was_promoted:
                note(f"this standby has the state of {time_text(mode.point_ms)}")
            return begun
        if time.monotonic() >= give_up_at:
            raise error_for(Reason.POINT_INCOMPLETE, NOT_WHOLE)
        time.sleep(POLL_S)


def begin_at_step(client: Client, step: int, *, is_export: bool) -> BeginInstantResponse | None:
    """Take a snapshot, and return it if the mode still has this step afterwards. Otherwise the snapshot is ended."""
    begun = begin_snapshot(client, is_export=is_export)
    is_same_step = False
    try:
        is_same_step = client.admin.backups.mode().step == step
    finally:
        if not is_same_step:
            LeasedSnapshot(client, begun.instant).end()
    return begun if is_same_step else None
