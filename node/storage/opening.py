"""Opens engines by name. Only the module of the chosen engine is imported."""

import resource
from pathlib import Path

from ..memory_budget import MemoryBudget, cgroup_quotas
from .engine import Engine

ENGINES = ("rocksdb", "sqlite")
"""The names that `open_engine` accepts."""

OPEN_TABLES_MIN = 256
DESCRIPTORS_PER_TABLE = 4
"""Tables get a quarter of the descriptors, because runtime/descriptors.py may close connections down to half."""


class EngineUnavailable(ValueError):
    """The requested engine does not exist, or its library is not installed."""


def table_exports_max(memory: MemoryBudget, root: Path = Path("/")) -> int:
    """How many export processes may run. Each needs a whole core: using up a CPU quota suspends the node too."""
    return min([memory.table_exports, *cgroup_quotas(root)])


def open_engine(kind: str, path: Path, memory: MemoryBudget | None = None) -> Engine:
    """Open or create an engine. Raises EngineUnavailable, FolderError (locked, read-only) or EngineFailed."""
    memory = memory or MemoryBudget()
    cache_bytes = memory.cache_bytes
    if kind == "sqlite":
        from .sqlite.engine import SqliteEngine
        from .sqlite.settings import SqliteConfig

        half, for_view = cache_bytes // 2, cache_bytes // 16
        return SqliteEngine(
            path, SqliteConfig(write_cache_bytes=half, read_cache_bytes=half, view_cache_bytes=for_view)
        )
    if kind != "rocksdb":
        raise EngineUnavailable(f"unknown engine {kind!r}: choose one of {', '.join(ENGINES)}")
    try:
        from .rocksdb.engine import RocksdbEngine
        from .rocksdb.options import RocksdbConfig
    except ModuleNotFoundError as error:
        if error.name != "rocksdict":
            raise
        raise EngineUnavailable(
            "the engine 'rocksdb' needs the package rocksdict: run pip install 'ringhold[rocksdb]'"
        ) from error
    descriptors, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    config = RocksdbConfig(
        block_cache_bytes=memory.block_cache_bytes,
        block_cache_bytes_max=memory.block_cache_bytes_max,
        write_buffer_bytes=cache_bytes,
        exports_max=table_exports_max(memory),
        open_files_max=max(OPEN_TABLES_MIN, min(memory.open_tables, descriptors // DESCRIPTORS_PER_TABLE)),
    )
    return RocksdbEngine(path, config)
