"""`scrub`: reads all stored data of one or more nodes and reports what is damaged."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Annotated

import typer

from ...errors import InDoubt, RingholdError
from ..errors import CommandFailed, ExitCode, error_message, exit_code_of, print_error
from ..options import ClientOptions, examples, with_client_options

if TYPE_CHECKING:
    from ...proto.ringhold.v1.cluster_pb2 import Damage, ScrubProgress, UnhealthyReplica


@dataclass(slots=True)
class ScrubReport:
    """The result of scrubbing a node. `error` is set if the scrub was rejected or did not complete."""

    node: str
    records: int = 0
    bytes: int = 0
    seconds: float = 0.0
    uncounted: int = 0
    damage: "list[Damage]" = field(default_factory=list)
    unhealthy: "Sequence[UnhealthyReplica]" = ()
    error: RingholdError | None = None

    def update(self, message: "ScrubProgress") -> None:
        self.node, self.uncounted = message.node, message.groups_uncounted
        self.records, self.bytes, self.seconds = message.records, message.bytes, message.seconds
        self.damage += message.damage
        self.unhealthy = list(message.unhealthy)


app = typer.Typer()


@app.command(
    "scrub",
    rich_help_panel="Cluster",
    epilog=examples("ringhold scrub --all", "ringhold scrub --node node-2 --rate 10000000"),
)
@with_client_options
def scrub_nodes(
    options: ClientOptions,
    node: Annotated[
        str | None,
        typer.Option("--node", metavar="NAME", help="Node to scrub. Default: the first endpoint."),
    ] = None,
    all_nodes: Annotated[bool, typer.Option("--all", help="Scrub all nodes, one after another.")] = False,
    rate: Annotated[
        int,
        typer.Option("--rate", metavar="BYTES", min=0, help="Maximum bytes to read per second. 0: unlimited."),
    ] = 0,
) -> None:
    """Read all stored data and repair what is damaged.

    Damaged data is repaired in place or rebuilt from other replicas. The exit code is 1 if damage was found. Ctrl-C
    stops the scrub.
    """
    from ..views.scrub import scrub_view

    if node and all_nodes:
        raise CommandFailed("--node and --all can't be combined", ExitCode.USAGE)
    reports = [scrub_node(options, address, name, rate) for address, name in scrub_targets(options, node, all_nodes)]
    answered = [report for report in reports if report.error is None]
    if answered:
        options.show(scrub_view(answered))
    codes = [print_scrub_error(report.node, report.error) for report in reports if report.error is not None]
    if any(report.damage for report in answered):
        codes.append(ExitCode.FAILURE)
    if codes:
        raise typer.Exit(codes[0])


def scrub_targets(options: ClientOptions, node: str | None, all_nodes: bool) -> list[tuple[str, str]]:
    """Address and name of each node to scrub. The name is empty if only the address is known. Raises CommandFailed."""
    with options.connect() as client:
        if node is None and not all_nodes:
            return [(options.connection().endpoints.split(",", maxsplit=1)[0].strip(), "")]
        known = [each for each in client.admin.topology().nodes if each.state != "REMOVED"]
    named = [(each.grpc_address, each.name) for each in known if all_nodes or each.name == node]
    if not named:
        names = ", ".join(each.name for each in known)
        raise CommandFailed(f"no node is named {node}; the nodes are {names}", ExitCode.USAGE)
    return named


def scrub_node(options: ClientOptions, address: str, name: str, rate: int) -> ScrubReport:
    """Scrub a node and return the report, which contains the error if the scrub failed."""
    import grpc

    from ...channels import open_channel
    from ...client._core.access import credentials
    from ...client._core.config import ClientConfig
    from ...client._transport.channels import channel_options
    from ...client._transport.tls import ClientTls
    from ...proto.ringhold.v1.cluster_pb2 import ScrubRequest
    from ...proto.ringhold.v1.cluster_pb2_grpc import ClusterStub
    from ...status import from_rpc_error
    from ..progress import scrub_progress

    settings = options.connection()
    report, tls = ScrubReport(name or address), ClientTls.load(settings.tls or False)
    with (
        open_channel(address, channel_options(ClientConfig()), tls=tls.channel if tls else None) as channel,
        scrub_progress(report.node) as show_progress,
    ):
        try:
            request, metadata = ScrubRequest(node=name, bytes_per_s=rate), credentials(settings.read_token())
            for message in ClusterStub(channel).Scrub(request, metadata=metadata):
                report.update(message)
                show_progress(message)
        except grpc.RpcError as error:
            report.error = from_rpc_error(error)
    return report


def print_scrub_error(node: str, error: RingholdError) -> ExitCode:
    """Print why the scrub of a node failed. Returns the exit code for it."""
    if isinstance(error, InDoubt):
        print_error(f"{node}: the connection was lost during the scrub: {error.message}")
        return ExitCode.UNAVAILABLE
    print_error(f"{node}: {error_message(error)}")
    return exit_code_of(error)
