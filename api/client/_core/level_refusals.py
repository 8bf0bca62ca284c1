"""Names the feature level where a node of an earlier release calls a valid request invalid.

Such a node cannot tell a later feature from a mistake, so its words give no way out. See docs/operate/upgrade.md.
"""

from google.protobuf.message import Message

from ....ring.feature_levels import CLOCK_PERIODS_LEVEL, HISTORY_SETTINGS_LEVEL
from ..._internal.wire.changes import HISTORY_OPERATIONS
from ...errors import Reason, RingholdError, error_for
from ...proto.ringhold.v1.cluster_pb2 import ChangeRequest
from ...proto.ringhold.v1.queries_pb2 import AggregateRequest

UNKNOWN_OPERATION = "of a kind that this version does not know"
UNKNOWN_PERIODS = ("there is no conversion 'hour'", "there is no conversion 'minute'")
"""The words of the releases at level 8. Their reasons alone could also mean a real mistake."""


def with_needed_level(error: RingholdError, request: Message, feature_level: int) -> RingholdError:
    """Returns the error, or FEATURE_NOT_ENABLED if it only says that a node does not know a feature."""
    needed = _level_of_unknown_feature(error, request)
    if needed is None or needed <= feature_level:
        return error
    message = (
        f"this needs feature level {needed}, and a node runs a release without it: restart all nodes with the new "
        "release, and run `ringhold cluster upgrade`"
    )
    details = {"needed_level": str(needed), "feature_level": str(feature_level)}
    return error_for(Reason.FEATURE_NOT_ENABLED, message, details)


def _level_of_unknown_feature(error: RingholdError, request: Message) -> int | None:
    if isinstance(request, ChangeRequest) and UNKNOWN_OPERATION in error.message:
        has_history = any(each.WhichOneof("kind") in HISTORY_OPERATIONS for each in request.operations)
        return HISTORY_SETTINGS_LEVEL if has_history else None
    if isinstance(request, AggregateRequest) and error.message.startswith(UNKNOWN_PERIODS):
        return CLOCK_PERIODS_LEVEL
    return None
