"""Users take turns at a few slots."""

import asyncio

from support.virtual_time import pass_time, virtual_time

from ringhold.node.base.runtime.shared_slots import SharedSlots


@virtual_time
async def test_a_user_does_not_wait_for_the_backlog_of_another():
    """Waiters that are cancelled in either queue leave nothing behind."""
    slots, began = SharedSlots(2), []

    async def work(user):
        await slots.acquire(user)
        began.append(user)
        await pass_time(1)
        slots.release(user)

    tasks = [asyncio.ensure_future(work(user)) for user in [b"a"] * 8 + [b"gone"] * 3 + [b"b"]]
    await pass_time(0.5)
    assert began == [b"a", b"a"]
    for task in tasks[8:11]:
        task.cancel()
    await asyncio.wait(tasks)
    assert began == [b"a", b"a", b"b", *[b"a"] * 6]
    assert (slots._places, slots._callers) == ({}, {})
