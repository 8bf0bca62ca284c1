"""The engine for production, on RocksDB through rocksdict."""
