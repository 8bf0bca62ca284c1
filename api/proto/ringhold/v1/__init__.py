"""The definitions of the public API, and their generated stubs. Start at kv.proto."""
