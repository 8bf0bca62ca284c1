"""The bytes that arrive on a WebSocket between nodes."""

import asyncio

from fuzz.targets.rest_requests import DiscardingTransport
from support.virtual_time import virtual_time

from ringhold.node.cluster.peers.peer_websocket import PeerWebSocket

FRAME_BYTES_MAX = 300


class UpgradedTransport(DiscardingTransport):
    def get_protocol(self) -> asyncio.BaseProtocol:
        return asyncio.Protocol()

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        """The target passes the bytes on itself."""


@virtual_time
async def check(data: bytes) -> None:
    """No message exceeds the limit, and the messages do not depend on the pieces in which the bytes arrive."""
    messages = await messages_in([data])
    assert all(len(each) <= FRAME_BYTES_MAX for each in messages)
    assert await messages_in([bytes([each]) for each in data]) == messages


async def messages_in(pieces: list[bytes]) -> list[bytes]:
    socket = PeerWebSocket(
        transport=UpgradedTransport(), peer="", kind="", has_tls=False, is_opener=False, frame_bytes_max=FRAME_BYTES_MAX
    )
    for piece in pieces:
        socket.data_received(piece)
    socket.eof_received()
    messages: list[bytes] = []
    await socket.deliver(messages.append)
    return messages
