"""Raft messages in frames: order, limits, and the events of sessions."""

from random import Random

import pytest
from support.manual_sessions import RaftSession, disturb_raft, message, running_peers
from support.virtual_time import eventually, run_ready_tasks, virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat, RaftFrame
from ringhold.node.cluster.peers.raft_exchange import RaftExchangeConfig


@virtual_time
async def test_raft_messages_share_a_frame_in_order() -> None:
    """The messages of all groups are received in one call."""
    async with running_peers() as peers:
        session = peers.connect_raft()
        peers.post(3, 1, 2)
        await run_ready_tasks()
        assert session.terms == [[3, 1, 2]]
        peers.raft.frame_received(session, RaftFrame(messages=[message(5), message(4)], last_received_heartbeat=17))
        assert peers.consensus.received == [("b", [5, 4], 17)]


@virtual_time
async def test_a_raft_message_is_sent_without_delay() -> None:
    """It does not wait for further messages, unlike requests."""
    async with running_peers() as peers:
        session = peers.connect_raft()
        await run_ready_tasks()
        peers.post(1)
        await run_ready_tasks(2)
        assert session.terms == [[1]]


@virtual_time
async def test_messages_and_bytes_in_a_raft_frame_are_limited() -> None:
    """The rest goes into the next frame, in order (P8)."""
    async with running_peers(raft_config=RaftExchangeConfig(frame_messages_max=3, frame_bytes_max=1_000)) as peers:
        session = peers.connect_raft()
        peers.post(1, 2, 3, 4)
        peers.post(5, 6, size=600)
        peers.post(7, size=5_000)
        peers.post(8)
        await eventually(lambda: sum(map(len, session.terms)) == 8)
        assert session.terms == [[1, 2, 3], [4, 5, 6], [7], [8]]
        assert peers.raft.unsent_bytes == 0


@virtual_time
async def test_last_received_heartbeat_belongs_to_the_first_message() -> None:
    """A heartbeat that arrived later does not count, even for messages that did not fit into a frame."""
    async with running_peers(raft_config=RaftExchangeConfig(frame_messages_max=2)) as peers:
        session = peers.connect_raft()
        session.accepts_frames.clear()
        peers.post(1)
        await run_ready_tasks()
        for term, newest in ((2, 10), (3, 11), (4, 12), (5, 13), (6, 14)):
            peers.consensus.newest_heartbeat = newest
            peers.post(term)
        peers.consensus.newest_heartbeat = 99
        session.accepts_frames.set()
        await eventually(lambda: sum(map(len, session.terms)) == 6)
        assert session.terms == [[1], [2, 3], [4, 5], [6]]
        assert [frame.last_received_heartbeat for frame in session.sent] == [0, 10, 12, 14]


@virtual_time
async def test_messages_without_a_session_are_dropped() -> None:
    """A new session has no messages of the earlier one."""
    async with running_peers() as peers:
        peers.post(1)
        old = peers.connect_raft()
        old.accepts_frames.clear()
        peers.post(2)
        await run_ready_tasks()
        peers.post(3)
        new = peers.connect_raft()
        peers.post(4)
        await run_ready_tasks()
        assert (old.terms, new.terms) == ([], [[4]])


@virtual_time
async def test_a_peer_that_accepts_no_raft_messages_is_disconnected() -> None:
    """Unsent messages are limited (P8). The end of the session is not reported from within `post`."""
    async with running_peers(raft_config=RaftExchangeConfig(unsent_bytes_max=1_000)) as peers:
        session = peers.connect_raft()
        session.accepts_frames.clear()
        peers.post(1)
        await run_ready_tasks()
        peers.post(2, 3, size=450)
        assert (session.is_closed, peers.raft.is_connected("b")) == (False, True)
        peers.post(4, size=450)
        peers.post(5)
        assert (session.is_closed, peers.raft.is_connected("b")) == (True, False)
        assert peers.raft.unsent_bytes < 1_000
        assert peers.raft.queues.slow_peers_disconnected == 1
        assert peers.consensus.calls == [("b", "began")]
        peers.raft.session_ended(session)
        assert peers.consensus.calls == [("b", "began"), ("b", "ended")]


