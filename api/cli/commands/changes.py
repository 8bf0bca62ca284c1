"""`node`, `cluster` and `plan`: commands that change the nodes and settings of the cluster, or plan such a change."""

from typing import TYPE_CHECKING, Annotated

import typer

from ...errors import InvalidRequest, Reason, error_for
from ...escaping import escaped
from ..errors import CommandFailed, ExitCode
from ..options import ClientOptions, examples, with_client_options
from ..output import OutputFormat
from ..parsers import CommandGroup, accept_shared_options

if TYPE_CHECKING:
    from ...client import ClusterOperation

Name = Annotated[str, typer.Argument(metavar="NAME", help="The name of the node.", show_default=False)]

node = typer.Typer(
    name="node",
    cls=CommandGroup,
    callback=accept_shared_options,
    help="Decommission, remove or cordon nodes.",
    epilog=examples("ringhold node decommission node-3 --wait", "ringhold node cordon node-2"),
    no_args_is_help=True,
)
cluster = typer.Typer(
    name="cluster",
    cls=CommandGroup,
    callback=accept_shared_options,
    help="Show or change cluster-wide settings, or complete an upgrade.",
    epilog=examples("ringhold cluster get", "ringhold cluster set rf=5"),
    no_args_is_help=True,
)
app = typer.Typer()
app.add_typer(node, rich_help_panel="Cluster")
app.add_typer(cluster, rich_help_panel="Cluster")


@node.command(
    "decommission", epilog=examples("ringhold node decommission node-3", "ringhold node decommission node-3 --wait")
)
@with_client_options
def decommission_node(
    options: ClientOptions,
    name: Name,
    wait: Annotated[
        bool, typer.Option("--wait", help="Wait until the node is removed. Ctrl-C only stops waiting.")
    ] = False,
) -> None:
    """Move all replicas away from a node, then remove it.

    The node keeps serving until its last replica has moved. Then it leaves the cluster, and its process exits.
    """
    from ..views.changes import change_view

    with options.connect() as client:
        change = client.admin.decommission(name)
        options.show(change_view(f"{name} is being decommissioned", change))
        if not wait:
            return
        from ..status_polling import wait_until_removed

        wait_until_removed(client, name, change.epoch)
    if options.output is OutputFormat.TABLE:
        typer.echo(f"{escaped(name)} is decommissioned")


@node.command("recommission", epilog=examples("ringhold node recommission node-3"))
@with_client_options
def recommission_node(options: ClientOptions, name: Name) -> None:
    """Cancel the decommission of a node.

    Possible until the node is removed. The node gets its replicas back.
    """
    from ...client import RecommissionNode

    apply_changes(options, f"{name} recommissioned", RecommissionNode(name))


@node.command("remove", epilog=examples("ringhold node remove node-3 --force"))
@with_client_options
def remove_node(
    options: ClientOptions,
    name: Name,
    force: Annotated[bool, typer.Option("--force", help="Confirm that the node will never come back.")] = False,
) -> None:
    """Remove a dead node that will never come back.

    Its replicas are rebuilt on other nodes. Rejected while the node is alive, and if a partition needs it for a
    majority.
    """
    from ...changes import check_node_name
    from ...client import RemoveNode

    check_node_name(name)
    if not force:
        raise CommandFailed(
            f"this removes {name} permanently, and data that only {name} has is lost. If the node can still run, use "
            f"`ringhold node decommission {name}` instead. If it will never come back, add --force",
            ExitCode.USAGE,
        )
    apply_changes(options, f"{name} removed", RemoveNode(name))


@node.command("cordon", epilog=examples("ringhold node cordon node-3"))
@with_client_options
def cordon_node(options: ClientOptions, name: Name) -> None:
    """Stop placing new replicas on a node.

    The node keeps the replicas that it has.
    """
    from ...client import CordonNode

    apply_changes(options, f"{name} cordoned", CordonNode(name))


@node.command("uncordon", epilog=examples("ringhold node uncordon node-3"))
@with_client_options
def uncordon_node(options: ClientOptions, name: Name) -> None:
    """Allow new replicas on a cordoned node again."""
    from ...client import UncordonNode

    apply_changes(options, f"{name} uncordoned", UncordonNode(name))


@cluster.command("set", epilog=examples("ringhold cluster set rf=5"))
@with_client_options
def set_settings(
    options: ClientOptions,
    settings: Annotated[
        list[str], typer.Argument(metavar="NAME=VALUE", help="`rf=N` sets the replication factor.", show_default=False)
    ],
) -> None:
    """Change cluster-wide settings.

    `rf` is the replication factor: the number of replicas of each partition, from 1 to 9.
    """
    apply_changes(options, f"set {' '.join(settings)}", *map(parse_setting, settings))


