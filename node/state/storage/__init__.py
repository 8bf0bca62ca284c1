"""The ordered key-value engines of a node (SQLite, RocksDB, memory), behind the Protocol in engine.py."""
