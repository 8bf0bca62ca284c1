"""A transaction does not commit while a `patch` or an `increment` of its function is unfinished."""

import asyncio
import gc
import inspect
from contextlib import asynccontextmanager

import pytest
from model.cluster import client_of
from support.rivals import as_rival
from support.virtual_time import virtual_time

from ringhold import AsyncTransactionScope, KeyNotFound


@asynccontextmanager
async def shop():
    async with client_of(1) as client:
        view = client.with_codec("json")
        await view.set("item", {"stock": 1})
        yield view


async def stored(view):
    return {each.key: each.value for each in await view.get_many(["item", "order", "sold"]) if each}


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "write"),
    [
        ("patch", lambda txn, _: txn.patch("item", {"stock": 0})),
        ("increment", lambda txn, _: txn.increment("sold")),
        ("increment", lambda txn, view: txn.of(view.namespace("")).increment("sold")),
    ],
)
@virtual_time
async def test_a_forgotten_await_changes_nothing(name, write):
    """Python's own warning still names the coroutine."""
    async with shop() as view:

        async def order(txn):
            txn.set("order", 1)
            write(txn, view)

        async def refused():
            with pytest.raises(TypeError, match=f"did not commit.* before the `{name}` of"):
                await view.transaction(order)

        with pytest.warns(RuntimeWarning, match="never awaited"):  # noqa: PT031
            await refused()
            gc.collect()
        assert await stored(view) == {b"item": {"stock": 1}}


@pytest.mark.parametrize("has_begun", [False, True])
@virtual_time
async def test_a_write_in_an_unfinished_task_changes_nothing(has_begun):
    """Python gives no warning for such a write."""
    tasks = []

    async def order(txn):
        txn.set("order", 1)
        tasks.append(asyncio.create_task(txn.increment("sold")))
        if has_begun:
            await asyncio.sleep(0)

    async with shop() as view:
        with pytest.raises(TypeError, match="before the `increment` of 'sold' had ended"):
            await view.transaction(order)
        with pytest.raises(ValueError, match="has ended"):
            await tasks[0]
        assert await stored(view) == {b"item": {"stock": 1}}


@virtual_time
async def test_writes_that_have_ended_or_were_given_up_let_the_others_commit():
    """A function may gather writes, catch their errors, and close or cancel them."""

    async def order(txn):
        async def nested():
            async with asyncio.TaskGroup() as group:
                group.create_task(asyncio.wait_for(txn.increment("order"), 5))

        await asyncio.gather(txn.patch("item", {"stock": 0}), txn.increment("sold"))
        with pytest.raises(KeyNotFound):
            await txn.patch("absent", {"stock": 0})
        txn.increment("order").close()
        begun = asyncio.create_task(nested())
        for _ in range(3):  # until the innermost task runs
            await asyncio.sleep(0)
        begun.cancel()
        asyncio.create_task(txn.increment("order")).cancel()

    async with shop() as view:
        await view.transaction(order)
        assert await stored(view) == {b"item": {"stock": 0}, b"sold": 1}


@virtual_time
async def test_a_run_that_has_seen_two_instants_is_repeated():
    """Its unfinished write may be due to the conflict, like any exception."""
    async with shop() as view:
        tasks = []

        async def order(txn):
            if await txn.exists("item"):
                with as_rival():
                    await view.delete("item")
                await txn.exists("order")
                tasks.append(asyncio.create_task(txn.increment("sold")))
            txn.set("order", 1)

        await view.transaction(order)
        with pytest.raises(ValueError, match="has ended"):
            await tasks[0]
        assert await stored(view) == {b"order": 1}


@virtual_time
async def test_the_writes_are_coroutine_functions():
    """Decorators and mocks of programs rely on that."""

    async def look(txn):
        assert inspect.iscoroutinefunction(txn.patch)
        assert list(inspect.signature(txn.increment).parameters) == ["key", "by", "ttl"]

    async with shop() as view:
        await view.transaction(look)
    of_class = inspect.getattr_static(AsyncTransactionScope, "increment")
    assert inspect.isfunction(of_class)
    assert inspect.iscoroutinefunction(of_class)
