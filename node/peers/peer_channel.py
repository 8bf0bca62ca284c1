"""The gRPC channel to a peer. It is created again whenever all streams on it have ended."""

from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import grpc

from ...api._internal.wire.channels import ChannelTls, keepalive, open_async_channel, reconnection
from .peer_methods import ByteCall, PeerMethod, call_peer

CHANNEL_OPTIONS = (
    *keepalive(5.0, 3.0),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.max_send_message_length", -1),
    ("grpc.max_receive_message_length", -1),
    *reconnection(connect_timeout_s=5.0, pause_s_max=1.0),  # the timeout of the hello ends an attempt earlier
    ("grpc.use_local_subchannel_pool", 1),
)


class PeerChannel:
    """The channel that the gRPC streams to a peer share.

    A gRPC channel keeps its connection even if the peer's name resolves to another machine by now. That machine would
    refuse all streams. A new channel resolves the name again, and uses the newest certificate.
    """

    def __init__(self, tls: Callable[[], ChannelTls | None]) -> None:
        self._tls = tls
        self._channels: dict[str, grpc.aio.Channel] = {}
        """By target. There are two while one stream has found the peer at a new address, and the other not yet."""
        self._open_streams: Counter[str] = Counter()

    @asynccontextmanager
    async def stream(self, method: PeerMethod, target: str) -> AsyncIterator[ByteCall]:
        """A call that is cancelled when the block ends."""
        if target not in self._channels:
            self._channels[target] = open_async_channel(target, CHANNEL_OPTIONS, tls=self._tls())
        self._open_streams[target] += 1
        call = call_peer(self._channels[target], method)
        try:
            yield call
        finally:
            call.cancel()
            self._open_streams[target] -= 1
            if not self._open_streams[target]:
                del self._open_streams[target]
                await self._channels.pop(target).close()
