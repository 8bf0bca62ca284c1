"""Formats running moves, and the events between two statuses of the cluster. See docs/reference/cli.md."""

from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from ...core.text.listing import count_text
from .health import HEALTH_STYLES, health_text, reasons_text
from .output import borderless_table, size_text, stacked, styled

if TYPE_CHECKING:
    from rich.console import RenderableType

    from ..client.results import ClusterStatus, Move

MOVES_SHOWN_MAX = 20  # rows of the table of moves
STEP_ORDER = ("COPYING", "REMOVING", "UNKNOWN", "WAITING")
BLOCKING_PROBLEMS = ("MOVE_BLOCKED",)
STABLE_STATES = ("NORMAL", "REMOVED")


class StatusEvent(NamedTuple):
    """A change between two statuses: as fields for scripts and as a sentence for people."""

    fields: Sequence[object]
    sentence: str


def move_parts(status: "ClusterStatus") -> "list[RenderableType]":
    """Whether the cluster is settled, as a line, and a table of moves."""
    if status.is_settled:
        line = styled("settled: no replicas are moving", "green")
    else:
        moves = [count_text(len(status.moves), "move"), copied_text(status.moves)]
        pending = [", ".join(filter(None, moves))] if status.moves else []
        for state in ("JOINING", "LEAVING"):
            if names := [each.node.name for each in status.nodes if each.node.state == state]:
                pending += [f"{', '.join(names)} {state}"]
        line = styled(f"not settled: {'; '.join(pending) or 'checking for moves'}", "yellow")
    return [line, *([moves_table(status.moves)] if status.moves else [])]


def copied_text(moves: "Sequence[Move]") -> str:
    """How much of the moving data has been copied. Empty if its size is unknown."""
    done, total = sum(move.bytes_done for move in moves), sum(move.bytes_total for move in moves)
    return f"{size_text(done)} of {size_text(total)} copied" if total else ""


def moves_table(moves: "Sequence[Move]") -> "RenderableType":
    table = borderless_table("group", "to", "from", "step", figures=["copied"])
    for move in running_first(moves)[:MOVES_SHOWN_MAX]:
        copied = "-"
        if move.bytes_total:
            copied = f"{min(100, 100 * move.bytes_done // move.bytes_total)}% of {size_text(move.bytes_total)}"
        names = (", ".join(move.adding) or "-", ", ".join(move.removing) or "-", move.step.lower())
        table.add_row(group_name(move.partition), *map(styled, names), copied)
    omitted = len(moves) - MOVES_SHOWN_MAX
    return stacked(table, styled(f"and {omitted} more", "dim")) if omitted > 0 else table


def running_first(moves: "Sequence[Move]") -> "list[Move]":
    """Running moves before waiting ones, then by number, the system group first."""

    def order(move: "Move") -> tuple[int, int]:
        step = STEP_ORDER.index(move.step) if move.step in STEP_ORDER else len(STEP_ORDER)
        return step, -1 if move.partition is None else move.partition

    return sorted(moves, key=order)


def group_name(partition: int | None) -> str:
    return "the system group" if partition is None else f"partition {partition}"


def events_between(before: "ClusterStatus | None", after: "ClusterStatus") -> Iterator[StatusEvent]:
    """What changed between two statuses. Without `before`, everything that is not in a stable state."""
    known, states = states_of(before), states_of(after)
    for node_id, (name, state) in states.items():
        is_new = node_id not in known and (before is not None or state not in STABLE_STATES)
        if is_new or known.get(node_id, (name, state)) != (name, state):
            yield StatusEvent(["node", name, state], f"{name} is {state}")
    for node_id, (name, state) in known.items():
        if node_id not in states and state != "REMOVED":
            yield StatusEvent(["node", name, "REMOVED"], f"{name} is REMOVED")
    known_health = before.health if before and before.health in HEALTH_STYLES else "HEALTHY"
    if after.health in HEALTH_STYLES and after.health != known_health:
        yield StatusEvent(["health", after.health, reasons_text(after)], health_text(after))
    yield from move_events(before, after)
    yield from stall_events(before, after)
    yield from blocking_events(before, after)
    if after.is_settled and (before is None or not before.is_settled):
        yield StatusEvent(["settled", after.epoch], f"settled at epoch {after.epoch}")


def move_events(before: "ClusterStatus | None", after: "ClusterStatus") -> Iterator[StatusEvent]:
    known_steps = {move.partition: step_of(move) for move in before.moves} if before else {}
    still_moving = {move.partition for move in after.moves}
    for partition in known_steps:
        if partition not in still_moving:
            yield StatusEvent(["moved", group_field(partition)], f"{group_name(partition)}: moved")
    for move in running_first(after.moves):
        if known_steps.get(move.partition) != step_of(move):
            source = f" from {', '.join(move.removing)}" if move.removing else ""
            target = f" to {', '.join(move.adding)}" if move.adding else ""
            text = f"{group_name(move.partition)}{source}{target}: {move.step.lower()}"
            yield StatusEvent(["move", group_field(move.partition), *step_of(move)], text)


def stall_events(before: "ClusterStatus | None", after: "ClusterStatus") -> Iterator[StatusEvent]:
    known = {
        (transfer.partition, transfer.target) for transfer in (before.copies if before else ()) if transfer.is_stalled
    }
    for transfer in after.copies:
        if transfer.is_stalled and (transfer.partition, transfer.target) not in known:
            text = f"{group_name(transfer.partition)} to {transfer.target}: stalled, {transfer.message}"
            yield StatusEvent(["stalled", group_field(transfer.partition), transfer.target, transfer.reason], text)


def blocking_events(before: "ClusterStatus | None", after: "ClusterStatus") -> Iterator[StatusEvent]:
    """The problems that have begun to hold up moves. The figures in their messages change all the time."""
    known = {problem.reason for problem in before.problems} if before else set()
    for problem in after.problems:
        if problem.reason in BLOCKING_PROBLEMS and problem.reason not in known:
            yield StatusEvent(["blocked", problem.reason], problem.message)


def states_of(status: "ClusterStatus | None") -> Mapping[str, tuple[str, str]]:
    """Name and state of each node, by id."""
    return {each.node.id: (each.node.name, each.node.state) for each in (status.nodes if status else ())}


def step_of(move: "Move") -> tuple[str, str, str]:
    return move.step.lower(), ",".join(move.adding) or "-", ",".join(move.removing) or "-"


def group_field(partition: int | None) -> str:
    return "system" if partition is None else str(partition)
