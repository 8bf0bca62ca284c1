"""What a continuous backup costs, and how long a move pauses: the stages `follow` and `move` of the manual."""

import asyncio
import random
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from pathlib import Path
from statistics import median
from threading import Event

from ringhold import AsyncClient, Client, Increment, ReadOnly, Set

from .__main__ import RESULTS
from .backups import BATCH, ENGINE, check_count, run_sampled
from .bodies import VALUE, key_of
from .bulk import command_of, running_cluster
from .errors import BenchmarkFailed
from .servers import Cluster
from .steady_load import Latencies, SteadyLoad

KEYS = 100_000
ROUND_S = 20.0
"""Two points, wherever it begins."""
STANDBY_S = 60
PATIENCE_S = 1800.0
POLL_S = 0.25
MOVE_WRITERS = 4
MOVE_PAUSE_S = 0.05
CURRENT_S = 5.0


@contextmanager
def running_command(cluster: Cluster, *arguments: str, is_ready: Callable[[], object]) -> Iterator[None]:
    """Raises BenchmarkFailed."""
    with subprocess.Popen(command_of(cluster, *arguments)) as process:
        try:
            give_up_at = time.monotonic() + PATIENCE_S
            while not is_ready():
                if process.poll() is not None or time.monotonic() > give_up_at:
                    raise BenchmarkFailed(f"`ringhold {' '.join(arguments)}` has failed")
                time.sleep(POLL_S)
            yield
            if process.poll():
                raise BenchmarkFailed(f"`ringhold {' '.join(arguments)}` has failed")
        finally:
            process.terminate()


@contextmanager
def followed(cluster: Cluster, place: str, *flags: str) -> Iterator[None]:
    with (
        Client(cluster.addresses, timeout=60) as client,
        running_command(
            cluster, "backup", "follow", place, *flags, is_ready=lambda: client.admin.status().continuous_backup
        ),
    ):
        yield
    run_sampled(cluster, "backup", "follow", place, "--stop")


@contextmanager
def as_standby(cluster: Cluster, place: str) -> Iterator[Callable[[], float]]:
    """Yields the function that returns its lag in seconds."""
    with Client(cluster.addresses, timeout=60) as client:

        def lag_s() -> float:
            return time.time() - client.admin.backups.mode().point_ms / 1000

        with running_command(cluster, "backup", "restore", place, "--follow", is_ready=lambda: lag_s() < CURRENT_S):
            yield lag_s


def checked(latencies: Latencies) -> Latencies:
    if latencies.failures:
        raise BenchmarkFailed(f"{len(latencies.failures)} Sets have failed, the first with {latencies.failures[0]}")
    return latencies


async def saturated(cluster: Cluster) -> tuple[float, float]:
    """Sets per second, and their p99 in ms."""
    async with AsyncClient(cluster.addresses) as client:
        load = SteadyLoad(client, KEYS, random.Random(), sets_share=1)
        await load.saturation_rate_per_s(2)
        rate = await load.saturation_rate_per_s(ROUND_S, load.latencies)
    return rate, checked(load.latencies).percentiles.p99_ms


async def lags_under_load(cluster: Cluster, per_s: float, lag_s: Callable[[], float]) -> list[float]:
    lags = []
    async with AsyncClient(cluster.addresses, timeout=60) as client:
        load = SteadyLoad(client, KEYS, sets_share=1)
        async with load.running(per_s):
            until = time.monotonic() + STANDBY_S
            while time.monotonic() < until:
                lags.append(await asyncio.to_thread(lag_s))
                await asyncio.sleep(POLL_S)
            if len(load.latencies.seconds) < 0.95 * per_s * STANDBY_S:
                raise BenchmarkFailed("the source has not kept its rate beside the standby")
    checked(load.latencies)
    return lags


def with_range(ratios: list[float]) -> str:
    return f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f} in {len(ratios)} rounds)"


