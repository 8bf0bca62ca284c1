"""GossipAgent: three nodes over real sockets, and the handling of errors."""

import asyncio
import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace

import pytest
from aiohttp import web
from support.cluster_secrets import gossip_routes, gossip_transport
from support.fake_gossip_transport import FakeGossipTransport
from support.gossip import member
from support.polling import poll_until

from ringhold.gossip.agent import GossipAgent, GossipEvent, GossipFailed, GossipMessageFailed
from ringhold.gossip.config import BODY_BYTES_MAX, GossipConfig, local
from ringhold.gossip.core.events import (
    AnswerReceived,
    Effect,
    Event,
    ForgetPeer,
    PersistPeer,
    ReportChange,
    ReportConflict,
    RequestReceived,
)
from ringhold.gossip.core.member import Member, MemberState, MemberUpdate
from ringhold.gossip.core.membership import Membership
from ringhold.gossip.core.messages import Ack, Ping, PingReq, Push
from ringhold.gossip.core.wire import ROUTES, WireError, decode_answer, encode
from ringhold.gossip.http import ClusterGuard
from ringhold.gossip.ports import GossipTransport, RequestHandler
from ringhold.node.base.runtime.clock import BootClock

FAST = replace(local(), probe_interval_s=0.2, probe_timeout_s=0.1, tick_s=0.02, reconnect_interval_s=1.0)
GUARD = ClusterGuard("demo")


@dataclass
class Published:
    """Records the events of an agent, and stores members as a node does."""

    changes: list[ReportChange] = field(default_factory=list)
    conflicts: list[Member] = field(default_factory=list)
    persisted: dict[str, Member] = field(default_factory=dict)
    failures: list[Exception] = field(default_factory=list)
    failed_messages: list[Exception] = field(default_factory=list)

    def handle(self, event: GossipEvent) -> None:
        match event:
            case ReportChange():
                self.changes.append(event)
            case ReportConflict(other):
                self.conflicts.append(other)
            case PersistPeer(peer):
                self.persisted[peer.node.id] = peer
            case ForgetPeer(node_id):
                del self.persisted[node_id]
            case GossipFailed(error):
                self.failures.append(error)
            case GossipMessageFailed(error):
                self.failed_messages.append(error)


def agent_of(
    own: Member,
    transport: GossipTransport,
    published: Published,
    *,
    seeds: tuple[str, ...] = (),
    config: GossipConfig = FAST,
) -> GossipAgent:
    clock = BootClock()
    membership = Membership(
        local=own,
        seeds=seeds,
        remembered=published.persisted.values(),
        config=config,
        rng=random.Random(own.node.id),
        now=clock.now(),
    )
    return GossipAgent(membership=membership, config=config, transport=transport, clock=clock, publish=published.handle)


class Server:
    """The HTTP server and the agent of one node, on a free port unless one is given."""

    def __init__(self, node_id: str, *, generation: int = 1, port: int = 0) -> None:
        self.node_id = node_id
        self.generation = generation
        self.port = port
        self.published = Published()
        self.transport = gossip_transport(GUARD)
        self._answer: RequestHandler | None = None

    async def bind(self) -> str:
        """Starts to listen and returns the address."""
        application = web.Application()
        application.add_routes(gossip_routes(self._handle, ROUTES, GUARD))
        self.runner = web.AppRunner(application, shutdown_timeout=0.1)
        await self.runner.setup()
        await web.TCPSite(self.runner, "127.0.0.1", self.port).start()
        self.port = self.runner.addresses[0][1]
        return f"127.0.0.1:{self.port}"

    async def start(self, seeds: tuple[str, ...]) -> None:
        own = member(
            self.node_id, generation=self.generation, nonce=self.generation, http_address=f"127.0.0.1:{self.port}"
        )
        self.agent = agent_of(own, self.transport, self.published, seeds=seeds)
        self._answer = self.agent.handle_request
        await self.agent.start()

    async def stop(self, *, leave: bool) -> None:
        await self.agent.stop(leave=leave)
        await self.runner.cleanup()
        await self.transport.close()

    async def _handle(self, route: str, body: bytes, /) -> bytes:
        assert self._answer is not None
        return await self._answer(route, body)

    def view_of(self, node_id: str) -> tuple[MemberState, int] | None:
        """Returns the state and the generation of a member."""
        found = self.agent.member(node_id)
        return (found.state, found.generation) if found else None


@asynccontextmanager
async def three_servers() -> AsyncIterator[dict[str, Server]]:
    """Starts three nodes in this process. Stops those that are still in the dictionary at the end."""
    servers = {node_id: Server(node_id) for node_id in "abc"}
    addresses = [await server.bind() for server in servers.values()]
    for server in servers.values():
        await server.start(tuple(addresses))
    try:
        yield servers
    finally:
        for server in servers.values():
            await server.stop(leave=False)


