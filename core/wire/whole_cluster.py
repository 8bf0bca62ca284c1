"""Recognizes deletions that cover every key of the cluster, so that clients and nodes can ask whether that is meant.

An empty prefix is more often a variable that was not set than a wish to empty the cluster.
"""

from typing import TYPE_CHECKING

from ...api.errors import InvalidRequest, Reason

if TYPE_CHECKING:
    from ...api.proto.ringhold.v1 import kv_pb2, queries_pb2


def selects_all_keys(request: "kv_pb2.DeleteRangeRequest") -> bool:
    """Whether the prefix or range excludes no key. The match must be where it is without a filter."""
    if request.HasField("range"):
        return not request.range.start and not request.range.HasField("end")
    return request.HasField("prefix") and not request.prefix


def selects_all_records(criteria: "queries_pb2.Criteria") -> bool:
    return not criteria.prefix and not criteria.hash_tag and "".join(criteria.filter.split()) in ("", "{}")


def whole_cluster_refusal(remedy: str) -> InvalidRequest:
    message = f"the prefix is empty, so this deletion would cover the whole cluster: if you mean that, {remedy}"
    return InvalidRequest(Reason.QUERY_INVALID, message)
