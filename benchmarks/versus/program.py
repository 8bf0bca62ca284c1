"""The process of one system's client. It reads a Task from each line of its input, and answers with two lines.

The first says that the warm-up is over, and the second is the result as JSON. Each task has a new client, so an idle
program has no connection. A failed call or a wrong answer ends the program.
"""

import asyncio
import gc
import json
import sys
import time
from base64 import b64encode
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, closing
from dataclasses import asdict, dataclass
from functools import cache
from random import Random
from typing import Any, TypeAlias

from ringhold.node.config import PARTITIONS_DEFAULT
from ringhold.ring.hashing import partition_of

from ..harness.errors import BenchmarkFailed
from ..harness.figures import percentiles
from . import records, sales
from .drivers import DRIVERS, Access

WARM_UP_S = 0.25
LOAD_BATCH = 500
LOADERS = 4
SALES_PER_BATCH = 1_000

Calls: TypeAlias = Iterator[tuple[Any, Any]]
"""The argument of each call, and the answer that it must have."""


@dataclass(frozen=True, slots=True)
class Task:
    """One run of a workload on a store with `stored` records. A load writes those from `first` to before `end`."""

    workload: str
    callers: int
    stored: int
    seconds: float = 0.0
    first: int = 0
    end: int = 0

    @property
    def warm_up_s(self) -> float:
        return min(WARM_UP_S, self.seconds / 3)


def gets(task: Task, rng: Random) -> Calls:
    while True:
        person = records.person(int(rng.random() * task.stored), task.stored)
        yield person.key, person.value


def sets(task: Task, rng: Random) -> Calls:
    """Each value is new, because MongoDB skips a write that changes nothing. The loaded records stay as they are."""
    while True:
        text = b'{"note":"' + b64encode(rng.randbytes(records.VALUE_BYTES))
        value = text[: records.VALUE_BYTES - 2] + b'"}'
        yield (records.unindexed_key_of(int(rng.random() * task.stored)), value), None


