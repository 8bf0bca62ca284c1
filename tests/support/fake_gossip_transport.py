"""The fake of `GossipTransport`, which calls the handlers of other nodes directly."""

from collections.abc import Callable

from ringhold.gossip.config import BODY_BYTES_MAX
from ringhold.gossip.ports import GossipRequestFailed, RequestHandler


class FakeGossipTransport:
    """A transport within one process. `handlers` are the servers by address.

    `cut` receives the sender and the receiver of each message, and returns whether the message is lost. There is no
    delay unless a handler sleeps.
    """

    def __init__(self, *, handlers: dict[str, RequestHandler], origin: str, cut: Callable[[str, str], bool]) -> None:
        self._handlers = handlers
        self._origin = origin
        self._cut = cut

    async def request(
        self, address: str, route: str, body: bytes, timeout_s: float, *, answer_bytes_max: int = BODY_BYTES_MAX
    ) -> bytes:
        handler = self._handlers.get(address)
        if handler is None or self._cut(self._origin, address):
            raise GossipRequestFailed(f"{address} does not answer within {timeout_s} s")
        answer = await handler(route, body)
        if self._cut(address, self._origin):
            raise GossipRequestFailed(f"the answer of {address} is lost")
        if len(answer) > answer_bytes_max:
            raise GossipRequestFailed(f"{address} sent more than {answer_bytes_max} bytes")
        return answer
