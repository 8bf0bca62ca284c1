"""`upgrade`: converts the data directories of a stopped cluster from storage format 1. See docs/upgrade-format-1.md."""

import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from ....api.cli.errors import CommandFailed, ExitCode, check_nodes_run_here
from ....api.cli.options import Output, examples
from ....api.cli.output import OutputFormat, console, show

if TYPE_CHECKING:
    from ...upgrade.folders import UpgradeFolder
    from ...upgrade.planning import UpgradePlan
    from ..views.upgrade import UpgradeAction, UpgradeSummary

app = typer.Typer()


@dataclass(frozen=True, slots=True)
class UpgradeDialog:
    """Shows what will be done, asks for the confirmation, and shows the result."""

    output: OutputFormat
    dry_run: bool
    yes: bool

    def carry_out(self, summary: "UpgradeSummary", change: Callable[[], None]) -> None:
        from ..views.upgrade import announcement, upgrade_view

        is_wanted = not self.dry_run and summary.action != "none"
        is_table = self.output is OutputFormat.TABLE
        if is_table or (is_wanted and not self.yes):
            console(stderr=not is_table).print(announcement(summary))
        if is_wanted:
            if not self.yes:
                confirm(summary.cluster)
            change()
        show(self.output, upgrade_view(summary, changed=is_wanted))


def confirm(cluster: str) -> None:
    typer.echo(f"To continue, type the name of the cluster ({cluster}): ", nl=False, err=True)
    answer = sys.stdin.readline()  # typer.prompt would write to stdout, too
    if not answer:
        typer.echo(err=True)
        raise CommandFailed("nothing was changed: to continue without a question, add --yes", ExitCode.USAGE)
    if answer.strip() != cluster:
        raise CommandFailed("nothing was changed: that is not the name of the cluster")


@app.command(
    "upgrade",
    rich_help_panel="Nodes",
    epilog=examples(
        "ringhold upgrade --dry-run /mnt/a /mnt/b /mnt/c",
        "ringhold upgrade ~/ringhold-data",
        "ringhold upgrade --delete-old /var/lib/ringhold",
    ),
)
def upgrade(
    directories: Annotated[
        list[Path],
        typer.Argument(metavar="DIR", help="The data directory of each node, or that of `ringhold dev`."),
    ],
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would be done.")] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Skip the confirmation.")] = False,
    revert: Annotated[
        bool, typer.Option("--revert", help="Go back to the old data. Writes since the upgrade are lost.")
    ] = False,
    delete_old: Annotated[bool, typer.Option("--delete-old", help="Delete the old data of an upgrade.")] = False,
    output: Output = OutputFormat.TABLE,
) -> None:
    """Convert a stopped cluster from storage format 1.

    Works offline: stop all nodes first, and give the directories of all of them. Every record keeps its version and its
    index entries. The old data stays in each directory until `--delete-old`. If the command is interrupted, run it
    again.

    Directories of later formats need no conversion.
    """
    check_nodes_run_here()
    if revert and delete_old:
        raise CommandFailed("give only one of --revert and --delete-old", ExitCode.USAGE)
    from ...storage.checksums import Damaged
    from ...storage.engine import EngineFailed
    from ...storage.folder_lock import FolderError
    from ...storage.opening import EngineUnavailable
    from ...upgrade.folders import UpgradeRefused, locked_folders

    run = revert_folders if revert else delete_old_files if delete_old else upgrade_folders
    try:
        with locked_folders(directories) as folders:
            run(folders, UpgradeDialog(output, dry_run, yes))
    except (UpgradeRefused, FolderError, EngineFailed, EngineUnavailable, Damaged) as error:
        raise CommandFailed(str(error)) from error
    except OSError as error:
        raise CommandFailed(f"can't use {error.filename or 'a data directory'}: {error.strerror}") from error


