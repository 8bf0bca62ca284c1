"""Programs that fork with a client: `python forks.py FUNCTION`. Each ends with code 0 and prints nothing."""

import asyncio
import gc
import multiprocessing
import os
import signal
import sys
import threading
import time
import warnings
from functools import partial

import ringhold
from ringhold.core.host.forks import FORKS, UNSEEN_STEP_S

warnings.filterwarnings("ignore", ".*fork", DeprecationWarning)  # Python itself warns of forks beside threads
ROUNDS = int(os.environ.get("ROUNDS", "5"))
KEY = f"forks/{os.getpid()}"
client, async_client = ringhold.Client(timeout=60), ringhold.AsyncClient(timeout=60)


def in_child(function):
    """The child ends as an interpreter does, which frees what it has inherited."""
    if (child := os.fork()) == 0:
        function()
        gc.collect()
        sys.exit()
    assert os.waitpid(child, 0)[1] == 0


def in_process(function):
    process = multiprocessing.get_context("fork").Process(target=function)
    process.start()
    process.join()
    assert process.exitcode == 0, process.exitcode


def count():
    return client.increment(KEY)


def count_in_loop():
    return asyncio.run(async_client.increment(KEY))


def fails_with(text, function):
    try:
        function()
    except RuntimeError as error:
        assert text in str(error), error
    else:
        raise AssertionError("no error")


def unused_and_used_clients():
    for _ in range(2):
        in_child(count)
        in_child(lambda: (count(), in_child(count), client.close()))
        count()
    assert count() == 9


def right_after_the_last_channel():
    """gRPC then shuts down in the background. Without a pause, one fork in ten would hang the child or the parent."""
    for end_last in (lambda clients: clients[0].close(), list.clear):
        clients = [ringhold.Client(timeout=60)]
        clients[0].increment(KEY)
        ended_at = time.monotonic()
        end_last(clients)
        if (child := os.fork()) == 0:
            assert time.monotonic() - ended_at >= UNSEEN_STEP_S
            count()
            os._exit(0)
        assert os.waitpid(child, 0)[1] == 0


def async_client_while_a_fork_waits():
    """A loop in another thread opens no channel and starts no call. A child would hang at the first of them."""

    async def call_during_fork(is_connected):
        async with ringhold.AsyncClient(timeout=60) as other:
            if is_connected:
                await other.admin.topology()
            is_ready.set()
            wait_for_fork()
            await other.admin.topology()
            answered_during_fork.append(FORKS.is_forking)
            has_forked.wait()

    def wait_for_fork():
        while not (FORKS.is_forking or has_forked.wait(0.001)):
            pass

    def child(is_connected):
        signal.alarm(30)
        if is_connected:
            fails_with("Close that before the fork", count_in_loop)
        else:
            count_in_loop()

    for is_connected in (False, True):
        is_ready, has_forked, answered_during_fork = threading.Event(), threading.Event(), []
        thread = threading.Thread(target=asyncio.run, args=[call_during_fork(is_connected)], daemon=True)
        thread.start()
        is_ready.wait()
        with ringhold.Client(timeout=60) as closed:  # so that the fork waits
            closed.admin.topology()
        in_process(partial(child, is_connected))
        has_forked.set()
        thread.join()
        assert answered_during_fork == [False]


def async_client_between_loops():
    for _ in range(2):
        in_child(count_in_loop)
        count_in_loop()
    assert count_in_loop() == 5


def async_client_in_a_running_loop():
    async def fork():
        for _ in range(ROUNDS):
            calls = asyncio.gather(*(async_client.increment(KEY) for _ in range(20)))
            await async_client.admin.topology()
            in_process(lambda: (count(), fails_with("Close that before the fork", count_in_loop)))
            await calls
        await async_client.close()

    asyncio.run(fork())
    assert count() == 21 * ROUNDS + 1


def threads_in_calls():
    """No increment is lost or repeated, and the parent's watch has each of them."""
    stop, counted = threading.Event(), []

    def work():
        while not stop.is_set():
            counted.append(count())

    def child():
        with client.watch(KEY) as own:
            version = count()
            assert int(next(own).record.value) <= version

    threads = [threading.Thread(target=work) for _ in range(3)]
    with client.watch(KEY) as watch:
        for thread in threads:
            thread.start()
        try:
            for _ in range(ROUNDS):
                in_process(child)
        finally:
            stop.set()
        for thread in threads:
            thread.join()
        total = count()
        assert total == len(counted) + ROUNDS + 1
        assert [int(next(watch).record.value) for _ in range(total)] == [*range(1, total + 1)]


def inherited_watch_and_lock():
    """The watch continues in both processes. The lock stays with the parent."""

    def child():
        count()
        assert [next(watch).record.value for _ in range(2)] == [b"1", b"2"]
        fails_with("can't release it", lock.release)

    with client.watch(KEY) as watch, client.lock(f"{KEY}/lock") as lock:
        count()
        in_process(child)
        assert [next(watch).record.value for _ in range(2)] == [b"1", b"2"]


def without_support():
    """GRPC_ENABLE_FORK_SUPPORT=0."""
    in_process(count)
    count()
    in_process(lambda: fails_with("GRPC_ENABLE_FORK_SUPPORT", count))


def thread_that_waits_for_a_silent_node():
    """The fork cancels its attempt."""
    import socket

    def ask():
        try:
            waiting.admin.topology()
        except ValueError:
            answered.set()

    with socket.create_server(("127.0.0.1", 0)) as silent:
        config = ringhold.ClientConfig(bulk_attempt_timeout_s=600, connect_timeout_s=600)
        waiting = ringhold.Client(f"127.0.0.1:{silent.getsockname()[1]}", timeout=600, config=config)
        answered = threading.Event()
        threading.Thread(target=ask, daemon=True).start()
        with silent.accept()[0]:
            in_process(count)
            waiting.close()
            answered.wait()


globals()[sys.argv[1]]()
