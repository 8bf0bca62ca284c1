"""Formats the results of `scrub`. See docs/cli.md."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from ...client._core.wire import result_of
from ...client.results import UnhealthyReplica
from ..output import Json, OutputView, borderless_table, count_text, size_text, stacked, styled, tab_separated
from .cluster import unhealthy_text

if TYPE_CHECKING:
    from rich.console import RenderableType

    from ...proto.ringhold.v1.cluster_pb2 import Damage
    from ..commands.scrub import ScrubReport


def scrub_view(reports: "Sequence[ScrubReport]") -> OutputView:
    return OutputView(
        table=lambda: scrub_table(reports),
        json=lambda: {"nodes": [report_json(report) for report in reports]},
        plain=lambda: tab_separated(
            [
                report.node,
                report.records,
                report.bytes,
                f"{report.seconds:.1f}",
                len(report.damage),
                len(report.unhealthy),
            ]
            for report in reports
        ),
    )


def report_json(report: "ScrubReport") -> Json:
    return {
        "node": report.node,
        "records": report.records,
        "bytes": report.bytes,
        "seconds": round(report.seconds, 3),
        "damage": [
            {"where": damage_place(damage), "what": damage.description, "done": damage.action}
            for damage in report.damage
        ],
        "rebuilding": [unhealthy_text(result_of(UnhealthyReplica, replica)) for replica in report.unhealthy],
        "uncounted": report.uncounted,
    }


def scrub_table(reports: "Sequence[ScrubReport]") -> "RenderableType":
    table = borderless_table("node", figures=["records", "bytes", "seconds", "damaged", "rebuilding"])
    notes = []
    for report in reports:
        name, counts = report.node, [str(len(report.damage)), str(len(report.unhealthy))]
        table.add_row(styled(name), f"{report.records:,}", size_text(report.bytes), f"{report.seconds:,.1f}", *counts)
        notes += [
            styled(f"{name}: {damage_place(damage)}: {damage.description}; {damage.action}", "bold red")
            for damage in report.damage
        ]
        notes += [
            styled(f"{name}: {unhealthy_text(result_of(UnhealthyReplica, replica))}", "yellow")
            for replica in report.unhealthy
        ]
        if report.uncounted:
            notes.append(styled(f"{name}: {count_text(report.uncounted, 'group')} not counted", "dim"))
    return stacked(table, *notes)


def damage_place(damage: "Damage") -> str:
    if damage.is_node_record:
        return "the node itself"
    return f"partition {damage.partition}" if damage.HasField("partition") else "the system group"
