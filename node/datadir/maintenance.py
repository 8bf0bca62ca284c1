"""Gives the engine time for its background work, so that the work does not depend on requests arriving."""

from ..runtime.clock import Clock
from ..storage.engine import Engine

IDLE_PAUSE_S = 5.0
"""The pause after a step that left no work."""

BUSY_PAUSE_FACTOR = 3.0
"""While work is left, the pause is this multiple of the step's duration: requests keep three quarters of the time."""


async def maintain_engine(engine: Engine, clock: Clock) -> None:
    """Call `Engine.maintain` until cancelled. Raises EngineFailed."""
    while True:
        started_at = clock.now()
        has_more = await engine.maintain()
        busy_pause_s = BUSY_PAUSE_FACTOR * (clock.now() - started_at)
        await clock.sleep(min(busy_pause_s, IDLE_PAUSE_S) if has_more else IDLE_PAUSE_S)
