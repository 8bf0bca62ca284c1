"""The simple interface, api.DistributedStorageEngine: Get, Set, Delete and GetByIndex.

Each method translates its request to that of ringhold.v1.KV, and calls the gateway. These messages have no request ID,
so that of a write comes from a header (request_ids.py).
"""

from ...api.errors import Reason, error_for
from ...api.proto.api import distributed_storage_engine_pb2 as engine_pb2
from ...api.proto.ringhold.v1 import kv_pb2
from ...core.wire.merge import VALUE_END
from ...core.wire.stored_rows import STORED_FORMAT
from ...ring.access import Permissions
from ..requests.gateway.gateway import Gateway
from ..requests.query.large_queries import LargeLaneEntry

PAGE_ITEMS = 1_000
ANSWER_BYTES_MAX = 3 * 1024 * 1024
"""The limit for the total size of the keys in an answer of `SimpleService.get_by_index`."""

WAITING_BYTES_MAX = 128 * 1024
"""The size of the keys that a large lookup may keep while it waits for its turn (P12). With more, it starts over."""

LARGE_LOOKUPS_MAX = 4_096
"""The size at which the cache of large lookups is cleared. Each of them then reads a page before it waits, once."""


class SimpleService:
    """Implements api.DistributedStorageEngine, whose Set writes at most one index entry."""

    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway
        self._large_lookups: set[int] = set()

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
        self,
        request: engine_pb2.GetByIndexRequest,
        deadline: float,
        user: Permissions | None = None,
        large_lane: LargeLaneEntry | None = None,
    ) -> engine_pb2.GetByIndexResponse:
        """All keys in one answer, because the contract has no pages. Raises InvalidRequest if they are too large.

        A lookup with more than a page of matches is *large*, and waits for its turn in `large_lane`. If it was large
        the last time, it does so before its first page, so that a refusal wastes no work.
        """
        lookup = AllMatches(gateway=self._gateway, request=request, deadline=deadline, user=user)
        identity = hash((request.index, request.value, user and user.user))
        if identity not in self._large_lookups:
            while not lookup.is_complete and len(lookup.keys) < PAGE_ITEMS:
                await lookup.read_page()
            if lookup.is_complete:
                return lookup.response()
            self._remember_as_large(identity)
            if lookup.size > WAITING_BYTES_MAX:
                lookup = AllMatches(gateway=self._gateway, request=request, deadline=deadline, user=user)
        if large_lane is not None:
            await large_lane.move()
        while not lookup.is_complete:
            await lookup.read_page()
        if len(lookup.keys) <= PAGE_ITEMS:
            self._large_lookups.discard(identity)
        return lookup.response()

    def _remember_as_large(self, identity: int) -> None:
        if len(self._large_lookups) >= LARGE_LOOKUPS_MAX:
            self._large_lookups.clear()
        self._large_lookups.add(identity)


class AllMatches:
    """Collects the keys of one lookup, page by page. `size` is their total size in bytes."""

    def __init__(
        self, *, gateway: Gateway, request: engine_pb2.GetByIndexRequest, deadline: float, user: Permissions | None
    ) -> None:
        self.keys: dict[bytes, None] = {}  # unlike a set, it keeps the sorted runs, which are quick to merge
        self.size = 0
        self.is_complete = False
        self._gateway = gateway
        self._deadline = deadline
        self._user = user
        # The contract has no types, so "36" also means the number. Explicit entries are never inferred.
        self._query = kv_pb2.GetByIndexRequest(
            index=request.index, equals=request.value, infer_types=True, limit=PAGE_ITEMS, stored_format=STORED_FORMAT
        )

    async def read_page(self) -> None:
        page = await self._gateway.get_by_index(self._query, self._deadline, self._user)
        found = [pair.partition(VALUE_END)[2] for pair in page.stored.pairs[:]]  # index value, VALUE_END, key
        new_keys = {key: None for key in found if key not in self.keys}
        self.size += sum(map(len, new_keys))
        if self.size > ANSWER_BYTES_MAX:
            message = "the keys do not fit into one answer; ringhold.v1.KV.GetByIndex returns them in pages"
            raise error_for(Reason.ANSWER_TOO_LARGE, message, {"size": str(self.size), "limit": str(ANSWER_BYTES_MAX)})
        self.keys |= new_keys
        if page.next_page_token:
            self._query.page_token = page.next_page_token
        else:
            self.is_complete = True

    def response(self) -> engine_pb2.GetByIndexResponse:
        # Pages are ordered by index value first, and a record can match as a string and as a number.
        return engine_pb2.GetByIndexResponse(keys=sorted(self.keys))
