"""Keeps a stock gRPC client from emptying the cluster with a prefix that is empty by mistake.

REST and Ringhold's own clients check that themselves. Earlier releases of those don't know the field `whole_cluster`.
"""

from ...api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ...core.wire.whole_cluster import selects_all_keys, selects_all_records, whole_cluster_refusal

REMEDY = "send a DeleteRange with whole_cluster set to true"


def check_range(request: kv_pb2.DeleteRangeRequest) -> None:
    if selects_all_keys(request) and not request.whole_cluster:
        raise whole_cluster_refusal(REMEDY)


def check_criteria(request: queries_pb2.DeleteByCriteriaRequest) -> None:
    if selects_all_records(request.criteria):
        raise whole_cluster_refusal(REMEDY)
