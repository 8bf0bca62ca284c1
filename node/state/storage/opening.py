"""Opens engines by name. Only the module of the chosen engine is imported."""

import os
import resource
import sys
from importlib.util import find_spec
from pathlib import Path

from ringhold.core.host.installation import install_advice
from ringhold.core.host.system import FULL_SYNC

from ...base.memory_budget import MemoryBudget, cgroup_quotas
from .engine import Engine, EngineDamaged, EngineFailed
from .permissions import denial_text, inaccessible_file

ENGINES = ("rocksdb", "sqlite")
"""The names that `open_engine` accepts."""

ROCKSDB_PYTHON_MAX = (3, 14)
"""The newest Python for which rocksdict has a wheel. It publishes no source distribution."""

OPEN_TABLES_MIN = 256
DESCRIPTORS_PER_TABLE = 4
"""Tables get a quarter of the descriptors, because runtime/descriptors.py may close connections down to half."""


class EngineUnavailable(ValueError):
    """The requested engine does not exist, its library is not installed, or it is not safe on this system."""


def has_rocksdb_wheel() -> bool:
    """Whether pip can install the extra `rocksdb` on this Python."""
    return sys.version_info[:2] <= ROCKSDB_PYTHON_MAX


def rocksdb_install_advice() -> str:
    """How to install RocksDB, and the Python that it needs if this one is too new."""
    advice = install_advice("rocksdb")
    if has_rocksdb_wheel():
        return advice
    newest, running = (f"{major}.{minor}" for major, minor in (ROCKSDB_PYTHON_MAX, sys.version_info[:2]))
    return f"{advice}, with Python {newest}, because rocksdict has no wheel for Python {running}"


def rocksdb_missing() -> EngineUnavailable:
    return EngineUnavailable(f"the engine 'rocksdb' needs the package rocksdict: {rocksdb_install_advice()}")


def check_installed(kind: str) -> None:
    """Raises EngineUnavailable if the library of the engine is missing."""
    if kind == "rocksdb" and find_spec("rocksdict") is None:
        raise rocksdb_missing()


def check_durable(kind: str) -> None:
    """Raises EngineUnavailable if the engine can lose synced writes on this system."""
    if kind == "rocksdb" and FULL_SYNC is not None:  # rocksdict is built without it
        raise EngineUnavailable(
            "on macOS, RocksDB can lose acknowledged writes when the power fails: use --engine sqlite for a new node"
        )


def table_exports_max(memory: MemoryBudget, root: Path = Path("/")) -> int:
    """How many export processes may run. Each needs a whole core: using up a CPU quota suspends the node too."""
    return min([memory.table_exports, *cgroup_quotas(root)])


def open_engine(kind: str, path: Path, memory: MemoryBudget | None = None) -> Engine:
    """Open or create an engine. Raises EngineUnavailable, DataDirectoryError (locked, read-only) or EngineFailed."""
    try:
        return _open_engine(kind, path, memory or MemoryBudget())
    except EngineFailed as error:
        # SQLite does not say which file it may not open. And a file that can't be read must never pass for damage.
        access = os.R_OK if isinstance(error, EngineDamaged) else os.R_OK | os.W_OK
        if (denied := inaccessible_file(path, access)) is None:
            raise
        raise EngineFailed(f"{error}; {denial_text(denied, path.parent)}") from error


def _open_engine(kind: str, path: Path, memory: MemoryBudget) -> Engine:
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
    check_installed(kind)
    from .rocksdb.engine import RocksdbEngine
    from .rocksdb.options import RocksdbConfig

    descriptors, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    config = RocksdbConfig(
        block_cache_bytes=memory.block_cache_bytes,
        block_cache_bytes_max=memory.block_cache_bytes_max,
        write_buffer_bytes=cache_bytes,
        exports_max=table_exports_max(memory),
        open_files_max=max(OPEN_TABLES_MIN, min(memory.open_tables, descriptors // DESCRIPTORS_PER_TABLE)),
    )
    return RocksdbEngine(path, config)
