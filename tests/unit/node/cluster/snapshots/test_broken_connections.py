"""A live copy keeps all chunks that gRPC can have in transit, so that it is resumed when its connection breaks."""

from contextlib import aclosing

import pytest
from support.memory_engine import MemoryEngine
from support.network_peers import peers
from support.polling import poll_until
from support.raft_replica import initial_configuration
from support.relay import relay_to

from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ringhold.node.cluster.peers.transport import PeerAddress, SessionEnded
from ringhold.node.cluster.snapshots.installation import Installation
from ringhold.node.cluster.snapshots.live_transfer import LiveTransfer
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.engine import WriteBatch

pytestmark = pytest.mark.long

ROW_SIZES = {
    "small": [40] * 120_000,
    "usual": [4_000] * 4_000,
    "largest": [MIB] * 24,
    "mixed": [*[MIB] * 4, *[40] * 70_000, *[MIB] * 12],
}


class OneCopy:
    """Serves a live copy as fast as gRPC takes it."""

    def __init__(self, rows):
        engine = MemoryEngine()
        state = GroupState(configuration=initial_configuration(["b"]).encode())
        engine.write(WriteBatch({keyspace.state_key(1): add_checksum(state.SerializeToString()), **rows}))
        self.copy = LiveTransfer(transfer_id=1, group=1, reader=engine)
        self.chunks = 0
        self.is_sending = False

    async def serve_snapshot(self, peer_id, request):
        self.is_sending, is_last = True, False
        try:
            while not is_last:
                chunk = self.copy.next_chunk()
                self.chunks += 1
                is_last = chunk.is_last
                yield chunk
        finally:
            self.is_sending = False

    async def wait_until_blocked(self):
        counts = []

        async def is_blocked():
            counts.append(self.chunks)
            return counts.count(self.chunks) > 5

        await poll_until(is_blocked)

    async def has_ended(self):
        return not self.is_sending


@pytest.mark.ci_variants("mixed")
@pytest.mark.parametrize("sizes", ROW_SIZES)
async def test_a_copy_goes_on_after_its_connection_has_broken_with_full_windows(sizes):
    """The target gets nothing of what was in transit, twice."""
    rows = {keyspace.row_key(1, b"%06d" % at): add_checksum(bytes(size)) for at, size in enumerate(ROW_SIZES[sizes])}
    source, installation, received = OneCopy(rows), Installation(1, "b", 0), {}
    async with peers("a", "b") as (a, b), relay_to(int(b.address.grpc.rpartition(":")[2])) as relay:
        a.transport.set_peers({"b": PeerAddress(f"127.0.0.1:{relay.port}", b.address.http, "b")})
        b.transport.set_peers({"a": a.address})
        b.snapshots.server = source
        for _ in range(2):
            async with aclosing(a.transport.fetch_snapshot("b", installation.request)) as chunks:
                for _ in range(3):
                    received |= installation.accept(await anext(chunks)).changes
                await anext(chunks)  # reading it opens the window further
                await source.wait_until_blocked()
                await relay.end()
                await poll_until(source.has_ended)
                with pytest.raises(SessionEnded):
                    _ = [chunk async for chunk in chunks]
            assert source.copy.rewind(installation.request)
        async for chunk in a.transport.fetch_snapshot("b", installation.request):
            received |= installation.accept(chunk).changes
    assert installation.is_complete
    assert received == rows
