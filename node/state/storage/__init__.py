"""The ordered key-value engines of a node, SQLite and RocksDB. Start at the Protocol in engine.py.

Each engine is a package. opening.py opens it by its name, which the setting `engine` in node/config.py must allow.
keyspace.py lays out the keys for all engines. The engine in memory is only for tests: tests/support/memory_engine.py.
"""
