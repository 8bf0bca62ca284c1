"""The commands of `ringhold backup`, which run api/backup with a progress bar. See docs/operate/backup.md."""

import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from enum import StrEnum
from typing import TYPE_CHECKING, Annotated, Literal, NamedTuple

import typer

from ringhold.core.text.durations import parse_duration

from ...views import backups as views
from ...views.errors import CommandFailed, ExitCode, UsageError, error_message, exit_code_of, print_note
from ...views.output import OutputFormat, show, size_text
from ..declarations import Commands, argument, option
from ..options import ClientOptions, Output, as_bytes
from ..process import unmasked_interrupts
from .records import confirm_or_fail

if TYPE_CHECKING:
    from ...backup import BackupDestination, BackupEvents, RestoreOptions

Destination = Annotated[str, argument("DEST", "The backup directory, or s3://BUCKET/PREFIX.")]
KeyFile = Annotated[
    str | None,
    option(
        "--key-file FILE",
        "The encryption key of the backups. Create one with `openssl rand -hex 32`.",
        envvar="RINGHOLD_BACKUP_KEY_FILE",
    ),
]
ChosenBackup = Annotated[str | None, option("--id ID", "The backup. Default: the newest finished one.")]
Moment = Annotated[
    str | None,
    option("--at TIME", "Use the last restore point up to a time such as 2026-01-31T14:30:00+01:00, or `latest`."),
]
RateLimit = Annotated[int | None, option("--bytes-per-s-max N", "Limit the bytes of records per second.", min=1)]


class CreateFlags(NamedTuple):
    incremental: Annotated[
        bool, option("--incremental", "Store only what has changed since the newest backup, if there is one.")
    ] = False
    chain_max: Annotated[
        int, option("--chain-max N", "With --incremental, make every Nth backup a full one.", min=1)
    ] = 30
    resume: Annotated[bool, option("--resume", "Continue a backup that was interrupted, if there is one.")] = False
    bytes_per_s_max: RateLimit = None
    new_cluster: Annotated[
        bool, option("--new-cluster", "Proceed even if the newest backup is from another cluster, as after a restore.")
    ] = False
    during_restore: Annotated[
        bool, option("--during-restore", "Proceed even if a restore is unfinished. Records may be missing.")
    ] = False
    no_encryption: Annotated[
        bool, option("--no-encryption", "Proceed without a key even if the newest backup is encrypted.")
    ] = False


class TtlChoice(StrEnum):
    REMAINING = "remaining"
    ELAPSED = "elapsed"


class RestoreFlags(NamedTuple):
    backup_id: ChosenBackup = None
    at: Moment = None
    follow: Annotated[
        bool, option("--follow", "Make the cluster a standby that keeps applying a continuous backup.")
    ] = False
    prefix: Annotated[str | None, option("--prefix P", "Restore only the keys that start with P, and no users.")] = None
    key: Annotated[str | None, option("--key KEY", "Restore only this record, and no users or indexes.")] = None
    to_prefix: Annotated[
        str | None, option("--to-prefix Q", "Restore under a different prefix, replacing P with Q in each key.")
    ] = None
    only_missing: Annotated[bool, option("--only-missing", "Keep existing records, and restore only missing ones.")] = (
        False
    )
    overwrite: Annotated[
        bool, option("--overwrite", "First delete all records, or the records of KEY, P or Q, after confirmation.")
    ] = False
    ttl: Annotated[
        TtlChoice | None,
        option(
            "--ttl MODE", "`remaining` stops the clock at the backup, so expired records return. Default: `elapsed`."
        ),
    ] = None
    with_users: Annotated[
        bool, option("--with-users", "Add the backup's users, roles and tokens even to the cluster that deleted them.")
    ] = False
    no_users: Annotated[bool, option("--no-users", "Do not add the users, roles and tokens of the backup.")] = False
    retry_for: Annotated[
        str, option("--retry-for TIME", "How long to retry while the cluster is overloaded or unavailable.")
    ] = "5m"
    resume: Annotated[bool, option("--resume", "Continue a restore that was interrupted, if there is one.")] = False
    bytes_per_s_max: RateLimit = None


class KeepFlags(NamedTuple):
    keep: Annotated[int, option("--keep N", "Keep the newest N complete backups.", min=1)]
    keep_within: Annotated[
        str | None, option("--keep-within TIME", "Retention period: also keep every state of the last TIME.")
    ] = None
    all_clusters: Annotated[
        bool, option("--all-clusters", "Prune the backups of all clusters, not only the most recently backed up.")
    ] = False


app = Commands("Cluster")
group = app.group(
    "backup",
    "Back up and restore the cluster, also to a point in time.",
    "ringhold backup create /var/backups/ringhold",
    "ringhold backup list s3://backups/shop",
)


