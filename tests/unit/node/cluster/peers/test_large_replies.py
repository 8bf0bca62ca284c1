"""Replies that a peer has not accepted take a limited size (P12)."""

from support.manual_sessions import running_peers
from support.virtual_time import pass_time, run_ready_tasks, virtual_time

from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Frame, ReadReply, Reply, Request
from ringhold.node.cluster.peers.exchange import ExchangeConfig

CONFIG = ExchangeConfig(serve_below_bytes=2 * MIB, unsent_reply_bytes_max=8 * MIB)


def large_reply():
    return Reply(read=ReadReply(rows=[bytes(MIB)]))


@virtual_time
async def test_requests_wait_until_the_peer_accepts_replies():
    """They keep their order, and one whose sender has given up is not served."""
    async with running_peers(CONFIG) as peers:
        served = []
        peers.server.serve = lambda request, respond: (served.append(request.id), respond(large_reply()))
        session = peers.connect()
        session.accepts_frames.clear()
        requests = [Request(id=number, timeout_ms=100 if number == 9 else 5_000) for number in range(1, 13)]
        peers.exchange.frame_received(session, Frame(requests=requests))
        await pass_time(1)
        assert served == [1, 2, 3]
        session.accepts_frames.set()
        await pass_time(1)
        assert [reply.id for reply in session.replies] == [1, 2, 3, 4, 5, 6, 7, 8, 10, 11, 12]


@virtual_time
async def test_late_replies_without_room_are_reported_as_lost():
    """The peer then retries as after a timeout. Other peers still have room."""
    async with running_peers(CONFIG) as peers:
        slow, other = peers.connect("b"), peers.connect("c")
        peers.exchange.frame_received(slow, Frame(requests=[Request(id=number) for number in range(10)]))
        peers.exchange.frame_received(other, Frame(requests=[Request(id=1)]))
        for _, respond in peers.server.asked:
            respond(large_reply())
        await run_ready_tasks()
        await pass_time(1)
        assert [reply.failure.reason for reply in slow.replies] == [""] * 4 + ["LOST"] * 6
        assert other.replies[0].HasField("read")
