"""Scripts in which something changes between the query of a transaction and its commit (P16)."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count

from ringhold import Delete, Set
from ringhold.core.wire.read_tokens import decode_read_token

from ..checkers.index_ledger import group_of
from .booking_workload import Concierge, Guest, Rooms, key_in
from .transaction_scenario import MUST_SUCCEED
from .transaction_scripts import MOMENT_S, StoppedCluster
from .transaction_workload import request_of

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


async def use_the_index(cluster: StoppedCluster, guest: Guest) -> None:
    concierge = Concierge("concierge", cluster.simulator)
    concierge._settings = MUST_SUCCEED
    await concierge.declare()
    guest.indexed_share = 1.0
    for _ in range(20):
        if decode_read_token((await guest.ask(ROOM)).unchanged.read_token).index:
            return
        await asyncio.sleep(MOMENT_S)
    guest.require(False, "queries do not use the index")


async def index_is_queried_before_the_finish(cluster: StoppedCluster) -> None:
    """An unfinished payment is outside the examined ranges, and an unfinished visit is inside."""
    with guest_in(cluster) as guest:
        await use_the_index(cluster, guest)
        async with cluster.stopped(guest.pay(ROOM), "finish", "inquire"):
            guest.require(await guest.audit(ROOM), "a query conflicts with a record that it has not examined")
        async with cluster.stopped(guest.visit(ROOM), "finish", "inquire"):
            await guest.read_diary(ROOM)
            await guest.audit(ROOM)
        guest.require(await guest.audit(ROOM), "an audit fails although nothing changes")


async def booking_is_cancelled_before_the_finish(cluster: StoppedCluster) -> None:
    """The cancellation is committed, and the index still has the booking."""
    with guest_in(cluster) as guest:
        await use_the_index(cluster, guest)
        await guest.visit(ROOM)
        (booking,) = (await guest.ask(ROOM)).bookings
        cancellation = request_of([Set(b"diary/" + ROOM, ""), Delete(key_in(ROOM, booking["name"]))])
        async with cluster.stopped(guest._transact(cancellation), "finish", "inquire"):
            guest.require(not await guest.audit(ROOM), "a transaction has seen a cancelled booking")