@group.subcommand(
    "create",
    "ringhold backup create /var/backups/ringhold",
    "ringhold backup create s3://backups/shop --incremental --key-file backup.key",
)
def create_backup(options: ClientOptions, place: Destination, *, flags: CreateFlags, key_file: KeyFile = None) -> None:
    """Back up records, declared indexes, users, roles and tokens to DEST.

    The cluster keeps serving requests. The backup is a consistent snapshot, taken soon after the command starts.
    `--timeout` applies to each call, but the command tries for two minutes to start the snapshot.
    """
    from ... import backup

    wanted = backup.BackupOptions(**flags._asdict())
    with opened(place, key_file) as destination, options.connect() as client, shown_events() as events:
        manifest = backup.create_backup(client, destination, wanted, events)
    options.show(views.backup_view(manifest))


@group.subcommand("verify", "ringhold backup verify /var/backups/ringhold --key-file backup.key")
def verify_backup(
    place: Destination, backup_id: ChosenBackup = None, key_file: KeyFile = None, output: Output = OutputFormat.TABLE
) -> None:
    """Verify a backup, its parent backups and the restore points after it. No cluster is needed."""
    from ... import backup

    with opened(place, key_file) as destination, shown_events() as events:
        verified = backup.verify_points(destination, backup_id, events)
    show(output, views.verified_view(verified))


@group.subcommand(
    "list", "ringhold backup list /var/backups/ringhold", "ringhold backup list s3://backups/shop -o json"
)
def list_backups(
    place: Destination,
    *,
    all_files: Annotated[
        bool, option("--all-files", "Also check older restore points for missing files (slow).")
    ] = False,
    output: Output = OutputFormat.TABLE,
) -> None:
    """List the backups and restore points in DEST, oldest first. No cluster or key is needed."""
    from ... import backup

    with opened(place, None) as destination:
        backups = backup.list_backups(destination)
        series = backup.list_series(destination, backups, all_files=all_files)
        show(output, views.backups_view(backups, series, f"{destination} has no backup."))


@group.subcommand(
    "restore",
    "ringhold backup restore /var/backups/ringhold",
    "ringhold backup restore /var/backups/ringhold --prefix order/ --only-missing",
    "ringhold backup restore /var/backups/ringhold --key order/17",
    "ringhold backup restore /var/backups/ringhold --at 2026-01-31T14:30:00Z",
    "ringhold backup restore s3://backups/shop --key-file backup.key --prefix order/ --overwrite",
)
def restore_backup(
    options: ClientOptions,
    place: Destination,
    *,
    flags: RestoreFlags,
    key_file: KeyFile = None,
    yes: Annotated[bool, option("--yes -y", "With --overwrite, delete without asking.")] = False,
    dry_run: Annotated[bool, option("--dry-run", "Check the backup and the cluster, and change nothing.")] = False,
) -> None:
    """Restore a backup into an empty cluster, or one prefix or key into a running cluster.

    The whole backup is verified before anything changes. The cluster can have any size, engine and number of
    partitions. The backup's users are added, unless the cluster is the backup's own. If there are later restore points,
    choose with `--at` or `--id`. The exit code is 0 only if every record, index and quota was restored. With
    `--follow`, the command waits out any cluster outage, and exits with 0 on Ctrl-C or SIGTERM.
    """
    from ... import backup

    wanted = restore_options(flags)
    if flags.follow:
        if dry_run:
            raise UsageError("--follow has no --dry-run; use --at latest in its place")
        if flags.overwrite and not yes:
            confirm_or_fail("This will replace all records of the cluster. Continue?", "nothing was restored")
        with opened(place, key_file) as destination, options.connect() as client, until_stopped() as events:
            backup.keep_standby(client, destination, wanted, events)
        return
    with opened(place, key_file) as destination, options.connect() as client:
        with shown_events() as events:
            plan = backup.plan_restore(client, destination, wanted, events)
        if dry_run:
            options.show(views.planned_view(plan))
            return
        if plan.deleted and not yes:
            confirm_or_fail(f"This will {views.plan_text(plan)}. Continue?", "nothing was restored")
        with shown_events() as events:
            try:
                counts = backup.run_restore(client, plan, events)
            except backup.RestoreIncomplete as error:
                counts = error.counts
    options.show(views.restored_view(plan, counts))
    if not counts.is_complete:
        raise typer.Exit(ExitCode.FAILURE)


