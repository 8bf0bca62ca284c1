"""`python -m benchmarks.stress.large_queries`: how queries of different sizes share a cluster (P13).

It has three parts, each on one node and on three:

* `mixes`: how long queries of each size take while up to 24 callers send sizes from 100 to 19,000 records.
* `floods`: how many large queries of forty callers succeed, and how long small queries beside them wait.
* `speeds`: the rate of ordinary callers, and the nodes' CPU time for each of their calls.

Each `--baseline` adds a cluster that runs another release, and the rounds alternate between the clusters.
benchmarks/README.md describes the loads.
"""

import argparse
import asyncio
import json
import random
import sys
import tempfile
import time
import warnings
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, ExitStack
from dataclasses import dataclass
from functools import cache, partial
from itertools import count, cycle, islice, product
from pathlib import Path
from statistics import mean, median
from typing import Any, TypeAlias

from ringhold.api.client import AsyncClient, Client, Set
from ringhold.api.errors import RingholdError

from ..harness.errors import BenchmarkFailed
from ..systems.servers import UNSCRUBBED, Cluster, free_ports
from .overload import Sample
from .overload_callers import OK

ORDERS = 19_000
CUSTOMERS = 190
REGIONS = 19
RARE_EVERY = 480
PREFIX = "order/"
CALLERS = 40
ORDINARY_CALLERS = 16
PAUSE_S = 0.05
"""Between two small calls, and after a large one has failed."""
LONG_TIMEOUT_S = 60.0
LOADS = {"burst": (0, True), "lasting": (2, True), "varied-burst": (0, False), "varied-lasting": (2, False)}
"""For each flood: for how many more timeouts the callers ask again, and whether all send the same query."""
PARTS = ("mixes", "floods", "speeds")
CURRENT = "current"

TIMEOUT_S = 10.0
"""The client's default."""
PERCENT_BY_SIZE = {100: 45, 400: 25, 1_000: 18, 4_000: 8, ORDERS: 4}
"""How often a query of the random mixes reads this many records."""

Query: TypeAlias = Callable[[AsyncClient, int, float], Awaitable[object]]
"""Runs a query, given a number and a timeout. Queries with different numbers differ, but do the same work."""


async def first(client: AsyncClient, wanted: Mapping[str, Any], limit: int, timeout_s: float, **options: Any) -> object:
    return [each async for each in client.query(wanted, prefix=PREFIX, limit=limit, timeout=timeout_s, **options)]


def open_orders(number: int) -> dict[str, Any]:
    return {"state": "open", "total": {"$ne": -number}}


def rare_orders(number: int) -> dict[str, Any]:
    """No index selects them, and the twentieth is among the last of 10,000 records."""
    return {**open_orders(number), "note": {"$regex": "^rare"}}


LARGE: Mapping[str, Query] = {
    "sort": lambda client, number, timeout_s: first(client, open_orders(number), 20, timeout_s, order_by="-total"),
    "count": lambda client, number, timeout_s: client.query(
        open_orders(number), prefix=PREFIX, timeout=timeout_s
    ).count(),
    "page": lambda client, number, timeout_s: first(client, rare_orders(number), 20, timeout_s),
    "aggregate": lambda client, number, timeout_s: client.query(
        open_orders(number), prefix=PREFIX, timeout=timeout_s
    ).aggregate({"revenue": {"$sum": "total"}}),
}
SMALL: Mapping[str, Query] = {
    "lookup": lambda client, number, timeout_s: first(client, {"number": number % ORDERS}, 1, timeout_s),
    "sort of 100": lambda client, number, timeout_s: first(
        client, {"customer": number % CUSTOMERS}, 20, timeout_s, order_by="-total"
    ),
    "count of 100": lambda client, number, timeout_s: client.query(
        {"customer": number % CUSTOMERS, "state": "open"}, prefix=PREFIX, timeout=timeout_s
    ).count(),
    "page of 100": lambda client, number, timeout_s: first(client, open_orders(number), 100, timeout_s),
}
ORDINARY: Mapping[str, Query] = {
    **SMALL,
    "sort of 1,000": lambda client, number, timeout_s: first(
        client, {"region": number % REGIONS, "total": {"$ne": -number}}, 20, timeout_s, order_by="-total"
    ),
}


