"""The limits of requests that carry lists. A node checks them first, also before the rights of the user.

No check here loops over a list before it knows its length, so a refusal costs no more than parsing the message (P12).
"""

from collections.abc import Callable, Mapping
from typing import Any, Final, cast

from google.protobuf.message import Message

from ...api.changes import change_invalid, check_operation_count
from ...api.errors import InvalidRequest, Reason
from ...api.limits import MIB, Limits, too_large
from ...api.proto.ringhold.v1 import auth_pb2, cluster_pb2, kv_pb2
from ...ring.access import ACCESS_BYTES_MAX
from ..gateway.batches import check_batch
from ..gateway.queries.index_query import filters_of
from ..gateway.transactions import check_transaction_size
from .grpc.field_count import fields_max, has_more_fields

CHANGE_BYTES_MAX = MIB
"""Twice as much as the most operations need, each with the longest name of a node."""

GRANT_BYTES_MIN = len('{"right":"read","prefix":""}')
ROLE_NAME_BYTES_MIN = len('"a"')
"""What a grant of a role, and a role of a user, add at least to the stored rules."""


TOO_MANY_FIELDS: Final[Mapping[type[Message], str]] = {
    kv_pb2.BatchRequest: Reason.BATCH_TOO_LARGE,
    kv_pb2.TransactRequest: Reason.TRANSACTION_INVALID,
    kv_pb2.SetRequest: Reason.TOO_MANY_INDEX_ENTRIES,
    kv_pb2.GetByIndexRequest: Reason.QUERY_INVALID,
    cluster_pb2.ChangeRequest: Reason.CHANGE_INVALID,
    auth_pb2.ChangeAccessRequest: Reason.CHANGE_INVALID,
}
"""The reasons for which these requests are refused if a list is too long."""


def check_field_count(encoded: bytes, request_type: type[Message], limits: Limits) -> None:
    """Raises InvalidRequest for a request that would be expensive to parse, and invalid afterwards."""
    if has_more_fields(encoded, cast("Any", request_type.DESCRIPTOR), limit := fields_max(limits)):
        message = f"a list in the request is too long: the request has more than {limit} fields"
        raise InvalidRequest(
            TOO_MANY_FIELDS.get(request_type, Reason.MESSAGE_TOO_LARGE), message, {"limit": str(limit)}
        )


def check_cluster_change(request: cluster_pb2.ChangeRequest, _limits: Limits) -> None:
    check_operation_count(max(len(request.operations), len(request.changes)))
    if (size := request.ByteSize()) > CHANGE_BYTES_MAX:
        raise too_large(Reason.CHANGE_INVALID, "the change", size, CHANGE_BYTES_MAX)


def check_access_change(request: auth_pb2.ChangeAccessRequest, _limits: Limits) -> None:
    check_operation_count(len(request.operations))
    grants = sum(len(each.put_role.grants) + len(each.put_limited_role.grants) for each in request.operations)
    roles = sum(len(each.put_user.roles) for each in request.operations)
    if max(request.ByteSize(), grants * GRANT_BYTES_MIN + roles * ROLE_NAME_BYTES_MIN) > ACCESS_BYTES_MAX:
        raise change_invalid(f"the change is larger than the {ACCESS_BYTES_MAX} bytes that all rules may take")


REQUEST_LIMITS: Final[Mapping[type[Message], Callable[[Any, Limits], object]]] = {
    kv_pb2.BatchRequest: check_batch,
    kv_pb2.TransactRequest: check_transaction_size,
    kv_pb2.GetByIndexRequest: filters_of,
    cluster_pb2.ChangeRequest: check_cluster_change,
    auth_pb2.ChangeAccessRequest: check_access_change,
}
"""Each check raises InvalidRequest. A Set needs none: only `Limits.check_indexes` reads its list, up to the limit."""
