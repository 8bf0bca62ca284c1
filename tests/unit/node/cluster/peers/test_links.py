"""The state of a link follows what arrives at both of its ends."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from support.virtual_time import pass_time, virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.cluster.peers.links import CHECK_INTERVAL_S, FORGET_S, HOLD_DOWN_S_MAX, Carrier, LinkChanged, Links
from ringhold.node.state.raft.support import LinkState


class End:
    """One node, with open sessions to its only peer."""

    def __init__(self) -> None:
        self.changes: list[LinkChanged] = []
        self.given_up = 0
        self.links = Links(clock=LoopClock(), publish=self.changes.append)
        self.links.set_peers(["peer"])
        self.sessions = {carrier: self.links.session_began("peer", carrier, lambda: 0) for carrier in Carrier}
        self.generation, self.number = 1, 0
        self.is_heard = True

    @property
    def state(self) -> LinkState:
        return self.changes[-1].state if self.changes else LinkState.STEADY

    def give_up(self, peer_id: str) -> None:
        self.given_up += 1

    async def send_heartbeats(self, other: "End") -> None:
        while True:
            self.number += 1
            heartbeat = Heartbeat(generation=self.generation, number=self.number, last_received=other.number)
            self.links.complete_heartbeat("peer", heartbeat)
            if self.is_heard:
                other.links.receive_heartbeat("peer", heartbeat)
            await pass_time(CHECK_INTERVAL_S)


@asynccontextmanager
async def link() -> AsyncIterator[tuple[End, End]]:
    a, b = End(), End()
    loops = (a.links.run(a.give_up), b.links.run(b.give_up), a.send_heartbeats(b), b.send_heartbeats(a))
    tasks = [asyncio.ensure_future(loop) for loop in loops]
    await pass_time(1)
    yield a, b
    assert all(task.cancel() for task in tasks)
    await asyncio.wait(tasks)


async def fail_briefly(end: End) -> None:
    end.is_heard = False
    await pass_time(1.5)
    end.is_heard = True
    await pass_time(0.5)


@pytest.mark.parametrize(
    ("carrier", "state"), [(Carrier.RAFT, LinkState.WITHOUT_RAFT), (Carrier.REQUESTS, LinkState.DOWN)]
)
@virtual_time
async def test_both_ends_notice_a_frame_that_does_not_arrive(carrier: Carrier, state: LinkState) -> None:
    """Requests are given up only if they can't pass. When the frame arrives, the link is held down, then steady."""
    async with link() as (a, b):
        a.sessions[carrier].sent += 1
        await pass_time(1)
        assert (a.state, b.state) == (state, state)
        assert bool(a.given_up) == (carrier is Carrier.REQUESTS)
        b.sessions[carrier].received += 1
        await pass_time(3)
        for end in (a, b):
            assert [change.state for change in end.changes] == [state, LinkState.HELD_DOWN, LinkState.STEADY]


@virtual_time
async def test_a_backlog_is_no_failure() -> None:
    """A session that is far behind works as long as frames arrive. So does an idle one."""
    async with link() as (a, b):
        a.sessions[Carrier.RAFT].sent = 100
        for _ in range(100):
            await pass_time(0.4)
            b.sessions[Carrier.RAFT].received += 1
        await pass_time(10)
        assert a.changes == b.changes == []


@virtual_time
async def test_a_session_that_stays_closed_breaks_the_link() -> None:
    """One that is opened again at once does not."""
    async with link() as (a, b):
        a.sessions[Carrier.RAFT].is_open = False
        await pass_time(0.3)
        session = a.links.session_began("peer", Carrier.RAFT, lambda: 0)
        await pass_time(2)
        assert a.changes == b.changes == []
        session.is_open = False
        await pass_time(1)
        assert a.state is b.state is LinkState.WITHOUT_RAFT


@virtual_time
async def test_the_hold_down_doubles_and_is_forgotten() -> None:
    """Up to its limit, at both ends, although the heartbeats of only one are lost."""
    async with link() as (a, b):
        for hold_down_s in (2, 4, 8, 16, HOLD_DOWN_S_MAX, HOLD_DOWN_S_MAX):
            await fail_briefly(a)
            assert a.changes[-1] == b.changes[-1] == LinkChanged("peer", LinkState.HELD_DOWN, hold_down_s)
        await pass_time(FORGET_S + 1)
        await fail_briefly(a)
        assert b.changes[-1] == LinkChanged("peer", LinkState.HELD_DOWN, 2)


@virtual_time
async def test_a_restart_ends_the_hold_down() -> None:
    """So a rolling restart is not slowed down."""
    async with link() as (a, b):
        await fail_briefly(a)
        a.generation, a.number = 2, 0
        await pass_time(0.2)
        assert b.state is LinkState.STEADY
