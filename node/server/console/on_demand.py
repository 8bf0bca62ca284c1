"""Routes HTTP requests to the console or the REST API, and loads the console at its first request.

So a node that nobody looks at has neither the templates nor their library in its memory.
"""

import asyncio
from collections.abc import Awaitable

from aiohttp import web

from ..http_connections import HttpHandler
from ..rest.api import CONSOLE_PREFIX, PREFIX
from ..rest.browsers import PROTECTIVE_HEADERS
from .context import ConsoleContext


class ConsoleOnDemand:
    """Serves the paths of the console, and passes all other requests to `rest`."""

    def __init__(self, context: ConsoleContext, rest: HttpHandler) -> None:
        self._context = context
        self._rest = rest
        self._loading = asyncio.Lock()
        self._console: HttpHandler | None = None

    def handle(self, request: web.BaseRequest) -> Awaitable[web.StreamResponse]:
        path = request.rel_url.raw_path
        if path.startswith(PREFIX):
            return self._rest(request)
        if path.startswith(CONSOLE_PREFIX):
            return self._serve(request)
        wants_page = path == "/console" or (path == "/" and "text/html" in request.headers.get("Accept", ""))
        return lead_to_console() if wants_page and request.method == "GET" else self._rest(request)

    async def _serve(self, request: web.BaseRequest) -> web.StreamResponse:
        async with self._loading:
            if self._console is None:  # importing and compiling take far longer than the loop may be blocked (P8)
                self._console = await asyncio.to_thread(load_console, self._context)
        return await self._console(request)


def load_console(context: ConsoleContext) -> HttpHandler:
    from .rendering import Templates
    from .site import ConsoleSite

    return ConsoleSite(context, Templates()).handle


async def lead_to_console() -> web.StreamResponse:
    return web.Response(status=303, headers=[*PROTECTIVE_HEADERS, ("Location", CONSOLE_PREFIX), ("Vary", "Accept")])
