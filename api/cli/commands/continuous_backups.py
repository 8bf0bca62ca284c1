"""The `ringhold backup` commands for continuous backups and standbys. See docs/operate/backup.md."""

from typing import Annotated, NamedTuple

import typer

from ringhold.core.text.durations import parse_duration
from ringhold.core.wire.slots import UNNAMED_SLOT

from ...views import restore_points as views
from ...views.errors import ExitCode, UsageError
from ..declarations import argument, option
from ..options import ClientOptions
from .backups import (
    Destination,
    KeyFile,
    Moment,
    app,
    backup_errors,
    group,
    moment_of,
    opened,
    shown_events,
    until_stopped,
)

__all__ = ["app"]  # that of backups.py, with these commands added


class FollowFlags(NamedTuple):
    every: Annotated[str, option("--every TIME", "Interval between restore points.")] = "10s"
    lag_max: Annotated[
        str, option("--lag-max TIME", "How long nodes retain changes after the last restore point, at most 1h.")
    ] = "1h"
    chain_max: Annotated[int, option("--chain-max N", "As in `create`, when a new backup is needed.", min=1)] = 30
    bytes_per_s_max: Annotated[
        int | None, option("--bytes-per-s-max N", "As in `create`, when a new backup is needed.", min=1)
    ] = None
    new_cluster: Annotated[
        bool,
        option("--new-cluster", "Proceed even if the newest backup is from another cluster, as after a promotion."),
    ] = False
    slot: Annotated[
        str | None, option("--slot NAME", "The name shown in `status`. Default: DEST. With --stop, it replaces DEST.")
    ] = None


class PromoteFlags(NamedTuple):
    """The flags that choose the restore point of a promotion."""

    ticket: Annotated[
        str | None, option("--ticket TICKET", "The ticket from `freeze`. Promote only if no write would be lost.")
    ] = None
    wait: Annotated[str, option("--wait TIME", "How long to wait for the ticket's restore point.")] = "1m"
    at: Moment = None
    as_is: Annotated[
        bool, option("--as-is", "Instead of reading DEST, stay at the standby's current restore point.")
    ] = False
    force: Annotated[
        bool, option("--force", "With --as-is, proceed even if a restore point is only partly applied.")
    ] = False


@group.subcommand(
    "follow",
    "ringhold backup follow /var/backups/ringhold",
    "ringhold backup follow s3://backups/shop --every 2s --key-file backup.key",
)
def follow_cluster(
    options: ClientOptions,
    place: Annotated[str | None, argument("DEST", "The backup directory, or s3://BUCKET/PREFIX.")] = None,
    *,
    flags: FollowFlags,
    key_file: KeyFile = None,
    stop: Annotated[bool, option("--stop", "End the continuous backup permanently, and exit.")] = False,
) -> None:
    """Run a continuous backup to DEST, for point-in-time recovery.

    The command resumes where the previous run stopped, on any machine. It makes a backup on its first run and after a
    gap. It waits out any cluster outage, prints only progress notes, and exits with 0 on Ctrl-C or SIGTERM.
    """
    from ... import backup

    wanted = backup.FollowOptions(
        every_s=parse_duration(flags.every).total_seconds(),
        lag_s_max=parse_duration(flags.lag_max).total_seconds(),
        chain_max=flags.chain_max,
        bytes_per_s_max=flags.bytes_per_s_max,
        new_cluster=flags.new_cluster,
        slot=flags.slot,
    )
    if place is None and (not stop or flags.slot is None):
        raise UsageError("name DEST; only --stop with --slot needs none")
    source = backup_errors() if place is None else opened(place, key_file)
    with source as destination, options.connect() as client:
        if stop or destination is None:
            with shown_events() as events:
                backup.stop_following(client, destination, slot=flags.slot, events=events)
            sentence = "the cluster no longer keeps its changes"
            if flags.slot == UNNAMED_SLOT:  # only the destination knows its journal
                sentence = "the slot is removed; the cluster keeps its changes until their --lag-max is over"
            options.show(views.sentence_view(sentence, {"followed": False}))
            return
        with until_stopped() as events:
            backup.follow_cluster(client, destination, wanted, events)


@group.subcommand("freeze", "ringhold backup freeze /var/backups/ringhold")
def freeze_cluster(
    options: ClientOptions,
    place: Destination,
    *,
    key_file: KeyFile = None,
    wait: Annotated[str, option("--wait TIME", "How long to wait for the final restore point.")] = "1m",
    ticket_only: Annotated[bool, option("--ticket-only", "Print nothing but the ticket, for a script.")] = False,
) -> None:
    """Make all records read-only, and wait until DEST has the last writes.

    This starts a planned switchover, which `promote --ticket` completes. `follow` must be running.
    """
    from ... import backup

    wait_s = parse_duration(wait).total_seconds()
    with opened(place, key_file) as destination, options.connect() as client:
        point = backup.freeze_cluster(client, destination, wait_s)
    if ticket_only:
        typer.echo(point.ticket)
    else:
        options.show(views.frozen_view(point))


@group.subcommand("unfreeze", "ringhold backup unfreeze")
def unfreeze_cluster(options: ClientOptions) -> None:
    """Let a frozen cluster accept writes again.

    If its standby has been promoted, both clusters then accept writes, and their data diverges.
    """
    from ... import backup

    with backup_errors(), options.connect() as client, shown_events() as events:
        backup.unfreeze_cluster(client, events)
    options.show(views.sentence_view("the cluster takes writes", {"frozen": False}))


@group.subcommand("promote", "ringhold backup promote s3://backups/shop --endpoints standby:50051")
def promote_standby(
    options: ClientOptions,
    place: Annotated[
        str | None, argument("DEST", "The directory or s3://BUCKET/PREFIX that the standby follows.")
    ] = None,
    *,
    flags: PromoteFlags,
    key_file: KeyFile = None,
    dry_run: Annotated[bool, option("--dry-run", "Check the files, show the plan, and change nothing.")] = False,
) -> None:
    """Apply the last restore point in DEST to a standby, and make it writable.

    This stops `restore --follow`, but not the source cluster. Freeze the source first, or make sure that it is down.
    """
    from ... import backup

    if flags.as_is == (place is not None):
        raise UsageError("name DEST, or add --as-is if that is lost")
    moment = moment_of("latest" if flags.at is None else flags.at)
    wait_s = parse_duration(flags.wait).total_seconds()
    run = backup.plan_promotion if dry_run else backup.promote_standby
    source = backup_errors() if place is None else opened(place, key_file)
    with source as destination, options.connect() as client, shown_events() as events:
        try:
            result = run(client, destination, events, at=moment, force=flags.force, ticket=flags.ticket, wait_s=wait_s)
        except backup.PromotionIncomplete as error:
            result = error.promotion
    if isinstance(result, backup.PromotionPlan):
        options.show(views.promotion_plan_view(result))
        return
    options.show(views.promoted_view(result))
    if result.problems:
        raise typer.Exit(ExitCode.FAILURE)
