"""The messages between nodes (peer.proto), and their generated stubs. They are private."""
