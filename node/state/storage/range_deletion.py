"""Deletes ranges in slices that do not block the event loop (P8): SQLite frees the pages of a range one by one."""

import asyncio
from collections.abc import Callable, Iterable

from .engine import Engine, WriteBatch
from .keyspace import Bounds

ROWS_PER_WRITE_MIN = 4
"""Size of the first write, because the size of the rows is unknown."""

ROWS_PER_WRITE_MAX = 512
BYTES_PER_WRITE_MAX = 256 * 1024
"""An engine write can't pause, so only its size bounds it."""

PAUSE_PER_WORK = 3.0
"""Seconds of pause for each second of work. Requests have priority."""


async def delete_ranges(
    engine: Engine, ranges: Iterable[Bounds], after_slice: Callable[[], None] = lambda: None
) -> None:
    """Delete all rows in the ranges. Does not sync.

    Nothing else may write to the ranges meanwhile: each slice starts after the previous one, because RocksDB becomes
    slow when it scans over deleted rows.
    """
    loop = asyncio.get_running_loop()
    limit = ROWS_PER_WRITE_MIN
    for begin, end in ranges:
        start, began = begin, loop.time()
        while rows := engine.scan(start, end, limit=limit, bytes_max=2 * BYTES_PER_WRITE_MAX):
            batch = WriteBatch()
            if engine.deletes_ranges_at_once and start != begin:  # a few rows are not worth its cost for reads
                batch.delete_range(start, end)
                start = end
            else:
                batch.changes = {key: None for key, _ in rows}
                start = rows[-1][0] + b"\x00"
            engine.write(batch)
            after_slice()
            size = sum(len(key) + len(value) for key, value in rows)
            limit = max(1, limit // 2) if size > BYTES_PER_WRITE_MAX else min(ROWS_PER_WRITE_MAX, limit * 2)
            await asyncio.sleep(PAUSE_PER_WORK * (loop.time() - began))
            began = loop.time()
