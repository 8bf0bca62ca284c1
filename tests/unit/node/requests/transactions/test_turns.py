"""A node grants the turns on a key in the order of their tickets."""

import asyncio
from math import inf
from typing import Any

import pytest
from support.virtual_time import end_tasks, pass_time, run_ready_tasks, virtual_time

from ringhold.api.errors import InvalidRequest, Overloaded
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1.turns_pb2 import EndTurnRequest, TakeTurnRequest
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.requests.transactions.turns import LEASE_S, WAIT_S_MAX, WEIGHT_MAX, TransactionTurns
from ringhold.ring.access import Permissions, Right

ANN, BOB = (Permissions(name, {Right.READ: (b"",), Right.WRITE: (b"",)}) for name in ("ann", "bob"))
READER = Permissions("reader", {Right.READ: (b"",), Right.WRITE: ()})


class Keeper:
    """Each letter is a key, and the id of a ticket is its number."""

    def __init__(self) -> None:
        self.turns = TransactionTurns(limits=Limits(), clock=LoopClock())

    async def take(self, number: int, written: str = "", read: str = "", wait_ms: int = 0, user: Any = None) -> bool:
        request = TakeTurnRequest(ticket_id=b"%d" % number, number=number, wait_ms=wait_ms)
        request.written_keys.extend(map(str.encode, written))
        request.read_keys.extend(map(str.encode, read))
        return (await self.turns.take(request, inf, user)).is_first

    async def end(self, number: int, user: Any = None) -> None:
        await self.turns.end(EndTurnRequest(ticket_id=b"%d" % number), inf, user)
        await run_ready_tasks()


@virtual_time
async def test_readers_share_a_turn_between_writers() -> None:
    keeper = Keeper()
    assert await keeper.take(1, "a")
    wanted = {2: {"read": "a"}, 3: {"read": "a"}, 4: {"written": "ab"}, 5: {"read": "b"}}
    waits = {number: asyncio.ensure_future(keeper.take(number, wait_ms=900, **keys)) for number, keys in wanted.items()}
    await run_ready_tasks()
    assert [keeper.turns.last_ticket(key) for key in (b"a", b"b", b"c")] == [4, 5, 0]
    for ended, served in ((1, [2, 3]), (3, [2, 3]), (2, [2, 3, 4]), (4, [2, 3, 4, 5])):
        await keeper.end(ended)
        assert [number for number, wait in waits.items() if wait.done() and wait.result()] == served
    await keeper.end(5)
    assert not keeper.turns.queues


@virtual_time
async def test_a_ticket_never_waits_for_a_higher_one() -> None:
    """Otherwise two tickets that reach two nodes in different orders would wait for each other."""
    keeper = Keeper()
    assert [await keeper.take(number, "a") for number in (2, 1, 2)] == [True, True, False]


@virtual_time
async def test_a_ticket_stays_only_while_it_is_renewed() -> None:
    keeper = Keeper()
    for _ in range(3):
        assert await keeper.take(1, "a")
        began_at = LoopClock().now()
        assert not await keeper.take(2, "a", wait_ms=2**32 - 1)
        assert LoopClock().now() - began_at == pytest.approx(WAIT_S_MAX)
    await pass_time(LEASE_S - WAIT_S_MAX - 0.1)
    assert await keeper.take(2, "a", wait_ms=200)


@virtual_time
async def test_a_waiting_ticket_can_be_cancelled_ended_or_given_other_keys() -> None:
    keeper = Keeper()
    await keeper.take(1, "a")
    cancelled, ended, changed = (asyncio.ensure_future(keeper.take(each, "a", wait_ms=900)) for each in (2, 3, 4))
    await run_ready_tasks()
    await end_tasks([cancelled])
    await keeper.end(3)
    assert await keeper.take(4, "b")
    assert (await ended, await changed, keeper.turns.last_ticket(b"a")) == (False, False, 1)


@virtual_time
async def test_a_user_holds_up_nobody_on_keys_that_it_may_not_write_and_ends_only_its_own_tickets() -> None:
    keeper = Keeper()
    assert await keeper.take(1, "a", "b", user=READER)
    assert await keeper.take(2, "ab", user=ANN)
    await keeper.end(2, BOB)
    assert not await keeper.take(3, "a", user=BOB)


@virtual_time
async def test_a_user_waits_only_for_those_of_its_written_keys_that_it_may_read() -> None:
    keeper, user = Keeper(), Permissions("logger", {Right.READ: (b"a",), Right.WRITE: (b"",)})
    assert await keeper.take(1, "b", user=ANN)
    assert await keeper.take(2, "ab", user=user)
    assert not await keeper.take(3, "a", user=ANN)


@virtual_time
async def test_one_user_fills_only_half_of_the_room() -> None:
    keeper, keys = Keeper(), "".join(map(chr, range(48, 112)))
    fitting = WEIGHT_MAX // 2 // len(keys)
    for number in range(fitting):
        await keeper.take(number, keys, user=ANN)
    with pytest.raises(Overloaded):
        await keeper.take(fitting, keys, user=ANN)
    assert await keeper.take(1, "!", user=BOB)
    await pass_time(LEASE_S + 0.1)
    assert await keeper.take(fitting, keys, user=ANN)


@pytest.mark.parametrize(
    "fields",
    [{"ticket_id": b""}, {"ticket_id": bytes(65)}, {"read_keys": [bytes(5_000)]}, {"read_keys": [b"k"] * 1_250}],
    ids=["no id", "long id", "long key", "many keys"],
)
@virtual_time
async def test_an_invalid_ticket_joins_no_queue(fields: dict[str, Any]) -> None:
    turns = Keeper().turns
    with pytest.raises(InvalidRequest):
        await turns.take(TakeTurnRequest(**{"ticket_id": b"1", "written_keys": [b"a"], **fields}), inf)
    assert not turns.queues


@virtual_time
async def test_workers_get_different_keys_until_their_tickets_expire() -> None:
    """A user without both permissions neither sees nor takes a reservation."""
    turns = Keeper().turns

    async def reserve(number: int, user: Permissions = ANN, repeats: int = 1) -> int:
        request = TakeTurnRequest(ticket_id=b"%d" % number, first_free_of=[b"a", b"b"] * repeats)
        return (await turns.take(request, inf, user)).first_free

    assert [await reserve(*each) for each in enumerate([READER, ANN, BOB, ANN, READER])] == [0, 0, 1, 2, 0]
    with pytest.raises(InvalidRequest, match="at most"):
        await reserve(5, repeats=1_000)
    await pass_time(LEASE_S + 0.1)
    assert not turns.queues
