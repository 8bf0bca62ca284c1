"""Serves the gRPC API of the Go predecessor, by translating it to ringhold.v1.KV."""

from ...api.errors import Reason, error_for
from ...api.proto.api import distributed_storage_engine_pb2 as legacy_pb2
from ...api.proto.ringhold.v1 import kv_pb2
from ...ring.access import Permissions
from ..gateway.gateway import Gateway

PAGE_ITEMS = 1_000
ANSWER_BYTES_MAX = 3 * 1024 * 1024
"""The size of all keys in an answer of `LegacyService.get_by_index`."""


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