def parse_setting(setting: str) -> "ClusterOperation":
    """The change for a NAME=VALUE argument. Raises CommandFailed."""
    from ...client import SetReplicationFactor

    name, equals, value = setting.partition("=")
    if not equals:
        raise CommandFailed(f"{setting!r} is not of the form NAME=VALUE, such as rf=5", ExitCode.USAGE)
    if name != "rf":
        raise CommandFailed(f"unknown setting {name!r}; known settings: rf", ExitCode.USAGE)
    if not (value.isascii() and value.isdecimal() and len(value) < 10):
        raise CommandFailed(f"{setting}: the replication factor must be a whole number, such as rf=5", ExitCode.USAGE)
    return SetReplicationFactor(int(value))


def apply_changes(options: ClientOptions, what: str, *operations: "ClusterOperation") -> None:
    """Change the cluster and show the result. `what` says in words what was changed."""
    from ..views.changes import change_view

    with options.connect() as client:
        change = client.admin.change(*operations)
    options.show(change_view(what, change))


@cluster.command("get", epilog=examples("ringhold cluster get", "ringhold cluster get -o plain | cut -f2"))
@with_client_options
def get_settings(options: ClientOptions) -> None:
    """Show cluster-wide settings.

    Shows the configured value and the effective one, which may be lower while nodes are missing.
    """
    from ..views.cluster import settings_view

    with options.connect() as client:
        status = client.admin.status()
    options.show(settings_view(status))


@cluster.command("upgrade", epilog=examples("ringhold cluster upgrade --dry-run", "ringhold cluster upgrade"))
@with_client_options
def upgrade_cluster(
    options: ClientOptions,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only check whether the level can be raised.")] = False,
) -> None:
    """Enable the features of a new release, after all nodes were restarted with it.

    Raises the feature level of the cluster to the highest one that all nodes support. Until then a node can go back to
    the previous release; afterwards it can't. Rejected while a node does not answer.
    """
    from ...client import RaiseFeatureLevel
    from ..views.changes import upgrade_view

    with options.connect() as client:
        level = client.admin.status().feature_level or 1  # only the releases of level 1 don't report it
        try:
            change = client.admin.change(RaiseFeatureLevel(), dry_run=dry_run)
        except InvalidRequest as error:
            if error.reason != Reason.CHANGE_INVALID:
                raise
            # The request is valid, so the node that got it does not know the operation.
            refusal = "a node runs a release without feature level 2: restart all nodes with the new release first"
            raise error_for(Reason.CHANGE_REFUSED, refusal) from error
    options.show(upgrade_view(level, change, is_dry_run=dry_run))


@app.command(
    "plan",
    rich_help_panel="Cluster",
    epilog=examples(
        "ringhold plan --add 2", "ringhold plan --decommission node-1 --add 1", "ringhold plan --rf 5 -o json"
    ),
)
@with_client_options
def show_plan(
    options: ClientOptions,
    add: Annotated[int | None, typer.Option("--add", metavar="N", help="Add N nodes, each on its own host.")] = None,
    remove: Annotated[
        list[str] | None, typer.Option("--remove", metavar="NAME", help="Remove this dead node. Repeatable.")
    ] = None,
    decommission: Annotated[
        list[str] | None, typer.Option("--decommission", metavar="NAME", help="Decommission this node. Repeatable.")
    ] = None,
    rf: Annotated[int | None, typer.Option("--rf", metavar="N", help="Set the replication factor.")] = None,
) -> None:
    """Show what a change would move, without making it.

    Shows the moves, the bytes to copy, the estimated time, and the load of each node before and after. Options can be
    combined.
    """
    from ...client import AddNodes, DecommissionNode, RemoveNode, SetReplicationFactor
    from ..views.changes import plan_view

    operations: list[ClusterOperation] = [] if add is None else [AddNodes(add)]
    operations += map(RemoveNode, remove or ())
    operations += map(DecommissionNode, decommission or ())
    operations += [] if rf is None else [SetReplicationFactor(rf)]
    if not operations:
        raise CommandFailed("give at least one of --add, --remove, --decommission and --rf", ExitCode.USAGE)
    with options.connect() as client:
        plan = client.admin.change(*operations, dry_run=True)
    options.show(plan_view(plan))
