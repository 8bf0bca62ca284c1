"""Scripts in which something changes between the query of a transaction and its commit (P16)."""

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count

from ..checkers.index_ledger import group_of
from .booking_workload import Guest, Rooms, key_in
from .transaction_scenario import MUST_SUCCEED
from .transaction_scripts import StoppedCluster

ROOM = next(room for room in (b"%d" % n for n in count()) if group_of(key_in(room, "")) != group_of(b"diary/" + room))


@contextmanager
def guest_in(cluster: StoppedCluster) -> Iterator[Guest]:
    """All that it has seen is judged after the block."""
    guest = Guest("guest", cluster.simulator, rooms := Rooms())
    guest._settings = MUST_SUCCEED
    guest._core = cluster.lister._core
    yield guest
    for violation in rooms.violations():
        cluster.ledger.report(violation)


async def two_guests_find_a_room_free(cluster: StoppedCluster) -> None:
    with guest_in(cluster) as guest:
        for seen in [await guest.ask(ROOM), await guest.ask(ROOM)]:
            await guest.book(seen, 10, 12)
        guest.require(await guest.audit(ROOM), "an audit fails although nothing changes")


async def room_is_queried_before_the_finish(cluster: StoppedCluster) -> None:
    """The diary shows that the visit is committed, and the room does not have it yet."""
    with guest_in(cluster) as guest:
        async with cluster.stopped(guest.visit(ROOM), "finish", "inquire"):
            await guest.read_diary(ROOM)
            await guest.audit(ROOM)
        guest.require(await guest.audit(ROOM), "an audit fails although nothing changes")
