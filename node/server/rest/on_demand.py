"""Loads the REST API at its first request. A local directory rarely gets one, and starts faster without it."""

import asyncio
from collections.abc import Callable

from aiohttp import web

from .api import RestApi


class RestOnDemand:
    def __init__(self, load: Callable[[], RestApi]) -> None:
        self._load = load
        self._loading = asyncio.Lock()
        self._rest: RestApi | None = None

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        async with self._loading:
            if self._rest is None:  # the imports take far longer than the loop may be blocked (P8)
                self._rest = await asyncio.to_thread(self._load)
        return await self._rest.handle(request)
