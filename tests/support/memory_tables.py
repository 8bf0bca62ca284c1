"""Tables for a MemoryEngine, so that simulations cover snapshots by files. They are tiny, late, and sometimes fail."""

from collections.abc import Callable, Iterator
from random import Random

from msgspec import msgpack
from support.memory_engine import MemoryEngine

from ringhold.node.cluster.snapshots import chunks
from ringhold.node.state.storage.checksums import Damaged
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.tables import TableFailed, TablePart

STALLED_POLLS = 30


class MemoryExport:
    def __init__(self, parts: Iterator[TablePart | None]) -> None:
        self._parts = parts

    def take(self) -> TablePart | None:
        return next(self._parts)

    def close(self) -> None:
        self._parts = iter(())


class MemoryImport:
    def __init__(self, engine: MemoryEngine) -> None:
        self._engine = engine
        self._content = b""

    async def append(self, content: bytes) -> None:
        self._content += content

    async def ingest(self, check: Callable[[], None]) -> None:
        await self._engine.sync()
        check()
        self._engine.write(WriteBatch(msgpack.decode(self._content)))

    def close(self) -> None:
        self._content = b""


class MemoryTables:
    """An export fails before each part with `failure_chance`, and as often stalls long enough for a keepalive."""

    def __init__(self, engine: MemoryEngine, rng: Random, failure_chance: float = 0.03) -> None:
        self._engine = engine
        self._rng = rng
        self._failure_chance = failure_chance
        self.stalled_polls = 0

    def begin_export(self, start: bytes, end: bytes) -> MemoryExport:
        return MemoryExport(self._parts(start, end))

    def begin_import(self, prefix: bytes) -> MemoryImport:
        return MemoryImport(self._engine)

    def _parts(self, start: bytes, end: bytes) -> Iterator[TablePart | None]:
        if self._rng.random() < 0.5:
            yield None
        count, tables = self._rng.randint(1, 3), self._rng.randint(1, 3)
        limits = {"limit": chunks.CHUNK_ROWS_MAX, "bytes_max": chunks.CHUNK_BYTES_MAX}
        checkpoint: list[tuple[dict[bytes, bytes], TablePart]] = []
        has_next_table = True
        while has_next_table:
            rows, scans, last_key = {}, 0, start
            while scans < count and (scanned := self._engine.scan(start, end, **limits)):
                rows.update(scanned)
                scans, last_key = scans + 1, scanned[-1][0]
                start = last_key + b"\x00"
            ends_range = not self._engine.scan(start, end, limit=1)
            has_next_table = not ends_range and len(checkpoint) + 1 < tables
            last_part = TablePart(0, len(rows), 0, 0, True, ends_range, last_key, b"", 0, has_next_table, scans)
            checkpoint.append((rows, last_part))
        for rows, last_part in checkpoint:
            yield from self._table(rows, last_part, count)

    def _table(self, rows: dict[bytes, bytes], last_part: TablePart, count: int) -> Iterator[TablePart | None]:
        try:
            chunks.verify_rows(last_part.last_key[0], list(rows.values()))
        except Damaged as error:
            raise TableFailed(str(error)) from error
        content = msgpack.encode(rows) if rows else b""
        size = len(content) // count + 1
        for offset in range(0, max(1, len(content)), size):
            if self._rng.random() < self._failure_chance:
                raise TableFailed("the child process was killed")
            if self._rng.random() < self._failure_chance:
                for _ in range(STALLED_POLLS):
                    self.stalled_polls += 1
                    yield None
            piece, is_last = content[offset : offset + size], offset + size >= len(content)
            part = last_part if is_last else TablePart(0, 0, 0, 0, False, False, last_part.last_key, b"")
            yield part._replace(offset=offset, row_bytes=len(piece), content=piece)
