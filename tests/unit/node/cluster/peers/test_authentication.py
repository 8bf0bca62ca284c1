"""Only nodes that know the cluster secret open streams. Most tests are attacks."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import grpc
import pytest
from aiohttp import ClientSession, WSCloseCode, WSMsgType
from support.cluster_secrets import OTHER_SECRET, SECRET, authenticator
from support.network_peers import (
    KINDS,
    UNUSED_ADDRESS,
    Kind,
    Peer,
    connect_all,
    hello_status,
    manual_streams,
    start,
    wait_for,
)

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Frame, Heartbeat, Hello
from ringhold.gossip.cluster_secrets import NotAuthenticated
from ringhold.node.base.runtime.clock import BootClock
from ringhold.node.cluster.peers.authentication import CHALLENGE_BYTES, HELLO_BYTES_MAX, PROOF_BYTES
from ringhold.node.cluster.peers.peer_methods import PeerMethod, call_peer
from ringhold.node.cluster.peers.peer_websocket import OPENING_BYTES_MAX, WEBSOCKET_PATH
from ringhold.node.cluster.peers.unauthenticated_callers import UnauthenticatedCallers

A_TO_B = Hello(cluster_id="c1", node_id="a", target_node_id="b", generation=1, nonce=7)


class RecordedStream:
    """One end of a stream: sends what the test has prepared, and records what it receives."""

    def __init__(self, *messages: bytes) -> None:
        self._messages = list(messages)
        self.received: list[bytes] = []

    async def write(self, message: bytes, /) -> None:
        self.received.append(message)

    async def read(self) -> object:
        return self._messages.pop(0)

    def peer(self) -> str:
        return "attacker"

    async def abort(self, code: grpc.StatusCode, details: str, /) -> object:
        raise AssertionError("the authenticator never aborts")


@asynccontextmanager
async def node_b(*secrets: bytes) -> AsyncIterator[tuple[Peer, list[str]]]:
    """A node whose peer is a, and the reasons of its refusals."""
    refusals: list[str] = []
    b = await start("b", secrets=authenticator(*secrets, report_refusal=lambda _, reason: refusals.append(reason)))
    b.transport.set_peers({"a": UNUSED_ADDRESS})
    try:
        yield b, refusals
    finally:
        await b.stop()


@pytest.mark.parametrize("kind", KINDS)
async def test_a_hello_with_another_secret_is_refused(kind: Kind) -> None:
    """Even if everything else in it is right. The refusal is reported."""
    async with node_b() as (b, refusals):
        status = await hello_status(b.address, A_TO_B, kind, authenticator(OTHER_SECRET))
        assert status is grpc.StatusCode.UNAUTHENTICATED
        assert refusals == ["the node that opened the stream does not know the cluster secret"]
        assert await hello_status(b.address, A_TO_B, kind) is grpc.StatusCode.OK


async def check_is_refused(channel: grpc.aio.Channel, method: PeerMethod, opening: bytes) -> None:
    """Answer the challenge of a node with these bytes, and check that it ends the stream for this reason."""
    call = call_peer(channel, method)
    await call.read()
    await call.write(opening)
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await call.read()
    assert caught.value.code() is grpc.StatusCode.UNAUTHENTICATED


HELLO_WITHOUT_PROOF = A_TO_B.SerializeToString()
SIZES = (0, 1, CHALLENGE_BYTES + PROOF_BYTES, CHALLENGE_BYTES + PROOF_BYTES + HELLO_BYTES_MAX + 1, 1_000_000)


@pytest.mark.parametrize("method", PeerMethod)
@pytest.mark.parametrize("junk", [HELLO_WITHOUT_PROOF, *map(bytes, SIZES)], ids=len)
async def test_a_stream_that_begins_with_junk_is_refused(method: PeerMethod, junk: bytes) -> None:
    """This includes a hello without a proof."""
    async with node_b() as (b, refusals), grpc.aio.insecure_channel(b.address.grpc) as channel:
        await check_is_refused(channel, method, junk)
        assert len(refusals) == 1
        assert not b.requests.began


async def test_a_stranger_can_not_make_a_node_buffer_a_message() -> None:
    """The Raft WebSocket of a caller that announces a large message is closed after the first few bytes of it."""
    async with node_b() as (b, _), ClientSession() as client:
        socket = await client.ws_connect(f"http://{b.address.http}{WEBSOCKET_PATH}")
        assert (await socket.receive()).type is WSMsgType.BINARY
        header = b"\x82\xff" + (1_000_000).to_bytes(8, "big") + bytes(4)
        socket._writer.transport.write(header + bytes(OPENING_BYTES_MAX))
        await socket.receive()
        assert socket.close_code == WSCloseCode.ABNORMAL_CLOSURE


async def test_a_recorded_hello_can_not_be_repeated() -> None:
    """Not to the same node, because its challenge is new, and not on a stream of another kind."""
    original = RecordedStream(bytes(CHALLENGE_BYTES), b"")
    with pytest.raises(NotAuthenticated):
        await authenticator().open_stream(original, "Exchange", A_TO_B)
    (recorded,) = original.received
    async with node_b() as (b, refusals), grpc.aio.insecure_channel(b.address.grpc) as channel:
        for method in PeerMethod:
            await check_is_refused(channel, method, recorded)
        assert len(refusals) == len(PeerMethod)


async def test_a_hello_is_valid_for_one_kind_of_stream() -> None:
    """An attacker on the way can't turn a stream of heartbeats into one of requests."""
    async with node_b() as (b, refusals), grpc.aio.insecure_channel(b.address.grpc) as channel:
        with pytest.raises(NotAuthenticated):
            await authenticator().open_stream(call_peer(channel, PeerMethod.EXCHANGE), Heartbeat.__name__, A_TO_B)
        assert len(refusals) == 1