def restore_options(flags: RestoreFlags) -> "RestoreOptions":
    from ...backup import RestoreOptions

    if flags.prefix == "":  # probably a variable that is not set
        raise UsageError("--prefix is empty; omit it to restore all keys")
    if flags.to_prefix == "":
        raise UsageError("--to-prefix is empty; omit it to restore the records under their own keys")
    if flags.with_users and flags.no_users:
        raise UsageError("--with-users adds the users that --no-users leaves out: choose one")
    return RestoreOptions(
        backup_id=flags.backup_id,
        at=None if flags.at is None else moment_of(flags.at),
        prefix=as_bytes(flags.prefix or ""),
        key=None if flags.key is None else as_bytes(flags.key),
        to_prefix=as_bytes(flags.to_prefix or ""),
        overwrite=flags.overwrite,
        only_missing=flags.only_missing,
        ttl=None if flags.ttl is None else flags.ttl.value,
        with_users=False if flags.no_users else flags.with_users or None,
        resume=flags.resume,
        bytes_per_s_max=flags.bytes_per_s_max,
        retry_for_s=parse_duration(flags.retry_for).total_seconds(),
    )


@group.subcommand(
    "prune",
    "ringhold backup prune /var/backups/ringhold --keep 7 --dry-run",
    "ringhold backup prune s3://backups/shop --keep 3 --keep-within 30d --yes",
)
def prune_backups(
    place: Destination,
    *,
    flags: KeepFlags,
    # Without the variable of the other commands, whose file a machine that only prunes may lack.
    key_file: Annotated[
        str | None, option("--key-file FILE", "Lets --keep-within check the times of older encrypted backups.")
    ] = None,
    yes: Annotated[bool, option("--yes -y", "Remove the others without asking.")] = False,
    dry_run: Annotated[bool, option("--dry-run", "Only show what would be removed.")] = False,
    output: Output = OutputFormat.TABLE,
) -> None:
    """Remove old backups, after confirmation. No cluster is needed, and usually no key.

    A backup is kept while a retained incremental backup depends on it, and until `prune` has read a newer backup and
    found it intact. Restore points are kept as long as an earlier backup is, and files are kept while a restore reads
    them. An unfinished backup is removed after an hour without writes.
    """
    from ... import backup
    from ...backup.continuous.listings import TimelineReader

    within = None if flags.keep_within is None else parse_duration(flags.keep_within)
    with opened(place, key_file) as destination:
        reader = TimelineReader(destination, ())  # both steps need the heads of all series
        with shown_events() as events:
            found = backup.prunable_backups(
                destination,
                keep=flags.keep,
                keep_within=within,
                all_clusters=flags.all_clusters,
                events=events,
                _reader=reader,
            )
        series = backup.prunable_series(destination, found, _reader=reader)
        if (found or series) and not dry_run:
            if not yes:
                what = f"{views.pruned_text(found, series)} with {size_text(views.pruned_size(found, series))}"
                confirm_or_fail(f"Remove {what} from {destination}?", "nothing was removed")
            backup.remove_backups(destination, found)
            backup.remove_series(destination, series)
    show(output, views.pruned_view(found, series, is_dry_run=dry_run))


@contextmanager
def opened(place: str, key_file: str | None) -> "Iterator[BackupDestination]":
    """Yields the destination, within `backup_errors`."""
    from ... import backup

    with backup_errors():
        key = None if key_file is None else backup.BackupKey.from_file(key_file)
        yield backup.BackupDestination(place, key, note=print_note)


@contextmanager
def backup_errors() -> Iterator[None]:
    """Turns the errors of api/backup into CommandFailed."""
    from ... import backup

    try:
        yield
    except backup.BackupStopped as stopped:
        message = f"{error_message(stopped.error)}; {stopped.advice}"
        raise CommandFailed(message, exit_code_of(stopped.error)) from stopped
    except backup.BackupInterrupted as error:
        raise CommandFailed(str(error), ExitCode.INTERRUPTED) from error
    except backup.BackupError as error:
        codes = {backup.InvalidBackupOptions: ExitCode.USAGE, backup.BackupNotFound: ExitCode.NOT_FOUND}
        raise CommandFailed(str(error), codes.get(type(error), ExitCode.FAILURE)) from error


@contextmanager
def shown_events() -> "Iterator[BackupEvents]":
    from ...backup import BackupEvents
    from ..progress import backup_progress
    from .bulk import running_bulk

    with running_bulk(), backup_progress() as progress:
        yield BackupEvents(progress=progress, note=print_note)


@contextmanager
def until_stopped() -> "Iterator[BackupEvents]":
    """Yields the events for a command that runs until Ctrl-C or SIGTERM, which are then no failure."""
    before = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with suppress(KeyboardInterrupt), unmasked_interrupts(), shown_events() as events:
            yield events
    finally:
        signal.signal(signal.SIGTERM, before)


def moment_of(text: str) -> datetime | Literal["latest"]:
    from ...backup.continuous.moments import parse_moment

    with backup_errors():
        return parse_moment(text)
