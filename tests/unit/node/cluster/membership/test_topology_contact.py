"""A node acts on its access rules only while the leader of the system group confirms them."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

from support.ring_nodes import node_records
from support.virtual_time import pass_time, virtual_time

from ringhold.api.errors import Unavailable
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.cluster.membership.topology_contact import LEASE_S, TopologyContact
from ringhold.ring.access import User
from ringhold.ring.changes import change_access
from ringhold.ring.placement import initial_topology

OPEN = initial_topology("c", "c1", 8, 3, node_records(3))
FIRST = change_access(OPEN, [User("root", ("admin",))])
SECOND = change_access(FIRST, [User("shop")])


@dataclass
class Leader:
    """Answers with the epoch that it had when it was asked; not at all without one."""

    epoch: int | None = None
    delay_s: float = 0.0
    questions: int = 0

    async def committed_epoch(self, _deadline):
        self.questions += 1
        epoch = self.epoch
        await LoopClock().sleep(self.delay_s)
        if epoch is None:
            raise Unavailable("NO_QUORUM", "no leader")
        return epoch


@asynccontextmanager
async def contact_with(leader, topology) -> AsyncIterator[TopologyContact]:
    contact = TopologyContact(committed_epoch=leader.committed_epoch, clock=LoopClock())
    contact.adopt(topology)
    running = asyncio.ensure_future(contact.run())
    yield contact
    running.cancel()


async def is_current_after(contact, seconds):
    await pass_time(seconds)
    return contact.are_rules_current()


@virtual_time
async def test_the_lease_outlasts_an_election_but_not_an_outage() -> None:
    """A node that starts with users has none."""
    leader = Leader()
    async with contact_with(leader, FIRST) as contact:
        assert not await is_current_after(contact, 1)
        leader.epoch = FIRST.epoch
        assert await is_current_after(contact, 20)
        leader.epoch = None
        assert await is_current_after(contact, LEASE_S - 1)
        assert not await is_current_after(contact, 1.01)


@virtual_time
async def test_contact_alone_renews_nothing() -> None:
    """A node that reaches the leader but does not get its topology loses the lease, until it has the topology."""
    leader = Leader(FIRST.epoch)
    async with contact_with(leader, FIRST) as contact:
        assert await is_current_after(contact, 1)
        leader.epoch = SECOND.epoch
        assert not await is_current_after(contact, LEASE_S + 0.01)
        contact.adopt(SECOND)
        assert contact.are_rules_current()


@virtual_time
async def test_a_late_answer_renews_nothing() -> None:
    """The lease counts from the question, so an answer that has waited during a pause of the node is worthless."""
    async with contact_with(Leader(FIRST.epoch, delay_s=LEASE_S), FIRST) as contact:
        assert not await is_current_after(contact, LEASE_S + 0.1)


@virtual_time
async def test_a_cluster_without_users_asks_nobody() -> None:
    """The first user is served at once, and then needs the lease like any other."""
    leader = Leader()
    async with contact_with(leader, OPEN) as contact:
        assert await is_current_after(contact, 100)
        assert leader.questions == 0
        contact.adopt(FIRST)
        assert contact.are_rules_current()
        assert not await is_current_after(contact, LEASE_S + 0.01)


@virtual_time
async def test_a_wrong_report_of_users_is_overruled_by_the_leader() -> None:
    """A report of an epoch that this node has passed counts for nothing."""
    leader = Leader()
    async with contact_with(leader, OPEN) as contact:
        contact.receive_heartbeat("peer", Heartbeat(epoch_with_users=OPEN.epoch))
        assert await is_current_after(contact, 1)
        contact.receive_heartbeat("peer", Heartbeat(epoch_with_users=2**64 - 1))
        assert not await is_current_after(contact, 1)
        leader.epoch = OPEN.epoch
        assert await is_current_after(contact, 1)
        contact.complete_heartbeat(passed_on := Heartbeat())
        assert not passed_on.epoch_with_users
