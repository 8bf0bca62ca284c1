"""The engine for production, on RocksDB through rocksdict.

Pitfalls of rocksdict, to check again before its upper bound is raised:

* It uses pickle unless `raw_mode=True`. An existing store loses its Bloom filters unless options are passed in
  `column_families`.
* Only `flush`, `flush_wal`, `compact_range`, `close` and `get` with a list release the GIL.
* A checkpoint always flushes. Opening a running database read-only instead is undefined, and can silently miss rows.
* Iterators of a `Snapshot` see the current state, so views keep their own iterators. Lookups in a `Snapshot` are
  correct, but raise `key not found` for a missing row.
* `set_iterate_lower_bound` actually sets the upper bound, as a pointer into a `bytes` object that must outlive the
  iterator.
* `items()` and `compact_range` swallow errors. Check `status()` and `background-errors`.
* `close()` leaves the store open while an iterator exists, and fails while another thread is in a call. After
  `cancel_all_background`, it closes but raises `Shutdown in progress`.
* Every start rewrites `rocksdict-config.json` without syncing. The content has no effect, but a failed write raises
  `OSError`.
* If `CURRENT` is missing, RocksDB creates an empty store and deletes the tables, so the engine refuses to open it.

The pitfalls of RocksDB itself are in engine.py (the write-ahead log) and tables.py (checkpoints and ingestion).
"""
