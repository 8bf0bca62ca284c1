"""`doctor`: checks a machine before a node starts on it, or a running cluster."""

import typer

from ringhold.api.cli.declarations import Commands
from ringhold.api.cli.options import ClientOptions, Output
from ringhold.api.views.errors import check_nodes_run_here
from ringhold.api.views.output import OutputFormat

from ..setting_flags import CommandWithSettings, ConfigFile, given_flags

app = Commands("Nodes")
doctor = app.group(
    "doctor",
    "Check ports, disks, versions and certificates.",
    "ringhold doctor cluster",
    "ringhold doctor node --config /etc/ringhold.toml",
)


@doctor.subcommand(
    "node",
    "ringhold doctor node --config /etc/ringhold.toml",
    "ringhold doctor node --data-dir d -o json",
    cls=CommandWithSettings,
)
def check_node(context: typer.Context, config: ConfigFile = None, output: Output = OutputFormat.TABLE) -> None:
    """Check whether a node can start on this machine.

    Takes the same options, environment variables and file as `serve`. Run it as the same user, or as root, who checks
    the files as the owner of the data directory. It sends a request to each seed, has one of them call back, and leaves
    nothing on the disk. The exit code is 0 if all is well, 1 for warnings, and 2 for failures.

    A node that is already running on the data directory is a failure. Only its seeds are then checked, if it has not
    joined a cluster yet. Use `doctor cluster` for a running node.
    """
    check_nodes_run_here()
    from ..doctor.findings import report
    from ..doctor.machine import machine_findings

    raise typer.Exit(report(output, list(machine_findings(given_flags(context), config))))


@doctor.subcommand("cluster", "ringhold doctor cluster", "ringhold doctor cluster --endpoints 10.0.0.1:50051 -o json")
def check_cluster(options: ClientOptions) -> None:
    """Check all nodes of a running cluster.

    It connects only to the endpoints and to the addresses in the topology. The exit code is 0 if all is well, 1 for
    warnings, and 2 for failures.
    """
    from ..doctor.cluster import cluster_findings
    from ..doctor.findings import report

    raise typer.Exit(report(options.output, list(cluster_findings(options))))
