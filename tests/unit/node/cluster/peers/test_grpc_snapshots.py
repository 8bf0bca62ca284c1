"""Snapshots between nodes over real sockets: permissions, errors and flow control."""

import asyncio
from contextlib import aclosing
from dataclasses import dataclass, field

import grpc
import pytest
from support.cluster_secrets import authenticator
from support.network_peers import UNUSED_ADDRESS, Peer, connect_all, peers
from support.polling import poll_until
from support.refused_streams import RefusedWhenCancelled

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Hello, SnapshotChunk, SnapshotRequest
from ringhold.node.cluster.peers import grpc_snapshots
from ringhold.node.cluster.peers.peer_methods import PeerMethod, call_peer
from ringhold.node.cluster.peers.streams import NoHello
from ringhold.node.cluster.peers.transport import Chunks, SessionEnded, SnapshotRefusal, SnapshotRefused
from ringhold.node.cluster.snapshots.live_transfer import KEPT_BYTES_MIN
from ringhold.node.state.storage.engine import EngineFailed

HELLO = Hello(cluster_id="c1", node_id="a", generation=1, target_node_id="b")


@dataclass
class FakeSnapshots:
    """Serves `count` chunks, and then raises `error`, if there is one."""

    count: int
    size: int = 10
    error: Exception | None = None
    requests: list[tuple[str, SnapshotRequest]] = field(default_factory=list)
    made: int = 0
    closed: int = 0

    async def serve_snapshot(self, peer_id: str, request: SnapshotRequest) -> Chunks:
        self.requests.append((peer_id, request))
        try:
            for number in range(1, self.count + 1):
                self.made = number
                yield SnapshotChunk(transfer_id=number, changes=bytes(self.size))
            if self.error is not None:
                raise self.error
        finally:
            self.closed += 1


async def views_of(peer: Peer, source: str, request: SnapshotRequest | None = None) -> list[int]:
    """The views of all received chunks. `FakeSnapshots` uses them as numbers."""
    async with aclosing(peer.transport.fetch_snapshot(source, request or SnapshotRequest(group=1))) as chunks:
        return [chunk.transfer_id async for chunk in chunks]


async def test_a_peer_receives_the_requested_chunks_in_order() -> None:
    """The server receives the request unchanged."""
    async with peers("a", "b") as (a, b):
        connect_all(a, b)
        snapshots = FakeSnapshots(20)
        b.snapshots.server = snapshots
        assert await views_of(a, "b", SnapshotRequest(group=7, transfer_id=3, after_checksum=9)) == list(range(1, 21))
        ((peer_id, request),) = snapshots.requests
        assert (peer_id, request.group, request.transfer_id, request.after_checksum) == ("a", 7, 3, 9)
        assert snapshots.closed == 1


async def test_the_receiver_learns_the_reason_of_a_refusal() -> None:
    """After the chunks that were sent before."""
    for refusal in SnapshotRefusal:
        async with peers("a", "b") as (a, b):
            connect_all(a, b)
            b.snapshots.server = FakeSnapshots(2, error=SnapshotRefused(refusal, "because"))
            with pytest.raises(SnapshotRefused, match="because") as caught:
                await views_of(a, "b")
            assert caught.value.refusal is refusal


async def test_snapshots_are_sent_to_members_only() -> None:
    """The request must name this cluster and this node (P10)."""
    wrong = [
        Hello(cluster_id="c2", node_id="a", generation=1, target_node_id="b"),
        Hello(cluster_id="c1", node_id="a", generation=1, target_node_id="z"),
        Hello(cluster_id="c1", node_id="stranger", generation=1, target_node_id="b"),
        Hello(),
    ]
    async with peers("a", "b") as (a, b), grpc.aio.insecure_channel(b.address.grpc) as channel:
        b.transport.set_peers({"a": a.address})
        b.snapshots.server = snapshots = FakeSnapshots(1)
        for hello in wrong:
            with pytest.raises(NoHello) as caught:
                await authenticator().open_stream(call_peer(channel, PeerMethod.SNAPSHOT), "Snapshot", hello)
            assert isinstance(caught.value.__cause__, grpc.aio.AioRpcError)
            assert caught.value.__cause__.code() is grpc.StatusCode.PERMISSION_DENIED
        assert snapshots.requests == []
        call = call_peer(channel, PeerMethod.SNAPSHOT)
        await authenticator().open_stream(call, "Snapshot", HELLO)
        await call.write(SnapshotRequest().SerializeToString())
        assert await call.read() == SnapshotChunk(transfer_id=1, changes=bytes(10)).SerializeToString()


