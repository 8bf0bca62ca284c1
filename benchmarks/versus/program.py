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
from functools import cache, partial
from itertools import islice
from random import Random
from typing import Any, TypeAlias

from ringhold.node.config import PARTITIONS_DEFAULT
from ringhold.ring.hashing import partition_of

from ..errors import BenchmarkFailed
from ..figures import percentiles
from . import document_calls, records, sales
from .document_drivers import DOCUMENT_DRIVERS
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
    batch: int = 1
    """The records in each call of a workload of batches."""
    has_own_clients: bool = False
    """Whether each caller has a client to itself."""
    warms_up: bool = True
    """A single caller whose call takes seconds need not."""
    interface: str | None = None
    """Selects one of DOCUMENT_DRIVERS."""

    @property
    def warm_up_s(self) -> float:
        return min(WARM_UP_S, self.seconds / 3)

    def drivers(self, kind: str) -> tuple[type, type]:
        return DOCUMENT_DRIVERS[self.interface][kind] if self.interface else DRIVERS[kind]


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


def sale_loads(table: str, task: Task, _: Random) -> Calls:
    for first in range(task.first, task.end, SALES_PER_BATCH):
        yield (table, range(first, min(first + SALES_PER_BATCH, task.end))), None


def filtered_pages(table: str, task: Task, rng: Random) -> Calls:
    while True:
        wanted, numbers = rng.choice(sales.filtered_pages(task.stored))
        yield (table, wanted), numbers


def grouped_sums(task: Task, _: Random) -> Calls:
    while True:
        yield "country", sales.revenues(task.stored)


def transfers(task: Task, rng: Random) -> Calls:
    """Between two of the first `stored` accounts that Ringhold keeps in different partitions."""
    while True:
        source, target = (records.account_of(int(rng.random() * task.stored)) for _ in range(2))
        if partition_of(source, PARTITIONS_DEFAULT) != partition_of(target, PARTITIONS_DEFAULT):
            yield records.Transfer(source, target, 1 + int(rng.random() * 100)), True


def sign_ups(prefix: bytes) -> Callable[[Task, Random], Calls]:
    def calls(_: Task, rng: Random) -> Calls:
        while True:
            name = b"%016x" % rng.getrandbits(64)
            yield (prefix + name, b'{"email": "%s@example.com"}' % name), None

    return calls


def sign_up_batches(prefix: bytes, task: Task, rng: Random) -> Calls:
    single = sign_ups(prefix)(task, rng)
    while True:
        yield [record for record, _ in islice(single, task.batch)], None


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
    "find": ("tickets_by_index", lookups("show")),
    "load_sales": ("load_sales", partial(sale_loads, "sale")),
    "load_resales": ("load_sales", partial(sale_loads, "resale")),
    "filtered_page": ("filtered_page", partial(filtered_pages, "sale")),
    "page_by_entries": ("filtered_page", partial(filtered_pages, "resale")),
    "grouped_sum": ("grouped_sum", grouped_sums),
    "transfer": ("transfer", transfers),
    "function": ("transfer_by_function", transfers),
    "set_unique": ("set", sign_ups(b"unique/")),
    "set_common": ("set", sign_ups(b"common/")),
    "batch_unique": ("batch", partial(sign_up_batches, b"unique/")),
    "batch_common": ("batch", partial(sign_up_batches, b"common/")),
    "create_tables": ("create_table", document_calls.new_tables),
    "load_bookings": ("insert_many", document_calls.booking_loads),
    "select_unique": ("select_first", partial(document_calls.lookups, "serial")),
    "select_string": ("select", partial(document_calls.lookups, "show")),
    "select_integer": ("select", partial(document_calls.lookups, "hall")),
    "select_uuid": ("select", partial(document_calls.lookups, "party")),
    "select_page": ("select", document_calls.pages),
    "select_filtered": ("select", document_calls.filtered_pages),
    "search": ("select", document_calls.searches),
    "covered_count": ("count_selected", document_calls.covered_counts),
    "unindexed_count": ("count_selected", document_calls.unindexed_counts),
    "iterate": ("iterate", document_calls.iterations),
    "read": ("read", document_calls.gets),
    "read_many": ("read_many", document_calls.multiple_gets),
    "insert": ("insert", document_calls.sets),
    "insert_many": ("insert_many", document_calls.loads),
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


async def call_idle_one(idle: list[Callable[[Any], Any]], argument: Any) -> Any:
    """Calls one of the operations that no other caller is using."""
    operation = idle.pop()
    try:
        return await operation(argument)
    finally:
        idle.append(operation)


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
    with closing(task.drivers(kind)[0](access)) as driver:
        operation = getattr(driver, name)
        if task.seconds:
            first, _ = next(calls)  # computes the answers
            if task.warms_up:
                operation(first)  # connects
                call_in_turn(operation, calls, task.warm_up_s)
        report = start_measurement()
        report(call_in_turn(operation, calls, task.seconds or float("inf")))


async def run_async(kind: str, access: Access, task: Task) -> None:
    name, calls_of = WORKLOADS[task.workload]
    calls = calls_of(task, Random())
    async with AsyncExitStack() as stack:
        operations = []
        for _ in range(task.callers if task.has_own_clients else 1):
            driver = task.drivers(kind)[1]()
            await driver.open(access)
            stack.push_async_callback(driver.close)
            operations.append(getattr(driver, name))
        operation = partial(call_idle_one, operations) if task.has_own_clients else operations[0]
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
