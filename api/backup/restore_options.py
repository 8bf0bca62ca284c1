"""What a restore can be asked to do, and which options go together."""

from dataclasses import dataclass
from datetime import datetime
from typing import Literal, get_args

from ...core.language.arguments import Text, to_bytes
from ...core.wire.restore_positions import POSITION_PREFIX, TtlMode
from .continuous.moments import time_ms_of
from .errors import InvalidBackupOptions


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreOptions:
    """Options for `plan_restore`. By default, the entire newest backup is restored into an empty cluster.

    If the destination has later restore points, `at` or `backup_id` must choose between them and the backup.
    """

    backup_id: str | None = None
    at: datetime | Literal["latest"] | None = None
    """Restores the last restore point or backup up to this timezone-aware time. `backup_id` then selects the base."""
    prefix: Text = b""
    """Restores only these keys, and no users. The cluster may have other keys."""
    key: Text | None = None
    """Restores only this record, and no users or indexes. The cluster may have other keys."""
    to_prefix: Text = b""
    """Restores copies whose keys have this prefix in place of `prefix`, without users or declared indexes."""
    overwrite: bool = False
    """First deletes all records in the cluster or under the target prefix or key, including those not in the backup."""
    only_missing: bool = False
    """Keeps all records that the cluster has."""
    ttl: TtlMode | None = None
    """With "elapsed", the default, the time since the backup counts against TTLs. With "remaining" it does not, so
    expired records return. A resumed restore and a standby keep their mode, and a new standby uses "remaining"."""
    with_users: bool | None = None
    """Whether to add the backup's users, roles and tokens. By default they are added to any cluster except the
    backup's own, where the missing ones were deleted on purpose."""
    resume: bool = False
    """Continues an unfinished restore of the same prefixes, with the options that it had."""
    bytes_per_s_max: int | None = None
    retry_for_s: float = 300.0
    """How long to retry each request while the cluster is overloaded or unavailable."""


def check_options(options: RestoreOptions) -> None:
    """Raises InvalidBackupOptions if an option is invalid, or conflicts with another."""
    to_prefix = to_bytes("to_prefix", options.to_prefix)
    if options.at is not None:
        time_ms_of(options.at)
    if options.key is not None:
        check_key(options.key, options)
    if options.overwrite and options.only_missing:
        raise InvalidBackupOptions("--overwrite deletes the records that --only-missing keeps: choose one")
    if to_prefix and to_bytes("prefix", options.prefix).startswith(to_prefix):
        raise InvalidBackupOptions("--to-prefix covers the original keys too: choose one that lies beside them")
    if to_prefix.startswith(POSITION_PREFIX):
        raise InvalidBackupOptions(f"{POSITION_PREFIX.decode()} has the positions of restores: choose another prefix")
    if options.with_users and (to_prefix or options.prefix):
        raise InvalidBackupOptions("a restore of a prefix adds no users: omit --with-users, or the prefixes")
    if options.ttl not in (None, *get_args(TtlMode)):
        raise InvalidBackupOptions(f"--ttl is remaining or elapsed, not {options.ttl!r}")
    if options.bytes_per_s_max is not None and options.bytes_per_s_max < 1:
        raise InvalidBackupOptions("--bytes-per-s-max is at least 1")
    if not options.retry_for_s >= 0:
        raise InvalidBackupOptions("--retry-for is at least 0")


def check_key(key: Text, options: RestoreOptions) -> None:
    if not to_bytes("key", key):
        raise InvalidBackupOptions("--key is empty; omit it to restore all keys")
    if options.prefix or options.to_prefix or options.with_users:
        raise InvalidBackupOptions("--key restores one record under its own key: omit the prefixes and --with-users")
