"""The gRPC services for clients: KV, Cluster, Auth, and the API of the Go predecessor, all on one port."""

from collections.abc import Sequence

import grpc

from ...api.errors import Reason, error_for
from ...api.proto.api import distributed_storage_engine_pb2 as legacy_pb2
from ...api.proto.ringhold.v1 import auth_pb2, cluster_pb2, kv_pb2
from ...ring.access import Permissions
from ..admin.access_commands import AccessCommands
from ..admin.explanation import KeyExplainer
from ..admin.scrub_reports import ScrubReports
from ..admin.status import ClusterStatusCollector
from ..gateway.gateway import Gateway
from ..rebalance.admin_commands import AdminCommands
from . import deprecated
from .calls import GrpcCalls

KV = "ringhold.v1.KV"
CLUSTER = "ringhold.v1.Cluster"
AUTH = "ringhold.v1.Auth"
LEGACY = "api.DistributedStorageEngine"
SERVICES = (KV, CLUSTER, AUTH, LEGACY)

PAGE_ITEMS = 1_000
ANSWER_BYTES_MAX = 3 * 1024 * 1024
"""The size of all keys in an answer of `LegacyService.get_by_index`."""


def handlers(
    *,
    calls: GrpcCalls,
    gateway: Gateway,
    status_collector: ClusterStatusCollector,
    key_explainer: KeyExplainer,
    admin_commands: AdminCommands,
    access_commands: AccessCommands,
    scrub_reports: ScrubReports,
) -> Sequence[grpc.GenericRpcHandler]:
    """Return the handlers of all services for clients."""
    legacy = LegacyService(gateway)
    return (
        calls.service(
            KV,
            {
                "Get": (kv_pb2.GetRequest, gateway.get),
                "Set": (kv_pb2.SetRequest, gateway.mutate),
                "Delete": (kv_pb2.DeleteRequest, gateway.mutate),
                "Increment": (kv_pb2.IncrementRequest, gateway.mutate),
                "Touch": (kv_pb2.TouchRequest, gateway.mutate),
                "Transact": (kv_pb2.TransactRequest, gateway.transact),
                "GetByIndex": (kv_pb2.GetByIndexRequest, gateway.get_by_index),
                "Scan": (kv_pb2.ScanRequest, gateway.scan),
                "Batch": (kv_pb2.BatchRequest, gateway.batch),
                "Resolve": (kv_pb2.ResolveRequest, deprecated.resolve(gateway.resolve)),
                "DeleteRange": (kv_pb2.DeleteRangeRequest, gateway.delete_range),
                "ListIndexes": (kv_pb2.ListIndexesRequest, gateway.list_indexes),
            },
            watches=gateway.watches,
        ),
        calls.service(
            CLUSTER,
            {
                "Topology": (cluster_pb2.TopologyRequest, lambda _, deadline: status_collector.topology(deadline)),
                "Status": (
                    cluster_pb2.StatusRequest,
                    deprecated.status(lambda _, deadline: status_collector.status(deadline)),
                ),
                "Explain": (
                    cluster_pb2.ExplainRequest,
                    lambda request, deadline: key_explainer.explain(request.key, deadline),
                ),
                "Change": (cluster_pb2.ChangeRequest, deprecated.change(admin_commands.execute)),
            },
            streams={"Scrub": (cluster_pb2.ScrubRequest, deprecated.scrub(scrub_reports.scrub))},
        ),
        calls.service(
            AUTH,
            {
                "WhoAmI": (auth_pb2.WhoAmIRequest, answer_without_users),
                "ListAccess": (auth_pb2.ListAccessRequest, access_commands.list_access),
                "ChangeAccess": (auth_pb2.ChangeAccessRequest, access_commands.change_access),
            },
        ),
        calls.service(
            LEGACY,
            {
                "Get": (legacy_pb2.GetRequest, legacy.get),
                "Set": (legacy_pb2.SetRequest, legacy.set),
                "Delete": (legacy_pb2.DeleteRequest, legacy.delete),
                "GetByIndex": (legacy_pb2.GetByIndexRequest, legacy.get_by_index),
            },
        ),
    )


async def answer_without_users(_request: auth_pb2.WhoAmIRequest, _deadline: float) -> auth_pb2.WhoAmIResponse:
    """The answer to WhoAmI as long as there are no users. server/rights.py has the other one."""
    return auth_pb2.WhoAmIResponse()


class LegacyService:
    """api.DistributedStorageEngine. A record has at most one index entry."""

    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway

    async def get(self, request: legacy_pb2.GetRequest, deadline: float) -> legacy_pb2.GetResponse:
        answer = await self._gateway.get(kv_pb2.GetRequest(key=request.key), deadline)
        return legacy_pb2.GetResponse(value=answer.value)

    async def set(
        self, request: legacy_pb2.SetRequest, deadline: float, user: Permissions | None = None
    ) -> legacy_pb2.SetResponse:
        entry = kv_pb2.IndexEntry(name=request.index, value=request.index_value)
        indexes = [entry] if request.index or request.index_value else []
        await self._gateway.mutate(
            kv_pb2.SetRequest(key=request.key, value=request.value, indexes=indexes), deadline, user
        )
        return legacy_pb2.SetResponse()

    async def delete(
        self, request: legacy_pb2.DeleteRequest, deadline: float, user: Permissions | None = None
    ) -> legacy_pb2.DeleteResponse:
        await self._gateway.mutate(kv_pb2.DeleteRequest(key=request.key), deadline, user)
        return legacy_pb2.DeleteResponse()

    async def get_by_index(
        self, request: legacy_pb2.GetByIndexRequest, deadline: float, user: Permissions | None = None
    ) -> legacy_pb2.GetByIndexResponse:
        """All keys in one answer, because the contract has no pages. Raises InvalidRequest if they are too large."""
        query = kv_pb2.GetByIndexRequest(index=request.index, equals=request.value, limit=PAGE_ITEMS)
        answer, size = legacy_pb2.GetByIndexResponse(), 0
        while True:
            page = await self._gateway.get_by_index(query, deadline, user)
            size += sum(len(match.key) for match in page.matches)
            if size > ANSWER_BYTES_MAX:
                message = "the keys do not fit into one answer; ringhold.v1.KV.GetByIndex returns them in pages"
                raise error_for(Reason.ANSWER_TOO_LARGE, message, {"size": str(size), "limit": str(ANSWER_BYTES_MAX)})
            answer.keys.extend(match.key for match in page.matches)
            if not page.next_page_token:
                return answer
            query.page_token = page.next_page_token
