"""`python -m benchmarks.tpcc`: order processing derived from TPC-C, in Ringhold and in PostgreSQL at SERIALIZABLE.

Each system has three servers on this machine. Both first get the same calls from one terminal, and must return the same
results. Then they take turns. In a last round, the node that leads the first warehouse is killed. The benchmark fails
if any call fails or a consistency condition is violated. See docs/internals/benchmarks.md.
"""

import argparse
import asyncio
import sys
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median
from time import process_time

from ringhold import AsyncClient
from ringhold.api.client._async.sender import sender_of

from .. import postgresql
from ..errors import BenchmarkFailed
from ..servers import NODES, Cluster, Servers, free_ports
from ..versus.postgresql_drivers import connection_options
from .drivers import Driver
from .postgresql_shop import PostgreSqlShop
from .ringhold_shop import FixedCatalogShop, RingholdShop
from .tables import Scale, initial_rows
from .terminals import MIX

RESULTS = Path(__file__).parents[1] / "results"
COMPARED_CALLS = 4
WARM_UP_S = 2.0


async def start_postgresql(folder: Path, terminals: int, scale: Scale, stack: AsyncExitStack) -> dict[Driver, Servers]:
    if not postgresql.is_installed():
        print("without PostgreSQL: postgres or psycopg is missing")
        return {}
    from psycopg import AsyncConnection

    servers = stack.enter_context(postgresql.PostgreSqlServers(folder, free_ports(NODES)))
    servers.wait_until_ready()
    options = connection_options(servers.addresses[0], servers.password)
    # A sequential scan of a small table would conflict with every write to it.
    options["options"] = "-c enable_seqscan=off"
    connections = [await stack.enter_async_context(await AsyncConnection.connect(**options)) for _ in range(terminals)]
    return {Driver("PostgreSQL", [PostgreSqlShop(each) for each in connections], scale): servers}


async def compare_results(drivers: Sequence[Driver]) -> None:
    for profile in list(MIX) * COMPARED_CALLS:
        results = [await driver.call(0, profile) for driver in drivers]
        if results[0] != results[-1]:
            raise BenchmarkFailed(f"the systems disagree on {profile}: {results}")


async def measure(systems: Mapping[Driver, Servers], rounds: int, seconds: float) -> None:
    rates: dict[Driver, list[float]] = {driver: [] for driver in systems}
    client_s, servers_s = dict.fromkeys(systems, 0.0), dict.fromkeys(systems, 0.0)
    for driver in systems:
        await driver.run(WARM_UP_S)
        driver.reset_statistics()
    for number in range(rounds):
        for driver in list(systems)[:: -1 if number % 2 else 1]:
            servers_before, client_before = systems[driver].cpu_s(), process_time()
            rates[driver].append(await driver.run(seconds))
            client_s[driver] += process_time() - client_before
            servers_s[driver] += systems[driver].cpu_s() - servers_before
    reference = list(systems)[-1]
    for driver, own in rates.items():
        ratio = median(rate / other for rate, other in zip(own, rates[reference], strict=True))
        client_ms, servers_ms = (1000 * each[driver] / driver.calls for each in (client_s, servers_s))
        print(f"{driver.name}: {median(own):.0f} transactions/s ({min(own):.0f} to {max(own):.0f})")
        print(f"  {ratio:.2f} of the rate of {reference.name}")
        print(f"  CPU per transaction: {client_ms:.1f} ms in the client, {servers_ms:.1f} ms in the servers")
        print_profiles(driver)


def print_profiles(driver: Driver) -> None:
    for profile, latencies in sorted(driver.latencies_s.items()):
        times = f"median {1000 * median(latencies):4.0f} ms, slowest {1000 * max(latencies):5.0f} ms"
        print(f"  {profile:13}{len(latencies):5} calls, {driver.runs[profile] / len(latencies):.2f} runs each, {times}")


async def run_through_failure(driver: Driver, cluster: Cluster, client: AsyncClient, seconds: float) -> None:
    routing = sender_of(client).core.routing
    partition = routing.partition_of(b"{1}")
    assert partition is not None, "the client has connected"
    leader = cluster.addresses.index(routing.leader_of(partition) or "")
    driver.reset_statistics()
    asyncio.get_running_loop().call_later(seconds / 3, cluster.kill, leader)
    print(f"with a node killed: {await driver.run(seconds):.0f} transactions/s, and no call failed")
    print_profiles(driver)


async def run(given: argparse.Namespace, folder: Path) -> None:
    scale = Scale(given.warehouses, given.scale)
    rows = initial_rows(scale)
    print(f"{scale}: {sum(map(len, rows.values())):,} rows, {given.terminals} terminals")
    async with AsyncExitStack() as stack:
        cluster = stack.enter_context(Cluster(folder / "ringhold", given.engine))
        cluster.wait_until_ready()
        client = await stack.enter_async_context(AsyncClient(cluster.addresses))
        ours = Driver(f"Ringhold, {given.engine}", [RingholdShop(client) for _ in range(given.terminals)], scale)
        systems: dict[Driver, Servers] = {ours: cluster}
        systems |= await start_postgresql(folder, given.terminals, scale, stack)
        for driver in systems:
            await driver.shops[0].load(rows)
        await compare_results(list(systems))
        tuned = ours.with_shops("Ringhold, items read outside", [FixedCatalogShop(client) for _ in ours.shops])
        await measure({tuned: cluster, **systems}, given.rounds, given.seconds)
        await run_through_failure(ours, cluster, client, given.seconds)
        for driver in systems:
            await driver.check(rows)
        print("all consistency conditions hold")


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.tpcc", description=__doc__)
    parser.add_argument("--warehouses", type=int, default=2)
    parser.add_argument("--scale", type=float, default=0.02, help="share of TPC-C's items, customers and orders")
    parser.add_argument("--terminals", type=int, default=4)
    parser.add_argument("--engine", default="sqlite")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=6.0, help="length of each round")
    given = parser.parse_args(arguments)
    RESULTS.mkdir(exist_ok=True)
    try:
        with tempfile.TemporaryDirectory(prefix="run-", dir=RESULTS) as folder:
            asyncio.run(run(given, Path(folder)))
    except BenchmarkFailed as error:
        print(f"tpcc: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