async def query_of_size(client: AsyncClient, kind: str, size: int, number: int) -> None:
    """Run a query that reads the first `size` orders. Raises BenchmarkFailed if its result is wrong."""
    wanted = {"number": {"$lt": size}, "total": {"$ne": -1 - number}}
    query = partial(client.query, prefix=PREFIX, timeout=TIMEOUT_S)
    found: object
    if kind == "sort":
        found = [each.key async for each in query(wanted, order_by="-total", limit=20)]
    elif kind == "count":
        found = await query(wanted).count()
    elif kind == "page":
        found = len([each async for each in query({**wanted, "note": {"$regex": "^rare"}}, limit=50)])
    else:
        found = (await query(wanted).aggregate({"revenue": {"$sum": "total"}}))["revenue"]
    if found != expected_results(size)[kind]:
        raise BenchmarkFailed(f"the {kind} of {size} orders returned {found}")


@cache
def expected_results(size: int) -> Mapping[str, object]:
    largest = sorted(range(size), key=total_of, reverse=True)[:20]
    return {
        "sort": [f"{PREFIX}{number}".encode() for number in largest],
        "count": size,
        "page": len(range(0, size, RARE_EVERY)),
        "aggregate": sum(map(total_of, range(size))),
    }


def total_of(number: int) -> int:
    return number * 7919 % 100_003


def order(number: int) -> Set:
    fields = {"number": number, "customer": number % CUSTOMERS, "region": number % REGIONS, "state": "open"}
    note = "rare" if number % RARE_EVERY == 0 else "usual"
    return Set(f"{PREFIX}{number}", json.dumps({**fields, "total": total_of(number), "note": note}))


def store_orders(cluster: Cluster) -> None:
    """Does nothing if an earlier run has stored them."""
    cluster.wait_until_ready()
    with Client(cluster.addresses, timeout=2 * LONG_TIMEOUT_S) as client:
        if client.exists("stored"):
            return
        for field in ("state", "number", "customer", "region"):
            client.create_index(f"orders_by_{field}", prefix=PREFIX, fields=[field])
        client.batch(map(order, range(ORDERS)), raise_on_error=True)
        client.set("stored", "yes")


async def timed(query: Awaitable[object]) -> Sample:
    started_at = time.monotonic()
    try:
        await query
    except RingholdError as error:
        return Sample(started_at, time.monotonic(), error.reason)
    return Sample(started_at, time.monotonic(), OK)


@dataclass(frozen=True, slots=True)
class Flood:
    """The calls during a load of large queries, of which one takes `alone_s` by itself."""

    alone_s: float
    seconds: float
    large: Sequence[Sample]
    small: Sequence[Sample]

    @property
    def finished_share(self) -> float:
        """The large queries that have succeeded, of those that could have run one after another."""
        possible = min(len(self.large), self.seconds / self.alone_s)
        return sum(each.reason == OK for each in self.large) / possible

    @property
    def slowest_small_s(self) -> float:
        return max(each.seconds for each in self.small)


def floods_text(rounds: Sequence[Flood]) -> str:
    """The medians of the rounds, each with the worst one."""
    succeeded = [len(each.large) - failures(each.large) for each in rounds]
    shares = [each.finished_share for each in rounds]
    waits_s = [each.slowest_small_s for each in rounds]
    small = [sample for each in rounds for sample in each.small]
    return (
        f"alone {median(each.alone_s for each in rounds):.2f} s; "
        f"{median(succeeded):g} large ones succeed, {median(shares):.0%} of the possible (worst {min(shares):.0%}); "
        f"the slowest small one takes {median(waits_s):.2f} s (worst {max(waits_s):.2f}); "
        f"{failures(small)} of {len(small)} small ones fail"
    )


