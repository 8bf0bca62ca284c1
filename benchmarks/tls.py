"""`python -m benchmarks.tls`: compares the CPU time of nodes with mutual TLS, with users, and with neither.

Three clusters of three nodes run side by side, and only one of them is loaded at a time. The load comes from the Python
client, because h2load has no certificates for clients. Its own CPU time is not counted.
"""

import argparse
import asyncio
import sys
import tempfile
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import TypeAlias

from rich.box import SIMPLE_HEAD
from rich.table import Table

from ringhold import AsyncClient, Client, ClientConfig, Grant, Right, Role, Set, Tls
from ringhold.node.tls.creation import CertificateAuthority, create_authority

from .bodies import VALUE
from .cases import CalibratedCase
from .errors import BenchmarkFailed, InvalidRun
from .figures import Percentiles, Row, Run, cpu
from .report import progress_printer, wide_console
from .rounds import Comparison, Pace, add_pace_options, measure
from .servers import NODES, Cluster

RESULTS = Path(__file__).with_name("results")
PLAINTEXT, MUTUAL_TLS, TOKENS = "plaintext", "mTLS", "tokens"
KEYS = [b"key-%04d" % number for number in range(1_000)]
SETS_PER_BATCH = 100

Request: TypeAlias = Callable[[AsyncClient, int], Awaitable[object]]


@dataclass(frozen=True, slots=True)
class Target:
    """A running cluster, and how its clients connect."""

    cluster: Cluster
    tls: Tls | bool
    token: str | None = None


async def get(client: AsyncClient, number: int) -> None:
    await client.get(KEYS[number % len(KEYS)])


async def set_batch(client: AsyncClient, number: int) -> None:
    """Raises InvalidRun if a Set has failed."""
    first = number * SETS_PER_BATCH
    keys = [KEYS[(first + offset) % len(KEYS)] for offset in range(SETS_PER_BATCH)]
    results = await client.batch([Set(key, VALUE) for key in keys])
    if errors := [each for each in results if isinstance(each, Exception)]:
        raise InvalidRun(f"a Set failed: {errors[0]}")


class ClientLoad(CalibratedCase):
    """Requests of one client, `in_flight` at a time."""

    def __init__(self, system: str, target: Target, request: Request, in_flight: int) -> None:
        super().__init__(system)
        self._target = target
        self._request = request
        self._in_flight = in_flight

    def send(self, number: int, requests_per_slot: int) -> Run:
        return asyncio.run(self._send(requests_per_slot))

    async def _send(self, requests_per_slot: int) -> Run:
        cluster, loop = self._target.cluster, asyncio.get_running_loop()
        config = ClientConfig(coalesce=False)
        async with AsyncClient(
            cluster.addresses, tls=self._target.tls, token=self._target.token, config=config
        ) as client:
            for number in range(len(KEYS) // SETS_PER_BATCH):  # all connections are open before the measurement
                await set_batch(client, number)

            async def send_one_after_the_other(slot: int) -> None:
                for number in range(requests_per_slot):
                    await self._request(client, slot + number * self._in_flight)

            cpu_before_s, began = cluster.cpu_s(), loop.time()
            await asyncio.gather(*map(send_one_after_the_other, range(self._in_flight)))
            seconds, cpu_s = loop.time() - began, cluster.cpu_s() - cpu_before_s
        return Run(self._in_flight * requests_per_slot, seconds, cpu_s, Percentiles(0, 0, 0))


def create_certificates(folder: Path) -> Path:
    """Certificates for the nodes and one user."""
    create_authority(folder, "ringhold")
    authority = CertificateAuthority.load(folder)
    for number in range(NODES):
        authority.create_node(f"node-{number + 1}", [])
    authority.create_user("user")
    return folder


def create_user(cluster: Cluster) -> str:
    """The token of a user who may read and write the keys of the benchmark."""
    with Client(cluster.addresses) as client:
        root = client.admin.create_user("root", roles=["admin"])
    with Client(cluster.addresses, token=root) as admin:
        admin.admin.change_access(Role("keys", (Grant(Right.READ, b"key-"), Grant(Right.WRITE, b"key-"))))
        return admin.admin.create_user("user", roles=["keys"])


def comparisons(targets: Mapping[str, Target]) -> Iterator[Comparison]:
    for name, title, request, in_flight in (
        ("get", "Get, 32 in flight", get, 32),
        ("sets", f"{SETS_PER_BATCH} Sets in a batch, 4 in flight", set_batch, 4),
    ):
        yield Comparison(
            name, title, [ClientLoad(system, each, request, in_flight) for system, each in targets.items()]
        )


def cpu_table(rows: Sequence[Row]) -> Table:
    """Median CPU time in microseconds, and the median of the ratios within the rounds."""
    table = Table("CPU time of three nodes for each request", box=SIMPLE_HEAD)
    for column in (f"{PLAINTEXT}, µs", f"{MUTUAL_TLS} ÷ {PLAINTEXT}", f"{TOKENS} ÷ {PLAINTEXT}"):
        table.add_column(column, justify="right")
    for row in rows:
        ratios = (f"{row.ratio(name, PLAINTEXT, cpu):.2f}" for name in (MUTUAL_TLS, TOKENS))
        table.add_row(row.title, f"{1000 * row.median(PLAINTEXT, cpu):.0f}", *ratios)
    return table


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.tls", description=__doc__)
    parser.add_argument("--engine", default="sqlite", help="the nodes' storage engine (default: sqlite)")
    add_pace_options(parser)
    found, console = parser.parse_args(arguments), wide_console()
    RESULTS.mkdir(exist_ok=True)
    try:
        with tempfile.TemporaryDirectory(prefix="run-", dir=RESULTS) as run, ExitStack() as stack:
            folder = Path(run)
            certs = create_certificates(folder / "certs")
            plaintext = stack.enter_context(Cluster(folder / PLAINTEXT, found.engine))
            encrypted = stack.enter_context(
                Cluster(folder / MUTUAL_TLS, found.engine, options=("--tls-client-auth",), certificates=certs)
            )
            with_users = stack.enter_context(Cluster(folder / TOKENS, found.engine))
            for each in (plaintext, encrypted, with_users):
                each.wait_until_ready()
            tls = Tls(certs / "ca.crt", certs / "user.crt", certs / "user.key")
            targets = {
                PLAINTEXT: Target(plaintext, tls=False),
                MUTUAL_TLS: Target(encrypted, tls),
                TOKENS: Target(with_users, tls=False, token=create_user(with_users)),
            }
            pace = Pace(found.rounds, found.seconds)
            rows = measure(list(comparisons(targets)), pace, progress_printer(console, "tls"))
    except (BenchmarkFailed, InvalidRun) as error:
        print(f"tls: {error}", file=sys.stderr)
        return 1
    console.print(cpu_table(rows))
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