async def eventually(condition: Callable[[], bool]) -> None:
    async def holds() -> bool:
        return condition()

    await poll_until(holds)


@pytest.mark.long
async def test_three_nodes_detect_a_failure_and_a_restart() -> None:
    """All nodes list each other. A stopped node becomes DEAD, and ALIVE after its restart."""
    async with three_servers() as servers:
        a, b, c = servers.values()
        await eventually(lambda: all(len(server.agent.members()) == 3 for server in servers.values()))
        await c.stop(leave=False)
        del servers["c"]
        await eventually(lambda: a.view_of("c") == b.view_of("c") == (MemberState.DEAD, 1))
        returned = servers["c"] = Server("c", generation=2, port=c.port)
        await returned.bind()
        await returned.start((f"127.0.0.1:{a.port}",))
        await eventually(lambda: a.view_of("c") == b.view_of("c") == (MemberState.ALIVE, 2))
        assert a.view_of("b") == b.view_of("a") == returned.view_of("a") == (MemberState.ALIVE, 1)
        assert a.published.persisted["c"].process_incarnation == (2, 2)
        assert [server.published.failures for server in servers.values()] == [[], [], []]


async def test_a_leaving_node_announces_it() -> None:
    """The others list it as LEFT, and never as SUSPECT."""
    async with three_servers() as servers:
        a, b, c = servers.values()
        await eventually(lambda: all(len(server.agent.members()) == 3 for server in servers.values()))
        await c.stop(leave=True)
        del servers["c"]
        await eventually(lambda: a.view_of("c") == b.view_of("c") == (MemberState.LEFT, 1))
        states = [each.after.state for each in a.published.changes if each.after and each.after.node.id == "c"]
        assert states == [MemberState.ALIVE, MemberState.LEFT]


async def test_new_attributes_reach_all_nodes() -> None:
    """The event has the record before and after the change."""
    async with three_servers() as servers:
        a, _, c = servers.values()
        await eventually(lambda: len(a.agent.members()) == 3)
        c.agent.adopt_topology(7, "abc")
        await eventually(lambda: all(_epoch(server.agent, "c") == 7 for server in servers.values()))
        change = next(each for each in a.published.changes if each.after and each.after.topology_epoch == 7)
        assert change.before is not None
        assert change.after == replace(change.before, topology_epoch=7, incarnation=change.before.incarnation + 1)


def _epoch(agent: GossipAgent, node_id: str) -> int | None:
    found = agent.member(node_id)
    return found.topology_epoch if found else None


def cut_off(source: str, target: str) -> bool:
    """Drops all messages."""
    return True


def answering(*others: Member) -> GossipTransport:
    """Connects to these members, each of which answers pings and pushes."""

    def server(other: Member) -> RequestHandler:
        async def answer(route: str, body: bytes, /) -> bytes:
            return encode(Ack(other))

        return answer

    handlers = {other.node.http_address: server(other) for other in others}
    return FakeGossipTransport(handlers=handlers, origin="a", cut=lambda source, target: False)


async def test_a_conflict_is_reported_to_the_node() -> None:
    """Any node can send the conflicting record. The other process must answer."""
    published = Published()
    other = member("a", generation=2, nonce=5, http_address="other:1")
    agent = agent_of(member("a"), answering(other), published)
    await agent.handle_request("push", encode(Push(member("b"), (MemberUpdate(other),))))
    await eventually(lambda: bool(published.conflicts))
    await agent.stop(leave=False)
    assert published.conflicts == [other]


async def test_an_unexpected_exception_of_the_transport_is_a_lost_answer() -> None:
    """The other node may have caused it, so it does not stop this node."""
    published = Published()

    class Broken:
        async def request(
            self, address: str, route: str, body: bytes, timeout_s: float, *, answer_bytes_max: int = BODY_BYTES_MAX
        ) -> bytes:
            raise ZeroDivisionError(address)

    agent = agent_of(member("a"), Broken(), published, seeds=("s:1",))
    await agent.start()
    await eventually(lambda: len(published.failed_messages) > 1)
    await agent.stop(leave=False)
    assert isinstance(published.failed_messages[0], ZeroDivisionError)
    assert agent.counters.messages_failed == len(published.failed_messages)
    assert published.failures == []


async def test_a_message_that_can_not_be_processed_does_not_stop_the_node(monkeypatch: pytest.MonkeyPatch) -> None:
    """The request is refused, an answer counts as lost, and the cause is reported. Timers still work."""
    published = Published()
    handle = Membership.handle

    def fail(core: Membership, event: Event, now: float) -> list[Effect]:
        if isinstance(event, RequestReceived | AnswerReceived):
            raise ZeroDivisionError
        return handle(core, event, now)

    monkeypatch.setattr(Membership, "handle", fail)
    published.persisted["b"] = member("b")
    agent = agent_of(member("a"), answering(member("b")), published)
    with pytest.raises(WireError, match="can't be processed: ZeroDivisionError"):
        await agent.handle_request("ping", encode(Ping(member("b"), "a")))
    await agent.start()
    await eventually(lambda: len(published.failed_messages) > 2)
    await agent.stop(leave=False)
    assert published.failures == []


