"""Prints the results as tables, and writes them as JSON with every run of every round."""

import json
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from statistics import median
from typing import Any, TypeAlias

from rich.box import SIMPLE_HEAD
from rich.console import Console
from rich.table import Table

from ..systems.names import BASELINE_SUFFIX, PEERS
from .figures import Durations, Figure, Measure, Row, cpu, p50, p99, p999, rate
from .plan import Progress

MEASURES: Mapping[str, Measure] = {
    "operations_per_s": rate,
    "p50_ms": p50,
    "p99_ms": p99,
    "p999_ms": p999,
    "server_cpu_s_per_1000": cpu,
}

WIDTH_MIN = 170
"""Width of the console that the widest table needs."""

Cell: TypeAlias = Callable[[Row, str], str]
"""The text for a row and a system, or an empty string if there is no value."""


@dataclass(slots=True)
class Report:
    """The results of one table."""

    table: str
    command: str
    machine: Mapping[str, str]
    rows: list[Row] = field(default_factory=list)
    durations: list[Durations] = field(default_factory=list)
    figures: list[Figure] = field(default_factory=list)
    facts: dict[str, str] = field(default_factory=dict)
    """Further results that have no target, by their titles."""
    summary: str = ""
    """A table in Markdown with the main results."""

    def write(self, path: Path) -> None:
        found = {
            "table": self.table,
            "command": self.command,
            "machine": dict(self.machine),
            "rows": [row_in_json(row) for row in self.rows],
            "duration": [asdict(duration) for duration in self.durations],
            "figures": [{**asdict(figure), "reached": figure.is_reached} for figure in self.figures],
            "facts": self.facts,
            "summary": self.summary,
        }
        path.write_text(json.dumps(found, indent=2) + "\n")

    def show(self, console: Console) -> None:
        console.print(f"\n$ {self.command}", highlight=False)
        for what, text in self.machine.items():
            console.print(f"  {what}: {text}", highlight=False)
        if self.rows:
            console.print(row_table(self.rows))
        if self.durations:
            console.print(durations_table(self.durations))
        if self.figures:
            console.print(figure_table(self.figures))
        for title, text in self.facts.items():
            console.print(f"  {title}: {text}", highlight=False)
        if self.summary:
            console.print(f"\n{self.summary}\n", highlight=False, markup=False)

    def publish(self, console: Console, folder: Path, *more: Table) -> None:
        """Print the report and further tables, and write the report to a file in the folder, named by the time."""
        self.show(console)
        for table in more:
            console.print(table)
        path = folder / f"{time.strftime('%Y%m%d-%H%M%S')}-{self.table}.json"
        self.write(path)
        console.print(f"written to {path}", highlight=False)


def progress_printer(console: Console, subject: str = "") -> Progress:
    """A function that prints the current step with the time of day."""
    about = f"{subject}: " if subject else ""

    def progress(step: str) -> None:
        console.print(f"{time.strftime('%H:%M:%S')} {about}{step}", style="dim", highlight=False, markup=False)

    return progress


def wide_console() -> Console:
    """A console that is wide enough for the tables even if the output is a file."""
    console = Console(soft_wrap=True)
    console.width = max(console.width, WIDTH_MIN)
    return console


def row_in_json(row: Row) -> dict[str, Any]:
    """The medians of a row, and all its runs."""
    systems = {
        system: {
            "medians": {name: row.median(system, measure) for name, measure in MEASURES.items()},
            "rounds": [{**asdict(run), "operations_per_s": run.rate} for run in runs],
        }
        for system, runs in row.runs.items()
    }
    return {"name": row.name, "title": row.title, "systems": systems}


def row_table(rows: Sequence[Row]) -> Table:
    columns = dict(columns_of(rows))
    table = Table("", box=SIMPLE_HEAD)
    for column in columns:
        table.add_column(column, justify="right")
    for row in rows:
        table.add_row(f"[bold]{row.title}")
        for system in row.runs:
            table.add_row(f"  {system}", *(cell(row, system) for cell in columns.values()))
    return table


def columns_of(rows: Sequence[Row]) -> Iterator[tuple[str, Cell]]:
    """The columns. A column with a ratio is present only if the reference was measured."""
    systems = {system for row in rows for system in row.runs}
    has_baseline = any(system.endswith(BASELINE_SUFFIX) for system in systems)
    yield "op/s", median_cell(rate, ",.0f")
    for reference in PEERS:
        if reference in systems:
            yield f"÷ {reference}", ratio_to(reference, rate)
    if has_baseline:
        yield "÷ baseline", ratio_cell(baseline_of, rate)
    for title, measure in (("p50 ms", p50), ("p99 ms", p99), ("p99.9 ms", p999)):
        yield title, median_cell(measure, ".2f")
    yield "CPU s / 1,000", median_cell(cpu, ".3f")
    if has_baseline:
        yield "CPU ÷ baseline", ratio_cell(baseline_of, cpu)
    if any(run.client_cpu_s is not None for row in rows for runs in row.runs.values() for run in runs):
        yield "client CPU s / 1,000", client_cpu_cell


def baseline_of(system: str) -> str:
    """The name of the system's baseline version."""
    return system + BASELINE_SUFFIX


def median_cell(measure: Measure, form: str) -> Cell:
    return lambda row, system: format(row.median(system, measure), form)


def ratio_cell(reference_of: Callable[[str], str], measure: Measure) -> Cell:
    """The ratio to another system of the row; empty if that system was not measured."""

    def cell(row: Row, system: str) -> str:
        reference = reference_of(system)
        return f"{row.ratio(system, reference, measure):.2f}" if reference in row.runs else ""

    return cell


def ratio_to(reference: str, measure: Measure) -> Cell:
    """The ratio to the same reference for all systems."""
    return ratio_cell(lambda _: reference, measure)


def client_cpu_cell(row: Row, system: str) -> str:
    taken = [run.client_cpu_s_per_1000 for run in row.runs[system] if run.client_cpu_s_per_1000 is not None]
    return f"{median(taken):.3f}" if taken else ""


def durations_table(durations: Sequence[Durations]) -> Table:
    table = Table("wait", box=SIMPLE_HEAD)
    for column in ("median s", "worst s", "times"):
        table.add_column(column, justify="right")
    for duration in durations:
        table.add_row(duration.title, f"{duration.median_s:.2f}", f"{duration.worst_s:.2f}", f"{len(duration.seconds)}")
    return table


def figure_table(figures: Sequence[Figure]) -> Table:
    table = Table("figure", box=SIMPLE_HEAD)
    for column in ("measured", "target", "reached"):
        table.add_column(column, justify="right")
    for figure in figures:
        comparison = "≥" if figure.is_at_least else "≤"
        table.add_row(
            figure.title,
            f"{figure.value:.2f} {figure.unit}",
            f"{comparison} {figure.target:,g} {figure.unit}",
            "yes" if figure.is_reached else "no",
        )
    return table