def failures(samples: Iterable[Sample]) -> int:
    return sum(each.reason != OK for each in samples)


@dataclass(frozen=True, slots=True)
class Caller:
    """One caller of a mix. It takes the kind and size of each query from `queries`, and pauses after it."""

    queries: Iterator[tuple[str, int]]
    pause_s: float = 0.0


def random_mix(callers: int, seed: int) -> list[Caller]:
    """The callers draw from one sequence, so that every cluster gets the same queries in the same order."""
    sizes = [size for size, percent in PERCENT_BY_SIZE.items() for _ in range(percent)]
    queries = list(product(LARGE, sizes))
    random.Random(seed).shuffle(queries)
    return [Caller(cycle(queries))] * callers


def sorts(size: int, callers: int, pause_s: float = 0.0) -> list[Caller]:
    return [Caller(cycle([("sort", size)]), pause_s)] * callers


MIXES: Mapping[str, Callable[[int], Sequence[Caller]]] = {
    "random-8": partial(random_mix, 8),
    "random-24": partial(random_mix, 24),
    "beside-reports": lambda _: [*sorts(ORDERS, 6), *sorts(1_000, 1, 0.3), *sorts(400, 1, 0.3)],
    "three-sizes": lambda _: [*sorts(ORDERS, 6), *sorts(1_000, 2), *sorts(400, 8)],
    "400-and-1000": lambda _: [*sorts(400, 12), *sorts(1_000, 12)],
}
"""The callers of each mix, given the number of the round. A sort is large from about 700 records on."""


class Callers:
    """The callers of one cluster. Separate clients know as little of each other as those of separate programs."""

    def __init__(self, cluster: Cluster, clients: Sequence[AsyncClient]) -> None:
        self._cluster = cluster
        self._shop, *self._clients = clients
        self._numbers = count(1)

    async def mix(self, callers: Sequence[Caller], seconds: float) -> list[tuple[int, Sample]]:
        """Let each caller send one query after another. Returns all calls, each with its size."""
        until = time.monotonic() + seconds
        calls = []

        async def repeat(number: int, caller: Caller) -> None:
            while time.monotonic() < until:
                kind, size = next(caller.queries)
                calls.append((size, await timed(query_of_size(self._clients[number], kind, size, number))))
                await asyncio.sleep(caller.pause_s)

        await asyncio.gather(*(repeat(number, caller) for number, caller in enumerate(callers)))
        return calls

    async def alone_s(self, query: Query, number: int) -> float:
        await self.wait_for_rest()
        return median([(await timed(query(self._shop, number, LONG_TIMEOUT_S))).seconds for _ in range(3)])

    async def flood(
        self, query: Query, *, callers: int, alone_s: float, patience: float, repeats: int, same: int | None
    ) -> Flood:
        """Start a query for each caller, with a timeout of `patience` times that of one alone.

        For the time of `repeats` more timeouts, each caller then asks again. All send the query with the number
        `same`, as a dashboard does. Without one, each call has a query that no node has seen.
        """
        timeout_s = patience * alone_s
        until = time.monotonic() + repeats * timeout_s
        large: list[Sample] = []

        async def call(client: AsyncClient) -> None:
            while True:
                large.append(await timed(query(client, same or next(self._numbers), timeout_s)))
                if time.monotonic() >= until:
                    return
                await asyncio.sleep(PAUSE_S)

        calls = asyncio.gather(*map(call, self._clients[:callers]))
        small, small_queries = [], cycle(SMALL.values())
        while not calls.done():
            small.append(await timed(next(small_queries)(self._shop, next(self._numbers), TIMEOUT_S)))
            await asyncio.sleep(PAUSE_S)
        await calls
        # The timeout applies to each page, so a query of several pages can take longer.
        seconds = max((repeats + 1) * timeout_s, time.monotonic() - min(each.started_at for each in large))
        return Flood(alone_s, seconds, large, small)

    async def speed(self, query: Query, callers: int, seconds: float) -> tuple[float, float]:
        """The calls per second in a closed loop, and the nodes' CPU time for each. Raises if one fails."""
        began_at, cpu_before_s = time.monotonic(), self._cluster.cpu_s()

        async def repeat(client: AsyncClient) -> int:
            calls = 0
            while time.monotonic() < began_at + seconds:
                await query(client, next(self._numbers), LONG_TIMEOUT_S)
                calls += 1
            return calls

        calls = sum(await asyncio.gather(*map(repeat, self._clients[:callers])))
        return calls / (time.monotonic() - began_at), (self._cluster.cpu_s() - cpu_before_s) / calls

    async def wait_for_rest(self) -> None:
        """Work that a load has left behind would count against the next one."""
        for _ in range(40):
            cpu_before_s = self._cluster.cpu_s()
            await asyncio.sleep(0.25)
            if self._cluster.cpu_s() - cpu_before_s < 0.05:
                return


