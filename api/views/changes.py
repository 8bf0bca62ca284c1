"""Formats the effect of a change of the cluster, planned or made."""

from collections.abc import Sequence
from dataclasses import asdict
from typing import TYPE_CHECKING

from ...core.text.durations import duration_text
from ...core.text.listing import count_text
from .cluster import natural_order
from .errors import runnable
from .moves import group_field, group_name
from .output import OutputView, Unwrapped, borderless_table, number_view, size_text, stacked, styled, tab_separated

if TYPE_CHECKING:
    from rich.console import RenderableType

    from ..client.results import ClusterChange, NodeLoad, PlannedMove

MOVES_SHOWN_MAX = 50  # rows of the table of planned moves


def change_view(what: str, change: "ClusterChange") -> OutputView:
    """The effect of a change. `what` names the change."""
    return OutputView(
        table=lambda: stacked(
            styled(f"{what}: {moves_text(change)}"),
            *(styled(f"warning: {warning}", "yellow") for warning in change.warnings),
            *([styled(runnable("To watch the progress, run: ringhold status --watch"), "dim")] if change.moves else []),
        ),
        json=lambda: asdict(change),
        plain=lambda: tab_separated([[change.epoch]]),
    )


def history_change_view(what: str, change: "ClusterChange") -> OutputView:
    """Confirms a setting of the history. The plan's moves and warnings concern replicas, so only JSON has them."""
    return OutputView(
        table=lambda: styled(what), json=lambda: asdict(change), plain=lambda: tab_separated([[change.epoch]])
    )


def upgrade_view(level_before: int, change: "ClusterChange", *, is_dry_run: bool) -> OutputView:
    level = change.feature_level
    if level == level_before:
        text = f"the feature level is already {level}, the highest that the nodes support"
    elif is_dry_run:
        text = f"all nodes support feature level {level}; the cluster has {level_before}. Nothing was changed."
    else:
        text = f"the feature level was raised from {level_before} to {level}"
    return number_view(
        level, text, {"epoch": change.epoch, "feature_level_before": level_before, "feature_level": level}
    )


def plan_view(plan: "ClusterChange") -> OutputView:
    return OutputView(
        table=lambda: plan_table(plan),
        json=lambda: asdict(plan),
        plain=lambda: tab_separated(
            [group_field(move.partition), ",".join(move.adding) or "-", ",".join(move.removing) or "-", move.bytes]
            for move in plan.moves
        ),
    )


def plan_table(plan: "ClusterChange") -> "RenderableType":
    parts: list[RenderableType] = [styled(f"planned: {moves_text(plan)}", "bold")]
    if plan.replication_factor:
        reached = plan.effective_replication_factor
        limit = f", only {reached} possible" if reached < plan.replication_factor else ""
        parts.append(styled(f"replication factor {plan.replication_factor}{limit}"))
    parts.append(Unwrapped(loads_table(plan.loads)))
    if plan.moves:
        parts.append(Unwrapped(moves_table(plan.moves)))
    parts += [styled(f"warning: {warning}", "yellow") for warning in plan.warnings]
    return stacked(*parts, styled("Nothing was changed.", "dim"))


def moves_table(moves: "Sequence[PlannedMove]") -> "RenderableType":
    table = borderless_table("group", "to", "from", figures=["bytes"])
    for move in moves[:MOVES_SHOWN_MAX]:
        names = (", ".join(move.adding) or "-", ", ".join(move.removing) or "-")
        table.add_row(group_name(move.partition), *map(styled, names), size_text(move.bytes))
    omitted = len(moves) - MOVES_SHOWN_MAX
    return stacked(table, styled(f"and {omitted} more (-o json shows all)", "dim")) if omitted > 0 else table


def loads_table(loads: "Sequence[NodeLoad]") -> "RenderableType":
    table = borderless_table("node", "host", "zone", figures=["replicas", "leads", "bytes"])
    for load in sorted(loads, key=lambda each: natural_order(each.name)):
        figures = (
            (str(load.replicas_before), str(load.replicas_after)),
            (str(load.leaders_before), str(load.leaders_after)),
            (size_text(load.bytes_before), size_text(load.bytes_after)),
        )
        table.add_row(
            *map(styled, (load.name, load.host or "-", load.zone or "-")),
            *(styled(old, "dim") if old == new else styled(f"{old} → {new}", "bold") for old, new in figures),
        )
    return table


def moves_text(change: "ClusterChange") -> str:
    """The number of moves, and the bytes and the time that they take."""
    if not change.moves:
        return "no moves"
    time = f", about {duration_text(change.seconds)}" if change.seconds > 0 else ""
    return f"{count_text(len(change.moves), 'move')}, {size_text(change.bytes)} to copy{time}"
