"""Heartbeats between nodes over real sockets."""

import asyncio

import pytest
from support.network_peers import connect_all, exchange_heartbeats, has_heartbeat_stream, peers, start, wait_for
from support.virtual_time import run_ready_tasks, virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat
from ringhold.node.cluster.peers.incarnations import ProcessIncarnation
from ringhold.node.cluster.peers.streams import HeartbeatSender, PeerStream


async def test_both_nodes_send_heartbeats() -> None:
    """They reach only the intended peer."""
    async with peers("a", "b", "c") as (a, b, c):
        connect_all(a, b, c)
        await exchange_heartbeats(a, b)
        assert set(b.raft.heartbeats) == {("a", 1)}
        assert c.raft.heartbeats == []


class SlowStream:
    """Accepts heartbeats while `accepts` is set."""

    def __init__(self) -> None:
        self.sent: list[int] = []
        self.started = 0
        self.accepts = asyncio.Event()

    async def write(self, message: Heartbeat, /) -> None:
        self.started += 1
        await self.accepts.wait()
        self.sent.append(message.number)

    async def read(self) -> object:
        raise AssertionError("heartbeats are only sent here")


@virtual_time
async def test_only_the_newest_unsent_heartbeat_is_kept() -> None:
    """A slow peer receives the newest one next."""
    stream = SlowStream()
    sender = HeartbeatSender(PeerStream(Heartbeat, "b", ProcessIncarnation(1, 0), stream))
    sending = asyncio.ensure_future(sender.run())
    sender.put(Heartbeat(number=1, generation=1))
    await run_ready_tasks()
    for number in (2, 3, 4):
        sender.put(Heartbeat(number=number))
    stream.accepts.set()
    await run_ready_tasks()
    sender.put(Heartbeat(number=5))
    await run_ready_tasks()
    assert stream.sent == [1, 4, 5]
    sending.cancel()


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