async def measure_mixes(all_callers: Mapping[str, Callers], options: argparse.Namespace) -> None:
    for mix in options.mixes:
        calls: dict[str, list[tuple[int, Sample]]] = {name: [] for name in all_callers}
        for number in range(options.mix_rounds):
            for name in sorted(all_callers, reverse=number % 2 == 1):
                await all_callers[name].wait_for_rest()
                calls[name] += await all_callers[name].mix(MIXES[mix](number), options.mix_seconds)
        for name, its_calls in calls.items():
            print(f"  {mix}, {name}: {mix_text(its_calls)}", flush=True)


def mix_text(calls: Sequence[tuple[int, Sample]]) -> str:
    """The mean duration for each size. Unlike a median, it shows if a few calls have waited for long."""
    parts = []
    for size in sorted({size for size, _ in calls}):
        seconds = [sample.seconds for its_size, sample in calls if its_size == size]
        parts.append(f"{size:,} records {mean(seconds):.3f} s ({len(seconds)} calls)")
    return f"{', '.join(parts)}; {failures(sample for _, sample in calls)} fail"


async def measure_floods(all_callers: Mapping[str, Callers], options: argparse.Namespace) -> None:
    numbers = count(10**9)  # beyond those of the callers
    for kind, load in product(options.kinds, options.loads):
        repeats, is_same = LOADS[load]
        rounds: dict[str, list[Flood]] = {name: [] for name in all_callers}
        for number in range(options.flood_rounds):
            # All clusters get the same timeout, so that their numbers of successes compare.
            same = next(numbers)
            alone_s = median([await callers.alone_s(LARGE[kind], same) for callers in all_callers.values()])
            for name in sorted(all_callers, reverse=number % 2 == 1):
                await all_callers[name].wait_for_rest()
                flood = await all_callers[name].flood(
                    LARGE[kind],
                    callers=options.callers,
                    alone_s=alone_s,
                    patience=options.patience,
                    repeats=repeats,
                    same=same if is_same else None,
                )
                rounds[name].append(flood)
        for name, floods in rounds.items():
            print(f"  {kind}, {load}, {name}: {floods_text(floods)}", flush=True)


async def measure_speeds(all_callers: Mapping[str, Callers], options: argparse.Namespace) -> None:
    loads = [(kind, query, callers) for kind, query in ORDINARY.items() for callers in (1, ORDINARY_CALLERS)]
    for kind, query, callers in [*loads, ("large sort", LARGE["sort"], 1)]:
        rounds: dict[str, list[tuple[float, float]]] = {name: [] for name in all_callers}
        for number in range(options.rounds):
            for name in sorted(all_callers, reverse=number % 2 == 1):
                rounds[name].append(await all_callers[name].speed(query, callers, options.seconds))
        current = rounds.pop(CURRENT)
        rate, cpu_s = map(median, zip(*current, strict=True))
        line = f"  {kind}, {callers} callers: {rate:.1f}/s, {1000 * cpu_s:.2f} ms of CPU"
        for name, baseline in rounds.items():
            pairs = list(zip(current, baseline, strict=True))
            rate_ratio, cpu_ratio = (median(new[at] / old[at] for new, old in pairs) for at in (0, 1))
            line += f"; relative to {name}: rate {rate_ratio:.0%}, CPU {cpu_ratio:.0%}"
        print(line, flush=True)


