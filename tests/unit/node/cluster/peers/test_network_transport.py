"""Streams between nodes over real sockets: which hellos are accepted, and when streams are opened again."""

import asyncio
from contextlib import suppress
from functools import partial

import grpc
import pytest
from aiohttp import ClientSession, WSCloseCode, WSMsgType
from support.cluster_secrets import authenticator
from support.fixed_progress import FixedProgress
from support.memory_engine import MemoryEngine
from support.network_peers import (
    KINDS,
    UNUSED_ADDRESS,
    Kind,
    Peer,
    connect_all,
    frame_of,
    has_heartbeat_stream,
    hello_status,
    manual_streams,
    numbered,
    of_term,
    peers,
    serve_http,
    start,
    wait_for,
)
from support.polling import poll_until

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Frame, Heartbeat, Hello, RaftFrame
from ringhold.node.cluster.peers import network_transport, peer_websocket
from ringhold.node.cluster.peers.incarnations import Incarnations, ProcessIncarnation
from ringhold.node.cluster.peers.peer_methods import PeerMethod, call_peer, peer_service
from ringhold.node.cluster.peers.peer_websocket import (
    FRAME_BYTES_MAX,
    WEBSOCKET_PATH,
    PeerWebSocket,
    frame_bytes_max_for,
    websocket_route,
)
from ringhold.node.cluster.peers.streams import AcceptedStream
from ringhold.node.cluster.peers.transport import PeerAddress, SessionEnded
from ringhold.node.state.own_records.reported_positions import ReportedPositions
from ringhold.node.state.raft.validation import InvalidMessage


def of_generation(generation: int, nonce: int = 0) -> Hello:
    """A hello from a process of node a to b."""
    return Hello(cluster_id="c1", node_id="a", generation=generation, target_node_id="b", nonce=nonce)


HELLO = of_generation(1)


@pytest.mark.parametrize("kind", [Frame, RaftFrame])
async def test_both_ends_send_frames_in_order(kind: type[Frame | RaftFrame]) -> None:
    """The node with the lower id opens the stream. Frames arrive in order in both directions."""
    async with peers("a", "b") as (a, b):
        connect_all(a, b)
        here, there = a.of(kind), b.of(kind)
        await wait_for(lambda: here.open and there.open)
        for number in range(5):
            await here.open[0].send(frame_of(kind, number))
            await there.open[0].send(frame_of(kind, 10 + number))
        await wait_for(lambda: len(here.frames) == len(there.frames) == 5)
        assert there.frames == [("a", number) for number in range(5)]
        assert here.frames == [("b", 10 + number) for number in range(5)]
        assert len(here.began) == len(there.began) == 1


async def test_hellos_of_other_nodes_are_refused() -> None:
    """The sender is in another cluster or in none, means another node, or is not a member (P10)."""
    wrong = [
        Hello(cluster_id="c2", node_id="a", target_node_id="b"),
        Hello(cluster_id="", node_id="a", target_node_id="b"),
        Hello(cluster_id="c1", node_id="a", target_node_id="z"),
        Hello(cluster_id="c1", node_id="stranger", target_node_id="b"),
    ]
    async with peers("a", "b") as (a, b):
        b.transport.set_peers({"a": a.address})
        for kind in KINDS:
            for hello in wrong:
                assert await hello_status(b.address, hello, kind) is grpc.StatusCode.PERMISSION_DENIED
        assert not b.requests.began
        assert not b.raft.began
        for kind in KINDS:
            assert await hello_status(b.address, HELLO, kind) is grpc.StatusCode.OK


async def test_a_node_without_a_cluster_refuses_all_hellos() -> None:
    """Two empty cluster ids do not match."""
    empty = await start("b", cluster_id="")
    empty.transport.set_peers({"a": UNUSED_ADDRESS})
    hello = Hello(cluster_id="", node_id="a", target_node_id="b")
    assert await hello_status(empty.address, hello) is grpc.StatusCode.PERMISSION_DENIED
    await empty.stop()


