"""The server for direct connections: it creates them, checks their timeouts with one timer, and ends them."""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from ringhold.api.limits import Limits
from ringhold.core.wire.frames import NodeHello

from ...base.memory_budget import MemoryBudget
from ..admission.unchecked_bytes import UncheckedBytes
from ..dispatcher import Dispatcher
from ..tls_connections import HandshakeLog
from .connection import DirectConnection, DirectService

CHECK_INTERVAL_S = 5.0


class DirectServer:
    """Serves every method of the dispatcher that has one response. `identity` returns the ids of cluster and node."""

    def __init__(
        self,
        *,
        dispatcher: Dispatcher,
        identity: Callable[[], tuple[str, str]],
        limits: Limits,
        memory: MemoryBudget,
        needs_certificate: bool = False,
        is_accepting: bool = True,
    ) -> None:
        self.is_accepting = is_accepting
        methods = [method for method in dispatcher.handlers if method.kind in {"unary", "change"}]
        names = [method.name for method in methods]
        # As much as gRPC accepts of a request before it has checked the caller. Larger ones gain nothing here.
        body_bytes_max = memory.window_bytes
        self._service = DirectService(
            dispatcher=dispatcher,
            methods=methods,
            hello=lambda: NodeHello(*identity(), names, body_bytes_max, limits.requests_waiting_max),
            header_bytes_max=limits.metadata_bytes_max,
            needs_certificate=needs_certificate,
            handshake_log=HandshakeLog("http"),
        )
        self._counters = dispatcher.counters
        self._connections: dict[DirectConnection, None] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._has_none = asyncio.Event()

    def connection(self, unchecked: UncheckedBytes) -> DirectConnection:
        """The protocol for a socket on which the preamble has arrived."""
        connection = DirectConnection(service=self._service, unchecked=unchecked, on_lost=self._forget)
        self._connections[connection] = None
        self._counters.direct_connections += 1
        self._has_none.clear()
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(CHECK_INTERVAL_S, self._check_times)
        return connection

    def _forget(self, connection: DirectConnection) -> None:
        del self._connections[connection]
        self._counters.direct_connections -= 1
        if not self._connections:
            self._has_none.set()

    def _check_times(self) -> None:
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(CHECK_INTERVAL_S, self._check_times) if self._connections else None
        now = loop.time()
        for connection in list(self._connections):
            connection.check_times(now)

    async def stop(self, grace_s: float) -> None:
        """Accept no more requests, and return when all are answered. Those that take longer are cancelled."""
        self.is_accepting = False
        if not self._connections:
            return
        try:
            for connection in list(self._connections):
                connection.end()
            with suppress(TimeoutError):
                async with asyncio.timeout(grace_s):
                    await self._has_none.wait()
        finally:
            for connection in list(self._connections):
                connection.abort()
        await self._has_none.wait()
