"""Single reads and commands share lists in a frame, and each keeps its own timeout and outcome."""

import asyncio

import pytest
from support.manual_sessions import Peers, RequestSession, running_peers
from support.virtual_time import run_ready_tasks, virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Failure, Frame, PackedReads, PackedRows, Reply
from ringhold.node.cluster.peers.exchange import SMALL_REPLY_BYTES_MAX, ExchangeConfig, RequestLost, RequestNotSent

LARGE_ROW = bytes(SMALL_REPLY_BYTES_MAX)


class Leader:
    """Answers reads at once, and leaves the commands in `proposed` for the test to answer."""

    def __init__(self):
        self.proposed = {}

    def read_now(self, _group, key):
        if key == b"bug":
            raise ZeroDivisionError
        return None if key == b"locked" else (LARGE_ROW if key == b"large" else key.upper(), 2, 3, False)

    def propose_now(self, _group, encoded, timeout_s, answer):
        if encoded == b"bug":
            raise ZeroDivisionError
        if encoded == b"declined":
            return False
        self.proposed[encoded] = timeout_s, answer
        return True

    def commit(self, encoded):
        self.proposed[encoded][1](outcome_of(encoded))


def outcome_of(encoded):
    return encoded.upper(), 2, 3, 4, 0.5, 0.25, 0.125


def connect(peers: Peers, leader: Leader | None = None) -> RequestSession:
    """A session with a peer. This node answers its packed calls with a `Leader`."""
    peers.exchange.start(peers.server, leader or Leader())
    return peers.connect()


async def loop_back(peers: Peers, session: RequestSession) -> None:
    """Receive the frames that were sent, so that the node is its own peer."""
    await run_ready_tasks()
    while session.sent:
        peers.exchange.frame_received(session, session.sent.pop(0))
        await run_ready_tasks()


@virtual_time
async def test_concurrent_reads_share_one_frame_and_one_reply() -> None:
    """A read that begins after the frame has left goes into the next one (P4)."""
    async with running_peers() as peers:
        session = connect(peers)
        reads = [peers.read(b"a"), peers.read(b"b")]
        await run_ready_tasks()
        late = peers.read(b"a")
        await run_ready_tasks()
        assert [frame.reads.keys for frame in session.sent] == [[b"a", b"b"], [b"a"]]
        peers.exchange.frame_received(session, session.sent[0])
        (reply,) = session.replies
        peers.answer(session, reply)
        assert await asyncio.gather(*reads) == [(b"A", 2, 3, False), (b"B", 2, 3, False)]
        assert not late.done()
        late.cancel()


@virtual_time
async def test_a_read_that_waits_or_fails_does_not_affect_the_others() -> None:
    """The leader serves it as a request of its own, with its own timeout and without another round trip."""
    async with running_peers() as peers:
        session = connect(peers)
        locked, cancelled, failing, quick = peers.read(b"locked", 7), *map(peers.read, (b"a", b"bug", b"b"))
        cancelled.cancel()
        await loop_back(peers, session)
        assert (quick.result()[0], failing.result().failure.reason, locked.done()) == (b"B", "UNKNOWN", False)
        assert peers.request_errors == ["request of b"]
        ((request, respond),) = peers.server.asked
        assert (request.read.keys, request.timeout_ms) == ([b"locked"], 7_000)
        respond(Reply(failure=Failure(reason="LOCKED")))
        await loop_back(peers, session)
        assert (locked.result().failure.reason, peers.exchange.pending_requests) == ("LOCKED", 0)


@virtual_time
async def test_each_read_has_its_own_timeout() -> None:
    """One that ends in the queue is not sent."""
    async with running_peers() as peers:
        session, now = connect(peers), asyncio.get_running_loop().time
        began_at, patient, hurried = now(), peers.read(b"a", 2), peers.read(b"b", 0.5)
        await run_ready_tasks()
        session.accepts_frames.clear()
        blocked = peers.read(b"c", 3)
        await run_ready_tasks()
        unsent = peers.read(b"d", 1)
        for read, error, after_s in (
            (hurried, RequestLost, 0.5),
            (unsent, RequestNotSent, 1),
            (patient, RequestLost, 2),
        ):
            with pytest.raises(error):
                await read
            assert now() - began_at == pytest.approx(after_s)
        session.accepts_frames.set()
        await run_ready_tasks()
        assert [key for frame in session.sent for key in frame.reads.keys] == [b"a", b"b", b"c"]
        blocked.cancel()


@virtual_time
async def test_large_rows_are_subject_to_the_limits_of_replies() -> None:
    """After the first large row, the reads wait until the peer has accepted it (P12)."""
    async with running_peers(ExchangeConfig(serve_below_bytes=1_000)) as peers:
        session = connect(peers)
        session.accepts_frames.clear()
        reads = PackedReads(ids=[1, 2, 3], timeouts_ms=[900] * 3, groups=[1] * 3, keys=[b"a", b"large", b"large"])
        peers.exchange.frame_received(session, Frame(reads=reads))
        assert peers.server.asked == []
        session.accepts_frames.set()
        await run_ready_tasks()
        large, packed = session.replies
        assert (large.id, large.read.rows, packed.packed_rows.ids) == (2, [LARGE_ROW], [1])
        assert [request.id for request, _ in peers.server.asked] == [3]


