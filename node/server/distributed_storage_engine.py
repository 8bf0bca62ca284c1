"""The simple interface, api.DistributedStorageEngine: Get, Set, Delete and GetByIndex.

Each method translates its request to that of ringhold.v1.KV, and calls the gateway. These messages have no request ID,
so that of a write comes from a header (request_ids.py).
"""

from ...api._internal.wire.merge import VALUE_END
from ...api._internal.wire.stored_rows import STORED_FORMAT
from ...api.errors import Reason, error_for
from ...api.proto.api import distributed_storage_engine_pb2 as engine_pb2
from ...api.proto.ringhold.v1 import kv_pb2
from ...ring.access import Permissions
from ..gateway.gateway import Gateway

PAGE_ITEMS = 1_000
ANSWER_BYTES_MAX = 3 * 1024 * 1024
"""The limit for the total size of the keys in an answer of `SimpleService.get_by_index`."""


class SimpleService:
    """Implements api.DistributedStorageEngine, whose Set writes at most one index entry."""

    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway

    async def get(self, request: engine_pb2.GetRequest, deadline: float) -> engine_pb2.GetResponse:
        return engine_pb2.GetResponse(value=await self._gateway.get_value(request.key, deadline))

    async def set(
        self,
        request: engine_pb2.SetRequest,
        deadline: float,
        user: Permissions | None = None,
        *,
        request_id: bytes = b"",
    ) -> engine_pb2.SetResponse:
        write = kv_pb2.SetRequest(key=request.key, value=request.value, request_id=request_id)
        if request.index or request.index_value:
            write.indexes.add(name=request.index, value=request.index_value)
        await self._gateway.mutate(write, deadline, user)
        return engine_pb2.SetResponse()

    async def delete(
        self,
        request: engine_pb2.DeleteRequest,
        deadline: float,
        user: Permissions | None = None,
        *,
        request_id: bytes = b"",
    ) -> engine_pb2.DeleteResponse:
        await self._gateway.mutate(kv_pb2.DeleteRequest(key=request.key, request_id=request_id), deadline, user)
        return engine_pb2.DeleteResponse()

    async def get_by_index(
        self, request: engine_pb2.GetByIndexRequest, deadline: float, user: Permissions | None = None
    ) -> engine_pb2.GetByIndexResponse:
        """All keys in one answer, because the contract has no pages. Raises InvalidRequest if they are too large."""
        # The contract has no types, so "36" also means the number. Explicit entries are never inferred.
        query = kv_pb2.GetByIndexRequest(
            index=request.index, equals=request.value, infer_types=True, limit=PAGE_ITEMS, stored_format=STORED_FORMAT
        )
        keys: dict[bytes, None] = {}  # unlike a set, it keeps the sorted runs, which are quick to merge
        size = 0
        while True:
            page = await self._gateway.get_by_index(query, deadline, user)
            found = [pair.partition(VALUE_END)[2] for pair in page.stored.pairs[:]]  # index value, VALUE_END, key
            new_keys = {key: None for key in found if key not in keys}
            size += sum(map(len, new_keys))
            if size > ANSWER_BYTES_MAX:
                message = "the keys do not fit into one answer; ringhold.v1.KV.GetByIndex returns them in pages"
                raise error_for(Reason.ANSWER_TOO_LARGE, message, {"size": str(size), "limit": str(ANSWER_BYTES_MAX)})
            keys |= new_keys
            if not page.next_page_token:
                # Pages are ordered by index value first, and a record can match as a string and as a number.
                return engine_pb2.GetByIndexResponse(keys=sorted(keys))
            query.page_token = page.next_page_token
