"""`status`, `health`, `ring` and `explain`: commands that show the cluster and where keys are stored."""

import time
from typing import TYPE_CHECKING, Annotated

import typer

from ringhold.core.wire.old_clusters import CLUSTER_LEVEL_MIN, check_level, level_too_low

from ...errors import AccessDenied, InvalidRequest, Reason, RingholdError, Unsupported
from ...views.cluster import explanation_view, ring_view, status_view
from ...views.errors import UsageError, error_message, print_note
from ...views.health import health_view, unknown_health_view
from ..declarations import Commands, argument, option
from ..endpoints import UnusableEndpoints
from ..options import ClientOptions, as_bytes
from ..parsers import seconds_parser
from ..status_polling import watch as watch_cluster

if TYPE_CHECKING:
    from ...client import ClusterStatus

HEALTH_EXIT_CODES = {"HEALTHY": 0, "DEGRADED": 1, "NOT_SERVING": 2}
HEALTH_POLL_INTERVAL_S = 0.5
"""Pause between two status requests of `health --wait`. Each request reaches every node."""

app = Commands("Cluster")


@app.subcommand("health", "ringhold health", "ringhold health -o json", "ringhold health --wait 60")
def show_health(
    options: ClientOptions,
    wait: Annotated[
        float, option("--wait TIME", "Wait up to this long for the cluster to be healthy.", parser=seconds_parser(0))
    ] = 0.0,
) -> None:
    """Check whether the cluster is healthy.

    Prints the health and its reasons on one line. Exit code 0 (`HEALTHY`) means that every partition has a leader and
    the configured number of working replicas, which vote, have a working disk and have caught up. A single server
    without seeds needs only its own. This includes running moves and the reasons `MOVE_BLOCKED`, `NODE_VACATED`,
    `INDEX_FAILED`, `SINGLE_COPY` and `CLOCK_SKEW`.

    Exit code 1 (`DEGRADED`) means that all keys can be read and written, but the cluster tolerates fewer failures than
    configured, a restore is unfinished, or a table of outcomes is so full that writes may fail.

    Exit code 2 (`NOT_SERVING`) means that some keys are unavailable (`NO_LEADER`, `NO_HEALTHY_REPLICA`, `DISK_FULL` if
    partitions refuse writes, or `RULES_OUTDATED` on all nodes), or that no node responds, in which case the error's
    reason is shown. An invalid command line also exits with 2, but prints nothing to stdout.

    If the command can't ask the cluster, for example because its token or its TLS options are wrong, it reports that
    error and exits with 2 at once, even with `--wait`, unless the node may have missed a change of users.

    Each check can take up to `--timeout`, so the last one may end after the time that `--wait` gives.
    """
    end = time.monotonic() + wait
    while True:
        try:
            with options.connect() as client:
                status = client.admin.status()
            check_level(status.feature_level)  # old nodes call a cluster healthy while replicas lag
        except InvalidRequest:
            raise
        except RingholdError as error:
            status = outage_status(error)
            if is_permanent(error, options):
                options.show(unknown_health_view(status))
                raise typer.Exit(HEALTH_EXIT_CODES[status.health]) from error
        if status.health not in ("DEGRADED", "NOT_SERVING") or time.monotonic() >= end:
            break
        time.sleep(HEALTH_POLL_INTERVAL_S)
    if status.health not in HEALTH_EXIT_CODES:
        raise UsageError(
            "the node that answered runs a later release, whose health this command does not know: upgrade the command"
        )
    options.show(health_view(status))
    raise typer.Exit(HEALTH_EXIT_CODES[status.health])


def outage_status(error: RingholdError) -> "ClusterStatus":
    """What `health` reports if no node has given it a status."""
    from ...client import ClusterStatus, HealthProblem

    problem = HealthProblem(error.reason, error_message(error))
    return ClusterStatus("", "", 0, (), (), health="NOT_SERVING", problems=(problem,))


def is_permanent(error: RingholdError, options: ClientOptions) -> bool:
    """Whether the status would fail in the same way however long the command waits."""
    if error.reason == Reason.NOT_LOCAL or "rules_outdated" in error.details:
        # The node has yet to learn of a user, a token or a role, which helps only if the command has credentials.
        settings = options.connection()
        return not (settings.token or settings.token_file or settings.tls_cert_file)
    return isinstance(error, AccessDenied | UnusableEndpoints | Unsupported)


@app.subcommand(
    "status",
    "ringhold status",
    "ringhold status --wide",
    "ringhold status --watch",
    "ringhold status --endpoints 10.0.0.1:50051,10.0.0.2:50051 -o json",
)
def show_status(
    options: ClientOptions,
    watch: Annotated[bool, option("--watch", "Poll once a second until the cluster is settled.")] = False,
    wide: Annotated[bool, option("--wide", "Also show addresses, engine and version.")] = False,
) -> None:
    """Show the cluster's health, its nodes and running moves.

    The cluster is settled when all replicas are in place and no node is joining or leaving; it can still be unhealthy.
    `keys` and `bytes` count only the partitions that a node leads. Counts under `transactions` are normal: every unique
    index value has a claim, and a decision stays open until its parts have finished.

    The `zone` column appears if nodes have zones, and `behind` if a node is catching up. It counts log entries.

    A move is `waiting`, `copying`, `removing` the old replica, or `unknown` if its leader does not respond. The table
    omits removed nodes and queued snapshot transfers, which `-o json` lists. `--watch` tolerates outages as `node
    decommission --wait` does.
    """
    with options.connect() as client:
        if watch:
            watch_cluster(client, options.output, wide)
        else:
            options.show(status_view(status := client.admin.status(), wide))
            if status.feature_level < CLUSTER_LEVEL_MIN:
                print_note(f"other commands fail: {level_too_low(status.feature_level).message}")


@app.subcommand("ring", "ringhold ring", "ringhold ring -o plain | cut -f2 | sort | uniq -c")
def show_ring(options: ClientOptions) -> None:
    """Show the leader and the replicas of each partition."""
    with options.connect() as client:
        options.show(ring_view(client.admin.topology()))


@app.subcommand("explain", "ringhold explain user:7")
def explain_key(options: ClientOptions, key: Annotated[str, argument("KEY", "The key. It need not exist.")]) -> None:
    """Show where a key is stored and why.

    The hash of the key determines its partition; the topology determines the nodes that store the partition. If the key
    exists, its version, size and index entries are shown, too.
    """
    with options.connect() as client:
        options.show(explanation_view(client.admin.explain(as_bytes(key))))
