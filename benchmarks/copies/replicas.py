"""Reads the replicas of one node. Ringhold's client can't, because it chooses the node for each page by itself."""

import asyncio
import time
from collections.abc import AsyncIterator
from typing import Any

import grpc

from ringhold.api.client._core import wire
from ringhold.api.client.operations import index_request
from ringhold.api.proto.ringhold.v1 import kv_pb2, kv_pb2_grpc
from ringhold.core.wire.channels import open_channel

from ..harness.errors import BenchmarkFailed
from ..systems.servers import POLL_S


class LocalReplicas:
    """A node answers stale reads from its own replicas. `written_at` is the monotonic time after the last write."""

    def __init__(self, address: str, written_at: float) -> None:
        self._address = address
        self._written_at = written_at

    def scan(self, *, page_size: int, timeout: float) -> AsyncIterator[Any]:
        return self._items("Scan", wire.scan_request(None, None, None, None), page_size, timeout)

    def find(
        self, name: str, *, with_records: bool, missing_ok: bool, page_size: int, timeout: float
    ) -> AsyncIterator[Any]:
        assert missing_ok, "only the Python client refuses an unknown index"
        request = index_request(name, None, None, None, None)
        request.with_records = with_records
        return self._items("GetByIndex", request, page_size, timeout)

    async def _items(self, method: str, request: Any, page_size: int, timeout_s: float) -> AsyncIterator[Any]:
        request.limit = page_size
        request.consistency = kv_pb2.CONSISTENCY_STALE
        with open_channel(self._address) as channel:
            call = getattr(kv_pb2_grpc.KVStub(channel), method)
            while True:
                quiet_ms = 1000 * (time.monotonic() - self._written_at)
                try:
                    page = await asyncio.to_thread(call, request, timeout=timeout_s)
                except grpc.RpcError as error:
                    raise BenchmarkFailed(f"{method} at {self._address}: {error}") from error
                behind_ms = wire.behind_ms_of(page)
                if behind_ms is None or behind_ms > quiet_ms:  # the page may rightly lack the last writes
                    await asyncio.sleep(POLL_S)
                    continue
                for item in wire.items_of(request, page):
                    yield item
                if not page.next_page_token:
                    return
                request.page_token = page.next_page_token
