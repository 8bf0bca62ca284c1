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
from .transport import FrameKind, SessionEnded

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
Written_contra = TypeVar("Written_contra", Frame, RaftFrame, Heartbeat, contravariant=True)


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


class Stream(Protocol[Written_contra]):
    """A stream of messages of one kind."""

    async def write(self, message: Written_contra, /) -> None: ...
    async def read(self) -> object: ...


class MessageStream(Generic[Message]):
    """The messages of a stream of bytes, after the hellos were exchanged."""

    def __init__(self, stream: ByteStream, kind: type[Message]) -> None:
        self._stream = stream
        self._kind: type[Message] = kind
        self.socket = stream if isinstance(stream, PeerWebSocket) else None
        """The stream if it is a WebSocket, which alone can be written to without waiting."""

    async def write(self, message: Message, /) -> None:
        await self._stream.write(message.SerializeToString())

    async def read(self) -> Message | None:
        """The next message; None at the end. Raises one of STREAM_ERRORS."""
        encoded = await self._stream.read()
        return self._kind.FromString(encoded) if isinstance(encoded, bytes) else None


@dataclass(eq=False, slots=True)
class PeerStream(Generic[Message]):
    """A stream after the hellos were exchanged. This end is over when `ended` is set."""

    kind: type[Message]
    peer_id: str
    incarnation: ProcessIncarnation
    stream: Stream[Message]
    ended: asyncio.Event = field(default_factory=asyncio.Event)


class StreamSession(Generic[FrameKind]):
    def __init__(self, stream: PeerStream[FrameKind]) -> None:
        self._stream: PeerStream[FrameKind] = stream
        self._socket = stream.stream.socket if isinstance(stream.stream, MessageStream) else None

    @property
    def peer_id(self) -> str:
        return self._stream.peer_id

    def bytes_received(self) -> int:
        return 0 if self._socket is None else self._socket.incoming.count

    async def send(self, frame: FrameKind, /) -> None:
        try:
            await self._stream.stream.write(frame)
        except STREAM_ERRORS as error:
            raise SessionEnded(str(error)) from error

    @property
    def is_writable(self) -> bool:
        return self._socket is not None and self._socket.is_writable

    def send_now(self, frame: FrameKind, /) -> None:
        assert self._socket is not None
        self._socket.write_now(frame.SerializeToString())

    def close(self) -> None:
        self._stream.ended.set()


class HeartbeatSender:
    """Sends heartbeats over a stream. While one is being sent, only the newest of the others is kept."""

    def __init__(self, stream: PeerStream[Heartbeat]) -> None:
        self._stream = stream
        self._socket = stream.stream.socket if isinstance(stream.stream, MessageStream) else None
        self._newest = Heartbeat()
        self._has_heartbeat = asyncio.Event()

    def put(self, heartbeat: Heartbeat) -> None:
        """Send this heartbeat next. Replaces one that was not sent yet."""
        is_next = not self._has_heartbeat.is_set() and not self._stream.ended.is_set()
        if is_next and self._socket is not None and self._socket.is_writable:
            self._socket.write_now(heartbeat.SerializeToString())
            return
        self._newest = heartbeat
        self._has_heartbeat.set()

    async def run(self) -> None:
        """Send until the stream ends."""
        try:
            while True:
                await self._has_heartbeat.wait()
                self._has_heartbeat.clear()
                if self._stream.ended.is_set():
                    return
                await self._stream.stream.write(self._newest)
        except STREAM_ERRORS:
            self._stream.ended.set()


async def read_message(stream: Stream[Message], kind: type[Message]) -> Message | None:
    """The next message; None if the stream has ended or failed. Raises InvalidMessage if it can't be decoded."""
    try:
        message = await stream.read()
    except STREAM_ERRORS:
        return None
    except DecodeError as error:
        raise InvalidMessage(f"it is not a {kind.__name__}") from error
    return message if isinstance(message, kind) else None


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
