"""A restored backup is refused at its hello, over real sockets; a restart is accepted."""

from collections.abc import Callable
from dataclasses import dataclass

import grpc
import pytest
from support.memory_engine import MemoryEngine
from support.network_peers import (
    UNUSED_ADDRESS,
    SocketClosed,
    connect_all,
    exchange_heartbeats,
    manual_streams,
    peers,
    start,
)
from support.polling import poll_until

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Frame, Heartbeat, Hello
from ringhold.node.state.own_records.reported_positions import ReportedPosition
from ringhold.node.state.storage.synced_position import EnginePosition, new_engine_id


async def wait_for(condition: Callable[[], object]) -> None:
    async def holds() -> bool:
        return bool(condition())

    await poll_until(holds)


def at(number: int, generation: int = 1) -> EnginePosition:
    """The position after `number` batches of the engine that a generation has created."""
    return EnginePosition(new_engine_id(generation, lambda bits: 7), number)


@dataclass(frozen=True)
class Restart:
    """The generation of a restarted node, and the position of its engine."""

    generation: int
    opened: EnginePosition
    is_accepted: bool


RESTARTS = [
    pytest.param(Restart(2, at(10), True), id="everything synced"),
    pytest.param(Restart(2, at(12), True), id="unsynced batches, too"),
    pytest.param(Restart(2, at(9), False), id="a backup"),
    pytest.param(Restart(2, at(0, generation=2), True), id="rebuilt engine"),
    pytest.param(Restart(1, at(3), True), id="no restart"),
]


@pytest.mark.long
@pytest.mark.parametrize("restart", RESTARTS)
@pytest.mark.parametrize("other_restarts", [False, True])
@pytest.mark.parametrize("name", ["a", "b"])
async def test_a_process_on_an_old_disk_is_refused(name: str, other_restarts: bool, restart: Restart) -> None:
    """Whichever node opens the connection, and also if the other node has restarted. The process learns why."""
    disk, other_name = MemoryEngine(), "b" if name == "a" else "a"
    node, other = await start(name, engine=at(3)), await start(other_name, disk=disk)
    connect_all(node, other)
    node.progress.synced = at(10)
    await exchange_heartbeats(node, other)
    await node.crash()
    other.engines.save()
    if other_restarts:
        await other.crash()
        other = await start(other_name, disk=disk, generation=2)
    restarted = await start(name, generation=restart.generation, engine=restart.opened)
    before = len(other.requests.began)
    connect_all(restarted, other)
    if restart.is_accepted:
        await wait_for(lambda: len(other.requests.began) > before and restarted.requests.open)
        assert restarted.old_disk_reports == []
    else:
        await wait_for(lambda: restarted.old_disk_reports)
        assert restarted.old_disk_reports[0].reported == ReportedPosition.of_own_engine(name, 1, 0, at(10))
        assert (restarted.requests.began, len(other.requests.began)) == ([], before)
    await restarted.stop()
    await other.stop()


@pytest.mark.parametrize("kind", [Frame, Heartbeat])
async def test_the_refusal_contains_the_reported_position(kind: type[Frame | Heartbeat]) -> None:
    """Then the stream ends with PERMISSION_DENIED and a reason."""
    async with peers("b") as (b,), manual_streams(b.address, as_tethers=True) as caller:
        b.transport.set_peers({"a": UNUSED_ADDRESS})
        b.engines.record("a", ReportedPosition.of_own_engine("a", 1, 0, at(10)))
        hello = Hello(cluster_id="c1", node_id="a", generation=2, target_node_id="b")
        hello.engine_id, hello.opened_batch = at(9)
        stream = caller(kind, hello)
        assert await stream.send_hello() is grpc.StatusCode.OK
        assert stream.answer is not None
        reported = stream.answer.reported_position
        assert (reported.engine_id, reported.synced_batch) == at(10)
        with pytest.raises(grpc.aio.AioRpcError, match="an old state of its disk, which ends at batch 9"):
            await stream.call.read()
        assert await stream.call.stream.code() is grpc.StatusCode.PERMISSION_DENIED
        assert b.requests.began == []


@pytest.mark.parametrize(
    "impossible",
    [
        Hello(generation=2**63),
        Hello(engine_id=at(0, generation=2).engine_id),
        Hello(reported_position={"generation": 2**63, "synced_batch": 1}),
        Hello(reported_position={"generation": 5, "engine_id": 2**64 - 1}),
        Hello(reported_position={"generation": 1, "nonce": 9, "synced_batch": 1}),
        Hello(reported_position=ReportedPosition.of_own_engine("c", 1, 9, at(10)).to_proto()),
    ],
)
async def test_an_impossible_claim_stops_no_node(impossible: Hello) -> None:
    """The hello is refused: no node has such a generation, or the receiver has never reported this position."""
    async with peers("b") as (b,), manual_streams(b.address) as caller:
        b.transport.set_peers({"a": UNUSED_ADDRESS})
        hello = Hello(cluster_id="c1", node_id="a", generation=1, target_node_id="b")
        hello.MergeFrom(impossible)
        assert await caller(Frame, hello).send_hello() is grpc.StatusCode.PERMISSION_DENIED
        assert b.old_disk_reports == []


@pytest.mark.parametrize(
    ("wrong", "reason"),
    [
        (Heartbeat(generation=1, engine_id=2**64 - 1), "names another engine"),
        (Heartbeat(generation=1, synced_batch=9), "wrong checksum"),
    ],
)
async def test_a_heartbeat_with_a_wrong_position_is_not_recorded(wrong: Heartbeat, reason: str) -> None:
    """It would keep its sender from starting again."""
    async with peers("b") as (b,), manual_streams(b.address) as caller:
        b.transport.set_peers({"a": UNUSED_ADDRESS})
        stream = caller(Heartbeat, Hello(cluster_id="c1", node_id="a", generation=1, target_node_id="b"))
        assert await stream.send_hello() is grpc.StatusCode.OK
        await stream.call.write(wrong)
        with pytest.raises(SocketClosed, match=reason):
            await stream.call.read()
        assert b.engines.get("a") is None