async def test_a_stream_without_a_hello_is_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    """After a time limit, for all kinds of streams (P8)."""
    monkeypatch.setattr(network_transport, "HELLO_TIMEOUT_S", 0.05)
    async with peers("b") as (b,), grpc.aio.insecure_channel(b.address.grpc) as channel:
        for method in PeerMethod:
            call = call_peer(channel, method)
            assert isinstance(await call.read(), bytes)
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await call.read()
            assert caught.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
        async with ClientSession() as client, client.ws_connect(f"http://{b.address.http}{WEBSOCKET_PATH}") as socket:
            assert (await socket.receive()).type is WSMsgType.BINARY
            assert (await socket.receive()).data == WSCloseCode.POLICY_VIOLATION


async def test_no_session_with_another_node_at_the_address() -> None:
    """It refuses the hello, because its node id is another one."""
    async with peers("a", "b", "c") as (a, b, c):
        b.transport.set_peers({"a": a.address})
        c.transport.set_peers({"a": a.address})
        a.transport.set_peers({"b": c.address})
        attempts = 0
        original = c.transport._check_hello

        def check(hello: Hello, expected_id: str | None) -> None:
            nonlocal attempts
            attempts += 1
            original(hello, expected_id)

        c.transport._check_hello = check  # type: ignore[method-assign]
        await wait_for(lambda: attempts >= 2)
        assert not any([a.requests.began, c.requests.began, a.raft.began, c.raft.began])


async def test_a_hanging_node_is_contacted_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """A process that hangs accepts connections, but never answers."""
    monkeypatch.setattr(peer_websocket, "CONNECT_S_MAX", 0.05)
    visits: list[asyncio.StreamWriter] = []
    hanging = await asyncio.start_server(lambda _, writer: visits.append(writer), "127.0.0.1", 0)
    host, port = hanging.sockets[0].getsockname()
    async with peers("a") as (a,):
        a.transport.set_peers({"b": PeerAddress(UNUSED_ADDRESS.grpc, f"{host}:{port}")})
        await wait_for(lambda: len(visits) >= 3)
    hanging.close()
    for writer in visits:
        writer.close()
        await writer.wait_closed()


async def answer_hello(stream: AcceptedStream, kind: Kind, node_id: str) -> None:
    """Accept any hello of node a, and answer as this node."""
    opening = await authenticator().receive_opening(stream, kind.__name__)
    if opening is not None:  # otherwise node a has stopped
        await opening.answer(stream, Hello(cluster_id="c1", node_id=node_id, target_node_id="a"))


class OtherNode:
    """Accepts all hellos, and answers as node c."""

    def __init__(self) -> None:
        self.visits = 0

    async def accept(self, stream: AcceptedStream) -> None:
        self.visits += 1
        await answer_hello(stream, Frame, "c")
        await stream.write(numbered(1).SerializeToString())
        await stream.read()


async def test_an_answer_from_another_node_is_refused() -> None:
    """The node that opens a stream checks the hello in the answer, too."""
    other, server = OtherNode(), grpc.aio.server()
    server.add_generic_rpc_handlers((peer_service({PeerMethod.EXCHANGE: other.accept}),))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with peers("a") as (a,):
        a.transport.set_peers({"b": PeerAddress(f"127.0.0.1:{port}", UNUSED_ADDRESS.http), "c": UNUSED_ADDRESS})
        await wait_for(lambda: other.visits >= 2)
        assert (a.requests.began, a.requests.frames) == ([], [])
    await server.stop(0)


class UnstableNode:
    """Node b. It ends streams of one kind at once, and the others never."""

    def __init__(self, ending: Kind) -> None:
        self._ending = ending
        self.visits: dict[Kind, int] = dict.fromkeys(KINDS, 0)

    async def accept(self, stream: AcceptedStream, kind: Kind) -> None:
        self.visits[kind] += 1
        await answer_hello(stream, kind, "b")
        while kind is not self._ending and isinstance(await stream.read(), bytes):
            pass

    async def accept_websocket(self, socket: PeerWebSocket) -> None:
        await self.accept(socket, {each.__name__: each for each in KINDS}.get(socket.kind, RaftFrame))


async def hold_tether(stream: AcceptedStream, kind: Kind) -> None:
    await answer_hello(stream, kind, "b")
    await stream.read()


