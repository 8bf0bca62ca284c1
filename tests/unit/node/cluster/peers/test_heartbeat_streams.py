"""Heartbeats between nodes over real sockets."""

import pytest
from support.network_peers import connect_all, exchange_heartbeats, has_heartbeat_stream, peers, start, wait_for

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat
from ringhold.node.state.raft.clock_readings import encode_readings

PADDING = encode_readings([(1, 1, 1, 1)] * 1_000)


async def test_both_nodes_send_heartbeats() -> None:
    """They reach only the intended peer."""
    async with peers("a", "b", "c") as (a, b, c):
        connect_all(a, b, c)
        await exchange_heartbeats(a, b)
        assert set(b.raft.heartbeats) == {("a", 1)}
        assert c.raft.heartbeats == []


@pytest.mark.long
async def test_heartbeats_do_not_pile_up_for_a_peer_that_reads_nothing() -> None:
    """They are dropped, and the peer gets a new one when it reads again."""
    async with peers("a", "b") as (a, b):
        connect_all(a, b)
        await exchange_heartbeats(a, b)
        sending, receiving = a.transport._heartbeat_streams["b"], b.transport._heartbeat_streams["a"]
        receiving.socket._transport.pause_reading()
        while sending.is_writable:
            a.transport.send_heartbeat("b", Heartbeat(number=2, generation=1, clock_readings=PADDING))
        a.transport.send_heartbeat("b", Heartbeat(number=3, generation=1))
        receiving.socket._transport.resume_reading()
        await exchange_heartbeats(a, b, number=4)
        assert {number for _, number in b.raft.heartbeats} == {1, 2, 4}


async def test_a_heartbeat_without_a_stream_is_dropped() -> None:
    """There is no error, and it is not sent later."""
    async with peers("a", "b") as (a, b):
        a.transport.send_heartbeat("b", Heartbeat(number=1, generation=1))
        a.transport.send_heartbeat("z", Heartbeat(number=1, generation=1))
        connect_all(a, b)
        await wait_for(lambda: a.requests.open and b.requests.open)
        await exchange_heartbeats(a, b, number=2)
        assert set(b.raft.heartbeats) == {("a", 2)}


@pytest.mark.parametrize("removing", ["a", "b"])
async def test_heartbeat_streams_with_a_removed_peer_end(removing: str) -> None:
    """Whichever side has removed the other."""
    async with peers("a", "b") as (a, b):
        connect_all(a, b)
        await exchange_heartbeats(a, b)
        (a if removing == "a" else b).transport.set_peers({})
        await wait_for(lambda: not has_heartbeat_stream(a) and not has_heartbeat_stream(b))


async def test_heartbeats_move_to_a_new_address() -> None:
    """The stream to the old address ends."""
    async with peers("a") as (a,):
        old, new = await start("b"), await start("b", generation=2)
        for b in (old, new):
            b.transport.set_peers({"a": a.address})
        a.transport.set_peers({"b": old.address})
        await exchange_heartbeats(a, old)
        a.transport.set_peers({"b": new.address})
        await exchange_heartbeats(a, new, number=2)
        await wait_for(lambda: not has_heartbeat_stream(old) and not old.requests.open)
        assert ("a", 2) not in old.raft.heartbeats
        await old.stop()
        await new.stop()