@virtual_time
async def test_sessions_are_reported_one_after_the_other() -> None:
    """No frames are received outside of a session, or from one that was replaced."""
    async with running_peers() as peers:
        old = peers.connect_raft()
        peers.raft.frame_received(old, RaftFrame(messages=[message(1)]))
        new = peers.connect_raft()
        peers.raft.frame_received(old, RaftFrame(messages=[message(2)]))
        peers.raft.session_ended(old)
        peers.raft.frame_received(new, RaftFrame(messages=[message(3)]))
        peers.raft.session_ended(new)
        peers.raft.frame_received(new, RaftFrame(messages=[message(4)]))
        last = peers.connect_raft()
        await peers.peering.stop()
        peers.raft.session_ended(last)
        session = ["began", "received", "ended"]
        assert [what for _, what in peers.consensus.calls] == [*session, *session, "began", "ended"]
        assert [terms for _, terms, _ in peers.consensus.received] == [[1], [3]]


@virtual_time
async def test_messages_can_be_posted_from_session_began() -> None:
    """They are sent in the new session."""
    async with running_peers() as peers:
        original = peers.consensus.session_began

        def post_message(peer_id: str) -> None:
            original(peer_id)
            peers.post(1, peer_id=peer_id)

        peers.consensus.session_began = post_message  # type: ignore[method-assign]
        session = peers.connect_raft()
        await run_ready_tasks()
        assert session.terms == [[1]]


@virtual_time
async def test_heartbeats_do_not_need_a_session() -> None:
    """They have a stream of their own."""
    async with running_peers() as peers:
        peers.raft.send_heartbeat("b", Heartbeat(number=1))
        peers.raft.receive_heartbeat("b", Heartbeat(number=2))
        assert peers.transport.heartbeats == [("b", Heartbeat(number=1))]
        assert peers.consensus.heartbeats == [("b", Heartbeat(number=2))]
        assert peers.consensus.calls == []


@virtual_time
async def test_a_stop_sends_the_remaining_raft_messages() -> None:
    """For example those that a leader posts when it steps down."""
    async with running_peers() as peers:
        session = peers.connect_raft()
        peers.post(1)
        await peers.peering.stop()
        assert session.terms == [[1]]


@pytest.mark.parametrize("seed", range(20))
@virtual_time
async def test_raft_messages_arrive_in_order_without_gaps(seed: int) -> None:
    """Under random failures. `last_received_heartbeat` is never newer than the first message of its frame."""
    rng = Random(seed)
    async with running_peers(raft_config=RaftExchangeConfig(frame_messages_max=3)) as peers:
        sessions = [peers.connect_raft()]
        posted_at: dict[int, tuple[RaftSession, int]] = {}
        for term in range(1, 100):
            await disturb_raft(peers, sessions, rng)
            peers.consensus.newest_heartbeat += rng.randrange(2)
            posted_at[term] = (sessions[-1], peers.consensus.newest_heartbeat)
            peers.post(term)
        sessions[-1].accepts_frames.set()
        await run_ready_tasks(500)
        for session in sessions:
            own = [term for term, (where, _) in posted_at.items() if where is session]
            sent = [term for terms in session.terms for term in terms]
            assert sent == own[: len(sent)]
            firsts = [(frame.last_received_heartbeat, frame.messages[0].term) for frame in session.sent]
            assert all(newest <= posted_at[term][1] for newest, term in firsts)
        own = [term for term, (where, _) in posted_at.items() if where is sessions[-1]]
        assert [term for terms in sessions[-1].terms for term in terms] == own


@virtual_time
async def test_the_messages_of_a_write_cycle_leave_at_once() -> None:
    """Each peer with a session gets one frame before any other task runs."""
    async with running_peers() as peers:
        first, second = peers.connect_raft("b"), peers.connect_raft("c")
        peers.consensus.newest_heartbeat = 7
        peers.raft.send_all([("b", message(1)), ("c", message(2)), ("d", message(3)), ("b", message(4))])
        assert (first.terms, second.terms) == ([[1, 4]], [[2]])
        assert (first.sent[0].number, first.sent[0].last_received_heartbeat) == (1, 7)


@virtual_time
async def test_the_messages_of_a_write_cycle_keep_order_and_limits() -> None:
    """They wait behind posted messages and for a session without room, and are divided if they exceed a frame."""
    async with running_peers(raft_config=RaftExchangeConfig(frame_messages_max=3, frame_bytes_max=1_000)) as peers:
        session = peers.connect_raft()
        peers.post(1)
        for terms, size in (([2], 0), ([3, 4, 5, 6], 0), ([7, 8], 5_000)):
            peers.raft.send_all([("b", message(term, size)) for term in terms])
            await run_ready_tasks()
        session.accepts_frames.clear()
        peers.raft.send_all([("b", message(9))])
        await run_ready_tasks()
        assert session.terms == [[1, 2], [3, 4, 5], [6], [7], [8]]
        session.accepts_frames.set()
        await eventually(lambda: session.terms[-1] == [9])
        assert [frame.number for frame in session.sent] == [1, 2, 3, 4, 5, 6]