@pytest.mark.parametrize("ending", KINDS)
async def test_a_failed_stream_is_opened_again_alone(ending: Kind) -> None:
    """The other streams are not affected."""
    unstable, server = UnstableNode(ending), grpc.aio.server()
    runner, http_address = await serve_http([websocket_route(unstable.accept_websocket)])
    methods = {PeerMethod.EXCHANGE: Frame, PeerMethod.HEARTBEATS: Heartbeat}
    service = peer_service({method: partial(hold_tether, kind=kind) for method, kind in methods.items()})
    server.add_generic_rpc_handlers((service,))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with peers("a") as (a,):
        a.transport.set_peers({"b": PeerAddress(f"127.0.0.1:{port}", http_address)})
        await wait_for(lambda: unstable.visits[ending] >= 3 and all(unstable.visits.values()))
        assert [unstable.visits[kind] for kind in KINDS if kind is not ending] == [1, 1]
    await runner.cleanup()
    await server.stop(0)


def is_up(peer: Peer, kind: Kind) -> bool:
    """Whether a stream of this kind is open."""
    return has_heartbeat_stream(peer) if kind is Heartbeat else bool(peer.of(kind).open)


@pytest.mark.parametrize("broken", KINDS)
async def test_streams_fail_independently(broken: Kind) -> None:
    """After one has ended, the others still transfer messages."""
    async with peers("b") as (b,), manual_streams(b.address) as caller:
        b.transport.set_peers({"a": UNUSED_ADDRESS})
        streams = {kind: caller(kind, HELLO) for kind in KINDS}
        for stream in streams.values():
            assert await stream.send_hello() is grpc.StatusCode.OK
        await wait_for(lambda: all(is_up(b, kind) for kind in KINDS))
        streams[broken].call.cancel()
        await wait_for(lambda: not is_up(b, broken))
        for kind in KINDS:
            if kind is not broken:
                await streams[kind].call.write(
                    Heartbeat(number=5, generation=1) if kind is Heartbeat else frame_of(kind, 5)
                )
                requests = b.of(kind)
                await wait_for(lambda: ("a", 5) in (requests.heartbeats if kind is Heartbeat else requests.frames))  # noqa: B023
        assert [kind for kind in KINDS if is_up(b, kind)] == [kind for kind in KINDS if kind is not broken]


async def test_an_earlier_process_is_refused() -> None:
    """After a hello of a higher generation on any kind of stream, also if the peer was removed and added again."""
    for kind in KINDS:
        async with peers("b") as (b,), manual_streams(b.address) as caller:
            b.transport.set_peers({"a": UNUSED_ADDRESS})
            other = KINDS[KINDS.index(kind) - 1]
            assert await caller(other, of_generation(4)).send_hello() is grpc.StatusCode.OK
            assert await caller(kind, of_generation(3)).send_hello() is grpc.StatusCode.PERMISSION_DENIED
            assert await caller(kind, of_generation(4)).send_hello() is grpc.StatusCode.OK
            b.transport.set_peers({})
            b.transport.set_peers({"a": UNUSED_ADDRESS})
            assert await caller(kind, of_generation(3)).send_hello() is grpc.StatusCode.PERMISSION_DENIED


@pytest.mark.parametrize("kind", KINDS)
async def test_the_hello_of_a_newer_process_ends_the_earlier_streams(kind: Kind) -> None:
    """Messages of the earlier process that are still in transit are not received."""
    async with peers("b") as (b,), manual_streams(b.address) as caller:
        b.transport.set_peers({"a": UNUSED_ADDRESS})
        old = [caller(each, of_generation(3)) for each in KINDS]
        for stream in old:
            assert await stream.send_hello() is grpc.StatusCode.OK
        successor = caller(kind, of_generation(4))
        assert await successor.send_hello() is grpc.StatusCode.OK
        assert all([await stream.is_over() for stream in old])
        await wait_for(lambda: [each for each in KINDS if is_up(b, each)] == [kind])


def unexpected_position(reported: object) -> None:
    raise AssertionError(f"no position was reported, but got {reported}")


