"""Passes each request of another node to the handler of its kind, and turns the handler's errors into replies.

A request that this node sends to itself goes to the same handler, so a caller need not know where its target runs.
"""

from collections.abc import Awaitable, Callable, Coroutine, Mapping
from typing import Any, TypeAlias

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Reply, Request

from ...base.runtime.supervisor import Supervisor
from ...cluster.peers.exchange import Respond, request_failed
from .failures import PEER_ERRORS, to_failure

PeerHandler: TypeAlias = Callable[[Request, Respond], Coroutine[Any, Any, None] | None]
"""Calls `respond` once, now or later, or raises one of the PEER_ERRORS. A coroutine that it returns begins at once.

Reads and commands are too frequent for a task each. Other handlers are made by `at_once` and `in_task`.
"""


class PeerService:
    """The `RequestServer` of a node. `handlers` has the names of the fields of `Request.body` in peer.proto."""

    def __init__(self, handlers: Mapping[str, PeerHandler], supervisor: Supervisor) -> None:
        self.handlers = handlers
        self._supervisor = supervisor

    def serve(self, request: Request, respond: Respond) -> None:
        kind = request.WhichOneof("body") or ""
        try:
            if (work := self._handler_of(kind)(request, respond)) is not None:
                name = f"{kind} of a peer"
                self._supervisor.spawn_request(name, work, lambda: respond(request_failed()), eager_start=True)
        except PEER_ERRORS as error:
            respond(Reply(failure=to_failure(error)))

    async def answer(self, request: Request) -> Reply:
        """Serve a request of this node itself, in the caller's task. Cancelling that ends the work too.

        One of the PEER_ERRORS is raised, or is in the reply. Any other error reaches the caller as it is.
        """
        replies: list[Reply] = []
        if (work := self._handler_of(request.WhichOneof("body") or "")(request, replies.append)) is not None:
            await work
        assert replies, "only `propose` responds later, and the router appends the commands of this node itself"
        return replies[0]

    def _handler_of(self, kind: str) -> PeerHandler:
        if kind not in self.handlers:  # the sender runs a later release
            raise RingholdError("UNKNOWN_REQUEST", "this node does not know this kind of request")
        return self.handlers[kind]


def at_once(answer: Callable[[Request], Reply]) -> PeerHandler:
    """The handler for a function that need not wait."""
    return lambda request, respond: respond(answer(request))


def in_task(answer: Callable[[Request], Awaitable[Reply]]) -> PeerHandler:
    """The handler for a function that waits."""

    async def handle(request: Request, respond: Respond) -> None:
        try:
            respond(await answer(request))
        except PEER_ERRORS as error:
            respond(Reply(failure=to_failure(error)))

    return handle