def follow_rows(rounds: int) -> list[list[str]]:
    """Raises BenchmarkFailed."""
    alone, with_archiver = [], []
    with tempfile.TemporaryDirectory(prefix="run-", dir=RESULTS) as name, ExitStack() as stack:
        place = str(Path(name, "backups"))
        source = running_cluster(stack, Path(name, "source"), ENGINE)
        asyncio.run(saturated(source))
        for number in range(rounds):
            if number % 2 == 0:
                alone.append(asyncio.run(saturated(source)))
            # In one destination each round would leave a gap, after which the archiver waits ever longer.
            with followed(source, f"{place}-{number}"):
                with_archiver.append(asyncio.run(saturated(source)))
            if number % 2 == 1:
                alone.append(asyncio.run(saturated(source)))
            print(f"rate and p99 without and with an archiver: {alone[-1]}, {with_archiver[-1]}", flush=True)
        half_rate = median(rate for rate, _ in alone) / 2
        target = running_cluster(stack, Path(name, "target"), ENGINE)
        with followed(source, place), as_standby(target, place) as lag_s:
            lags = asyncio.run(lags_under_load(source, half_rate, lag_s))
    pairs = list(zip(with_archiver, alone, strict=True))
    middle = len(lags) // 2
    return [
        ["rate of Sets with an archiver ÷ without", with_range([one[0] / other[0] for one, other in pairs])],
        ["p99 of Sets with an archiver ÷ without", with_range([one[1] / other[1] for one, other in pairs])],
        [
            f"highest lag of a standby at half that rate ({half_rate:,.0f} per s), in the first / second 30 s",
            f"{max(lags[:middle]):.1f} / {max(lags[middle:]):.1f} s",
        ],
    ]


def write_through_move(number: int, clusters: list[Cluster], stop: Event) -> list[float]:
    """Each transaction is a transfer, a new unique value and a TTL. Returns the times of the acknowledgements."""
    acknowledged = []
    with Client(clusters[0].addresses, timeout=60) as old, Client(clusters[1].addresses, timeout=60) as new:
        client = old
        while not stop.wait(MOVE_PAUSE_S):
            step = len(acknowledged)
            operations = [
                Increment(f"paid/{number}", 1),
                Increment(f"owed/{number}", -1),
                Set(f"order/{number}/{step}", f'{{"id": "{number}-{step}"}}', ttl=86_400),
            ]
            try:
                client.transact().then(*operations).commit()
            except ReadOnly:
                client = new
            else:
                acknowledged.append(time.monotonic())
    return acknowledged


def move_rows(records: int) -> list[list[str]]:
    """Raises BenchmarkFailed."""
    with tempfile.TemporaryDirectory(prefix="run-", dir=RESULTS) as name, ExitStack() as stack:
        place = str(Path(name, "backups"))
        old = running_cluster(stack, Path(name, "old"), "sqlite")
        with Client(old.addresses, timeout=60) as client:
            client.create_index("by_id", prefix="order/", fields=["id"], unique=True)
            for first in range(0, records, BATCH):
                client.batch([Set(key_of(number), VALUE) for number in range(first, min(records, first + BATCH))])
        new = running_cluster(stack, Path(name, "new"), ENGINE, flags=["--partitions", "128"])
        stop = Event()
        threads = stack.enter_context(ThreadPoolExecutor(MOVE_WRITERS))
        stack.callback(stop.set)
        writers = [threads.submit(write_through_move, number, [old, new], stop) for number in range(MOVE_WRITERS)]
        began = time.monotonic()
        with followed(old, place, "--every", "2s"), as_standby(new, place):
            ready_s = time.monotonic() - began
            old.kill(0)
            time.sleep(CURRENT_S)
            switched_at = time.monotonic()
            ticket = subprocess.check_output(command_of(old, "backup", "freeze", place, "--ticket-only"), text=True)
            freeze_s = time.monotonic() - switched_at
            promote = run_sampled(new, "backup", "promote", place, "--ticket", ticket)
            promoted_at = time.monotonic()
            time.sleep(CURRENT_S)
        stop.set()
        times = [each.result() for each in writers]
        if any(each[-1] < promoted_at for each in times):
            raise BenchmarkFailed("a writer has not gone on in the new cluster")
        check_moved(new, records, [len(each) for each in times])
    pause_s = max(after - before for each in times for before, after in pairwise(each) if after > switched_at)
    return [
        [f"from the start until a standby of {records:,} records is current, s", f"{ready_s:.0f}"],
        ["`freeze` / `promote`, s", f"{freeze_s:.1f} / {promote.seconds:.1f}"],
        ["longest pause of a writer, s", f"{pause_s:.1f}"],
        ["acknowledged transactions, all of which have arrived", f"{sum(map(len, times)):,}"],
    ]


def check_moved(cluster: Cluster, records: int, acknowledged: list[int]) -> None:
    with Client(cluster.addresses, timeout=60) as client:
        for number, steps in enumerate(acknowledged):
            paid, owed = (int(client.get(f"{name}/{number}").value) for name in ("paid", "owed"))
            if (found := (paid, -owed, client.count(prefix=f"order/{number}/"))) != (steps, steps, steps):
                raise BenchmarkFailed(f"a writer has made {steps} transactions, and the new cluster has {found}")
    check_count(cluster, records + sum(acknowledged) + 2 * len(acknowledged))
