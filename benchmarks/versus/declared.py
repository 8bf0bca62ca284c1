"""`python -m benchmarks declared`: the cost of declared indexes, on three nodes with rocksdb.

A large cluster imports orders with `ringhold import` and then builds an index, next to a caller that reads and writes.
A small one has that index and two more. Two further ones begin empty and get the same Sets: one has definitions for
other prefixes, and one has none.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from ringhold import Client, InvalidRequest

from ..bulk import measured, run_command
from ..figures import Figure, Row, Run, cpu, percentiles
from ..plan import Plan, Progress
from ..report import MEGABYTE, Report
from ..rounds import Comparison, measure_rounds
from . import records
from .contestants import ClientCase, Contestant, start_ringhold
from .program import Task

ORDERS = 1_000_000
FEW_ORDERS = 10_000
CALLERS = 64
REST_RUNS = 8
"""The foreground calls at rest take as long as this many runs."""
FOREGROUND_PAUSE_S = 0.005
JSON_BYTES = 1_000_000
DIFFICULT_JSON = {
    "nested 100,000 deep": b'{"customer": ' + b"[" * 100_000 + b"]" * 100_000 + b"}",
    "1 MB of numbers in another field": b'{"other": [' + b"1," * (JSON_BYTES // 2) + b'1], "customer": "ann"}',
    "1 MB of numbers in the indexed field": b'{"customer": [%s]}' % b",".join(b"%d" % n for n in range(150_000)),
    "1 MB of empty arrays": b'{"other": [' + b"[]," * (JSON_BYTES // 3) + b'[]], "customer": "ann"}',
    "1 MB without its end": b'{"customer": "ann", "other": [' + b"1," * (JSON_BYTES // 2),
}


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Raises BenchmarkFailed, InvalidRun."""
    orders = plan.stored or ORDERS
    with ExitStack() as stack:

        def start(name: str, source: Path | None = None) -> Contestant:
            contestant = start_ringhold(name, folder / name, stack, "rocksdb", source)
            with contestant.turn():
                contestant.reopen()
            return contestant

        large, small, beside, plain = map(start, ("large", "small", "beside", "plain"))
        baseline = start("baseline", plan.baseline) if plan.baseline else None
        with large.turn():
            progress(f"importing {orders:,} orders")
            imported = import_orders(large, orders)
            large.reopen()
            progress("building the index")
            measure_build(report, large, imported, REST_RUNS * plan.pace.run_s)
            large.reopen()
        with small.turn():
            import_orders(small, FEW_ORDERS)
            with small.client() as client:
                build_index(client)
                declare_two(client)
            small.reopen()
        with beside.turn():
            with beside.client() as client:
                declare_two(client)
            beside.reopen()
        with plain.turn():
            plain.reopen()
        sizes = ((large, orders), (small, FEW_ORDERS))
        cases = [ClientCase(each.name, each, Task("newest", 1, count)) for each, count in sizes]
        newest = Comparison("newest", f"Newest {records.NEWEST} orders of a customer", cases)
        report.rows += measure_rounds([newest], plan.pace, progress)  # before the Sets make the small store larger
        report.rows += measure_rounds(list(set_rows(small, beside, plain, baseline)), plan.pace, progress)
        with small.turn(), small.client() as client:
            report.facts |= {f"Set of JSON, {title}": outcome(client, each) for title, each in DIFFICULT_JSON.items()}
    report.figures += figures_of(report.rows, orders)


def import_orders(contestant: Contestant, count: int) -> Run:
    cluster, file = contestant.servers, contestant.servers.folder / "orders.jsonl"
    with file.open("w") as lines:
        lines.writelines(f"{records.order(number, count)}\n" for number in range(count))
    arguments = ("import", str(file), "--key", "id", "--prefix", "order/")
    return measured(cluster, count, lambda: run_command(cluster, count, *arguments))


def declare_two(client: Client) -> None:
    """The names are as long as those of the explicit entries, so both kinds store as many bytes."""
    for field in ("customer", "status"):
        client.create_index(field.upper(), prefix="declared/", fields=[field], wait=True)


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


def set_rows(
    small: Contestant, beside: Contestant, plain: Contestant, baseline: Contestant | None
) -> Iterator[Comparison]:
    """Both kinds of entries are written to one cluster, so that its store and its leaders are the same."""
    cases = [ClientCase(kind, small, Task(f"set_{kind}", CALLERS, ORDERS)) for kind in ("declared", "explicit")]
    yield Comparison("indexed", f"Set of an order with two index entries, {CALLERS} callers", cases)
    clusters = {"other prefixes": beside, "no definitions": plain, "baseline": baseline}
    cases = [ClientCase(name, each, Task("set", CALLERS, ORDERS)) for name, each in clusters.items() if each]
    yield Comparison("plain", f"Set under no definition, {CALLERS} callers", cases)


def outcome(client: Client, value: bytes) -> str:
    """What becomes of a Set of the value under two definitions and how long it takes, and the same under none."""
    spent_ms: dict[str, list[float]] = {"declared/": [], "explicit/": []}
    result = "stored"
    for _ in range(5):
        for prefix, spent in spent_ms.items():
            began = time.perf_counter()
            try:
                client.set(f"{prefix}difficult", value)
            except InvalidRequest:
                result = "refused"
            spent.append(1000 * (time.perf_counter() - began))
    declared, plain = map(median, spent_ms.values())
    return f"{result} in {declared:.0f} ms; {plain:.0f} ms under no definition"


def figures_of(rows: Sequence[Row], orders: int) -> Iterator[Figure]:
    by_name = {row.name: row for row in rows}
    plain, newest = "Set under no definition", f"Newest {records.NEWEST} of a customer among {orders:,} orders"
    for name, system, reference, title, unit, target in (
        ("indexed", "declared", "explicit", "Set with two declared indexes", "with two explicit entries", 1.15),
        ("plain", "other prefixes", "no definitions", plain, "in a cluster without any", 1.02),
        ("plain", "no definitions", "baseline", plain, "in the earlier version", 1.02),
        ("newest", "large", "small", newest, f"among {FEW_ORDERS:,}", 1.2),
    ):
        if reference in by_name[name].runs:
            value = by_name[name].ratio(system, reference, cpu)
            yield Figure(f"{name}_of_{reference}", title, value, f"of the CPU {unit}", target)