async def measure(clusters: Mapping[str, Cluster], options: argparse.Namespace) -> None:
    async with AsyncExitStack() as stack:
        all_callers = {}
        callers = max(options.callers, CALLERS)
        for name, cluster in clusters.items():
            wanted = 1 if options.one_client else callers + 1
            clients = [await stack.enter_async_context(AsyncClient(cluster.addresses)) for _ in range(wanted)]
            for client in clients:  # they connect
                await SMALL["page of 100"](client, 0, LONG_TIMEOUT_S)
            all_callers[name] = Callers(cluster, list(islice(cycle(clients), callers + 1)))
        if "speeds" in options.parts:
            await measure_speeds(all_callers, options)
        if "mixes" in options.parts:
            await measure_mixes(all_callers, options)
        if "floods" in options.parts:
            await measure_floods(all_callers, options)


def parse_arguments(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.stress.large_queries", description=__doc__)
    parser.add_argument("--baseline", nargs="+", type=Path, default=[], help="clones of releases to compare with")
    parser.add_argument("--keep", type=Path, help="a directory that keeps the clusters' data for the next run")
    parser.add_argument("--nodes", nargs="+", type=int, default=[1, 3])
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--mixes", nargs="+", choices=MIXES, default=list(MIXES))
    parser.add_argument("--mix-rounds", type=int, default=3, help="of each mix")
    parser.add_argument("--mix-seconds", type=float, default=5.0, help="of each round of a mix")
    parser.add_argument("--kinds", nargs="+", choices=LARGE, default=list(LARGE), help="of large queries")
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=list(LOADS), help="of large queries")
    parser.add_argument("--callers", type=int, default=CALLERS, help="of large queries")
    parser.add_argument("--one-client", action="store_true", help="for all callers, as in one application")
    parser.add_argument("--flood-rounds", type=int, default=3, help="of each load")
    parser.add_argument("--patience", type=float, default=10.0, help="their timeout, as a multiple of one alone")
    parser.add_argument("--rounds", type=int, default=9, help="of each speed")
    parser.add_argument("--seconds", type=float, default=0.5, help="of each round")
    parser.add_argument("--engine", choices=("sqlite", "rocksdb"), default="sqlite")
    return parser.parse_args(arguments)


def cluster_in(directory: Path, engine: str, source: Path | None, nodes: int) -> Cluster:
    """A cluster that has the same ports in every run, because its nodes store each other's addresses."""
    ports_file = directory / "ports.json"
    if not ports_file.exists():
        directory.mkdir(parents=True, exist_ok=True)
        ports_file.write_text(json.dumps(free_ports(2 * nodes)))
    ports = json.loads(ports_file.read_text())
    return Cluster(directory, engine, source, nodes=nodes, environment=UNSCRUBBED, ports=ports)


def main(arguments: Sequence[str]) -> None:
    options = parse_arguments(arguments)
    warnings.simplefilter("ignore")  # the advice to index the sort
    sources = {CURRENT: None} | {source.name: source for source in options.baseline}
    for nodes in options.nodes:
        with ExitStack() as stack:
            parent = options.keep or Path(stack.enter_context(tempfile.TemporaryDirectory()))
            clusters = {}
            for name, source in sources.items():
                directory = parent / f"{name}-{options.engine}-{nodes}"
                clusters[name] = stack.enter_context(cluster_in(directory, options.engine, source, nodes))
            for cluster in clusters.values():
                store_orders(cluster)
            print(f"{nodes} nodes", flush=True)
            asyncio.run(measure(clusters, options))


if __name__ == "__main__":
    main(sys.argv[1:])
