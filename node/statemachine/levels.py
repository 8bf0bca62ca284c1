"""Checks the feature level that operations need, so that no replica gets a command that its release can't apply.

Replicas never read the level when they apply a command: they learn of a new level at different times, and would
diverge. Whatever changes what a replica stores or answers is therefore a new kind of operation or command, with a new
level in its row of `OPCODES`. See docs/operate/upgrade.md.
"""

import re

from ...api._internal.aggregates.aggregations import Aggregation
from ...api._internal.documents.edits import ZONED_KINDS
from ...api._internal.filters.parsing import Filter
from ...api._internal.indexes.index_definitions import IndexDefinition
from ...api.errors import Reason, RingholdError, error_for
from ...ring.access import Permissions
from ...ring.feature_levels import (
    FILTERS_LEVEL,
    NAMED_ZONES_LEVEL,
    OWNER_LEVEL,
    UNIONS_LEVEL,
)
from ...ring.topology import FEATURE_LEVEL
from .operations import COMPARE_FIELD, CONDITIONAL, EDIT, OPCODES, parse_operations, split_operation
from .patches import decode_edited, decode_relation

_LATER_ZONE = re.compile(rb'"\$zone"\s*+:\s*+"(?!UTC")[A-Z<][^",]*+"')
"""Matches a time zone that is given by a name, or by a rule without changes."""


def owner_at(feature_level: int, user: Permissions | None) -> bytes | None:
    """The `Command.owner` for a request. `user` is None if the cluster has no users."""
    if feature_level < OWNER_LEVEL:
        return None
    return b"" if user is None else user.user.encode()


def check_enabled(operations: bytes, feature_level: int) -> None:
    """Raises Unsupported (FEATURE_NOT_ENABLED) if a cluster at this level must not get the encoded operations.

    The gateway calls this, not the leader, which may run the release that lacks the operation.
    """
    if feature_level < FEATURE_LEVEL:
        needed = max((_level_of(kind, rest) for kind, _, rest in parse_operations(operations)), default=1)
        if needed > feature_level:
            raise not_enabled(needed, feature_level)


def _level_of(kind: int, rest: bytes) -> int:
    opcode = kind & ~CONDITIONAL
    levels = [OPCODES[opcode].level]
    if opcode == EDIT:
        _, edited = decode_edited(split_operation(kind, rest)[2])
        levels += [each.needed_level for each in edited.edits]
    if opcode in (EDIT, COMPARE_FIELD) and b"$zone" in rest and _has_later_zone(opcode, split_operation(kind, rest)[2]):
        levels.append(NAMED_ZONES_LEVEL)
    return max(levels)


def _has_later_zone(opcode: int, requested: bytes) -> bool:
    """Whether an operand has a zone that a leader of 0.3.0 refuses. A patch by filter would then apply only in part."""
    if opcode == COMPARE_FIELD:
        operands = [decode_relation(requested)[2]]
    else:
        operands = [each.operand for each in decode_edited(requested)[1].edits if each.kind in ZONED_KINDS]
    return any(map(_LATER_ZONE.search, operands))


def check_notation_enabled(asked: Filter | Aggregation | IndexDefinition, feature_level: int) -> None:
    """Raises Unsupported (FEATURE_NOT_ENABLED) while some node may not know its zones or operators.

    Whether the request may have a filter at all, from FILTERS_LEVEL on, is for the caller to check.
    """
    if asked.operators_level > max(feature_level, FILTERS_LEVEL):
        raise not_enabled(asked.operators_level, feature_level)
    if feature_level < NAMED_ZONES_LEVEL and asked.has_named_zone:
        raise not_enabled(NAMED_ZONES_LEVEL, feature_level)


def check_length_enabled(wanted: Filter, feature_level: int) -> None:
    """Raises Unsupported (FEATURE_NOT_ENABLED) while some node may refuse the filter for its size."""
    if feature_level < UNIONS_LEVEL and wanted.is_long:
        raise not_enabled(UNIONS_LEVEL, feature_level)


def not_enabled(needed: int, feature_level: int) -> RingholdError:
    return error_for(
        Reason.FEATURE_NOT_ENABLED,
        f"this needs feature level {needed}, and the cluster has level {feature_level}: when all nodes run a "
        "release that supports it, run `ringhold cluster upgrade`",
        {"needed_level": str(needed), "feature_level": str(feature_level)},
    )
