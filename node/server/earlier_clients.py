"""Serves the Python clients of earlier releases, which applications still run while the nodes are upgraded.

See docs/reference/grpc.md, "Releases of clients".
"""

from typing import Any

from ...api.errors import CLIENT_RELEASE_KEY, Reason, error_for
from ...api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ...core.wire.filtered import selection_in
from .access.caller import RELEASES_UP_TO_0_12, Caller

WITH_FILTER = frozenset(
    {kv_pb2.GetByIndexRequest, kv_pb2.ScanRequest, kv_pb2.DeleteRangeRequest, kv_pb2.DeleteMatchesRequest}
    | {queries_pb2.QueryRequest, queries_pb2.AggregateRequest, queries_pb2.DeleteByCriteriaRequest}
    | {queries_pb2.PatchMatchesRequest, queries_pb2.PatchFirstRequest}
)


def set_as_written(request: Any, caller: Caller) -> None:
    """Up to 0.12.0 a client can't say which filters are those of a collection, so none of its calls borrows."""
    selection = selection_in(request)
    may_borrow = selection.filter or isinstance(request, queries_pb2.AggregateRequest)
    if may_borrow and not selection.HasField("as_written") and caller.is_python_of(RELEASES_UP_TO_0_12):
        selection.as_written = True


def refuse_backup(_request: object) -> None:
    """For a caller that names no release. The commands up to 0.3.0 would drop what they don't know of an index."""
    advice = f"upgrade this client, or send the release of your .proto files as the metadata {CLIENT_RELEASE_KEY}"
    raise error_for(Reason.UNIMPLEMENTED, f"backups and restores need a client that names its release: {advice}")
