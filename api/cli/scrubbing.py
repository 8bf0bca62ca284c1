"""Scrubs one node, and formats the results of `scrub`. See docs/reference/cli.md."""

from collections.abc import Sequence
from dataclasses import dataclass, field

import grpc
from rich.console import RenderableType

from ...core.text.listing import count_text
from ...core.wire.access_requests import credentials
from ...core.wire.channels import open_channel
from ...core.wire.status import from_rpc_error
from ..client._core.config import ClientConfig
from ..client._transport.channels import channel_options
from ..client._transport.tls import ClientTls
from ..client.results import UnhealthyReplica, result_of
from ..errors import RingholdError
from ..proto.ringhold.v1.cluster_pb2 import Damage, ScrubRequest
from ..proto.ringhold.v1.cluster_pb2_grpc import ClusterStub
from ..views.cluster import unhealthy_text
from ..views.output import OutputView, borderless_table, size_text, stacked, styled, tab_separated
from .options import ClientOptions
from .progress import progress_bar


@dataclass(slots=True)
class ScrubReport:
    """The result of scrubbing a node. `error` is set if the scrub was rejected or did not complete."""

    node: str
    records: int = 0
    bytes: int = 0
    seconds: float = 0.0
    uncounted: int = 0  # groups that were not counted
    uncompared: int = 0  # groups whose unique indexes were not checked
    replicas_uncompared: int = 0
    damage: list[Damage] = field(default_factory=list)
    rebuilding: Sequence[str] = ()
    error: RingholdError | None = None

    @property
    def own_damage(self) -> int:
        return sum(not each.is_elsewhere for each in self.damage)


def scrub_node(options: ClientOptions, address: str, name: str, rate: int, *, rebuild: bool = False) -> ScrubReport:
    settings = options.connection()
    report, tls = ScrubReport(name or address), ClientTls.load(settings.tls or False)
    with (
        open_channel(address, channel_options(ClientConfig()), tls=tls.channel if tls else None) as channel,
        progress_bar(
            "{task.description}", "{task.completed:.0f} of {task.total:.0f} groups", "{task.fields[read]}"
        ) as bar,
    ):
        task = bar.add_task(report.node, total=1, read="0 B, 0 damaged")
        try:
            request = ScrubRequest(node=name, bytes_per_s=rate, rebuild=rebuild)
            metadata = credentials(settings.read_token())
            for message in ClusterStub(channel).Scrub(request, metadata=metadata):
                report.node, report.uncounted = message.node, message.groups_uncounted
                report.uncompared = message.groups_uncompared
                report.replicas_uncompared = message.replicas_uncompared
                report.records, report.bytes, report.seconds = message.records, message.bytes, message.seconds
                report.damage += message.damage
                report.rebuilding = [unhealthy_text(result_of(UnhealthyReplica, each)) for each in message.unhealthy]
                read = f"{size_text(message.bytes)}, {report.own_damage} damaged"
                bar.update(task, completed=message.groups_done, total=message.groups_total, read=read)
        except grpc.RpcError as error:
            report.error = from_rpc_error(error)
    return report


def scrub_view(reports: Sequence[ScrubReport]) -> OutputView:
    nodes = [
        {
            "node": each.node,
            "records": each.records,
            "bytes": each.bytes,
            "seconds": round(each.seconds, 3),
            "damage": [{"where": damage_place(it), "what": it.description, "done": it.action} for it in each.damage],
            "rebuilding": each.rebuilding,
            "uncounted": each.uncounted,
            "uncompared": each.uncompared,
            "replicas_uncompared": each.replicas_uncompared,
        }
        for each in reports
    ]
    return OutputView(
        table=lambda: scrub_table(reports),
        json=lambda: {"nodes": nodes},
        plain=lambda: tab_separated(
            [each.node, each.records, each.bytes, f"{each.seconds:.1f}", each.own_damage, len(each.rebuilding)]
            for each in reports
        ),
    )


def scrub_table(reports: Sequence[ScrubReport]) -> RenderableType:
    table = borderless_table("node", figures=["records", "bytes", "seconds", "damaged", "still rebuilding"])
    notes = []
    for report in reports:
        name, counts = report.node, [str(report.own_damage), str(len(report.rebuilding))]
        table.add_row(styled(name), f"{report.records:,}", size_text(report.bytes), f"{report.seconds:,.1f}", *counts)
        notes += [
            styled(f"{name}: {damage_place(damage)}: {damage.description}; {damage.action}", "bold red")
            for damage in report.damage
        ]
        notes += [styled(f"{name}: {replica}", "yellow") for replica in report.rebuilding]
        if report.uncounted:
            notes.append(styled(f"{name}: {count_text(report.uncounted, 'group')} not counted", "dim"))
        if report.uncompared:
            skipped = f"the unique indexes of {count_text(report.uncompared, 'group')} were not checked"
            notes.append(styled(f"{name}: {skipped}: a partition did not answer", "yellow"))
        if report.replicas_uncompared:
            skipped = f"{count_text(report.replicas_uncompared, 'replica')} not fully compared"
            notes.append(styled(f"{name}: {skipped}: replicas lag or are unavailable", "yellow"))
    return stacked(table, *notes)


def damage_place(damage: Damage) -> str:
    if damage.is_node_record:
        return "the node itself"
    return f"partition {damage.partition}" if damage.HasField("partition") else "the system group"
