"""One end of a stream to a peer, over gRPC or a WebSocket.

gRPC and WebSockets transfer bytes, so that nothing is parsed before both ends have authenticated each other.
"""

import asyncio
import os
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Generic, Protocol, TypeVar

import grpc
from aiohttp import ClientConnectorError, ClientSSLError
from google.protobuf.message import DecodeError

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Frame, Heartbeat, RaftFrame
from ringhold.gossip.cluster_secrets import NotAuthenticated

from ...state.own_records.starts import ProcessIncarnation
from ...state.raft.validation import InvalidMessage
from .peer_websocket import PeerWebSocket
from .transport import SessionEnded

STREAM_ERRORS = (grpc.RpcError, grpc.aio.BaseError, asyncio.InvalidStateError, ConnectionError)
"""Errors of reads and writes on a stream that has ended.

gRPC clients raise the first and the third, gRPC servers the second, WebSockets the fourth.
"""

COMMON_CAUSE = re.compile("Connection (refused|timed out|reset by peer)|No route to host|Network is unreachable")
AIOHTTP_WRAPPING = re.compile(r"Cannot connect to host \S+ ssl:[^\[]*\[(.*)\]")
STATUS_PREFIX = re.compile(
    r"^(failed to connect to all addresses; last error: )?"
    rf"({'|'.join(code.name for code in grpc.StatusCode)}): (ipv[46]:\S+ )?"
)
"""Matches the status code before a message, which says little: even a harmless refusal has PERMISSION_DENIED."""

Message = TypeVar("Message", Frame, RaftFrame, Heartbeat)


class ByteStream(Protocol):
    """The common interface of gRPC streams, on both sides, and of `PeerWebSocket`."""

    async def write(self, message: bytes, /) -> None: ...
    async def read(self) -> object:
        """The next message as bytes, or something else at the end."""


class AcceptedStream(ByteStream, Protocol):
    """A stream that a peer has opened."""

    def peer(self) -> str:
        """The address from which it was opened."""

    def auth_context(self) -> Mapping[str, Iterable[bytes]]:
        """What TLS says about the peer. `peer_uri` has the URIs in its certificate."""

    async def abort(self, code: grpc.StatusCode, details: str, /) -> object:
        """End the stream, and send the reason. May raise one of STREAM_ERRORS."""


@dataclass(eq=False, slots=True)
class PeerStream(Generic[Message]):
    """A stream of messages of one kind, after the hellos were exchanged. This end is over when `ended` is set.

    It is the `Session` of a stream of frames.
    """

    kind: type[Message]
    peer_id: str
    incarnation: ProcessIncarnation
    socket: PeerWebSocket
    ended: asyncio.Event = field(default_factory=asyncio.Event)

    def bytes_received(self) -> int:
        return self.socket.bytes_received

    async def send(self, message: Message, /) -> None:
        try:
            await self.socket.write(message.SerializeToString())
        except ConnectionError as error:
            raise SessionEnded(str(error)) from error

    @property
    def is_writable(self) -> bool:
        return self.socket.is_writable

    def send_now(self, message: Message, /) -> None:
        self.socket.write_now(message.SerializeToString())

    def decode(self, encoded: bytes) -> Message:
        """Raises InvalidMessage."""
        try:
            return self.kind.FromString(encoded)
        except DecodeError as error:
            raise InvalidMessage(f"it is not a {self.kind.__name__}") from error

    def close(self) -> None:
        self.ended.set()


async def wait_for_end(tether: ByteStream) -> None:
    """Return when a tether, a stream that carries no messages (network_transport.py), has ended or carried one."""
    with suppress(*STREAM_ERRORS):
        await tether.read()


class NoHello(Exception):
    """The peer has ended the stream without a hello. The message says why."""


async def read_in_handshake(stream: ByteStream) -> bytes:
    """A message before the first one of the stream's kind, on a stream that this node has opened.

    Raises NoHello if the peer has ended the stream, and NotAuthenticated if it gives this as the reason.
    """
    try:
        message = await stream.read()
    except STREAM_ERRORS as error:
        is_authenticated = grpc.StatusCode.UNAUTHENTICATED.name not in str(error)
        raise (NoHello if is_authenticated else NotAuthenticated)(describe_error(error)) from error
    if not isinstance(message, bytes):
        raise NoHello("the peer closed the connection without a reason")
    return message


def describe_error(error: BaseException) -> str:
    """Describe an error for logs and the cluster status, without the internals of gRPC and aiohttp."""
    if isinstance(error, TimeoutError):
        return "no answer in time"
    if isinstance(error, grpc.aio.AioRpcError):
        return plain_error(error.details() or error.code().name)
    cause = error.__cause__
    if isinstance(cause, ClientConnectorError) and not isinstance(cause, ClientSSLError) and (cause.errno or 0) > 0:
        return os.strerror(cause.errno or 0).lower()  # asyncio replaces this text with "Connect call failed"
    return plain_error(str(error) or type(error).__name__)


def plain_error(text: str) -> str:
    """The cause in a library's message about a failed connection.

    >>> plain_error("Cannot connect to host db:1 ssl:default [Name or service not known]")
    'Name or service not known'
    """
    if found := COMMON_CAUSE.search(text):
        return found[0].lower()
    if found := AIOHTTP_WRAPPING.fullmatch(text):
        return found[1]
    return STATUS_PREFIX.sub("", text)
