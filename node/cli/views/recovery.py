"""Formats a recovery plan as a table."""

from rich.box import SIMPLE_HEAD
from rich.console import RenderableType
from rich.table import Table

from ....api.cli.output import stacked, styled
from ...quorum_recovery.plans import GroupVerdict, RecoveryPlan
from ...quorum_recovery.verdicts import describe_replicas, explain_verdict, summarize

STYLES = {
    GroupVerdict.INTACT: "green",
    GroupVerdict.UNCERTAIN: "yellow",
    GroupVerdict.LOST: "bold red",
    GroupVerdict.RESTARTED: "bold red",
}


def plan_table(plan: RecoveryPlan) -> RenderableType:
    """One row per group with the possible loss and the surviving copies, then a summary."""
    table = Table("group", "possible loss", "surviving copies", box=SIMPLE_HEAD)
    for group in plan.groups:
        copies = stacked(*map(styled, [*describe_replicas(plan, group)] or ["-"]))
        table.add_row(styled(group.name), styled(explain_verdict(plan, group), STYLES[group.verdict]), copies)
    return stacked(table, *map(styled, summarize(plan)))