async def test_a_snapshot_from_an_unreachable_node_fails_at_once() -> None:
    """The node is not a member, or no server listens at its address."""
    async with peers("a") as (a,):
        with pytest.raises(SessionEnded):
            await views_of(a, "b")
        a.transport.set_peers({"b": UNUSED_ADDRESS})
        with pytest.raises(SessionEnded):
            await views_of(a, "b")


async def test_a_closed_snapshot_is_closed_at_the_sender() -> None:
    """So the sender can close its view after a while."""
    async with peers("a", "b") as (a, b):
        connect_all(a, b)
        snapshots = FakeSnapshots(100_000, size=10_000)
        b.snapshots.server = snapshots
        chunks = a.transport.fetch_snapshot("b", SnapshotRequest(group=1))
        assert (await anext(chunks)).transfer_id == 1
        await chunks.aclose()

        async def is_closed() -> bool:
            return snapshots.closed == 1

        await poll_until(is_closed)
        assert snapshots.made < 1_000


async def test_a_slow_receiver_slows_the_sender() -> None:
    """Flow control limits the chunks in transit to those that a source keeps for resuming."""
    async with peers("a", "b") as (a, b):
        connect_all(a, b)
        snapshots = FakeSnapshots(100_000, size=64 * 1024)
        b.snapshots.server = snapshots
        async with aclosing(a.transport.fetch_snapshot("b", SnapshotRequest(group=1))) as chunks:
            for expected in (1, 2, 3):
                assert (await anext(chunks)).transfer_id == expected
            counts = [0]

            async def has_stopped() -> bool:
                """Whether no chunk was created during the last ten checks."""
                counts.append(snapshots.made)
                return len(counts) > 10 and len(set(counts[-10:])) == 1

            await poll_until(has_stopped)
            in_transit = snapshots.made - 3  # three have been received
            assert in_transit * snapshots.size <= KEPT_BYTES_MIN
            assert (await anext(chunks)).transfer_id == 4


async def test_a_stop_ends_all_snapshots() -> None:
    """Even if the receiver accepts no chunks."""
    async with peers("a", "b") as (a, b):
        connect_all(a, b)
        snapshots = FakeSnapshots(100_000, size=64 * 1024)
        b.snapshots.server = snapshots
        async with aclosing(a.transport.fetch_snapshot("b", SnapshotRequest(group=1))) as chunks:
            await anext(chunks)
            await b.transport.stop()

            async def read_on() -> None:
                async for _ in chunks:
                    pass

            with pytest.raises(SessionEnded, match="stopping"):
                await asyncio.wait_for(read_on(), 5)
        assert snapshots.closed == 1


async def test_an_engine_failure_is_reported_at_the_sender() -> None:
    """The sender must stop. The receiver only sees that the stream has ended."""
    async with peers("a", "b") as (a, b):
        connect_all(a, b)
        b.snapshots.server = FakeSnapshots(1, error=EngineFailed("EIO"))
        with pytest.raises(SessionEnded):
            await views_of(a, "b")
        assert [str(failure) for failure in b.failures] == ["EIO"]
        b.failures.clear()


async def test_a_cancellation_during_a_refusal_is_not_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise an installer would retry while its node waits for it to stop."""
    monkeypatch.setattr(grpc_snapshots, "call_peer", RefusedWhenCancelled)

    async def exchange_hellos(_: object) -> None:
        """The peer accepts the stream."""

    async def fetch() -> None:
        async with aclosing(grpc_snapshots.fetch_chunks("127.0.0.1:1", SnapshotRequest(), exchange_hellos)) as chunks:
            async for _ in chunks:
                pass

    reading = asyncio.create_task(fetch())
    await asyncio.sleep(0)
    reading.cancel()
    with pytest.raises(asyncio.CancelledError):
        await reading
