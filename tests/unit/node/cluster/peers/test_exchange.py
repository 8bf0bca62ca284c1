"""Requests and replies in frames: how they are packed and matched, and the errors of failed requests."""

import asyncio
from random import Random

import pytest
from support.manual_sessions import disturb, numbered_request, reply_to, running_peers
from support.virtual_time import eventually, run_ready_tasks, virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import DescribeReply, Frame, Reply, Request
from ringhold.node.cluster.peers.exchange import ExchangeConfig, RequestLost, RequestNotSent
from ringhold.node.cluster.peers.sessions import FLUSH_S_MAX


@virtual_time
async def test_simultaneous_requests_share_a_frame() -> None:
    """Many requests cost one message."""
    async with running_peers() as peers:
        session = peers.connect()
        answers = [peers.ask(number) for number in range(10)]
        await run_ready_tasks()
        assert [len(frame.requests) for frame in session.sent] == [10]
        peers.answer(session, *(reply_to(request) for request in session.requests))
        assert [(await answer).describe.replicas for answer in answers] == list(range(10))


@virtual_time
async def test_a_frame_fills_while_the_previous_one_is_being_sent() -> None:
    """Requests keep their order."""
    async with running_peers() as peers:
        session = peers.connect()
        session.accepts_frames.clear()
        peers.ask(0)
        await run_ready_tasks()
        waiting = [peers.ask(number) for number in (1, 2, 3)]
        await run_ready_tasks()
        session.accepts_frames.set()
        await run_ready_tasks()
        assert [[request.read.group for request in frame.requests] for frame in session.sent] == [[0], [1, 2, 3]]
        assert not any(answer.done() for answer in waiting)


@pytest.mark.parametrize("seed", range(20))
@virtual_time
async def test_replies_are_matched_in_any_order(seed: int) -> None:
    """Each request gets its own reply, once."""
    rng = Random(seed)
    async with running_peers(ExchangeConfig(frame_messages_max=rng.randint(1, 9))) as peers:
        session = peers.connect()
        answers = [peers.ask(number) for number in range(30)]
        await eventually(lambda: len(session.requests) == 30)
        replies = [reply_to(request) for request in session.requests]
        rng.shuffle(replies)
        while replies:
            count = rng.randint(1, len(replies))
            peers.answer(session, *replies[:count])
            del replies[:count]
        assert [(await answer).describe.replicas for answer in answers] == list(range(30))
        assert peers.exchange.pending_requests == 0


@virtual_time
async def test_a_request_that_times_out_in_the_queue_is_not_sent() -> None:
    """It is removed from the queue."""
    async with running_peers() as peers:
        session = peers.connect()
        session.accepts_frames.clear()
        peers.ask(0, timeout_s=9)
        await run_ready_tasks()
        late = peers.ask(1, timeout_s=0.5)
        with pytest.raises(RequestNotSent):
            await late
        session.accepts_frames.set()
        await run_ready_tasks()
        assert [request.read.group for request in session.requests] == [0]


@virtual_time
async def test_a_sent_request_that_times_out_is_lost() -> None:
    """It may have been executed. A late reply is ignored."""
    async with running_peers() as peers:
        session = peers.connect()
        answer = peers.ask(0, timeout_s=0.5)
        with pytest.raises(RequestLost):
            await answer
        assert peers.exchange.pending_requests == 0
        peers.answer(session, reply_to(session.requests[0]), Reply(id=999, describe=DescribeReply()))
        later = peers.ask(1)
        await run_ready_tasks()
        assert not later.done()


@virtual_time
async def test_the_end_of_a_session_fails_its_requests() -> None:
    """Sent requests are lost, the others were not sent. Without a session, requests are refused."""
    async with running_peers() as peers:
        session = peers.connect()
        sent = peers.ask(0)
        await run_ready_tasks()
        session.accepts_frames.clear()
        in_flight = peers.ask(1)
        await run_ready_tasks()
        queued = peers.ask(2)
        peers.exchange.session_ended(session)
        for answer, expected in ((sent, RequestLost), (in_flight, RequestLost), (queued, RequestNotSent)):
            with pytest.raises(expected):
                await answer
        assert not peers.exchange.is_connected("b")
        with pytest.raises(RequestNotSent):
            peers.ask(3)


@virtual_time
async def test_a_session_that_fails_while_sending_ends() -> None:
    """The peer may have received the frame."""
    async with running_peers() as peers:
        session = peers.connect()
        session.is_broken = True
        with pytest.raises(RequestLost):
            await peers.ask(0)
        assert not peers.exchange.is_connected("b")


