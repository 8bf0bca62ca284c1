"""The function of a blocking transaction may hand its scope to threads."""

import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from inspect import unwrap
from itertools import count
from threading import Event, Thread, Timer

import pytest
from support.nodes import node_processes, running_nodes
from support.rivals import as_rival

from ringhold import AsyncClient, Client, InvalidRequest
from ringhold.api.client._core.function_threads import follow_threads

pytestmark = pytest.mark.long

CALLS = 400


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    nodes = node_processes(tmp_path_factory.mktemp("nodes"), 1, ["--partitions", "8"])
    with running_nodes(nodes) as (node,):
        yield node


@pytest.fixture(scope="module")
def client(node):
    with Client([node.grpc], timeout=60) as client:
        yield client


@pytest.fixture
def pool():
    """Its threads are interrupted at almost any line."""
    usual = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    with ThreadPoolExecutor(4) as threads:
        yield threads
    sys.setswitchinterval(usual)


def test_each_increment_counts(client, pool):
    sums = client.transaction(lambda txn: list(pool.map(txn.increment, ["counter"] * CALLS)))
    assert sorted(sums) == list(range(1, CALLS + 1))
    assert int(client.get("counter").value) == CALLS


def test_each_patch_counts(client, pool):
    documents = client.with_codec("json")
    documents.set("document", {})
    fields = {f"field{number}": number for number in range(CALLS)}
    changes = [{name: value} for name, value in fields.items()]
    documents.transaction(lambda txn: list(pool.map(txn.patch, ["document"] * CALLS, changes)))
    assert documents.get("document").value == fields


def test_a_write_beside_the_commit_takes_effect_or_raises(client, pool):
    def write_until_refused(txn, has_written):
        with suppress(ValueError):
            for number in count():
                txn.set("late", str(number), {"tag": [str(each) for each in range(30)]})
                has_written.set()
        return number - 1

    def function(txn):
        last = pool.submit(write_until_refused, txn, has_written := Event())
        assert has_written.wait(30)
        return last

    for _ in range(50):
        assert client.transaction(function).result() == int(client.get("late").value)


def test_an_argument_of_a_write_may_wait_for_a_thread_that_reads(client, pool):
    def function(txn):
        def tags():
            yield pool.submit(txn.get, "source").result(timeout=30).value

        txn.set("tagged", "", {"tag": tags()})

    client.set("source", "blue")
    client.transaction(function)
    assert client.get("tagged").indexes == {"tag": [b"blue"]}


def test_threads_share_the_results_of_a_query(client, pool):
    def function(txn):
        results = txn.query(prefix="{shared}")
        return sorted(each.value for part in pool.map(list, [results] * 4) for each in part)

    documents = client.with_codec("json")
    for number in range(10):
        documents.set(f"{{shared}}{number}", number)
    assert documents.transaction(function) == list(range(10))


def test_a_query_beside_writes_returns_only_matches(client, pool):
    def function(txn):
        found = pool.submit(list, txn.query({"n": 0}, prefix="{flip}"))
        for number in count():
            txn.set("{flip}", {"n": number % 2})
            if found.done():
                break
        return [each.value for each in found.result()]

    for _ in range(30):
        assert client.with_codec("json").transaction(function) in ([], [{"n": 0}])


def in_new_thread(_pool, work, key):
    thread = Thread(target=work, args=[key])
    thread.start()
    thread.join()


@pytest.mark.parametrize(
    "hand_over",
    [
        lambda pool, work, key: pool.submit(work, key=key).result(),
        lambda pool, work, key: list(pool.map(work, [key])),
        lambda pool, work, key: pool.submit(in_new_thread, pool, work, key).result(),
        in_new_thread,
    ],
)
def test_a_threads_write_without_txn_happens_once(client, pool, hand_over):
    def function(txn):
        txn.set("copy", txn.get("paid").value)
        hand_over(pool, client.increment, "paid")

    pool.submit(client.set, "paid", "0").result()
    with pytest.warns(UserWarning, match="writes outside"), pytest.raises(InvalidRequest, match="without txn"):
        client.transaction(function)
    assert client.get("paid").value == b"1"


def test_a_write_in_the_event_loops_executor_happens_once(node, client):
    async def function(txn):
        await txn.increment("executor", 10)
        await asyncio.get_running_loop().run_in_executor(None, client.increment, "executor")

    async def main():
        async with AsyncClient([node.grpc], timeout=60) as other:
            await other.transaction(function)

    with pytest.warns(UserWarning, match="writes outside"), pytest.raises(InvalidRequest, match="without txn"):
        asyncio.run(main())
    assert client.get("executor").value == b"1"


def test_another_callers_write_on_the_same_worker_causes_a_retry(client):
    def function(txn):
        number = pool.submit(txn.increment, "shared", 10).result()
        if number == 10:
            with as_rival():
                pool.submit(client.increment, "shared").result()
        return number

    with ThreadPoolExecutor(1) as pool:
        assert client.transaction(function) == 11


def test_a_timers_write_happens_once_if_a_tracer_has_replaced_its_start(client, monkeypatch):
    def function(txn):
        txn.increment("timer", 10)
        timer = Timer(0, client.increment, ["timer"])
        timer.start()
        timer.join()

    monkeypatch.setattr(Timer, "start", unwrap(Thread.start))
    follow_threads.cache_clear()
    with pytest.warns(UserWarning, match="writes outside"), pytest.raises(InvalidRequest, match="without txn"):
        client.transaction(function, timeout=10)
    assert client.get("timer").value == b"1"
