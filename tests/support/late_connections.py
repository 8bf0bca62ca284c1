"""Closes connections that an asyncio server has accepted right before it was closed.

asyncio accepts a connection in one iteration of the event loop, and creates its transport in the next. If the server is
closed in between, an assertion fails and the socket stays open (CPython issue gh-109564). A node exits anyway. In tests
the garbage collector finds the socket later, and its ResourceWarning fails whichever test runs then.
"""

import socket
from asyncio import Server
from asyncio.selector_events import BaseSelectorEventLoop
from typing import Any


def close_late_connections() -> None:
    """Change all event loops of this process."""
    loop_class: Any = BaseSelectorEventLoop
    create_transport = loop_class._accept_connection2

    async def accept(
        loop: BaseSelectorEventLoop, make_protocol: Any, accepted: socket.socket, *rest: Any, **options: Any
    ) -> None:
        if any(isinstance(each, Server) and not each.is_serving() for each in rest):
            accepted.close()
        else:
            await create_transport(loop, make_protocol, accepted, *rest, **options)

    loop_class._accept_connection2 = accept
