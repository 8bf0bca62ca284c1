"""Passes each request of another node to the handler of its kind, and turns the handler's errors into replies."""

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
            if kind not in self.handlers:  # the sender runs a later release
                raise RingholdError("UNKNOWN_REQUEST", "this node does not know this kind of request")
            if (work := self.handlers[kind](request, respond)) is not None:
                name = f"{kind} of a peer"
                self._supervisor.spawn_request(name, work, lambda: respond(request_failed()), eager_start=True)
        except PEER_ERRORS as error:
            respond(Reply(failure=to_failure(error)))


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
