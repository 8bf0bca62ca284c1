"""Simulated heartbeats: they are lost, delayed and duplicated as their contract allows, and deterministically."""

import asyncio
import random
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

import pytest
from simulation.world.loop import Process, SimulationLoop
from simulation.world.network import Network, NetworkConditions
from simulation.world.trace import Trace
from simulation.world.transport import PeerNetwork, SimulatedTransport
from support.fixed_progress import FixedProgress
from support.manual_sessions import NoSnapshots
from support.memory_engine import MemoryEngine
from support.virtual_time import pass_time, virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat
from ringhold.node.base.runtime.supervisor import Supervisor
from ringhold.node.cluster.peers.incarnations import Incarnations, ProcessIncarnation
from ringhold.node.cluster.peers.transport import PeerAddress, PeerHandlers, Session
from ringhold.node.state.own_records.reported_positions import ReportedPositions
from ringhold.node.state.storage.synced_position import NO_POSITION, EnginePosition

HEARTBEATS = 200
INTERVAL_S = 0.002


@dataclass
class RecordingHandler:
    """Records heartbeats by number, and the peers with an open Raft session."""

    heartbeats: list[int] = field(default_factory=list)
    began: list[str] = field(default_factory=list)

    def session_began(self, session: Session[Any], /) -> None:
        self.began.append(session.peer_id)

    def session_ended(self, session: Session[Any], /) -> None:
        self.began.remove(session.peer_id)

    def frame_received(self, session: Session[Any], frame: object, /) -> None:
        raise AssertionError("no frame is expected")

    def receive_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        self.heartbeats.append(heartbeat.number)


def addresses_of(*names: str) -> dict[str, PeerAddress]:
    return {name: PeerAddress(f"{name}:1", f"{name}:2") for name in names}


class Pair:
    """Nodes a and b on two machines."""

    def __init__(self, conditions: NetworkConditions | None = None, seed: int = 1) -> None:
        loop = asyncio.get_running_loop()
        self.trace = Trace(loop.time)
        self.network = Network(loop, random.Random(seed), self.trace)
        self.network.conditions = conditions or NetworkConditions()
        self.peer_network = PeerNetwork(self.network)
        self.known: dict[str, tuple[int, int]] = {}
        self.disks: dict[str, MemoryEngine] = {}
        self.refused: list[str] = []
        self.received = RecordingHandler()
        self.failures: list[BaseException] = []
        self.a = self.process("a", 1, RecordingHandler(), ["b"])
        self.b = self.process("b", 1, self.received, ["a"])

    def process(
        self,
        name: str,
        generation: int,
        received: RecordingHandler,
        peers: Sequence[str],
        nonce: int = 0,
        engine: EnginePosition = NO_POSITION,
    ) -> SimulatedTransport:
        """Start a process whose engine was opened and synced at a position. The disk of each name is kept."""
        process = Process(name)
        supervisor = Supervisor(lambda _, error: self.failures.append(error))
        kept = ReportedPositions(self.disks.setdefault(name, MemoryEngine()))
        progress = FixedProgress(engine, engine)
        incarnations = Incarnations(
            node_id=name,
            own=ProcessIncarnation(generation, nonce, engine),
            progress=progress,
            known_by_gossip=self.known.get,
            reported=kept,
            publish=lambda _: self.refused.append(name),
        )
        transport = SimulatedTransport(
            self.peer_network, process, name, f"{name}:1", name, lambda: "c1", incarnations, supervisor
        )
        process.run(transport.start, PeerHandlers(RecordingHandler(), received, NoSnapshots()))
        process.run(transport.set_peers, addresses_of(*peers))
        return transport

    async def send(self, count: int = HEARTBEATS) -> list[int]:
        """Send `count` heartbeats from a to b, and return the numbers of those that arrived."""
        for number in range(1, count + 1):
            self.a.send_heartbeat("b", Heartbeat(number=number))
            await pass_time(INTERVAL_S)
        await pass_time(1.0)
        return self.received.heartbeats

    def kill(self, transport: SimulatedTransport) -> None:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, SimulationLoop)
        loop.terminate(transport.process)
        self.peer_network.process_exited(transport.process, silently=False)


@virtual_time
async def test_on_a_healthy_network_every_heartbeat_arrives_once() -> None:
    """On a healthy network every heartbeat arrives once, without affecting sessions."""
    pair = Pair()
    assert sorted(await pair.send()) == list(range(1, HEARTBEATS + 1))
    assert pair.received.began == ["a"]


@virtual_time
async def test_heartbeats_are_reordered() -> None:
    """Each heartbeat has its own delay."""
    received = await Pair(NetworkConditions(slow_chance=0.3)).send()
    assert received != sorted(received)