async def test_a_failure_of_the_node_during_a_request_is_reported() -> None:
    """For example if a member can't be stored, because the disk has failed."""
    published = Published()

    def publish(event: GossipEvent) -> None:
        published.handle(event)
        if isinstance(event, ReportChange):
            raise OSError

    agent = agent_of(member("a"), FakeGossipTransport(handlers={}, origin="a", cut=cut_off), published)
    agent._publish = publish
    suspicion = MemberUpdate(replace(member("a"), state=MemberState.SUSPECT), "b")
    with pytest.raises(OSError):  # noqa: PT011 - raised above
        await agent.handle_request("push", encode(Push(member("b"), (suspicion,))))
    assert isinstance(published.failures[0], OSError)


async def test_a_stopped_agent_sends_nothing() -> None:
    """It still answers requests."""
    agent = agent_of(member("a"), FakeGossipTransport(handlers={}, origin="a", cut=cut_off), Published())
    await agent.start()
    await agent.stop(leave=True)
    await agent.handle_request("push", encode(Push(member("b"), ())))
    await asyncio.sleep(0)
    assert agent.counters.requests_sent == 0


async def test_malformed_requests_and_answers_are_counted() -> None:
    """They change nothing."""

    async def nonsense(route: str, body: bytes, /) -> bytes:
        return b"nonsense"

    transport = FakeGossipTransport(handlers={"s:1": nonsense}, origin="a", cut=lambda source, target: False)
    agent = agent_of(member("a"), transport, Published(), seeds=("s:1",))
    with pytest.raises(WireError):
        await agent.handle_request("ping", b"garbage")
    await agent.start()
    await eventually(lambda: agent.counters.requests_failed > 0)
    await agent.stop(leave=True)
    assert agent.counters.requests_malformed == 1
    assert agent.members() == (agent.local,)


async def test_a_ping_req_is_answered_after_the_ping() -> None:
    """The answer says whether the target was reached."""
    published = Published()
    target = agent_of(member("c"), FakeGossipTransport(handlers={}, origin="c", cut=cut_off), Published())
    reachable = [True]
    transport = FakeGossipTransport(
        handlers={member("c").node.http_address: target.handle_request},
        origin="a",
        cut=lambda source, target: not reachable[0],
    )
    agent = agent_of(member("a"), transport, published)
    await agent.handle_request("push", encode(Push(member("c"), ())))
    await eventually(lambda: agent.is_reachable("c"))
    asked = encode(PingReq(member("b"), "c"))
    yes = decode_answer("ping-req", await agent.handle_request("ping-req", asked))
    reachable[0] = False
    no = decode_answer("ping-req", await agent.handle_request("ping-req", asked))
    await agent.stop(leave=False)
    await target.stop(leave=False)
    assert (yes.reached, no.reached) == (True, False)  # type: ignore[union-attr]


async def test_requests_in_flight_are_limited() -> None:
    """Further requests fail without being sent."""
    published = Published()

    class Hanging:
        async def request(
            self, address: str, route: str, body: bytes, timeout_s: float, *, answer_bytes_max: int = BODY_BYTES_MAX
        ) -> bytes:
            return await asyncio.get_running_loop().create_future()  # type: ignore[no-any-return]

    agent = agent_of(member("a"), Hanging(), published, seeds=("s:1",), config=replace(FAST, requests_in_flight_max=2))
    await agent.start()
    await eventually(lambda: agent.counters.requests_dropped > 0)
    assert agent.counters.requests_sent == 2
    await agent.stop(leave=False)


async def test_a_removed_member_is_deleted_from_storage() -> None:
    """The node receives an event for it."""
    published = Published()
    agent = agent_of(member("a"), answering(member("b")), published)
    await agent.handle_request("push", encode(Push(member("b"), ())))
    await eventually(lambda: list(published.persisted) == ["b"])
    agent.remove("b")
    await agent.stop(leave=False)
    assert published.persisted == {}
    assert published.changes[-1] == ReportChange(member("b"), None)


async def test_an_invalid_local_member_is_refused() -> None:
    """At the start, because other nodes would reject it."""
    for changes in ({"http_address": "nowhere"}, {"zone": "two\nlines"}):
        with pytest.raises(WireError, match=next(iter(changes))):
            agent_of(member("a", **changes), FakeGossipTransport(handlers={}, origin="a", cut=cut_off), Published())
