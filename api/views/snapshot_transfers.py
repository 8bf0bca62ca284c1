"""Formats snapshot transfers (`copies` in the output) for `status` and the console.

See docs/operate/scale.md.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from ...core.text.durations import duration_text
from .moves import group_field, group_name
from .output import borderless_table, size_text, styled

if TYPE_CHECKING:
    from rich.console import RenderableType

    from ..client.results import ReplicaCopy

COPIES_SHOWN_MAX = 20


def copy_parts(copies: "Sequence[ReplicaCopy]") -> "Iterator[RenderableType]":
    """A summary, a table, and what holds transfers up. Transfers that are just queued are only counted."""
    if not copies:
        return
    yield styled(f"copies: {copies_text(copies)}", "yellow")
    notable = [copy for copy in copies if copy.is_running or copy.reason]
    shown = notable[:COPIES_SHOWN_MAX]
    if shown:
        yield copies_table(shown)
    if len(notable) > len(shown):
        yield styled(f"and {len(notable) - len(shown)} more", "dim")
    for copy in shown:
        if copy.message:
            yield styled(f"{group_name(copy.partition)} to {copy.target}: {copy.message}", "yellow")


def copies_text(copies: "Sequence[ReplicaCopy]") -> str:
    states = ", ".join(f"{count} {state}" for state, count in Counter(map(state_text, copies)).items())
    rate = sum(copy.bytes_per_s for copy in copies)
    return f"{states}, {size_text(rate)}/s" if rate else states


def copies_table(copies: "Sequence[ReplicaCopy]") -> "RenderableType":
    table = borderless_table("partition", "to", "source", "state", figures=["copied", "rate", "left"])
    for copy in copies:
        names = (group_field(copy.partition), copy.target, copy.source)
        state = styled(state_text(copy), "bold red" if copy.is_stalled else "")
        table.add_row(*map(styled, names), state, *figure_texts(copy))
    return table


def state_text(copy: "ReplicaCopy") -> str:
    if copy.is_stalled:
        return "stalled"
    return "running" if copy.is_running else "waiting"


def figure_texts(copy: "ReplicaCopy") -> tuple[str, str, str]:
    """The bytes, the rate and the remaining time."""
    if not copy.is_running:
        return "-", "-", "-"
    left = "-" if copy.remaining_s is None else duration_text(copy.remaining_s)
    return f"{size_text(copy.bytes_done)} of {size_text(copy.bytes_total)}", f"{size_text(copy.bytes_per_s)}/s", left
