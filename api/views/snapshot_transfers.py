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

TRANSFERS_SHOWN_MAX = 20


def transfer_parts(transfers: "Sequence[ReplicaCopy]") -> "Iterator[RenderableType]":
    """A summary, a table, and what holds transfers up. Transfers that are just queued are only counted."""
    if not transfers:
        return
    yield styled(f"copies: {transfers_text(transfers)}", "yellow")
    notable = [transfer for transfer in transfers if transfer.is_running or transfer.reason]
    shown = notable[:TRANSFERS_SHOWN_MAX]
    if shown:
        yield transfers_table(shown)
    if len(notable) > len(shown):
        yield styled(f"and {len(notable) - len(shown)} more", "dim")
    for transfer in shown:
        if transfer.message:
            yield styled(f"{group_name(transfer.partition)} to {transfer.target}: {transfer.message}", "yellow")


def transfers_text(transfers: "Sequence[ReplicaCopy]") -> str:
    states = ", ".join(f"{count} {state}" for state, count in Counter(map(state_text, transfers)).items())
    rate = sum(transfer.bytes_per_s for transfer in transfers)
    return f"{states}, {size_text(rate)}/s" if rate else states


def transfers_table(transfers: "Sequence[ReplicaCopy]") -> "RenderableType":
    table = borderless_table("partition", "to", "source", "state", figures=["copied", "rate", "left"])
    for transfer in transfers:
        names = (group_field(transfer.partition), transfer.target, transfer.source)
        state = styled(state_text(transfer), "bold red" if transfer.is_stalled else "")
        table.add_row(*map(styled, names), state, *figure_texts(transfer))
    return table


def state_text(transfer: "ReplicaCopy") -> str:
    if transfer.is_stalled:
        return "stalled"
    return "running" if transfer.is_running else "waiting"


def figure_texts(transfer: "ReplicaCopy") -> tuple[str, str, str]:
    """The bytes, the rate and the remaining time."""
    if not transfer.is_running:
        return "-", "-", "-"
    left = "-" if transfer.remaining_s is None else duration_text(transfer.remaining_s)
    return (
        f"{size_text(transfer.bytes_done)} of {size_text(transfer.bytes_total)}",
        f"{size_text(transfer.bytes_per_s)}/s",
        left,
    )
