"""The options of the RocksDB engine. They are passed in full at each opening, so that a changed one takes effect.

Filters and indexes are partitioned, so that a lookup does not load them whole.
"""

import shutil
from dataclasses import dataclass
from pathlib import Path

import rocksdict
from rocksdict import AccessType, Cache, DBRecoveryMode, Options, Rdict

MIB = 1024 * 1024

MEMTABLE_FILTER_RATIO = 0.005
"""The size of a memtable's Bloom filter, in relation to RocksDB's limit: 160 KiB, about 13 bits for each small row."""

TABLE_BYTES_PER_CACHED_BYTE = 16
"""The filters and indexes of small rows take a few percent of their tables."""


@dataclass(frozen=True, slots=True)
class RocksdbConfig:
    """Memory of the engine: block cache (including filters and indexes) + write buffers.

    A larger cache makes reads of rarely used rows faster. Larger write buffers create fewer files and make recovery
    slower.

    block_cache_bytes_max: the cache grows with the tables, from `block_cache_bytes` up to this.

    write_buffer_bytes: the memtable is flushed at this size, or at twice this size if no sync is called.

    unsorted_files_max: with this number of files that are not compacted yet, writes stop; with half of it they slow
    down.

    metadata_block_bytes: indexes and filters are read in blocks of this size.

    views_max: if there are more views, the oldest is closed.

    table_bytes: the size of a table file. The first sorted level holds two, and a compaction reads about four, which is
    the free space that it needs. Smaller tables need more open files.

    idle_s: the space of deleted rows is returned after this long with next to no writes.

    garbage_bytes_min: less space than this is not worth a compaction.

    exports_max: child processes that write tables for snapshots. Further snapshots send rows meanwhile.

    checkpoint_reuse_s: a child begins further tables from its checkpoint for this long, because each new checkpoint
    pauses writes and adds files to level 0. Raising it: more changed rows are sent twice.
    """

    block_cache_bytes: int = 8 * MIB
    block_cache_bytes_max: int = 0
    write_buffer_bytes: int = 8 * MIB
    write_buffers_max: int = 3
    unsorted_files_max: int = 128
    open_files_max: int = 256
    background_jobs_max: int = 2
    bloom_bits_per_key: int = 10
    metadata_block_bytes: int = 4 * 1024
    views_max: int = 64
    table_bytes: int = 32 * MIB
    idle_s: float = 30.0
    garbage_bytes_min: int = MIB
    exports_max: int = 2
    checkpoint_reuse_s: float = 10.0

    @property
    def compaction_bytes(self) -> int:
        return 4 * self.table_bytes

    @property
    def base_level_bytes(self) -> int:
        """The target size of the first sorted level. RocksDB also compacts level 0 at this size."""
        return 2 * self.table_bytes

    def block_cache_bytes_for(self, stored_bytes: int) -> int:
        return max(self.block_cache_bytes, min(self.block_cache_bytes_max, stored_bytes // TABLE_BYTES_PER_CACHED_BYTE))


def open_database(directory: Path, config: RocksdbConfig, cache: Cache, *, is_suspended: bool) -> Rdict:
    """Open or create the database, with compactions off if `is_suspended`. Raises rocksdict's errors, and OSError."""
    options = _options_of(config, cache)
    options.set_disable_auto_compactions(is_suspended)
    # A new WAL file reserves space on the device, by default 35 MB, which a flush on a small device may then lack. With
    # one column family, this option limits that reservation and does nothing else.
    device_bytes = shutil.disk_usage(directory.parent).total
    options.set_max_total_wal_size(max(MIB // 4, min(config.write_buffer_bytes, device_bytes // 200)))
    # Without `column_families`, rocksdict takes the rows' options from the last OPTIONS file, and loses the filters.
    return Rdict(str(directory), options, column_families={"default": options})


def open_checkpoint(directory: Path) -> Rdict:
    """Open a checkpoint for one sequential read. Raises the errors of rocksdict."""
    options = _options_of(RocksdbConfig(open_files_max=64), Cache(2 * MIB))
    options.create_if_missing(False)
    options.set_skip_stats_update_on_db_open(True)
    options.set_max_file_opening_threads(1)
    options.set_advise_random_on_open(False)
    access = AccessType.read_only(error_if_log_file_exist=False)
    return Rdict(str(directory), options, column_families={"default": options}, access_type=access)


def table_options(buffer_bytes: int) -> Options:
    """The options for writing a table like the engine's own, which need not reach the disk."""
    options = _options_of(RocksdbConfig(), Cache(MIB))
    options.set_writable_file_max_buffer_size(buffer_bytes)
    options.set_bytes_per_sync(0)
    return options


def _options_of(config: RocksdbConfig, cache: Cache) -> Options:
    """The options of RocksDB. In raw mode keys and values are bytes; otherwise rocksdict would pickle them."""
    blocks = rocksdict.BlockBasedOptions()
    blocks.set_block_cache(cache)
    blocks.set_cache_index_and_filter_blocks(True)
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(True)
    blocks.set_bloom_filter(config.bloom_bits_per_key, False)
    # Partitioned: once the filters outgrow the cache, a lookup would otherwise read the whole filter of a file, 1 MB.
    blocks.set_index_type(rocksdict.BlockBasedIndexType.two_level_index_search())
    blocks.set_partition_filters(True)
    blocks.set_metadata_block_size(config.metadata_block_bytes)
    blocks.set_pin_top_level_index_and_filter(True)
    options = Options(raw_mode=True)
    options.create_if_missing(True)
    options.set_block_based_table_factory(blocks)
    options.set_write_buffer_size(4 * config.write_buffer_bytes)  # never reached: the engine flushes earlier
    # Each new command looks up its request id, and each new key its row. A filter answers these without a search.
    options.set_memtable_whole_key_filtering(True)
    options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_RATIO)
    options.set_max_write_buffer_number(config.write_buffers_max)
    options.set_level_zero_slowdown_writes_trigger(config.unsorted_files_max // 2)
    options.set_level_zero_stop_writes_trigger(config.unsorted_files_max)
    options.set_target_file_size_base(config.table_bytes)
    options.set_max_bytes_for_level_base(config.base_level_bytes)
    options.set_max_compaction_bytes(config.compaction_bytes)
    options.set_max_manifest_file_size(16 * MIB)  # it only grows, by default up to 1 GiB
    options.set_max_open_files(config.open_files_max)
    options.set_max_background_jobs(config.background_jobs_max)
    # Commands have priority over compactions, see docs/internals/storage.md.
    # No rate limiter: its tuning falls to a twentieth while the load is low, and takes minutes to rise again.
    environment = rocksdict.Env()
    environment.lower_thread_pool_cpu_priority()  # of the compaction threads; flushes have their own
    options.set_env(environment)
    options.set_wal_recovery_mode(DBRecoveryMode.point_in_time())
    options.set_bytes_per_sync(MIB)
    options.set_keep_log_file_num(2)
    options.set_max_log_file_size(MIB)
    return options
