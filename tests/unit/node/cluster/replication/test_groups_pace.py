"""The interval between write cycles: it grows with the number of pending commands."""

import asyncio

import pytest
from simulation.world.loop import simulate
from support.memory_engine import MemoryEngine
from support.rows import set_of
from support.single_node_groups import leading_groups, propose
from support.virtual_time import pass_time, run_ready_tasks, virtual_time

from ringhold.node.cluster.replication import write_loop
from ringhold.node.cluster.replication.write_loop import INTERVAL_S_PER_COMMAND


@virtual_time
async def test_a_single_command_does_not_wait() -> None:
    """A single pending command starts a write cycle at once, even right after the previous one."""
    async with leading_groups(MemoryEngine()) as replicas:
        loop = asyncio.get_running_loop()
        await propose(replicas, 1, set_of(b"k"), request_id=b"1")
        began = loop.time()
        await propose(replicas, 1, set_of(b"k"), request_id=b"2")
        assert loop.time() == began


async def run_callers(count: int, interval_s: float) -> None:
    """Callers that send the next command as soon as they have the answer to the previous one."""
    engine = MemoryEngine()
    async with leading_groups(engine) as replicas:
        loop = asyncio.get_running_loop()
        answered = [0] * count

        async def call_repeatedly(number: int) -> None:
            while True:
                request_id = b"%d:%d" % (number, answered[number])
                await propose(replicas, 1 + number % 2, set_of(b"%d" % number), request_id=request_id)
                answered[number] += 1

        callers = [asyncio.ensure_future(call_repeatedly(number)) for number in range(count)]
        await run_ready_tasks()
        before, began = engine.stats().batches_written, loop.time()
        await pass_time(20 * interval_s)
        written = engine.stats().batches_written - before
        assert written <= (loop.time() - began) / interval_s + 1
        assert min(answered) >= 5
        for caller in callers:
            caller.cancel()


def test_write_cycles_are_paced_by_pending_commands(monkeypatch: pytest.MonkeyPatch) -> None:
    """With many pending commands, write cycles keep the minimum interval, and every caller makes progress."""
    limit_s = 50 * INTERVAL_S_PER_COMMAND  # more commands would need several engine writes in a cycle
    monkeypatch.setattr(write_loop, "INTERVAL_S_MAX", limit_s)
    for count, interval_s in ((20, 20 * INTERVAL_S_PER_COMMAND), (60, limit_s)):
        simulate(run_callers(count, interval_s))
