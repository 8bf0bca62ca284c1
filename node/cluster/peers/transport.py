"""The interface of the connections between nodes. `NetworkTransport` implements it over gRPC and WebSockets.

Tests use a simulated network instead, because gRPC's C core can't be made deterministic.
"""

from collections.abc import AsyncGenerator, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Protocol, TypeAlias, TypeVar

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Frame, Heartbeat, RaftFrame, SnapshotChunk, SnapshotRequest

FrameKind = TypeVar("FrameKind", Frame, RaftFrame)
FrameKind_contra = TypeVar("FrameKind_contra", Frame, RaftFrame, contravariant=True)

Chunks: TypeAlias = AsyncGenerator[SnapshotChunk]


@dataclass(frozen=True, slots=True)
class PeerAddress:
    """The current addresses of a node's servers, as `host:port`."""

    grpc: str
    http: str
    name: str = ""
    """The name of the node. With TLS, its certificate must be for this name."""


class SessionEnded(Exception):
    """The session has ended. The last messages may or may not have arrived."""


class SnapshotRefusal(StrEnum):
    """Why a node does not send a snapshot, or does not continue one."""

    NO_HEALTHY_REPLICA = "no healthy replica"
    """The node has no healthy replica of the group."""
    BUSY = "busy"
    """The node is already sending the maximum number of snapshots."""
    TRANSFER_CLOSED = "view closed"
    """The engine view no longer exists. The receiver must start with a new one."""
    DAMAGED = "damaged"
    """The node has found its own rows damaged."""


class SnapshotRefused(Exception):
    """The peer does not send the snapshot, or stops sending it."""

    def __init__(self, refusal: SnapshotRefusal, message: str) -> None:
        super().__init__(f"{refusal}: {message}")
        self.refusal = refusal


@dataclass(frozen=True, slots=True)
class Unreachable:
    """The address of a peer without a connection, and the latest error, which is empty if the peer has to connect."""

    address: str
    error: str


class Session(Protocol[FrameKind_contra]):
    """A connection to a peer for one kind of frames. Frames arrive in order and at most once.

    The sessions for different kinds of frames are independent: each can end alone, and no order is kept between them.
    """

    @property
    def peer_id(self) -> str:
        """The peer's node id."""

    def bytes_received(self) -> int:
        """A count of bytes that grows while a frame is arriving. Always 0 if the transport sees only whole frames."""

    async def send(self, frame: FrameKind_contra, /) -> None:
        """Return when the transport has accepted the frame (flow control). Raises SessionEnded."""

    @property
    def is_writable(self) -> bool:
        """Whether the transport accepts a frame without waiting. It may always say no."""

    def send_now(self, frame: FrameKind_contra, /) -> None:
        """Send a frame without waiting. Allowed only right after `is_writable`, while no `send` is in progress."""

    def close(self) -> None:
        """End the session. Its handler is notified soon after this call, not within it."""


class SessionHandler(Protocol[FrameKind]):
    """Receives the events of sessions of one kind. All calls come from the event loop's thread, one at a time.

    There are no events of an outdated process of a peer once a hello of a newer one has been received.
    """

    def session_began(self, session: Session[FrameKind], /) -> None:
        """A session has been opened. There are no further frames of earlier sessions with the same peer."""

    def frame_received(self, session: Session[FrameKind], frame: FrameKind, /) -> None: ...

    def session_ended(self, session: Session[FrameKind], /) -> None:
        """There are no further frames of this session."""


class RaftHandler(SessionHandler[RaftFrame], Protocol):
    def receive_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        """Heartbeats are independent of sessions. They may be lost, repeated, or arrive out of order."""


class SnapshotServer(Protocol):
    def serve_snapshot(self, peer_id: str, request: SnapshotRequest) -> Chunks:
        """The requested chunks, each created when it is needed. The last one has `is_last` set.

        Raises SnapshotRefused, EngineFailed. If the generator is closed early, the peer can continue the snapshot
        later.
        """


@dataclass(frozen=True, slots=True)
class PeerHandlers:
    """The parts of the node that handle what peers send."""

    requests: SessionHandler[Frame]
    raft: RaftHandler
    snapshots: SnapshotServer


class Transport(Protocol):
    """Keeps sessions of all kinds open with every peer."""

    def start(self, handlers: PeerHandlers) -> None:
        """Start to accept and to open sessions, and to send snapshots."""

    def set_peers(self, addresses: Mapping[str, PeerAddress]) -> None:
        """Keep sessions open with exactly these nodes, given by their ids. Does nothing after `stop`."""

    def send_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        """Send a heartbeat, unless there is no connection. Of the heartbeats that wait, only the newest is sent.

        Heartbeats do not wait for frames. The caller does not change the heartbeat afterwards.
        """

    def fetch_snapshot(self, peer_id: str, request: SnapshotRequest) -> Chunks:
        """The chunks that the peer's `SnapshotServer` sends, in order and without gaps.

        The peer creates chunks only as fast as they are consumed. No session is needed. The caller closes the generator
        if it does not consume all chunks. Raises SnapshotRefused, and SessionEnded if the connection fails.
        """

    def unreachable(self) -> Mapping[str, Unreachable]:
        """The peers that lack a connection, by node id."""

    async def stop(self) -> None:
        """End all sessions, and all snapshots being sent. Those being received are closed by their callers."""
