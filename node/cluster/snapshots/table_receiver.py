"""Assembles the table files of one snapshot from their parts, and adds each to the engine."""

from collections.abc import Callable

from ...state.storage.keyspace import PREFIX_BYTES
from ...state.storage.tables import TableImport, TablePart, Tables

SYNC_S_MAX = 0.02
"""A node with slower syncs uses rows. An ingestion blocks its event loop for about three syncs, a checkpoint seven."""


class TableReceiver:
    """Imports one table file after the other from validated parts. `check` raises if the snapshot must stop."""

    def __init__(self, tables: Tables, check: Callable[[], None]) -> None:
        self._tables = tables
        self._check = check
        self._table: TableImport | None = None

    async def store(self, part: TablePart) -> None:
        """Append a part, and ingest the file after its last one. Raises TableFailed, EngineFailed, and as `check`."""
        if part.offset == 0:
            self.close()  # the source may have abandoned a table
            if not part.content:
                return
            self._table = self._tables.begin_import(part.last_key[:PREFIX_BYTES])
        assert self._table is not None
        await self._table.append(part.content)
        if part.ends_table:
            await self._table.ingest(self._check)
            self.close()

    def close(self) -> None:
        if self._table is not None:
            self._table.close()
            self._table = None
