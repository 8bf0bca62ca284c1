"""The actions of `ringhold upgrade` on data directories, with their announcements, confirmations and results."""

import asyncio
import secrets
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass, replace
from typing import Literal, TypeAlias

import typer
from rich.console import RenderableType
from rich.progress import TimeRemainingColumn

from ...api.cli.progress import progress_bar
from ...api.views.errors import CommandFailed, UsageError
from ...api.views.output import (
    OutputFormat,
    OutputView,
    borderless_table,
    console,
    field_table,
    show,
    size_text,
    stacked,
    styled,
    tab_separated,
)
from ..base.runtime.descriptors import limit_descriptors
from ..state.datadir.process_directories import further_members, process_directory
from ..upgrade.directories import (
    UpgradeDirectory,
    exchange_files,
    is_exchange_due,
    lock_for_exchange,
    restore_old_files,
)
from ..upgrade.old_nodes import open_old_cluster
from ..upgrade.planning import check_free_space, plan_upgrade
from ..upgrade.writing import verify_new_files, write_new_files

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
    """One data directory. `partitions` and `needed_bytes` describe the new files, and are None if none are written."""

    path: str
    node: str
    engine: str
    old_bytes: int
    partitions: int | None = None
    needed_bytes: int | None = None


@dataclass(frozen=True, slots=True)
class RecordSummary:
    """The data to convert. `moved_records` change partition by hash tag. `unapplied_writes` come from the logs."""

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


@dataclass(frozen=True, slots=True)
class UpgradeDialog:
    """Shows what will be done, asks for the confirmation, and shows the result."""

    output: OutputFormat
    dry_run: bool
    yes: bool

    def carry_out(self, summary: UpgradeSummary, change: Callable[[], None]) -> None:
        is_wanted = not self.dry_run and summary.action != "none"
        is_table = self.output is OutputFormat.TABLE
        if is_table or (is_wanted and not self.yes):
            console(stderr=not is_table).print(announcement(summary))
        if is_wanted and not self.yes:
            typer.echo(f"To continue, type the name of the cluster ({summary.cluster}): ", nl=False, err=True)
            answer = sys.stdin.readline()  # typer.prompt would write to stdout, too
            if not answer:
                typer.echo(err=True)
                raise UsageError("nothing was changed: to continue without a question, add --yes")
            if answer.strip() != summary.cluster:
                raise CommandFailed("nothing was changed: that is not the name of the cluster")
        if is_wanted:
            change()
        action = summary.action if is_wanted else "none"
        result = OutputView(
            table=lambda: styled(RESULTS[action]),
            json=lambda: {**asdict(summary), "changed": is_wanted},
            plain=lambda: tab_separated((each.path, each.node, action) for each in summary.directories),
        )
        show(self.output, result)


def upgrade_directories(directories: Sequence[UpgradeDirectory], dialog: UpgradeDialog) -> None:
    """Plan, write and verify new files, then *exchange* them for the old ones. A rerun completes the exchange."""
    if is_exchange_due(directories):
        action: UpgradeAction = "none" if all(directory.is_upgraded for directory in directories) else "complete"
        dialog.carry_out(summary_of(action, directories), lambda: exchange_files(directories))
        return

    def convert() -> None:
        with ExitStack() as on_failure:
            for directory in directories:
                directory.reset()
                on_failure.callback(directory.reset)
            with progress("writing") as update:
                asyncio.run(write_new_files(plan, directories, update))
            old_engines.close()
            with progress("verifying") as update:
                for done, directory in enumerate(directories, 1):
                    verify_new_files(plan, directory)
                    update(done / len(directories))
            on_failure.pop_all()
        lock_for_exchange(
            directories, [plan.identity_of(each.identity) for each in directories], plan.topology.cluster_id
        )
        exchange_files(directories)

    limit_descriptors()  # raises the limit: two engines of each node are open
    with ExitStack() as old_engines:
        with progress("reading") as update:
            plan = plan_upgrade(directories, open_old_cluster(directories, old_engines), secrets.token_hex(8), update)
        check_free_space(plan, directories)
        summary = summary_of("upgrade", directories)
        summaries = [
            replace(each, partitions=len(plan.groups_of(node_id)), needed_bytes=plan.needed_bytes(node_id))
            for each, node_id in zip(
                summary.directories, (directory.identity.node_id for directory in directories), strict=True
            )
        ]
        records = sum(total.keys for total in plan.totals.values())
        entries = sum(total.rows.rows for total in plan.totals.values()) - records
        content = RecordSummary(plan.topology.partitions, records, entries, plan.moved_records, plan.unapplied_writes)
        dialog.carry_out(replace(summary, directories=summaries, content=content, warnings=plan.warnings), convert)


def revert_directories(directories: Sequence[UpgradeDirectory], dialog: UpgradeDialog) -> None:
    for directory in directories:
        if not directory.is_unchanged and not directory.has_old_files:
            raise CommandFailed(f"{directory.path} has no old data to roll back to: {directory.old_files} is missing")
        if further := further_members(directory.path):
            paths = ", ".join(str(process_directory(directory.path, number)) for number in further)
            raise CommandFailed(f"the old data knows no further processes: first move {paths} elsewhere")
    is_clean = all(
        each.is_unchanged and not (each.old_files.exists() or each.new_files.exists()) for each in directories
    )
    dialog.carry_out(summary_of("none" if is_clean else "revert", directories), lambda: restore_old_files(directories))


def delete_old_files(directories: Sequence[UpgradeDirectory], dialog: UpgradeDialog) -> None:
    for directory in directories:
        if not directory.is_upgraded:
            raise CommandFailed(f"{directory.path} is not upgraded, so it still needs its old data")

    def delete() -> None:
        for directory in directories:
            directory.delete_old_files()

    is_clean = not any(directory.old_files.exists() or directory.new_files.exists() for directory in directories)
    dialog.carry_out(summary_of("none" if is_clean else "delete-old", directories), delete)


def summary_of(action: UpgradeAction, directories: Sequence[UpgradeDirectory]) -> UpgradeSummary:
    summaries = [
        DirectorySummary(str(each.path), each.identity.name, each.identity.engine, each.old_bytes)
        for each in directories
    ]
    return UpgradeSummary(action, directories[0].identity.cluster, summaries)


@contextmanager
def progress(activity: str) -> Iterator[Callable[[float], None]]:
    """A bar on a terminal. Yields the function that takes the fraction that is done."""
    with progress_bar(activity, TimeRemainingColumn()) as bar:
        task = bar.add_task(activity, total=1)
        yield lambda fraction: bar.update(task, completed=fraction)
