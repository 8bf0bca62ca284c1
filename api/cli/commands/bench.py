"""`bench`: measures the throughput and the latencies of a cluster."""

import os
from enum import StrEnum
from math import inf, isnan
from typing import Annotated

import typer

from ringhold.core.text.durations import parse_duration

from ...limits import MIB
from ...views.errors import AbortCode, ExitCode, UsageError
from ..declarations import Commands, argument, option
from ..options import ClientOptions, as_bytes
from ..process import deferred_interrupt

DURATION = "10s"
CLOSED_LOOP_CONCURRENCY = 32
OPEN_LOOP_CONCURRENCY = 1_024


class WorkloadName(StrEnum):
    A = "a"
    B = "b"
    C = "c"
    D = "d"
    E = "e"
    F = "f"


WorkloadArgument = Annotated[
    WorkloadName,
    argument(
        "WORKLOAD",
        "a: 50 % updates; b: 5 % updates; c: only reads; d: reads of new records; e: scans; f: read-modify-write.",
        case_sensitive=False,
    ),
]
Concurrency = Annotated[
    int | None,
    option(
        "--concurrency N",
        f"Operations at once. Default: {CLOSED_LOOP_CONCURRENCY}; with --rate at most {OPEN_LOOP_CONCURRENCY}.",
        min=1,
        max=4_096,
    ),
]

app = Commands("Cluster")


@app.subcommand(
    "bench",
    "ringhold bench a",
    "ringhold bench c --records 100000 --concurrency 128 --duration 1m",
    "ringhold bench b --rate 2000 -o json",
)
def run_bench(
    options: ClientOptions,
    name: WorkloadArgument = WorkloadName.A,
    *,
    records: Annotated[int, option("--records N", "Records to load before the run.", min=1)] = 10_000,
    value_bytes: Annotated[int, option("--value-bytes N", "Size of each value.", min=1, max=MIB)] = 1_000,
    duration: Annotated[str | None, option("--duration TIME", f"Time to run. Default: {DURATION}.")] = None,
    operations: Annotated[int | None, option("--operations N", "Stop after N operations.", min=1, max=10**12)] = None,
    concurrency: Concurrency = None,
    rate: Annotated[
        float | None, option("--rate N", "Start N operations each second: open loop.", min=1, max=100_000)
    ] = None,
    prefix: Annotated[str, option("--prefix P", "Key prefix for the test records.")] = "ringhold-bench/",
) -> None:
    """Measure throughput and latency with a YCSB workload.

    Loads records under a new prefix, runs the workload, and deletes them. If the command is killed, clean up with
    `ringhold delete --prefix ringhold-bench/`. The exit code is 1 if any operation failed.

    Workloads d and e have 5 % inserts, a scan reads 1 to 100 records, and half of workload f is plain reads. Keys
    follow YCSB's scrambled zipfian distribution (0.99), and reads are linearizable. Unlike in YCSB, an update replaces
    the whole value, and scans start only at loaded records.

    The default closed loop finds the maximum throughput but understates latency, because a stall delays only the
    running operations. With `--rate`, latency counts from when an operation was due, which avoids coordinated omission;
    timers add up to 1 ms. An operation that can't be sent within `--timeout` fails with `NOT_SENT`.

    Percentiles have three significant digits and include failures, whereas throughput counts only successes. The load
    comes from one `AsyncClient` on one core. If the output names that core as the limit, run several commands on
    machines other than the nodes.
    """
    if rate is not None and isnan(rate):
        raise UsageError("--rate is not a number")
    import asyncio

    from ..bench.measurement import BenchPace
    from ..bench.run import StopEvent, deleted_afterwards, load_and_measure
    from ..bench.view import bench_view
    from ..bench.workloads import WORKLOADS, BenchRecords

    pace = BenchPace(
        concurrency=concurrency or (OPEN_LOOP_CONCURRENCY if rate else CLOSED_LOOP_CONCURRENCY),
        timeout_s=options.timeout_s,
        rate=rate,
        duration_s=inf if operations and duration is None else parse_duration(duration or DURATION).total_seconds(),
        operations=operations,
    )
    loaded = BenchRecords(as_bytes(f"{prefix}{os.urandom(6).hex()}/"), records, value_bytes)
    stopped = StopEvent()
    with (
        deferred_interrupt(lambda: stopped.is_by_sigint),
        options.connect() as client,
        deleted_afterwards(client, loaded.prefix),
    ):
        result = asyncio.run(load_and_measure(options, WORKLOADS[name], loaded, pace, stopped))
        options.show(bench_view(WORKLOADS[name], loaded, pace, result))
    if stopped.is_set() or result.errors:
        raise typer.Exit(AbortCode.ABORTED if stopped.is_set() else ExitCode.FAILURE)
