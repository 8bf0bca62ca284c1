"""`purge`: removes deleted values from the files of all nodes. See docs/operate/security.md#erase-a-customer."""

from typing import TYPE_CHECKING, Annotated

import typer

from ringhold.core.text.listing import count_text

from ...views.output import OutputView, styled, tab_separated
from ..declarations import Commands, option
from ..options import ClientOptions
from .records import confirm_or_fail

if TYPE_CHECKING:
    from ...client import PurgePlan

app = Commands("Cluster")


@app.subcommand("purge", "ringhold purge", "ringhold purge --dry-run", "ringhold purge --local ./data --yes")
def purge_files(
    options: ClientOptions,
    dry_run: Annotated[bool, option("--dry-run", "Only check the nodes, and show what watchers would lose.")] = False,
    yes: Annotated[bool, option("--yes -y", "Drop the change history without asking.")] = False,
) -> None:
    """Remove deleted values from the files of all nodes.

    When it succeeds, no file holds a key or a value that was deleted, overwritten or expired before it began. It drops
    the change history, and asks first if there is one. Backups and standbys keep their copies. Ctrl-C stops the purge.
    """
    from ..progress import purge_progress

    with options.connect() as client:
        plan = client.admin.plan_purge()
        if dry_run:
            options.show(purge_view(plan, f"would purge {count_text(plan.nodes, 'node')}. {loss_text(plan)}"))
            return
        if plan.history_changes and yes:
            typer.echo(loss_text(plan), err=True)
        elif plan.history_changes:
            confirm_or_fail(f"{loss_text(plan)} Purge?", "nothing was purged")
        with purge_progress() as report:
            plan = client.admin.purge(on_progress=report)
    options.show(purge_view(plan, f"purged {count_text(plan.nodes, 'node')}"))


def loss_text(plan: "PurgePlan") -> str:
    """Which watchers get `Compacted`."""
    if not plan.history_changes:
        return "There is no change history to drop."
    lagging = ", ".join(f"{count} on {node}" for node, count in sorted(plan.lagging_watchers.items()))
    connected = f", and so do connected ones that stay behind: {lagging}" if lagging else ". No connected one is behind"
    return (
        f"The purge drops {count_text(plan.history_changes, 'change')} from the history. Every watcher that is not "
        f"connected gets Compacted if it has missed one{connected}."
    )


def purge_view(plan: "PurgePlan", text: str) -> OutputView:
    lagging = dict(plan.lagging_watchers)
    return OutputView(
        table=lambda: styled(text),
        json=lambda: {"nodes": plan.nodes, "history_changes": plan.history_changes, "lagging_watchers": lagging},
        plain=lambda: tab_separated([[plan.nodes, plan.history_changes, sum(lagging.values())]]),
    )
