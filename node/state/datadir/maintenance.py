"""Gives the engine time for its background work, so that the work does not depend on requests arriving."""

from collections.abc import Callable

from ...base.runtime.clock import Clock
from ..storage.engine import Engine

IDLE_PAUSE_S = 5.0
"""The pause after a step that left no work."""

BUSY_PAUSE_FACTOR = 3.0
"""While work is left, the pause is this multiple of the step's duration: requests keep three quarters of the time."""

LOADED_BATCHES_MIN = 100
LOADED_PAUSES_MAX = 12
"""An idle pause in which the engine has written this many batches is repeated, at most this often. An engine under load
soon needs again what it would return, such as the space of its logs."""


async def maintain_engine(engine: Engine, clock: Clock, batches_written: Callable[[], int]) -> None:
    """Call `Engine.maintain` until cancelled. Raises EngineFailed. `batches_written` must not list files, for speed."""
    while True:
        started_at = clock.now()
        if await engine.maintain():
            await clock.sleep(min(BUSY_PAUSE_FACTOR * (clock.now() - started_at), IDLE_PAUSE_S))
            continue
        for _ in range(LOADED_PAUSES_MAX):
            written = batches_written()
            await clock.sleep(IDLE_PAUSE_S)
            if batches_written() - written < LOADED_BATCHES_MIN:
                break
