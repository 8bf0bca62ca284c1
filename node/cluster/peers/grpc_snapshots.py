"""Snapshots over gRPC: one stream each, on a connection of its own, so that it delays no other messages.

The receiver's flow-control windows are small and fixed, and the sender creates a chunk only when no more than one is
still being sent. So neither side buffers much.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import aclosing
from dataclasses import dataclass, field

import grpc
from google.protobuf.message import DecodeError

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import SnapshotChunk, SnapshotRequest
from ringhold.core.wire.channels import ChannelTls, keepalive, open_async_channel, raise_if_cancelled

from ...base.runtime.supervisor import Supervisor
from .peer_methods import PeerMethod, call_peer
from .streams import AcceptedStream, ByteStream
from .transport import Chunks, SessionEnded, SnapshotRefusal, SnapshotRefused, SnapshotServer

WINDOW_BYTES = 2 * 1024 * 1024
"""Bytes in transit to a receiver. With it, two streams reach the default rate limit at a round trip of 60 ms.

gRPC buffers up to twice as much. A broken stream loses that, and resumes only if the source still has it, so this must
not exceed half of KEPT_BYTES_MIN (snapshots/live_transfer.py) in any release."""

CHANNEL_OPTIONS = (
    ("grpc.http2.lookahead_bytes", WINDOW_BYTES),
    ("grpc.http2.bdp_probe", 0),
    ("grpc.max_receive_message_length", -1),
    *keepalive(5.0, 3.0),
    ("grpc.use_local_subchannel_pool", 1),
)

STATUS_BY_REFUSAL = {
    SnapshotRefusal.NO_HEALTHY_REPLICA: grpc.StatusCode.FAILED_PRECONDITION,
    SnapshotRefusal.BUSY: grpc.StatusCode.ABORTED,
    SnapshotRefusal.TRANSFER_CLOSED: grpc.StatusCode.NOT_FOUND,
    SnapshotRefusal.DAMAGED: grpc.StatusCode.DATA_LOSS,
}
"""The status with which each refusal is sent. gRPC itself uses none of these codes."""

REFUSAL_BY_STATUS = {status: refusal for refusal, status in STATUS_BY_REFUSAL.items()}


@dataclass(eq=False, slots=True)
class OutgoingSnapshot:
    """A stream to a peer. After its end, it was complete, refused, or otherwise interrupted."""

    ended: asyncio.Event = field(default_factory=asyncio.Event)
    refusal: SnapshotRefused | None = None
    is_complete: bool = False


class SnapshotSenders:
    """Sends snapshots in answer to the requests of peers."""

    def __init__(self, supervisor: Supervisor) -> None:
        self._supervisor = supervisor
        self._tasks: dict[asyncio.Task[None], None] = {}

    async def serve(
        self, server: SnapshotServer, peer_id: str, request: SnapshotRequest, stream: AcceptedStream
    ) -> None:
        """Send the requested chunks of `server`. Returns when all are sent or either side ends the stream."""
        outgoing = OutgoingSnapshot()
        chunks = server.serve_snapshot(peer_id, request)
        task = self._supervisor.spawn(f"snapshot to {peer_id}", self._send(chunks, stream, outgoing))
        task.add_done_callback(lambda _: outgoing.ended.set())
        self._tasks[task] = None
        try:
            await outgoing.ended.wait()
        finally:
            task.cancel()
            del self._tasks[task]
        if outgoing.refusal is not None:
            await stream.abort(STATUS_BY_REFUSAL[outgoing.refusal.refusal], str(outgoing.refusal))
        if not outgoing.is_complete:
            await stream.abort(grpc.StatusCode.UNAVAILABLE, "this node is stopping")

    def stop(self) -> None:
        for task in self._tasks:
            task.cancel()

    async def _send(self, chunks: Chunks, stream: AcceptedStream, outgoing: OutgoingSnapshot) -> None:
        """Write the chunks to the stream, and note in `outgoing` how that ends. Raises EngineFailed."""
        try:
            async with aclosing(chunks):
                async for chunk in chunks:
                    await stream.write(chunk.SerializeToString())
            outgoing.is_complete = True
        except SnapshotRefused as refusal:
            outgoing.refusal = refusal
        except grpc.RpcError, grpc.aio.BaseError:
            return  # the receiver or its connection is gone


async def fetch_chunks(
    address: str,
    request: SnapshotRequest,
    exchange_hellos: Callable[[ByteStream], Awaitable[object]],
    tls: ChannelTls | None = None,
) -> Chunks:
    """Request a snapshot from the node at `address`. See `Transport.fetch_snapshot`.

    `exchange_hellos` must raise SessionEnded if a node refuses the other.
    """
    async with open_async_channel(address, CHANNEL_OPTIONS, tls=tls) as channel:
        call = call_peer(channel, PeerMethod.SNAPSHOT)
        try:
            await exchange_hellos(call)
            await call.write(request.SerializeToString())
            while isinstance(chunk := await call.read(), bytes):
                yield SnapshotChunk.FromString(chunk)
        except grpc.aio.AioRpcError as error:
            raise_if_cancelled()
            raise to_snapshot_error(error) from error
        except (grpc.aio.BaseError, asyncio.InvalidStateError, DecodeError) as error:
            raise SessionEnded(str(error)) from error
        finally:
            call.cancel()


def to_snapshot_error(error: grpc.aio.AioRpcError) -> SnapshotRefused | SessionEnded:
    refusal = REFUSAL_BY_STATUS.get(error.code())
    details = error.details() or error.code().name
    return SessionEnded(details) if refusal is None else SnapshotRefused(refusal, details.partition(": ")[2])
