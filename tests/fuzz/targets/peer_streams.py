"""The streams that another node opens: its hello, then requests, Raft messages or heartbeats."""

import asyncio
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from random import Random

import grpc
from fuzz.choices import Choices
from support.cluster_secrets import SECRET, authenticator
from support.events import ignore_log
from support.fixed_progress import FixedProgress
from support.memory_engine import MemoryEngine
from support.network_peers import SwitchableSnapshots
from support.small_cluster import small_cluster
from support.virtual_time import virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Frame, Heartbeat, Hello, RaftFrame
from ringhold.gossip.cluster_secrets import prove
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.base.runtime.supervisor import Supervisor
from ringhold.node.cluster.peers.authentication import CHALLENGE_BYTES, OPENING
from ringhold.node.cluster.peers.dial_log import DialLog
from ringhold.node.cluster.peers.exchange import Exchange
from ringhold.node.cluster.peers.incarnations import Incarnations, ProcessIncarnation
from ringhold.node.cluster.peers.links import Links
from ringhold.node.cluster.peers.network_transport import NetworkTransport
from ringhold.node.cluster.peers.raft_exchange import RaftExchange
from ringhold.node.cluster.peers.transport import PeerAddress, PeerHandlers
from ringhold.node.state.own_records.reported_positions import ReportedPositions
from ringhold.ring.topology import FEATURE_LEVEL

OWN, PEER = "b", "a"
"""The node with the lower id opens the streams."""


@dataclass
class PeerEnd:
    """The other end of a stream. Its node knows the cluster secret."""

    choices: Choices
    kind: type[Frame | RaftFrame | Heartbeat]
    challenge: bytes = b""
    has_sent_hello: bool = False

    def peer(self) -> str:
        return "ipv4:127.0.0.1:1"

    def auth_context(self) -> Mapping[str, Iterable[bytes]]:
        return {}

    async def abort(self, _code: grpc.StatusCode, _details: str, /) -> None:
        """The stream has ended with an error."""

    async def write(self, message: bytes, /) -> None:
        self.challenge = self.challenge or message

    async def read(self) -> object:
        await asyncio.sleep(0)
        if not self.has_sent_hello:
            self.has_sent_hello = True
            return self.opening()
        if not self.choices.has_more:
            return None
        if self.choices.byte() % 8 == 7:
            return self.choices.take(16)
        message = self.choices.message(self.kind)
        if isinstance(message, Heartbeat) and self.choices.byte() % 4:
            message.generation = 1
        return message.SerializeToString()

    def opening(self) -> bytes:
        """The hello with its proof. Some fields may be wrong."""
        hello = Hello(cluster_id="c1", node_id=PEER, target_node_id=OWN, generation=1)
        hello.MergeFrom(self.choices.message(Hello))
        encoded = self.choices.take(16) if self.choices.byte() % 16 == 15 else hello.SerializeToString()
        own_challenge = bytes(CHALLENGE_BYTES)
        proved = (self.kind.__name__.encode(), self.challenge, own_challenge, encoded)
        return own_challenge + prove(SECRET, OPENING, *proved) + encoded


@virtual_time
async def check(data: bytes) -> None:
    """Each stream ends without an unexpected error, whatever the peer sends."""
    choices = Choices(data)
    errors: list[BaseException] = []
    async with small_cluster(OWN, is_checked=False) as cluster:
        node = cluster.nodes[OWN]
        supervisor = Supervisor(lambda _, error: errors.append(error), lambda _, error: errors.append(error))
        incarnations = Incarnations(
            node_id=OWN,
            own=ProcessIncarnation(1, 0),
            progress=FixedProgress(),
            known_by_gossip=lambda _: None,
            reported=ReportedPositions(MemoryEngine()),
            publish=lambda _: None,
        )
        transport = NetworkTransport(
            node_id=OWN,
            cluster_id=lambda: "c1",
            stored_level=lambda: FEATURE_LEVEL,
            incarnations=incarnations,
            supervisor=supervisor,
            rng=Random(1),
            dials=DialLog(warn=ignore_log, name_of=str, is_ready=lambda: False),
            authenticator=authenticator(),
        )
        links = Links(
            clock=LoopClock(), publish=lambda change: node.replication.liveness.set_link_state(PEER, change.state)
        )
        links.set_peers([PEER])
        raft = RaftExchange(heartbeat_transport=transport, links=links, supervisor=supervisor)
        raft.start(node.replication.inbox)
        requests = Exchange(links=links, supervisor=supervisor)
        requests.start(node.service)
        transport.start(PeerHandlers(requests, raft, SwitchableSnapshots()))
        transport.set_peers({PEER: PeerAddress("127.0.0.1:1", "127.0.0.1:1", PEER)})
        match choices.byte() % 3:
            case 0:
                await transport._accept(PeerEnd(choices, Frame), Frame, transport._run_requests)
            case 1:
                await transport._accept(PeerEnd(choices, RaftFrame), RaftFrame, transport._run_raft)
            case _:
                await transport._accept(PeerEnd(choices, Heartbeat), Heartbeat, transport._run_heartbeats)
        await transport.stop()
        await supervisor.stop()
    if errors:
        raise errors[0]
