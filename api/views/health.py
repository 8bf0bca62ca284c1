"""Formats the health of the cluster for `health` and `status`."""

from dataclasses import asdict, replace
from typing import TYPE_CHECKING

from .output import OutputView, Unwrapped, styled, tab_separated

if TYPE_CHECKING:
    from rich.console import RenderableType

    from ..client.results import ClusterStatus

HEALTH_STYLES = {
    "HEALTHY": ("healthy", "green"),
    "DEGRADED": ("degraded, but serving", "yellow"),
    "NOT_SERVING": ("not serving", "bold red"),
}


def health_view(status: "ClusterStatus") -> OutputView:
    return OutputView(
        table=lambda: Unwrapped(styled(health_text(status), HEALTH_STYLES[status.health][1])),
        json=lambda: {"health": status.health, "problems": [asdict(problem) for problem in status.problems]},
        plain=lambda: tab_separated([[status.health, reasons_text(status)]]),
    )


def unknown_health_view(status: "ClusterStatus") -> OutputView:
    """For a command that could not ask a cluster which may well be serving. Scripts get the same as for an outage."""
    (problem,) = status.problems
    line = f"health unknown: {problem.message}"
    return replace(health_view(status), table=lambda: Unwrapped(styled(line, "bold red")))


def health_text(status: "ClusterStatus") -> str:
    """The health and all problems on one line."""
    problems = "; ".join(problem.message for problem in status.problems)
    count = min(status.replication_factor, status.effective_replication_factor)  # a single server has only one
    replicas = "1 replica" if count == 1 else f"{count} replicas"
    return f"{HEALTH_STYLES[status.health][0]}: {problems or f'every partition has a leader and {replicas}'}"


def reasons_text(status: "ClusterStatus") -> str:
    return ",".join(problem.reason for problem in status.problems) or "-"


def problem_lines(status: "ClusterStatus") -> "list[RenderableType]":
    """One line per problem. Empty if the node that answered does not report health."""
    if status.health not in HEALTH_STYLES:
        return []
    word, style = HEALTH_STYLES[status.health]
    if not status.problems:
        return [styled(health_text(status), style)]
    from rich.padding import Padding

    messages = (styled(problem.message, style) for problem in status.problems)
    return [styled(f"{word}:", style), *(Padding(message, (0, 0, 0, 2), expand=False) for message in messages)]