@virtual_time
async def test_a_new_session_replaces_the_earlier_one() -> None:
    """The earlier session is closed, its requests fail, and its frames are ignored."""
    async with running_peers() as peers:
        old = peers.connect()
        lost = peers.ask(0)
        await run_ready_tasks()
        new = peers.connect()
        assert old.is_closed
        with pytest.raises(RequestLost):
            await lost
        answer = peers.ask(1)
        await run_ready_tasks()
        peers.answer(old, reply_to(new.requests[0]))
        peers.exchange.frame_received(old, Frame(requests=[numbered_request(7)]))
        peers.exchange.session_ended(old)
        assert peers.server.asked == []
        assert not answer.done()
        peers.answer(new, reply_to(new.requests[0]))
        assert (await answer).describe.replicas == 1


@virtual_time
async def test_replies_are_matched_within_a_session() -> None:
    """Another peer can't answer the request."""
    async with running_peers() as peers:
        session, other = peers.connect("b"), peers.connect("c")
        answer = peers.ask(0, "b")
        await run_ready_tasks()
        peers.answer(other, reply_to(session.requests[0]))
        assert not answer.done()


@virtual_time
async def test_the_messages_in_a_frame_are_limited() -> None:
    """So the callback of the receiver is short (P8)."""
    async with running_peers(ExchangeConfig(frame_messages_max=4)) as peers:
        session = peers.connect()
        for number in range(10):
            peers.ask(number)
        await eventually(lambda: len(session.requests) == 10)
        assert [len(frame.requests) for frame in session.sent] == [4, 4, 2]


@virtual_time
async def test_the_bytes_in_a_frame_are_limited() -> None:
    """The last message may exceed the limit, so that larger messages can be sent."""
    async with running_peers(ExchangeConfig(frame_bytes_max=1_000)) as peers:
        session = peers.connect()
        for number, size in enumerate((600, 600, 5_000, 10, 10)):
            peers.ask(number, size=size)
        await eventually(lambda: len(session.requests) == 5)
        groups = [[request.read.group for request in frame.requests] for frame in session.sent]
        assert groups == [[0, 1], [2], [3, 4]]


@virtual_time
async def test_pending_requests_are_limited_per_peer() -> None:
    """A slow peer does not affect the others (P8)."""
    async with running_peers(ExchangeConfig(pending_requests_max=3)) as peers:
        slow, _ = peers.connect("slow"), peers.connect("quick")
        for number in range(3):
            peers.ask(number, "slow")
        with pytest.raises(RequestNotSent):
            peers.ask(3, "slow")
        peers.ask(4, "quick")
        assert peers.exchange.pending_requests == 4
        await run_ready_tasks()
        peers.answer(slow, reply_to(slow.requests[0]))
        peers.ask(5, "slow")


@virtual_time
async def test_a_peer_that_accepts_no_replies_is_disconnected() -> None:
    """So unsent replies are limited (P8)."""
    async with running_peers(ExchangeConfig(unsent_replies_max=5)) as peers:
        session = peers.connect()
        session.accepts_frames.clear()
        peers.exchange.frame_received(session, Frame(requests=[numbered_request(number) for number in range(9)]))
        for _, respond in peers.server.asked[:1]:
            respond(Reply())
        await run_ready_tasks()
        for _, respond in peers.server.asked[1:]:
            respond(Reply())
        assert session.is_closed
        assert not peers.exchange.is_connected("b")


@virtual_time
async def test_replies_have_the_ids_of_their_requests() -> None:
    """The server may answer in any order."""
    async with running_peers() as peers:
        session = peers.connect()
        asked = [numbered_request(number) for number in range(3)]
        for number, request in enumerate(asked):
            request.id = 70 + number
        peers.exchange.frame_received(session, Frame(requests=asked))
        for request, respond in reversed(peers.server.asked):
            respond(reply_to(request))
        await run_ready_tasks()
        assert [(reply.id, reply.describe.replicas) for reply in session.replies] == [(72, 2), (71, 1), (70, 0)]


@virtual_time
async def test_a_cancelled_request_ignores_its_reply() -> None:
    """It is no longer pending."""
    async with running_peers() as peers:
        session = peers.connect()
        answer = peers.ask(0)
        await run_ready_tasks()
        answer.cancel()
        peers.answer(session, reply_to(session.requests[0]))
        assert peers.exchange.pending_requests == 0


@virtual_time
async def test_a_stop_sends_the_remaining_replies() -> None:
    """The peer learns the outcome of its commands."""
    async with running_peers() as peers:
        session = peers.connect()
        session.accepts_frames.clear()
        peers.exchange.frame_received(session, Frame(requests=[numbered_request(7)]))
        (_, respond) = peers.server.asked[0]
        respond(Reply(describe=DescribeReply(replicas=7)))
        stopping = asyncio.ensure_future(peers.peering.stop())
        await run_ready_tasks()
        assert not peers.transport.is_stopped
        session.accepts_frames.set()
        await stopping
        assert [reply.describe.replicas for reply in session.replies] == [7]
        assert peers.transport.is_stopped