def test_outdated_and_copied_processes_are_refused() -> None:
    """A lower generation, or the same with another nonce, than any known process. Of two copies neither is accepted."""
    cases: list[tuple[tuple[int, int] | None, tuple[int, int] | None, list[tuple[int, int]]]] = [
        # accepted before, known by gossip, refused
        (None, None, []),
        ((4, 7), None, [(3, 7), (3, 9), (4, 6), (4, 8)]),
        (None, (4, 7), [(3, 7), (3, 9), (4, 6), (4, 8)]),
        ((4, 7), (4, 7), [(3, 9), (4, 6), (4, 8)]),
        ((3, 1), (4, 7), [(3, 1), (3, 9), (4, 6), (4, 8)]),
        ((4, 7), (3, 1), [(3, 1), (3, 9), (4, 6), (4, 8)]),
        ((4, 6), (4, 7), [(3, 1), (4, 6), (4, 7), (4, 8)]),
    ]
    for accepted, known, refused in cases:
        incarnations = Incarnations(
            node_id="b",
            own=ProcessIncarnation(1, 1),
            progress=FixedProgress(),
            known_by_gossip={"a": known}.get,
            reported=ReportedPositions(MemoryEngine()),
            publish=unexpected_position,
        )
        if accepted is not None:
            incarnations.accept("a", ProcessIncarnation(*accepted))
        for each in [(3, 1), (3, 7), (3, 9), (4, 6), (4, 7), (4, 8), (5, 1)]:
            expected = each in refused or (each[0] == 3 and bool(refused))
            assert bool(incarnations.reason_to_refuse("a", ProcessIncarnation(*each))) is expected, (accepted, known)


@pytest.mark.parametrize("kind", KINDS)
async def test_a_process_on_a_copied_disk_is_refused(kind: Kind) -> None:
    """It has the same generation and another nonce. The streams of the first process remain."""
    async with peers("b") as (b,), manual_streams(b.address) as caller:
        b.transport.set_peers({"a": UNUSED_ADDRESS})
        first = caller(Frame, of_generation(4, nonce=7))
        assert await first.send_hello() is grpc.StatusCode.OK
        assert await caller(kind, of_generation(4, nonce=8)).send_hello() is grpc.StatusCode.PERMISSION_DENIED
        assert await caller(Heartbeat, of_generation(4, nonce=7)).send_hello() is grpc.StatusCode.OK
        await wait_for(lambda: len(b.requests.open) == 1)


async def test_processes_known_by_gossip_are_considered() -> None:
    """Even if the newer process has never sent a hello to this node."""
    for kind in KINDS:
        async with peers("b") as (b,), manual_streams(b.address) as caller:
            b.known["a"] = (9, 5)
            b.transport.set_peers({"a": UNUSED_ADDRESS})
            for hello in (of_generation(8, nonce=5), of_generation(9, nonce=4)):
                assert await caller(kind, hello).send_hello() is grpc.StatusCode.PERMISSION_DENIED
            assert b.requests.began == []
            assert await caller(kind, of_generation(9, nonce=5)).send_hello() is grpc.StatusCode.OK
            assert await caller(kind, of_generation(10, nonce=1)).send_hello() is grpc.StatusCode.OK


async def test_both_sides_check_the_nonce() -> None:
    """The node that opens the stream refuses an outdated process that answers."""
    async with peers("a") as (a,):
        b = await start("b", generation=3, nonce=8)
        a.known["b"] = (3, 7)
        connect_all(a, b)
        await wait_for(lambda: b.raft.ended)
        assert a.requests.began == a.raft.began == []
        a.known["b"] = (3, 8)
        await wait_for(lambda: a.requests.open)
        await b.stop()


async def test_an_answer_with_a_lower_generation_is_refused() -> None:
    """The node that opens the stream has seen a newer process."""
    async with peers("a") as (a,):
        b = await start("b", generation=7)
        connect_all(a, b)
        await wait_for(lambda: a.requests.open)
        await b.crash()
        b = await start("b", ports=b.ports, generation=6)
        b.transport.set_peers({"a": a.address})
        await wait_for(lambda: b.raft.ended)
        assert len(a.requests.began) == 1
        await b.crash()


@pytest.mark.long
async def test_websockets_carry_all_streams_and_end_with_their_tethers() -> None:
    """Requests and heartbeats stop when the gRPC port does, so that a leader that can't send snapshots is replaced."""
    async with peers("a", "b") as (a, b):
        connect_all(a, b)
        await wait_for(lambda: all(is_up(peer, kind) for peer in (a, b) for kind in KINDS))
        assert all(stream.stream.socket for peer in (a, b) for stream in peer.transport._streams)
        await b.server.stop(0)
        await wait_for(lambda: not any(is_up(peer, kind) for peer in (a, b) for kind in (Frame, Heartbeat)))
        assert not b.transport._tethers
        assert not a.raft.ended


