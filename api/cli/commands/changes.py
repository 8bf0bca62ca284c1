"""`node`, `cluster` and `plan`: commands that change the nodes and settings of the cluster, or plan such a change."""

from typing import TYPE_CHECKING, Annotated

import typer

from ringhold.core.text.durations import parse_duration
from ringhold.core.text.escaping import escaped
from ringhold.core.wire.old_clusters import CLUSTER_LEVEL_MIN, check_level

from ...errors import InvalidRequest
from ...views.changes import change_view, history_change_view, plan_view, upgrade_view
from ...views.cluster import SETTINGS, settings_view
from ...views.errors import UsageError
from ...views.output import OutputFormat
from ..declarations import Commands, argument, option
from ..options import ClientOptions
from ..status_polling import wait_until_removed
from .usage import parse_size

if TYPE_CHECKING:
    from ...client import ClusterOperation

Name = Annotated[str, argument("NAME", "The name of the node.")]

app = Commands("Cluster")
node = app.group(
    "node",
    "Decommission, remove or cordon nodes, or mark maintenance.",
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

    The node keeps serving until its last replica has moved. Then it leaves the cluster, and its process exits. The
    command is rejected if fewer nodes than the replication factor would remain: first add a node, or lower the factor.

    `--wait` has no time limit, reports on stderr when moves wait for disk space, and exits with 1 if the decommission
    is cancelled. It tolerates an outage of a tenth of the time it has waited, up to five minutes.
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

    This is possible until the node is removed, and gives the node its replicas back. It also returns replicas
    immediately to a vacated node that is running again.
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

    Its replicas are rebuilt on other nodes. The command is rejected until the other nodes agree that it is dead, and
    while one of its partitions has no running majority without it. It cancels the decommission of another node if too
    few would remain.
    """
    from ringhold.core.wire.changes import check_node_name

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


@node.subcommand(
    "maintenance",
    "ringhold node maintenance node-3",
    "ringhold node maintenance node-3 --end",
    "ringhold node maintenance --host machine-2",
)
def mark_maintenance(
    options: ClientOptions,
    name: Annotated[str | None, argument("NAME", "The name of the node.")] = None,
    *,
    host: Annotated[str | None, option("--host HOST", "All nodes of this host, instead of one node.")] = None,
    end: Annotated[bool, option("--end", "End the maintenance.")] = False,
) -> None:
    """Keep the replicas of a node in place while it is down.

    A node in maintenance is not vacated, however long it is dead. After `--end`, the `heal_after_s` timer restarts.
    """
    if (name is None) == (host is None):
        raise UsageError("give either the name of a node or --host")
    with options.connect() as client:
        change = client.admin.set_maintenance(name, host=host, on=not end)
    subject = name if host is None else f"the host {host}"
    options.show(change_view(f"{subject} is {'no longer ' if end else ''}in maintenance", change))


@cluster.subcommand(
    "set",
    "ringhold cluster set rf=5",
    "ringhold cluster set heal_after_s=600",
    "ringhold cluster set heal_after_s=off",
    "ringhold cluster set history_s=24h history_bytes=1GiB",
)
def set_settings(
    options: ClientOptions,
    settings: Annotated[list[str], argument("NAME=VALUE", "`rf`, `heal_after_s`, `history_s` or `history_bytes`.")],
) -> None:
    """Change cluster-wide settings.

    `rf` is the replication factor: the number of replicas of each partition, from 1 to 9. `heal_after_s` is how long a
    node must be dead before its replicas are rebuilt elsewhere, from 1 second to 30 days. Give seconds, a duration such
    as 30m, or `off`.

    `history_s` is how long a partition records its changes after its last watcher, from 1 minute to 30 days; the
    default is 55m. `history_bytes` is the size of the changes that each partition keeps, from 1MiB to 1TiB; the default
    is 16MiB. A watch can resume only within both.

    Like the `node` commands, this returns once the change is committed, and replicas move afterwards. All these changes
    are safe to repeat if their outcome is unknown.
    """
    from ...client import SetHistory

    operations = [setting_operation(setting) for setting in settings]
    view = history_change_view if all(isinstance(each, SetHistory) for each in operations) else change_view
    with options.connect() as client:
        options.show(view(f"set {' '.join(settings)}", client.admin.change(*operations)))


def setting_operation(setting: str) -> "ClusterOperation":
    """The operation for NAME=VALUE. Raises UsageError."""
    from ...client import SetHealAfter, SetHistory, SetReplicationFactor

    name, equals, value = setting.partition("=")
    if not equals:
        raise UsageError(f"{setting!r} is not of the form NAME=VALUE, such as rf=5")
    check_setting(name)
    is_number = value.isascii() and value.isdecimal() and len(value) < 10
    if name == "rf":
        if not is_number:
            raise UsageError(f"{setting}: the replication factor must be a whole number, such as rf=5")
        return SetReplicationFactor(int(value))
    if name == "history_bytes":
        return SetHistory(bytes_max=parse_size(value))
    if name == "history_s":
        try:
            return SetHistory(duration=int(value) if is_number else parse_duration(value))
        except InvalidRequest:
            raise UsageError(f"{setting}: give seconds, or a time such as 24h") from None
    if value == "off":
        return SetHealAfter(None)
    if is_number:  # 0 is what `cluster get` prints for off
        return SetHealAfter(int(value) or None)
    try:
        return SetHealAfter(parse_duration(value))
    except InvalidRequest:
        raise UsageError(f"{setting}: give seconds, a time such as 30m, or off") from None


def check_setting(name: str) -> None:
    if name not in SETTINGS:
        raise UsageError(f"unknown setting {name!r}; known settings: {', '.join(SETTINGS)}")


@cluster.subcommand("get", "ringhold cluster get", "ringhold cluster get heal_after_s -o plain | cut -f2")
def get_settings(
    options: ClientOptions, name: Annotated[str | None, argument("NAME", "Show only this setting.")] = None
) -> None:
    """Show cluster-wide settings.

    Shows the configured value and the effective one, which may be lower while nodes are missing. Without a name,
    the plain output has only `rf`.
    """
    if name is not None:
        check_setting(name)
    with options.connect() as client:
        options.show(settings_view(client.admin.status(), name))


@cluster.subcommand("upgrade", "ringhold cluster upgrade --dry-run", "ringhold cluster upgrade")
def upgrade_cluster(
    options: ClientOptions,
    dry_run: Annotated[bool, option("--dry-run", "Only check whether the level can be raised.")] = False,
) -> None:
    """Enable the features of a new release, after all nodes were restarted with it.

    Raises the cluster's feature level to the highest that all nodes support. After that, you can no longer roll back to
    the previous release. The command is rejected while any node is unreachable.
    """
    from ...client import RaiseFeatureLevel

    with options.connect() as client:
        status = client.admin.status()
        if any(each.reachable and each.feature_level_max < CLUSTER_LEVEL_MIN for each in status.nodes):
            check_level(status.feature_level)  # no raise would reach the minimum
        change = client.admin.change(RaiseFeatureLevel(), dry_run=dry_run)
    options.show(upgrade_view(status.feature_level, change, is_dry_run=dry_run))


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
    from ...client import AddNodes, DecommissionNode, RemoveNode, SetReplicationFactor

    operations: list[ClusterOperation] = [] if add is None else [AddNodes(add)]
    operations += map(RemoveNode, remove or ())
    operations += map(DecommissionNode, decommission or ())
    operations += [] if rf is None else [SetReplicationFactor(rf)]
    if not operations:
        raise UsageError("give at least one of --add, --remove, --decommission and --rf")
    with options.connect() as client:
        options.show(plan_view(client.admin.change(*operations, dry_run=True)))
