"""`scrub`: reads all stored data of one or more nodes and reports what is damaged."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated

import typer

from ringhold.core.wire.old_clusters import check_level

from ...errors import InDoubt
from ...views.errors import ExitCode, UsageError, error_message, exit_code_of, print_error
from ..declarations import Commands, option
from ..options import ClientOptions

if TYPE_CHECKING:
    from ..scrubbing import ScrubReport

app = Commands("Cluster")


@app.subcommand("scrub", "ringhold scrub --all", "ringhold scrub --node node-2 --rate 10000000")
def scrub_nodes(
    options: ClientOptions,
    node: Annotated[str | None, option("--node NAME", "Node to scrub. Default: the first endpoint.")] = None,
    all_nodes: Annotated[bool, option("--all", "Scrub all nodes, one after another.")] = False,
    rate: Annotated[int, option("--rate BYTES", "Maximum bytes to read per second. 0: unlimited.", min=0)] = 0,
    rebuild: Annotated[
        bool, option("--rebuild", "Rebuild the replicas of `--node` that differ, unless they are in the majority.")
    ] = False,
) -> None:
    """Check stored data, repair damage and compare replicas.

    Damaged data is repaired in place or rebuilt from other replicas. Differences between replicas are only reported.
    The exit code is 1 if either was found, and 4 if a node is unavailable or a comparison could not be made. Ctrl-C
    stops the scrub.
    """
    from ..scrubbing import scrub_node, scrub_view

    if node and all_nodes:
        raise UsageError("--node and --all can't be combined")
    if rebuild and not node:
        raise UsageError("--rebuild needs --node, with the name of the node whose records are wrong")
    targets = scrub_targets(options, node, all_nodes)
    reports = [scrub_node(options, address, name, rate, rebuild=rebuild) for address, name in targets]
    answered = [report for report in reports if report.error is None]
    if answered:
        options.show(scrub_view(answered))
    if codes := report_failures(reports, rebuild=rebuild):
        raise typer.Exit(codes[0])


def report_failures(reports: "Sequence[ScrubReport]", *, rebuild: bool) -> list[ExitCode]:
    """Print the errors, and return their exit codes in order of precedence."""
    codes = []
    for report in reports:
        if isinstance(report.error, InDoubt):
            print_error(f"{report.node}: the connection was lost during the scrub: {report.error.message}")
            codes.append(ExitCode.UNAVAILABLE)
        elif report.error is not None:
            print_error(f"{report.node}: {error_message(report.error)}")
            codes.append(exit_code_of(report.error))
        elif rebuild and report.replicas_uncompared:
            print_error(f"{report.node}: replicas that could not be compared with all others were not rebuilt")
            codes.append(ExitCode.UNAVAILABLE)
    if any(report.damage for report in reports):
        codes.append(ExitCode.FAILURE)
    incomplete = [each for each in reports if each.error is None and (each.replicas_uncompared or each.uncompared)]
    if incomplete and not rebuild:
        for report in incomplete:
            print_error(f"{report.node}: the scrub is incomplete; repeat it when `ringhold health` succeeds")
            codes.append(ExitCode.UNAVAILABLE)
    return codes


def scrub_targets(options: ClientOptions, node: str | None, all_nodes: bool) -> list[tuple[str, str]]:
    """Address and name of each node to scrub. The name is empty if only the address is known. Raises CommandFailed."""
    from ...client._blocking.sender import sender_of

    with options.connect() as client:
        known = [each for each in client.admin.topology().nodes if each.state != "REMOVED"]
        check_level(sender_of(client).core.routing.feature_level)  # the scrub itself does not go through the client
    if node is None and not all_nodes:
        return [(options.connection().endpoints.split(",", maxsplit=1)[0].strip(), "")]
    named = [(each.grpc_address, each.name) for each in known if all_nodes or each.name == node]
    if not named:
        names = ", ".join(each.name for each in known)
        raise UsageError(f"no node is named {node}; the nodes are {names}")
    return named