@pytest.mark.long
async def test_the_last_frames_of_a_stopping_node_arrive() -> None:
    """The end of the tether overtakes them. They may be the replies to writes."""
    async with peers("a", "b") as (a, b):
        connect_all(a, b)
        await wait_for(lambda: a.requests.open and b.requests.open)
        last = numbered(1)
        last.replies.add().failure.message = "x" * 16 * 1024 * 1024
        b.requests.open[0].send_now(last)
        await b.transport.stop()
        await wait_for(lambda: a.requests.ended)
        assert a.requests.frames == [("b", 1)]


@pytest.mark.long
async def test_a_frame_holds_the_largest_page_of_the_settings() -> None:
    """Version 0.2.0 allows any `message_bytes_max`."""
    secrets = authenticator()
    secrets.frame_bytes_max = frame_bytes_max_for(FRAME_BYTES_MAX)
    async with peers("a", "b", secrets=secrets) as (a, b):
        connect_all(a, b)
        large = numbered(1)
        large.replies.add().failure.message = "x" * FRAME_BYTES_MAX
        await deliver(large, a, b)
        await deliver(large, b, a)
        assert (set(a.requests.frames), set(b.requests.frames)) == ({("b", 1)}, {("a", 1)})


async def deliver(frame: Frame, sender: Peer, receiver: Peer) -> None:
    """On a busy machine, a ping behind a large frame can time out, which ends the session. So this tries three."""
    for _ in range(3):
        await wait_for(lambda: sender.requests.open)
        session = sender.requests.open[0]
        session.send_now(frame)
        await wait_for(lambda session=session: receiver.requests.frames or session in sender.requests.ended)
        if receiver.requests.frames:
            return


async def test_a_new_tether_replaces_the_earlier_one() -> None:
    """A faulty peer can't pile up calls."""
    hello = of_generation(1)
    async with peers("b") as (b,), manual_streams(b.address, as_tethers=True) as caller:
        b.transport.set_peers({"a": UNUSED_ADDRESS})
        earlier, newer = caller(Frame, hello), caller(Frame, hello)
        assert await earlier.send_hello() is await newer.send_hello() is grpc.StatusCode.OK
        assert await asyncio.wait_for(earlier.is_over(), 10)
        assert len(b.transport._tethers) == 1


async def test_a_closed_http_port_is_not_reported_as_the_grpc_port() -> None:
    async with peers("a", "b") as (a, b):
        await b.runner.cleanup()
        connect_all(a, b)
        failed = a.transport._dials._peers
        await wait_for(lambda: "b" in failed and len(failed["b"].by_kind) == len(KINDS))
        assert {unreachable.address for _, unreachable in failed["b"].by_kind.values()} == {b.address.http}


async def test_a_websocket_of_an_unknown_kind_is_refused() -> None:
    async with peers("b") as (b,), ClientSession() as client:
        socket = await client.ws_connect(f"http://{b.address.http}{WEBSOCKET_PATH}?kind=Other")
        received = await socket.receive()
        assert (received.type, received.data) == (WSMsgType.CLOSE, WSCloseCode.POLICY_VIOLATION)


async def test_a_new_stream_replaces_the_earlier_one() -> None:
    """There is one of each kind per peer."""
    async with peers("b") as (b,), manual_streams(b.address) as caller:
        b.transport.set_peers({"a": UNUSED_ADDRESS})
        older, newer = caller(Heartbeat, HELLO), caller(Heartbeat, HELLO)
        assert await older.send_hello() is await newer.send_hello() is grpc.StatusCode.OK
        assert await older.is_over()
        b.transport.send_heartbeat("a", Heartbeat(number=3))
        received = await newer.call.read()
        assert isinstance(received, Heartbeat)
        assert received.number == 3


async def test_a_session_is_opened_again_after_the_peer_restarts() -> None:
    """The end of the first session is reported."""
    async with peers("a") as (a,):
        b = await start("b")
        connect_all(a, b)
        await wait_for(lambda: a.requests.open and b.requests.open)
        await b.crash()
        await wait_for(lambda: not a.requests.open)
        b = await start("b", ports=b.ports)
        b.transport.set_peers({"a": a.address})
        await wait_for(lambda: a.requests.open)
        await a.requests.open[0].send(numbered(1))
        await wait_for(lambda: b.requests.frames == [("a", 1)])
        assert len(a.requests.began) == 2
        await b.stop()


