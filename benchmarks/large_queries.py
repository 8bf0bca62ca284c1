"""`python -m benchmarks.large_queries`: what forty callers of large queries do to a cluster (P13).

It measures three things, on one node and on three:

1. How long small lookups and queries beside them wait, as a multiple of the time that one large query takes alone.
2. How many large queries succeed, as a share of those that could have finished one after another.
3. The rate of ordinary callers, and the nodes' CPU time for each of their calls.

With `--baseline`, a second cluster runs another release, and the rounds alternate between the two.
docs/operate/performance.md has the figures.
"""

import argparse
import asyncio
import json
import sys
import tempfile
import time
import warnings
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, ExitStack
from dataclasses import dataclass
from itertools import count, cycle, islice, product
from pathlib import Path
from statistics import median
from typing import Any, TypeAlias

from ringhold.api.client import AsyncClient, Client, Set
from ringhold.api.errors import RingholdError

from .overload import Sample
from .overload_callers import OK
from .servers import UNSCRUBBED, Cluster

ORDERS = 19_000
CUSTOMERS = 190
REGIONS = 19
PREFIX = "order/"
CALLERS = 40
ORDINARY_CALLERS = 16
PAUSE_S = 0.05
"""Between two small calls, and after a large one has failed."""
LONG_TIMEOUT_S = 60.0
LOADS = {"burst": (0, True), "lasting": (2, True), "varied-burst": (0, False), "varied-lasting": (2, False)}
"""The arguments `repeats` and `is_same` of each flood."""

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


def order(number: int) -> Set:
    fields = {"number": number, "customer": number % CUSTOMERS, "region": number % REGIONS, "state": "open"}
    note = "rare" if number % 480 == 0 else "usual"
    return Set(f"{PREFIX}{number}", json.dumps({**fields, "total": number * 7919 % 100_003, "note": note}))


def store_orders(cluster: Cluster) -> None:
    cluster.wait_until_ready()
    with Client(cluster.addresses, timeout=2 * LONG_TIMEOUT_S) as client:
        for field in ("state", "number", "customer", "region"):
            client.create_index(f"orders_by_{field}", prefix=PREFIX, fields=[field])
        client.batch(map(order, range(ORDERS)), raise_on_error=True)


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
    def slowest_small(self) -> float:
        """The duration of the slowest small query, as a multiple of `alone_s`."""
        return max(each.seconds for each in self.small) / self.alone_s


def floods_text(rounds: Sequence[Flood]) -> str:
    """The medians of the rounds, each with the worst one."""
    shares = [each.finished_share for each in rounds]
    waits = [each.slowest_small for each in rounds]
    small = [sample for each in rounds for sample in each.small]
    return (
        f"alone {median(each.alone_s for each in rounds):.2f} s; "
        f"{median(shares):.0%} of the possible large ones succeed (worst {min(shares):.0%}); "
        f"the slowest small one takes {median(waits):.1f} x alone (worst {max(waits):.1f}); "
        f"{sum(each.reason != OK for each in small)} of {len(small)} small ones fail"
    )


class Callers:
    """The callers of one cluster. Separate clients know as little of each other as those of separate programs."""

    def __init__(self, cluster: Cluster, clients: Sequence[AsyncClient]) -> None:
        self._cluster = cluster
        self._shop, *self._clients = clients
        self._numbers = count(1)

    async def flood(self, query: Query, patience: float, repeats: int, *, is_same: bool) -> Flood:
        """Start a query for each caller, with a timeout of `patience` times that of one alone.

        For the time of `repeats` more timeouts, each caller then asks again. With `is_same` all send the query that
        has just run alone, as a dashboard does. Otherwise each call has a query that no node has seen.
        """
        same = next(self._numbers)
        alone = [await timed(query(self._shop, same, LONG_TIMEOUT_S)) for _ in range(3)]
        alone_s = median(each.seconds for each in alone)
        timeout_s = patience * alone_s
        until = time.monotonic() + repeats * timeout_s
        large: list[Sample] = []

        async def call(client: AsyncClient) -> None:
            while True:
                large.append(await timed(query(client, same if is_same else next(self._numbers), timeout_s)))
                if time.monotonic() >= until:
                    return
                await asyncio.sleep(PAUSE_S)

        calls = asyncio.gather(*map(call, self._clients))
        small, small_queries = [], cycle(SMALL.values())
        while not calls.done():
            small.append(await timed(next(small_queries)(self._shop, next(self._numbers), 10.0)))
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