@virtual_time
async def test_heartbeats_are_lost_and_duplicated() -> None:
    """Some heartbeats are lost and some arrive twice."""
    received = await Pair(NetworkConditions(heartbeat_loss=0.3, heartbeat_duplication=0.3)).send()
    assert 0.5 * HEARTBEATS < len(set(received)) < HEARTBEATS
    assert len(received) > len(set(received))


@virtual_time
async def test_a_seed_determines_the_losses() -> None:
    """The seed determines which heartbeats are lost."""
    conditions = NetworkConditions(slow_chance=0.3, heartbeat_loss=0.3, heartbeat_duplication=0.3)
    first, second, other = [await Pair(conditions, seed).send() for seed in (1, 1, 2)]
    assert first == second != other


@virtual_time
async def test_a_blocked_direction_loses_heartbeats() -> None:
    """Heartbeats are lost in the blocked direction and arrive in the other."""
    pair = Pair()
    pair.network.block("a", "b")
    opposite = RecordingHandler()
    pair.a.start(PeerHandlers(RecordingHandler(), opposite, NoSnapshots()))
    pair.b.send_heartbeat("a", Heartbeat(number=7))
    assert await pair.send(10) == []
    pair.network.heal("a", "b")
    assert (await pair.send(1), opposite.heartbeats) == ([1], [7])


@virtual_time
async def test_heartbeats_need_a_running_member() -> None:
    """A heartbeat is delivered only to the process it was sent to, and only from members."""
    pair = Pair()
    pair.b.set_peers({})
    assert await pair.send(1) == []
    pair.b.set_peers(addresses_of("a"))
    pair.a.send_heartbeat("b", Heartbeat(number=1))
    pair.kill(pair.b)
    after = RecordingHandler()
    pair.process("b", 2, after, ["a"])
    await pass_time(1.0)
    assert after.heartbeats == []
    await pair.send(3)
    assert sorted(after.heartbeats) == [1, 2, 3]


@virtual_time
async def test_a_heartbeat_of_an_earlier_generation_is_dropped() -> None:
    """Heartbeats of an earlier generation are dropped once a later one is known."""
    pair = Pair()
    pair.network.conditions = NetworkConditions(delay_s_min=0.5, delay_s_max=0.5)
    pair.a.send_heartbeat("b", Heartbeat(number=900))
    pair.kill(pair.a)
    pair.network.conditions = NetworkConditions()
    successor = pair.process("a", 2, RecordingHandler(), ["b"])
    successor.send_heartbeat("b", Heartbeat(number=1))
    await pass_time(1.0)
    assert pair.received.heartbeats == [1]
    assert not pair.b.accepts(pair.a._hello("b"))


@virtual_time
async def test_a_process_on_a_copied_disk_is_refused() -> None:
    """A process is refused by its nonce and by the generation that gossip knows, as in the real transport."""
    pair = Pair()
    pair.known["a"] = (3, 7)
    for number, (generation, nonce) in enumerate([(2, 7), (3, 8), (3, 7), (4, 1)]):
        pair.kill(pair.a)
        pair.a = pair.process("a", generation, RecordingHandler(), ["b"], nonce)
        pair.a.send_heartbeat("b", Heartbeat(number=number))
        await pass_time(1.0)
    assert pair.received.heartbeats == [2, 3]


@pytest.mark.parametrize("name", ["a", "b"])
@virtual_time
async def test_a_process_on_a_restored_disk_is_refused(name: str) -> None:
    """A process on a restored disk is refused with a reason, whichever side connects, as in the real transport."""
    pair, ids = Pair(), {"a": "b", "b": "a"}
    other, received = pair.b if name == "a" else pair.a, RecordingHandler()
    other.start(PeerHandlers(RecordingHandler(), received, NoSnapshots()))
    await pass_time(1.0)
    pair.kill(pair.a if name == "a" else pair.b)
    synced = pair.process(name, 2, RecordingHandler(), [ids[name]], engine=EnginePosition(1, 10))
    await pass_time(2.0)
    synced.send_heartbeat(ids[name], Heartbeat(number=1))
    await pass_time(1.0)
    assert (received.began, received.heartbeats) == ([name], [1])
    pair.kill(synced)
    restored = pair.process(name, 3, RecordingHandler(), [ids[name]], engine=EnginePosition(1, 9))
    restored.send_heartbeat(ids[name], Heartbeat(number=2))
    await pass_time(3.0)
    assert (received.began, received.heartbeats) == ([], [1])
    assert set(pair.refused) == {name}
    pair.kill(restored)
    pair.refused.clear()
    pair.process(name, 4, RecordingHandler(), [ids[name]], engine=EnginePosition(1, 10))
    await pass_time(3.0)
    assert (received.began, pair.refused) == ([name], [])
