"""`top`: shows what the cluster is busy with."""

import time
from typing import TYPE_CHECKING, Annotated

from ...errors import TRANSIENT_ERRORS
from ...views.activity import activity_view
from ...views.errors import error_message
from ...views.output import OutputFormat, console, stacked, styled
from ..declarations import Commands, option
from ..options import ClientOptions
from ..parsers import seconds_parser

if TYPE_CHECKING:
    from ...client import Client

app = Commands("Cluster")


@app.subcommand("top", "ringhold top", "ringhold top --once --limit 50", "ringhold top -o json")
def show_top(
    options: ClientOptions,
    limit: Annotated[int, option("--limit N", "Show this many keys, callers and slow requests.", min=1, max=100)] = 5,
    interval: Annotated[
        float, option("--interval TIME", "Measure rates over this time.", parser=seconds_parser(0.1, 3_600))
    ] = 1.0,
    once: Annotated[bool, option("--once", "Print one table, even on a terminal.")] = False,
) -> None:
    """Show load, hot keys, heavy callers and slow requests.

    On a terminal the tables are refreshed until you press q. Otherwise they are printed once, after one interval.
    With fewer than 120 columns, long keys are truncated and only the longest stage of a slow request is shown.
    """
    with options.connect() as client:
        if not once and options.output is OutputFormat.TABLE and console().is_terminal:
            from ..keyboard import ending_on_q

            with ending_on_q():
                show_live(client, limit, interval)
            return
        before = client.admin.activity(limit=limit)
        time.sleep(interval)
        options.show(activity_view(before, client.admin.activity(limit=limit)))


def show_live(client: "Client", limit: int, interval_s: float) -> None:
    """Refresh the tables until interrupted. An outage does not end this, because that is when an operator looks."""
    from rich.live import Live

    before = client.admin.activity(limit=limit)
    tables = activity_view(before, before).table()
    hint = styled("Press q to quit.", "dim")  # it comes first, because a low terminal loses the last lines
    with Live(stacked(hint, tables), console=console(), auto_refresh=False) as live:
        while True:
            time.sleep(interval_s)
            try:
                latest = client.admin.activity(limit=limit)
            except TRANSIENT_ERRORS as error:
                problem = styled(f"not current: {error_message(error)}", "bold red")
                live.update(stacked(hint, problem, tables), refresh=True)
                continue
            tables, before = activity_view(before, latest).table(), latest
            live.update(stacked(hint, tables), refresh=True)
