"""The limits of administrative requests that carry lists. A node checks them before the user's permissions.

No check here loops over a list before it knows its length, so a refusal costs no more than parsing the message (P12).
"""

from ringhold.api.errors import Reason
from ringhold.api.limits import MIB, Limits, too_large
from ringhold.api.proto.ringhold.v1 import auth_pb2, cluster_pb2
from ringhold.core.wire.changes import change_invalid, check_operation_count
from ringhold.ring.access import ACCESS_BYTES_MAX

CHANGE_BYTES_MAX = MIB
"""Twice as much as the most operations need, each with the longest name of a node."""

GRANT_BYTES_MIN = len('{"right":"read","prefix":""}')
ROLE_NAME_BYTES_MIN = len('"a"')
"""What a grant of a role, and a role of a user, add at least to the stored rules."""


def check_cluster_change(request: cluster_pb2.ChangeRequest, _limits: Limits) -> None:
    check_operation_count(len(request.operations))
    if (size := request.ByteSize()) > CHANGE_BYTES_MAX:
        raise too_large(Reason.CHANGE_INVALID, "the change", size, CHANGE_BYTES_MAX)


def check_access_change(request: auth_pb2.ChangeAccessRequest, _limits: Limits) -> None:
    check_operation_count(len(request.operations))
    grants = sum(len(each.put_role.grants) + len(each.put_limited_role.grants) for each in request.operations)
    roles = sum(len(each.put_user.roles) for each in request.operations)
    if max(request.ByteSize(), grants * GRANT_BYTES_MIN + roles * ROLE_NAME_BYTES_MIN) > ACCESS_BYTES_MAX:
        raise change_invalid(f"the change is larger than the {ACCESS_BYTES_MAX} bytes that all rules may take")
