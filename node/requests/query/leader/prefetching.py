"""Loads from a slow disk what a query is about to read, because the read itself can't await.

A detector notices that reads have been slow, and says which keys may be *cold* (storage/cold_reads.py).
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import TypeAlias

from msgspec.structs import replace

from ringhold.api.limits import MIB
from ringhold.core.language.slicing import NEEDS_PAUSE, Sliced
from ringhold.node.state.statemachine.query_spec import QuerySpec
from ringhold.node.state.storage.cold_reads import ColdReadDetector
from ringhold.node.state.storage.engine import Engine

PREFETCHED_BYTES_MAX = MIB
"""The most that one pause prefetches. A page may have room for only the first of many large records."""

Pause: TypeAlias = Callable[[], Awaitable[None]]
"""What a query awaits between two slices."""


def first_seek_keys(groups: Sequence[int], spec: QuerySpec) -> list[bytes]:
    """The stored key at which the query begins in each group."""
    source = spec.source.by_index()[0]
    firsts = source.ranges_in_order()[:1] if source.ranges else [source.bounds]
    ranges = [each for first in firsts for each in replace(source, bounds=first).stored_ranges(groups)]
    return [end if spec.source.descending else start for start, end in ranges]


class PagePrefetcher:
    """Prefetches the records of one query's page during its pauses.

    `announce` is the query's `QuerySpec.announce`, and `pause` replaces the given one.
    """

    def __init__(self, *, engine: Engine, detector: ColdReadDetector, pause: Pause) -> None:
        self._engine = engine
        self._detector = detector
        self._pause = pause
        self._keys: Sequence[bytes] = ()

    def announce(self, keys: Sequence[bytes]) -> Sliced[None]:
        self._keys = self._detector.cold_keys(keys)
        if self._keys:
            yield NEEDS_PAUSE

    async def pause(self) -> None:
        keys, self._keys = self._keys, ()
        if keys:
            await self._engine.prefetch(keys, bytes_max=PREFETCHED_BYTES_MAX)
        await self._pause()