@cache
def first_pages(stored: int) -> list[Any]:
    cities = range(stored // records.PER_CITY)
    return [(records.city_of(city, stored), records.first_page(city, stored)) for city in cities]


def pages(task: Task, rng: Random) -> Calls:
    while True:
        yield rng.choice(first_pages(task.stored))


def counts(task: Task, rng: Random) -> Calls:
    while True:
        yield records.city_of(rng.randrange(task.stored), task.stored), records.PER_CITY


def loads(task: Task, _: Random) -> Calls:
    for first in range(task.first, task.end, LOAD_BATCH):
        yield [records.person(number, task.stored) for number in range(first, min(first + LOAD_BATCH, task.end))], None


def ticket_loads(task: Task, _: Random) -> Calls:
    for first in range(task.first, task.end, LOAD_BATCH):
        yield [records.ticket(number, task.stored) for number in range(first, min(first + LOAD_BATCH, task.end))], None


@cache
def tickets_by(field: str, stored: int) -> list[tuple[str, list[bytes]]]:
    """Each value of the field, with its tickets in the order of their keys."""
    found = defaultdict(list)
    for each in sorted(records.ticket(number, stored) for number in range(stored)):
        found[getattr(each, field)].append(each.value)
    return list(found.items())


def lookups(field: str) -> Callable[[Task, Random], Calls]:
    def calls(task: Task, rng: Random) -> Calls:
        while True:
            value, tickets = rng.choice(tickets_by(field, task.stored))
            yield (field, value), tickets

    return calls


def sale_loads(task: Task, _: Random) -> Calls:
    for first in range(task.first, task.end, SALES_PER_BATCH):
        yield range(first, min(first + SALES_PER_BATCH, task.end)), None


def filtered_pages(task: Task, rng: Random) -> Calls:
    while True:
        yield rng.choice(sales.filtered_pages(task.stored))


def transfers(task: Task, rng: Random) -> Calls:
    """Between two of the first `stored` accounts that Ringhold keeps in different partitions."""
    while True:
        source, target = (records.account_of(int(rng.random() * task.stored)) for _ in range(2))
        if partition_of(source, PARTITIONS_DEFAULT) != partition_of(target, PARTITIONS_DEFAULT):
            yield records.Transfer(source, target, 1 + int(rng.random() * 100)), True


WORKLOADS = {
    "get": ("get", gets),
    "set": ("set", sets),
    "page": ("page", pages),
    "count": ("count", counts),
    "load": ("load", loads),
    "load_tickets": ("load_tickets", ticket_loads),
    "unique": ("tickets", lookups("serial")),
    "shard_key": ("tickets", lookups("buyer")),
    "equality": ("tickets", lookups("show")),
    "load_sales": ("load_sales", sale_loads),
    "filtered_page": ("filtered_page", filtered_pages),
    "transfer": ("transfer", transfers),
    "function": ("transfer_by_function", transfers),
}
"""The operation of a driver, and its calls."""


def wrong_answer(argument: object, answer: object) -> BenchmarkFailed:
    return BenchmarkFailed(f"wrong answer for {argument!r}: {answer!r:.300}")


def call_in_turn(operation: Callable[[Any], Any], calls: Calls, seconds: float) -> list[float]:
    """The latencies. Raises BenchmarkFailed."""
    latencies_s, end = [], time.perf_counter() + seconds
    for argument, expected in calls:
        began = time.perf_counter()
        answer = operation(argument)
        ended = time.perf_counter()
        latencies_s.append(ended - began)
        if answer != expected:
            raise wrong_answer(argument, answer)
        if ended > end:
            break
    return latencies_s


async def call_at_once(operation: Callable[[Any], Any], calls: Calls, seconds: float, callers: int) -> list[float]:
    """The latencies. Raises BenchmarkFailed."""
    latencies_s, end = [], time.perf_counter() + seconds

    async def caller() -> None:
        for argument, expected in calls:
            began = time.perf_counter()
            answer = await operation(argument)
            ended = time.perf_counter()
            latencies_s.append(ended - began)
            if answer != expected:
                raise wrong_answer(argument, answer)
            if ended > end:
                break

    await asyncio.gather(*(caller() for _ in range(callers)))
    return latencies_s


def start_measurement() -> Callable[[list[float]], None]:
    """Tells the parent. Returns the function that reports the result, given the latencies."""
    print("measuring", flush=True)
    began, cpu_began_s = time.perf_counter(), time.process_time()

    def report(latencies_s: list[float]) -> None:
        spent = {"seconds": time.perf_counter() - began, "cpu_s": time.process_time() - cpu_began_s}
        latency = percentiles([1e6 * each for each in latencies_s])
        calls = {"calls": len(latencies_s), "latency": asdict(latency), "slowest_s": max(latencies_s)}
        print(json.dumps(calls | spent), flush=True)

    return report


def run_blocking(kind: str, access: Access, task: Task) -> None:
    name, calls_of = WORKLOADS[task.workload]
    calls = calls_of(task, Random())
    with closing(DRIVERS[kind][0](access)) as driver:
        operation = getattr(driver, name)
        if task.seconds:
            first, _ = next(calls)  # computes the answers
            operation(first)  # connects
            call_in_turn(operation, calls, task.warm_up_s)
        report = start_measurement()
        report(call_in_turn(operation, calls, task.seconds or float("inf")))


async def run_async(kind: str, access: Access, task: Task) -> None:
    name, calls_of = WORKLOADS[task.workload]
    calls = calls_of(task, Random())
    async with AsyncExitStack() as stack:
        driver = DRIVERS[kind][1]()
        await driver.open(access)
        stack.push_async_callback(driver.close)
        operation = getattr(driver, name)
        if task.seconds:
            await call_at_once(operation, calls, 0.0, task.callers)  # connects
            await call_at_once(operation, calls, task.warm_up_s, task.callers)
        report = start_measurement()
        report(await call_at_once(operation, calls, task.seconds or float("inf"), task.callers))


def main(kind: str) -> None:
    gc.freeze()
    for line in sys.stdin:
        access, task = json.loads(line)
        if task["callers"] == 1:
            run_blocking(kind, Access(**access), Task(**task))
        else:
            asyncio.run(run_async(kind, Access(**access), Task(**task)))


if __name__ == "__main__":
    main(sys.argv[1])
