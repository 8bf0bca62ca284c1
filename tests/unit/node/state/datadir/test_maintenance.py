"""How often a node lets its engine do background work."""

import asyncio

from support.memory_engine import MemoryEngine
from support.virtual_time import pass_time, virtual_time

from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.state.datadir.maintenance import maintain_engine
from ringhold.node.state.storage.engine import WriteBatch


class EngineWithWork(MemoryEngine):
    """Each step takes a second."""

    steps = 0
    steps_left = 0

    async def maintain(self) -> bool:
        await pass_time(1)
        self.steps += 1
        self.steps_left = max(0, self.steps_left - 1)
        return self.steps_left > 0


@virtual_time
async def test_pauses_between_steps() -> None:
    """Waiting work gets a quarter of the time. Without work a step comes after 5 s, and under load after a minute."""
    engine = EngineWithWork()
    engine.steps_left = 10
    running = asyncio.ensure_future(maintain_engine(engine, LoopClock(), lambda: engine.stats().batches_written))
    await pass_time(37.5)
    assert engine.steps == 10
    await pass_time(60)
    assert engine.steps == 20
    for _ in range(1_250):
        for _ in range(5):
            engine.write(WriteBatch({b"k": b"v"}))
        await pass_time(0.1)
    assert engine.steps == 22
    running.cancel()
