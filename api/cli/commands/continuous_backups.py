"""The commands of `ringhold backup` for a continuous backup and a standby. See docs/operate/continuous-backup.md."""

from typing import Annotated, NamedTuple

import typer

from ..._internal.durations import parse_duration
from ..declarations import argument, option
from ..errors import ExitCode, UsageError
from ..options import ClientOptions
from ..views import points as views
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
    """The flags that become `FollowOptions`."""

    every: Annotated[str, option("--every TIME", "Store a point so often.")] = "10s"
    lag_max: Annotated[
        str, option("--lag-max TIME", "The nodes keep the changes for so long after the last point, at most 1h.")
    ] = "1h"
    chain_max: Annotated[int, option("--chain-max N", "As in `create`, for a backup that it must make.", min=1)] = 30
    bytes_per_s_max: Annotated[
        int | None, option("--bytes-per-s-max N", "As in `create`, for a backup that it must make.", min=1)
    ] = None
    new_cluster: Annotated[
        bool, option("--new-cluster", "Go on although the newest backup is of another cluster, as after a promotion.")
    ] = False


@group.subcommand(
    "follow",
    "ringhold backup follow /var/backups/ringhold",
    "ringhold backup follow s3://backups/shop --every 2s --key-file backup.key",
)
def follow_cluster(
    options: ClientOptions,
    place: Destination,
    *,
    flags: FollowFlags,
    key_file: KeyFile = None,
    stop: Annotated[bool, option("--stop", "Tell the cluster that following has ended for good, and exit.")] = False,
) -> None:
    """Add all changes to the backups in DEST, as points that can be restored, until it is stopped.

    It continues where the last one has ended, on any machine. At first, and after a gap, it makes a backup.
    """
    from ... import backup

    wanted = backup.FollowOptions(
        every_s=parse_duration(flags.every).total_seconds(),
        lag_s_max=parse_duration(flags.lag_max).total_seconds(),
        chain_max=flags.chain_max,
        bytes_per_s_max=flags.bytes_per_s_max,
        new_cluster=flags.new_cluster,
    )
    with opened(place, key_file) as destination, options.connect() as client:
        if stop:
            backup.stop_following(client, destination)
            options.show(views.sentence_view("the cluster no longer keeps its changes", {"followed": False}))
            return
        with until_stopped() as events:
            backup.follow_cluster(client, destination, wanted, events)


@group.subcommand("freeze", "ringhold backup freeze /var/backups/ringhold")
def freeze_cluster(
    options: ClientOptions,
    place: Destination,
    *,
    key_file: KeyFile = None,
    wait: Annotated[str, option("--wait TIME", "Wait so long for the last point.")] = "1m",
) -> None:
    """Refuse all writes of records, and wait until DEST has the last ones.

    This begins a planned move, and `promote` ends it. `follow` must be running. Reads go on.
    """
    from ... import backup

    wait_s = parse_duration(wait).total_seconds()
    with opened(place, key_file) as destination, options.connect() as client:
        point_ms = backup.freeze_cluster(client, destination, wait_s)
    options.show(views.frozen_view(point_ms))


@group.subcommand("unfreeze", "ringhold backup unfreeze")
def unfreeze_cluster(options: ClientOptions) -> None:
    """Let a frozen cluster take writes again.

    If its standby was promoted, both take writes then, and neither gets those of the other.
    """
    from ... import backup

    with backup_errors(), options.connect() as client:
        backup.unfreeze_cluster(client)
    options.show(views.sentence_view("the cluster takes writes", {"frozen": False}))


@group.subcommand("promote", "ringhold backup promote s3://backups/shop --endpoints standby:50051")
def promote_standby(
    options: ClientOptions,
    place: Annotated[str | None, argument("DEST", "The folder or the s3://BUCKET/PREFIX that it follows.")] = None,
    *,
    key_file: KeyFile = None,
    at: Moment = None,
    as_is: Annotated[bool, option("--as-is", "In place of DEST: stay at the last point that the standby has.")] = False,
    force: Annotated[bool, option("--force", "With --as-is, go on although it has only a part of a point.")] = False,
) -> None:
    """Give a standby the last point in DEST, and make it a normal cluster.

    It stops `restore --follow`. It does not stop the source: freeze that first, or make sure that it is gone.
    """
    from ... import backup

    if as_is == (place is not None):
        raise UsageError("name DEST, or add --as-is if that is lost")
    moment = moment_of("latest" if at is None else at)
    source = backup_errors() if place is None else opened(place, key_file)
    with source as destination, options.connect() as client, shown_events() as events:
        promotion = backup.promote_standby(client, destination, events, at=moment, force=force)
    options.show(views.promoted_view(promotion))
    if promotion.problems:
        raise typer.Exit(ExitCode.FAILURE)
