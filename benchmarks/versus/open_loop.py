"""An application of many processes, each with a blocking client, as in a web server with synchronous workers.

Calls are due at times that are fixed in advance. A latency counts from that time and no call is skipped, so a stall
also shows in the calls that waited behind it (no coordinated omission).
"""

import gc
import json
import multiprocessing
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from multiprocessing.connection import Connection
from typing import Any, NamedTuple

from ..copies.records import key_of, order_of
from ..errors import BenchmarkFailed
from .drivers import Access
from .order_drivers import ORDER_DRIVERS
from .program import wrong_answer

PROCESSES = 16
START_DELAY_S = 0.1
"""Time for all processes to receive their calls."""


class Call(NamedTuple):
    """An update of the order `number` to `revision`, or a read if that is None. `due_s` counts from the run's start."""

    due_s: float
    number: int
    revision: int | None = None


class Sample(NamedTuple):
    call: Call
    latency_s: float


def make_calls(
    driver: Any, calls: Sequence[Call], start: float, now: Callable[[], float], sleep: Callable[[float], None]
) -> Iterator[Sample]:
    """Raises BenchmarkFailed if a read returns anything but a revision of its order."""
    for call in calls:
        key, due = key_of(call.number), start + call.due_s
        order = None if call.revision is None else json.loads(order_of(call.number, call.revision))
        sleep(max(0.0, due - now()))
        answer = driver.read(key) if order is None else driver.update(key, order)
        latency_s = now() - due
        if order is None and answer != json.loads(order_of(call.number, answer["revision"])):
            raise wrong_answer(key, answer)
        yield Sample(call, latency_s)


def work(pipe: Connection) -> None:
    """Answers the requests of an Application until it is killed. All processes have the same monotonic clock."""
    while True:
        kind, access = pipe.recv()
        with closing(ORDER_DRIVERS[kind](access)) as driver:
            gc.freeze()
            pipe.send([])
            for calls, start in iter(pipe.recv, None):
                pipe.send(list(make_calls(driver, calls, start, time.monotonic, time.sleep)))
        pipe.send([])


class Application:
    """Its processes serve one system after another, and end with `stack`. The methods raise BenchmarkFailed."""

    def __init__(self, stack: ExitStack) -> None:
        context = multiprocessing.get_context("forkserver")  # this process has gRPC threads, so it must not fork
        context.set_forkserver_preload([__name__, "benchmarks.__main__", "aetcd", "pymongo", "psycopg"])
        self._pipes: list[Connection] = []
        for _ in range(PROCESSES):
            ours, theirs = context.Pipe()
            self._pipes.append(stack.enter_context(ours))
            process = context.Process(target=work, args=(theirs,))
            with theirs:
                process.start()
            stack.callback(process.join)
            stack.callback(process.kill)

    @contextmanager
    def connected(self, kind: str, access: Access) -> Iterator[None]:
        self._exchange([(kind, access)] * PROCESSES)
        yield
        self._exchange([None] * PROCESSES)

    def run(self, calls: Sequence[Call]) -> list[Sample]:
        """Deals the calls to the processes in round-robin order."""
        start = time.monotonic() + START_DELAY_S
        return self._exchange([(calls[number::PROCESSES], start) for number in range(PROCESSES)])

    def _exchange(self, requests: Sequence[object]) -> list[Sample]:
        try:
            for pipe, request in zip(self._pipes, requests, strict=True):
                pipe.send(request)
            return [sample for pipe in self._pipes for sample in pipe.recv()]
        except (EOFError, ConnectionError) as error:
            raise BenchmarkFailed("a client process failed; its error is above") from error
