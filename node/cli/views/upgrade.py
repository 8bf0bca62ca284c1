"""Formats what `upgrade` does to data directories."""

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Literal, TypeAlias

from rich.console import RenderableType

from ....api.cli.output import OutputView, borderless_table, field_table, size_text, stacked, styled, tab_separated

UpgradeAction: TypeAlias = Literal["upgrade", "complete", "revert", "delete-old", "none"]

ANNOUNCEMENTS: dict[UpgradeAction, str] = {
    "upgrade": "The upgrade writes new files, verifies them, and moves the old ones to format-1 in each directory.",
    "complete": "An upgrade was interrupted. Its new files are complete, and only have to be put in place.",
    "revert": "The revert restores the data as it was before the upgrade. ALL LATER WRITES ARE LOST.",
    "delete-old": "The old data is deleted. After that, the upgrade can't be reverted.",
    "none": "There is nothing to do.",
}
RESULTS: dict[UpgradeAction, str] = {
    "upgrade": "Upgraded. Start the nodes. When you no longer need the old data, run this command with --delete-old.",
    "complete": "Upgraded. Start the nodes. When you no longer need the old data, run this command with --delete-old.",
    "revert": "Reverted. Revert the directories of all nodes before you start the earlier release.",
    "delete-old": "The old data is deleted.",
    "none": "Nothing was changed.",
}


@dataclass(frozen=True, slots=True)
class DirectorySummary:
    """`partitions` and `needed_bytes` describe the new files. They are None unless these are being written."""

    path: str
    node: str
    engine: str
    old_bytes: int
    partitions: int | None = None
    needed_bytes: int | None = None


@dataclass(frozen=True, slots=True)
class RecordSummary:
    """`moved_records` get another partition by their hash tag. `unapplied_writes` are taken from the logs."""

    partitions: int
    records: int
    index_entries: int
    moved_records: int
    unapplied_writes: int


@dataclass(frozen=True, slots=True)
class UpgradeSummary:
    action: UpgradeAction
    cluster: str
    directories: Sequence[DirectorySummary]
    content: RecordSummary | None = None
    warnings: Sequence[str] = ()


def announcement(summary: UpgradeSummary) -> RenderableType:
    """What the command is about to do."""
    figures = ["old data", "partitions", "space needed"] if summary.content else ["old data"]
    table = borderless_table("directory", "node", "engine", figures=figures)
    for each in summary.directories:
        new = () if each.needed_bytes is None else (str(each.partitions), size_text(each.needed_bytes))
        table.add_row(*map(styled, (each.path, each.node, each.engine, size_text(each.old_bytes), *new)))
    content = asdict(summary.content) if summary.content else {}
    fields = [("cluster", summary.cluster), *((name.replace("_", " "), f"{n:,}") for name, n in content.items())]
    warnings = [styled(f"warning: {warning}", "yellow") for warning in summary.warnings]
    return stacked(field_table(fields), "", table, "", *warnings, styled(ANNOUNCEMENTS[summary.action]))


def upgrade_view(summary: UpgradeSummary, *, changed: bool) -> OutputView:
    """The result. In a table it is one line, which follows the announcement."""
    action = summary.action if changed else "none"
    return OutputView(
        table=lambda: styled(RESULTS[action]),
        json=lambda: {**asdict(summary), "changed": changed},
        plain=lambda: tab_separated((each.path, each.node, action) for each in summary.directories),
    )
