"""Deletes ranges in slices that do not block the event loop (P8): SQLite frees the pages of a range one by one."""

import asyncio
from collections.abc import Iterable

from .engine import Engine, WriteBatch
from .keyspace import Bounds

ROWS_PER_SLICE_MIN = 4
"""Size of the first slice, because the size of the rows is unknown."""

ROWS_PER_SLICE_MAX = 128
BYTES_PER_SLICE_MAX = 256 * 1024

PAUSE_PER_WORK = 3.0
"""Seconds of pause for each second of work. Nothing waits for the freed space, so other tasks have priority."""


async def delete_ranges(engine: Engine, ranges: Iterable[Bounds]) -> int:
    """Delete all rows in the ranges and return their number. Does not sync.

    Nothing else may write to the ranges meanwhile: each slice starts after the previous one, because RocksDB becomes
    slow when it scans over deleted rows.
    """
    loop = asyncio.get_running_loop()
    erased = 0
    limit = ROWS_PER_SLICE_MIN
    for begin, end in ranges:
        start, began = begin, loop.time()
        while rows := engine.scan(start, end, limit=limit, bytes_max=2 * BYTES_PER_SLICE_MAX):
            start = rows[-1][0] + b"\x00"
            batch = WriteBatch()
            for key, _ in rows:
                batch.delete(key)
            engine.write(batch)
            erased += len(rows)
            size = sum(len(value) for _, value in rows)
            limit = max(1, limit // 2) if size > BYTES_PER_SLICE_MAX else min(ROWS_PER_SLICE_MAX, limit * 2)
            await asyncio.sleep(PAUSE_PER_WORK * (loop.time() - began))
            began = loop.time()
    return erased
