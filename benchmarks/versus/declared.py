"""`python -m benchmarks declared`: the cost of building a declared index, on three nodes with rocksdb.

The cluster imports orders with `ringhold import` and then builds the index, next to a caller that reads and writes.
"""

import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from ringhold import Client

from ..bulk import measured, run_command
from ..figures import Figure, Run, percentiles
from ..plan import Plan, Progress
from ..report import MEGABYTE, Report
from . import records
from .contestants import Contestant, start_ringhold

ORDERS = 1_000_000
REST_RUNS = 8
"""The foreground calls at rest take as long as this many runs."""
FOREGROUND_PAUSE_S = 0.005


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, InvalidRun."""
    orders = plan.stored or ORDERS
    with ExitStack() as stack:
        large = start_ringhold("large", folder / "large", stack, "rocksdb")
        with large.turn():
            large.reopen()
            progress(f"importing {orders:,} orders")
            imported = import_orders(large, orders)
            large.reopen()
            progress("building the index")
            measure_build(report, large, imported, REST_RUNS * plan.pace.run_s)


def import_orders(contestant: Contestant, count: int) -> Run:
    cluster, file = contestant.servers, contestant.servers.folder / "orders.jsonl"
    with file.open("w") as lines:
        lines.writelines(f"{records.order(number, count)}\n" for number in range(count))
    arguments = ("import", str(file), "--key", "id", "--prefix", "order/")
    return measured(cluster, count, lambda: run_command(cluster, count, *arguments))


def build_index(client: Client) -> float:
    """Returns the seconds that it took."""
    began = time.perf_counter()
    client.create_index("by_customer", prefix="order/", fields=["customer", "created"], wait=True)
    return time.perf_counter() - began


def measure_build(report: Report, large: Contestant, imported: Run, rest_s: float) -> None:
    with large.client() as client, large.client() as builder, ThreadPoolExecutor(1) as thread:
        end = time.monotonic() + rest_s
        at_rest, _ = foreground(large, client, lambda: time.monotonic() > end)
        build = thread.submit(build_index, builder)
        during, memory = foreground(large, client, build.done)
        per_s = imported.operations / build.result()
    title = f"Build over {imported.operations:,} records"
    report.figures += [
        Figure("build", title, per_s / imported.rate, "of the rate of their import", 0.5, is_at_least=True),
        Figure("build_p99", "p99 of Sets and Gets during the build", during / at_rest, "times the p99 at rest", 3.0),
    ]
    quarters = (memory[(len(memory) - 1) * quarter // 4] for quarter in range(5))
    report.facts |= {
        "Records per second: import; build": f"{imported.rate:,.0f}; {per_s:,.0f}",
        "p99 in ms: at rest; during the build": f"{at_rest:.1f}; {during:.1f}",
        "MB of the largest node: at the start of the build, and after each quarter": "; ".join(
            f"{each / MEGABYTE:.0f}" for each in quarters
        ),
    }


def foreground(large: Contestant, client: Client, is_over: Callable[[], bool]) -> tuple[float, Sequence[int]]:
    """Set and get orders of a further customer. Returns the p99 in ms, and the bytes of the largest node over time."""
    latencies_us: list[float] = []
    memory, sample_at = [], 0.0
    while not latencies_us or not is_over():
        if time.monotonic() > sample_at:
            memory.append(max(server.resident_bytes() for server in large.servers.servers))
            sample_at = time.monotonic() + 1.0
        key, began = f"order/visitor-{len(latencies_us)}", time.perf_counter()
        client.set(key, '{"customer": "visitor", "created": 1}')
        between = time.perf_counter()
        client.get(key)
        latencies_us += (1e6 * (between - began), 1e6 * (time.perf_counter() - between))
        time.sleep(FOREGROUND_PAUSE_S)
    return percentiles(latencies_us).p99_ms, memory