async def test_a_session_is_opened_again_after_the_opening_node_restarts() -> None:
    """The other node is notified of both sessions."""
    async with peers("b") as (b,):
        a = await start("a")
        connect_all(a, b)
        await wait_for(lambda: b.requests.open)
        await a.crash()
        await wait_for(lambda: not b.requests.open)
        a = await start("a")
        connect_all(a, b)
        await wait_for(lambda: b.requests.open)
        await a.stop()


@pytest.mark.parametrize("closing", ["a", "b"])
async def test_a_closed_session_is_replaced(closing: str) -> None:
    """Whichever side has closed it. The closed session accepts no frames."""
    async with peers("a", "b") as (a, b):
        connect_all(a, b)
        await wait_for(lambda: a.requests.open and b.requests.open)
        closed = (a if closing == "a" else b).requests.open[0]
        closed.close()
        await wait_for(lambda: len(a.requests.began) == 2 and len(b.requests.began) == 2)
        await wait_for(lambda: len(a.requests.open) == len(b.requests.open) == 1)
        with pytest.raises(SessionEnded):
            await closed.send(numbered(1))


async def test_sessions_move_to_a_new_address() -> None:
    """The session with the old address ends."""
    async with peers("a") as (a,):
        old, new = await start("b"), await start("b")
        for b in (old, new):
            b.transport.set_peers({"a": a.address})
        a.transport.set_peers({"b": old.address})
        await wait_for(lambda: old.requests.open)
        a.transport.set_peers({"b": new.address})
        await wait_for(lambda: new.requests.open and not old.requests.open and a.requests.open)
        await a.requests.open[-1].send(numbered(1))
        await wait_for(lambda: new.requests.frames == [("a", 1)])
        await old.stop()
        await new.stop()


@pytest.mark.parametrize("removing", ["a", "b"])
async def test_the_session_with_a_removed_peer_ends(removing: str) -> None:
    """Whichever side has removed the other."""
    async with peers("a", "b") as (a, b):
        connect_all(a, b)
        await wait_for(lambda: a.requests.open and b.requests.open)
        (a if removing == "a" else b).transport.set_peers({})
        await wait_for(lambda: not a.requests.open and not b.requests.open)


async def test_a_stopped_transport_refuses_hellos() -> None:
    """Even while the server still runs."""
    async with peers("a", "b") as (a, b):
        connect_all(a, b)
        await wait_for(lambda: a.requests.open and b.requests.open)
        await b.transport.stop()
        await wait_for(lambda: not b.requests.open)
        hello = Hello(cluster_id="c1", node_id="a", target_node_id="b")
        assert await hello_status(b.address, hello) is grpc.StatusCode.PERMISSION_DENIED


@pytest.mark.long
async def test_large_frames_are_accepted() -> None:
    """The default limits of the libraries are lifted between nodes."""
    async with peers("a", "b") as (a, b):
        connect_all(a, b)
        await wait_for(lambda: a.requests.open and b.requests.open and a.raft.open and b.raft.open)
        frame, raft = numbered(1), of_term(2)
        frame.requests[0].propose.commands.append(bytes(6_000_000))
        raft.messages[0].entries.append(bytes(20_000_000))
        await b.requests.open[0].send(frame)
        await a.raft.open[0].send(raft)
        await b.raft.open[0].send(raft)
        await wait_for(lambda: a.requests.frames and a.raft.frames and b.raft.frames)


@pytest.mark.parametrize("malformed", [WSMsgType.BINARY, WSMsgType.TEXT])
async def test_malformed_raft_frames_end_the_stream(malformed: WSMsgType) -> None:
    """Binary and text messages alike."""
    async with peers("b") as (b,), manual_streams(b.address) as caller:
        b.transport.set_peers({"a": UNUSED_ADDRESS})
        stream = caller(RaftFrame, HELLO)
        assert await stream.send_hello() is grpc.StatusCode.OK
        socket = await stream.call.stream.connect()
        await socket.send_frame(b"\xff\xff", malformed)
        assert (await socket.receive()).type is WSMsgType.CLOSE
        assert b.raft.began == b.raft.ended
        assert b.raft.frames == []


