"""The order of those who wait for a lock, and holders that are dropped or cancelled, on a real node."""

import asyncio
import gc
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from support.nodes import NodeProcess, wait_until
from support.releases import RELEASE_0_12

from ringhold import AsyncClient, Client
from ringhold.api.client._async import recipes as async_recipes
from ringhold.api.client._async.recipes import QUEUE_KEY_SUFFIX
from ringhold.api.client._blocking import recipes as blocking_recipes

pytestmark = pytest.mark.long

TTL_S = 600
"""No test waits for it."""


@pytest.fixture(autouse=True)
def _lasting_queues(monkeypatch: pytest.MonkeyPatch) -> None:
    """No queue expires, and no cleanup is given up, because the machine is slow."""
    for module in (async_recipes, blocking_recipes):
        monkeypatch.setattr(module, "CLEANUP_S_MAX", 60)
        monkeypatch.setattr(module, "PATIENCE_S", 60)
        monkeypatch.setattr(module, "QUEUE_TTL_S", TTL_S)


@pytest.fixture
def client(shared_one: NodeProcess) -> Iterator[Client]:
    with Client(shared_one.grpc, timeout=60) as client:
        yield client


@pytest.fixture
async def async_client(shared_one: NodeProcess) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(shared_one.grpc, timeout=60) as client:
        yield client


def wait_for_waiters(client: Client, name: bytes, count: int) -> None:
    def waiters() -> int:
        queue = client.get(name + QUEUE_KEY_SUFFIX, default=None)
        return len(queue.value.split()) if queue else 0

    wait_until(lambda: waiters() == count, f"{count} are waiting", 60)


def test_waiters_get_the_lock_in_their_order(client: Client) -> None:
    """A holder that asks again at once is the last one, one who gives up is left out, and no record remains."""
    turns: list[int] = []

    def take_turn(number: int) -> None:
        with client.lock("fair", ttl=TTL_S):
            turns.append(number)

    with ThreadPoolExecutor(4) as threads:
        with client.lock("fair", ttl=TTL_S):
            for number in range(4):
                threads.submit(take_turn, number)
                wait_for_waiters(client, b"fair", number + 1)
                assert not client.lock("fair").acquire(wait=0.02)
        take_turn(4)
    assert turns == [0, 1, 2, 3, 4]
    assert client.count(prefix="fair") == 0


def test_failed_waiters_lose_their_place(client: Client) -> None:
    """Those behind them do not renew the queue, and enter it again when it has expired."""
    client.set(b"failed" + QUEUE_KEY_SUFFIX, b"%016d-a %016d-b" % (0, 1), ttl=TTL_S / 2)
    lock = client.lock("failed", ttl=TTL_S)
    assert not lock.acquire(wait=0)
    with ThreadPoolExecutor(1) as threads:
        acquired = threads.submit(lock.acquire)
        wait_for_waiters(client, b"failed", 3)
        left_s = client.get(b"failed" + QUEUE_KEY_SUFFIX).ttl_s
        client.touch(b"failed" + QUEUE_KEY_SUFFIX, 0.001)
        assert acquired.result()
    assert lock.release()
    assert left_s is not None
    assert left_s <= TTL_S / 2


def test_a_dropped_lock_expires(client: Client) -> None:
    """Nobody could release it."""
    assert client.lock("dropped", ttl=2).acquire()
    gc.collect()
    wait_until(lambda: not client.exists("dropped"), "the lock has expired", 60)


@pytest.mark.parametrize("again", [False, True], ids=["once", "again and again"])
async def test_a_cancellation_during_the_release_frees_the_lock(
    async_client: AsyncClient, client: Client, again: bool
) -> None:
    """Also if every further `await` is cancelled, as anyio does it."""

    async def hold() -> None:
        async with async_client.lock("cancelled", ttl=TTL_S):
            is_releasing.set()
            holder.cancel()

    is_releasing, holder = asyncio.Event(), asyncio.create_task(hold())
    await is_releasing.wait()
    for _ in range(20 * again):
        holder.cancel()
        await asyncio.sleep(0)
    with pytest.raises(asyncio.CancelledError):
        await holder
    await asyncio.to_thread(wait_until, lambda: not client.exists("cancelled"), "the lock is free", 60)


async def test_a_cancelled_acquire_leaves_nothing(async_client: AsyncClient, client: Client) -> None:
    """Whether it is waiting, or its Set is on the way."""
    async with async_client.lock("interrupted", ttl=TTL_S):
        waiting = asyncio.create_task(async_client.lock("interrupted", ttl=TTL_S).acquire())
        await asyncio.to_thread(wait_for_waiters, client, b"interrupted", 1)
        waiting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiting
    for milliseconds in range(12):
        with suppress(TimeoutError):
            async with asyncio.timeout(milliseconds / 1000), async_client.lock("interrupted", ttl=TTL_S):
                pass
    await asyncio.to_thread(wait_until, lambda: not client.count(prefix="interrupted"), "no record is left", 60)


TURNS = """
import sys
from ringhold import Client

with Client(sys.argv[1], timeout=60) as client:
    client.increment("mixed started")
    while int(client.get("mixed started").value) < 3:
        pass
    for _ in range(10):
        with client.lock("mixed", ttl=600) as lock:
            client.set("mixed tokens", client.get("mixed tokens").value + b" %d" % lock.token)
"""


@pytest.mark.exhaustive
def test_the_lock_of_the_earlier_release_is_excluded(client: Client, shared_one: NodeProcess) -> None:
    """No holder overwrites what another has appended, and the tokens of both releases grow."""
    client.set("mixed tokens", "")
    program = TURNS.replace("sys.argv[1]", repr(shared_one.grpc))
    RELEASE_0_12.unpack()
    with ThreadPoolExecutor(2) as threads:
        ours = [threads.submit(exec, program, {}) for _ in range(2)]
        earlier = RELEASE_0_12.python("-c", program)
        client.increment("mixed started")  # ours end even if it has failed
    assert (earlier.returncode, [each.result() for each in ours]) == (0, [None, None]), earlier.stderr
    tokens = list(map(int, client.get("mixed tokens").value.split()))
    assert tokens == sorted(set(tokens))
    assert len(tokens) == 30
