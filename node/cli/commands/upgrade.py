"""`upgrade`: converts the data directories of a stopped cluster from storage format 1.

See EARLIER_RELEASES.md.
"""

from pathlib import Path
from typing import Annotated

from ringhold.api.cli.declarations import Commands, argument, option
from ringhold.api.cli.options import Output
from ringhold.api.views.errors import CommandFailed, UsageError, check_nodes_run_here
from ringhold.api.views.output import OutputFormat

app = Commands("Nodes")


@app.subcommand(
    "upgrade",
    "ringhold upgrade --dry-run /mnt/a /mnt/b /mnt/c",
    "ringhold upgrade ~/ringhold-data",
    "ringhold upgrade --delete-old /var/lib/ringhold",
)
def upgrade(
    directories: Annotated[
        list[Path], argument("DIR", "The data directory of each node, or the data directory of `ringhold dev`.")
    ],
    *,
    dry_run: Annotated[bool, option("--dry-run", "Only show what would be done.")] = False,
    yes: Annotated[bool, option("--yes", "Skip the confirmation.")] = False,
    revert: Annotated[
        bool, option("--revert", "Roll back to the old data. Writes since the upgrade are lost.")
    ] = False,
    delete_old: Annotated[bool, option("--delete-old", "Delete the old data of an upgrade.")] = False,
    output: Output = OutputFormat.TABLE,
) -> None:
    """Convert a stopped cluster from storage format 1.

    Works offline: stop all nodes first, and give the directories of all of them. Every record keeps its version and its
    index entries. The old data stays in each directory until `--delete-old`. If the command is interrupted, run it
    again.

    Directories of later formats need no conversion.

    The exit code is 0 on success or if there is nothing to do. It is 1 if a node is running, the directories do not
    belong together, disk space is short, or acknowledged writes could be lost.
    """
    check_nodes_run_here()
    if revert and delete_old:
        raise UsageError("give only one of --revert and --delete-old")
    from ...state.storage.checksums import Damaged
    from ...state.storage.directory_lock import DataDirectoryError
    from ...state.storage.engine import EngineFailed
    from ...state.storage.opening import EngineUnavailable
    from ...upgrade.directories import UpgradeRefused, locked_directories
    from ..upgrading import UpgradeDialog, delete_old_files, revert_directories, upgrade_directories

    run = revert_directories if revert else delete_old_files if delete_old else upgrade_directories
    try:
        with locked_directories(directories) as locked:
            run(locked, UpgradeDialog(output, dry_run, yes))
    except (UpgradeRefused, DataDirectoryError, EngineFailed, EngineUnavailable, Damaged) as error:
        raise CommandFailed(str(error)) from error
    except OSError as error:
        raise CommandFailed(f"can't use {error.filename or 'a data directory'}: {error.strerror}") from error
