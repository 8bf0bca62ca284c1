"""The feature level that each operation needs, so that no replica gets a command that its release can't apply.

Replicas never read the level when they apply a command: they learn of a new level at different times, and would
diverge. Whatever changes what a replica stores or answers is therefore a new kind of operation or command, with a new
level here. See docs/upgrade.md.
"""

from collections.abc import Mapping

from ...api.errors import Reason, RingholdError, error_for
from ...ring.access import Permissions
from ...ring.topology import FEATURE_LEVEL
from . import encoding

OPERATION_LEVELS: Mapping[int, int] = {
    encoding.SET: 1,
    encoding.DELETE: 1,
    encoding.INCREMENT: 1,
    encoding.SET_WITH_TTL: 1,
    encoding.TOUCH: 1,
    encoding.CHECK: 1,
    encoding.CHECK_VALUE: 1,
    encoding.READ: 1,
    encoding.TRANSACT: 1,
    encoding.DELETE_RANGE: 1,
    encoding.KEEP_HISTORY: 1,
    encoding.SET_KEEPING_TTL: 2,
    encoding.INCREMENT_WITH_TTL: 2,
    encoding.KEEP_ELASTIC_HISTORY: 2,
}

OWNER_LEVEL = 2
"""From this level on, the commands of clients have an owner."""


def owner_at(feature_level: int, user: Permissions | None) -> bytes | None:
    """The `Command.owner` for a request. `user` is None if the cluster has no users."""
    if feature_level < OWNER_LEVEL:
        return None
    return b"" if user is None else user.user.encode()


def level_of(operations: bytes) -> int:
    """The lowest feature level that allows all of the encoded operations."""
    parsed = encoding.parse_operations(operations)
    return max((OPERATION_LEVELS[kind & ~encoding.CONDITIONAL] for kind, _, _ in parsed), default=1)


def check_enabled(operations: bytes, feature_level: int) -> None:
    """Raises Unsupported (FEATURE_NOT_ENABLED) if a cluster at this level must not get the encoded operations.

    The gateway calls this, not the leader, which may run the release that lacks the operation.
    """
    if feature_level < FEATURE_LEVEL and (needed := level_of(operations)) > feature_level:
        raise not_enabled(needed, feature_level)


def not_enabled(needed: int, feature_level: int) -> RingholdError:
    return error_for(
        Reason.FEATURE_NOT_ENABLED,
        f"this needs feature level {needed}, and the cluster has level {feature_level}: when all nodes run a "
        "release that supports it, run `ringhold cluster upgrade`",
        {"needed_level": str(needed), "feature_level": str(feature_level)},
    )
