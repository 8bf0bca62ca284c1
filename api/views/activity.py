"""Formats the activity of the cluster for `top`."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict
from itertools import accumulate
from typing import TYPE_CHECKING, NamedTuple

from .output import OutputView, borderless_table, console, printable, size_text, stacked, styled, tab_separated

if TYPE_CHECKING:
    from rich.console import RenderableType

    from ..client.results import ClusterActivity, NodeActivity, SlowRequest

WIDE_COLUMNS_MIN = 120
"""On a narrower terminal a slow request has only its longest stage, and cells are cut so that each row has one line."""


class NodeRates(NamedTuple):
    """The rates and latencies of a node between two reports.

    They are None unless one process has made both reports, and latencies also if it was idle. A latency is the upper
    bound of its histogram bucket, or the highest bound for the last bucket.
    """

    name: str
    stored_bytes: int
    operations_per_s: float | None = None
    errors_per_s: float | None = None
    p50_s: float | None = None
    p99_s: float | None = None


def rates_of(before: "NodeActivity | None", now: "NodeActivity") -> NodeRates:
    if before is None:
        return NodeRates(now.name, now.stored_bytes)
    is_same_process = before.uptime_s < now.uptime_s and before.operations <= now.operations
    has_same_buckets = len(before.latency_counts) == len(now.latency_counts) == len(now.latency_bounds_s) + 1 > 1
    if not (is_same_process and has_same_buckets):
        return NodeRates(now.name, now.stored_bytes)
    seconds, bounds_s = now.uptime_s - before.uptime_s, (*now.latency_bounds_s, now.latency_bounds_s[-1])
    summed = list(accumulate(new - old for old, new in zip(before.latency_counts, now.latency_counts, strict=True)))
    p50_s, p99_s = (
        next((bound for bound, count in zip(bounds_s, summed, strict=True) if count >= share * summed[-1] > 0), None)
        for share in (0.5, 0.99)
    )
    operations, errors = now.operations - before.operations, now.errors - before.errors
    return NodeRates(now.name, now.stored_bytes, operations / seconds, errors / seconds, p50_s, p99_s)


def activity_view(before: "ClusterActivity", activity: "ClusterActivity") -> OutputView:
    earlier = {node.name: node for node in before.nodes}
    rates = [rates_of(earlier.get(node.name), node) for node in activity.nodes]
    nodes = [asdict(node) | each._asdict() for node, each in zip(activity.nodes, rates, strict=True)]
    return OutputView(
        table=lambda: stacked(*tables_of(rates, activity)),
        json=lambda: asdict(activity) | {"nodes": nodes},
        plain=lambda: tab_separated(plain_rows(rates, activity)),
    )


def tables_of(rates: Sequence[NodeRates], activity: "ClusterActivity") -> "Iterator[RenderableType]":
    rows = [
        (
            *(each.name, rate_text(each.operations_per_s), rate_text(each.errors_per_s)),
            *(ms_text(each.p50_s), ms_text(each.p99_s), size_text(each.stored_bytes)),
        )
        for each in rates
    ]
    yield table_of(["node"], ["operations/s", "errors/s", "p50 ≤", "p99 ≤", "stored"], rows, "no node has answered")
    for node in activity.silent_nodes:
        yield styled(f"{node.name} did not answer; its requests are missing", "yellow")
    keys = [
        (printable(each.key), rate_text(each.reads_per_s), rate_text(each.writes_per_s)) for each in activity.hot_keys
    ]
    yield from ("", table_of(["hot key"], ["reads/s", "writes/s"], keys, "no hot keys among those that you may read"))
    callers = [(each.caller, rate_text(each.operations_per_s)) for each in activity.heavy_callers]
    yield from ("", table_of(["caller"], ["operations/s"], callers, "no callers"))
    if is_narrow():
        slow = [short_slow_row(each) for each in activity.slow_requests]
        columns = ["slow request", "key", "caller", "node", "stage"]
    else:
        slow = [slow_row(each) for each in activity.slow_requests]
        columns = ["slow request", "key", "caller", "way", "longest stages"]
    yield from ("", table_of(columns, ["took", "ago"], slow, "no slow requests"))


def table_of(
    columns: Sequence[str], figures: Sequence[str], rows: Sequence[Sequence[str]], if_empty: str
) -> "RenderableType":
    table = borderless_table(*columns, figures=figures)
    is_cut = is_narrow()
    for column in table.columns[len(columns) :]:
        column.no_wrap = is_cut  # then only the other columns shrink, the widest first
    for row in rows:
        cells = [styled(text) for text in row]
        for cell in cells:
            cell.no_wrap = is_cut
        table.add_row(*cells)
    return table if rows else styled(if_empty, "dim")


def is_narrow() -> bool:
    return console().width < WIDE_COLUMNS_MIN


def short_slow_row(slow: "SlowRequest") -> Sequence[str]:
    method, key, caller, _, _, took, ago = slow_row(slow)
    stages = asdict(slow.stages)
    return method, key, caller, slow.node, max(stages, key=stages.__getitem__).removesuffix("_s"), took, ago


def slow_row(slow: "SlowRequest") -> Sequence[str]:
    stages = sorted(asdict(slow.stages).items(), key=lambda each: -each[1])
    longest = [f"{name.removesuffix('_s')} {ms_text(took)}" for name, took in stages if took >= slow.duration_s / 10]
    return (
        slow.method if slow.reason == "OK" else f"{slow.method} {slow.reason}",
        subject_of(slow),
        slow.caller,
        slow.node if slow.leader in ("", slow.node) else f"{slow.node} → {slow.leader}",
        ", ".join(longest),
        ms_text(slow.duration_s),
        f"{slow.age_s:,.0f} s",
    )


def subject_of(slow: "SlowRequest") -> str:
    """The key of a request, or the index of a lookup with its number of matches."""
    if not slow.index:
        return "(hidden)" if slow.is_key_hidden else printable(slow.key)
    index = printable(slow.index.encode())
    return f"index {index}" if slow.matches is None else f"index {index}, {slow.matches:,} found"


def plain_rows(rates: Sequence[NodeRates], activity: "ClusterActivity") -> Iterator[Iterable[object]]:
    for name, stored_bytes, *figures in rates:
        yield ("node", name, stored_bytes, *("-" if each is None else round(each, 6) for each in figures))
    for node in activity.silent_nodes:
        yield ("silent", node.name)
    for hot in activity.hot_keys:
        yield ("key", hot.key, round(hot.reads_per_s, 1), round(hot.writes_per_s, 1))
    for heavy in activity.heavy_callers:
        yield ("caller", heavy.caller, round(heavy.operations_per_s, 1))
    for slow in activity.slow_requests:
        seconds = (round(each, 6) for each in (slow.age_s, slow.duration_s, *asdict(slow.stages).values()))
        yield ("slow", slow.method, slow.key, slow.caller, slow.reason, slow.node, slow.leader, *seconds)


def rate_text(rate: float | None) -> str:
    return "-" if rate is None else f"{rate:,.{1 if 0 < rate < 10 else 0}f}"


def ms_text(seconds: float | None) -> str:
    """
    >>> ms_text(0.00025), ms_text(1.2345), ms_text(None)
    ('0.25 ms', '1,234 ms', '-')
    """
    if seconds is None:
        return "-"
    return f"{seconds * 1000:.2g} ms" if seconds < 0.01 else f"{seconds * 1000:,.0f} ms"