async def test_a_reflected_answer_is_refused() -> None:
    """A node that is contacted by an attacker's address does not accept its own challenge and proof in return."""

    class Mirror(RecordedStream):
        async def read(self) -> object:
            return self.received[-1][CHALLENGE_BYTES:] if self.received else bytes(CHALLENGE_BYTES)

    with pytest.raises(NotAuthenticated, match="the node that accepted the stream does not know"):
        await authenticator().open_stream(Mirror(), "Exchange", A_TO_B)


async def test_a_node_does_not_accept_its_own_hello() -> None:
    """An attacker opens a stream to the node that contacts it, and forwards the messages between the two."""
    async with node_b() as (b, _), grpc.aio.insecure_channel(b.address.grpc) as channel:
        call = call_peer(channel, PeerMethod.EXCHANGE)
        challenge = await call.read()
        assert isinstance(challenge, bytes)
        own = RecordedStream(challenge, b"")
        b_to_c = Hello(cluster_id="c1", node_id="b", target_node_id="c")
        with pytest.raises(NotAuthenticated):
            await authenticator().open_stream(own, Frame.__name__, b_to_c)
        await call.write(own.received[0])
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await call.read()
        assert caught.value.code() is grpc.StatusCode.PERMISSION_DENIED


async def test_a_hello_that_is_forwarded_to_another_node_is_refused() -> None:
    """The attacker has the address of c, and forwards what a sends there to b."""
    async with node_b() as (b, _), manual_streams(b.address) as caller:
        a_to_c = Hello(cluster_id="c1", node_id="a", target_node_id="c", generation=1)
        for kind in KINDS:
            assert await caller(kind, a_to_c).send_hello() is grpc.StatusCode.PERMISSION_DENIED
        assert not b.requests.began


@pytest.mark.parametrize("answer", [b"", b"x", bytes(PROOF_BYTES), bytes(10**6)], ids=len)
async def test_a_node_that_accepts_without_the_secret_is_refused(answer: bytes) -> None:
    """An attacker has the address of a node that has moved."""
    with pytest.raises(NotAuthenticated):
        await authenticator().open_stream(RecordedStream(bytes(CHALLENGE_BYTES), answer), "Exchange", A_TO_B)
    with pytest.raises(NotAuthenticated, match="not sent a challenge"):
        await authenticator().open_stream(RecordedStream(answer + b"x"), "Exchange", A_TO_B)


async def test_an_accepted_hello_is_the_one_that_was_sent() -> None:
    """On both sides."""
    async with node_b() as (b, _), manual_streams(b.address) as caller:
        stream = caller(Frame, A_TO_B)
        assert await stream.send_hello() is grpc.StatusCode.OK
        assert stream.answer is not None
        assert (stream.answer.node_id, stream.answer.target_node_id) == ("b", "a")
        await wait_for(lambda: b.requests.open)
        assert b.requests.open[0].peer_id == "a"


STEPS = [[SECRET], [SECRET, OTHER_SECRET], [OTHER_SECRET, SECRET], [OTHER_SECRET]]
"""The secrets of a node during a rotation (docs/operate/security.md)."""


@pytest.mark.parametrize("step", [1, 2, 3])
async def test_nodes_connect_during_a_rotation(step: int) -> None:
    """Whichever of them has taken the step first."""
    for mine, theirs in ((STEPS[step - 1], STEPS[step]), (STEPS[step], STEPS[step - 1])):
        a, b = await start("a", secrets=authenticator(*mine)), await start("b", secrets=authenticator(*theirs))
        connect_all(a, b)
        await wait_for(lambda: a.requests.open and b.requests.open and a.raft.open and b.raft.open)  # noqa: B023
        await a.stop()
        await b.stop()


async def test_the_reason_of_a_refusal_is_in_the_status() -> None:
    """Of the node that opens the streams."""
    a, b = await start("a", secrets=authenticator(OTHER_SECRET)), await start("b")
    connect_all(a, b)
    await wait_for(lambda: any("secret" in each.error for each in a.transport.unreachable().values()))
    await a.stop()
    await b.stop()


def test_refusals_are_counted_and_logged_at_a_limited_rate() -> None:
    """A caller that tries again and again can't fill the disk."""
    logged: list[dict[str, object]] = []

    def warn(event: str, /, **figures: object) -> None:
        logged.append({"event": event, **figures})

    callers = UnauthenticatedCallers(warn=warn, clock=BootClock())
    for port in range(1_000):
        callers.record(f"ipv4:10.0.0.1:{port}", "why")
    callers.record("10.0.0.2", "why")
    assert callers.total == 1_001
    assert [each["address"] for each in logged] == ["10.0.0.1", "10.0.0.2"]
    assert logged[0] == {"event": "caller_not_authenticated", "address": "10.0.0.1", "reason": "why", "skipped": 0}