@virtual_time
async def test_packed_rows_answer_only_packed_reads() -> None:
    """A faulty peer can't give another request a result of the wrong type."""
    async with running_peers() as peers:
        session = connect(peers)
        asked = peers.ask()
        await run_ready_tasks()
        ids = [session.requests[0].id]
        rows = PackedRows(ids=ids, rows=[b""], terms=[1], log_times_ms=[1], versions_may_return=[False])
        peers.answer(session, Reply(packed_rows=rows))
        with pytest.raises(RequestLost):
            await asked


@virtual_time
async def test_reads_of_consecutive_iterations_share_a_frame() -> None:
    """A server hands over the calls of a busy connection in portions."""
    async with running_peers() as peers:
        session = connect(peers)
        reads = []
        for _ in range(5):
            reads += peers.read(b"a"), peers.read(b"b")
            await asyncio.sleep(0)
        await run_ready_tasks()
        assert [len(frame.reads.keys) for frame in session.sent] == [10]
        await loop_back(peers, session)
        assert all(read.done() for read in reads)


@pytest.mark.parametrize("config", [ExchangeConfig(frame_bytes_max=100), ExchangeConfig(frame_messages_max=1)])
@virtual_time
async def test_a_backlog_of_requests_does_not_starve_reads(config: ExchangeConfig) -> None:
    """Nor the reverse. Under a steady load of large writes, the backlog never ends."""
    async with running_peers(config) as peers:
        session = connect(peers)
        reads = [peers.read(bytes(100)) for _ in range(3)]
        writes = [peers.ask(size=100) for _ in range(3)]
        await run_ready_tasks()
        assert [(len(frame.reads.keys), len(frame.requests)) for frame in session.sent] == [(1, 1)] * 3
        for each in (*reads, *writes):
            each.cancel()


@virtual_time
async def test_commands_share_a_frame_and_a_slow_one_delays_no_other() -> None:
    """Each has its own timeout, and its outcome leaves with the next frame."""
    async with running_peers() as peers:
        session = connect(peers, leader := Leader())
        slow, first, cancelled, second = peers.propose(b"slow", 7), *map(peers.propose, (b"a", b"gone", b"b"))
        await run_ready_tasks()
        assert [frame.commands.commands for frame in session.sent] == [[b"slow", b"a", b"gone", b"b"]]
        cancelled.cancel()
        await loop_back(peers, session)
        for encoded in (b"b", b"gone", b"a"):
            leader.commit(encoded)
        await run_ready_tasks()
        assert [frame.outcomes.outcomes for frame in session.sent] == [[b"B", b"GONE", b"A"]]
        await loop_back(peers, session)
        assert (first.result(), second.result(), slow.done()) == (outcome_of(b"a"), outcome_of(b"b"), False)
        assert leader.proposed[b"slow"][0] == 7
        with pytest.raises(RequestLost):
            await slow


@virtual_time
async def test_a_command_that_is_declined_or_fails_gets_its_own_reply() -> None:
    """The others are proposed."""
    async with running_peers() as peers:
        session = connect(peers, leader := Leader())
        declined, failing, refused = map(peers.propose, (b"declined", b"bug", b"refused"))
        await loop_back(peers, session)
        ((request, respond),) = peers.server.asked
        assert (request.propose.groups, request.propose.commands, request.timeout_ms) == ([1], [b"declined"], 1_000)
        respond(Reply(failure=Failure(reason="INVALID")))
        leader.proposed[b"refused"][1](Reply(failure=Failure(reason="NOT_LEADER")))
        await loop_back(peers, session)
        reasons = [each.result().failure.reason for each in (declined, failing, refused)]
        assert reasons == ["INVALID", "UNKNOWN", "NOT_LEADER"]
        assert peers.request_errors == ["request of b"]


@pytest.mark.parametrize("ends_session", [False, True])
@virtual_time
async def test_a_command_that_is_reported_as_unsent_is_never_sent(ends_session: bool) -> None:
    """The client is told that nothing was applied (P3)."""
    async with running_peers() as peers:
        session = connect(peers)
        session.accepts_frames.clear()
        blocked = peers.propose(b"blocked", 3)
        await run_ready_tasks()
        unsent = peers.propose(b"unsent", 1)
        if ends_session:
            peers.exchange.give_up_requests("b")
        with pytest.raises(RequestNotSent):
            await unsent
        session.accepts_frames.set()
        with pytest.raises((RequestLost, RequestNotSent)):
            await blocked
        assert b"unsent" not in [each for frame in session.sent for each in frame.commands.commands]


@virtual_time
async def test_a_packed_answer_of_the_other_kind_is_ignored() -> None:
    """A faulty peer can't pass a row off as the outcome of a command."""
    async with running_peers() as peers:
        session = connect(peers)
        write = peers.propose(b"w")
        await run_ready_tasks()
        ids = session.sent[0].commands.ids
        rows = PackedRows(ids=ids, rows=[b"r"], terms=[1], log_times_ms=[1], versions_may_return=[False])
        peers.answer(session, Reply(packed_rows=rows))
        with pytest.raises(RequestLost):
            await write
