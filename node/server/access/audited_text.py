"""Shows an administrative request in the audit log, which gets it before its handler has checked the sizes (P8, P9)."""

from typing import Any

from google.protobuf.message import Message
from google.protobuf.text_format import MessageToString

from ....api._internal.indexes.index_definitions import PREFIX_BYTES_MAX
from ....api.limits import KIB
from ....api.proto.ringhold.v1 import auth_pb2, cluster_pb2

WHOLE_BYTES_MAX = 4 * KIB
"""More than the largest definition of an index."""

FIELD_LENGTH_MAX = PREFIX_BYTES_MAX
ITEMS_MAX = 16
"""What is shown of each text and each list of a larger request. Padding one field therefore hides no other."""


def audited_text(request: Message) -> str:
    """The fields of a request, without the hashes of tokens.

    Changes of the cluster and of its rules are shown whole, because request_limits.py has checked their size.
    """
    if isinstance(request, auth_pb2.ChangeAccessRequest):
        shown = auth_pb2.ChangeAccessRequest.FromString(request.SerializeToString())
        for operation in shown.operations:
            if operation.HasField("put_token"):
                operation.put_token.ClearField("sha256")
        return MessageToString(shown, as_one_line=True)
    if isinstance(request, cluster_pb2.ChangeRequest) or (size := request.ByteSize()) <= WHOLE_BYTES_MAX:
        return MessageToString(request, as_one_line=True)
    return f"{MessageToString(beginning_of(request), as_one_line=True)} (cut from {size} bytes)"


def beginning_of(value: Any) -> Any:
    """A copy of a message or of a field, with only the beginning of each text and each list."""
    if isinstance(value, Message):
        return type(value)(**{field.name: beginning_of(each) for field, each in value.ListFields()})
    if isinstance(value, str | bytes):
        return value[:FIELD_LENGTH_MAX]
    if isinstance(value, int | float):
        return value
    return [beginning_of(each) for each in value[:ITEMS_MAX]]
