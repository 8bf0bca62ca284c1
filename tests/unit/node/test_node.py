"""Starts and stops nodes over fakes: a stop at any moment ends cleanly and leaves no task running."""

import asyncio
from dataclasses import dataclass, field
from random import Random
from typing import Any

import pytest
from support.events import ignore_level
from support.fake_device import FakeDevice
from support.fake_gossip_transport import FakeGossipTransport
from support.fixed_progress import FixedProgress
from support.gate import Gate
from support.manual_sessions import RecordingTransport
from support.memory_engine import MemoryEngine
from support.node_settings import node_settings
from support.virtual_time import eventually, pass_time, run_ready_tasks, virtual_time

from ringhold.api.errors import Unavailable
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Request
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.gossip.ports import RequestHandler
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.base.runtime.supervisor import Supervisor
from ringhold.node.cluster.peers.dial_log import DialLog
from ringhold.node.cluster.peers.incarnations import Incarnations
from ringhold.node.cluster.peers.transport import Transport
from ringhold.node.config import REPLICATION_FACTOR_DEFAULT
from ringhold.node.node import NodeParts, RunningNode
from ringhold.node.state.own_records.topology_store import TopologyStore
from ringhold.node.state.storage.engine import EngineFailed


@dataclass
class World:
    """The environment of the nodes of a test, and what they report to it."""

    handlers: dict[str, RequestHandler] = field(default_factory=dict)
    failures: list[tuple[str, BaseException]] = field(default_factory=list)
    logged: list[str] = field(default_factory=list)
    adopted: list[str] = field(default_factory=list)
    readiness: list[bool] = field(default_factory=list)

    def node(
        self,
        name: str,
        engine: MemoryEngine,
        *,
        expect: int = 1,
        seeds: tuple[str, ...] = (),
        replication_factor: int = REPLICATION_FACTOR_DEFAULT,
    ) -> RunningNode:
        address = f"{name}:2"

        def log(event: str, /, **figures: object) -> None:
            self.logged.append(event)

        def transport(
            store: TopologyStore, incarnations: Incarnations, supervisor: Supervisor, dial_log: DialLog
        ) -> Transport:
            return RecordingTransport()

        async def report_ready(is_ready: bool) -> None:
            self.readiness.append(is_ready)

        async def remember(cluster_id: str, formed: bool) -> None:
            self.adopted.append(cluster_id)

        parts = NodeParts(
            engine=engine,
            progress=FixedProgress(),
            device=FakeDevice(),
            persist_cluster=remember,
            pin_level=ignore_level,
            make_transport=transport,
            gossip_exchange=FakeGossipTransport(
                handlers=self.handlers, origin=address, cut=lambda source, target: False
            ),
            clock=LoopClock(),
            rng=Random(name),
            log=log,
            warn=log,
            report_ready=report_ready,
            on_failure=lambda part, error: self.failures.append((part, error)),
            on_request_error=lambda request, error: self.failures.append((request, error)),
        )
        node = RunningNode(
            node_settings(name, expect=expect, seeds=seeds, replication_factor=replication_factor), parts
        )
        self.handlers[address] = node.membership.handle_exchange
        return node


def tasks_left() -> set[asyncio.Task[Any]]:
    current = asyncio.current_task()
    return {task for task in asyncio.all_tasks() if task is not current}


async def put(node: RunningNode, key: bytes) -> int:
    response = await node.gateway.mutate(kv_pb2.SetRequest(key=key), asyncio.get_running_loop().time() + 5)
    return response.version


@virtual_time
async def test_a_single_node_serves_stops_and_restarts() -> None:
    """It reports when it becomes ready and when it is no longer ready. After the restart it still has the record."""
    world, engine = World(), MemoryEngine()
    node = world.node("a", engine)
    with pytest.raises(Unavailable) as caught:
        node.check_ready()
    assert caught.value.reason == "NOT_READY"
    await node.start()
    await eventually(lambda: node.is_ready)
    node.check_ready()
    assert await put(node, b"k") == 1
    await node.stop()
    assert tasks_left() == set()
    with pytest.raises(Unavailable) as caught:
        node.check_ready()
    assert caught.value.reason == "DRAINING"
    assert world.readiness == [True, False]
    restarted = world.node("a", engine)
    await restarted.start()
    await eventually(lambda: restarted.is_ready)
    assert await put(restarted, b"k") == 2
    await restarted.stop()
    assert world.failures == []


@pytest.mark.long
@virtual_time
async def test_a_stop_at_any_moment_of_the_start_is_clean() -> None:
    """While the node creates the cluster, opens its groups or elects leaders. The next start succeeds, too."""
    for pause_turns in (0, 1, 2, 3, 5, 8, 13, 21, 34):
        world, engine = World(), MemoryEngine(before_sync=lambda: run_ready_tasks(2))
        node = world.node("a", engine)
        await node.start()
        await run_ready_tasks(pause_turns)
        await node.stop()
        assert tasks_left() == set()
        restarted = world.node("a", engine)
        await restarted.start()
        await eventually(lambda: restarted.is_ready)  # noqa: B023 - awaited in the same iteration
        await restarted.stop()
        assert world.failures == []


