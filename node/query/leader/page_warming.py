"""Warms the records of a page in the pauses of its query, which itself can't wait. See storage/warming.py."""

from collections.abc import Awaitable, Callable, Sequence

from ....api._internal.slicing import NEEDS_PAUSE, Sliced
from ....api.limits import MIB
from ...storage.engine import Engine
from ...storage.warming import Warming

WARMED_BYTES_MAX = MIB
"""In one pause. A page may have room for only the first of many large records."""


class PageWarming:
    """For one query. `announce` is its `QuerySpec.announce`, and `pause` replaces the given one."""

    def __init__(self, *, engine: Engine, warming: Warming, pause: Callable[[], Awaitable[None]]) -> None:
        self._engine = engine
        self._warming = warming
        self._pause = pause
        self._keys: Sequence[bytes] = ()

    def announce(self, keys: Sequence[bytes]) -> Sliced[None]:
        self._keys = self._warming.cold_keys(keys)
        if self._keys:
            yield NEEDS_PAUSE

    async def pause(self) -> None:
        keys, self._keys = self._keys, ()
        if keys:
            await self._engine.warm(keys, bytes_max=WARMED_BYTES_MAX)
        await self._pause()
