"""The messages in the engine and the Raft log (records.proto), and their generated stubs. They are private."""