@pytest.mark.long
@virtual_time
async def test_a_stop_that_is_cancelled_at_any_moment_ends_all_loops() -> None:
    """The drain's deadline cancels it, and a loop that still ran would then use the closed engine."""
    for turns in range(1, 1_000):
        world = World()
        node = world.node("a", MemoryEngine())
        await node.start()
        await eventually(lambda: node.is_ready)  # noqa: B023 - awaited in the same iteration
        stopping = asyncio.create_task(node.stop())
        await run_ready_tasks(turns)
        was_running = stopping.cancel()
        await asyncio.wait([stopping])
        assert (tasks_left(), world.failures) == (set(), [])
        if not was_running:
            return
    pytest.fail("the stop has never ended by itself")


@virtual_time
async def test_a_stop_while_a_node_waits_for_others_is_clean() -> None:
    """The node has not joined a cluster yet, and names the reason in its errors."""
    world = World()
    node = world.node("a", MemoryEngine(), expect=3, seeds=("a:2", "b:2", "c:2"))
    await node.start()
    await pass_time(30)
    assert not node.is_ready
    with pytest.raises(Unavailable, match="may have a cluster: b:2, c:2"):
        node.check_ready()
    await node.stop()
    assert tasks_left() == set()
    assert world.failures == []


@virtual_time
async def test_a_node_can_be_stopped_twice_and_before_its_start() -> None:
    """A process can receive several signals, and the first one at any time."""
    world = World()
    node = world.node("a", MemoryEngine())
    await node.stop()
    started = world.node("b", MemoryEngine())
    await started.start()
    await eventually(lambda: started.is_ready)
    await asyncio.gather(started.stop(), started.stop())
    await started.stop()
    assert tasks_left() == set()
    assert world.logged.count("node_draining") == 2
    assert world.failures == []


@virtual_time
async def test_a_stop_completes_accepted_commands() -> None:
    """Set calls that are in progress when the stop begins get their answers."""
    world, gate = World(), Gate()
    node = world.node("a", MemoryEngine(before_sync=gate.wait))
    await node.start()
    await eventually(lambda: node.is_ready)
    gate.close()
    calls = [asyncio.ensure_future(put(node, b"k:%d" % number)) for number in range(20)]
    await run_ready_tasks()
    stopping = asyncio.ensure_future(node.stop())
    await run_ready_tasks()
    assert not stopping.done()
    gate.open()
    await stopping
    assert all(call.done() and call.result() for call in calls)
    assert world.failures == []


@virtual_time
async def test_a_cancelled_stop_still_ends_all_tasks() -> None:
    """If a sync hangs, the caller's timeout cancels the stop."""
    world, gate = World(), Gate()
    node = world.node("a", MemoryEngine(before_sync=gate.wait))
    await node.start()
    await eventually(lambda: node.is_ready)
    gate.close()
    call = asyncio.ensure_future(put(node, b"k"))
    await run_ready_tasks()
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(1):
            await node.stop()
    call.cancel()
    await run_ready_tasks()
    assert tasks_left() == set()


@pytest.mark.parametrize("fault", ["fail_next_write", "fail_next_sync"])
@virtual_time
async def test_a_failed_engine_is_reported_once_and_the_node_can_stop(fault: str) -> None:
    """P1: the node acknowledges no further writes."""
    world, engine = World(), MemoryEngine()
    node = world.node("a", engine)
    await node.start()
    await eventually(lambda: node.is_ready)
    setattr(engine, fault, EngineFailed("EIO"))
    call = asyncio.ensure_future(put(node, b"k"))
    await eventually(lambda: world.failures)
    ((part, error),) = world.failures
    assert (part, str(error)) == ("write_loop", "EIO")
    began = asyncio.get_running_loop().time()
    await node.stop()
    assert asyncio.get_running_loop().time() - began < 2
    call.cancel()
    await run_ready_tasks()
    assert tasks_left() == set()


@virtual_time
async def test_a_failure_during_the_start_is_reported() -> None:
    """For example if the disk fails while the node creates the cluster."""
    world, engine = World(), MemoryEngine()
    node = world.node("a", engine)
    engine.fail_next_sync = EngineFailed("EIO")
    await node.start()
    await eventually(lambda: world.failures)
    assert world.failures[0][0] == "startup"
    assert not node.is_ready
    await node.stop()
    assert tasks_left() == set()


@pytest.mark.long
@virtual_time
async def test_a_node_with_an_old_topology_fetches_the_new_one_from_any_member() -> None:
    """If the first member that reports a newer epoch is unreachable, the node asks the next one."""
    world = World()
    seeds = ("a:2", "b:2", "c:2")
    nodes = [world.node(name, MemoryEngine(), expect=3, seeds=seeds, replication_factor=1) for name in "abc"]
    for node in nodes:
        await node.start()
    await eventually(lambda: all(node.is_ready for node in nodes), 60)
    leader = next(node for node in nodes if 0 in node.groups.group_ids)
    others = [node for node in nodes if node is not leader]
    late = world.node("late", MemoryEngine(), expect=0, seeds=seeds)
    world.handlers.pop(others[0].settings.node.http_address)
    await late.start()
    await eventually(lambda: others[1].topology_store.topology.epoch == 2, 60)
    await eventually(lambda: late.is_ready, 60)
    for node in [*nodes, late]:
        await node.stop()
    assert world.failures == []
    assert tasks_left() == set()


@virtual_time
async def test_each_kind_of_peer_request_has_a_handler() -> None:
    """The table has exactly the fields of `Request.body`."""
    node = World().node("a", MemoryEngine())
    assert node.peer_service.handlers.keys() == {each.name for each in Request.DESCRIPTOR.oneofs_by_name["body"].fields}