def upgrade_folders(folders: "Sequence[UpgradeFolder]", dialog: UpgradeDialog) -> None:
    import asyncio
    import secrets

    from ...runtime.descriptors import limit_descriptors
    from ...upgrade.folders import exchange_files, is_exchange_due, lock_for_exchange
    from ...upgrade.old_nodes import open_old_cluster
    from ...upgrade.planning import check_free_space, plan_upgrade
    from ...upgrade.writing import verify_new_files, write_new_files

    if is_exchange_due(folders):
        action: UpgradeAction = "none" if all(folder.is_upgraded for folder in folders) else "complete"
        dialog.carry_out(summary_of(action, folders), lambda: exchange_files(folders))
        return

    def convert() -> None:
        with ExitStack() as on_failure:
            for folder in folders:
                folder.reset()
                on_failure.callback(folder.reset)
            with progress("writing") as update:
                asyncio.run(write_new_files(plan, folders, update))
            old_engines.close()
            with progress("verifying") as update:
                for done, folder in enumerate(folders, 1):
                    verify_new_files(plan, folder)
                    update(done / len(folders))
            on_failure.pop_all()
        lock_for_exchange(folders, [plan.identity_of(each.identity) for each in folders], plan.topology.cluster_id)
        exchange_files(folders)

    limit_descriptors()  # raises the limit: two engines of each node are open
    with ExitStack() as old_engines:
        with progress("reading") as update:
            plan = plan_upgrade(folders, open_old_cluster(folders, old_engines), secrets.token_hex(8), update)
        check_free_space(plan, folders)
        dialog.carry_out(summary_of_plan(plan, folders), convert)


def revert_folders(folders: "Sequence[UpgradeFolder]", dialog: UpgradeDialog) -> None:
    from ...upgrade.folders import restore_old_files

    for folder in folders:
        if not folder.is_unchanged and not folder.has_old_files:
            raise CommandFailed(f"{folder.path} has no old data to go back to: {folder.old_files} is missing")
    is_clean = all(each.is_unchanged and not (each.old_files.exists() or each.new_files.exists()) for each in folders)
    dialog.carry_out(summary_of("none" if is_clean else "revert", folders), lambda: restore_old_files(folders))


def delete_old_files(folders: "Sequence[UpgradeFolder]", dialog: UpgradeDialog) -> None:
    for folder in folders:
        if not folder.is_upgraded:
            raise CommandFailed(f"{folder.path} is not upgraded, so it still needs its old data")

    def delete() -> None:
        for folder in folders:
            folder.delete_old_files()

    is_clean = not any(folder.old_files.exists() or folder.new_files.exists() for folder in folders)
    dialog.carry_out(summary_of("none" if is_clean else "delete-old", folders), delete)


def summary_of(action: "UpgradeAction", folders: "Sequence[UpgradeFolder]") -> "UpgradeSummary":
    from ..views.upgrade import DirectorySummary, UpgradeSummary

    directories = [
        DirectorySummary(str(each.path), each.identity.name, each.identity.engine, each.old_bytes) for each in folders
    ]
    return UpgradeSummary(action, folders[0].identity.cluster, directories)


def summary_of_plan(plan: "UpgradePlan", folders: "Sequence[UpgradeFolder]") -> "UpgradeSummary":
    from ..views.upgrade import RecordSummary

    summary = summary_of("upgrade", folders)
    directories = [
        replace(each, partitions=len(plan.groups_of(node_id)), needed_bytes=plan.needed_bytes(node_id))
        for each, node_id in zip(summary.directories, (folder.identity.node_id for folder in folders), strict=True)
    ]
    records = sum(total.keys for total in plan.totals.values())
    entries = sum(total.rows.rows for total in plan.totals.values()) - records
    content = RecordSummary(plan.topology.partitions, records, entries, plan.moved_records, plan.unapplied_writes)
    return replace(summary, directories=directories, content=content, warnings=plan.warnings)


@contextmanager
def progress(activity: str) -> Iterator[Callable[[float], None]]:
    """A bar on a terminal. Yields the function that takes the fraction that is done."""
    from rich.progress import BarColumn, TextColumn, TimeRemainingColumn

    from ....api.cli.progress import progress_bar

    with progress_bar(TextColumn(activity), BarColumn(), TimeRemainingColumn()) as bar:
        task = bar.add_task(activity, total=1)
        yield lambda fraction: bar.update(task, completed=fraction)
