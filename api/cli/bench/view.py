"""Formats the result of `bench`. See docs/reference/cli.md."""

from dataclasses import asdict

from ...views.output import OutputView, Unwrapped, borderless_table, size_text, stacked, styled, tab_separated
from .measurement import PERCENTILES, BenchPace, BenchResult
from .workloads import BenchRecords, Workload

CPU_SHARE_MAX = 0.8
"""If the command itself uses more of a core, it may be what limits the result."""


def bench_view(workload: Workload, records: BenchRecords, pace: BenchPace, result: BenchResult) -> OutputView:
    mix = ", ".join(f"{share} % {operation}" for operation, share in workload.shares.items())
    loop = f"open loop, {pace.rate:,g} due each second" if pace.rate else f"closed loop, {pace.concurrency} at once"
    table = borderless_table("operation", figures=["count", "errors", *(f"p{each}" for each in PERCENTILES), "max ms"])
    notes = []
    for name, figures in result.operations.items():
        latencies = (f"{latency_ms:,.{2 if latency_ms < 100 else 0}f}" for latency_ms in figures.latency_ms.values())
        table.add_row(name, f"{figures.count:,}", f"{sum(figures.errors.values()):,}", *latencies)
        notes += [styled(f"{name}: {count:,} failed with {reason}", "red") for reason, count in figures.errors.items()]
    if result.cpu_s > CPU_SHARE_MAX * result.seconds:
        notes.append(styled("This command used a whole core. The cluster may be faster: run several.", "yellow"))
    summary = stacked(
        styled(f"workload {workload.name.upper()}: {mix}, {workload.distribution}", "bold"),
        styled(f"{records.count:,} records of {size_text(records.value_bytes)}, {loop}"),
        Unwrapped(table),
        styled(f"{result.successes_per_s:,.0f} operations/s for {result.seconds:.1f} s", "bold"),
        *notes,
    )
    return OutputView(
        table=lambda: summary,
        json=lambda: {
            "workload": workload.name,
            "distribution": workload.distribution,
            "records": records.count,
            "value_bytes": records.value_bytes,
            "concurrency": pace.concurrency,
            "rate": pace.rate,
            "seconds": round(result.seconds, 3),
            "cpu_s": round(result.cpu_s, 3),
            "operations_per_s": round(result.successes_per_s, 1),
            "errors": result.errors,
            "operations": {name: asdict(figures) for name, figures in result.operations.items()},
        },
        plain=lambda: tab_separated(
            [name, figures.count, sum(figures.errors.values()), *figures.latency_ms.values()]
            for name, figures in result.operations.items()
        ),
    )