@virtual_time
async def test_a_stop_does_not_wait_long_for_a_slow_peer() -> None:
    """There is a time limit."""
    async with running_peers() as peers:
        session = peers.connect()
        session.accepts_frames.clear()
        peers.ask(0, timeout_s=60).add_done_callback(lambda answer: answer.exception())
        await run_ready_tasks()
        began = asyncio.get_running_loop().time()
        await peers.peering.stop()
        assert asyncio.get_running_loop().time() - began == pytest.approx(FLUSH_S_MAX)


@virtual_time
async def test_a_stop_fails_the_pending_requests() -> None:
    """Their callers do not wait any longer."""
    async with running_peers() as peers:
        peers.connect()
        answer = peers.ask(0)
        await run_ready_tasks()
        await peers.peering.stop()
        assert peers.transport.is_stopped
        with pytest.raises(RequestLost):
            await answer


@pytest.mark.parametrize("seed", range(30))
@virtual_time
async def test_every_request_has_exactly_one_true_result(seed: int) -> None:
    """Under random failures. A request that was "not sent" is in no frame, and all others are in exactly one."""
    rng = Random(seed)
    async with running_peers(ExchangeConfig(frame_messages_max=3)) as peers:
        sessions = [peers.connect()]
        ends: dict[int, asyncio.Future[Reply]] = {}
        for number in range(60):
            await disturb(peers, sessions, rng)
            try:
                ends[number] = peers.ask(number, timeout_s=rng.choice((0.002, 0.05)))
            except RequestNotSent:
                continue
        await eventually(lambda: all(end.done() for end in ends.values()))
        sent = [request.read.group for session in sessions for request in session.requests]
        assert len(set(sent)) == len(sent)
        for number, end in ends.items():
            if isinstance(end.exception(), RequestNotSent):
                assert number not in sent
            elif end.exception() is None:
                assert end.result().describe.replicas == number
                assert number in sent


@virtual_time
async def test_replies_are_sent_before_requests() -> None:
    """If a frame has no space for both."""
    async with running_peers(ExchangeConfig(frame_messages_max=1)) as peers:
        session = peers.connect()
        peers.exchange.frame_received(session, Frame(requests=[numbered_request(7)]))
        peers.ask(0)
        peers.server.asked[0][1](Reply())
        await eventually(lambda: len(session.requests) == 1)
        assert [(len(frame.replies), len(frame.requests)) for frame in session.sent] == [(1, 0), (0, 1)]


@virtual_time
async def test_request_and_raft_sessions_are_independent() -> None:
    """A slow or closed session does not affect the other one."""
    async with running_peers() as peers:
        asked, posted = peers.connect(), peers.connect_raft()
        assert peers.peering.is_connected("b")
        asked.accepts_frames.clear()
        peers.ask(0)
        peers.post(1)
        await run_ready_tasks()
        assert (asked.sent, posted.terms) == ([], [[1]])
        peers.raft.session_ended(posted)
        assert (peers.exchange.is_connected("b"), peers.raft.is_connected("b")) == (True, False)
        assert not peers.peering.is_connected("b")


@virtual_time
async def test_a_request_that_fails_unexpectedly_is_answered() -> None:
    """P11: the node continues, and so does the session."""
    async with running_peers() as peers:
        session = peers.connect()
        peers.server.error = ZeroDivisionError("a bug")
        peers.exchange.frame_received(session, Frame(requests=[numbered_request(1)]))
        await eventually(lambda: session.sent)
        assert [reply.failure.reason for reply in session.sent[0].replies] == ["UNKNOWN"]
        assert peers.request_errors == ["request of b"]


@pytest.mark.parametrize(("arriving_s", "fails_after_s"), [(0, 1), (1.8, 2.5), (9, 4)])
@virtual_time
async def test_overtime_lasts_only_while_a_frame_arrives(arriving_s: float, fails_after_s: float) -> None:
    """A silent peer gets none, and an endless frame does not extend the deadline."""
    async with running_peers() as peers:
        session, loop = peers.connect(), asyncio.get_running_loop()
        began = loop.time()
        for tenth in range(1, int(10 * arriving_s)):
            loop.call_later(tenth / 10, setattr, session, "arrived_bytes", tenth)
        with pytest.raises(RequestLost):
            await peers.exchange.request(session.peer_id, Request(), 1, overtime_s=3)
        assert loop.time() - began == pytest.approx(fails_after_s)