async def measure_floods(all_callers: Mapping[str, Callers], options: argparse.Namespace) -> None:
    for kind, load in product(options.kinds, options.loads):
        repeats, is_same = LOADS[load]
        rounds: dict[str, list[Flood]] = {name: [] for name in all_callers}
        for _, (name, callers) in product(range(options.flood_rounds), all_callers.items()):
            await callers.wait_for_rest()
            rounds[name].append(await callers.flood(LARGE[kind], options.patience, repeats, is_same=is_same))
        for name, floods in rounds.items():
            print(f"  {kind}, {load}, {name}: {floods_text(floods)}", flush=True)


async def measure_speeds(all_callers: Mapping[str, Callers], options: argparse.Namespace) -> None:
    loads = [(kind, query, callers) for kind, query in ORDINARY.items() for callers in (1, ORDINARY_CALLERS)]
    for kind, query, callers in [*loads, ("large sort", LARGE["sort"], 1)]:
        rounds: dict[str, list[tuple[float, float]]] = {name: [] for name in all_callers}
        for number in range(options.rounds):
            for name in sorted(all_callers, reverse=number % 2 == 1):
                rounds[name].append(await all_callers[name].speed(query, callers, options.seconds))
        rate, cpu_s = map(median, zip(*rounds["current"], strict=True))
        line = f"  {kind}, {callers} callers: {rate:.1f}/s, {1000 * cpu_s:.2f} ms of CPU"
        if "baseline" in rounds:
            pairs = list(zip(rounds["current"], rounds["baseline"], strict=True))
            rate_ratio, cpu_ratio = (median(new[at] / old[at] for new, old in pairs) for at in (0, 1))
            line += f"; relative to the baseline: rate {rate_ratio:.0%}, CPU {cpu_ratio:.0%}"
        print(line, flush=True)


async def measure(clusters: Mapping[str, Cluster], options: argparse.Namespace) -> None:
    async with AsyncExitStack() as stack:
        all_callers = {}
        for name, cluster in clusters.items():
            wanted = 1 if options.one_client else options.callers + 1
            clients = [await stack.enter_async_context(AsyncClient(cluster.addresses)) for _ in range(wanted)]
            for client in clients:  # they connect
                await SMALL["page of 100"](client, 0, LONG_TIMEOUT_S)
            all_callers[name] = Callers(cluster, list(islice(cycle(clients), options.callers + 1)))
        if "speeds" in options.parts:
            await measure_speeds(all_callers, options)
        if "floods" in options.parts:
            await measure_floods(all_callers, options)


def parse_arguments(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.large_queries", description=__doc__)
    parser.add_argument("--baseline", type=Path, help="a clone of the release to compare with")
    parser.add_argument("--nodes", nargs="+", type=int, default=[1, 3])
    parser.add_argument("--parts", nargs="+", choices=("floods", "speeds"), default=["floods", "speeds"])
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


def main(arguments: Sequence[str]) -> None:
    options = parse_arguments(arguments)
    warnings.simplefilter("ignore")  # the advice to index the sort
    sources = {"current": None} | ({"baseline": options.baseline} if options.baseline else {})
    for nodes in options.nodes:
        with ExitStack() as stack:
            clusters = {}
            for name, source in sources.items():
                folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
                cluster = Cluster(folder, options.engine, source, nodes=nodes, environment=UNSCRUBBED)
                clusters[name] = stack.enter_context(cluster)
                store_orders(cluster)
            print(f"{nodes} nodes", flush=True)
            asyncio.run(measure(clusters, options))


if __name__ == "__main__":
    main(sys.argv[1:])
