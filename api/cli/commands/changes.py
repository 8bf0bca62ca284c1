"""`node`, `cluster` and `plan`: commands that change the nodes and settings of the cluster, or plan such a change."""

from typing import Annotated

import typer

from ..._internal.escaping import escaped
from ...errors import Reason, RingholdError, error_for
from ..declarations import Commands, argument, option
from ..errors import UsageError
from ..options import ClientOptions
from ..output import OutputFormat
from ..status_polling import wait_until_removed
from ..views.changes import change_view, plan_view, upgrade_view
from ..views.cluster import settings_view

Name = Annotated[str, argument("NAME", "The name of the node.")]

app = Commands("Cluster")
node = app.group(
    "node",
    "Decommission, remove or cordon nodes.",
    "ringhold node decommission node-3 --wait",
    "ringhold node cordon node-2",
)
cluster = app.group(
    "cluster",
    "Show or change cluster-wide settings, or complete an upgrade.",
    "ringhold cluster get",
    "ringhold cluster set rf=5",
)


@node.subcommand("decommission", "ringhold node decommission node-3", "ringhold node decommission node-3 --wait")
def decommission_node(
    options: ClientOptions,
    name: Name,
    wait: Annotated[bool, option("--wait", "Wait until the node is removed. Ctrl-C only stops waiting.")] = False,
) -> None:
    """Move all replicas away from a node, then remove it.

    The node keeps serving until its last replica has moved. Then it leaves the cluster, and its process exits.
    """
    with options.connect() as client:
        change = client.admin.decommission(name)
        options.show(change_view(f"{name} is being decommissioned", change))
        if not wait:
            return
        wait_until_removed(client, name, change.epoch)
    if options.output is OutputFormat.TABLE:
        typer.echo(f"{escaped(name)} is decommissioned")


@node.subcommand("recommission", "ringhold node recommission node-3")
def recommission_node(options: ClientOptions, name: Name) -> None:
    """Cancel the decommission of a node.

    Possible until the node is removed. The node gets its replicas back.
    """
    with options.connect() as client:
        options.show(change_view(f"{name} recommissioned", client.admin.recommission(name)))


@node.subcommand("remove", "ringhold node remove node-3 --force")
def remove_node(
    options: ClientOptions,
    name: Name,
    force: Annotated[bool, option("--force", "Confirm that the node will never come back.")] = False,
) -> None:
    """Remove a dead node that will never come back.

    Its replicas are rebuilt on other nodes. Rejected while the node is alive, and if a partition needs it for a
    majority.
    """
    from ..._internal.wire.changes import check_node_name

    check_node_name(name)
    if not force:
        raise UsageError(
            f"this removes {name} permanently, and data that only {name} has is lost. If the node can still run, use "
            f"`ringhold node decommission {name}` instead. If it will never come back, add --force"
        )
    with options.connect() as client:
        options.show(change_view(f"{name} removed", client.admin.remove_node(name)))


@node.subcommand("cordon", "ringhold node cordon node-3")
def cordon_node(options: ClientOptions, name: Name) -> None:
    """Stop placing new replicas on a node.

    The node keeps the replicas that it has.
    """
    with options.connect() as client:
        options.show(change_view(f"{name} cordoned", client.admin.cordon(name)))


@node.subcommand("uncordon", "ringhold node uncordon node-3")
def uncordon_node(options: ClientOptions, name: Name) -> None:
    """Allow new replicas on a cordoned node again."""
    with options.connect() as client:
        options.show(change_view(f"{name} uncordoned", client.admin.uncordon(name)))


@cluster.subcommand("set", "ringhold cluster set rf=5")
def set_settings(
    options: ClientOptions,
    settings: Annotated[list[str], argument("NAME=VALUE", "`rf=N` sets the replication factor.")],
) -> None:
    """Change cluster-wide settings.

    `rf` is the replication factor: the number of replicas of each partition, from 1 to 9.
    """
    from ...client import SetReplicationFactor

    operations = []
    for setting in settings:
        name, equals, value = setting.partition("=")
        if not equals:
            raise UsageError(f"{setting!r} is not of the form NAME=VALUE, such as rf=5")
        if name != "rf":
            raise UsageError(f"unknown setting {name!r}; known settings: rf")
        if not (value.isascii() and value.isdecimal() and len(value) < 10):
            raise UsageError(f"{setting}: the replication factor must be a whole number, such as rf=5")
        operations.append(SetReplicationFactor(int(value)))
    with options.connect() as client:
        options.show(change_view(f"set {' '.join(settings)}", client.admin.change(*operations)))


@cluster.subcommand("get", "ringhold cluster get", "ringhold cluster get -o plain | cut -f2")
def get_settings(options: ClientOptions) -> None:
    """Show cluster-wide settings.

    Shows the configured value and the effective one, which may be lower while nodes are missing.
    """
    with options.connect() as client:
        options.show(settings_view(client.admin.status()))


@cluster.subcommand("upgrade", "ringhold cluster upgrade --dry-run", "ringhold cluster upgrade")
def upgrade_cluster(
    options: ClientOptions,
    dry_run: Annotated[bool, option("--dry-run", "Only check whether the level can be raised.")] = False,
) -> None:
    """Enable the features of a new release, after all nodes were restarted with it.

    Raises the feature level of the cluster to the highest one that all nodes support. Until then a node can go back to
    the previous release; afterwards it can't. Rejected while a node does not answer.
    """
    from ...client import RaiseFeatureLevel

    with options.connect() as client:
        level = client.admin.status().feature_level or 1  # only the releases of level 1 don't report it
        try:
            change = client.admin.change(RaiseFeatureLevel(), dry_run=dry_run)
        except RingholdError as error:
            if error.reason not in (Reason.CHANGE_INVALID, Reason.FEATURE_NOT_ENABLED):
                raise
            # The request is valid, so the node that got it does not know the operation.
            refusal = "a node runs a release without feature level 2: restart all nodes with the new release first"
            raise error_for(Reason.CHANGE_REFUSED, refusal) from error
    options.show(upgrade_view(level, change, is_dry_run=dry_run))


@app.subcommand(
    "plan", "ringhold plan --add 2", "ringhold plan --decommission node-1 --add 1", "ringhold plan --rf 5 -o json"
)
def show_plan(
    options: ClientOptions,
    *,
    add: Annotated[int | None, option("--add N", "Add N nodes, each on its own host.")] = None,
    remove: Annotated[list[str] | None, option("--remove NAME", "Remove this dead node. Repeatable.")] = None,
    decommission: Annotated[
        list[str] | None, option("--decommission NAME", "Decommission this node. Repeatable.")
    ] = None,
    rf: Annotated[int | None, option("--rf N", "Set the replication factor.")] = None,
) -> None:
    """Show what a change would move, without making it.

    Shows the moves, the bytes to copy, the estimated time, and the load of each node before and after. Options can be
    combined.
    """
    from ...client import AddNodes, ClusterOperation, DecommissionNode, RemoveNode, SetReplicationFactor

    operations: list[ClusterOperation] = [] if add is None else [AddNodes(add)]
    operations += map(RemoveNode, remove or ())
    operations += map(DecommissionNode, decommission or ())
    operations += [] if rf is None else [SetReplicationFactor(rf)]
    if not operations:
        raise UsageError("give at least one of --add, --remove, --decommission and --rf")
    with options.connect() as client:
        options.show(plan_view(client.admin.change(*operations, dry_run=True)))