@pytest.mark.parametrize("kind", KINDS)
async def test_an_invalid_message_ends_its_stream_only(kind: Kind) -> None:
    """The peer learns why, and is refused for a moment. The node keeps running (P11)."""
    async with peers("b") as (b,), manual_streams(b.address) as caller:
        b.transport.set_peers({"a": UNUSED_ADDRESS})
        stream = caller(kind, HELLO)
        assert await stream.send_hello() is grpc.StatusCode.OK
        b.of(kind).error = InvalidMessage("it makes no sense")
        await stream.call.write(Heartbeat(generation=2) if kind is Heartbeat else frame_of(kind, 1))
        await wait_for(lambda: "a" in b.transport.unreachable())
        assert b.transport.unreachable()["a"].error.startswith("it has sent an invalid message: ")
        assert await stream.status() is grpc.StatusCode.INVALID_ARGUMENT
        await poll_until(partial(hello_is_accepted, b, kind))


async def hello_is_accepted(peer: Peer, kind: Kind) -> bool:
    return await hello_status(peer.address, HELLO, kind) is grpc.StatusCode.OK


@pytest.mark.long
async def test_a_transport_stops_even_if_a_call_swallows_the_cancellation(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """grpc.aio does this if a stream is refused at the moment of the cancellation."""
    reading: list[object] = []

    async def swallowing(*_: object) -> None:
        reading.append(None)
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()

    monkeypatch.setattr(network_transport, "read_message", swallowing)
    async with peers("a", "b") as (a, b):
        connect_all(a, b)
        await wait_for(lambda: len(reading) >= len(KINDS))
        async with asyncio.timeout(5):
            await a.transport.stop()


async def test_a_stopped_transport_has_no_running_dials() -> None:
    """Also if its peers were removed just before. Otherwise a dial would use the closed HTTP client."""
    async with peers("a", "b") as (a, b):
        connect_all(a, b)
        await wait_for(lambda: a.raft.open and b.raft.open)
        (dial,) = a.transport._dial_tasks.values()
        a.transport.set_peers({})
        await a.transport.stop()
        assert dial.done()


async def test_a_stopping_transport_opens_no_streams() -> None:
    """Even if the topology changes meanwhile."""
    async with peers("a", "b") as (a, b):
        connect_all(a, b)
        await wait_for(lambda: a.raft.open and b.raft.open)
        stopping = asyncio.create_task(a.transport.stop())
        while not stopping.done():
            connect_all(a, b)
            await asyncio.sleep(0)
        await stopping
        connect_all(a, b)
        assert not a.transport._dial_tasks


class Relay:
    """Forwards connections to `target`. A change of the target affects only new connections, like a change in DNS."""

    def __init__(self, target: str) -> None:
        self.target = target
        self.accepted = 0
        self._tasks: list[asyncio.Task[None]] = []

    async def accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.accepted += 1
        host, _, port = self.target.rpartition(":")
        far_reader, far_writer = await asyncio.open_connection(host, int(port))
        self._tasks += [
            asyncio.create_task(self._forward(reader, far_writer)),
            asyncio.create_task(self._forward(far_reader, writer)),
        ]

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while data := await reader.read(65_536):
                writer.write(data)
        finally:
            writer.close()

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)


async def test_host_names_are_resolved_again() -> None:
    """If two pods swap their addresses, the wrong one refuses the streams until the name is resolved again."""
    async with peers("a", "b", "c") as (a, b, c):
        relay = Relay(c.address.grpc)
        server = await asyncio.start_server(relay.accept, "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        b.transport.set_peers({"a": a.address})
        c.transport.set_peers({"a": a.address})
        a.transport.set_peers({"b": PeerAddress(grpc=f"127.0.0.1:{port}", http=b.address.http)})
        try:
            await wait_for(lambda: relay.accepted > 0)
            relay.target = b.address.grpc
            await wait_for(lambda: a.requests.open and b.requests.open and has_heartbeat_stream(a))
            assert not c.requests.began
        finally:
            await a.transport.stop()
            server.close()
            await relay.stop()
