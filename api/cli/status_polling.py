"""Polls the status of the cluster until it is settled or a node is removed."""

import sys
import time
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING

from ...core.wire.old_clusters import check_level
from ..errors import RingholdError, Unavailable
from ..views.cluster import status_table, status_view
from ..views.errors import CommandFailed, ExitCode, error_message, exit_code_of, print_note
from ..views.moves import blocking_events, events_between, stall_events
from ..views.output import OutputFormat, console, json_line, tab_separated, write_stdout

if TYPE_CHECKING:
    from ..client import Client, ClusterStatus

POLL_INTERVAL_S = 1.0
"""Pause between two status requests. Each request reaches every node."""

OUTAGE_SHARE = 0.1
OUTAGE_S_MAX = 300.0
"""Polling outlasts an outage of this share of the time that it has run, up to this many seconds. So a wait of hours
does not end with one lost request, and a wrong address fails at once."""


def watch(client: "Client", form: OutputFormat, wide: bool = False) -> None:
    """Show the cluster until it is settled: on a terminal as a live table, otherwise as one line per event."""
    if form is OutputFormat.TABLE and (screen := console()).is_terminal:
        from rich.live import Live

        with Live(console=screen, auto_refresh=False) as live:
            for status in statuses_until_settled(client):
                live.update(status_table(status, wide, frame=lambda table: table), refresh=True)
        return
    before: ClusterStatus | None = None
    for status in statuses_until_settled(client):
        news = list(events_between(before, status))
        match form:
            case OutputFormat.JSON if news:
                write_stdout(json_line(status_view(status).json()))
            case OutputFormat.PLAIN:
                write_stdout(tab_separated(each.fields for each in news))
            case OutputFormat.TABLE:
                write_stdout(tab_separated([each.sentence] for each in news))
        sys.stdout.flush()  # the reader of a pipe gets each event immediately
        before = status


def statuses_until_settled(client: "Client") -> "Iterator[ClusterStatus]":
    for status in poll_status(client):
        check_level(status.feature_level)
        yield status
        if status.is_settled:
            return


def poll_status(client: "Client") -> "Iterator[ClusterStatus]":
    began_at = answered_at = time.monotonic()
    while True:
        try:
            status = client.admin.status()
        except Unavailable:
            if time.monotonic() - answered_at >= min(OUTAGE_S_MAX, OUTAGE_SHARE * (answered_at - began_at)):
                raise
        else:
            answered_at = time.monotonic()
            yield status
        time.sleep(POLL_INTERVAL_S)


def wait_until_removed(client: "Client", name: str, epoch: int) -> None:
    """Wait until a node is removed. Its decommission is part of the topology since `epoch`. Raises CommandFailed."""
    from .progress import decommission_progress

    continues = f"the decommission of {name} continues (see `ringhold status`)"
    try:
        with decommission_progress(name) as report:
            follow_removal(poll_status(client), name, epoch, report)
    except KeyboardInterrupt:
        message = f"stopped waiting; {continues}. To cancel it, run `ringhold node recommission {name}`"
        raise CommandFailed(message, ExitCode.INTERRUPTED) from None
    except RingholdError as error:
        raise CommandFailed(f"stopped waiting: {error_message(error)}; {continues}", exit_code_of(error)) from error


def follow_removal(
    statuses: "Iterable[ClusterStatus]", name: str, epoch: int, report: "Callable[[ClusterStatus], None]"
) -> None:
    """Return when the node is removed. Calls `report` for each status before. Raises CommandFailed if it stays."""
    node_id: str | None = None
    before: ClusterStatus | None = None
    for status in statuses:
        if status.epoch < epoch:
            continue  # from a node that does not know the change yet
        nodes = [each.node for each in status.nodes if each.node.state != "REMOVED"]
        node = next((each for each in nodes if each.id == node_id or (node_id is None and each.name == name)), None)
        if node is None:
            return
        if node.state != "LEAVING":
            raise CommandFailed(f"the decommission of {name} was cancelled")
        node_id = node.id  # another node may get the name as soon as this one is removed
        for event in (*blocking_events(before, status), *stall_events(before, status)):
            print_note(event.sentence)
        before = status
        report(status)
